//! The patterns in rules: of images, tags and teams, and the image that replaces another.

use std::str::FromStr;

use crate::image::name::{RepositoryName, Tag};
use crate::image::namespace::Namespace;
use crate::image::pattern::{Pattern, PatternError, PatternInput, Specificity};
use crate::limits;
use crate::records::statistics::team;

/// Most patterns of images that an upstream owns. Each is evaluated on every pull.
const OWNED_IMAGES_MAX: usize = 50;
/// Longest pattern of teams, as long as the path of a project.
const TEAM_MAX: usize = 255;

/// A pattern of repository names.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ImagePattern {
    written: Pattern,
    /// What it means at an upstream, if that differs.
    qualified: Option<Pattern>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct TagPattern(pub(super) Pattern);

/// A pattern of teams, such as `shop` or `token:ci`, or of projects, such as `shop/web/**`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct TeamPattern(Pattern);

/// The image that a rule answers with: `[HOST/]REPOSITORY[:TAG]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Replacement {
    /// The name, or its part before the wildcard.
    start: String,
    /// With a wildcard: the length of the part of a requested name that `start` takes the place of.
    replaced_bytes: Option<usize>,
    pub(super) tag: Option<Tag>,
}

/// The images that an upstream owns: no other upstream of a registry is asked for them, and it is asked for no others.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct OwnedImages(Vec<ImagePattern>);

/// Why texts are not valid [`OwnedImages`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum OwnedImagesError {
    /// More than [`OWNED_IMAGES_MAX`].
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

    pub(crate) fn matches(&self, repository: &RepositoryName) -> bool {
        self.matches_input(&PatternInput::new(repository.as_str()))
    }

    /// What the pattern means at an upstream of these registries, if that is not what it says: it has no host of them, and one
    /// word is below `library/` at Docker Hub.
    pub fn at(&self, namespaces: &[Namespace]) -> Option<Self> {
        let is_served = |host: &str| {
            Namespace::host(host).is_ok_and(|host| namespaces.iter().any(|own| own.is_same_registry(&host)))
        };
        let written = self.as_str();
        let name = written.split_once('/').filter(|(host, _)| is_served(host)).map_or(written, |(_, name)| name);
        // A star alone is no name. As `library/*`, it would outweigh rules that name something.
        let is_one_word = !name.contains('/') && !name.contains("**") && name != "*";
        if is_one_word && namespaces.iter().any(Namespace::is_docker_hub) {
            return format!("library/{name}").parse().ok();
        }
        name.parse().ok().filter(|_| name != written)
    }

    /// It continues to match as written, because some mirrors accept both names.
    pub(crate) fn qualify(&mut self, namespaces: &[Namespace]) {
        self.qualified = self.at(namespaces).map(|pattern| pattern.written);
    }

    pub(crate) fn matches_input(&self, repository: &PatternInput<'_>) -> bool {
        self.written.matches_input(repository)
            || self.qualified.as_ref().is_some_and(|full| full.matches_input(repository))
    }

    pub(super) fn specificity(&self) -> Specificity {
        self.qualified.as_ref().unwrap_or(&self.written).specificity()
    }
}

impl FromStr for ImagePattern {
    type Err = PatternError;

    fn from_str(text: &str) -> Result<Self, PatternError> {
        let allowed =
            |char: char| char.is_ascii_lowercase() || char.is_ascii_digit() || matches!(char, '.' | '_' | '-' | '/');
        if text.starts_with('/') || text.ends_with('/') || text.contains("//") {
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
        let parse = |(number, text): (usize, &T)| {
            text.as_ref().parse().map_err(|error| OwnedImagesError::Pattern(number, error))
        };
        (1..).zip(patterns).map(parse).collect::<Result<_, _>>().map(Self)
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

    /// Whether it matches a tag.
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

impl TeamPattern {
    /// The pattern as written.
    pub fn as_str(&self) -> &str {
        self.0.as_str()
    }

    /// Whether it matches the team or the project of an account, such as `job:shop/checkout`.
    pub(super) fn matches(&self, account: &str) -> bool {
        self.0.matches(team(account)) || account.strip_prefix("job:").is_some_and(|project| self.0.matches(project))
    }
}

impl FromStr for TeamPattern {
    type Err = PatternError;

    /// Commas separate teams in the text of a rule.
    fn from_str(text: &str) -> Result<Self, PatternError> {
        Pattern::parse(text.trim(), TEAM_MAX, |char| char != ',' && !crate::text::is_deceptive(char)).map(Self)
    }
}

impl Replacement {
    /// Parses the replacement of the images that match `image`. The error continues the name of the field.
    pub(super) fn parse(text: &str, image: &ImagePattern) -> Result<Self, &'static str> {
        const INVALID: &str =
            "must be an image without a digest, such as python:3.13, dhi.io/python or bitnamilegacy/**";
        let (name, tag) = match text.split_once(':') {
            Some((name, tag)) => (name, Some(tag.parse::<Tag>().map_err(|_| INVALID)?)),
            None => (text, None),
        };
        let start = name.trim_end_matches('*');
        let replaced = image.as_str().trim_end_matches('*');
        let has_wildcard = start != name;
        if has_wildcard && (replaced == image.as_str() || replaced.contains('*')) {
            return Err("may end with a wildcard only if the image ends with one, and has no other");
        }
        format!("{start}{}", if has_wildcard { "a" } else { "" }).parse::<RepositoryName>().map_err(|_| INVALID)?;
        Ok(Self { start: start.to_owned(), replaced_bytes: has_wildcard.then_some(replaced.len()), tag })
    }

    /// The name for a repository that matches the image of the rule. `None` if the result is no valid name.
    pub(super) fn name_for(&self, repository: &str) -> Option<RepositoryName> {
        let rest = self.replaced_bytes.map_or(Some(""), |bytes| repository.get(bytes..))?;
        format!("{}{rest}", self.start).parse().ok()
    }
}
