//! An image reference that was found in a file, and the expansion of shell-style variables in it.

use std::collections::HashMap;

pub(super) type Variables = HashMap<String, String>;

/// Limits the substitutions in one text, because variables may refer to each other in a cycle.
const EXPANSIONS_MAX: usize = 32;
/// A longer text is not expanded. It cannot be an image, and variables that repeat each other grow exponentially.
const EXPANDED_MAX: usize = 4096;

pub(super) enum Mention {
    /// An image, and the platform for which the file asks. That is empty if it asks for none.
    Image { name: String, platform: String },
    /// Why a part of the file could not be searched.
    Unreadable(String),
    /// Text that may refer to an image but is not downloaded, and the reason.
    Skipped(String, &'static str),
}

/// Replaces `$NAME`, `${NAME}`, `${NAME:-default}` and `${NAME:?error}`. If any variable has no value, returns the text
/// unchanged.
pub(super) fn expand(text: &str, variables: &Variables) -> String {
    expand_with(text, &|name| variables.get(name))
}

/// Like [`expand`], with a function that looks variables up.
pub(super) fn expand_with<'a>(text: &str, variables: &impl Fn(&str) -> Option<&'a String>) -> String {
    let mut steps =
        std::iter::successors(Some(text.to_owned()), |text| expand_last(text, variables)).take(EXPANSIONS_MAX);
    steps.find(|text| !text.contains('$')).unwrap_or_else(|| text.to_owned())
}

/// Expands the last variable of the text. Going from right to left expands the inner `$B` of `${A:-$B}` first.
fn expand_last<'a>(text: &str, variables: &impl Fn(&str) -> Option<&'a String>) -> Option<String> {
    let (before, rest) = text.rsplit_once('$')?;
    let (inner, after) = match rest.strip_prefix('{') {
        Some(braced) => braced.split_once('}')?,
        None => split_after_name(rest),
    };
    let (name, modifier) = split_after_name(inner);

    let is_empty_unset = modifier.starts_with(':');
    let value = variables(name).map(String::as_str).filter(|value| !value.is_empty() || !is_empty_unset);
    let value = match modifier.strip_prefix(':').unwrap_or(modifier).split_at_checked(1) {
        Some(("-", default)) => value.unwrap_or(default),
        Some(("+", other)) => value.map_or("", |_| other),
        None | Some(("?", _)) => value?,
        Some(_) => return None,
    };
    (before.len() + value.len() + after.len() <= EXPANDED_MAX).then(|| format!("{before}{value}{after}"))
}

/// Splits a text into the variable name at its start, and the rest.
fn split_after_name(text: &str) -> (&str, &str) {
    let end = text.find(|char: char| !char.is_ascii_alphanumeric() && char != '_').unwrap_or(text.len());
    text.split_at(end)
}

/// Parses `NAME=value`, as in the `ARG` instructions and the directives of a Dockerfile.
pub(super) fn assignment(text: &str) -> Option<(String, String)> {
    let (name, value) = text.split(" #").next()?.split_once('=')?;
    Some((name.trim().to_owned(), value.trim().trim_matches(['"', '\'']).to_owned()))
}
