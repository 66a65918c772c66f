//! Decides which image a client gets for a name. The decision is a pure function of the registry's rules, the tag's
//! history and the time.
//!
//! All code that evaluates these rules uses this module, including pulls, dry runs and the eviction. There are three
//! steps:
//!
//! 1. [`ImageRules::verdict`] refuses the name, or replaces it with another.
//! 2. [`ImageRules::choose`] selects the tag's digest: a pinned one, else one old enough for a cooldown rule (which
//!    delays new digests), else the current one.
//! 3. [`ImageRules::choose_digest`] refuses a request by digest for a manifest that step 2 still holds back.

use std::time::Duration;

use super::definition::Effect;
use super::precedence::precedence;
use super::registry_rules::{Notice, RegistryRule, RegistryRules};
use crate::image::digest::Digest;
use crate::image::name::{RepositoryName, Tag};
use crate::image::pattern::PatternInput;
use crate::image::tag_history::{DigestTags, SeenDigest, TagHistory};
use crate::limits;
use crate::time::Timestamp;

/// A set of rules as a bitmask. Bit `n` stands for the rule at index `n` in the order of precedence.
type Selection = u128;
const _: () = assert!(limits::REGISTRY_RULES_MAX <= Selection::BITS as usize);

/// The rules of a registry that apply to one client and one repository, at one time.
#[derive(Debug, Clone)]
pub struct ImageRules {
    rules: RegistryRules,
    of_client: Selection,
    of_image: Selection,
    now: Timestamp,
}

/// The digest that a rule selects for a tag. A `pin` rule fixes the digest, and a `cooldown` rule delays new digests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Choice<'a> {
    pub digest: Digest,
    pub rule: &'a RegistryRule,
    /// Whether the digest is served although it is newer than the rule's minimum age, because the tag has no older
    /// digest.
    pub is_young: bool,
}

/// The reason for refusing a pull: a `cooldown` rule demands a minimum age, and every available digest is too new.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Held<'a> {
    pub rule: &'a RegistryRule,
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

fn select(rules: &RegistryRules, is_selected: impl Fn(&RegistryRule) -> bool) -> Selection {
    let selected = rules.by_precedence().iter().enumerate().filter(|(_, rule)| is_selected(rule));
    selected.fold(0, |selection, (at, _)| selection | 1 << at)
}

/// Prepares a tag for pattern matching. A signature tag (such as `sha256-<hex>.sig`) gives `None`, so that rules treat
/// it like a request for the signed image's digest.
fn input(tag: Option<&Tag>) -> Option<PatternInput<'_>> {
    tag.filter(|tag| tag.subject().is_none()).map(|tag| PatternInput::new(tag.as_str()))
}

impl ImageRules {
    /// Selects the rules that apply to a client. Call `with_name` on the result to add the requested repository; until
    /// then, no rule matches.
    ///
    /// `account` returns the client's identity, such as `job:shop/checkout`. It is called only if some rule is limited
    /// to certain teams.
    pub fn of_client(rules: &RegistryRules, account: impl FnOnce() -> String, now: Timestamp) -> Self {
        let has_teams = rules.by_precedence().iter().any(|one| !one.rule.teams.is_empty());
        let account = if has_teams { account() } else { String::new() };
        let of_client =
            select(rules, |one| one.rule.teams.is_empty() || one.rule.teams.iter().any(|team| team.matches(&account)));
        Self { rules: rules.clone(), of_client, of_image: 0, now }
    }

    /// Selects all rules, whichever teams they name. No rule matches until `with_name` adds a repository.
    pub fn of_all_clients(rules: &RegistryRules, now: Timestamp) -> Self {
        Self { rules: rules.clone(), of_client: Selection::MAX, of_image: 0, now }
    }

    /// Adds the rules whose image pattern matches `repository`. Call it twice for an official image of Docker Hub,
    /// which has two names: `python` and `library/python`.
    #[must_use]
    pub fn with_name(mut self, repository: &RepositoryName) -> Self {
        if !self.rules.is_empty() {
            let name = PatternInput::new(repository.as_str());
            self.of_image |= self.of_client & select(&self.rules, |one| one.rule.image.matches_input(&name));
        }
        self
    }

