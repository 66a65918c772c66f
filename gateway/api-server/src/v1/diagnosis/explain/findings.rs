//! Turns what was found out about a pull into the explanation.

use std::sync::Arc;

use roadstead_access::authorization::{Denial, Permit};
use roadstead_api::forecast::is_partly_cached;
use roadstead_api::{self as api, DecidingRule, Eligibility, ExplainedUpstream, Explanation, Rule, RuleOutcome, Time};
use roadstead_base::telemetry::steps;
use roadstead_cache::resolve::PullForecast;
use roadstead_metadata::snapshot::{RegistryView, UpstreamView};
use roadstead_proto::cache::entry::{ContentAccess, Freshness, TagAnswer, TagEntry};
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, RepositoryName};
use roadstead_proto::metadata::query::ContentView;
use roadstead_proto::records::story::Step;

use super::is_in_a_region;
use super::rule_effects::RuleEffects;
use super::stored_images::ImageContent;
use crate::call::DiagnosisCall;

fn freshness_name(freshness: Freshness) -> api::Freshness {
    match freshness {
        Freshness::Fresh => api::Freshness::Fresh,
        Freshness::Stale => api::Freshness::Stale,
        Freshness::Expired => api::Freshness::Expired,
    }
}

/// What a pull would do, and what is cached of the image.
pub(super) struct Findings<'a> {
    pub(super) registry: &'a RegistryView,
    pub(super) repository: &'a RepositoryName,
    pub(super) reference: &'a Reference,
    /// The authorisation of the pull, with the upstreams that may be asked, or the rule that denies the pull.
    pub(super) permit: Result<&'a Permit, &'a Denial>,
    /// Predicts how a pull would resolve the tag: which cached copy it would use, or which upstream it would ask. Empty
    /// for a pull by digest.
    pub(super) foreseen: PullForecast,
    pub(super) hidden: Vec<UpstreamId>,
    /// The upstreams that have delivered the tag.
    pub(super) tagged: Vec<(UpstreamId, TagCopy)>,
    pub(super) by_rules: RuleEffects,
    /// The upstream that has the image, or else the first one.
    pub(super) source: Option<UpstreamId>,
    pub(super) digest: Option<Digest>,
    pub(super) content: ContentView,
    pub(super) image: ImageContent,
}

/// The cache state of a tag that was fetched from an upstream at some time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TagCopy {
    Cached(Digest),
    /// The tag is recorded, but its manifest is no longer stored.
    Evicted,
    /// The tag was cached from this upstream, but has since been purged or invalidated. Its record is kept, so that a
    /// later upstream in the lookup order cannot serve a different image under that tag.
    Reserved,
}

