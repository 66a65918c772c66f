//! The patterns that rules use for images, tags and teams, and the target of a `replace` rule.

use std::str::FromStr;

use crate::image::name::{RepositoryName, Tag, split_host, split_tag};
use crate::image::namespace::Namespace;
use crate::image::pattern::{Pattern, PatternError, PatternInput, Specificity};
use crate::limits;

/// The maximum number of image patterns that can be reserved for one upstream. Each is evaluated on every pull.
const OWNED_IMAGES_MAX: usize = 50;

/// A pattern of image names, with or without a host.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ImagePattern {
    written: Pattern,
    /// The pattern as expanded for an upstream's registry, such as `library/nginx` for `nginx` at Docker Hub. `None` if
    /// it needs no expansion.
    qualified: Option<Pattern>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct TagPattern(pub(super) Pattern);

/// The image that a `replace` rule serves instead of the requested one: `HOST/REPOSITORY[:TAG]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Replacement {
    /// The name of the replacement image. If it ends with a wildcard, only the part before the wildcard.
    start: String,
    /// How many leading bytes of the requested name are replaced by `start`. For `replace quay.io/old/** with
    /// quay.io/new/**`, this is the length of `quay.io/old/`. `None` if the replacement has no wildcard.
    replaced_bytes: Option<usize>,
    pub(super) tag: Option<Tag>,
}

/// Patterns of the images that are reserved for one upstream. A registry asks no other upstream for these images, and
/// asks this upstream for no other images.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct OwnedImages(Vec<ImagePattern>);

/// Why texts are not valid [`OwnedImages`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum OwnedImagesError {
    /// There are more patterns than [`OWNED_IMAGES_MAX`].
    #[error("must have at most {} patterns", OWNED_IMAGES_MAX)]
    TooMany,
    /// The pattern with this number, counted from 1, is invalid.
    #[error("pattern {0}: {1}")]
    Pattern(usize, PatternError),
}

impl ImagePattern {
    /// The pattern as written.
    pub fn as_str(&self) -> &str {
        self.written.as_str()
    }

    /// The characters before the first wildcard.
    pub fn literal_start(&self) -> &str {
        self.as_str().split('*').next().unwrap_or_default()
    }

    /// The characters before the first wildcard, in the written and in the expanded form.
    pub(super) fn literal_starts(&self) -> impl Iterator<Item = &str> {
        let forms = std::iter::once(&self.written).chain(&self.qualified);
        forms.map(|form| form.as_str().split('*').next().unwrap_or_default())
    }

    /// Whether the pattern can match full names that begin with `host`.
    pub fn may_be_at(&self, host: &str) -> bool {
        let (start, host) = (self.literal_start(), format!("{host}/"));
        start.starts_with(&host) || host.starts_with(start)
    }

    pub(crate) fn matches(&self, repository: &RepositoryName) -> bool {
        self.matches_input(&PatternInput::new(repository.as_str()))
    }

    /// Rewrites the pattern to match repository names at an upstream. `namespaces` are the registry hosts that the
    /// upstream serves. For example, at Docker Hub both `docker.io/library/nginx` and `nginx` become `library/nginx`.
    /// Returns `None` if the pattern needs no change.
    pub fn at(&self, namespaces: &[Namespace]) -> Option<Self> {
        let is_served = |host: &str| {
            Namespace::host(host).is_ok_and(|host| namespaces.iter().any(|own| own.is_same_registry(&host)))
        };
        let written = self.as_str();
        let name = match written.split_once('/') {
            Some((host, name)) if is_served(host) => name,
            _ => written,
        };

        // A lone `*` is not expanded to `library/*`. Patterns with more literal characters take precedence, so the
        // catch-all rule could then override rules for particular images.
        let is_one_word = !name.contains('/') && !name.contains("**") && name != "*";
        if is_one_word && namespaces.iter().any(Namespace::is_docker_hub) {
            return format!("library/{name}").parse().ok();
        }
        if name == written { None } else { name.parse().ok() }
    }

    /// Makes the pattern also match in its expanded form for the registry hosts `namespaces`. At Docker Hub, for
    /// example, `nginx` then matches `library/nginx`. It still matches `nginx` too, because some mirrors accept both
    /// names.
    pub(crate) fn qualify(&mut self, namespaces: &[Namespace]) {
        self.qualified = self.at(namespaces).map(|pattern| pattern.written);
    }

