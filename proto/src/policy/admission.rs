//! Decides whether a manifest may be served, and which digest a tag gets.
//!
//! The decision is a pure function of the rules, the time and the [`Evidence`]. A pull that has all the evidence in
//! memory calls [`ImageRules::decide`] once. Otherwise it looks up what [`Decision::Need`] names, and calls it again.
//! Explanations, rule trials, tag lists and notices call the same function.
//!
//! - A **tag** gets its [pinned](super::pins) digest, or else the newest digest of its history that has no [`Obstacle`].
//! - A **digest** is served unless it is recalled, or has [another obstacle](super::digests).

use super::evidence::{Evidence, Lookup};
use super::image_rules::ImageRules;
use crate::configuration::decision::DigestDecision;
use crate::configuration::hold::Hold;
use crate::configuration::rule::{CheckName, Effect, GroupRule, Notice};
use crate::image::digest::Digest;
use crate::image::name::{Reference, Tag};
use crate::image::tag_history::{SeenDigest, first_image};
use crate::time::Timestamp;

/// The most inner indexes of one image that are searched for a recalled manifest. Real images have none, or a few.
const INNER_INDEXES_MAX: usize = 32;

#[derive(Debug, PartialEq, Eq)]
pub enum Decision<'a> {
    Serve(Admitted, Basis<'a>),
    Refuse(Obstacle<'a>),
    Need(Lookup),
}

/// The proof that a manifest may be sent to a client. Only [`ImageRules::decide`] creates it.
#[derive(Debug, PartialEq, Eq)]
pub struct Admitted(Digest);

/// Why this digest is the one that is served.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Basis<'a> {
    /// It is the requested digest, or the one that the tag points to.
    Requested,
    Pinned(&'a GroupRule),
    /// It is younger than this cooldown demands, but it is the first image that the name has had.
    FirstImage {
        rule: &'a GroupRule,
        in_place_of: Option<Obstacle<'a>>,
    },
    /// It takes the place of the tag's current digest, which has this obstacle.
    Fallback(Obstacle<'a>),
}

/// Why a digest is not served.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle<'a> {
    /// The digest is recalled, or lists a manifest that is.
    Recalled(&'a DigestDecision),
    /// The repository is held, and the digest is not one that the tag had served when the hold began.
    Unaccepted {
        hold: &'a Hold,
        /// The earliest recall behind the hold.
        recall: Option<&'a DigestDecision>,
        /// Whether it is the company's hold in another group.
        is_inherited: bool,
        /// Whether it is the company's hold while other groups exist, so that only an admin can end it.
        binds_others: bool,
    },
    /// A hold has kept the digest waiting, and the upstream has not named it for the tag since the hold ended.
    UnconfirmedSinceHold,
    /// This rule denies the image except for some tags, and the digest has not been seen under any of them.
    NoAllowedTag(&'a GroupRule),
    /// The digest has not passed the check that `rule` requires.
    Unchecked {
        rule: &'a GroupRule,
        check: &'a CheckName,
        digest: Digest,
    },
    Held {
        rule: &'a GroupRule,
        until: Timestamp,
    },
    /// The cooldown has ended, but the upstream does not confirm that it still has the image. Publishers delete
    /// compromised images, and a cooldown must not deliver them late.
    Unconfirmed(&'a GroupRule),
    /// The manifest or its facts could not be read.
    Unavailable,
}

impl Admitted {
    pub fn digest(&self) -> Digest {
        self.0
    }
}

impl Decision<'_> {
    /// The digest that is served, if any.
    pub fn digest(&self) -> Option<Digest> {
        match self {
            Self::Serve(admitted, _) => Some(admitted.digest()),
            Self::Refuse(_) | Self::Need(_) => None,
        }
    }
}

impl<'a> Basis<'a> {
    /// The rule that has selected the digest, if any.
    pub fn rule(&self) -> Option<&'a GroupRule> {
        match self {
            Self::Requested => None,
            Self::Pinned(rule) | Self::FirstImage { rule, .. } => Some(rule),
            Self::Fallback(obstacle) => obstacle.rule(),
        }
    }

    /// The obstacle of the tag's current digest, if an older one is served in its place.
    pub fn fallback(&self) -> Option<Obstacle<'a>> {
        match self {
            Self::Fallback(obstacle) => Some(*obstacle),
            Self::FirstImage { in_place_of, .. } => *in_place_of,
            Self::Requested | Self::Pinned(_) => None,
        }
    }

    /// Whether a rule has selected the digest although the tag may point to a newer one.
    pub fn is_selected(&self) -> bool {
        matches!(self, Self::Pinned(_)) || self.fallback().is_some()
    }

    /// What has selected the digest, to follow "by" in a sentence.
    pub fn reason(&self) -> String {
        match (self.rule(), self.fallback()) {
            (Some(rule), _) => rule.to_string(),
            (None, Some(Obstacle::Unavailable)) => "an outage".to_owned(),
            (None, _) => "a recall".to_owned(),
        }
    }

    /// The warning for the client. Clients are not warned of a fallback, which is the normal work of a cooldown.
    pub fn notice(&self) -> Option<&'a Notice> {
        match self {
            Self::Pinned(rule) | Self::FirstImage { rule, .. } => Some(rule.notice()),
            Self::Requested | Self::Fallback(_) => None,
        }
    }
}

