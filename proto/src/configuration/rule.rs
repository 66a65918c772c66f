//! Rules of an upstream: which images may be pulled through it.
//!
//! # Which rule decides
//!
//! The most specific matching rule, so that two people who add rules need not agree on an order. Criteria in this order; the first difference decides:
//! 1. the image pattern: more literal characters, then fewer `**`, then fewer `*` ([`Specificity`]);
//! 2. the tag: a single tag, before a tag pattern (compared as under 1), before no tag;
//! 3. `deny` before `allow`;
//! 4. the order of the rules.
//!
//! If no rule matches, the image is allowed, unless there is an `allow` rule: then it is denied.
//!
//! # Names
//!
//! A pattern names images as `docker pull` does: at Docker Hub, `nginx` and `docker.io/library/nginx` are `library/nginx`, and as
//! specific. See [`ImagePattern::at`]. Patterns are stored as written, because whether an upstream stands for Docker Hub can change later.
//!
//! # Digests
//!
//! A digest has no tag. A rule without a tag applies to digests too. A rule for tags that *allows* also allows the digests of its
//! images: a client that received the manifest of a tag continues by digest, for its platform and its layers. A rule for tags
//! that *denies* does not apply to digests: an allowed tag may have the same content.

use std::fmt;
use std::str::FromStr;

use crate::image::name::{RepositoryName, Tag};
use crate::image::namespace::Namespace;
use crate::image::pattern::{Pattern, PatternError, PatternInput, Specificity};
use crate::limits;

/// Most patterns of images that an upstream owns. Each is evaluated on every pull.
const OWNED_IMAGES_MAX: usize = 50;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Effect {
    Allow,
    /// Denies pulls.
    Deny,
}

/// A pattern of repository names.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ImagePattern {
    written: Pattern,
    /// What it means at an upstream, if that differs.
    qualified: Option<Pattern>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct TagPattern(Pattern);

/// A one-line text that is shown when an image is denied: the reason, or the image to use instead.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Note(String);

/// The text is not a valid [`Note`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("must be one line of 1 to {} characters", limits::RULE_NOTE_MAX)]
pub struct NoteError;

/// Allows or denies images of an upstream.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Rule {
    pub effect: Effect,
    /// The images that it applies to.
    pub image: ImagePattern,
    /// The tags that it applies to; `None` means all tags, and digests.
    pub tag: Option<TagPattern>,
    /// The image to use instead.
    pub instead: Option<Note>,
    /// Why the rule exists.
    pub reason: Option<Note>,
}

/// The text is not a [`Rule`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("is not a rule; write `allow IMAGE[:TAG]` or `deny IMAGE[:TAG]`, such as 'deny internal/**'")]
pub struct RuleTextError;

/// The rules of an upstream, at most [`limits::RULES_MAX`].
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Rules(Vec<Rule>);

/// The images that an upstream owns: no other upstream of a registry is asked for them, and it is asked for no others.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct OwnedImages(Vec<ImagePattern>);

/// The rules and owned names of an upstream, with what their patterns mean there. Only this type evaluates them, so that no caller
/// matches patterns as they are stored. See [`UpstreamSettings::policy`](super::upstream::UpstreamSettings::policy).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UpstreamPolicy {
    rules: Vec<Rule>,
    owns: Vec<ImagePattern>,
}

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

/// More rules than an upstream may have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("are more than {}", limits::RULES_MAX)]
pub struct TooManyRules;

/// The decision of the rules about a pull.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RuleVerdict {
    pub allowed: bool,
    /// Index of the rule that decided, from 0; `None` if no rule matched.
    pub rule: Option<usize>,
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

    fn specificity(&self) -> Specificity {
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

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Rules {
    /// Checks the number of rules.
    ///
    /// # Errors
    /// If there are more than [`limits::RULES_MAX`].
    pub fn new(rules: Vec<Rule>) -> Result<Self, TooManyRules> {
        if rules.len() > limits::RULES_MAX { Err(TooManyRules) } else { Ok(Self(rules)) }
    }

    /// The rules, in the given order.
    pub fn as_slice(&self) -> &[Rule] {
        &self.0
    }
}

/// How specific a rule is; the greatest decides.
type Precedence = (Specificity, TagSpecificity, bool);

/// A single tag is narrower than a tag pattern, which is narrower than all tags.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum TagSpecificity {
    All,
    Some(Specificity),
    One,
}

impl Rule {
    /// Parses a rule from texts. An empty text means that the field is not set, because forms cannot express it otherwise.
    ///
    /// # Errors
    /// If a text is invalid, with the field's name and the reason: `image can't be blank`.
    pub fn parse(
        effect: Effect,
        image: &str,
        tag: Option<&str>,
        instead: Option<&str>,
        reason: Option<&str>,
    ) -> Result<Self, String> {
        fn required<T: FromStr<Err: fmt::Display>>(name: &str, text: &str) -> Result<T, String> {
            text.parse().map_err(|error| format!("{name} {error}"))
        }
        fn optional<T: FromStr<Err: fmt::Display>>(name: &str, text: Option<&str>) -> Result<Option<T>, String> {
            text.filter(|text| !text.is_empty()).map(|text| required(name, text)).transpose()
        }
        Ok(Self {
            effect,
            image: required("image", image)?,
            tag: optional("tag", tag)?,
            instead: optional("instead", instead)?,
            reason: optional("reason", reason)?,
        })
    }

