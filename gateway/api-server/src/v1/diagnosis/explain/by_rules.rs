//! Explains how rules affect a pull: pins (which fix a tag to a digest), cooldowns (which hold back new digests) and
//! warnings. Real pulls use the same decision functions.

use roadstead_access::authorization::{Candidate, Denial};
use roadstead_api::{DecidingRule, Rule, RuleOutcome, TagDigest};
use roadstead_base::telemetry::steps;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::configuration::rule::{DigestChoice, Effect, time_text};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::Tag;
use roadstead_proto::image::tag_history::{DigestTags, SeenDigest};
use roadstead_proto::records::story::Step;

#[derive(Default)]
pub(super) struct ByRules {
    pub(super) outcome: RuleOutcome,
    /// The digest that a rule serves for the tag, if a rule chooses one.
    pub(super) digest: Option<Digest>,
    pub(super) is_pinned: bool,
    pub(super) denial: Option<Denial>,
    pub(super) steps: Vec<Step>,
}

impl ByRules {
    /// The effect of the rules on a pull by tag. `history` lists the digests that the tag has had at `upstream`, the
    /// newest first.
    pub(super) fn of_tag(candidate: &Candidate, tag: &Tag, upstream: UpstreamId, history: &[SeenDigest]) -> Self {
        let rules = &candidate.rules_at(upstream).cloned().unwrap_or_default();
        let chosen = rules.choose(tag, history, &[]);
        let choice = chosen.ok().flatten();
        let digest = choice.map(|choice| choice.digest);
        let held_until =
            |seen: &SeenDigest| rules.end_of_hold(rules.cooldown(tag)?, seen).filter(|_| Some(seen.digest) != digest);
        let rule = choice.and_then(|choice| choice.rule).or_else(|| rules.cooldown(tag));
        let notice = candidate.notice(upstream, choice.and_then(|choice| choice.notice()));
        let shown = |seen: &SeenDigest| TagDigest {
            digest: seen.digest.to_string(),
            first_seen_at: seen.first_seen_at.into(),
            held_until: held_until(seen).filter(|_| rules.blocking(seen.digest).is_none()).map(Into::into),
            verdict: rules.verdict_on(seen.digest).map(|verdict| verdict.kind.into()),
        };
        let newer = history.iter().take_while(|seen| Some(seen.digest) != digest);
        let held = newer.filter(|_| choice.is_some()).filter_map(|seen| match rules.blocking(seen.digest) {
            Some(verdict) => Some(Step::new(format!("The newer image {verdict}."))),
            None => Some(steps::held(seen.digest, &time_text(held_until(seen)?))),
        });
        let unconfirmed =
            choice.filter(|choice| choice.is_unconfirmed).map(|choice| steps::held_is_unconfirmed(choice.digest));
        Self {
            outcome: RuleOutcome {
                replaces: None,
                selected_by: rule.map(|one| DecidingRule { index: one.number, rule: Rule::from(&one.rule) }),
                warning: notice.map(|notice| notice.text().to_owned()),
                history: history.iter().map(shown).collect(),
            },
            digest,
            is_pinned: rule.is_some_and(|one| one.rule.effect == Effect::Pin),
            denial: (candidate.denial_at(upstream).filter(|_| !history.is_empty()))
                .or(chosen.err().map(|why| Denial::of_choice(why, upstream))),
            steps: choice
                .map(|choice| steps::chosen(choice.reason(), choice.digest))
                .into_iter()
                .chain(unconfirmed)
                .chain(held.take(2))
                .collect(),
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
            Err(held) => explained.denial = explained.denial.or(Some(Denial::of_cooldown(held, upstream))),
        }
        explained.outcome.warning = candidate.notice(upstream, warning).map(|notice| notice.text().to_owned());
        explained
    }
}
