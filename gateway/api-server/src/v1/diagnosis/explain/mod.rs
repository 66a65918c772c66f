//! Explains a pull without asking an upstream: where the image would come from, whether the cached copy is fresh, and
//! who may pull it.

mod by_rules;
mod hidden_upstreams;
mod pullers;
mod stored_images;

use std::sync::Arc;

use roadstead_access::authentication::Principal;
use roadstead_access::authorization::{self, Candidate, Candidates, Denial, NoCandidate, Permit};
use roadstead_api::{
    self as api, DecidingRule, ExplainedUpstream, Explanation, ExplanationQuery, Rule, Time, Verdict, v1,
};
use roadstead_base::telemetry::steps;
use roadstead_cache::resolve::PullForecast;
use roadstead_metadata::snapshot::{RegistryView, Snapshot, UpstreamView};
use roadstead_proto::cache::entry::{ContentAccess, EntryRef, Freshness, TagEntry};
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::configuration::rule::ImageRules;
use roadstead_proto::configuration::team::ANONYMOUS;
use roadstead_proto::configuration::token::Role;
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, RepositoryName};
use roadstead_proto::image::namespace::{HUB, Namespace};
use roadstead_proto::image::tag_history::SeenDigest;
use roadstead_proto::image_reference::{ImageReference, with_reference};
use roadstead_proto::metadata::query::{Consistency, ContentView};
use roadstead_proto::records::story::Step;

use self::by_rules::ByRules;
use self::hidden_upstreams::hidden_upstreams;
use self::pullers::who_may_pull;
use self::stored_images::{ImageContent, stored_content};
use super::last_pull_and_deletion::{last_deletion, last_failure};
use crate::call::DiagnosisCall;
use crate::error::ApiError;
use crate::reply::Reply;
use crate::router::Route;
use crate::v1::settings::upstreams::failure;

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::with(v1::EXPLAIN, explain)]
}

fn freshness_name(freshness: Freshness) -> api::Freshness {
    match freshness {
        Freshness::Fresh => api::Freshness::Fresh,
        Freshness::Stale => api::Freshness::Stale,
        Freshness::Expired => api::Freshness::Expired,
    }
}

/// What a pull would do, and what is cached of the image.
struct Findings<'a> {
    registry: &'a RegistryView,
    repository: &'a RepositoryName,
    reference: &'a Reference,
    /// The authorisation of the pull, with the upstreams that may be asked, or the rule that denies the pull.
    permit: Result<&'a Permit, &'a Denial>,
    /// Predicts how a pull would resolve the tag: which cached copy it would use, or which upstream it would ask. Empty
    /// for a pull by digest.
    foreseen: PullForecast,
    hidden: Vec<UpstreamId>,
    /// The upstreams that have delivered the tag.
    tagged: Vec<(UpstreamId, TagCopy)>,
    by_rules: ByRules,
    /// The upstream that has the image, or else the first one.
    source: Option<UpstreamId>,
    /// The candidate whose image a cooldown keeps, because another upstream has taken the name over.
    previous: Option<Candidate>,
    digest: Option<Digest>,
    content: ContentView,
    image: ImageContent,
}

/// The cache state of a tag that was fetched from an upstream at some time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TagCopy {
    Cached(Digest),
    /// The tag is recorded, but its manifest is no longer stored.
    Evicted,
    /// The tag was cached from this upstream, but has since been purged or invalidated. Its record is kept, so that a
    /// later upstream in the lookup order cannot serve a different image under that tag.
    Reserved,
}

