//! Explains how pins, cooldowns, checks, recalls and warnings affect a pull. The decision is the one that pulls get.

use std::collections::HashSet;

use roadstead_access::authorization::{Candidate, Candidates, CheckProgress, Denial};
use roadstead_api::{CheckResult, DecidingRule, Rule, RuleOutcome, TagDigest};
use roadstead_base::telemetry::steps;
use roadstead_cache::admission::facts::tag_evidence;
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::configuration::rule::{CheckName, time_text};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::name::Tag;
use roadstead_proto::image::tag_history::{SeenDigest, TagHistory};
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStoreExt as _};
use roadstead_proto::policy::{Basis, Decision, ImageRules, Obstacle, StoredEvidence};
use roadstead_proto::records::checks::{CheckRun, ChecksQuery};
use roadstead_proto::records::story::{Step, StepKind};

use crate::call::{Call, DiagnosisCall};
use crate::error::ApiError;

/// The most newer images of a tag that the steps mention.
const SKIPPED_SHOWN: usize = 2;

#[derive(Default)]
pub(super) struct RuleEffects {
    pub(super) outcome: RuleOutcome,
    /// The digest that a rule serves for the tag, if a rule chooses one.
    pub(super) digest: Option<Digest>,
    pub(super) is_pinned: bool,
    pub(super) denial: Option<Denial>,
    pub(super) steps: Vec<Step>,
    /// The candidate whose image a cooldown keeps, because another upstream has taken the name over.
    pub(super) previous: Option<Candidate>,
    /// The digests of the history in `outcome`, the newest first.
    history: Vec<Digest>,
}

/// The candidate that a pull would get its image from.
#[derive(Clone, Copy)]
pub(super) struct Explained<'a> {
    pub(super) candidates: &'a Candidates,
    pub(super) candidate: &'a Candidate,
    /// Whether the candidate had the name before another one took it over.
    pub(super) is_previous: bool,
}

impl RuleEffects {
    /// The effect of the rules on a pull from `upstream`. `history` is that of the tag there, and empty for a digest.
    pub(super) async fn of(
        call: &DiagnosisCall,
        Explained { candidates, candidate, is_previous }: Explained<'_>,
        upstream: UpstreamId,
        history: TagHistory,
    ) -> Result<Self, ApiError> {
        let Some(view) = candidate.permit.registry().upstream(upstream) else { return Ok(Self::default()) };
        let preview = call.services.admission.preview(candidates, candidate, upstream, history.clone(), is_previous);
        let preview = preview.await.map_err(|error| MetaError::Unavailable(error.to_string()))?;

        let mut effects = Self { previous: preview.previous, ..Self::default() };
        let mut basis = Basis::Requested;
        let served = preview.decision.as_ref().and_then(Decision::digest);
        match preview.decision {
            Some(Decision::Serve(_, selected)) => basis = selected,
            Some(Decision::Refuse(obstacle)) => effects.denial = Denial::of_obstacle(obstacle, upstream),
            Some(Decision::Need(_)) | None => {}
        }
        effects.outcome.warning = candidate.notice(upstream, basis.notice()).map(|notice| notice.text().to_owned());

        let Some(tag) = candidate.tag() else {
            if preview.needs_confirmation {
                effects.steps.push(Step::new(
                    StepKind::Routing,
                    "It is served only if the upstream confirms that it still has the image.",
                ));
            }
            return Ok(effects);
        };

        if let Some(digest) = served.filter(|_| basis != Basis::Requested) {
            effects.digest = Some(digest);
            effects.steps.push(steps::chosen(basis.reason(), digest));
        }
        if preview.needs_confirmation {
            effects.steps.extend(served.map(steps::held_is_unconfirmed));
        }
        if !history.is_empty() {
            effects.denial = candidate.denial_at(upstream).or(effects.denial);
        }
        effects.is_pinned = matches!(basis, Basis::Pinned(_));

        let rules = candidate.rules_at(upstream).cloned().unwrap_or_default();
        let selecting = basis.rule().or_else(|| rules.cooldown(tag));
        effects.outcome.selected_by = selecting.map(|rule| DecidingRule { index: rule.number, rule: Rule::from(rule) });

        let repository = candidate.permit.repository();
        let evidence = tag_evidence(&*call.common.meta, &candidates.registry, view, repository, &history).await?;
        effects.outcome.required_checks = required_checks(&rules, tag).into_iter().map(ToString::to_string).collect();

        let newer_count = history.iter().position(|seen| Some(seen.digest) == served).unwrap_or(1);
        let mut newer = history.iter().take(newer_count);
        let recall = newer.find_map(|seen| rules.recall_within(seen.digest, &evidence).ok().flatten());
        let recall = recall.or_else(|| {
            rules.obstacle_of_hold(tag, history.first()?, &evidence).ok()??;
            rules.recall_behind(rules.open_hold()?)
        });
        // A platform that was recalled with its index has no author of its own.
        let recall = recall.map(|recall| recall.cause.and_then(|index| rules.recall(index)).unwrap_or(recall));
        effects.outcome.recall = recall.map(Into::into);

        let mut skipped = Vec::new();
        let mut is_newer = effects.digest.is_some();
        for seen in history.iter() {
            let is_served = Some(seen.digest) == served;
            is_newer &= !is_served;
            let (shown, step) = describe(&rules, tag, seen, &evidence, is_served);
            effects.history.push(seen.digest);
            effects.outcome.history.push(shown);
            if is_newer {
                skipped.extend(step);
            }
        }
        effects.steps.extend(skipped.into_iter().take(SKIPPED_SHOWN));
        Ok(effects)
    }

