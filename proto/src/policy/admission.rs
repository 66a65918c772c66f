//! Decides which digest a tag gets: the pinned one, else the newest one that is acceptable. That is a digest which is
//! neither recalled nor withdrawn, has passed its checks, and is old enough for a cooldown. The decision is a pure
//! function of the rules, the verdicts, the tag's history and the time.
//!
//! Pulls, warm-ups, explanations and the eviction all use it. A request by digest is refused if no tag could get that
//! digest yet.

use std::time::Duration;

use super::matching_rules::{ImageRules, input};
use crate::configuration::rule::{CheckName, Effect, GroupRule, Notice};
use crate::configuration::verdict::Verdict;
use crate::image::digest::Digest;
use crate::image::name::Tag;
use crate::image::tag_history::{DigestTags, SeenDigest, TagHistory};
use crate::time::Timestamp;

/// The digest to which a `pin` rule fixes a tag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pin<'a> {
    pub digest: Digest,
    pub rule: &'a GroupRule,
}

/// The digest that a tag gets by a pin, a cooldown or a verdict.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Choice<'a> {
    pub digest: Digest,
    /// The pin, the cooldown, or the check that the newest digest lacks. `None` if the tag only falls back from a recalled or withdrawn digest.
    pub rule: Option<&'a GroupRule>,
    /// Whether the digest is served although it is newer than the rule's minimum age, because the tag has no older
    /// digest.
    pub is_young: bool,
    /// Whether the upstream was last known to have the digest before its cooldown ended. It must be asked again, because
    /// a publisher deletes a poisoned image.
    pub is_unconfirmed: bool,
    /// Like `is_unconfirmed`, for the first digest of the tag. That was held only if another upstream had the name before.
    pub is_unconfirmed_first: bool,
}

