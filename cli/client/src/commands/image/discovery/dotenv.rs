//! Reads the variables that Compose substitutes: those of the process, and those of the project's `.env` file.

use std::path::Path;

use roadstead_proto::text_file;

use super::mention::{Variables, expand};

/// The variables for the Compose file at `path`.
///
/// # Errors
/// If there is a `.env` file that Compose would refuse too.
pub(super) fn variables(path: &Path) -> Result<Variables, String> {
    let of_process =
        std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));

    // A folder of this name is usually a virtual environment of Python.
    let file = path.with_file_name(".env");
    if !file.exists() || file.is_dir() {
        return Ok(of_process.collect());
    }

    let text = text_file::COMMENTED.open(&file).map_err(|error| format!("its .env file cannot be read: {error}"))?;
    parse(&text, &of_process.collect()).map_err(|line| format!("its .env file has an unclosed quote in line {line}"))
}

/// Parses lines of the forms `NAME=value`, `NAME: value` and `export NAME=value`. The variables `of_process` take
/// precedence. The error is the number of a line with an unclosed quote.
pub(super) fn parse(text: &str, of_process: &Variables) -> Result<Variables, usize> {
    let mut variables = of_process.clone();
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let (line, after_line) = rest.split_once('\n').unwrap_or((rest, ""));
        let Some(separator) = line.find(['=', ':']).filter(|_| !line.starts_with('#')) else {
            rest = after_line.trim_start();
            continue;
        };

        let name = line[..separator].split_whitespace().next_back().unwrap_or_default();
        let written = rest[separator + 1..].trim_start_matches([' ', '\t']);
        let line_number = || text[..text.len() - rest.len()].matches('\n').count() + 1;
        let (value, after) = match written.chars().next() {
            Some(quote @ ('"' | '\'')) => split_at_closing(quote, &written[1..]).ok_or_else(line_number)?,
            _ => (line[separator + 1..].split(" #").next().unwrap_or_default().trim(), after_line),
        };

        if !of_process.contains_key(name) {
            let value = if written.starts_with('\'') { value.to_owned() } else { expand(value, &variables) };
            variables.insert(name.to_owned(), value);
        }
        rest = after.trim_start();
    }
    Ok(variables)
}

/// Splits a text at the first `quote` that is not escaped. It may be in a later line.
fn split_at_closing(quote: char, text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    for (at, char) in text.char_indices() {
        if char == quote && !is_escaped {
            return Some((&text[..at], &text[at + 1..]));
        }
        is_escaped = char == '\\' && !is_escaped;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_as_compose_reads_it() {
        let of_process = Variables::from([("MAJOR".to_owned(), "2".to_owned())]);
        for text in [
            "TAG=2",
            "TAG: 2\n",
            "  export\tTAG = 2 # was 1\r\n",
            "# TAG=1\nTAG='2' # it's new",
            "TAG=1\nTAG=\"2\"\nOTHER",
            "TAG=2\nKEY=\"a\\\"\nTAG=1\n\"\n",
            "MAJOR=1\nTAG=${MAJOR}",
            "TAG=\nTAG=${TAG:-2}",
        ] {
            assert_eq!(parse(text, &of_process).unwrap()["TAG"], "2", "{text}");
        }

        assert_eq!(parse("A=1\n\nTAG=\"2\n", &of_process), Err(3));
    }
}
