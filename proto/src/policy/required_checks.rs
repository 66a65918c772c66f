//! Decides which checks a digest must have passed. All matching `require` rules apply, unless a more specific one says
//! `exempt IMAGE from checks`. A released digest needs no check.

use super::evidence::{Evidence, Lookup};
use super::matching_rules::{Audience, ImageRules, input};
use crate::configuration::rule::{CheckName, Effect, GroupRule, Rule};
use crate::image::digest::Digest;
use crate::image::name::Tag;
use crate::records::facts::DigestFacts;
use crate::time::Timestamp;

/// If this many digests of a tag lack a check, older ones are unlikely to be wanted.
const FALLBACKS_MAX: usize = 3;

impl ImageRules {
    /// The `require` rules that have not ended, the most specific first.
    fn check_rules(&self) -> impl Iterator<Item = (&GroupRule, &CheckName)> {
        let lasting =
            self.matching().filter(|entry| entry.rule.effect == Effect::Require && !entry.rule.has_ended(self.now()));
        lasting.filter_map(|entry| Some((entry, entry.rule.check.as_ref()?)))
    }

    /// Whether a rule requires a check for any tag of the image, now or later.
    pub fn has_checks(&self) -> bool {
        !self.is_for_worker() && self.check_rules().next().is_some()
    }

    /// Whether the client is a worker that may not pull the image under these rules.
    pub fn is_uncovered(&self) -> bool {
        match self.audience() {
            Audience::Client => false,
            Audience::Worker => self.check_rules().next().is_none_or(|(_, check)| check.is_nothing()),
            Audience::ExemptImages => !self.is_exempt_from_checks(),
        }
    }

    /// Whether a rule explicitly exempts the image, or some of its tags, from all checks.
    fn is_exempt_from_checks(&self) -> bool {
        let mut in_force = self.check_rules().filter(|(entry, _)| entry.rule.is_in_force(self.now()));
        let deciding = in_force.find(|(entry, check)| check.is_nothing() || entry.rule.tag.is_none());
        deciding.is_some_and(|(_, check)| check.is_nothing())
    }

    fn is_for_worker(&self) -> bool {
        self.audience() == Audience::Worker
    }

    /// The rules whose checks a tag needs at the time `at`.
    pub fn required<'a>(
        &'a self,
        tag: Option<&Tag>,
        at: Timestamp,
    ) -> impl Iterator<Item = (&'a GroupRule, &'a CheckName)> {
        let applies = move |(entry, _): &(&GroupRule, _)| {
            !self.is_for_worker()
                && entry.rule.is_in_force(at)
                && (entry.rule.tag.is_none() || entry.rule.matches_tag(input(tag).as_ref()))
        };
        self.check_rules().filter(applies).take_while(|(_, check)| !check.is_nothing())
    }

    /// Whether some client needs the check for a tag, but not for the digests that it requests next.
    pub fn requires_only_of_tags(&self, check: &CheckName) -> bool {
        let rules = || self.check_rules().filter(|(_, own)| *own == check).map(|(entry, _)| &entry.rule);
        let is_for_all = |rule: &Rule| {
            rule.tag.is_none() && rule.teams.is_empty() && rule.registry.is_none() && rule.is_in_force(self.now())
        };
        rules().any(|rule| rule.tag.is_some()) && !rules().any(is_for_all)
    }

    /// The checks that a digest lacks under a tag, including those of rules with a future date.
    pub fn wanted_checks(&self, tag: Option<&Tag>, facts: &DigestFacts) -> Vec<&CheckName> {
        if self.is_released(facts.digest) || self.recall(facts.digest).is_some() {
            return Vec::new();
        }

        let dates = self.check_rules().flat_map(|(rule, _)| [rule.rule.from, rule.rule.until]).flatten();
        let times = dates.filter(|at| *at > self.now()).chain([self.now()]);
        let required = times.flat_map(|at| self.required(tag, at)).map(|(_, check)| check);
        let mut wanted: Vec<_> = required.filter(|check| !facts.has_passed(check, tag)).collect();
        wanted.sort();
        wanted.dedup();
        wanted
    }

    /// The digests of a tag that workers should check, each with a check: those that are held, and the newest
    /// others up to one that has passed.
    ///
    /// # Errors
    /// If the facts about one of these digests have to be looked up first.
    pub fn to_check<'a>(
        &'a self,
        tag: &Tag,
        evidence: &dyn Evidence<'a>,
    ) -> Result<Vec<(Digest, &'a CheckName)>, Lookup> {
        let mut wanted = Vec::new();
        if tag.subject().is_some() {
            return Ok(wanted);
        }

        let mut fallbacks = 0;
        for seen in evidence.history() {
            if self.recall(seen.digest).is_some() || evidence.is_unavailable(seen.digest) {
                continue;
            }

            // An attacker can push any number of images. Only the current one is worth a check while it waits.
            let is_current = evidence.history().first() == Some(seen);
            let is_waiting = self.obstacle_of_hold(tag, seen, evidence)?.is_some();
            if is_waiting && !is_current {
                continue;
            }

            let missing = self.wanted_checks(Some(tag), &*evidence.facts(seen.digest)?);
            wanted.extend(missing.iter().map(|check| (seen.digest, *check)));

            let is_held = self.cooldown(tag).is_some_and(|rule| self.held_until(rule, seen).is_some());
            if !is_held && !is_waiting {
                fallbacks += 1;
                if missing.is_empty() || fallbacks == FALLBACKS_MAX {
                    break;
                }
            }
        }
        Ok(wanted)
    }
}
