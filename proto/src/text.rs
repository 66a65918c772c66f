//! Validated display names and descriptions, and helpers that print sizes and untrusted text.

use std::borrow::Borrow;
use std::fmt::{self, Display};
use std::str::FromStr;

use crate::limits;

/// A one-line text that is shown to clients: the reason of a rule or a recall, or the image to use instead.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Note(String);

/// The text is not a valid [`Note`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("must be one line of 1 to {} characters", limits::RULE_NOTE_MAX)]
pub struct NoteError;

impl Note {
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Note {
    type Err = NoteError;

    fn from_str(text: &str) -> Result<Self, NoteError> {
        let fits = text.chars().count() <= limits::RULE_NOTE_MAX;
        let valid = fits && !text.trim().is_empty() && !text.contains(char::is_control);
        if valid { Ok(Self(text.to_owned())) } else { Err(NoteError) }
    }
}

impl Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A display name: not blank, at most [`limits::NAME_MAX`] characters.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct DisplayName(String);

/// Free text: at most [`limits::DESCRIPTION_MAX`] characters.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Description(String);

/// Why a text is not a valid name or description.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    /// The text is empty, or only white space.
    #[error("can't be blank")]
    Blank,
    /// The text is longer than allowed.
    #[error("is too long (maximum is {0} characters)")]
    Long(usize),
}

/// Whether a character changes how the surrounding text is displayed: control characters, line separators, and marks of
/// the writing direction. A name that contains one could look like other text in a log or a terminal.
pub fn is_deceptive(char: char) -> bool {
    char.is_control()
        || matches!(char, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}')
}

/// Quotes a value as one shell word, for a command that a message suggests to the user.
///
/// A value with a single quote, backtick or backslash is written as `"$(printf '…')"` with octal escapes. Ordinary
/// shell quoting would be garbled by a JSON log, or by the backticks around the command. A leading `-` gets `./` in
/// front, so that the value is not taken for an option.
pub fn shell_word(value: impl Display) -> String {
    let text = value.to_string();
    let text = if text.starts_with('-') { format!("./{text}") } else { text };

    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/._-:@".contains(&byte);
    if !text.is_empty() && text.bytes().all(is_plain) {
        return text;
    }
    if !text.contains(|char| matches!(char, '\'' | '`' | '\\') || is_deceptive(char)) {
        return format!("'{text}'");
    }

    let escaped = |byte| if is_plain(byte) { char::from(byte).to_string() } else { format!("\\{byte:03o}") };
    format!("\"$(printf '{}')\"", text.bytes().map(escaped).collect::<String>())
}

/// The beginning of a text that may be long or have several lines, such as the user name of an upstream, for tables and
/// logs.
pub fn abbreviated(text: &str) -> String {
    const SHOWN: usize = 64;
    let mut beginning: String =
        text.chars().take(SHOWN).map(|char| if is_deceptive(char) { '?' } else { char }).collect();
    if text.chars().nth(SHOWN).is_some() {
        beginning.push('…');
    }
    beginning
}

/// A measured size in decimal units, with three digits: `1.00 TB`, `41.8 GB`, `412 MB`.
pub fn size(bytes: u64) -> String {
    let mut value = bytes as f64;
    let mut units = ["B", "kB", "MB", "GB", "TB", "PB", "EB"].into_iter();
    let mut unit = units.next();
    while value >= 999.5 {
        value /= 1000.0;
        unit = units.next();
    }

    let decimals = if unit == Some("B") { 0 } else { usize::from(value < 99.95) + usize::from(value < 9.995) };
    format!("{value:.decimals$} {}", unit.unwrap_or_default())
}

/// Formats a number with thousands separators: `61,204`. It is taken by `Borrow`, because templates pass references.
pub fn count(number: impl Borrow<u64>) -> String {
    let digits = number.borrow().to_string();
    let groups: Vec<_> = digits.as_bytes().rchunks(3).rev().map(String::from_utf8_lossy).collect();
    groups.join(",")
}

/// Formats a number with its noun in the singular or plural: `1 pull`, `2 pulls`, `3 registries`.
pub fn counted(number: impl Borrow<u64>, noun: &str) -> String {
    match (*number.borrow(), noun.strip_suffix("ry")) {
        (1, _) => format!("1 {noun}"),
        (number, Some(stem)) => format!("{} {stem}ries", count(number)),
        (number, None) => format!("{} {noun}s", count(number)),
    }
}

/// A configured duration, in the largest unit that divides it: `90 seconds`, `24 hours`, `7 days`.
pub fn span(seconds: impl Borrow<u64>) -> String {
    match *seconds.borrow() {
        seconds if seconds % 86_400 == 0 && seconds > 86_400 => counted(seconds / 86_400, "day"),
        seconds if seconds % 3600 == 0 => counted(seconds / 3600, "hour"),
        seconds if seconds % 60 == 0 => counted(seconds / 60, "minute"),
        seconds => counted(seconds, "second"),
    }
}

