//! Exceptions of a hardened upstream: counterparts that cannot be found by name and tag.

use std::fmt;
use std::str::FromStr;

use super::rule::{ImagePattern, TagPattern};
use crate::image::name::{RepositoryName, Tag};
use crate::image::namespace::Namespace;
use crate::image::pattern::PatternInput;

/// Most exceptions of an upstream. A report evaluates them for every pulled image.
const EXCEPTIONS_MAX: usize = 200;
/// The right side of an exception for images without a counterpart.
const NONE: &str = "none";

/// `IMAGE[:TAG] = REPOSITORY[:TAG]` or `IMAGE[:TAG] = none`. The left side has patterns as in rules.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CounterpartException {
    image: ImagePattern,
    /// `None` means all tags, and digests.
    tag: Option<TagPattern>,
    /// `None` if the images have no counterpart.
    pub counterpart: Option<CounterpartName>,
}

/// An image at the hardened upstream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CounterpartName {
    pub repository: RepositoryName,
    /// `None` if the tag is chosen by the pulled one.
    pub tag: Option<Tag>,
}

/// The text is not a [`CounterpartException`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("is not an exception; write `IMAGE[:TAG] = REPOSITORY[:TAG]` or `IMAGE[:TAG] = none`")]
pub struct ExceptionTextError;

/// The exceptions of an upstream. The first one that matches decides.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CounterpartExceptions(Vec<CounterpartException>);

/// Why texts are not valid [`CounterpartExceptions`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ExceptionsError {
    #[error("must have at most {} exceptions", EXCEPTIONS_MAX)]
    TooMany,
    /// The entry with this number, counted from 1, is invalid.
    #[error("entry {0} {1}")]
    Entry(usize, ExceptionTextError),
}

impl CounterpartExceptions {
    /// Parses one exception from each text.
    ///
    /// # Errors
    /// If a text is invalid, or there are more than [`EXCEPTIONS_MAX`].
    pub fn parse<T: AsRef<str>>(texts: &[T]) -> Result<Self, ExceptionsError> {
        if texts.len() > EXCEPTIONS_MAX {
            return Err(ExceptionsError::TooMany);
        }
        let parse =
            |(number, text): (usize, &T)| text.as_ref().parse().map_err(|error| ExceptionsError::Entry(number, error));
        (1..).zip(texts).map(parse).collect::<Result<_, _>>().map(Self)
    }

    /// The exceptions as they are stored and shown.
    pub fn texts(&self) -> Vec<String> {
        self.0.iter().map(ToString::to_string).collect()
    }

    /// The same exceptions for images from an upstream of these registries. See [`ImagePattern::at`].
    #[must_use]
    pub fn qualified(&self, namespaces: &[Namespace]) -> Self {
        let mut qualified = self.clone();
        qualified.0.iter_mut().for_each(|exception| exception.image.qualify(namespaces));
        qualified
    }

    /// The exception for a pulled image. `tag` is `None` for a pull by digest.
    pub fn find(&self, repository: &RepositoryName, tag: Option<&Tag>) -> Option<&CounterpartException> {
        let repository = PatternInput::new(repository.as_str());
        self.0.iter().find(|exception| {
            exception.image.matches_input(&repository)
                && exception.tag.as_ref().is_none_or(|pattern| tag.is_some_and(|tag| pattern.matches(tag)))
        })
    }
}

/// Parses `name[:tag]`.
fn name_and_tag<N: FromStr, T: FromStr>(text: &str) -> Result<(N, Option<T>), ExceptionTextError> {
    let (name, tag) = text.split_once(':').map_or((text, None), |(name, tag)| (name, Some(tag)));
    let name = name.parse().map_err(|_| ExceptionTextError)?;
    Ok((name, tag.map(str::parse).transpose().map_err(|_| ExceptionTextError)?))
}

impl FromStr for CounterpartException {
    type Err = ExceptionTextError;

    fn from_str(text: &str) -> Result<Self, ExceptionTextError> {
        let (left, right) = text.split_once('=').ok_or(ExceptionTextError)?;
        let (image, tag) = name_and_tag(left.trim())?;
        let counterpart = match right.trim() {
            NONE => None,
            name => {
                let (repository, tag) = name_and_tag(name)?;
                Some(CounterpartName { repository, tag })
            }
        };
        Ok(Self { image, tag, counterpart })
    }
}

impl fmt::Display for CounterpartException {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.image.as_str())?;
        self.tag.iter().try_for_each(|tag| write!(f, ":{}", tag.as_str()))?;
        let Some(CounterpartName { repository, tag }) = &self.counterpart else { return write!(f, " = {NONE}") };
        write!(f, " = {repository}")?;
        tag.iter().try_for_each(|tag| write!(f, ":{tag}"))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn an_exception_has_one_text_form() {
        for (text, expected) in [
            ("golang:* = golang:1.25-dev", Some("golang:* = golang:1.25-dev")),
            (" library/foo=none ", Some("library/foo = none")),
            ("bitnami/** =\tpostgres", Some("bitnami/** = postgres")),
            ("golang", None),
            ("= golang", None),
            ("golang =", None),
            ("golang: = go", None),
            ("golang = go:*", None),
            ("golang = Go", None),
            ("a = b = c", None),
        ] {
            let parsed = text.parse::<CounterpartException>().ok();
            assert_eq!(parsed.map(|exception| exception.to_string()).as_deref(), expected, "{text}");
        }
    }

    #[test]
    fn a_list_is_limited_and_names_its_invalid_entry() {
        assert_eq!(CounterpartExceptions::parse(&["a = b"; EXCEPTIONS_MAX + 1]), Err(ExceptionsError::TooMany));
        assert_eq!(CounterpartExceptions::parse(&["a = b", "a"]), Err(ExceptionsError::Entry(2, ExceptionTextError)));
    }

    #[test]
    fn the_first_exception_that_matches_decides() {
        let written = CounterpartExceptions::parse(&["golang:1.2* = go:1", "golang = none"]).unwrap();
        let at_hub = written.qualified(&[Namespace::docker_hub()]);
        for (exceptions, repository, tag, expected) in [
            (&at_hub, "library/golang", Some("1.25"), Some("golang:1.2* = go:1")),
            (&at_hub, "library/golang", Some("1.19"), Some("golang = none")),
            (&at_hub, "library/golang", None, Some("golang = none")),
            (&at_hub, "library/rust", Some("1.25"), None),
            (&written, "library/golang", Some("1.25"), None),
        ] {
            let tag: Option<Tag> = tag.map(|tag| tag.parse().unwrap());
            let found = exceptions.find(&repository.parse().unwrap(), tag.as_ref());
            assert_eq!(found.map(ToString::to_string).as_deref(), expected, "{repository} {tag:?}");
        }
    }

    proptest! {
        #[test]
        fn a_stored_exception_parses_to_the_same_exception(text in "[a*/]{1,4}(:[1*]{0,2})? ?= ?(none|[a/ ]{1,3})(:[1*]{0,2})?") {
            let Ok(exception) = text.parse::<CounterpartException>() else { return Ok(()) };
            prop_assert_eq!(exception.to_string().parse::<CounterpartException>(), Ok(exception));
        }
    }
}
