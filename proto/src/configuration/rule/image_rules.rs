//! Decides which image a name stands for: a pure function of the rules of a registry, the history of a tag and the time.
//!
//! Pulls, stale answers, warm-ups, explanations, trials and the eviction all decide here.
//!
//! 1. [`ImageRules::verdict`] refuses the name, or replaces it with another.
//! 2. [`ImageRules::choose`] selects the digest of the tag: by a pin, else by a cooldown, else the current one.
//! 3. [`ImageRules::choose_digest`] refuses a manifest that is requested by its digest while step 2 holds it back.

use std::time::Duration;

use super::definition::Effect;
use super::registry_rules::{Notice, RegistryRule, RegistryRules};
use crate::cache::tag_history::{DigestTags, SeenDigest, TagHistory};
use crate::image::digest::Digest;
use crate::image::name::{RepositoryName, Tag};
use crate::image::pattern::PatternInput;
use crate::limits;
use crate::time::Timestamp;

/// One bit for each rule, in the order of their precedence.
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

/// The digest that a pin or a cooldown selects for a tag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Choice<'a> {
    pub digest: Digest,
    pub rule: &'a RegistryRule,
    /// Whether it is younger than the cooldown, and served because it is the first digest of the tag.
    pub is_young: bool,
}

/// A cooldown leaves nothing to serve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Held<'a> {
    pub rule: &'a RegistryRule,
    pub until: Timestamp,
}

impl<'a> Choice<'a> {
    /// What the client is told. A cooldown that works as intended is not worth a warning.
    pub fn notice(&self) -> Option<&'a Notice> {
        (self.is_young || self.rule.rule.effect == Effect::Pin).then_some(&self.rule.notice)
    }
}

fn select(rules: &RegistryRules, is_selected: impl Fn(&RegistryRule) -> bool) -> Selection {
    let selected = rules.by_precedence().iter().enumerate().filter(|(_, rule)| is_selected(rule));
    selected.fold(0, |selection, (at, _)| selection | 1 << at)
}

/// Rules apply to signatures as to the digest of their image.
fn input(tag: Option<&Tag>) -> Option<PatternInput<'_>> {
    tag.filter(|tag| tag.subject().is_none()).map(|tag| PatternInput::new(tag.as_str()))
}

impl ImageRules {
    /// The rules for a client, and for no repository yet. `account` returns a label such as `job:shop/checkout`. It is called only if a
    /// rule names teams.
    pub fn of_client(rules: &RegistryRules, account: impl FnOnce() -> String, now: Timestamp) -> Self {
        let has_teams = rules.by_precedence().iter().any(|one| !one.rule.teams.is_empty());
        let account = if has_teams { account() } else { String::new() };
        let of_client =
            select(rules, |one| one.rule.teams.is_empty() || one.rule.teams.iter().any(|team| team.matches(&account)));
        Self { rules: rules.clone(), of_client, of_image: 0, now }
    }

    /// The rules for any client, and for no repository yet.
    pub fn of_all_clients(rules: &RegistryRules, now: Timestamp) -> Self {
        Self { rules: rules.clone(), of_client: Selection::MAX, of_image: 0, now }
    }

    /// Adds the rules that match a name. An official image has two names.
    #[must_use]
    pub fn with_name(mut self, repository: &RepositoryName) -> Self {
        if !self.rules.is_empty() {
            let name = PatternInput::new(repository.as_str());
            self.of_image |= self.of_client & select(&self.rules, |one| one.rule.image.matches_input(&name));
        }
        self
    }

    /// The rules for the image that replaces this one. That is not replaced again, so that no circle can form.
    #[must_use]
    pub fn of_replacement(&self, repository: &RepositoryName) -> Self {
        let of_client = self.of_client & select(&self.rules, |one| one.rule.effect != Effect::Replace);
        Self { of_client, of_image: 0, ..self.clone() }.with_name(repository)
    }

    /// The same rules without one of them.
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

    /// The most specific first, also those that are not in force.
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

