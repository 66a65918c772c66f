//! Explains how rules affect a pull: pins (which fix a tag to a digest), cooldowns (which hold back new digests) and
//! warnings. Real pulls use the same decision functions.

use std::collections::HashSet;

use roadstead_access::authorization::{Candidate, Denial};
use roadstead_api::{CheckResult, DecidingRule, Rule, RuleOutcome, TagDigest};
use roadstead_base::telemetry::steps;
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::configuration::rule::{Effect, time_text};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::Tag;
use roadstead_proto::image::tag_history::{DigestTags, SeenDigest};
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::policy::DigestChoice;
use roadstead_proto::records::checks::{CheckRun, ChecksQuery};
use roadstead_proto::records::story::Step;

use crate::call::Call;
use crate::error::ApiError;

#[derive(Default)]
pub(super) struct RuleEffects {
    pub(super) outcome: RuleOutcome,
    /// The digest that a rule serves for the tag, if a rule chooses one.
    pub(super) digest: Option<Digest>,
    pub(super) is_pinned: bool,
    pub(super) denial: Option<Denial>,
    pub(super) steps: Vec<Step>,
}

impl RuleEffects {
    /// The effect of the rules on a pull by tag. `history` lists the digests that the tag has had at `upstream`, the
    /// newest first.
    pub(super) fn of_tag(candidate: &Candidate, tag: &Tag, upstream: UpstreamId, history: &[SeenDigest]) -> Self {
        let rules = &candidate.rules_at(upstream).cloned().unwrap_or_default();
        let chosen = rules.choose(tag, history, &[]);
        let choice = chosen.ok().flatten();
        let digest = choice.map(|choice| choice.digest);
        let held_until = |seen: &SeenDigest| {
            let until = rules.end_of_hold(rules.cooldown(tag)?, seen)?;
            (Some(seen.digest) != digest).then_some(until)
        };
        let rule = choice.and_then(|choice| choice.rule).or_else(|| rules.cooldown(tag));
        let notice = candidate.notice(upstream, choice.and_then(|choice| choice.notice()));

        let missing_check = |seen: &SeenDigest| rules.missing_check(Some(tag), seen.digest, None)?.rule.check.as_ref();
        let shown = |seen: &SeenDigest| TagDigest {
            digest: seen.digest.to_string(),
            first_seen_at: seen.first_seen_at.into(),
            held_until: if rules.blocking(seen.digest).is_none() { held_until(seen).map(Into::into) } else { None },
            verdict: rules.verdict_on(seen.digest).map(|verdict| verdict.kind.into()),
            missing_check: if Some(seen.digest) == digest {
                None
            } else {
                missing_check(seen).map(ToString::to_string)
            },
        };

        let newer = history.iter().take_while(|seen| choice.is_some() && Some(seen.digest) != digest);
        let held = newer.filter_map(|seen| match rules.blocking(seen.digest) {
            Some(verdict) => Some(Step::new(format!("The newer image {verdict}."))),
            None if let Some(check) = missing_check(seen) => {
                Some(Step::new(format!("The newer image {} has not passed the check `{check}`.", seen.digest)))
            }
            None => Some(steps::held(seen.digest, &time_text(held_until(seen)?))),
        });
        let unconfirmed =
            choice.filter(|choice| choice.is_unconfirmed).map(|choice| steps::held_is_unconfirmed(choice.digest));
        let chosen_step = choice.map(|choice| steps::chosen(choice.reason(), choice.digest));
        let denial = if history.is_empty() { None } else { candidate.denial_at(upstream) };

        Self {
            outcome: RuleOutcome {
                replaces: None,
                selected_by: rule
                    .map(|deciding| DecidingRule { index: deciding.number, rule: Rule::from(&deciding.rule) }),
                warning: notice.map(|notice| notice.text().to_owned()),
                history: history.iter().map(shown).collect(),
                checks: Vec::new(),
            },
            digest,
            is_pinned: rule.is_some_and(|deciding| deciding.rule.effect == Effect::Pin),
            denial: denial.or(chosen.err().map(|why| Denial::of_choice(why, upstream))),
            steps: chosen_step.into_iter().chain(unconfirmed).chain(held.take(2)).collect(),
        }
    }

    pub(super) fn of_digest(
        candidate: &Candidate,
        upstream: UpstreamId,
        manifest: SeenDigest,
        tags: Option<&DigestTags>,
    ) -> Self {
        let chosen = candidate.rules_at(upstream).zip(tags).map(|(rules, tags)| rules.choose_digest(manifest, tags));
        let mut explained = Self { denial: candidate.blocking(upstream, manifest.digest), ..Self::default() };
        let mut warning = None;
        match chosen.unwrap_or(Ok(DigestChoice::Serve(None))) {
            Ok(DigestChoice::Serve(notice)) => warning = notice,
            Ok(DigestChoice::Confirm { digest, .. }) => {
                explained.steps.push(Step::new(format!("It is served only if the upstream still has {digest}.")));
            }
            Err(why) => explained.denial = explained.denial.or(Some(Denial::of_choice(why, upstream))),
        }

        explained.outcome.warning = candidate.notice(upstream, warning).map(|notice| notice.text().to_owned());
        explained
    }

    /// Reads the checks of the served digest and of the newer ones under the full name `name`.
    pub(super) async fn add_checks(
        &mut self,
        call: &Call,
        group: GroupId,
        name: &str,
        served: Option<Digest>,
    ) -> Result<(), ApiError> {
        const NEWEST: usize = 3;
        let unchecked = self.denial.as_mut().and_then(|denial| denial.unchecked.as_deref_mut());
        let served = served.map(|digest| digest.to_string());
        let newer = self
            .outcome
            .history
            .iter()
            .map(|seen| seen.digest.clone())
            .take_while(|digest| Some(digest) != served.as_ref());
        let digests =
            newer.take(NEWEST).chain(served.clone()).chain(unchecked.as_ref().map(|missed| missed.digest.to_string()));
        let mut known = HashSet::new();
        let digests = digests.filter(|digest| known.insert(digest.clone())).collect();

        let query = ChecksQuery { group: Some(group.0), digests, ..ChecksQuery::default() };
        let mut runs = call.common.meta.checks(&query, Consistency::Local).await?.runs;
        runs.retain(|run| run.name == name);
        if let Some(missed) = unchecked {
            let is_missed =
                |run: &&CheckRun| run.digest == missed.digest.to_string() && run.check == missed.check.as_str();
            missed.failure = runs.iter().find(is_missed).filter(|run| run.failures > 0).map(CheckRun::last_line);
        }
        self.outcome.checks = runs.into_iter().map(|run| CheckResult::new(run, call.now())).collect();
        Ok(())
    }
}