    /// Selects the earlier image that a pull gets in an outage of `upstream`, if the tag's own is not stored completely.
    pub(super) async fn add_outage(
        &mut self,
        call: &DiagnosisCall,
        Explained { candidates, candidate, is_previous }: Explained<'_>,
        upstream: UpstreamId,
        history: TagHistory,
        is_unconfirmed: bool,
    ) {
        let Some(served) = self.digest.or(history.first().map(|current| current.digest)) else { return };
        if self.is_pinned || self.denial.is_some() {
            return;
        }

        let admission = &call.services.admission;
        if !is_unconfirmed && !admission.cannot_download(&candidate.permit, upstream, &served).await {
            return;
        }
        if let Some(complete) =
            admission.preview_outage(candidates, candidate, upstream, history, served, is_previous).await
        {
            self.digest = Some(complete);
            self.steps.push(steps::chosen(Basis::Fallback(Obstacle::Unavailable).reason(), complete));
        }
    }

    /// Reads the checks of the served digest and of the newer ones under the full name `name`.
    pub(super) async fn add_checks(
        &mut self,
        call: &Call,
        group: GroupId,
        name: &FullName,
        served: Option<Digest>,
    ) -> Result<(), ApiError> {
        const NEWEST: usize = 3;
        let unchecked = self.denial.as_mut().and_then(Denial::unchecked_mut);
        let newer = self.history.iter().copied().take_while(|digest| Some(*digest) != served);
        let digests = newer.take(NEWEST).chain(served).chain(unchecked.as_ref().map(|missed| missed.digest));
        let mut known = HashSet::new();
        let digests = digests.filter(|digest| known.insert(*digest)).collect();

        let query = ChecksQuery { group, digests };
        let mut runs = call.common.meta.query(&query, Consistency::Local).await?.runs;
        runs.retain(|run| run.name == *name);
        if let Some(missed) = unchecked {
            let is_missed = |run: &&CheckRun| run.digest == missed.digest && run.check == missed.check;
            let run = runs.iter().find(is_missed);
            if let Some(cause) = run.and_then(CheckRun::failure) {
                missed.progress = CheckProgress::Failed(cause);
            } else if run.is_some_and(|run| run.is_running(call.now())) {
                missed.progress = CheckProgress::InProgress;
            }
        }
        self.outcome.checks = runs.into_iter().map(|run| CheckResult::new(run, call.now())).collect();
        Ok(())
    }
}

