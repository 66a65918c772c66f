//! Merges the settings of a server command from the command line, the environment, the configuration file and the
//! defaults.
//!
//! Each server command has one options struct for all these sources. clap derives the flags and variables from its
//! fields, and serde derives the keys of the file and the defaults.

use std::ffi::OsStr;
use std::fmt;
use std::marker::PhantomData;
use std::path::{Path, PathBuf};

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};
use roadstead_cli_common::text_forms::toml_error;
use roadstead_proto::text_file;
use serde::Serialize;
use serde::de::DeserializeOwned;

#[derive(Debug, Clone, clap::Args)]
struct ConfigurationFile {
    /// Configuration file (TOML). Flags and environment variables override its keys
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,

    /// Validate the settings and the files that they refer to, print the settings, and exit
    #[arg(long)]
    check_config: bool,
}

/// The options of a server command that were given as flags or environment variables. clap has validated their types.
#[derive(Debug, Clone)]
pub(crate) struct Overrides<T> {
    file: ConfigurationFile,
    matches: ArgMatches,
    options: PhantomData<T>,
}

impl<T: Args + DeserializeOwned> Overrides<T> {
    /// Reads the options from the environment alone, as if the command were started with no flag other than `--config`.
    pub(crate) fn of_environment(config: Option<&Path>) -> Result<Self, clap::Error> {
        let command = without_empty_variables(Self::augment_args(Command::new("roadstead").no_binary_name(true)));
        let flag = config.into_iter().flat_map(|file| [OsStr::new("--config"), file.as_os_str()]);
        Self::from_arg_matches(&command.try_get_matches_from(flag)?)
    }

    /// Whether `--check-config` is set: the command then prints its settings instead of starting.
    pub(crate) fn is_check(&self) -> bool {
        self.file.check_config
    }

    /// The names of the environment variables that set an option.
    pub(crate) fn variables(&self) -> Vec<String> {
        let is_set =
            |argument: &&Arg| self.matches.value_source(argument.get_id().as_str()) == Some(ValueSource::EnvVariable);
        let command = Self::augment_args(Command::new("roadstead"));
        command.get_arguments().filter(is_set).filter_map(variable).map(str::to_owned).collect()
    }

    /// Reads the configuration file, if one is named, and overrides its keys.
    pub(crate) fn merge(mut self) -> Result<T, FileError> {
        let mut options: T = match &self.file.config {
            Some(path) => read(path)?,
            None => toml::from_str("").expect("every option has a default"),
        };

        // Only options that a flag or an environment variable sets replace the values from the file.
        options.update_from_arg_matches_mut(&mut self.matches).expect("the matches are those of `T`");
        Ok(options)
    }
}

impl<T: Args> Args for Overrides<T> {
    fn augment_args(command: Command) -> Command {
        // clap's `augment_args_for_update` makes all flags optional. That is needed because their values may come from
        // the configuration file.
        let command = T::augment_args_for_update(ConfigurationFile::augment_args(command));
        command.mut_args(|argument| {
            // Options under a separate help heading are rarely used, so they appear in `--help` but not in `-h`.
            let is_rare = argument.is_hide_short_help_set() || argument.get_help_heading().is_some();
            let variable = variable(&argument);
            argument.env(variable).hide_short_help(is_rare)
        })
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<T> FromArgMatches for Overrides<T> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let file = ConfigurationFile::from_arg_matches(matches)?;
        Ok(Self { file, matches: matches.clone(), options: PhantomData })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// The environment variable of an option: `ROADSTEAD_` and the option's key in upper case. `--check-config` and
/// `--upstream` have no variable.
fn variable(argument: &Arg) -> Option<&'static str> {
    let id = argument.get_id().as_str();
    if matches!(id, "check_config" | "upstreams") {
        return None;
    }

    // clap needs a `'static` name. Leaking it is harmless, because the flag definitions live as long as the process.
    Some(&*format!("ROADSTEAD_{}", id.replace('-', "_").to_uppercase()).leak())
}

/// Makes clap treat empty environment variables as unset. Also keeps the values of the other variables out of the help
/// texts.
pub(crate) fn without_empty_variables(command: Command) -> Command {
    let is_empty = |name: &OsStr| std::env::var_os(name).is_some_and(|value| value.is_empty());
    command
        .mut_args(|argument| match argument.get_env() {
            Some(name) if is_empty(name) => argument.env(None::<&'static str>),
            _ => argument.hide_env_values(true),
        })
        .mut_subcommands(without_empty_variables)
}

/// Writes options as a configuration file, for `--check-config`.
pub(crate) fn write_options(f: &mut fmt::Formatter<'_>, options: &impl Serialize) -> fmt::Result {
    writeln!(f, "# The configuration is valid.\n")?;
    match toml::to_string(options) {
        Ok(text) => writeln!(f, "{text}"),
        // TOML cannot represent a path that is not UTF-8, or a number above 2^63.
        Err(error) => writeln!(f, "# It cannot be shown as TOML: {error}"),
    }
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum FileError {
    #[error("cannot read the configuration file {}", path.display())]
    Read { path: PathBuf, source: std::io::Error },
    #[error("configuration file {}, line {line}: {message}", path.display())]
    Content {
        path: PathBuf,
        /// The number of the line with the error, starting at 1.
        line: usize,
        /// The parser's message. It never quotes the line of the file, which may contain a password.
        message: String,
    },
}

fn read<T: DeserializeOwned>(path: &Path) -> Result<T, FileError> {
    let text = text_file::SETTINGS.open(path).map_err(|source| FileError::Read { path: path.to_owned(), source })?;
    parse(&text).map_err(|(line, message)| FileError::Content { path: path.to_owned(), line, message })
}

/// Parses the text of a TOML configuration file. An error consists of the line number and the parser's message.
fn parse<T: DeserializeOwned>(text: &str) -> Result<T, (usize, String)> {
    toml::from_str(text).map_err(|error| toml_error(text, &error))
}

#[cfg(test)]
#[path = "precedence_tests.rs"]
pub(super) mod tests;

#[cfg(test)]
#[path = "file_property_tests.rs"]
mod properties;