/// Formats `part / whole` as a rounded percentage, such as `96 %`. A value that would only round to 0 or 100 is shown
/// as `< 1 %` or `> 99 %`.
pub fn percent(part: impl Borrow<u64>, whole: impl Borrow<u64>) -> String {
    let (part, whole) = (*part.borrow(), *whole.borrow());
    if whole == 0 {
        return "-".to_owned();
    }

    match (share(part, whole) * 100.0).round() {
        0.0 if part > 0 => "< 1 %".to_owned(),
        100.0 if part < whole => "> 99 %".to_owned(),
        rounded => format!("{rounded} %"),
    }
}

/// `part / whole` as a fraction from 0 to 1. It is 0 if `whole` is 0.
pub fn share(part: u64, whole: u64) -> f64 {
    if whole == 0 { 0.0 } else { (part as f64 / whole as f64).min(1.0) }
}

/// Formats an account label for display, with the name first: `token:shop` becomes `shop (token)`.
pub fn account(account: impl AsRef<str>) -> String {
    match account.as_ref().split_once(':') {
        Some(("job", name)) if name.contains(" job ") => name.to_owned(),
        Some((kind @ ("token" | "job" | "person"), name)) => format!("{name} ({kind})"),
        _ => account.as_ref().to_owned(),
    }
}

/// Joins items as an English list: `a`, `a and b`, `a, b and c`.
pub fn list<T: Borrow<str>>(items: &[T]) -> String {
    match items {
        [first @ .., last] if !first.is_empty() => format!("{} and {}", first.join(", "), last.borrow()),
        _ => items.join(""),
    }
}

/// Gives a message a capital letter and a full stop.
pub fn sentence(text: &str) -> String {
    // Only a plain word is capitalised, so that an image name such as `library/alpine` keeps its case.
    let is_word = text.split(' ').next().is_some_and(|word| word.chars().all(char::is_alphabetic));
    let mut text = text.to_owned();
    if is_word && let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }

    if text.is_empty() || text.ends_with(['.', '?', '…']) { text } else { text + "." }
}

/// Shortens a request id or a digest to its first 12 characters. A prefix such as `sha256:` is removed first.
pub fn short_id(id: &str) -> String {
    id.rsplit(':').next().unwrap_or(id).chars().take(12).collect()
}

/// Checks that `text` has at most `max` characters. Characters are counted and not bytes, as in GitLab's API.
fn check_length(text: &str, max: usize) -> Result<(), TextError> {
    if text.chars().count() > max { Err(TextError::Long(max)) } else { Ok(()) }
}

impl DisplayName {
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for DisplayName {
    type Err = TextError;

    fn from_str(text: &str) -> Result<Self, TextError> {
        if text.trim().is_empty() {
            return Err(TextError::Blank);
        }
        check_length(text, limits::NAME_MAX)?;
        Ok(Self(text.to_owned()))
    }
}

impl Description {
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Description {
    type Err = TextError;

    fn from_str(text: &str) -> Result<Self, TextError> {
        check_length(text, limits::DESCRIPTION_MAX)?;
        Ok(Self(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_not_blank_and_not_too_long() {
        for name in ["a", "Docker Hub", "ä".repeat(255).as_str()] {
            assert!(name.parse::<DisplayName>().is_ok(), "{name}");
        }
        assert_eq!("".parse::<DisplayName>(), Err(TextError::Blank));
        assert_eq!(" \t\n".parse::<DisplayName>(), Err(TextError::Blank));
        assert_eq!("ä".repeat(256).parse::<DisplayName>(), Err(TextError::Long(255)));
    }

    #[test]
    fn a_description_may_be_empty_and_is_not_too_long() {
        assert!("".parse::<Description>().is_ok());
        assert!("x".repeat(1024).parse::<Description>().is_ok());
        assert_eq!("x".repeat(1025).parse::<Description>(), Err(TextError::Long(1024)));
    }

    #[test]
    fn a_shell_reads_a_quoted_value_as_one_word() {
        let read = |word: &str| {
            let shell = std::process::Command::new("sh").args(["-c", &format!("printf '<%s>' {word}")]).output();
            String::from_utf8(shell.unwrap().stdout).unwrap()
        };
        for text in
            ["", "a b", "$(echo a)", "a'$(echo b)'", "a`echo b`", "a\nb\u{1b}[2K", "a\\", "%s'ä", "~", "[::1]:1"]
        {
            let word = shell_word(text);
            assert_eq!(read(&word), format!("<{text}>"));
            assert!(!word.contains(|char| char == '`' || is_deceptive(char)), "{word}");
        }
        assert_eq!([shell_word("/srv/roadstead-data"), shell_word("--force")], ["/srv/roadstead-data", "./--force"]);
    }

    #[test]
    fn characters_that_change_the_displayed_text_are_deceptive() {
        for char in ['\n', '\u{1b}', '\u{2028}', '\u{202e}', '\u{2066}', '\u{feff}'] {
            assert!(is_deceptive(char), "{char:?}");
        }
        assert!(!"a-Z 9äß漢🐳".contains(is_deceptive));
    }
}
