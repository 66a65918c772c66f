//! Decides whether the rules let a client get an image straight from its origin.
//!
//! Roadstead never sees what the origin sends. It cannot choose a digest, delay one or have it checked, and it cannot tell
//! which tag a later request by digest belongs to. A rule that needs any of this therefore refuses the whole repository.
//!
//! A registry may serve the same images on several ports. The rules for a host therefore bind direct pulls from its other
//! ports too, unless an upstream or a rule shows that a port is a registry of its own.

use super::image_rules::ImageRules;
use super::rulebook::Rulebook;
use crate::configuration::hold::Hold;
use crate::configuration::rule::{Effect, GroupRule, Rule};
use crate::image::full_name::FullName;

/// What keeps a repository from being pulled directly.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DirectObstacle<'a> {
    Rule(&'a GroupRule),
    Hold(&'a Hold),
}

impl ImageRules {
    /// The first rule, pin or hold that forbids direct pulls of the repository, whatever the tag or digest is. Recalls are
    /// about single digests, so the caller checks those.
    pub fn obstacle_of_direct_pull(&self) -> Option<DirectObstacle<'_>> {
        let rule = self.books.iter().find_map(Rulebook::forbidding_direct_pulls).or_else(|| self.pins().next());
        rule.map(DirectObstacle::Rule).or_else(|| self.open_hold().map(DirectObstacle::Hold))
    }

    /// Those of these rules that name the port of the image's host, and so do not match its name `without_port`.
    pub fn naming_port(&self, without_port: &FullName) -> Vec<&GroupRule> {
        let in_force = self.matching().filter(|entry| entry.rule.is_in_force(self.now));
        in_force.filter(|entry| !entry.rule.image.matches_name(without_port)).collect()
    }

    /// What remains of these rules at another port of the host. Like any exception, each of the rules `naming_port` lifts
    /// only what its own group has decided.
    #[must_use]
    pub fn at_other_port(mut self, naming_port: &[&GroupRule]) -> Self {
        let is_lifted = |is_inherited: bool| naming_port.iter().any(|entry| entry.is_inherited == is_inherited);
        self.books.retain(|book| !is_lifted(book.is_inherited));

        let has_company_hold = self.holds().iter().any(|hold| hold.is_open() && self.is_inherited(hold.group));
        if is_lifted(has_company_hold) {
            self.named = None;
        }
        self
    }
}

impl Rulebook {
    fn forbidding_direct_pulls(&self) -> Option<&GroupRule> {
        // Each of these is more specific than the rules that follow, and names no tag.
        let mut earlier: Vec<&Rule> = Vec::new();
        for entry in self.matching().filter(|entry| entry.rule.is_in_force(self.now)) {
            if earlier.iter().any(|other| overrides(other, &entry.rule)) {
                continue;
            }
            if forbids_direct_pulls(&entry.rule) {
                return Some(entry);
            }
            earlier.push(&entry.rule);
        }
        None
    }
}

fn overrides(specific: &Rule, broader: &Rule) -> bool {
    specific.effect.competes_with(broader.effect) || (specific.effect, broader.effect) == (Effect::Allow, Effect::Warn)
}

fn forbids_direct_pulls(rule: &Rule) -> bool {
    let restricts = match rule.effect {
        Effect::Allow | Effect::Warn => false,
        Effect::Deny | Effect::Replace | Effect::Pin => true,
        Effect::Cooldown => rule.strict && rule.delay.is_some_and(|delay| !delay.is_zero()),
        Effect::Require => !rule.is_exception(),
    };
    restricts || rule.tag.is_some()
}
