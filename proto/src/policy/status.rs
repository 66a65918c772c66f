//! Summarises the admission decision about a tag for people: what the tag serves, why, and since when.

use std::mem::discriminant;

use super::admission::{Basis, Decision, Obstacle};
use super::evidence::Evidence;
use super::image_rules::ImageRules;
use crate::configuration::rule::{CheckName, Effect, GroupRule, Rule};
use crate::image::digest::Digest;
use crate::image::name::{Reference, Tag};
use crate::records::checks::CheckRun;
use crate::time::Timestamp;

/// What the policy does with the newest digest of a tag. The most serious state sorts first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TagState {
    /// A rule or an upstream's filter denies the tag.
    Denied,
    Recalled,
    /// The repository is held, and the digest is not one that the tag had served when the hold began.
    WaitingForAcceptance,
    /// The latest run of a required check has failed.
    FailedCheck,
    WaitingForCheck,
    /// A cooldown holds the digest.
    InCooldown,
    Pinned,
    Serving,
}

/// The state of a tag, with its cause.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TagStatus {
    pub state: TagState,
    /// The digest that pulls of the tag get. `None` if they fail.
    pub served: Option<Digest>,
    /// The digest that the tag points to at its upstream.
    pub newest: Digest,
    /// When the state began, if that is known.
    pub since: Option<Timestamp>,
    /// When the state ends by itself, if it does.
    pub until: Option<Timestamp>,
    /// The rule that causes the state. `None` for a recall or a filter.
    pub rule: Option<Rule>,
    /// Whether the rule, recall or hold that causes the state is the company's, in another group.
    pub is_inherited: bool,
    /// The check that has failed or is awaited.
    pub check: Option<CheckName>,
    /// Whether the check has failed in a way that a quick retry is unlikely to change.
    pub has_failed_persistently: bool,
    /// The reason given for the recall or the rule, or why the check failed.
    pub reason: Option<String>,
}

impl TagStatus {
    /// The status of a tag that an upstream's filter denies.
    pub fn filtered(newest: Digest) -> Self {
        Self::new(TagState::Denied, None, newest)
    }

    /// Whether pulls of the tag fail, or get another digest than the newest.
    pub fn is_withheld(&self) -> bool {
        self.served != Some(self.newest)
    }

    fn new(state: TagState, served: Option<Digest>, newest: Digest) -> Self {
        Self {
            state,
            served,
            newest,
            since: None,
            until: None,
            rule: None,
            is_inherited: false,
            check: None,
            has_failed_persistently: false,
            reason: None,
        }
    }

    fn by_rule(self, entry @ &GroupRule { ref rule, is_inherited, .. }: &GroupRule) -> Self {
        let reason = rule.reason.as_ref().map(ToString::to_string);
        Self { since: rule.from, until: rule.until, rule: Some(entry.shown()), is_inherited, reason, ..self }
    }
}

impl ImageRules {
    /// The status of a tag. `newest_runs` are the check runs of the first digest in the tag's history.
    ///
    /// Returns `None` if a rule replaces the tag with another image, or if the evidence is not enough to decide.
    pub fn status<'a>(&'a self, tag: &Tag, evidence: &dyn Evidence<'a>, newest_runs: &[CheckRun]) -> Option<TagStatus> {
        let newest = evidence.history().first()?;
        if let Some(entry) = self.denying_or_replacing(Some(tag)) {
            let is_denied = entry.rule.effect == Effect::Deny;
            return is_denied.then(|| TagStatus::new(TagState::Denied, None, newest.digest).by_rule(entry));
        }

        let decision = self.decide(&Reference::Tag(tag.clone()), evidence);
        let served = decision.digest();
        let status = |state| TagStatus::new(state, served, newest.digest);
        let cooldowns = self.cooldowns_of_name(tag, evidence).ok()?;
        let obstacle_of = |seen| self.obstacle(tag, seen, &cooldowns, evidence).ok().flatten();
        let obstacle = match decision {
            Decision::Need(_) => return None,
            Decision::Serve(_, Basis::Pinned(pin)) => return Some(status(TagState::Pinned).by_rule(pin)),
            Decision::Serve(_, basis) => basis.fallback(),
            Decision::Refuse(of_pinned) if self.pin(tag).is_some() => Some(of_pinned),
            // A refusal names the obstacle that is most likely to end, which may be that of an older digest.
            Decision::Refuse(likeliest) => obstacle_of(newest).or(Some(likeliest)),
        };
        let Some(obstacle) = obstacle else { return Some(status(TagState::Serving)) };

        // A tag that moves every day has been stuck since the first of its digests met this kind of obstacle.
        let skipped = evidence.history().iter().take_while(|seen| Some(seen.digest) != served);
        let since = skipped
            .filter(|&seen| obstacle_of(seen).is_some_and(|other| discriminant(&other) == discriminant(&obstacle)))
            .map(|seen| seen.first_seen_at)
            .min();