    /// Selects the rules for `repository`, which a `replace` rule serves instead of the requested repository. The
    /// result contains no `replace` rules, so that replacements cannot form a loop.
    #[must_use]
    pub fn of_replacement(&self, repository: &RepositoryName) -> Self {
        let of_client = self.of_client & select(&self.rules, |one| one.rule.effect != Effect::Replace);
        Self { of_client, of_image: 0, ..self.clone() }.with_name(repository)
    }

    /// Returns a copy from which `rule` is removed.
    #[must_use]
    pub fn without(&self, rule: &RegistryRule) -> Self {
        Self { of_image: self.of_image & select(&self.rules, |one| one.number != rule.number), ..self.clone() }
    }

    pub fn now(&self) -> Timestamp {
        self.now
    }

    /// Whether no rule matches, whatever the tag and the time are.
    pub fn is_empty(&self) -> bool {
        self.of_image == 0
    }

    /// The rules that match the client and the repository, the most specific first. Includes rules that have not begun
    /// yet or have ended.
    fn matching(&self) -> impl Iterator<Item = &RegistryRule> {
        let mut left = self.of_image;
        std::iter::from_fn(move || {
            let next = self.rules.by_precedence().get(left.trailing_zeros() as usize)?;
            left &= left - 1;
            Some(next)
        })
    }

    fn in_force(&self, effect: Effect) -> impl Iterator<Item = &RegistryRule> {
        self.matching().filter(move |one| one.rule.effect == effect && one.rule.is_in_force(self.now))
    }

    /// Finds the most specific rule with `effect` that matches `tag` and is in force at the time `at`. The effects
    /// `allow`, `deny` and `replace` override each other, so passing one of them searches the rules of all three.
    pub fn deciding(&self, effect: Effect, tag: Option<&Tag>, at: Timestamp) -> Option<&RegistryRule> {
        let mut competing =
            self.matching().filter(|one| one.rule.effect.competes_with(effect) && one.rule.is_in_force(at));
        let first = competing.next()?;
        let tag = input(tag);
        [first].into_iter().chain(competing).find(|one| one.rule.matches_tag(tag.as_ref()))
    }

    /// The rule that denies or replaces the tag now, if any. `tag` is `None` for a request by digest, which is never
    /// replaced.
    pub fn verdict(&self, tag: Option<&Tag>) -> Option<&RegistryRule> {
        self.deciding(Effect::Deny, tag, self.now).filter(|one| one.rule.effect != Effect::Allow)
    }

    /// All `replace` rules for the repository, whatever their tags and dates are.
    ///
    /// They are needed to find the layers of a replacement image. A client does not know that its image was replaced,
    /// so it requests those layers from the original repository, by digest and without a tag.
    pub fn replacing(&self) -> impl Iterator<Item = &RegistryRule> {
        self.matching().filter(|one| one.rule.effect == Effect::Replace)
    }

    /// The warning to send with a pull, and the rule that causes it. If a rule will affect the image from a future
    /// date, the warning announces that rule (the earliest, if there are several). Otherwise the warning is that of a
    /// matching `warn` rule.
    pub fn warning(&self, tag: Option<&Tag>) -> Option<(&RegistryRule, &Notice)> {
        let will_decide = |one: &&RegistryRule| {
            let from = one.rule.from.filter(|from| *from > self.now);
            matches!(one.rule.effect, Effect::Deny | Effect::Replace | Effect::Pin | Effect::Cooldown)
                && from
                    .and_then(|from| self.deciding(one.rule.effect, tag, from))
                    .is_some_and(|then| then.number == one.number)
        };
        if let Some(next) = self.matching().filter(will_decide).min_by_key(|one| one.rule.from) {
            return Some((next, &next.announcement));
        }
        let warning = self.deciding(Effect::Warn, tag, self.now)?;
        let is_exempt = self.deciding(Effect::Allow, tag, self.now).is_some_and(|other| {
            other.rule.effect != Effect::Allow || precedence(&other.rule) > precedence(&warning.rule)
        });
        (!is_exempt).then_some((warning, &warning.notice))
    }

