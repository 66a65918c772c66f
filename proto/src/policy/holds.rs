//! Decides which images a [`Hold`] keeps from a tag.
//!
//! An image *waits* unless clients have got it under the tag. It waits until the hold has ended and the upstream has named
//! it for the tag since. Being known is not enough: a pin or a rule may have withheld the image, or only a warm-up or
//! another group may have seen it. So no push, further recall or change of the rules lets such an image through.
//!
//! Pulls are recorded for a whole group. An image also waits for a team whose own rules withheld it when the hold began.

use super::admission::{Obstacle, end_of_cooldown, is_first_image};
use super::evidence::{Evidence, Lookup};
use super::image_rules::ImageRules;
use crate::configuration::decision::{DigestDecision, is_company};
use crate::configuration::hold::Hold;
use crate::configuration::rule::{Effect, GroupRule};
use crate::image::digest::Digest;
use crate::image::name::Tag;
use crate::image::tag_history::SeenDigest;

impl ImageRules {
    /// The earliest hold of the repository that nobody has ended.
    pub fn open_hold(&self) -> Option<&Hold> {
        self.holds().iter().find(|hold| hold.is_open())
    }

    pub(super) fn unaccepted<'a>(&'a self, hold: &'a Hold) -> Obstacle<'a> {
        Obstacle::Unaccepted {
            hold,
            recall: self.recall_behind(hold),
            is_inherited: self.is_inherited(hold.group),
            binds_others: self.binds_others(hold),
        }
    }

    /// Whether a hold is the company's while other groups exist, so that only an admin can end it.
    pub fn binds_others(&self, hold: &Hold) -> bool {
        self.policy.0.has_other_groups && is_company(hold.group)
    }

    /// The earliest recall behind a hold.
    pub fn recall_behind(&self, hold: &Hold) -> Option<&DigestDecision> {
        hold.recalls.iter().find_map(|digest| self.recall(*digest))
    }

    /// The obstacle that a present or past hold puts in the way of one digest of a tag's history, if any.
    ///
    /// # Errors
    /// If the evidence lacks something that the answer depends on.
    pub fn obstacle_of_hold<'a>(
        &'a self,
        tag: &Tag,
        seen: &SeenDigest,
        evidence: &dyn Evidence<'a>,
    ) -> Result<Option<Obstacle<'a>>, Lookup> {
        let is_current = evidence.history().first() == Some(seen);
        let is_assumed = is_current && evidence.is_preview();
        let seen = if is_assumed { &seen.confirmed(self.now(), is_current) } else { seen };

        for hold in self.holds() {
            if !self.is_confirmed_after(hold, seen, is_current) && !self.is_exempt_from(hold, tag, seen, evidence)? {
                let open = Some(hold).filter(|hold| hold.is_open()).or_else(|| self.open_hold());
                return Ok(Some(open.map_or(Obstacle::UnconfirmedSinceHold, |hold| self.unaccepted(hold))));
            }
        }
        Ok(None)
    }

    /// Whether the hold has ended, and the upstream has named the digest for the tag since. `is_current` says that the
    /// tag points to it now.
    pub(super) fn is_confirmed_after(&self, hold: &Hold, seen: &SeenDigest, is_current: bool) -> bool {
        let Some(ended_at) = hold.ended_at else { return false };
        if seen.left_at.unwrap_or(seen.last_seen_at) >= ended_at {
            return true;
        }

        // An attacker who pushes the image again during another hold must not get it through that way.
        let Some(returned_at) = seen.returned_at else { return false };
        let named_at = if is_current { seen.last_seen_at } else { returned_at };
        let mut begun_earlier = self.holds().iter().filter(|other| other.since < returned_at);
        named_at >= ended_at && begun_earlier.all(|other| other.ended_at.is_some_and(|end| end <= named_at))
    }

    /// Whether the tag had served the digest when the hold began, or the hold's group has released it since.
    fn is_exempt_from<'a>(
        &'a self,
        hold: &Hold,
        tag: &Tag,
        seen: &SeenDigest,
        evidence: &dyn Evidence<'a>,
    ) -> Result<bool, Lookup> {
        if let Some(is_exempt) = self.is_exempt_under_any_rules(hold, seen) {
            return Ok(is_exempt);
        }

        let had_met_rules = self.had_met_rules(hold, tag, seen, evidence)?;
        let was_withheld = self.pinned_during(hold, tag).any(|pinned| is_withheld_by(pinned, seen, evidence.history()));
        Ok(had_met_rules && !was_withheld && evidence.was_served_as(tag, seen.digest)?)
    }

    /// Whether the digest had passed this client's checks and cooldowns when the hold began, or is released from them.
    fn had_met_rules<'a>(
        &'a self,
        hold: &Hold,
        tag: &Tag,
        seen: &SeenDigest,
        evidence: &dyn Evidence<'a>,
    ) -> Result<bool, Lookup> {
        let binds = |rule: &GroupRule| !self.is_released_from(rule, seen.digest);
        for (rule, check) in self.required(Some(tag), hold.since) {
            if binds(rule) && !evidence.facts(seen.digest)?.had_passed(check, Some(tag), hold.since) {
                return Ok(false);
            }
        }

        let own = self.deciding(Effect::Cooldown, Some(tag), hold.since).collect();
        for rule in self.with_previous_cooldowns(own, tag, evidence)? {
            if binds(rule)
                && was_in_cooldown(hold, rule, seen)
                && (rule.rule.strict || !is_first_image(seen.digest, evidence)?)
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The digests to which the tag has been pinned at some time since the hold began.
    fn pinned_during(&self, hold: &Hold, tag: &Tag) -> impl Iterator<Item = Digest> {
        let stated = self
            .pins_since(hold.since)
            .filter(move |pin| pin.rule.tag.as_ref().is_some_and(|pinned| pinned.as_str() == tag.as_str()));
        stated.filter_map(|pin| pin.rule.digest).chain(hold.formerly_pinned(tag))
    }

    /// Like [`Self::is_exempt_from`]. `None` if that depends on rules and pulls.
    pub(super) fn is_exempt_under_any_rules(&self, hold: &Hold, seen: &SeenDigest) -> Option<bool> {
        if self.release(seen.digest, self.is_inherited(hold.group)).is_some_and(|release| release.at >= hold.since) {
            return Some(true);
        }
        (seen.first_seen_at > hold.since).then_some(false)
    }
}

/// Whether a pin to `pinned` keeps a digest from its tag. Only the tag's images up to the pinned one are not suspect.
pub(super) fn is_withheld_by(pinned: Digest, seen: &SeenDigest, history: &[SeenDigest]) -> bool {
    let pinned = history.iter().find(|other| other.digest == pinned);
    pinned.is_none_or(|pinned| pinned.first_seen_at < seen.first_seen_at)
}

/// Whether a digest was younger than `cooldown` demands when the hold began.
pub(super) fn was_in_cooldown(hold: &Hold, cooldown: &GroupRule, seen: &SeenDigest) -> bool {
    end_of_cooldown(cooldown, seen.first_seen_at).is_some_and(|until| hold.since < until)
}
