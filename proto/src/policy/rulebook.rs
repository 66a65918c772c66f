//! Decides between the rules of one group that match an image: the most specific one wins.

use std::sync::Arc;

use crate::configuration::rule::{CheckName, Effect, GroupRule, GroupRules, precedence};
use crate::image::full_name::FullName;
use crate::image::name::Tag;
use crate::image::pattern::PatternInput;
use crate::time::Timestamp;

/// The rules and pins of one group that apply to one client and one full name, at one time.
#[derive(Debug, Clone)]
pub(super) struct Rulebook {
    pub(super) rules: GroupRules,
    /// Positions in [`GroupRules::by_precedence`], in ascending order.
    pub(super) matching: Vec<usize>,
    pub(super) pins: Option<Arc<[GroupRule]>>,
    /// The name that the rules have matched.
    pub(super) name: FullName,
    /// Whether these are the company's rules in another group.
    pub(super) is_inherited: bool,
    pub(super) purpose: Purpose,
    pub(super) now: Timestamp,
}

/// What the rules were selected for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Purpose {
    #[default]
    Pull,
    /// A worker pulls a digest in order to check it.
    Check,
    /// A worker pulls like any client, but only images that are exempt from checks, such as its scanner's database.
    ExemptImages,
}

/// Prepares a tag for pattern matching. A signature tag (such as `sha256-<hex>.sig`) gives `None`, so that rules treat
/// it like a request for the signed image's digest.
pub(super) fn input(tag: Option<&Tag>) -> Option<PatternInput<'_>> {
    tag.filter(|tag| tag.subject().is_none()).map(|tag| PatternInput::new(tag.as_str()))
}

/// Whether `other` competes with the rule `coming` at the time when that one begins.
fn competes_at_start(other: &GroupRule, coming: &GroupRule) -> bool {
    let (other, coming) = (&other.rule, &coming.rule);
    let Some(start) = coming.from else { return false };

    let concerns_same_check =
        other.check.as_ref().is_none_or(|check| check.is_nothing() || other.check == coming.check);
    other.effect.competes_with(coming.effect) && concerns_same_check && other.is_in_force(start)
}

impl Rulebook {
    /// The matching rules, the most specific first. Includes rules that have not begun yet or have ended.
    pub(super) fn matching(&self) -> impl Iterator<Item = &GroupRule> {
        self.matching.iter().map(|&at| &self.rules.by_precedence()[at])
    }

    /// Finds the most specific rule with `effect` that matches `tag` and is in force at the time `at`. The effects
    /// `allow`, `deny` and `replace` override each other, so passing one of them searches the rules of all three.
    pub(super) fn deciding(&self, effect: Effect, tag: Option<&Tag>, at: Timestamp) -> Option<&GroupRule> {
        let mut competing =
            self.matching().filter(|entry| entry.rule.effect.competes_with(effect) && entry.rule.is_in_force(at));
        let first = competing.next()?;
        let tag = input(tag);
        [first].into_iter().chain(competing).find(|entry| entry.rule.matches_tag(tag.as_ref()))
    }

    pub(super) fn denying_or_replacing(&self, tag: Option<&Tag>) -> Option<&GroupRule> {
        self.deciding(Effect::Deny, tag, self.now).filter(|entry| entry.rule.effect != Effect::Allow)
    }

    /// The rule that denies the image, if only `allow` rules that name tags make exceptions to it. A request by digest
    /// then gets only the digests of those tags. Workers are not limited, because they are told digests without tags.
    pub(super) fn denial_of_other_tags(&self) -> Option<&GroupRule> {
        let is_deciding = |entry: &&GroupRule| {
            matches!(entry.rule.effect, Effect::Allow | Effect::Deny)
                && entry.rule.tag.is_none()
                && entry.rule.is_in_force(self.now)
        };
        let for_all_tags = self.matching().find(is_deciding)?;
        (for_all_tags.rule.effect == Effect::Deny && self.purpose != Purpose::Check).then_some(for_all_tags)
    }

