//! Finds the digests of a tag that its rules may select, so that history trimming and eviction can spare them.
//!
//! Teams have different rules, and some rules begin later. Instead of deciding for every team and date, this module
//! lists what any rule or hold demands of a digest. A digest can be selected only if no newer one meets all the demands that it
//! meets, so those are the digests to keep.

use super::admission::end_of_cooldown;
use super::holds::{is_withheld_by, was_in_cooldown};
use super::image_rules::ImageRules;
use super::rulebook::input;
use crate::configuration::hold::Hold;
use crate::configuration::rule::{Effect, GroupRule};
use crate::image::digest::Digest;
use crate::image::name::Tag;
use crate::image::tag_history::{SeenDigest, first_image};
use crate::records::facts::DigestFacts;

/// What the metadata has about a digest of a tag's history.
#[derive(Debug, Clone)]
pub struct StoredDigest {
    /// Includes the platforms, if the manifest is cached.
    pub facts: DigestFacts,
    pub is_cached: bool,
}

impl ImageRules {
    /// Whether a tag of the image may get another digest than its current one, now or later.
    pub fn may_select_older(&self) -> bool {
        self.has_recalls()
            || !self.holds().is_empty()
            || self.pins().next().is_some()
            || self.demanding_rules().next().is_some()
    }

    pub fn pinned_digests(&self) -> impl Iterator<Item = Digest> {
        self.pins().filter_map(|pin| pin.rule.digest)
    }

    /// The digests of `history` that some client gets for `tag`, or will get once a scheduled rule begins. They are in
    /// the order of `history`. `stored` is called only as far as necessary.
    ///
    /// # Errors
    /// If `stored` fails.
    pub fn selectable<E>(
        &self,
        tag: &Tag,
        history: &[SeenDigest],
        mut stored: impl FnMut(Digest) -> Result<StoredDigest, E>,
    ) -> Result<Vec<Digest>, E> {
        let rules = self.demanding_rules_for(tag);
        let needs_facts =
            self.has_recalls() || !self.holds().is_empty() || rules.iter().any(|rule| rule.rule.check.is_some());
        let first = first_image(history).map(|seen| seen.digest);

        let mut selectable: Vec<(Digest, Vec<bool>)> = Vec::new();
        for seen in history {
            if self.recall(seen.digest).is_some() {
                continue;
            }

            let StoredDigest { facts, is_cached } = if needs_facts {
                stored(seen.digest)?
            } else {
                StoredDigest { facts: DigestFacts::unseen(seen.digest), is_cached: false }
            };
            if facts.platforms.iter().any(|platform| self.recall(*platform).is_some()) {
                continue;
            }

            let is_first = first == Some(seen.digest);
            let mut met: Vec<bool> =
                rules.iter().flat_map(|rule| self.demands_met(rule, tag, seen, &facts, is_first)).collect();
            let is_current = seen.digest == history[0].digest;
            let mut may_meet_more = false;
            for hold in self.holds() {
                let is_confirmed = self.is_confirmed_after(hold, seen, is_current);
                let is_exempt = if is_confirmed { Some(true) } else { self.is_exempt_under_any_rules(hold, seen) };
                let was_met = |rule: &&GroupRule| {
                    self.is_released_from(rule, seen.digest)
                        || was_met_at_start(hold, rule, tag, seen, &facts, is_first)
                };

                met.push(is_exempt != Some(false));
                met.push(is_exempt.unwrap_or_else(|| facts.was_served_as(tag)));
                may_meet_more |= is_exempt.is_none() && facts.may_lack_served_tags();
                met.extend(
                    hold.formerly_pinned(tag).map(|pinned| is_exempt.unwrap_or(!is_withheld_by(pinned, seen, history))),
                );
                met.extend(rules.iter().map(|rule| is_exempt.unwrap_or_else(|| was_met(rule))));
            }
            // An earlier digest that has been evicted may turn out to list a recalled manifest.
            met.push(is_cached || !self.has_recalls() || is_current);

            let meets_as_much = |newer: &[bool]| newer.iter().zip(&met).all(|(newer, own)| newer >= own);
            if !may_meet_more && selectable.iter().any(|(_, newer)| meets_as_much(newer)) {
                continue;
            }

            let meets_all = !met.contains(&false);
            selectable.push((seen.digest, met));
            if meets_all {
                break;
            }
        }
        Ok(selectable.into_iter().map(|(digest, _)| digest).collect())
    }

    /// The digests of `history` that a present or scheduled cooldown holds. They are downloaded in advance.
    pub fn held_digests(&self, tag: &Tag, history: &[SeenDigest]) -> Vec<Digest> {
        let rules = self.demanding_rules_for(tag);
        let is_held = |seen: &&SeenDigest| rules.iter().any(|rule| self.held_until(rule, seen).is_some());
        history.iter().filter(is_held).map(|seen| seen.digest).collect()
    }

    /// Whether a present or scheduled cooldown delays the new images of a tag for some client.
    pub fn delays(&self, tag: &Tag) -> bool {
        let has_delay = |rule: &&GroupRule| end_of_cooldown(rule, self.now()).is_some();
        tag.subject().is_none() && self.demanding_rules_for(tag).iter().any(has_delay)
    }

    /// The cooldowns and required checks that have not ended.
    fn demanding_rules(&self) -> impl Iterator<Item = &GroupRule> {
        self.matching().filter(|GroupRule { rule, .. }| {
            let is_check = rule.check.as_ref().is_some_and(|check| !check.is_nothing());
            (is_check || rule.effect == Effect::Cooldown) && !rule.has_ended(self.now())
        })
    }

    fn demanding_rules_for(&self, tag: &Tag) -> Vec<&GroupRule> {
        let Some(tag) = input(Some(tag)) else { return Vec::new() };
        self.demanding_rules().filter(|rule| rule.rule.matches_tag(Some(&tag))).collect()
    }

    /// Whether a digest meets a rule if its upstream confirms it, and whether it does so without a confirmation.
    fn demands_met(
        &self,
        rule: &GroupRule,
        tag: &Tag,
        seen: &SeenDigest,
        facts: &DigestFacts,
        is_first: bool,
    ) -> [bool; 2] {
        if self.is_released_from(rule, seen.digest) {
            return [true; 2];
        }
        if let Some(check) = &rule.check {
            return [facts.has_passed(check, Some(tag)); 2];
        }

        match end_of_cooldown(rule, seen.first_seen_at) {
            Some(until) if rule.rule.strict || !is_first => [until <= self.now(), until <= seen.last_seen_at],
            _ => [true; 2],
        }
    }
}

/// Whether a digest met a rule when `hold` began.
fn was_met_at_start(
    hold: &Hold,
    rule: &GroupRule,
    tag: &Tag,
    seen: &SeenDigest,
    facts: &DigestFacts,
    is_first: bool,
) -> bool {
    match &rule.check {
        Some(check) => facts.had_passed(check, Some(tag), hold.since),
        None => !was_in_cooldown(hold, rule, seen) || (is_first && !rule.rule.strict),
    }
}