/// The checks that a tag must pass now, each once and in alphabetical order. Signature tags need none.
fn required_checks<'a>(rules: &'a ImageRules, tag: &Tag) -> Vec<&'a CheckName> {
    if tag.subject().is_some() {
        return Vec::new();
    }

    let mut checks: Vec<_> = rules.required(Some(tag), rules.now()).map(|(_, check)| check).collect();
    checks.sort();
    checks.dedup();
    checks
}

/// The state of one digest of a tag's history, and a sentence that says why the tag does not get it.
pub(super) fn describe(
    rules: &ImageRules,
    tag: &Tag,
    seen: &SeenDigest,
    evidence: &StoredEvidence,
    is_served: bool,
) -> (TagDigest, Option<Step>) {
    let digest = seen.digest;
    let recall = rules.recall_within(digest, evidence).ok().flatten();
    let decision = recall.or_else(|| rules.decision_on(digest));

    let facts = evidence.facts_of(digest);
    let (mut cooldown_until, mut missing_check) = (None, None);
    let may_wait = !is_served && recall.is_none() && tag.subject().is_none();
    if may_wait {
        cooldown_until = rules.in_cooldown_until(tag, seen);
        let required = rules.required(Some(tag), rules.now()).filter(|(rule, _)| !rules.is_released_from(rule, digest));
        missing_check = required.map(|(_, check)| check).find(|check| !facts.has_passed(check, Some(tag)));
    }

    let of_hold = if may_wait { rules.obstacle_of_hold(tag, seen, evidence).ok().flatten() } else { None };
    let awaits_acceptance = matches!(of_hold, Some(Obstacle::Unaccepted { .. }));
    let awaits_confirmation = of_hold == Some(Obstacle::UnconfirmedSinceHold);

    let step = match (recall, missing_check) {
        (Some(recall), _) if recall.digest == digest => {
            Some(Step::new(StepKind::Routing, format!("The newer image {recall}.")))
        }
        (Some(recall), _) => {
            Some(Step::new(StepKind::Routing, format!("The newer image {digest} has a recalled platform: {recall}.")))
        }
        (None, _) if let Some(Obstacle::Unaccepted { hold, binds_others: true, .. }) = of_hold => Some(Step::new(
            StepKind::Routing,
            format!("The newer image {digest} waits until {}, because the repository is held.", hold.way_out(true)),
        )),
        (None, _) if awaits_acceptance => Some(Step::new(
            StepKind::Routing,
            format!("The newer image {digest} waits for `roadstead image accept`, because the repository is held."),
        )),
        (None, _) if awaits_confirmation => Some(Step::new(
            StepKind::Routing,
            format!("The newer image {digest} has waited during a hold, and the upstream has not confirmed it since."),
        )),
        (None, Some(check)) => {
            Some(Step::new(StepKind::Routing, format!("The newer image {digest} has not passed the check `{check}`.")))
        }
        (None, None) => match cooldown_until {
            Some(until) => Some(steps::held(digest, &time_text(until))),
            None => rules.cooldown(tag).map(|_| steps::held_is_unconfirmed(digest)),
        },
    };
    let passed = required_checks(rules, tag).into_iter().filter(|check| facts.has_passed(check, Some(tag)));
    let shown = TagDigest {
        digest: digest.to_string(),
        first_seen_at: seen.first_seen_at.into(),
        cooldown_until: cooldown_until.map(Into::into),
        decision: decision.map(|decision| decision.kind.into()),
        awaits_acceptance,
        awaits_confirmation,
        missing_check: missing_check.map(ToString::to_string),
        passed_checks: passed.map(ToString::to_string).collect(),
    };
    (shown, step)
}
