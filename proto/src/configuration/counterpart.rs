//! Manual mappings from pulled images to their counterparts.
//!
//! A counterpart is a hardened image that could replace a pulled image. It is normally found by name and tag, at an
//! upstream of hardened images. Where that fails, a manual mapping (an exception) names it.

use std::fmt;
use std::str::FromStr;

use super::rule::{ImagePattern, TagPattern};
use crate::image::name::{RepositoryName, Tag};
use crate::image::namespace::Namespace;
use crate::image::pattern::PatternInput;

/// The maximum number of an upstream's manual mappings from pulled images to hardened images. A report evaluates them
/// for every pulled image.
const EXCEPTIONS_MAX: usize = 200;
/// The keyword in `IMAGE = none`, which declares that an image has no hardened replacement.
const NONE: &str = "none";

/// Names the hardened replacement of some images: `IMAGE[:TAG] = REPOSITORY[:TAG]`, or `IMAGE[:TAG] = none` if they
/// have none. The left side may contain wildcards.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CounterpartException {
    image: ImagePattern,
    /// `None` matches all tags, and pulls by digest.
    tag: Option<TagPattern>,
    /// The hardened replacement of the matching images. `None` if they have none.
    pub counterpart: Option<CounterpartName>,
}

/// The name of the hardened image that could replace a pulled image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CounterpartName {
    pub repository: RepositoryName,
    /// The tag of the hardened image. `None` if it is derived from the tag of the pulled image.
    pub tag: Option<Tag>,
}

/// The text is not a [`CounterpartException`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("is not a valid mapping; write `IMAGE[:TAG] = REPOSITORY[:TAG]` or `IMAGE[:TAG] = none`")]
pub struct ExceptionTextError;

/// An upstream's manual mappings from pulled images to their hardened replacements. The first one that matches decides.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CounterpartExceptions(Vec<CounterpartException>);

/// Why texts are not valid [`CounterpartExceptions`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ExceptionsError {
    #[error("must have at most {} mappings", EXCEPTIONS_MAX)]
    TooMany,
    /// The entry with this number, counted from 1, is invalid.
    #[error("entry {0} {1}")]
    Entry(usize, ExceptionTextError),
}

impl CounterpartExceptions {
    /// Parses one mapping, such as `golang:* = golang:1.25-dev`, from each text.
    ///
    /// # Errors
    /// If a text is invalid, or there are more than [`EXCEPTIONS_MAX`].
    pub fn parse<T: AsRef<str>>(texts: &[T]) -> Result<Self, ExceptionsError> {
        if texts.len() > EXCEPTIONS_MAX {
            return Err(ExceptionsError::TooMany);
        }

        (1..)
            .zip(texts)
            .map(|(number, text)| text.as_ref().parse().map_err(|error| ExceptionsError::Entry(number, error)))
            .collect::<Result<_, _>>()
            .map(Self)
    }

    /// The mappings in their text form, such as `golang:* = golang:1.25-dev`, in which they are stored and shown.
    pub fn texts(&self) -> Vec<String> {
        self.0.iter().map(ToString::to_string).collect()
    }

    /// Returns a copy whose patterns are adapted to an upstream that serves the registries `namespaces`. At Docker Hub,
    /// for example, `nginx` then also matches `library/nginx`. See [`ImagePattern::at`].
    #[must_use]
    pub fn qualified(&self, namespaces: &[Namespace]) -> Self {
        let mut qualified = self.clone();
        for exception in &mut qualified.0 {
            exception.image.qualify(namespaces);
        }
        qualified
    }

    /// Finds the first mapping to a hardened image that matches a pulled image. `tag` is `None` for a pull by digest.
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
    let (name, tag) = match text.split_once(':') {
        Some((name, tag)) => (name, Some(tag)),
        None => (text, None),
    };

    let name = name.parse().map_err(|_| ExceptionTextError)?;
    let tag = tag.map(str::parse).transpose().map_err(|_| ExceptionTextError)?;
    Ok((name, tag))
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
        if let Some(tag) = &self.tag {
            write!(f, ":{}", tag.as_str())?;
        }

        let Some(CounterpartName { repository, tag }) = &self.counterpart else { return write!(f, " = {NONE}") };
        write!(f, " = {repository}")?;
        if let Some(tag) = tag {
            write!(f, ":{tag}")?;
        }
        Ok(())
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
