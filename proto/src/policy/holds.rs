//! Decides which images a [`Hold`] keeps from a tag.
//!
//! An image *waits* unless the tag could have served it when the hold began. It waits until the hold has ended and the
//! upstream has named it for the tag since. Nothing here depends on the present time or on other images, so neither a
//! push nor a further recall lets a waiting image through.

use super::admission::{Obstacle, end_of_cooldown, is_first_image};
use super::evidence::{Evidence, Lookup};
use super::matching_rules::ImageRules;
use crate::configuration::decision::DigestDecision;
use crate::configuration::hold::Hold;
use crate::configuration::rule::{Effect, GroupRule};
use crate::image::name::Tag;
use crate::image::tag_history::SeenDigest;

impl ImageRules {
    /// The earliest hold of the repository that nobody has ended.
    pub fn open_hold(&self) -> Option<&Hold> {
        self.holds().iter().find(|hold| hold.is_open())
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
                return Ok(Some(match self.open_hold() {
                    Some(hold) => Obstacle::Unaccepted { hold, recall: self.recall_behind(hold) },
                    None => Obstacle::UnconfirmedSinceHold,
                }));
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

    /// Whether the tag could have served the digest when the hold began, or a person has released it since.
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

        for (_, check) in self.required(Some(tag), hold.since) {
            if !evidence.facts(seen.digest)?.had_passed(check, Some(tag), hold.since) {
                return Ok(false);
            }
        }

        let cooldown = match self.deciding(Effect::Cooldown, Some(tag), hold.since) {
            Some(own) => Some(own),
            None => evidence.predecessor()?.and_then(|previous| previous.cooldown(tag)),
        };
        match cooldown {
            Some(rule) if was_in_cooldown(hold, rule, seen) => {
                Ok(!rule.rule.strict && is_first_image(seen.digest, evidence)?)
            }
            _ => Ok(true),
        }
    }

    /// Like [`Self::is_exempt_from`]. `None` if that depends on cooldowns and checks.
    pub(super) fn is_exempt_under_any_rules(&self, hold: &Hold, seen: &SeenDigest) -> Option<bool> {
        let was_known = seen.first_seen_at <= hold.since;
        match self.release(seen.digest) {
            Some(release) => Some(was_known || release.at >= hold.since),
            None => (!was_known).then_some(false),
        }
    }
}

/// Whether a digest was younger than `cooldown` demands when the hold began.
pub(super) fn was_in_cooldown(hold: &Hold, cooldown: &GroupRule, seen: &SeenDigest) -> bool {
    end_of_cooldown(cooldown, seen.first_seen_at).is_some_and(|until| hold.since < until)
}