    /// Whether an `allow` rule decides about the tag.
    pub(super) fn allows(&self, tag: &Tag) -> bool {
        self.deciding(Effect::Allow, Some(tag), self.now).is_some_and(|entry| entry.rule.effect == Effect::Allow)
    }

    /// The `allow`, `deny` or `replace` rule that decides about the tags that no rule names.
    pub(super) fn deciding_all_tags(&self) -> Option<&GroupRule> {
        self.matching().find(|GroupRule { rule, .. }| {
            rule.effect.competes_with(Effect::Replace) && rule.tag.is_none() && rule.is_in_force(self.now)
        })
    }

    /// The `warn` rule that applies to the tag now, unless a more specific rule allows, denies or replaces it.
    pub(super) fn warn_rule(&self, tag: Option<&Tag>) -> Option<&GroupRule> {
        let warning = self.deciding(Effect::Warn, tag, self.now)?;
        let is_exempt = self.deciding(Effect::Allow, tag, self.now).is_some_and(|other| {
            other.rule.effect != Effect::Allow || precedence(&other.rule) > precedence(&warning.rule)
        });
        (!is_exempt).then_some(warning)
    }

    /// The rules that will deny, replace or hold the tag from their future dates.
    pub(super) fn coming(&self, tag: Option<&Tag>) -> Vec<&GroupRule> {
        let is_coming = |entry: &&GroupRule| {
            entry.rule.from > Some(self.now)
                && (matches!(entry.rule.effect, Effect::Deny | Effect::Replace | Effect::Cooldown)
                    || entry.rule.check.as_ref().is_some_and(|check| !check.is_nothing()))
        };
        if !self.matching().any(|entry| is_coming(&entry)) {
            return Vec::new();
        }

        let tag = input(tag);
        let of_tag: Vec<_> = self.matching().filter(|entry| entry.rule.matches_tag(tag.as_ref())).collect();
        let will_decide = |entry: &&GroupRule| {
            let first = of_tag.iter().find(|other| competes_at_start(other, entry));
            first.is_some_and(|first| first.number == entry.number)
        };
        of_tag.iter().copied().filter(is_coming).filter(will_decide).collect()
    }

    /// The `require` rules that have not ended, the most specific first.
    pub(super) fn check_rules(&self) -> impl Iterator<Item = (&GroupRule, &CheckName)> {
        self.matching()
            .filter(|entry| !entry.rule.has_ended(self.now))
            .filter_map(|entry| Some((entry, entry.check.as_ref()?)))
    }

    /// The rules whose checks a tag needs at the time `at`: all that are more specific than an exemption.
    pub(super) fn required(&self, tag: Option<&Tag>, at: Timestamp) -> impl Iterator<Item = (&GroupRule, &CheckName)> {
        let applies = move |(entry, _): &(&GroupRule, _)| {
            self.purpose != Purpose::Check
                && entry.rule.is_in_force(at)
                && (entry.rule.tag.is_none() || entry.rule.matches_tag(input(tag).as_ref()))
        };
        self.check_rules().filter(applies).take_while(|(_, check)| !check.is_nothing())
    }

    /// The cooldown of a tag, or of a request by digest, if it is strict and has a delay.
    pub(super) fn strict_cooldown(&self, tag: Option<&Tag>) -> Option<&GroupRule> {
        let entry = self.deciding(Effect::Cooldown, tag, self.now)?;
        (entry.rule.strict && entry.rule.delay.is_some_and(|delay| !delay.is_zero())).then_some(entry)
    }

    /// Whether a request by digest depends on facts, because a check or a strict cooldown applies to it, or because only
    /// some tags are allowed.
    pub(super) fn restricts_digests(&self) -> bool {
        self.required(None, self.now).next().is_some()
            || self.strict_cooldown(None).is_some()
            || self.denial_of_other_tags().is_some()
    }
}
