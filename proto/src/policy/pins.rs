//! Decides what a pinned tag gets.
//!
//! The company's pin comes before the group's. A pin lifts the rules and holds of its own group, and those of the other
//! group judge the pinned digest. If they refuse it, the tag is refused: it does not get another image than the pinned one.

use super::admission::{Obstacle, end_of_cooldown, is_first_image};
use super::evidence::{Evidence, Lookup};
use super::image_rules::ImageRules;
use crate::configuration::decision::DigestDecision;
use crate::configuration::rule::{Effect, GroupRule};
use crate::image::digest::Digest;
use crate::image::name::Tag;
use crate::time::Timestamp;

/// The digest to which a `pin` rule fixes a tag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pin<'a> {
    pub digest: Digest,
    pub rule: &'a GroupRule,
}

impl ImageRules {
    /// The pins of the image's tags that have not ended.
    pub(super) fn pins(&self) -> impl Iterator<Item = &GroupRule> {
        self.pins_since(self.now())
    }

    /// The pins that had not ended at the time `at`.
    pub(super) fn pins_since(&self, at: Timestamp) -> impl Iterator<Item = &GroupRule> {
        let all = self.books.iter().flat_map(|book| book.pins.as_deref().unwrap_or_default());
        all.filter(move |pin| !pin.rule.has_ended(at))
    }

    /// The pin of a tag, unless a recall of its digest has ended it.
    pub fn pin(&self, tag: &Tag) -> Option<Pin<'_>> {
        self.stated_pins(tag).find(|pin| !self.is_overruled(pin))
    }

    /// The pin of a tag that has no effect, because its digest is recalled.
    pub fn overruled_pin(&self, tag: &Tag) -> Option<&GroupRule> {
        self.stated_pins(tag).next().filter(|pin| self.is_overruled(pin)).map(|pin| pin.rule)
    }

    /// The pins of a tag, even if their digests are recalled.
    pub(super) fn stated_pins(&self, tag: &Tag) -> impl Iterator<Item = Pin<'_>> {
        let is_of_tag = |pin: &&GroupRule| pin.rule.tag.as_ref().is_some_and(|pinned| pinned.as_str() == tag.as_str());
        self.pins().filter(is_of_tag).filter_map(|rule| Some(Pin { digest: rule.rule.digest?, rule }))
    }

    fn is_overruled(&self, pin: &Pin<'_>) -> bool {
        self.recall(pin.digest).is_some_and(|recall| self.ends_pin(recall, pin))
    }

    /// Whether a recall frees a tag from its pin. A group's recall does not lift the company's pin.
    pub(super) fn ends_pin(&self, recall: &DigestDecision, pin: &Pin<'_>) -> bool {
        !pin.rule.is_inherited || self.is_inherited(recall.group)
    }

    /// Whether a tag is pinned by one group, and the other has rules for its digest.
    pub fn judges_pin(&self, tag: &Tag) -> bool {
        self.pin(tag).is_some_and(|pin| self.books.iter().any(|book| book.is_inherited != pin.rule.is_inherited))
    }

    /// What the other group has against a pinned digest that is not recalled.
    pub(super) fn obstacle_of_pin<'a>(
        &'a self,
        tag: &Tag,
        Pin { digest, rule: pin }: Pin<'_>,
        evidence: &dyn Evidence<'a>,
    ) -> Result<Option<Obstacle<'a>>, Lookup> {
        let is_inherited = !pin.is_inherited;
        let release = self.release(digest, is_inherited);

        let open_holds = self.holds().iter().filter(|hold| hold.is_open());
        for hold in open_holds.filter(|hold| self.is_inherited(hold.group) == is_inherited) {
            let is_exempt = release.is_some_and(|release| release.at >= hold.since)
                || (evidence.was_served_as(tag, digest)? && evidence.facts(digest)?.first_seen_at <= Some(hold.since));
            if !is_exempt {
                return Ok(Some(self.unaccepted(hold)));
            }
        }

        let books = || self.books.iter().filter(|book| book.is_inherited == is_inherited);
        if let Some(obstacle) = self.obstacle_of_digest(digest, None, books(), evidence)? {
            return Ok(Some(obstacle));
        }

        // A request by digest is not subject to the rules that name the tag, nor to a cooldown that is not strict.
        for book in books().filter(|_| release.is_none()) {
            for (rule, check) in book.required(Some(tag), self.now()) {
                if !evidence.facts(digest)?.has_passed(check, None) {
                    return Ok(Some(Obstacle::Unchecked { rule, check, digest }));
                }
            }

            // The company's pin may be an urgent fix, which a group has to be strict to wait for.
            let cooldown = book.deciding(Effect::Cooldown, Some(tag), self.now());
            let Some(rule) = cooldown.filter(|entry| entry.rule.strict || is_inherited) else { continue };
            let first_seen_at = evidence.facts(digest)?.first_seen_at.unwrap_or(self.now());
            let Some(until) = end_of_cooldown(rule, first_seen_at).filter(|until| self.now() < *until) else {
                continue;
            };
            if !rule.rule.strict && evidence.history().is_empty() {
                return Err(Lookup::History);
            }
            if rule.rule.strict || !is_first_image(digest, evidence)? {
                return Ok(Some(Obstacle::Held { rule, until }));
            }
        }
        Ok(None)
    }
}