async fn explain(
    call: DiagnosisCall,
    ExplanationQuery { registry_id, image, team }: ExplanationQuery,
) -> Result<Reply, ApiError> {
    let named: ImageReference = image.parse().map_err(|error| ApiError::Malformed(format!("image {error}")))?;
    let reference = named.reference_or_latest();
    let configuration = call.configuration().await?;
    let registry = call.registry(&configuration, registry_id)?;
    // Pulls use this gateway's in-memory copy of the configuration. Wait until that copy is as recent as the
    // configuration that this handler has just read.
    call.common.snapshots.wait_for(configuration.revision).await;
    let snapshot = call.snapshot();
    let view = snapshot.registries.get(&registry.id).ok_or(ApiError::NotFound)?;
    // Rules match account names such as `job:platform/web`. If the parameter `team` is a bare team or project name, it
    // is converted to that form.
    let account = team.map(|team| if team.contains(':') || team == ANONYMOUS { team } else { format!("job:{team}") });
    let (repository, explained, digests) = explain_name(&call, &snapshot, view, named, account.as_deref()).await?;
    let may_see = call.caller.has_role(Role::Maintainer, registry.group);
    let references: Vec<_> = digests.into_iter().map(Reference::Digest).chain([reference.clone()]).collect();
    let last_failure =
        if may_see { last_failure(&call, registry.id, &repository, &references, &explained).await } else { None };
    let mut body = Explanation {
        image,
        needs_token: !authorization::is_open(&registry, call.common.anonymous_pull.is_possible()),
        who_may_pull: may_see.then(|| who_may_pull(&call, &configuration, registry.group)),
        last_failure,
        ..explained
    };
    if may_see && body.upstreams.iter().all(|upstream| !upstream.cached && !upstream.evicted) {
        body.deletion = last_deletion(&call, view, &repository, &reference).await;
    }
    let failing = call.services.failures.sources();
    for explained in &mut body.upstreams {
        let upstream = view.upstream(UpstreamId(explained.id));
        explained.failure = upstream.and_then(|view| failure(&call, &configuration, &failing, &view.upstream));
    }
    Reply::json(&body)
}

/// Explains what a pull of `image` would get, without asking an upstream. Also returns the repository name under which
/// failed pulls are recorded, and the known digests of the image's manifests and blobs.
async fn explain_name(
    call: &DiagnosisCall,
    snapshot: &Snapshot,
    view: &Arc<RegistryView>,
    image: ImageReference,
    account: Option<&str>,
) -> Result<(RepositoryName, Explanation, Vec<Digest>), ApiError> {
    let requested = image.reference_or_latest();
    let asker = Principal::Authenticated(call.caller.clone());
    let access =
        authorization::registry_access(snapshot, &asker, view.registry.id, false).map_err(|_| ApiError::NotFound)?;
    let (_, request) = authorization::request_for(snapshot, view, image);
    let candidates = match authorization::candidates(&access.with_account(account), request.clone(), call.now()) {
        Ok(candidates) => candidates,
        Err(NoCandidate::UnknownHost(host)) => {
            let reason = api::unknown_host(&host, view.registry.id.0);
            return Err(ApiError::field("image", format!("cannot be pulled: {reason}")));
        }
        Err(NoCandidate::Denied(denial)) => {
            let official =
                request.repository.has_one_segment() && view.search(&request.repository).upstreams.is_empty();
            let host = request.host.as_ref().map(Namespace::as_str).or(official.then_some(HUB));
            let at_host = host.and_then(|host| view.for_host(host, &request.repository));
            let (named, repository) = at_host.unwrap_or((view.search(&request.repository), request.repository.clone()));
            let findings = find(call, named, &repository, &requested, Err(&denial)).await?;
            return Ok((repository.clone(), findings.explained(call, vec![]), Vec::new()));
        }
    };
    let position = call.services.resolver.candidates.recorded(&candidates).await;
    let mut candidate = candidates.all()[position].clone();
    let mut steps = candidates.steps(position);
    let mut is_previous = false;
    loop {
        let (permit, reference) = (&candidate.permit, candidate.reference.as_ref().unwrap_or(&requested));
        // The explanation also lists the upstreams that their own settings leave out.
        let host = permit.registry().upstreams.first().filter(|_| permit.registry().is_narrowed);
        let named = host.and_then(|one| view.hosts.get(&*one.host)).unwrap_or(view.search(permit.repository()));
        let findings = find(call, named, permit.repository(), reference, Ok((&candidates, &candidate))).await?;
        if let Some(previous) = findings.previous.clone().filter(|_| !is_previous) {
            steps.push(steps::taken_over(&previous.full_name()));
            (candidate, is_previous) = (previous, true);
            continue;
        }
        let mut explained = findings.explained(call, steps);
        let replaced = candidate.replaced.as_ref();
        explained.by_rules.replaces =
            replaced.map(|replaced| with_reference(&replaced.original, &requested.to_string()));
        // Failed pulls are recorded under the name that the client requested, even if a rule replaced the image.
        let repository = if replaced.is_some() { &request.repository } else { permit.repository() };
        return Ok((repository.clone(), explained, findings.image.digests));
    }
}

