//! The names and values of a query or a form.

use std::str::FromStr;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use roadstead_api::Time;

/// Maximum number of fields that are parsed. It bounds the cost of the linear search by name.
const FIELDS_MAX: usize = 500;

/// The characters that are percent-encoded. The punctuation of image names is exempt, so that they stay readable in
/// URLs.
const ESCAPED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'/').remove(b':').remove(b'@');

/// The name-value pairs of a query or a form. The type does not implement `Debug`, because forms contain passwords.
#[derive(Clone, Default)]
pub struct Fields(Vec<(String, String)>);

impl Fields {
    /// One field, to which [`Self::with`] adds others.
    pub fn of(name: &str, value: impl ToString) -> Self {
        Self::default().with(name, value)
    }

    /// Parses URL-encoded fields. Browsers send every line break as CR LF, which is converted back to LF.
    pub fn parse(encoded: &[u8]) -> Self {
        let pairs = url::form_urlencoded::parse(encoded).take(FIELDS_MAX);
        Self(pairs.map(|(name, value)| (name.into(), value.replace("\r\n", "\n"))).collect())
    }

    /// Sets the field `name` to `value`, and removes its earlier values.
    #[must_use]
    pub fn with(mut self, name: &str, value: impl ToString) -> Self {
        self.0.retain(|(other, _)| other != name);
        self.0.push((name.to_owned(), value.to_string()));
        self
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// All values of the field `name`, untrimmed and in the order in which they were sent.
    pub fn all(&self, name: &str) -> impl Iterator<Item = &str> {
        self.iter().filter(move |(other, _)| *other == name).map(|(_, value)| value)
    }

    /// The first value of the field `name`, trimmed. Empty if the field is missing.
    pub fn text(&self, name: &str) -> &str {
        self.all(name).next().unwrap_or_default().trim()
    }

    /// The trimmed value of the field `name`. `None` if it is missing or empty.
    pub fn optional(&self, name: &str) -> Option<String> {
        Some(self.text(name).to_owned()).filter(|text| !text.is_empty())
    }

    pub fn has(&self, name: &str) -> bool {
        !self.text(name).is_empty()
    }

    pub fn parsed<T: FromStr>(&self, name: &str) -> Option<T> {
        self.text(name).parse().ok()
    }

    pub fn time(&self, name: &str) -> Option<Time> {
        Time::parse(self.text(name)).map(Time::from)
    }

    /// The non-empty lines of the field `name`, each trimmed.
    pub fn lines(&self, name: &str) -> Vec<String> {
        self.text(name).lines().map(str::trim).filter(|line| !line.is_empty()).map(str::to_owned).collect()
    }

    /// Splits the value of the field `name` at commas and white space.
    pub fn words(&self, name: &str) -> Vec<String> {
        let words = self.text(name).split(|c: char| c == ',' || c.is_whitespace());
        words.filter(|word| !word.is_empty()).map(str::to_owned).collect()
    }

    /// Builds a URL from `path`, with these fields as its query. Empty values are left out.
    pub fn link(&self, path: &str) -> String {
        let pairs = self.iter().filter(|(_, value)| !value.is_empty());
        let pairs: Vec<String> = pairs.map(|(name, value)| format!("{}={}", escape(name), escape(value))).collect();
        if pairs.is_empty() { path.to_owned() } else { format!("{path}?{}", pairs.join("&")) }
    }
}

/// Escapes text for a query or a cookie.
pub fn escape(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_keeps_its_values_apart() {
        let fields = Fields::of("q", "library/python:3 &x=1#y").with("page", "");
        assert_eq!(fields.link("/ui/images"), "/ui/images?q=library/python:3%20%26x%3D1%23y");
        assert_eq!(Fields::parse(b"q=library/python:3%20%26x%3D1%23y").text("q"), "library/python:3 &x=1#y");
    }
}
