//! The rules of an upstream: which images may be pulled through it.
//!
//! If no rule matches, the image is allowed, unless there is an `allow` rule: then it is denied.
//!
//! A pattern names images as `docker pull` does: at Docker Hub, `nginx` and `docker.io/library/nginx` are `library/nginx`, and as
//! specific. See [`ImagePattern::at`]. Patterns are stored as written, because whether an upstream stands for Docker Hub can change later.

use super::definition::{Effect, Rule, RulesError};
use super::patterns::{ImagePattern, OwnedImages};
use crate::image::name::{RepositoryName, Tag};
use crate::image::namespace::Namespace;
use crate::image::pattern::PatternInput;
use crate::limits;

/// The rules of an upstream, at most [`limits::RULES_MAX`].
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Rules(Vec<Rule>);

/// The rules and owned names of an upstream, with what their patterns mean there. Only this type evaluates them, so that no caller
/// matches patterns as they are stored. See [`UpstreamSettings::policy`](crate::configuration::upstream::UpstreamSettings::policy).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UpstreamPolicy {
    rules: Vec<Rule>,
    owns: Vec<ImagePattern>,
}

/// The decision of the rules about a pull.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RuleVerdict {
    pub allowed: bool,
    /// Index of the rule that decided, from 0; `None` if no rule matched.
    pub rule: Option<usize>,
}

impl Rules {
    /// # Errors
    /// If there are more than [`limits::RULES_MAX`], or one is more than a plain `allow` or `deny`. Routes to tags are shared by all
    /// clients, and last until the configuration changes.
    pub fn new(rules: Vec<Rule>) -> Result<Self, RulesError> {
        if rules.len() > limits::RULES_MAX {
            return Err(RulesError::TooMany(limits::RULES_MAX));
        }
        let is_plain = |rule: &Rule| {
            matches!(rule.effect, Effect::Allow | Effect::Deny)
                && rule.teams.is_empty()
                && rule.from.or(rule.until).is_none()
        };
        if let Some(at) = rules.iter().position(|rule| !is_plain(rule)) {
            let reason =
                "an upstream only allows or denies, for all clients and without dates; add this rule to a registry";
            return Err(RulesError::Rule(at + 1, reason.to_owned()));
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
        let matches = |rule: &Rule| rule.matches_tag(tag.as_ref()) && rule.image.matches_input(&repository);
        let matching = self.rules.iter().enumerate().filter(|(_, rule)| matches(rule));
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
#[path = "upstream_policy_tests.rs"]
mod tests;