async fn find<'a>(
    call: &DiagnosisCall,
    registry: &'a RegistryView,
    repository: &'a RepositoryName,
    reference: &'a Reference,
    allowed: Result<(&Candidates, &'a Candidate), &'a Denial>,
) -> Result<Findings<'a>, ApiError> {
    let permit = allowed.map(|(_, candidate)| &candidate.permit);
    let meta = &call.common.meta;
    let is_allowed = |upstream| permit.is_ok_and(|permit| permit.allows(upstream));
    let hidden = hidden_upstreams(call, registry, repository, reference).await?;
    let shown = |views: &[Arc<UpstreamView>]| -> Vec<_> {
        views.iter().filter(|view| !hidden.contains(&view.upstream.id)).cloned().collect()
    };
    let mut foreseen = PullForecast::default();
    let mut tagged = Vec::new();
    let mut histories = Vec::new();
    if let Reference::Tag(tag) = reference {
        if let Ok(permit) = &permit {
            foreseen = call.services.resolver.forecast(permit, tag).await;
            foreseen.copy.take_if(|(_, upstream, _)| hidden.contains(upstream));
            // An upstream in `hidden` belongs to another group, so the explanation always claims that a pull would ask
            // it. A real pull may skip it because of a cached "not found". Showing that would reveal that the other
            // group has requested this image.
            if foreseen.copy.is_none() {
                let mut allowed = permit.registry().upstreams.iter().map(|view| view.upstream.id);
                foreseen.asks = allowed.find(|upstream| hidden.contains(upstream) || foreseen.asks == Some(*upstream));
            }
        }
        for view in shown(&registry.upstreams) {
            let id = view.upstream.id;
            let Some(entry) = meta.tag_entry(id, repository, tag, Consistency::Local).await? else { continue };
            let content = stored_content(call, &[Arc::clone(&view)], repository, entry.digest).await?;
            let is_stored = is_in_a_region(&content) && content.upstreams.iter().any(|at| at.access.is_some());
            // If a pull would be served from this upstream's cached copy, the tag counts as cached. Its manifest may
            // still be only in memory, and not yet in the object store.
            let is_served = matches!(foreseen.copy, Some((Freshness::Fresh | Freshness::Stale, by, _)) if by == id);
            let copy = if entry.upstream_epoch != view.upstream.epoch {
                TagCopy::Reserved
            } else if is_stored || is_served {
                TagCopy::Cached(entry.digest)
            } else {
                TagCopy::Evicted
            };
            tagged.push((id, copy));
            if is_allowed(id) {
                histories.push((id, entry.history));
            }
        }
        foreseen.copy.take_if(|(_, upstream, _)| tagged.contains(&(*upstream, TagCopy::Evicted)));
        foreseen.not_here.retain(|upstream| !hidden.contains(upstream));
    }
    // The fallback for the digest to show: the first cached copy at any allowed upstream. It is needed if a pull would
    // first ask an earlier upstream, so that no cached copy is predicted (`foreseen.copy` is `None`).
    let first_cached = tagged.iter().find_map(|(upstream, copy)| match copy {
        TagCopy::Cached(digest) if is_allowed(*upstream) => Some(*digest),
        _ => None,
    });
    let of_copy = foreseen.copy.as_ref().map(|(_, upstream, entry)| (*upstream, entry.history.clone()));
    let (source, history) = of_copy.or(histories.into_iter().next()).unzip();
    let history = history.unwrap_or_default();
    let first = permit.map_or(registry, Permit::registry).upstreams.first().map(|view| view.upstream.id);
    let mut source = source.or(first);
    let entry = |upstream| EntryRef { upstream, repository: repository.clone(), reference: reference.clone() };
    let mut by_rules = ByRules::default();
    let mut previous = None;
    if let (Ok((candidates, candidate)), Some(tag), Some(source)) = (allowed, reference.tag(), source) {
        by_rules = ByRules::of_tag(candidate, tag, source, &history);
        if let Some(rules) = candidate.rules_at(source) {
            let found = call.services.pins_and_cooldowns.previous(candidates, rules, &entry(source), &history).await;
            previous = found.map(|(previous, _)| previous);
        }
    }
    let digest = match reference {
        Reference::Digest(digest) => Some(*digest),
        Reference::Tag(_) => {
            by_rules.digest.or(foreseen.copy.as_ref().map(|(_, _, entry)| entry.digest)).or(first_cached)
        }
    };
    let content = match digest {
        Some(digest) => stored_content(call, &shown(&registry.upstreams), repository, digest).await?,
        None => ContentView::default(),
    };
    if let (Ok((candidates, candidate)), Reference::Digest(digest)) = (allowed, reference) {
        let mut cached = content.upstreams.iter().filter_map(|at| Some((at.upstream, at.access.as_ref()?.created_at)));
        let now = call.now();
        if let Some((upstream, first_seen_at)) = cached.next().or(source.zip(Some(now))) {
            let mut tags = None;
            if hidden.is_empty() && candidate.rules_at(upstream).is_some_and(ImageRules::has_cooldown) {
                let history = &call.services.pins_and_cooldowns.history;
                tags = history
                    .read_tags(candidates, &entry(upstream), Some(now.since(first_seen_at)), Consistency::Local)
                    .await;
            }
            by_rules =
                ByRules::of_digest(candidate, upstream, SeenDigest::new(*digest, first_seen_at), tags.as_deref());
            source = Some(upstream);
        }
    }
    let image = match (&permit, digest) {
        (Ok(permit), Some(digest)) => {
            stored_images::look_up(call, permit, &shown(&permit.registry().upstreams), digest).await?
        }
        _ => ImageContent::default(),
    };
    Ok(Findings {
        registry,
        repository,
        reference,
        permit,
        foreseen,
        hidden,
        tagged,
        by_rules,
        source,
        previous,
        digest,
        content,
        image,
    })
}