/// The decision about a request by digest that no cooldown holds any more.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DigestChoice<'a> {
    /// The manifest is served, with a warning if it is too new.
    Serve(Option<&'a Notice>),
    /// The manifest is served once the upstream confirms that it still has `digest`: the manifest itself, or its index.
    Confirm { rule: &'a GroupRule, tag: Option<Tag>, digest: Digest },
}

/// Why a tag gets no digest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refused<'a> {
    Held(Held<'a>),
    /// The cooldown has ended, but the upstream does not confirm that it still has the image.
    Unconfirmed(&'a GroupRule),
    Blocked(&'a Verdict),
    /// The digest has not passed the check of a `require` rule.
    Unchecked(&'a GroupRule, Digest),
}

/// The reason for refusing a pull: a `cooldown` rule demands a minimum age, and every available digest is too new.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Held<'a> {
    pub rule: &'a GroupRule,
    pub until: Timestamp,
}

impl<'a> From<Pin<'a>> for Choice<'a> {
    fn from(Pin { digest, rule }: Pin<'a>) -> Self {
        Self::new(digest, Some(rule))
    }
}

impl<'a> Choice<'a> {
    fn new(digest: Digest, rule: Option<&'a GroupRule>) -> Self {
        Self { digest, rule, is_young: false, is_unconfirmed: false, is_unconfirmed_first: false }
    }

    /// What has decided, to follow "by" in a sentence.
    pub fn reason(&self) -> String {
        self.rule.map_or_else(|| "a recall or withdrawal of its newer image".to_owned(), ToString::to_string)
    }

    /// The warning for the client, if any. A client is warned if the tag is pinned, or if it gets a digest that has not
    /// reached the minimum age of a `cooldown` rule. It is not warned if it gets an older digest in place of one that
    /// is too new.
    pub fn notice(&self) -> Option<&'a Notice> {
        self.rule.filter(|one| self.is_young || one.rule.effect == Effect::Pin).map(|one| &one.notice)
    }
}

impl ImageRules {
    /// The verdict that keeps a digest from being served, if any.
    pub fn blocking(&self, digest: Digest) -> Option<&Verdict> {
        self.verdict_on(digest).filter(|verdict| verdict.kind.blocks())
    }

    /// The pin of a tag, unless its digest is blocked.
    pub fn pin(&self, tag: &Tag) -> Option<Pin<'_>> {
        let rule =
            self.pins().find(|pin| pin.rule.tag.as_ref().is_some_and(|pinned| pinned.as_str() == tag.as_str()))?;
        rule.rule.digest.filter(|digest| self.blocking(*digest).is_none()).map(|digest| Pin { digest, rule })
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

    /// Selects the digest to serve for a tag. `None` if no pin, cooldown or verdict applies, so that the tag's current
    /// digest is served. `unavailable` are digests of `history` that turned out to be gone or unconfirmed.
    ///
    /// # Errors
    /// If no digest of the tag is acceptable.
    pub fn choose(
        &self,
        tag: &Tag,
        history: &[SeenDigest],
        unavailable: &[Digest],
    ) -> Result<Option<Choice<'_>>, Refused<'_>> {
        if let Some(pin) = self.pin(tag) {
            return Ok(Some(pin.into()));
        }
        let Some(current) = history.first() else { return Ok(None) };
        let refusal = |digest| {
            let missing = || self.missing_check(Some(tag), digest, None).filter(|_| tag.subject().is_none());
            self.blocking(digest).map(Refused::Blocked).or_else(|| Some(Refused::Unchecked(missing()?, digest)))
        };
        let mut usable =
            history.iter().filter(|seen| !unavailable.contains(&seen.digest) && refusal(seen.digest).is_none());
        // A client can wait for a check, so that reason comes first.
        let unusable = || {
            let reasons = || history.iter().filter_map(|seen| refusal(seen.digest));
            reasons().find(|reason| matches!(reason, Refused::Unchecked(..))).or_else(|| refusal(current.digest))
        };
        let Some(rule) = self.cooldown(tag) else {
            let Some(reason) = refusal(current.digest) else { return Ok(None) };
            let rule = if let Refused::Unchecked(rule, _) = reason { Some(rule) } else { None };
            return usable
                .next()
                .map(|seen| Some(Choice::new(seen.digest, rule)))
                .ok_or_else(|| unusable().unwrap_or(reason));
        };
        let is_never_held = |digest| {
            !rule.rule.strict
                && history
                    .iter()
                    .rev()
                    .min_by_key(|seen| seen.first_seen_at)
                    .is_some_and(|first| first.digest == digest)
        };
        let mut next: Option<(Timestamp, Digest)> = None;
        for seen in usable {
            let Some(until) = self.end_of_hold(rule, seen) else {
                let was_held = self.hold(rule, seen).is_some_and(|until| seen.last_seen_at < until);
                let choice = Choice::new(seen.digest, Some(rule));
                return Ok(Some(match is_never_held(seen.digest) {
                    true => Choice { is_unconfirmed_first: was_held, ..choice },
                    false => Choice { is_unconfirmed: was_held, ..choice },
                }));
            };
            next = next.filter(|(earliest, _)| *earliest < until).or(Some((until, seen.digest)));
        }
        match next {
            Some((_, digest)) if is_never_held(digest) => {
                Ok(Some(Choice { is_young: true, ..Choice::new(digest, Some(rule)) }))
            }
            Some((until, _)) => Err(Refused::Held(Held { rule, until })),
            None => Err(unusable().unwrap_or(Refused::Unconfirmed(rule))),
        }
    }

    /// The digests of a tag that workers should check, each with a check: those that a cooldown holds, and the newest
    /// others up to one that has passed.
    pub fn to_check(&self, tag: &Tag, history: &[SeenDigest]) -> Vec<(Digest, &CheckName)> {
        /// If this many digests in a row fail, older ones are unlikely to be wanted.
        const FALLBACKS_MAX: usize = 3;
        let mut all = Vec::new();
        let mut fallbacks = 0;
        for seen in history.iter().filter(|seen| tag.subject().is_none() && self.blocking(seen.digest).is_none()) {
            let wanted = self.wanted_checks(Some(tag), seen.digest);
            let is_held = self.cooldown(tag).is_some_and(|rule| self.end_of_hold(rule, seen).is_some());
            fallbacks += usize::from(!is_held);
            let is_last = !is_held && (wanted.is_empty() || fallbacks == FALLBACKS_MAX);
            all.extend(wanted.into_iter().map(|check| (seen.digest, check)));
            if is_last {
                break;
            }
        }
        all
    }

    /// The cooldown and its earliest end, if it finds no digest in `history` that is acceptable.
    pub fn holds_all(&self, tag: &Tag, history: &[SeenDigest]) -> Option<Held<'_>> {
        let rule = self.cooldown(tag)?;
        let usable = history.iter().filter(|seen| self.blocking(seen.digest).is_none());
        // `None`, for a digest that is not held, is the minimum.
        let earliest = usable.map(|seen| self.end_of_hold(rule, seen)).min();
        Some(Held { rule, until: earliest.unwrap_or(history.first().map(|_| self.now()))? })
    }

    /// When `cooldown` ends or has ended for a digest. `None` if it has no delay, or if the digest is released.
    fn hold(&self, cooldown: &GroupRule, seen: &SeenDigest) -> Option<Timestamp> {
        let delay = cooldown.rule.delay.filter(|delay| !delay.is_zero() && !self.is_released(seen.digest))?;
        Some(seen.first_seen_at.after(delay))
    }

    /// Until when `cooldown` keeps a new digest from being served. `None` if the digest is old enough or released.
    pub fn end_of_hold(&self, cooldown: &GroupRule, seen: &SeenDigest) -> Option<Timestamp> {
        self.hold(cooldown, seen).filter(|until| self.now() < *until)
    }

    /// Whether no cooldown holds the digest, because it is pinned or released. For an index, that extends to its
    /// platforms.
    fn is_exempt(&self, digest: Digest) -> bool {
        self.is_released(digest) || self.pins().any(|one| one.rule.digest == Some(digest))
    }

    /// Whether a manifest that was cached at `cached_at` may still be too new for a cooldown.
    pub fn may_hold(&self, cached_at: Timestamp) -> bool {
        self.in_force(Effect::Cooldown).any(|one| one.rule.delay > Some(self.now().since(cached_at)))
    }

    /// Checks a request for a manifest by digest against cooldowns and checks. The request is allowed if a pull by tag could get
    /// the same manifest, directly or through an index.
    ///
    /// # Errors
    /// If a cooldown holds the manifest back, or if it lacks a check.
    pub fn choose_digest(&self, manifest: SeenDigest, known: &DigestTags) -> Result<DigestChoice<'_>, Refused<'_>> {
        const SERVE: DigestChoice<'static> = DigestChoice::Serve(None);
        if self.is_exempt(manifest.digest) {
            return Ok(SERVE);
        }
        let tagged = known.tags.iter().map(|one| {
            let first_seen_at = one.seen.first_seen_at.min(manifest.first_seen_at);
            (one.tag.as_ref(), SeenDigest { first_seen_at, ..one.seen }, one.is_first)
        });
        let untagged = known.tags.is_empty().then_some((None, manifest, true));
        let mut choice = None;
        let mut held: Option<Held<'_>> = None;
        let mut unchecked = None;
        for (tag, seen, is_first) in tagged.chain(untagged) {
            let missing = self.missing_check(tag, manifest.digest, Some(seen.digest));
            if let Some(rule) = missing.filter(|_| !self.is_exempt(seen.digest)) {
                // A recalled index cannot be checked, but its platform can.
                let digest = if self.blocking(seen.digest).is_some() { manifest.digest } else { seen.digest };
                unchecked.get_or_insert(Refused::Unchecked(rule, digest));
                continue;
            }
            let Some(rule) = self.deciding(Effect::Cooldown, tag, self.now()) else { return Ok(SERVE) };
            let Some(until) = self.hold(rule, &seen).filter(|_| !self.is_exempt(seen.digest)) else { return Ok(SERVE) };
            let is_never_held = is_first && !rule.rule.strict;
            if until <= self.now() {
                // A manifest that was served after its cooldown has been confirmed before.
                if is_never_held || until <= seen.last_seen_at.max(known.served_at) {
                    return Ok(SERVE);
                }
                choice.get_or_insert(DigestChoice::Confirm { rule, tag: tag.cloned(), digest: seen.digest });
            } else if is_never_held {
                // Any client can fetch an index without a tag, so such an index does not outvote a tag.
                if tag.is_some() || known.tags.iter().all(|one| one.tag.is_none()) {
                    choice = Some(DigestChoice::Serve(Some(&rule.notice)));
                }
            } else if held.is_none_or(|held| until < held.until) {
                held = Some(Held { rule, until });
            }
        }
        choice.map(Ok).or(held.map(Refused::Held).or(unchecked).map(Err)).unwrap_or(Ok(SERVE))
    }

    /// Whether the rules may protect any digest of the repository from eviction (see [`ImageRules::kept_digests`]).
    /// Only pins, cooldowns and verdicts do.
    pub fn may_keep_digests(&self) -> bool {
        self.has_verdicts()
            || self.pins().next().is_some()
            || self.matching().any(|one| one.rule.effect == Effect::Cooldown)
    }

    /// The digests that must not be evicted from the cache. These are pinned digests, new digests still delayed by a
    /// `cooldown` rule, the newest digest of a tag while it waits for a check, and the older digests served in place
    /// of held, blocked or unchecked ones. Rules with a future start date count too.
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
            let is_new = |seen: &SeenDigest| self.now().since(seen.first_seen_at) < longest;
            let held = history.iter().rposition(is_new).map_or(0, |at| at + 1);
            let is_refused =
                |seen: &&SeenDigest| self.blocking(seen.digest).is_some() || self.may_lack_check(seen.digest);
            let served = held + history[held..].iter().take_while(is_refused).count();
            if served > 0 && history.len() > 1 {
                let newer = history[..served].iter().enumerate();
                let newer = newer.filter(|(at, seen)| *at < held.max(1) || !self.may_lack_check(seen.digest));
                kept.extend(newer.map(|(_, seen)| seen).chain(history.get(served)).map(|seen| seen.digest));
            }
        }
        kept
    }
}

#[cfg(test)]
#[path = "admission_tests.rs"]
mod tests;
