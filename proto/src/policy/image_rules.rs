//! Joins the company's rules for an image with those of its group, and decides which of them denies, replaces or warns.

use std::sync::Arc;

use super::group_policy::GroupPolicy;
use super::rulebook::{Rulebook, input};
use crate::configuration::decision::{DigestDecision, NamedDecisions, is_company};
use crate::configuration::hold::Hold;
use crate::configuration::registry::GroupId;
use crate::configuration::rule::{Effect, GroupRule, Notice, Rule, precedence};
use crate::image::digest::Digest;
use crate::image::name::Tag;
use crate::time::Timestamp;

/// The rules, pins and decisions that apply to one client and one full name, at one time.
#[derive(Debug, Clone, Default)]
pub struct ImageRules {
    pub(super) policy: GroupPolicy,
    /// A pull has to satisfy each. The company's come first.
    pub(super) books: Vec<Rulebook>,
    pub(super) named: Option<Arc<NamedDecisions>>,
    pub(super) now: Timestamp,
}

impl ImageRules {
    pub fn now(&self) -> Timestamp {
        self.now
    }

    /// The matching rules of the company and then of the group. Includes rules that have not begun yet or have ended.
    pub fn matching(&self) -> impl Iterator<Item = &GroupRule> {
        self.books.iter().flat_map(Rulebook::matching)
    }

    /// Whether a decision or hold of `group` is the company's, and these are the rules of another group.
    pub fn is_inherited(&self, group: Option<GroupId>) -> bool {
        self.policy.inherited_rules().is_some() && is_company(group)
    }

    /// Whether any digest is recalled in the group.
    pub fn has_recalls(&self) -> bool {
        self.policy.decisions().has_recalls()
    }

    /// The decision that applies to a digest. A recall comes first, and then the group's own release.
    pub fn decision_on(&self, digest: Digest) -> Option<&DigestDecision> {
        self.recall(digest).or_else(|| self.release(digest, false)).or_else(|| self.release(digest, true))
    }

    /// The recall of this very digest. See also [`Self::recall_within`].
    pub fn recall(&self, digest: Digest) -> Option<&DigestDecision> {
        let of_platform = self.named.as_ref().and_then(|named| named.recalls.get(&digest));
        let recalls = self.policy.decisions().recall(&digest).into_iter().chain(of_platform);
        recalls.min_by_key(|recall| !self.is_inherited(recall.group))
    }

    /// The release of a digest by the company for another group (`is_inherited`), or else by the group itself.
    pub(super) fn release(&self, digest: Digest, is_inherited: bool) -> Option<&DigestDecision> {
        let releases = &self.named.as_ref()?.releases;
        let mut both = [true, false].into_iter().filter_map(|is_company| releases.get(&(digest, is_company)));
        both.find(|release| self.is_inherited(release.group) == is_inherited && self.recall(digest).is_none())
    }

    /// Whether the group that has the cooldown or check `rule` has released a digest.
    pub fn is_released_from(&self, rule: &GroupRule, digest: Digest) -> bool {
        self.release(digest, rule.is_inherited).is_some()
    }

    /// The repository's holds, including those that have ended. The earliest comes first.
    pub fn holds(&self) -> &[Hold] {
        self.named.as_ref().map_or(&[], |named| &named.holds)
    }

    pub(super) fn in_force(&self, effect: Effect) -> impl Iterator<Item = &GroupRule> {
        self.matching().filter(move |entry| entry.rule.effect == effect && entry.rule.is_in_force(self.now))
    }

    /// The most specific rule with `effect` for `tag` at the time `at`: that of the company, and that of the group. The
    /// effects `allow`, `deny` and `replace` override each other, so passing one of them searches the rules of all three.
    pub fn deciding(&self, effect: Effect, tag: Option<&Tag>, at: Timestamp) -> impl Iterator<Item = &GroupRule> {
        self.books.iter().filter_map(move |book| book.deciding(effect, tag, at))
    }

    /// The rule that denies or replaces the tag now, if any. `tag` is `None` for a request by digest, which is never
    /// replaced.
    ///
    /// The company's replacement or pin comes before the group's replacement. It also comes before the group's broader
    /// `deny`, which then judges the replacement.
    pub fn denying_or_replacing(&self, tag: Option<&Tag>) -> Option<&GroupRule> {
        let is_denial = |entry: &GroupRule| entry.rule.effect == Effect::Deny;
        let mut found: Option<&GroupRule> = None;
        for entry in self.books.iter().filter_map(|book| book.denying_or_replacing(tag)) {
            let wins = match found {
                Some(earlier) if is_denial(earlier) || !is_denial(entry) => false,
                Some(replacing) => entry.is_inherited || precedence(&entry.rule) > precedence(&replacing.rule),
                None if entry.is_inherited || is_denial(entry) => true,
                None => !tag.and_then(|tag| self.pin(tag)).is_some_and(|pin| pin.rule.is_inherited),
            };
            if wins {
                found = Some(entry);
            }
        }
        found
    }

