//! Decides which checks a digest must have passed. All matching `require` rules apply, unless a more specific one of
//! the same group says `exempt IMAGE from checks`. A digest needs no check of a group that has released it.

use super::evidence::{Evidence, Lookup};
use super::image_rules::ImageRules;
use super::rulebook::{Purpose, Rulebook};
use crate::configuration::rule::{CheckName, GroupRule, Rule};
use crate::image::digest::Digest;
use crate::image::name::Tag;
use crate::records::facts::DigestFacts;
use crate::time::Timestamp;

/// If this many digests of a tag lack a check, older ones are unlikely to be wanted.
const FALLBACKS_MAX: usize = 3;

impl Rulebook {
    /// Whether a rule explicitly exempts the image, or some of its tags, from all checks.
    fn is_exempt_from_checks(&self) -> bool {
        let mut in_force = self.check_rules().filter(|(entry, _)| entry.rule.is_in_force(self.now));
        let deciding = in_force.find(|(entry, check)| check.is_nothing() || entry.rule.tag.is_none());
        deciding.is_some_and(|(_, check)| check.is_nothing())
    }
}

impl ImageRules {
    fn check_rules(&self) -> impl Iterator<Item = (&GroupRule, &CheckName)> {
        self.books.iter().flat_map(Rulebook::check_rules)
    }

    /// Whether a rule requires a check for any tag of the image, now or later.
    pub fn has_checks(&self) -> bool {
        self.books.iter().any(|book| book.purpose != Purpose::Check && book.check_rules().next().is_some())
    }

    /// Whether the client is a worker that may not pull the image under these rules.
    pub fn is_uncovered(&self) -> bool {
        let with = |purpose| self.books.iter().filter(move |book| book.purpose == purpose);
        let covers = |book: &Rulebook| book.check_rules().next().is_some_and(|(_, check)| !check.is_nothing());
        (with(Purpose::Check).next().is_some() && !with(Purpose::Check).any(covers))
            || !with(Purpose::ExemptImages).all(Rulebook::is_exempt_from_checks)
    }

    /// The rules whose checks a tag needs at the time `at`.
    pub fn required(&self, tag: Option<&Tag>, at: Timestamp) -> impl Iterator<Item = (&GroupRule, &CheckName)> {
        self.books.iter().flat_map(move |book| book.required(tag, at))
    }

    /// Whether some client needs the check for a tag, but not for the digests that it requests next.
    pub fn requires_only_of_tags(&self, check: &CheckName) -> bool {
        let rules = || self.check_rules().filter(|(_, own)| *own == check).map(|(entry, _)| &entry.rule);
        let is_for_all = |rule: &Rule| {
            rule.tag.is_none()
                && !self.policy.is_for_some(rule)
                && rule.registry.is_none()
                && rule.is_in_force(self.now())
        };
        rules().any(|rule| rule.tag.is_some()) && !rules().any(is_for_all)
    }

    /// The checks that a digest lacks under a tag, including those of rules with a future date.
    pub fn wanted_checks(&self, tag: Option<&Tag>, facts: &DigestFacts) -> Vec<&CheckName> {
        if self.recall(facts.digest).is_some() {
            return Vec::new();
        }

        let dates = self.check_rules().flat_map(|(rule, _)| [rule.rule.from, rule.rule.until]).flatten();
        let times = dates.filter(|at| *at > self.now()).chain([self.now()]);
        let required = times.flat_map(|at| self.required(tag, at));
        let unmet = required
            .filter(|(rule, check)| !facts.has_passed(check, tag) && !self.is_released_from(rule, facts.digest));
        let mut wanted: Vec<_> = unmet.map(|(_, check)| check).collect();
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

            if self.in_cooldown_until(tag, seen).is_none() && !is_waiting {
                fallbacks += 1;
                if missing.is_empty() || fallbacks == FALLBACKS_MAX {
                    break;
                }
            }
        }
        Ok(wanted)
    }
}