impl Findings<'_> {
    /// The upstreams that may be asked, in order.
    fn allowed(&self) -> &[Arc<UpstreamView>] {
        self.permit.as_ref().map_or(&[], |permit| &permit.registry().upstreams)
    }

    /// Whether a rule serves a different digest instead of the tag's current one.
    fn is_older(&self) -> bool {
        let current = self.by_rules.outcome.history.first().map(|seen| &seen.digest);
        self.by_rules.digest.is_some_and(|digest| current != Some(&digest.to_string()))
    }

    fn denial(&self) -> Option<&Denial> {
        self.permit.err().or(self.by_rules.denial.as_ref())
    }

    fn rule_outcome(&self) -> RuleOutcome {
        let mut outcome = self.by_rules.outcome.clone();
        if let Some(denial) = self.denial() {
            outcome.refusal_state = Some(denial.state().into());
            outcome.recall = outcome.recall.or_else(|| denial.recall().map(Into::into));
        }
        outcome
    }

    /// Finds the first allowed upstream that is known to have this digest in this repository. Returns the upstream and
    /// the metadata record that says so.
    fn access(&self) -> Option<(UpstreamId, &ContentAccess)> {
        let permit = self.permit.ok()?;
        let mut with_access = self.content.upstreams.iter().filter(|at| permit.allows(at.upstream));
        with_access.find_map(|at| Some((at.upstream, at.access.as_ref()?)))
    }

    /// Builds the explanation. The caller fills in its fields `image`, `pull_name`, `needs_token` and `who_may_pull`, and
    /// the failed pulls.
    pub(super) fn explained(&self, call: &DiagnosisCall, steps: Vec<Step>) -> Explanation {
        let access = self.access();
        let stored_at = if is_in_a_region(&self.content) { access.map(|(upstream, _)| upstream) } else { None };
        let first = self.allowed().first().map(|view| view.upstream.id);
        let is_by_digest = self.reference.tag().is_none() || self.by_rules.is_pinned;
        let (freshness, answered_by, asked_first) = match &self.foreseen.copy {
            // The content of a digest never changes, so a stored copy is always fresh.
            _ if is_by_digest => match stored_at {
                Some(_) => (api::Freshness::Fresh, stored_at, None),
                None => (api::Freshness::Absent, None, first),
            },
            Some(_) if self.is_older() && stored_at.is_none() => (api::Freshness::Absent, None, first),
            Some((freshness, upstream, _)) => (freshness_name(*freshness), Some(*upstream), self.foreseen.asks),
            None => (api::Freshness::Absent, None, self.foreseen.asks),
        };
        let entry = if self.by_rules.is_pinned { None } else { self.foreseen.copy.as_ref().map(|(_, _, entry)| entry) };
        let end_of_grace = entry.and_then(|entry| entry.end_of_grace(call.now()));
        let served_until = end_of_grace.filter(|_| freshness == api::Freshness::Stale);
        let name = match self.source.and_then(|id| self.registry.upstream(id)) {
            Some(view) => view.full_name(self.repository).into(),
            None => self.repository.to_string(),
        };

        Explanation {
            registry_id: self.registry.registry.id.0,
            repository: self.repository.to_string(),
            name,
            reference: self.reference.to_string(),
            steps: self.steps(steps, freshness, asked_first),
            by_rules: self.rule_outcome(),
            refused: self.denial().map(ToString::to_string),
            digest: self.digest.map(|digest| digest.to_string()),
            size: access.map(|(_, access)| access.size),
            media_type: access.map(|(_, access)| access.media_type.to_string()),
            freshness,
            checked_at: entry.map(|entry| entry.checked_at.into()),
            fresh_until: entry.and_then(|entry| self.fresh_until(call, answered_by?, entry, freshness)),
            served_until: served_until.map(Into::into),
            answered_by: answered_by.map(|id| id.0),
            asked_first: asked_first.map(|id| id.0),
            stored: self.content.location.is_some() && access.is_some(),
            stored_elsewhere: !self.content.elsewhere.is_empty() && access.is_some(),
            stored_images: self.image.images.clone(),
            upstreams: (1..).zip(&self.registry.upstreams).map(|(at, view)| self.upstream(at, view)).collect(),
            needs_token: true,
            ..Explanation::default()
        }
    }

    /// The steps that a pull would take, worded like the recorded steps of a real pull.
    fn steps(&self, mut all: Vec<Step>, freshness: api::Freshness, asked_first: Option<UpstreamId>) -> Vec<api::Step> {
        if let Some(denial) = self.denial() {
            return vec![api::Step::foreseen(steps::denied(denial))];
        }

        all.extend(self.by_rules.steps.iter().cloned());
        let allowed = || self.allowed().iter().map(|view| &view.upstream);
        all.extend(self.cache_step(freshness, asked_first));

        if freshness != api::Freshness::Fresh {
            let before = allowed().take_while(|upstream| Some(upstream.id) != asked_first);
            let missing = before.filter(|upstream| self.foreseen.not_here.contains(&upstream.id));
            all.extend(missing.map(|upstream| steps::not_here(&upstream.settings.name)));
        }
        let first = allowed().find(|upstream| Some(upstream.id) == asked_first);
        all.extend(first.map(|upstream| steps::asked(&upstream.settings.name)));
        all.into_iter().map(api::Step::foreseen).collect()
    }

    /// The step that says what the cache holds. `None` if that would reveal what another group has cached.
    fn cache_step(&self, freshness: api::Freshness, asked_first: Option<UpstreamId>) -> Option<Step> {
        if freshness == api::Freshness::Fresh && asked_first.is_none() {
            return Some(if is_partly_cached(&self.image.images) { steps::partly_cached() } else { steps::cached() });
        }
        if freshness != api::Freshness::Absent {
            return Some(steps::unconfirmed());
        }

        if self.allowed().iter().any(|view| self.hidden.contains(&view.upstream.id)) {
            None
        } else if self.is_older() {
            Some(steps::chosen_is_not_cached())
        } else if self.digest.is_none() || self.reference.tag().is_none() || self.by_rules.is_pinned {
            Some(steps::not_cached())
        } else {
            Some(steps::unconfirmed())
        }
    }

    fn fresh_until(
        &self,
        call: &DiagnosisCall,
        upstream: UpstreamId,
        entry: &TagEntry,
        freshness: api::Freshness,
    ) -> Option<Time> {
        let view = self.registry.upstream(upstream)?;
        let (ttl, _) = view.upstream.settings.lifetime(self.reference.tag()?);

        // A cached tag is normally fresh until its TTL ends. If the upstream has deleted the tag, the copy
        // stopped being fresh when the gateway noticed the deletion.
        let until = match entry.answer {
            TagAnswer::Withdrawn | TagAnswer::Missing => return None,
            TagAnswer::Gone { since } => since,
            TagAnswer::Image if ttl.is_zero() => return None,
            TagAnswer::Image => entry.checked_at.after(ttl),
        };

        // A copy can become stale before `until`, for example because the upstream's password has changed. A stale copy
        // must not be shown as fresh until a future time, so no time is returned then.
        (freshness == api::Freshness::Fresh || until <= call.now()).then(|| until.into())
    }

    fn upstream(&self, position: usize, view: &UpstreamView) -> ExplainedUpstream {
        let Upstream { id, settings, .. } = &view.upstream;
        let filtered = view.policy.decide(self.repository, self.reference.tag());
        let eligibility = match &self.permit {
            _ if !filtered.allowed => Eligibility::Denied,
            Ok(permit) if permit.allows(*id) => Eligibility::Allowed,
            Err(denial) if denial.is_of_group() => Eligibility::Allowed,
            _ => Eligibility::NotOwner,
        };
        let rule =
            |at: usize| Some(DecidingRule { index: at + 1, rule: Rule::from(settings.rules.as_slice().get(at)?) });
        let has_access = self.content.upstreams.iter().any(|at| at.upstream == *id && at.access.is_some());
        let copy = self.tagged.iter().find(|(upstream, _)| upstream == id).map(|(_, copy)| *copy);

        ExplainedUpstream {
            id: id.0,
            name: settings.name.clone(),
            url: settings.url.to_string(),
            position,
            eligibility,
            rule: filtered.rule.and_then(rule),
            cached: (matches!(copy, Some(TagCopy::Cached(_))) && !self.is_older())
                || (has_access && is_in_a_region(&self.content)),
            reserved: copy == Some(TagCopy::Reserved),
            evicted: copy == Some(TagCopy::Evicted),
            hidden: self.hidden.contains(id),
            failure: None,
            not_here: self.foreseen.not_here.contains(id),
        }
    }
}