    /// The rule that denies the tag now, if any.
    pub fn denial(&self, tag: Option<&Tag>) -> Option<&GroupRule> {
        self.denying_or_replacing(tag).filter(|entry| entry.rule.effect == Effect::Deny)
    }

    /// The rule that denies the image except for some tags. A request by digest then gets only the digests of those.
    pub fn denial_of_other_tags(&self) -> Option<&GroupRule> {
        self.books.iter().find_map(Rulebook::denial_of_other_tags)
    }

    /// Whether requests by digest may be denied under these rules at some time. Only an `allow` rule that is for all
    /// clients, and has no registry and no dates, overrides a less specific `deny` rule here.
    pub(super) fn may_deny(&self) -> bool {
        let always_allows = |rule: &Rule| {
            rule.effect == Effect::Allow
                && !self.policy.is_for_some(rule)
                && rule.registry.is_none()
                && rule.from.or(rule.until).is_none()
        };
        self.books.iter().any(|book| {
            let mut rules = book.matching().map(|entry| &entry.rule).filter(|rule| rule.matches_tag(None));
            rules
                .find(|rule| rule.effect == Effect::Deny || always_allows(rule))
                .is_some_and(|rule| rule.effect == Effect::Deny)
        })
    }

    /// All `replace` rules for the repository, whatever their tags and dates are.
    ///
    /// They are needed to find the layers of a replacement image. A client does not know that its image was replaced,
    /// so it requests those layers from the original repository, by digest and without a tag.
    pub fn replacing(&self) -> impl Iterator<Item = &GroupRule> {
        self.matching().filter(|entry| entry.rule.effect == Effect::Replace)
    }

    /// The full name that `rule`, which is one of these rules, serves instead of the image. `None` unless it replaces it.
    pub fn replacement(&self, rule: &GroupRule) -> Option<String> {
        let book = self.books.iter().find(|book| book.matching().any(|entry| entry == rule))?;
        rule.replacement(&book.name)
    }

    /// The rule that replaces the list of tags, because it replaces each tag by the same tag of another image.
    pub fn replacing_all_tags(&self) -> Option<&GroupRule> {
        let mut deciding = self.books.iter().filter_map(Rulebook::deciding_all_tags);
        let first = deciding.find(|entry| entry.rule.effect != Effect::Allow)?;
        (first.rule.effect == Effect::Replace && first.replacement_tag().is_none()).then_some(first)
    }

    /// The warning to send with a pull, and the rule that causes it. If a rule will affect the image from a future
    /// date, the warning announces that rule (the earliest, if there are several). Otherwise the warning is that of a
    /// matching `warn` rule.
    pub fn warning(&self, tag: Option<&Tag>) -> Option<(&GroupRule, &Notice)> {
        if let Some(next) = self.coming(tag).into_iter().min_by_key(|entry| entry.rule.from) {
            return Some((next, next.announcement()));
        }

        self.warn_rule(tag).map(|rule| (rule, rule.notice()))
    }

    /// The `warn` rule that applies to the tag now, unless a more specific rule of its group allows, denies or replaces it.
    pub fn warn_rule(&self, tag: Option<&Tag>) -> Option<&GroupRule> {
        self.books.iter().find_map(|book| book.warn_rule(tag))
    }

    /// The rules that will deny, replace or hold the tag from their future dates.
    pub fn coming(&self, tag: Option<&Tag>) -> Vec<&GroupRule> {
        self.books.iter().flat_map(|book| book.coming(tag)).collect()
    }

    /// Whether any of the matching rules is limited to certain teams.
    pub fn depends_on_team(&self) -> bool {
        self.matching().any(|entry| self.policy.is_for_some(&entry.rule))
    }

    /// The rules for particular teams that affect what a pull of the tag gets now.
    pub fn of_teams(&self, tag: Option<&Tag>) -> Vec<&GroupRule> {
        let tag = input(tag);
        let affects_pull = |GroupRule { rule, .. }: &&GroupRule| {
            rule.effect != Effect::Warn && rule.is_in_force(self.now) && rule.matches_tag(tag.as_ref())
        };
        self.matching().filter(|entry| self.policy.is_for_some(&entry.rule)).filter(affects_pull).collect()
    }

    /// The number of rules that a tag must be matched against to find out whether it is denied. Zero if no rule denies
    /// particular tags.
    pub fn tag_filters(&self) -> usize {
        let denies_tags =
            self.in_force(Effect::Deny).next().is_some() && self.matching().any(|entry| entry.rule.tag.is_some());
        if denies_tags { self.matching().count() } else { 0 }
    }
}
