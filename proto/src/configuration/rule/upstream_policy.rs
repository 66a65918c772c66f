//! The rules of an upstream: which images may be pulled through it.
//!
//! An image that matches no rule is allowed if the upstream has only `deny` rules, and denied if it has any `allow`
//! rule.
//!
//! A pattern names images as `docker pull` does. At Docker Hub, `nginx` and `docker.io/library/nginx` both mean
//! `library/nginx`, and count as equally specific. See [`ImagePattern::at`]. Patterns are stored as written, because an
//! upstream can later become, or cease to be, a mirror of Docker Hub.

use super::definition::{Effect, Rule, RuleError, RulesError};
use super::patterns::{ImagePattern, OwnedImages};
use super::precedence::precedence;
use crate::image::name::{RepositoryName, Tag};
use crate::image::namespace::Namespace;
use crate::image::pattern::PatternInput;
use crate::limits;

/// The rules of an upstream, at most [`limits::RULES_MAX`].
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Rules(Vec<Rule>);

/// Decides which images an upstream may be asked for. It holds the upstream's filters, and the patterns of the images
/// that are reserved for the upstream.
///
/// All patterns are expanded for the upstream's registry, so that `nginx` matches `library/nginx` at Docker Hub. Only
/// this type can evaluate the rules, so callers cannot forget that expansion. See
/// [`UpstreamSettings::policy`](crate::configuration::upstream::UpstreamSettings::policy).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UpstreamPolicy {
    rules: Vec<Rule>,
    owns: Vec<ImagePattern>,
}

/// The decision of the rules about a pull.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FilterDecision {
    pub allowed: bool,
    /// Index of the rule that decided, from 0; `None` if no rule matched.
    pub rule: Option<usize>,
}

impl Rules {
    /// Validates the rules of an upstream. They cannot be limited to teams or dates, because they decide which upstream
    /// serves a tag. That decision is cached for all clients until the configuration changes.
    ///
    /// # Errors
    /// If there are more than [`limits::RULES_MAX`] rules, or a rule is not a plain `allow` or `deny`.
    pub fn new(rules: Vec<Rule>) -> Result<Self, RulesError> {
        if rules.len() > limits::RULES_MAX {
            return Err(RulesError::TooMany(limits::RULES_MAX));
        }

        let is_plain = |rule: &Rule| {
            matches!(rule.effect, Effect::Allow | Effect::Deny)
                && rule.teams.is_empty()
                && rule.registry.is_none()
                && rule.from.or(rule.until).is_none()
        };
        if let Some(index) = rules.iter().position(|rule| !is_plain(rule)) {
            let reason = "a filter can only allow or deny, for all clients and without dates; add this rule to the \
                          group instead";
            return Err(RulesError::Rule(index + 1, RuleError { field: None, reason: reason.to_owned() }));
        }

        Ok(Self(rules))
    }

    /// The rules, in the given order.
    pub fn as_slice(&self) -> &[Rule] {
        &self.0
    }
}

impl UpstreamPolicy {
    pub(crate) fn new(rules: &Rules, owns: &OwnedImages, namespaces: &[Namespace]) -> Self {
        let mut policy = Self { rules: rules.0.clone(), owns: owns.patterns().to_vec() };
        let of_rules = policy.rules.iter_mut().map(|rule| &mut rule.image);
        for pattern in of_rules.chain(&mut policy.owns) {
            pattern.qualify(namespaces);
        }
        policy
    }

    /// Expands the patterns of the images reserved for this upstream again, this time for the registry hosts
    /// `namespaces`. If those include Docker Hub, for example, `nginx` also matches `library/nginx`. The rules are not
    /// changed.
    pub(crate) fn with_owned_names_at(mut self, namespaces: &[Namespace]) -> Self {
        for pattern in self.owns.iter_mut() {
            pattern.qualify(namespaces);
        }
        self
    }

    /// Whether both policies reserve the same image patterns for their upstream. Both the written form (`nginx`) and
    /// the expanded form (`library/nginx`) are compared.
    pub fn owns_the_same(&self, other: &Self) -> bool {
        self.owns == other.owns
    }

    /// Whether the rules allow `repository`, as clients name it. `tag` is `None` for a request by digest, or for the
    /// repository as a whole.
    pub fn decide(&self, repository: &RepositoryName, tag: Option<&Tag>) -> FilterDecision {
        let repository = PatternInput::new(repository.as_str());
        // A signature tag (such as `sha256-<hex>.sig`) is treated like a request for the signed image's digest.
        let tag = tag.filter(|tag| tag.subject().is_none()).map(|tag| PatternInput::new(tag.as_str()));
        let matches = |rule: &Rule| rule.matches_tag(tag.as_ref()) && rule.image.matches_input(&repository);
        let matching = self.rules.iter().enumerate().filter(|(_, rule)| matches(rule));

        // If several rules are equally specific, the first must win. `max_by_key` returns the last maximum, so the
        // order is reversed.
        match matching.rev().max_by_key(|(_, rule)| precedence(rule)) {
            Some((index, rule)) => FilterDecision { allowed: rule.effect == Effect::Allow, rule: Some(index) },
            None => FilterDecision { allowed: self.rules.iter().all(|rule| rule.effect == Effect::Deny), rule: None },
        }
    }

    /// Whether the rules allow a repository without regard to its tags.
    pub fn allows_all_tags(&self, repository: &RepositoryName) -> bool {
        let matching = self.rules.iter().filter(|rule| rule.image.matches(repository));
        match matching.max_by_key(|rule| precedence(rule)) {
            Some(rule) => rule.effect == Effect::Allow && rule.tag.is_none(),
            None => self.decide(repository, None).allowed,
        }
    }

    /// Whether the image is reserved for this upstream, so that no other upstream is asked for it.
    pub fn owns(&self, repository: &RepositoryName) -> bool {
        self.owns.iter().any(|pattern| pattern.matches(repository))
    }

    /// Every name that is reserved for this upstream begins with one of these texts.
    pub fn owned_starts(&self) -> impl Iterator<Item = &str> {
        self.owns.iter().flat_map(ImagePattern::literal_starts)
    }

    /// Whether the image is reserved by a pattern whose first segment has no wildcard.
    pub fn owns_literally(&self, repository: &RepositoryName) -> bool {
        let start = repository.as_str().split_inclusive('/').next().unwrap_or_default();
        self.owns.iter().any(|pattern| pattern.literal_start().contains(start) && pattern.matches(repository))
    }

    /// Whether the upstream may only be asked for the images in its `owns` list, and this image is not in that list.
    pub fn excludes(&self, repository: &RepositoryName) -> bool {
        !self.owns.is_empty() && !self.owns(repository)
    }

    /// Whether the upstream may be asked for an image: its rules allow the image, and it is not restricted to other
    /// images.
    pub fn allows(&self, repository: &RepositoryName, tag: Option<&Tag>) -> bool {
        !self.excludes(repository) && self.decide(repository, tag).allowed
    }
}

#[cfg(test)]
#[path = "upstream_policy_tests.rs"]
mod tests;