    /// The rule that decides at a time, of those that compete with this effect.
    pub fn deciding(&self, effect: Effect, tag: Option<&Tag>, at: Timestamp) -> Option<&RegistryRule> {
        let mut competing =
            self.matching().filter(|one| one.rule.effect.competes_with(effect) && one.rule.is_in_force(at));
        let first = competing.next()?;
        let tag = input(tag);
        [first].into_iter().chain(competing).find(|one| one.rule.matches_tag(tag.as_ref()))
    }

    /// The rule that refuses or replaces a tag now. No tag stands for digests, which are never replaced.
    pub fn verdict(&self, tag: Option<&Tag>) -> Option<&RegistryRule> {
        self.deciding(Effect::Deny, tag, self.now).filter(|one| one.rule.effect != Effect::Allow)
    }

    /// The rules that replace any tag at any time. A client continues by digest under the name that it has requested.
    pub fn replacing(&self) -> impl Iterator<Item = &RegistryRule> {
        self.matching().filter(|one| one.rule.effect == Effect::Replace)
    }

    /// The next rule that will decide from its date, or else a rule that warns of the image.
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
            other.rule.effect != Effect::Allow || other.rule.precedence() > warning.rule.precedence()
        });
        (!is_exempt).then_some((warning, &warning.notice))
    }

    /// Selects the digest of a tag. `None` if no rule applies, so that the tag stands for its current digest. A pin needs no history.
    ///
    /// # Errors
    /// If a strict cooldown holds all digests.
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

    /// When a digest of a tag is old enough for its cooldown. `None` if it is, or if it was released.
    pub fn held_until(&self, tag: &Tag, seen: &SeenDigest) -> Option<Timestamp> {
        self.end_of_hold(self.deciding(Effect::Cooldown, Some(tag), self.now)?, seen)
    }

    fn end_of_hold(&self, cooldown: &RegistryRule, seen: &SeenDigest) -> Option<Timestamp> {
        let delay = cooldown.rule.delay.filter(|delay| !delay.is_zero())?;
        let until = seen.first_seen_at.after(delay);
        (self.now < until && self.in_force(Effect::Release).all(|one| one.rule.digest != Some(seen.digest)))
            .then_some(until)
    }

    /// No cooldown holds a pinned or a released digest, or its platforms.
    fn is_exempt(&self, digest: Digest) -> bool {
        self.in_force(Effect::Pin).chain(self.in_force(Effect::Release)).any(|one| one.rule.digest == Some(digest))
    }

    /// Whether a cooldown may hold a manifest that the cache has had since then. If so, [`ImageRules::choose_digest`] decides.
    pub fn may_hold(&self, cached_at: Timestamp) -> bool {
        self.in_force(Effect::Cooldown).any(|one| one.rule.delay > Some(self.now.since(cached_at)))
    }

    /// Decides on a manifest that is requested by its digest. It is served if any of its tags may be answered with it, or with an index
    /// that names it. Returns the notice if it is served although it is young.
    ///
    /// # Errors
    /// If a cooldown holds it.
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

    /// Whether [`ImageRules::kept_digests`] can return any.
    pub fn may_keep_digests(&self) -> bool {
        self.matching().any(|one| matches!(one.rule.effect, Effect::Pin | Effect::Cooldown))
    }

    /// The digests that must stay cached: the pinned ones, and for each tag with a held digest, that one and those that are served
    /// meanwhile. Rules that begin later count too.
    pub fn kept_digests(&self, tags: &[(Tag, TagHistory)]) -> Vec<Digest> {
        let lasting =
            |effect| self.matching().filter(move |one| one.rule.effect == effect && !one.rule.has_ended(self.now));
        let mut kept: Vec<Digest> = lasting(Effect::Pin).filter_map(|one| one.rule.digest).collect();
        for (tag, history) in tags {
            let tag = input(Some(tag));
            let cooldowns = lasting(Effect::Cooldown).filter(|one| tag.is_some() && one.rule.matches_tag(tag.as_ref()));
            let longest = cooldowns.filter_map(|one| one.rule.delay).max().unwrap_or(Duration::ZERO);
            // A tag that has gone back has an old digest before a held one.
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
#[path = "image_rules_tests.rs"]
mod tests;
