//! The rules of a virtual registry, prepared so that a pull does little work: they are sorted, and their warning texts
//! are built in advance.
//!
//! A pattern is matched against the repository name as the client sent it, ignoring the host. Unlike in the rules of an
//! upstream, `python` does not match `library/python`. The two names can be different images at different upstreams,
//! and a rule must be able to tell them apart.

use std::cmp::Reverse;
use std::fmt::{self, Write as _};
use std::sync::Arc;

use super::definition::{Effect, Rule, RulesError};
use super::patterns::Replacement;
use super::precedence::precedence;
use crate::image::name::{RepositoryName, Tag};
use crate::limits;

/// The start of a `Warning` header (distribution specification, "Warnings").
const WARNING_START: &str = "299 - \"";

/// The rules of a registry, at most [`limits::REGISTRY_RULES_MAX`]. Clones share them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RegistryRules(Option<Arc<[RegistryRule]>>);

/// A rule with its place in the list of its registry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegistryRule {
    pub rule: Rule,
    /// The rule's position in the list as the user wrote it, from 1.
    pub number: usize,
    replacement: Option<Replacement>,
    /// The warning that a client gets when this rule affects its pull. For a `cooldown` rule, which requires a minimum
    /// age of images, it is sent only if a younger image has to be served.
    pub notice: Notice,
    /// The warning that clients get before the rule's start date, to announce the rule.
    pub(super) announcement: Notice,
}

/// A `Warning` header that tells a client how a rule affects its successful pull.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Notice(Arc<str>);

impl Notice {
    fn new(rule: &Rule, number: usize, what: &str) -> Self {
        let mut text = format!("{what} by rule {number} of the registry ({rule})");
        if let Some(reason) = &rule.reason {
            let _ = write!(text, ": {reason}");
        }
        if let Some(instead) = rule.instead.as_ref().filter(|_| rule.effect != Effect::Replace) {
            let _ = write!(text, "; use {instead} instead");
        }
        // The distribution specification allows 4,096 bytes of warnings, and a character takes up to four bytes.
        let text: String = text.chars().take(1000).collect();
        Self(format!("{WARNING_START}{}\"", text.replace(['"', '\\'], "'")).into())
    }

    /// The value of the `Warning` header.
    pub fn header(&self) -> &str {
        &self.0
    }

    pub fn text(&self) -> &str {
        &self.0[WARNING_START.len()..self.0.len() - 1]
    }
}

impl RegistryRule {
    fn new(number: usize, rule: Rule) -> Result<Self, String> {
        let replacement = rule.check()?;
        if rule.image.as_str().split_once('/').is_some_and(|(first, _)| first.contains('.')) {
            return Err(
                "image must have no host: a rule of a registry applies to a repository at every host".to_owned()
            );
        }
        let (now, later) = match rule.effect {
            Effect::Deny => ("is refused", "will be refused"),
            Effect::Replace => ("is replaced", "will be replaced"),
            Effect::Pin => ("is pinned", "will be pinned"),
            Effect::Cooldown => {
                ("is new, and no older one is known, so it is not held", "will be held while it is new")
            }
            Effect::Warn | Effect::Allow | Effect::Release => ("is discouraged", "will be discouraged"),
        };
        let [notice, announcement] = [now, later].map(|what| Notice::new(&rule, number, &format!("this image {what}")));
        Ok(Self { rule, number, replacement, notice, announcement })
    }

    /// The name of the image that this rule serves instead of `repository`. The name may begin with a registry host.
    /// `None` if the rule does not replace the repository.
    pub fn replacement(&self, repository: &RepositoryName) -> Option<RepositoryName> {
        self.replacement.as_ref().filter(|_| self.rule.image.matches(repository))?.name_for(repository.as_str())
    }

    /// The tag that a `replace` rule serves. `None` if the rule keeps the requested tag, or has another effect.
    pub fn replacement_tag(&self) -> Option<&Tag> {
        self.replacement.as_ref()?.tag.as_ref()
    }
}

/// Formats as `rule 2 of the registry (deny library/python)`.
impl fmt::Display for RegistryRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "rule {} of the registry ({})", self.number, self.rule)
    }
}

impl RegistryRules {
    /// # Errors
    /// If there are more than [`limits::REGISTRY_RULES_MAX`], or one is invalid.
    pub fn new(rules: Vec<Rule>) -> Result<Self, RulesError> {
        if rules.len() > limits::REGISTRY_RULES_MAX {
            return Err(RulesError::TooMany(limits::REGISTRY_RULES_MAX));
        }
        let prepare =
            |(number, rule)| RegistryRule::new(number, rule).map_err(|reason| RulesError::Rule(number, reason));
        let mut rules: Vec<RegistryRule> = (1..).zip(rules).map(prepare).collect::<Result<_, _>>()?;
        rules.sort_by_key(|one| Reverse(precedence(&one.rule)));
        Ok(Self((!rules.is_empty()).then(|| rules.into())))
    }

    /// The rules, in the given order.
    pub fn to_vec(&self) -> Vec<Rule> {
        let mut rules: Vec<_> = self.by_precedence().iter().collect();
        rules.sort_by_key(|one| one.number);
        rules.into_iter().map(|one| one.rule.clone()).collect()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// The most specific rule first.
    pub(super) fn by_precedence(&self) -> &[RegistryRule] {
        self.0.as_deref().unwrap_or_default()
    }
}
