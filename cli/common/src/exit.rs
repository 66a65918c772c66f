//! Exit codes, and the output at the end of a process.

use std::error::Error;
use std::fmt::{self, Display};
use std::io::{self, Write as _};
use std::process::ExitCode;

use clap::error::ErrorKind;

use crate::text_forms::{LINE_WIDTH, fitted, terminal, wrapped_help};

/// The exit code for a failure at run time.
pub const FAILURE: u8 = 1;
/// Invalid command line or configuration (`EX_USAGE` of sysexits.h): a restart does not help.
pub const USAGE: u8 = 64;

/// Prints the help, the version or the usage error that clap returned instead of a command, and returns the exit code.
pub fn after_parsing(error: &clap::Error) -> ExitCode {
    let help = |width: Option<usize>| {
        let is_styled = width.is_some() && std::env::var_os("NO_COLOR").is_none();
        let text = if is_styled { error.render().ansi().to_string() } else { error.to_string() };
        wrapped_help(&text, width.unwrap_or(LINE_WIDTH).min(LINE_WIDTH))
    };
    let widths = terminal::widths();
    let printed = match error.kind() {
        ErrorKind::DisplayHelp => write!(io::stdout(), "{}", help(widths.stdout)),
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => write!(io::stderr(), "{}", help(widths.stderr)),
        _ if error.use_stderr() && widths.stderr.is_some() => write!(io::stderr(), "{}", help(widths.stderr)),
        _ => error.print(),
    };

    if error.use_stderr() {
        return ExitCode::from(USAGE);
    }
    exit_code(flushed(printed))
}

/// Standard output could not be written.
#[derive(Debug, thiserror::Error)]
#[error("cannot write the result to standard output: {0}; the command itself succeeded")]
pub struct OutputError(#[source] io::Error);

/// Writes a result to standard output. A reader that stops early, such as `head`, is not an error.
pub fn print(output: &impl Display) -> Result<(), OutputError> {
    flushed(write!(io::stdout(), "{output}"))
}

/// Prints progress to standard error.
pub fn progress(text: fmt::Arguments<'_>) {
    // A write error is ignored, because standard error may be closed.
    let _ = writeln!(io::stderr(), "{}", fitted(&text.to_string(), terminal::widths().stderr));
}

fn flushed(written: io::Result<()>) -> Result<(), OutputError> {
    match written.and_then(|()| io::stdout().flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(OutputError(error)),
        _ => Ok(()),
    }
}

/// Prints a result and returns the exit code.
pub fn print_and_exit(output: &impl Display) -> ExitCode {
    exit_code(print(output))
}

fn exit_code(printed: Result<(), OutputError>) -> ExitCode {
    match printed {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => failed(FAILURE, &error),
    }
}

/// Prints an error with its causes as one sentence, and returns the exit code.
pub fn failed(code: u8, error: &(dyn Error + 'static)) -> ExitCode {
    progress(format_args!("roadstead: {}", sentence(error)));
    ExitCode::from(code)
}

/// Joins an error and its causes. Skips a cause that an outer message already contains.
pub fn sentence(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let message = cause.to_string();
        if !text.contains(&message) {
            text = format!("{text}: {message}");
        }
        source = cause.source();
    }

    // Removes the ` (os error N)` that the standard library appends to the text of a system error.
    while let Some(start) = text.find(" (os error ")
        && let Some(length) = text[start..].find(')')
    {
        text.replace_range(start..=start + length, "");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("{text}")]
    struct Outer {
        text: &'static str,
        source: std::io::Error,
    }

    #[test]
    fn each_cause_appears_once() {
        let error = |text| Outer { text, source: std::io::Error::other("no space left") };
        assert_eq!(sentence(&error("cannot write")), "cannot write: no space left");
        assert_eq!(sentence(&error("cannot write, no space left")), "cannot write, no space left");
    }

    #[test]
    fn the_number_of_a_system_error_is_left_out() {
        let error = Outer { text: "cannot read a", source: std::io::Error::from_raw_os_error(2) };
        assert_eq!(sentence(&error), "cannot read a: No such file or directory");
    }
}