    pub(crate) fn matches_input(&self, repository: &PatternInput<'_>) -> bool {
        self.written.matches_input(repository)
            || self.qualified.as_ref().is_some_and(|full| full.matches_input(repository))
    }

    /// Whether the pattern matches a full name, such as `docker.io/library/python`.
    pub fn matches_name(&self, name: &str) -> bool {
        self.matches_input(&PatternInput::new(name))
    }

    /// Decides which of two matching rules wins.
    pub fn specificity(&self) -> Specificity {
        self.qualified.as_ref().unwrap_or(&self.written).specificity()
    }
}

impl FromStr for ImagePattern {
    type Err = PatternError;

    fn from_str(text: &str) -> Result<Self, PatternError> {
        let allowed = |char: char| char.is_ascii_lowercase() || char.is_ascii_digit() || "._-/:[]".contains(char);
        // Only a host can have a port or an IPv6 address.
        let path = text.split_once('/').map_or(text, |(_, path)| path);
        if text.starts_with('/') || text.ends_with('/') || text.contains("//") || path.contains([':', '[', ']']) {
            return Err(PatternError::Character);
        }

        Pattern::parse(text, limits::REPOSITORY_NAME_MAX, allowed).map(|written| Self { written, qualified: None })
    }
}

impl OwnedImages {
    /// Parses patterns of image names.
    ///
    /// # Errors
    /// If a pattern is invalid, or there are more than [`OWNED_IMAGES_MAX`].
    pub fn parse<T: AsRef<str>>(patterns: &[T]) -> Result<Self, OwnedImagesError> {
        if patterns.len() > OWNED_IMAGES_MAX {
            return Err(OwnedImagesError::TooMany);
        }

        (1..)
            .zip(patterns)
            .map(|(number, text)| text.as_ref().parse().map_err(|error| OwnedImagesError::Pattern(number, error)))
            .collect::<Result<_, _>>()
            .map(Self)
    }

    pub fn patterns(&self) -> &[ImagePattern] {
        &self.0
    }
}

impl TagPattern {
    /// The pattern as written.
    pub fn as_str(&self) -> &str {
        self.0.as_str()
    }

    /// Whether the pattern matches `tag`.
    pub fn matches(&self, tag: &Tag) -> bool {
        self.0.matches(tag.as_str())
    }
}

impl FromStr for TagPattern {
    type Err = PatternError;

    fn from_str(text: &str) -> Result<Self, PatternError> {
        let allowed = |char: char| char.is_ascii_alphanumeric() || matches!(char, '.' | '_' | '-');
        Pattern::parse(text, limits::TAG_MAX, allowed).map(Self)
    }
}

impl Replacement {
    /// Parses the target of a `replace` rule whose image pattern is `image`. The error text is meant to follow the name
    /// of the field.
    pub(super) fn parse(text: &str, image: &ImagePattern) -> Result<Self, &'static str> {
        const INVALID: &str = "must be an image without a digest, such as dhi.io/python:3.13 or quay.io/new/**";
        let (name, tag) = split_tag(text);
        let tag = tag.map(str::parse::<Tag>).transpose().map_err(|_| INVALID)?;

        let start = name.trim_end_matches('*');
        let replaced = image.as_str().trim_end_matches('*');
        let has_wildcard = start != name;
        if has_wildcard && (replaced == image.as_str() || replaced.contains('*')) {
            return Err("may contain only a trailing wildcard, and only if the image pattern ends with one");
        }

        let path = split_host(start).map_or(start, |(_, path)| path);
        let wildcard_sample = if has_wildcard { "a" } else { "" };
        format!("{path}{wildcard_sample}").parse::<RepositoryName>().map_err(|_| INVALID)?;
        Ok(Self { start: start.to_owned(), replaced_bytes: has_wildcard.then_some(replaced.len()), tag })
    }

    /// The full name that replaces `name`, which must match the rule's image pattern.
    pub(super) fn name_for(&self, name: &str) -> String {
        let rest = self.replaced_bytes.and_then(|bytes| name.get(bytes..));
        format!("{}{}", self.start, rest.unwrap_or_default())
    }
}
