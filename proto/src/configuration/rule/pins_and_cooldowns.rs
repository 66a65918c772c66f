//! Decides which digest a tag gets: the pinned one, else the newest one that is old enough for a cooldown, else the
//! current one. The decision is a pure function of the rules, the tag's history and the time.
//!
//! Pulls, warm-ups, explanations and the eviction all use it. A request by digest is refused if no tag could get that
//! digest yet.

use std::time::Duration;

use super::definition::Effect;
use super::group_rules::{GroupRule, Notice};
use super::matching_rules::{ImageRules, input};
use crate::image::digest::Digest;
use crate::image::name::Tag;
use crate::image::tag_history::{DigestTags, SeenDigest, TagHistory};
use crate::time::Timestamp;

/// The digest that a rule selects for a tag. A `pin` rule fixes the digest, and a `cooldown` rule delays new digests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Choice<'a> {
    pub digest: Digest,
    pub rule: &'a GroupRule,
    /// Whether the digest is served although it is newer than the rule's minimum age, because the tag has no older
    /// digest.
    pub is_young: bool,
}

/// The reason for refusing a pull: a `cooldown` rule demands a minimum age, and every available digest is too new.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Held<'a> {
    pub rule: &'a GroupRule,
    pub until: Timestamp,
}

impl<'a> Choice<'a> {
    /// The warning for the client, if any. A client is warned if the tag is pinned, or if it gets a digest that has not
    /// reached the minimum age of a `cooldown` rule. It is not warned if it gets an older digest in place of one that
    /// is too new.
    pub fn notice(&self) -> Option<&'a Notice> {
        (self.is_young || self.rule.rule.effect == Effect::Pin).then_some(&self.rule.notice)
    }
}

