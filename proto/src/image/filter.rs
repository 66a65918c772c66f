//! The filter behind the query parameter `image`, which narrows the audit log or the statistics to matching images.

use std::str::FromStr;

use super::pattern::{Pattern, PatternError};

/// A filter for image references of the form `repository:tag` or `repository@digest`.
///
/// - A text with `*` is a pattern for the repository name, or for the whole reference.
/// - A text with `:` matches the end of the reference, starting after a `/`. `python:3.11` matches
///   `library/python:3.11`, and not `python:3.11-slim`.
/// - Any other text matches as a substring of the reference, ignoring case.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageFilter {
    text: String,
    kind: ImageFilterKind,
    /// The host that full names must have.
    pub host: Option<FilterHost>,
    /// Another way to read the same text.
    alternative: Option<Box<Self>>,
}

/// The host at the start of a filter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FilterHost {
    /// An upstream stands for it. It may include a path, as in `harbor.example/proxy`.
    Upstream(String),
    /// No upstream stands for it, although one may have in the past. It may also be a part of a path that only looks like
    /// a host, as in `gitlab.example/my.group/app`.
    Other(String),
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum ImageFilterKind {
    Pattern(Pattern),
    Suffix,
    /// The text to search for, in lower case.
    Substring(String),
}

impl ImageFilter {
    #[must_use]
    pub fn at_host(self, host: Option<FilterHost>) -> Self {
        Self { host, ..self }
    }

    /// Adds a second reading of an ambiguous text. Only [`Self::readings`] takes it into account.
    #[must_use]
    pub fn or(self, alternative: Option<Self>) -> Self {
        Self { alternative: alternative.map(Box::new), ..self }
    }

    /// This filter and its alternative.
    pub fn readings(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(self.alternative.as_deref())
    }

    /// The filter as written, without the host.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Like [`Self::matches`], for a name with its host.
    pub fn matches_full_name(&self, name: &str, suffix: &str) -> bool {
        let mut paths = name.match_indices('/').map(|(at, _)| &name[at + 1..]);
        match &self.host {
            Some(FilterHost::Upstream(host)) => self.matches_below(host, name, suffix),
            Some(FilterHost::Other(host)) => {
                self.matches_below(host, name, suffix) || paths.any(|path| self.matches_below(host, path, suffix))
            }
            // A host may include a path, so any segment can be the first of the repository.
            None => paths.any(|path| self.matches(path, suffix)),
        }
    }

    fn matches_below(&self, host: &str, name: &str, suffix: &str) -> bool {
        let path = name.strip_prefix(host).and_then(|rest| rest.strip_prefix('/'));
        path.is_some_and(|path| self.matches(path, suffix))
    }

    /// Whether an image matches; `suffix` is the text after the repository name: `:<tag>`, `@<digest>` or nothing.
    pub fn matches(&self, repository: &str, suffix: &str) -> bool {
        match &self.kind {
            ImageFilterKind::Pattern(pattern) => {
                let mut names = [Some(repository), repository.strip_prefix("library/")].into_iter().flatten();
                names.any(|name| pattern.matches(name) || pattern.matches(&format!("{name}{suffix}")))
            }
            ImageFilterKind::Suffix => {
                let reference = format!("{repository}{suffix}");
                let before = reference.strip_suffix(&self.text);
                before.is_some_and(|before| before.is_empty() || before.ends_with(['/', '@']))
            }
            ImageFilterKind::Substring(text) => format!("{repository}{suffix}").to_ascii_lowercase().contains(text),
        }
    }
}

impl FromStr for ImageFilter {
    type Err = PatternError;

    fn from_str(text: &str) -> Result<Self, PatternError> {
        // Even a text without wildcards is parsed as a pattern, so that the limits on length and characters apply to
        // every filter.
        let pattern: Pattern = text.parse()?;
        let kind = if text.contains('*') {
            ImageFilterKind::Pattern(pattern)
        } else if text.contains(':') {
            ImageFilterKind::Suffix
        } else {
            ImageFilterKind::Substring(text.to_ascii_lowercase())
        };
        Ok(Self { text: text.to_owned(), kind, host: None, alternative: None })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_is_a_pattern_a_suffix_or_a_substring() {
        for (filter, repository, suffix, matches) in [
            ("python", "library/python", ":3.11", true),
            ("PyTh", "library/python", "", true),
            ("3.1", "library/python", ":3.11", true),
            ("ruby", "library/python", ":3.11", false),
            ("library/python:3.11", "library/python", ":3.11", true),
            ("python:3.11", "library/python", ":3.11", true),
            ("python:3.11", "library/python", ":3.11-slim", false),
            ("python:3.11", "library/cpython", ":3.11", false),
            ("python:3.11", "library/python", "", false),
            ("sha256:ab", "library/python", "@sha256:ab", true),
            ("library/*", "library/python", ":3.11", true),
            ("library/*", "other/python", ":3.11", false),
            ("*/python:3.*", "library/python", ":3.11", true),
            ("*/python:3.*", "library/python", ":2.7", false),
            ("**@sha256:*", "library/python", "@sha256:ab", true),
        ] {
            let parsed: ImageFilter = filter.parse().unwrap();
            assert_eq!(parsed.matches(repository, suffix), matches, "{filter} {repository}{suffix}");
            assert_eq!(parsed.as_str(), filter);
        }

        for text in ["", "a***", "a\nb"] {
            assert!(text.parse::<ImageFilter>().is_err(), "{text:?}");
        }
    }
}
