//! Which rule decides if several match. The parent module lists the criteria in words.

use super::definition::{Effect, Rule};
use crate::image::pattern::Specificity;
use crate::time::Timestamp;

/// A sort key for how specific a rule is. Among matching rules, the one with the greatest key decides.
pub(crate) type Precedence = (Specificity, TagSpecificity, bool, bool, bool, Option<Timestamp>, bool, bool);

/// A single tag is narrower than a tag pattern, which is narrower than all tags.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TagSpecificity {
    All,
    Some(Specificity),
    One,
}

impl Rule {
    /// Whether the order of two rules can decide what a client gets, because they are equally specific and disagree.
    pub fn ties_with(&self, other: &Self) -> bool {
        let disagrees = match self.effect {
            Effect::Replace => self.instead != other.instead,
            Effect::Cooldown => (self.delay, self.strict) != (other.delay, other.strict),
            Effect::Require => self.is_exception() != other.is_exception(),
            Effect::Allow | Effect::Deny | Effect::Warn | Effect::Pin => false,
        };
        let (start, other_start) = (self.image.literal_start(), other.image.literal_start());
        let may_overlap = start.starts_with(other_start) || other_start.starts_with(start);
        self.effect == other.effect && disagrees && may_overlap && precedence(self) == precedence(other)
    }
}

pub(crate) fn precedence(rule: &Rule) -> Precedence {
    let tag = match &rule.tag {
        None => TagSpecificity::All,
        Some(pattern) if pattern.0.is_exact() => TagSpecificity::One,
        Some(pattern) => TagSpecificity::Some(pattern.0.specificity()),
    };
    let (has_teams, has_end) = (!rule.teams.is_empty(), rule.until.is_some());
    let (denies, restricts) = (rule.effect == Effect::Deny, rule.effect != Effect::Allow);
    (rule.image.specificity(), tag, has_teams, rule.registry.is_some(), has_end, rule.from, denies, restricts)
}