impl ImageRules {
    /// The pin of a tag, if it has one.
    pub fn pin(&self, tag: &Tag) -> Option<Choice<'_>> {
        let rule =
            self.pins().find(|pin| pin.rule.tag.as_ref().is_some_and(|pinned| pinned.as_str() == tag.as_str()))?;
        rule.rule.digest.map(|digest| Choice { digest, rule, is_young: false })
    }

    /// The cooldown of a tag, if it has one. Signature tags have none: their content is checked like a pull by digest.
    pub fn cooldown(&self, tag: &Tag) -> Option<&GroupRule> {
        self.deciding(Effect::Cooldown, Some(tag), self.now()).filter(|_| tag.subject().is_none())
    }

    /// Whether a cooldown is in force for any tag of the image.
    pub fn has_cooldown(&self) -> bool {
        self.in_force(Effect::Cooldown).next().is_some()
    }

    /// Whether a cooldown may refuse a tag of the image, instead of serving an older digest.
    pub fn is_strict(&self) -> bool {
        self.in_force(Effect::Cooldown).any(|one| one.rule.strict)
    }

    /// Selects the digest to serve for a tag. A `pin` rule fixes the digest, and a `cooldown` rule delays new digests.
    /// `None` if no such rule applies, so that the tag's current digest is served. `history` is only used for
    /// cooldowns.
    ///
    /// # Errors
    /// If a strict cooldown holds back all digests of the tag.
    pub fn choose(&self, tag: &Tag, history: &[SeenDigest]) -> Result<Option<Choice<'_>>, Held<'_>> {
        if let Some(pin) = self.pin(tag) {
            return Ok(Some(pin));
        }
        let Some(rule) = self.cooldown(tag) else { return Ok(None) };
        let mut first: Option<(Timestamp, Digest)> = None;
        for seen in history {
            let Some(until) = self.end_of_hold(rule, seen) else {
                return Ok(Some(Choice { digest: seen.digest, rule, is_young: false }));
            };
            first = first.filter(|(earliest, _)| *earliest < until).or(Some((until, seen.digest)));
        }
        match first {
            Some((until, _)) if rule.rule.strict => Err(Held { rule, until }),
            first => Ok(first.map(|(_, digest)| Choice { digest, rule, is_young: true })),
        }
    }

    /// The cooldown and its earliest end, if it finds no digest in `history` that is old enough.
    pub fn holds_all(&self, tag: &Tag, history: &[SeenDigest]) -> Option<Held<'_>> {
        let rule = self.cooldown(tag)?;
        // `None`, for a digest that is not held, is the minimum.
        Some(Held { rule, until: history.iter().map(|seen| self.end_of_hold(rule, seen)).min()?? })
    }

    /// Until when `cooldown` keeps a new digest from being served. `None` if the digest is old enough, or if a
    /// `release` rule exempts it.
    pub fn end_of_hold(&self, cooldown: &GroupRule, seen: &SeenDigest) -> Option<Timestamp> {
        let delay = cooldown.rule.delay.filter(|delay| !delay.is_zero())?;
        let until = seen.first_seen_at.after(delay);
        (self.now() < until && self.in_force(Effect::Release).all(|one| one.rule.digest != Some(seen.digest)))
            .then_some(until)
    }

    /// Whether the digest is exempt from the minimum age that `cooldown` rules require, because a `pin` or `release`
    /// rule names it. If the digest is an image index, the exemption extends to the manifests in it.
    fn is_exempt(&self, digest: Digest) -> bool {
        self.pins().chain(self.in_force(Effect::Release)).any(|one| one.rule.digest == Some(digest))
    }

    /// Whether a manifest that was cached at `cached_at` may still be too new for a `cooldown` rule, which requires a
    /// minimum age. This is a cheap first check. If it returns `true`, [`ImageRules::choose_digest`] makes the
    /// decision.
    pub fn may_hold(&self, cached_at: Timestamp) -> bool {
        self.in_force(Effect::Cooldown).any(|one| one.rule.delay > Some(self.now().since(cached_at)))
    }

    /// Checks a request for a manifest by digest against the `cooldown` rules, which require a minimum age. The request
    /// is allowed if a pull by tag could get the same manifest, directly or through an index. Returns a warning for the
    /// client if the manifest is allowed despite being too new.
    ///
    /// # Errors
    /// If a cooldown holds the manifest back.
    pub fn choose_digest(&self, manifest: SeenDigest, known: &DigestTags) -> Result<Option<&Notice>, Held<'_>> {
        if self.is_exempt(manifest.digest) {
            return Ok(None);
        }
        let tagged = known.tags.iter().map(|one| {
            let first_seen_at = one.first_seen_at.min(manifest.first_seen_at);
            (one.tag.as_ref(), SeenDigest { digest: one.digest, first_seen_at }, one.is_first)
        });
        let untagged = known.tags.is_empty().then_some((None, manifest, true));
        let mut notice = None;
        let mut held: Option<Held<'_>> = None;
        for (tag, seen, is_first) in tagged.chain(untagged) {
            let Some(rule) = self.deciding(Effect::Cooldown, tag, self.now()) else { return Ok(None) };
            let Some(until) = self.end_of_hold(rule, &seen) else { return Ok(None) };
            if self.is_exempt(seen.digest) {
                return Ok(None);
            } else if is_first && !rule.rule.strict {
                // Any client can fetch an index without a tag, so such an index does not outvote a tag.
                if tag.is_none() && known.tags.iter().any(|one| one.tag.is_some()) {
                    continue;
                }
                notice = Some(&rule.notice);
            } else if held.is_none_or(|held| until < held.until) {
                held = Some(Held { rule, until });
            }
        }
        held.filter(|_| notice.is_none()).map_or(Ok(notice), Err)
    }

    /// Whether the rules may protect any digest of the repository from eviction (see [`ImageRules::kept_digests`]).
    /// Only `pin` and `cooldown` rules do.
    pub fn may_keep_digests(&self) -> bool {
        self.pins().next().is_some() || self.matching().any(|one| one.rule.effect == Effect::Cooldown)
    }

    /// The digests that must not be evicted from the cache. These are pinned digests, new digests still delayed by a
    /// `cooldown` rule, and the older digests served in their place. Rules with a future start date count too.
    pub fn kept_digests(&self, tags: &[(Tag, TagHistory)]) -> Vec<Digest> {
        let is_lasting = |one: &&GroupRule| one.rule.effect == Effect::Cooldown && !one.rule.has_ended(self.now());
        let mut kept: Vec<Digest> = self.pins().filter_map(|one| one.rule.digest).collect();
        for (tag, history) in tags {
            let tag = input(Some(tag));
            let cooldowns =
                self.matching().filter(is_lasting).filter(|one| tag.is_some() && one.rule.matches_tag(tag.as_ref()));
            let longest = cooldowns.filter_map(|one| one.rule.delay).max().unwrap_or(Duration::ZERO);
            // `held` is the length of the history up to its last digest that is still too new to serve. The search runs
            // backwards, because the history is not sorted by age: a roll-back moves an old digest to the front.
            let held =
                history.iter().rposition(|seen| self.now().since(seen.first_seen_at) < longest).map_or(0, |at| at + 1);
            kept.extend(
                history.iter().take(held + 1).filter(|_| held > 0 && history.len() > 1).map(|seen| seen.digest),
            );
        }
        kept
    }
}

#[cfg(test)]
#[path = "pins_and_cooldowns_tests.rs"]
mod tests;