    /// Selects the digest to serve for a tag. A `pin` rule fixes the digest, and a `cooldown` rule delays new digests.
    /// `None` if no such rule applies, so that the tag's current digest is served. `history` is only used for
    /// cooldowns.
    ///
    /// # Errors
    /// If a strict cooldown holds back all digests of the tag.
    pub fn choose(&self, tag: &Tag, history: &[SeenDigest]) -> Result<Option<Choice<'_>>, Held<'_>> {
        if self.is_empty() || tag.subject().is_some() {
            return Ok(None);
        }
        if let Some(rule) = self.deciding(Effect::Pin, Some(tag), self.now) {
            return Ok(rule.rule.digest.map(|digest| Choice { digest, rule, is_young: false }));
        }
        let Some(rule) = self.deciding(Effect::Cooldown, Some(tag), self.now) else { return Ok(None) };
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

    /// Until when a `cooldown` rule keeps this new digest of the tag from being served. `None` if no such rule applies,
    /// if the digest is old enough, or if a `release` rule exempts it.
    pub fn held_until(&self, tag: &Tag, seen: &SeenDigest) -> Option<Timestamp> {
        self.end_of_hold(self.deciding(Effect::Cooldown, Some(tag), self.now)?, seen)
    }

    fn end_of_hold(&self, cooldown: &RegistryRule, seen: &SeenDigest) -> Option<Timestamp> {
        let delay = cooldown.rule.delay.filter(|delay| !delay.is_zero())?;
        let until = seen.first_seen_at.after(delay);
        (self.now < until && self.in_force(Effect::Release).all(|one| one.rule.digest != Some(seen.digest)))
            .then_some(until)
    }

    /// Whether the digest is exempt from the minimum age that `cooldown` rules require, because a `pin` or `release`
    /// rule names it. If the digest is an image index, the exemption extends to the manifests in it.
    fn is_exempt(&self, digest: Digest) -> bool {
        self.in_force(Effect::Pin).chain(self.in_force(Effect::Release)).any(|one| one.rule.digest == Some(digest))
    }

    /// Whether a manifest that was cached at `cached_at` may still be too new for a `cooldown` rule, which requires a
    /// minimum age. This is a cheap first check. If it returns `true`, [`ImageRules::choose_digest`] makes the
    /// decision.
    pub fn may_hold(&self, cached_at: Timestamp) -> bool {
        self.in_force(Effect::Cooldown).any(|one| one.rule.delay > Some(self.now.since(cached_at)))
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
            let Some(rule) = self.deciding(Effect::Cooldown, tag, self.now) else { return Ok(None) };
            let Some(until) = self.end_of_hold(rule, &seen) else { return Ok(None) };
            if self.is_exempt(seen.digest) {
                return Ok(None);
            } else if is_first && !rule.rule.strict {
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
        self.matching().any(|one| matches!(one.rule.effect, Effect::Pin | Effect::Cooldown))
    }

    /// The digests that must not be evicted from the cache. These are pinned digests, new digests still delayed by a
    /// `cooldown` rule, and the older digests served in their place. Rules with a future start date count too.
    pub fn kept_digests(&self, tags: &[(Tag, TagHistory)]) -> Vec<Digest> {
        let lasting =
            |effect| self.matching().filter(move |one| one.rule.effect == effect && !one.rule.has_ended(self.now));
        let mut kept: Vec<Digest> = lasting(Effect::Pin).filter_map(|one| one.rule.digest).collect();
        for (tag, history) in tags {
            let tag = input(Some(tag));
            let cooldowns = lasting(Effect::Cooldown).filter(|one| tag.is_some() && one.rule.matches_tag(tag.as_ref()));
            let longest = cooldowns.filter_map(|one| one.rule.delay).max().unwrap_or(Duration::ZERO);
            // `held` is the length of the history up to its last digest that is still too new to serve. The search runs
            // backwards, because the history is not sorted by age: a roll-back moves an old digest to the front.
            let held =
                history.iter().rposition(|seen| self.now.since(seen.first_seen_at) < longest).map_or(0, |at| at + 1);
            kept.extend(
                history.iter().take(held + 1).filter(|_| held > 0 && history.len() > 1).map(|seen| seen.digest),
            );
        }
        kept
    }
}

#[cfg(test)]
#[path = "decide_deny_pin_and_cooldown_tests.rs"]
mod tests;