fn is_in_a_region(content: &ContentView) -> bool {
    content.location.is_some() || !content.elsewhere.is_empty()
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

    /// Finds the first allowed upstream that is known to have this digest in this repository. Returns the upstream and
    /// the metadata record that says so.
    fn access(&self) -> Option<(UpstreamId, &ContentAccess)> {
        let permit = self.permit.ok()?;
        let mut with_access = self.content.upstreams.iter().filter(|at| permit.allows(at.upstream));
        with_access.find_map(|at| Some((at.upstream, at.access.as_ref()?)))
    }

    /// Builds the explanation. The caller fills in its fields `image`, `needs_token` and `who_may_pull`, and the failed
    /// pulls.
    fn explained(&self, call: &DiagnosisCall, steps: Vec<Step>) -> Explanation {
        let access = self.access();
        let stored_at = access.filter(|_| is_in_a_region(&self.content)).map(|(upstream, _)| upstream);
        let first = self.allowed().first().map(|view| view.upstream.id);
        let (freshness, answered_by, asked_first) = match &self.foreseen.copy {
            // The content of a digest never changes, so a stored copy is always fresh.
            _ if self.reference.tag().is_none() || self.by_rules.is_pinned => match stored_at {
                Some(_) => (api::Freshness::Fresh, stored_at, None),
                None => (api::Freshness::Absent, None, first),
            },
            Some(_) if self.is_older() && stored_at.is_none() => (api::Freshness::Absent, None, first),
            Some((freshness, upstream, _)) => (freshness_name(*freshness), Some(*upstream), self.foreseen.asks),
            None => (api::Freshness::Absent, None, self.foreseen.asks),
        };
        let entry = self.foreseen.copy.as_ref().map(|(_, _, entry)| entry).filter(|_| !self.by_rules.is_pinned);
        Explanation {
            registry_id: self.registry.registry.id.0,
            image: String::new(),
            repository: self.repository.to_string(),
            name: (self.source.and_then(|id| self.registry.upstream(id)))
                .map_or_else(|| self.repository.to_string(), |view| view.full_name(self.repository)),
            reference: self.reference.to_string(),
            steps: self.steps(steps, freshness, asked_first),
            by_rules: self.by_rules.outcome.clone(),
            refused: self.denial().map(ToString::to_string),
            digest: self.digest.map(|digest| digest.to_string()),
            size: access.map(|(_, access)| access.size),
            media_type: access.map(|(_, access)| access.media_type.to_string()),
            freshness,
            checked_at: entry.map(|entry| entry.checked_at.into()),
            fresh_until: entry.and_then(|entry| self.fresh_until(call, answered_by?, entry, freshness)),
            answered_by: answered_by.map(|id| id.0),
            asked_first: asked_first.map(|id| id.0),
            stored: self.content.location.is_some() && access.is_some(),
            stored_elsewhere: !self.content.elsewhere.is_empty() && access.is_some(),
            stored_images: self.image.images.clone(),
            upstreams: (1..).zip(&self.registry.upstreams).map(|(at, view)| self.upstream(at, view)).collect(),
            needs_token: true,
            who_may_pull: None,
            last_failure: None,
            deletion: None,
        }
    }

    /// The steps that a pull would take, worded like the recorded steps of a real pull.
    fn steps(&self, mut all: Vec<Step>, freshness: api::Freshness, asked_first: Option<UpstreamId>) -> Vec<api::Step> {
        if let Some(denial) = self.denial() {
            return vec![api::Step::foreseen(steps::denied(denial))];
        }
        all.extend(self.by_rules.steps.iter().cloned());
        let allowed = || self.allowed().iter().map(|view| &view.upstream);
        match (freshness, asked_first) {
            (api::Freshness::Fresh, None) => all.push(steps::cached()),
            (api::Freshness::Absent, _) if allowed().any(|upstream| self.hidden.contains(&upstream.id)) => {}
            (api::Freshness::Absent, _) if self.is_older() => all.push(steps::chosen_is_not_cached()),
            (api::Freshness::Absent, _)
                if self.digest.is_none() || self.reference.tag().is_none() || self.by_rules.is_pinned =>
            {
                all.push(steps::not_cached());
            }
            _ => all.push(steps::unconfirmed()),
        }
        if freshness != api::Freshness::Fresh {
            let before = allowed().take_while(|upstream| Some(upstream.id) != asked_first);
            let missing = before.filter(|upstream| self.foreseen.not_here.contains(&upstream.id));
            all.extend(missing.map(|upstream| steps::not_here(&upstream.settings.name)));
        }
        let first = allowed().find(|upstream| Some(upstream.id) == asked_first);
        all.extend(first.map(|upstream| steps::asked(&upstream.settings.name)));
        all.into_iter().map(api::Step::foreseen).collect()
    }

    fn fresh_until(
        &self,
        call: &DiagnosisCall,
        upstream: UpstreamId,
        entry: &TagEntry,
        freshness: api::Freshness,
    ) -> Option<Time> {
        let view = self.registry.upstream(upstream)?;
        let validity = call.services.client.validity(view, self.reference.tag()?, entry.checked_at, call.now());
        // A cached tag is normally fresh until its validity period ends. If the upstream has deleted the tag, the copy
        // stopped being fresh when the gateway noticed the deletion (`gone_since`).
        let until = entry.gone_since.or_else(|| (!validity.is_zero()).then(|| entry.checked_at.after(validity)))?;
        // A copy can become stale before `until`, for example because the upstream's password has changed. A stale copy
        // must not be shown as fresh until a future time, so no time is returned then.
        (freshness == api::Freshness::Fresh || until <= call.now()).then(|| until.into())
    }

    fn upstream(&self, position: usize, view: &UpstreamView) -> ExplainedUpstream {
        let Upstream { id, settings, .. } = &view.upstream;
        let verdict = view.policy.decide(self.repository, self.reference.tag());
        let rule =
            |at: usize| Some(DecidingRule { index: at + 1, rule: Rule::from(settings.rules.as_slice().get(at)?) });
        let has_access = self.content.upstreams.iter().any(|at| at.upstream == *id && at.access.is_some());
        let copy = self.tagged.iter().find(|(upstream, _)| upstream == id).map(|(_, copy)| *copy);
        ExplainedUpstream {
            id: id.0,
            name: settings.name.clone(),
            url: settings.url.to_string(),
            position,
            verdict: match &self.permit {
                _ if !verdict.allowed => Verdict::Denied,
                Ok(permit) if permit.allows(*id) => Verdict::Allowed,
                Err(denial) if denial.is_of_group() => Verdict::Allowed,
                _ => Verdict::NotOwner,
            },
            rule: verdict.rule.and_then(rule),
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