    fn matches(&self, repository: &PatternInput<'_>, tag: Option<&PatternInput<'_>>) -> bool {
        let matches_tag = match (&self.tag, tag) {
            (None, _) => true,
            (Some(pattern), Some(tag)) => pattern.0.matches_input(tag),
            (Some(_), None) => self.effect == Effect::Allow,
        };
        matches_tag && self.image.matches_input(repository)
    }

    fn precedence(&self) -> Precedence {
        let tag = match &self.tag {
            None => TagSpecificity::All,
            Some(pattern) if pattern.0.is_exact() => TagSpecificity::One,
            Some(pattern) => TagSpecificity::Some(pattern.0.specificity()),
        };
        (self.image.specificity(), tag, self.effect == Effect::Deny)
    }
}

/// `deny library/alpine:3.*`: all that decides, without the notes.
impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let effect = match self.effect {
            Effect::Allow => "allow",
            Effect::Deny => "deny",
        };
        write!(f, "{effect} {}", self.image.as_str())?;
        self.tag.iter().try_for_each(|tag| write!(f, ":{}", tag.as_str()))
    }
}

impl FromStr for Rule {
    type Err = RuleTextError;

    fn from_str(text: &str) -> Result<Self, RuleTextError> {
        let (effect, image) = match text.split_whitespace().collect::<Vec<_>>()[..] {
            ["allow", image] => (Effect::Allow, image),
            ["deny", image] => (Effect::Deny, image),
            _ => return Err(RuleTextError),
        };
        match image.split_once(':') {
            Some((_, "")) => Err(RuleTextError),
            Some((image, tag)) => Self::parse(effect, image, Some(tag), None, None).map_err(|_| RuleTextError),
            None => Self::parse(effect, image, None, None, None).map_err(|_| RuleTextError),
        }
    }
}

impl UpstreamPolicy {
    pub(crate) fn new(rules: &Rules, owns: &OwnedImages, namespaces: &[Namespace]) -> Self {
        let mut policy = Self { rules: rules.0.clone(), owns: owns.0.clone() };
        let of_rules = policy.rules.iter_mut().map(|rule| &mut rule.image);
        of_rules.chain(&mut policy.owns).for_each(|pattern| pattern.qualify(namespaces));
        policy
    }

    /// Gives the owned names the meaning that they have at an upstream of these registries.
    pub(crate) fn with_owned_names_at(mut self, namespaces: &[Namespace]) -> Self {
        self.owns.iter_mut().for_each(|pattern| pattern.qualify(namespaces));
        self
    }

    /// Whether both have the same patterns of owned names, with the same meaning.
    pub fn owns_the_same(&self, other: &Self) -> bool {
        self.owns == other.owns
    }

    /// What the rules say about `repository`, as named by clients. No tag stands for digests and for the repository as a whole.
    pub fn decide(&self, repository: &RepositoryName, tag: Option<&Tag>) -> RuleVerdict {
        let repository = PatternInput::new(repository.as_str());
        // Rules apply to signatures as to the digest of their image.
        let tag = tag.filter(|tag| tag.subject().is_none()).map(|tag| PatternInput::new(tag.as_str()));
        let matching = self.rules.iter().enumerate().filter(|(_, rule)| rule.matches(&repository, tag.as_ref()));
        // `max_by_key` returns the last of equal elements: in reverse order, that is the first rule.
        match matching.rev().max_by_key(|(_, rule)| rule.precedence()) {
            Some((at, rule)) => RuleVerdict { allowed: rule.effect == Effect::Allow, rule: Some(at) },
            None => RuleVerdict { allowed: self.rules.iter().all(|rule| rule.effect == Effect::Deny), rule: None },
        }
    }

    /// Whether the upstream owns an image.
    pub fn owns(&self, repository: &RepositoryName) -> bool {
        self.owns.iter().any(|pattern| pattern.matches(repository))
    }

    /// Whether the upstream owns other images only, and so is not asked for this one.
    pub fn excludes(&self, repository: &RepositoryName) -> bool {
        !self.owns.is_empty() && !self.owns(repository)
    }

    /// Whether the rules and the owned names let the upstream be asked for an image.
    pub fn allows(&self, repository: &RepositoryName, tag: Option<&Tag>) -> bool {
        !self.excludes(repository) && self.decide(repository, tag).allowed
    }
}

#[cfg(test)]
#[path = "rule_tests.rs"]
mod tests;