impl<'a> Obstacle<'a> {
    pub fn rule(&self) -> Option<&'a GroupRule> {
        match self {
            Self::NoAllowedTag(rule)
            | Self::Unchecked { rule, .. }
            | Self::Held { rule, .. }
            | Self::Unconfirmed(rule) => Some(rule),
            Self::Recalled(_) | Self::Unaccepted { .. } | Self::UnconfirmedSinceHold | Self::Unavailable => None,
        }
    }

    /// Orders the obstacles of a tag's digests. A refused client is told the one that is most likely to end.
    pub(super) fn rank(&self) -> (u8, Timestamp) {
        match self {
            Self::Held { until, .. } => (0, *until),
            Self::Unchecked { .. } | Self::Unaccepted { .. } => (1, Timestamp(0)),
            Self::Recalled(_) | Self::NoAllowedTag(_) | Self::Unconfirmed(_) | Self::UnconfirmedSinceHold => {
                (2, Timestamp(0))
            }
            Self::Unavailable => (3, Timestamp(0)),
        }
    }
}

fn serve(digest: Digest, basis: Basis<'_>) -> Decision<'_> {
    Decision::Serve(Admitted(digest), basis)
}

impl ImageRules {
    /// Decides what a request for a manifest gets. Rules that deny or replace the image have been applied before.
    pub fn decide<'a>(&'a self, reference: &Reference, evidence: &dyn Evidence<'a>) -> Decision<'a> {
        let decision = match reference {
            Reference::Digest(digest) => self.decide_digest(*digest, None, evidence),
            // A signature tag has no cooldown or fallback. Its content is judged like a request by digest.
            Reference::Tag(tag) if tag.subject().is_some() => match evidence.history().first() {
                Some(current) => self.decide_digest(current.digest, Some(tag), evidence),
                None => Err(Lookup::History),
            },
            Reference::Tag(tag) => self.decide_tag(tag, evidence),
        };
        decision.unwrap_or_else(Decision::Need)
    }

    fn decide_tag<'a>(&'a self, tag: &Tag, evidence: &dyn Evidence<'a>) -> Result<Decision<'a>, Lookup> {
        for pin in self.stated_pins(tag) {
            let obstacle = match self.recall_within(pin.digest, evidence)? {
                Some(recall) if self.ends_pin(recall, &pin) => continue,
                Some(recall) => Some(Obstacle::Recalled(recall)),
                None => self.obstacle_of_pin(tag, pin, evidence)?,
            };
            return Ok(obstacle.map_or_else(|| serve(pin.digest, Basis::Pinned(pin.rule)), Decision::Refuse));
        }

        let cooldowns = self.cooldowns_of_name(tag, evidence)?;
        let mut obstacles = Vec::new();
        for seen in evidence.history() {
            if let Some(obstacle) = self.obstacle(tag, seen, &cooldowns, evidence)? {
                obstacles.push(obstacle);
                continue;
            }

            let basis = match cooldowns.iter().copied().find(|rule| self.held_until(rule, seen).is_some()) {
                Some(rule) => Basis::FirstImage { rule, in_place_of: obstacles.first().copied() },
                None => obstacles.first().copied().map_or(Basis::Requested, Basis::Fallback),
            };
            return Ok(serve(seen.digest, basis));
        }

        let obstacle = obstacles.into_iter().min_by_key(Obstacle::rank).ok_or(Lookup::History)?;
        if !evidence.has_whole_history() {
            return Err(Lookup::History);
        }
        Ok(Decision::Refuse(obstacle))
    }

    /// What keeps a tag from getting one digest of its history. The cheap questions come first.
    pub(super) fn obstacle<'a>(
        &'a self,
        tag: &Tag,
        seen: &SeenDigest,
        cooldowns: &[&'a GroupRule],
        evidence: &dyn Evidence<'a>,
    ) -> Result<Option<Obstacle<'a>>, Lookup> {
        let digest = seen.digest;
        if let Some(recall) = self.recall(digest) {
            return Ok(Some(Obstacle::Recalled(recall)));
        }
        if evidence.is_unavailable(digest) {
            return Ok(Some(Obstacle::Unavailable));
        }
        if let Some(obstacle) = self.obstacle_of_hold(tag, seen, evidence)? {
            // People are shown the obstacle of the current digest, and a recall matters more to them than the hold.
            let is_current = evidence.history().first() == Some(seen);
            let within = if is_current { self.obstacle_within(digest, evidence)? } else { None };
            return Ok(within.or(Some(obstacle)));
        }

        for (rule, check) in self.required(Some(tag), self.now()) {
            if !self.is_released_from(rule, digest) && !evidence.facts(digest)?.has_passed(check, Some(tag)) {
                return Ok(Some(Obstacle::Unchecked { rule, check, digest }));
            }
        }

        // The cooldown that ends last, of those that have not both ended and been confirmed.
        let mut longest = None;
        for &rule in cooldowns {
            if let Some(until) = end_of_cooldown(rule, seen.first_seen_at)
                && (self.now() < until || seen.last_seen_at < until)
                && longest.is_none_or(|(_, other)| other < until)
                && !self.is_released_from(rule, digest)
                && (rule.rule.strict || !is_first_image(digest, evidence)?)
            {
                longest = Some((rule, until));
            }
        }
        if let Some((rule, until)) = longest.filter(|(_, until)| self.now() < *until) {
            return Ok(Some(Obstacle::Held { rule, until }));
        }

        if let Some(obstacle) = self.obstacle_within(digest, evidence)? {
            return Ok(Some(obstacle));
        }
        match longest {
            Some((rule, _)) if !evidence.is_confirmed(digest)? => Ok(Some(Obstacle::Unconfirmed(rule))),
            _ => Ok(None),
        }
    }

    fn decide_digest<'a>(
        &'a self,
        digest: Digest,
        signature_tag: Option<&Tag>,
        evidence: &dyn Evidence<'a>,
    ) -> Result<Decision<'a>, Lookup> {
        let obstacle = match self.recall_within(digest, evidence)? {
            Some(recall) => Some(Obstacle::Recalled(recall)),
            None => self.obstacle_of_digest(digest, signature_tag, self.books.iter(), evidence)?,
        };
        Ok(obstacle.map_or_else(|| serve(digest, Basis::Requested), Decision::Refuse))
    }

    /// The recall of a digest, or of a manifest that it lists at any depth.
    pub fn recall_within<'a>(
        &'a self,
        digest: Digest,
        evidence: &dyn Evidence<'a>,
    ) -> Result<Option<&'a DigestDecision>, Lookup> {
        match self.obstacle_within(digest, evidence)? {
            Some(Obstacle::Recalled(recall)) => Ok(Some(recall)),
            _ => Ok(None),
        }
    }

    /// Like [`Self::recall_within`], but an index that cannot be searched completely is [`Obstacle::Unavailable`]. A tag
    /// does not move to such an index. It is served by digest, because each manifest in it is judged when it is requested.
    fn obstacle_within<'a>(
        &'a self,
        digest: Digest,
        evidence: &dyn Evidence<'a>,
    ) -> Result<Option<Obstacle<'a>>, Lookup> {
        if !self.has_recalls() {
            return Ok(None);
        }
        if let Some(recall) = self.recall(digest) {
            return Ok(Some(Obstacle::Recalled(recall)));
        }

        let mut manifest = evidence.manifest(digest)?;
        let mut inner_indexes = Vec::new();
        let mut is_complete = true;
        for position in 0.. {
            if let Some(recall) =
                manifest.alias.iter().chain(&manifest.platforms).find_map(|listed| self.recall(*listed))
            {
                return Ok(Some(Obstacle::Recalled(recall)));
            }

            is_complete &= !manifest.is_truncated;
            for inner in &manifest.inner_indexes {
                if inner_indexes.len() == INNER_INDEXES_MAX || evidence.is_unavailable(*inner) {
                    is_complete = false;
                } else if !inner_indexes.contains(inner) {
                    inner_indexes.push(*inner);
                }
            }

            let Some(next) = inner_indexes.get(position) else { break };
            manifest = evidence.manifest(*next)?;
        }
        Ok((!is_complete).then_some(Obstacle::Unavailable))
    }

    /// The cooldowns of a tag: the company's, and the group's.
    pub(super) fn cooldowns(&self, tag: &Tag) -> impl Iterator<Item = &GroupRule> {
        self.deciding(Effect::Cooldown, Some(tag), self.now()).filter(|_| tag.subject().is_none())
    }

    /// The longest cooldown of a tag, if it has one.
    pub fn cooldown(&self, tag: &Tag) -> Option<&GroupRule> {
        self.cooldowns(tag).max_by_key(|entry| entry.rule.delay)
    }

    /// Until when `cooldown` holds a digest of a tag. `None` if the digest is old enough or released.
    pub(super) fn held_until(&self, cooldown: &GroupRule, seen: &SeenDigest) -> Option<Timestamp> {
        let until = end_of_cooldown(cooldown, seen.first_seen_at)?;
        (self.now() < until && !self.is_released_from(cooldown, seen.digest)).then_some(until)
    }

    /// Until when any cooldown of a tag holds one of its digests.
    pub fn in_cooldown_until(&self, tag: &Tag, seen: &SeenDigest) -> Option<Timestamp> {
        self.cooldowns(tag).filter_map(|rule| self.held_until(rule, seen)).max()
    }

    /// The longest delay of the cooldowns that are in force for any tag of the image.
    pub fn longest_cooldown(&self) -> Option<std::time::Duration> {
        self.in_force(Effect::Cooldown).filter_map(|cooldown| cooldown.rule.delay).max()
    }

    /// Whether a tag of the image may be refused because of its digests.
    pub fn may_refuse_tags(&self) -> bool {
        let has_strict_cooldown = self.in_force(Effect::Cooldown).any(|rule| rule.rule.strict);
        self.has_recalls() || !self.holds().is_empty() || self.has_checks() || has_strict_cooldown
    }
}

/// When a cooldown ends for a digest that was first seen at `first_seen_at`. `None` if the rule has no delay.
pub(super) fn end_of_cooldown(cooldown: &GroupRule, first_seen_at: Timestamp) -> Option<Timestamp> {
    let delay = cooldown.rule.delay?;
    (!delay.is_zero()).then(|| first_seen_at.after(delay))
}

/// Whether the name has had no image before this one, so that a default cooldown has nothing to serve in its place.
pub(super) fn is_first_image(digest: Digest, evidence: &dyn Evidence<'_>) -> Result<bool, Lookup> {
    if first_image(evidence.history()).is_none_or(|first| first.digest != digest) {
        return Ok(false);
    }
    if !evidence.has_whole_history() {
        return Err(Lookup::History);
    }
    Ok(evidence.predecessor()?.is_none())
}

#[cfg(test)]
#[path = "admission_tests.rs"]
mod tests;
