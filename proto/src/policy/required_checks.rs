//! Decides which checks a digest must have passed. All matching `require` rules apply, unless a more specific one says
//! `passes nothing`. A released digest needs no check.

use super::matching_rules::{ImageRules, input};
use crate::configuration::rule::{CheckName, Effect, GroupRule};
use crate::image::digest::Digest;
use crate::image::name::Tag;
use crate::time::Timestamp;

impl ImageRules {
    /// The `require` rules that have not ended, the most specific first.
    fn check_rules(&self) -> impl Iterator<Item = (&GroupRule, &CheckName)> {
        let lasting =
            self.matching().filter(|one| one.rule.effect == Effect::Require && !one.rule.has_ended(self.now()));
        lasting.filter_map(|one| Some((one, one.rule.check.as_ref()?)))
    }

    /// Whether a rule requires a check for any tag of the image, now or later.
    pub fn has_checks(&self) -> bool {
        !self.is_for_worker() && self.check_rules().next().is_some()
    }

    /// Whether the client is a worker whose check does not cover the image.
    pub fn is_uncovered(&self) -> bool {
        self.is_for_worker() && self.check_rules().next().is_none_or(|(_, check)| check.is_nothing())
    }

    /// The rules whose checks a tag needs at the time `at`.
    pub fn required<'a>(
        &'a self,
        tag: Option<&Tag>,
        at: Timestamp,
    ) -> impl Iterator<Item = (&'a GroupRule, &'a CheckName)> {
        let applies = move |(one, _): &(&GroupRule, _)| {
            !self.is_for_worker()
                && one.rule.is_in_force(at)
                && (one.rule.tag.is_none() || one.rule.matches_tag(input(tag).as_ref()))
        };
        self.check_rules().filter(applies).take_while(|(_, check)| !check.is_nothing())
    }

    /// The first rule whose check neither `digest` nor its `index` has passed.
    pub fn missing_check(&self, tag: Option<&Tag>, digest: Digest, index: Option<Digest>) -> Option<&GroupRule> {
        let lacks = |check| [digest].into_iter().chain(index).all(|one| self.lacks(one, check));
        self.required(tag, self.now()).find(|(_, check)| lacks(check)).map(|(rule, _)| rule)
    }

    /// Whether a digest lacks a check that any tag of the image needs, now or later.
    pub fn may_lack_check(&self, digest: Digest) -> bool {
        !self.is_for_worker() && self.check_rules().any(|(_, check)| !check.is_nothing() && self.lacks(digest, check))
    }

    /// The checks that a digest lacks under a tag, including those of rules with a future date.
    pub fn wanted_checks(&self, tag: Option<&Tag>, digest: Digest) -> Vec<&CheckName> {
        let dates = self.check_rules().flat_map(|(one, _)| [one.rule.from, one.rule.until]).flatten();
        let times = dates.filter(|at| *at > self.now()).chain([self.now()]);
        let required = times.flat_map(|at| self.required(tag, at)).map(|(_, check)| check);
        let mut wanted: Vec<_> = required.filter(|check| self.lacks(digest, check)).collect();
        wanted.sort();
        wanted.dedup();
        wanted
    }

    fn lacks(&self, digest: Digest, check: &CheckName) -> bool {
        !self.has_passed(digest, check) && !self.is_released(digest)
    }
}