        let rule = obstacle.rule().map(GroupRule::shown);
        let is_inherited = obstacle.rule().is_some_and(|entry| entry.is_inherited);
        let held = TagStatus { since, rule, is_inherited, ..status(TagState::InCooldown) };
        Some(match obstacle {
            Obstacle::Recalled(recall) => {
                let reason = recall.reason.as_ref().map(ToString::to_string);
                let is_inherited = self.is_inherited(recall.group);
                TagStatus { state: TagState::Recalled, since: Some(recall.at), is_inherited, reason, ..held }
            }
            Obstacle::Unaccepted { recall, is_inherited, .. } => {
                let reason = recall.and_then(|recall| recall.reason.as_ref()).map(ToString::to_string);
                TagStatus { state: TagState::WaitingForAcceptance, is_inherited, reason, ..held }
            }
            Obstacle::Unchecked { check, .. } => {
                let run = newest_runs.iter().find(|run| run.check == *check);
                let reason = run.and_then(CheckRun::failure);
                TagStatus {
                    state: if reason.is_some() { TagState::FailedCheck } else { TagState::WaitingForCheck },
                    check: Some(check.clone()),
                    has_failed_persistently: run.is_some_and(CheckRun::has_failed_persistently),
                    reason,
                    ..held
                }
            }
            Obstacle::Held { until, .. } => TagStatus { until: Some(until), ..held },
            Obstacle::NoAllowedTag(_)
            | Obstacle::Unconfirmed(_)
            | Obstacle::UnconfirmedSinceHold
            | Obstacle::Unavailable => held,
        })
    }

    /// Whether a rule, pin or hold could keep a tag of the image from serving its newest digest. Recalls are not considered.
    pub fn may_withhold(&self) -> bool {
        let withholds = |effect| matches!(effect, Effect::Deny | Effect::Cooldown | Effect::Require);
        self.open_hold().is_some()
            || self.pins().next().is_some()
            || self.matching().any(|entry| withholds(entry.rule.effect))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::decision::{DecisionKind, DigestDecision};
    use crate::configuration::registry::{Group, GroupId, RegistryId, UpstreamId};
    use crate::day::Day;
    use crate::image::full_name::FullName;
    use crate::image::tag_history::SeenDigest;
    use crate::policy::{Policies, StoredEvidence};
    use crate::records::checks::{CheckPriority, CheckRequest};
    use crate::records::facts::DigestFacts;

    const TODAY: Day = Day(20_818);
    const SIGNED: &str = "require ** passes signed";

    /// The digest that appeared so many days ago.
    fn seen(days: u32) -> SeenDigest {
        SeenDigest::new(Digest::sha256(&days.to_be_bytes()), TODAY.before(days).start())
    }

    fn rules(texts: &[&str], decisions: Vec<DigestDecision>) -> ImageRules {
        let policies = Policies::new(&[Group::with_rules(1, texts)], decisions, Vec::new(), []);
        policies.of(GroupId(1)).for_all_clients(TODAY.start()).of_image(&FullName::from_stored("a.io/b"))
    }

    /// The status of a tag that moved 1, 2 and 9 days ago. Only its oldest digest has passed the check `signed`.
    fn status(rules: &ImageRules, runs: &[CheckRun]) -> Option<TagStatus> {
        let signed = DigestFacts { passed: vec!["signed".parse().unwrap()], ..DigestFacts::unseen(seen(9).digest) };
        let evidence = StoredEvidence::new([signed]).with_history([1, 2, 9].into_iter().map(seen).collect());
        rules.status(&"1".parse().unwrap(), &evidence, runs)
    }

    #[test]
    fn each_kind_of_rule_has_its_state() {
        let pin = format!("pin a.io/b:1 to {}", seen(2).digest);
        for (rule, state, served) in [
            ("warn a.io/b", TagState::Serving, Some(1)),
            ("deny a.io/b", TagState::Denied, None),
            (pin.as_str(), TagState::Pinned, Some(2)),
            ("cooldown ** 3d", TagState::InCooldown, Some(9)),
            ("cooldown ** 20d strict", TagState::InCooldown, None),
            (SIGNED, TagState::WaitingForCheck, Some(9)),
        ] {
            let rules = rules(&[rule], Vec::new());
            let status = status(&rules, &[]).unwrap();
            assert_eq!((status.state, status.served), (state, served.map(|days| seen(days).digest)), "{rule}");
            assert_eq!(status.is_withheld(), rules.may_withhold(), "{rule}");
        }
    }

    #[test]
    fn a_cooldown_began_with_the_oldest_held_digest_and_ends_for_the_newest() {
        let status = status(&rules(&["cooldown ** 3d"], Vec::new()), &[]).unwrap();
        assert_eq!((status.since, status.until), (Some(seen(2).first_seen_at), Some(Day(TODAY.0 + 2).start())));
    }

    #[test]
    fn a_check_is_failed_after_one_failure_and_persistently_after_two() {
        let rules = rules(&[SIGNED], Vec::new());
        let request = CheckRequest {
            group: GroupId(1),
            check: "signed".parse().unwrap(),
            name: FullName::from_stored("a.io/b"),
            digest: seen(1).digest,
            registry: RegistryId(2),
            upstream: UpstreamId(3),
            repository: "b".parse().unwrap(),
            tag: None,
            priority: CheckPriority::Requested,
            clients: Vec::new(),
        };
        let queued = CheckRun::new(request, TODAY.start());
        let after = |failures| {
            let run = CheckRun { failures, output: "unsigned".into(), ..queued.clone() };
            status(&rules, &[run]).unwrap()
        };

        assert_eq!(after(0).state, TagState::WaitingForCheck);
        assert_eq!((after(1).state, after(1).reason.as_deref()), (TagState::FailedCheck, Some("unsigned")));
        assert!(!after(1).has_failed_persistently && after(2).has_failed_persistently);
    }

    #[test]
    fn a_recall_gives_its_time_and_the_fallback() {
        let recall = DigestDecision { at: Timestamp(7), ..DigestDecision::new(DecisionKind::Recalled, seen(1).digest) };
        let status = status(&rules(&[], vec![recall]), &[]).unwrap();
        assert_eq!(
            (status.state, status.since, status.served),
            (TagState::Recalled, Some(Timestamp(7)), Some(seen(2).digest))
        );
    }

    #[test]
    fn a_replaced_tag_has_no_status() {
        assert_eq!(status(&rules(&["replace a.io/b with c.io/d"], Vec::new()), &[]), None);
    }
}
