//! Explains a pull without asking an upstream: where the image would come from, whether the cached copy is fresh, and
//! who may pull it.

mod findings;
mod hidden_upstreams;
mod history;
mod new_host;
mod pullers;
mod rule_effects;
mod stored_images;

use std::sync::Arc;

use roadstead_access::authentication::Principal;
use roadstead_access::authorization::{self, Candidate, Candidates, Denial, NoCandidate, Permit, Restriction};
use roadstead_api::forecast::is_denied;
use roadstead_api::{self as api, Eligibility, Explanation, ExplanationQuery, Rule, v1};
use roadstead_base::config::AnonymousPull;
use roadstead_base::telemetry::steps;
use roadstead_cache::admission;
use roadstead_cache::first_use::{NotCreated, is_behind_proxy};
use roadstead_cache::resolve::PullForecast;
use roadstead_metadata::snapshot::{RegistryView, Snapshot, UpstreamView};
use roadstead_proto::cache::entry::Freshness;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::configuration::team::ANONYMOUS;
use roadstead_proto::configuration::token::Role;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::name::{Reference, RepositoryName, Tag};
use roadstead_proto::image::namespace::{HUB, Namespace};
use roadstead_proto::image::tag_history::TagHistory;
use roadstead_proto::image_reference::{ImageReference, with_reference};
use roadstead_proto::metadata::MetaStoreExt as _;
use roadstead_proto::metadata::query::{Consistency, ContentView, TagEntryQuery};
use roadstead_proto::text::shell_word;
use roadstead_proto::time::Timestamp;

use self::findings::{Findings, TagCopy};
use self::hidden_upstreams::hidden_upstreams;
use self::pullers::Pull;
use self::rule_effects::{Explained, RuleEffects};
use self::stored_images::{ImageContent, stored_content};
use super::recent_activity::{last_deletion, last_failure};
use crate::call::DiagnosisCall;
use crate::error::ApiError;
use crate::router::Route;
use crate::sources;
use crate::v1::policy::holds;
use crate::v1::settings::upstreams::failure;

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(v1::EXPLAIN, explain), history::route()]
}

pub(crate) async fn explain(
    call: DiagnosisCall,
    ExplanationQuery { registry_id, image, team }: ExplanationQuery,
) -> Result<Explanation, ApiError> {
    let named: ImageReference = image.parse().map_err(|error| ApiError::invalid_because("image", error))?;
    let reference = named.reference_or_latest();
    let configuration = call.configuration().await?;
    let registry = call.registry(&configuration, registry_id)?;

    // Pulls use this gateway's in-memory copy of the configuration. Wait until that copy is as recent as the
    // configuration that this handler has just read.
    call.common.snapshots.wait_for(configuration.revision).await;
    let snapshot = call.snapshot();
    let view = snapshot.registries.get(&registry.id).ok_or(ApiError::NotFound)?;

    let group = configuration.groups.iter().find(|group| group.id == registry.group).ok_or(ApiError::NotFound)?;
    let account = team.map(|team| group.example_account(&team));
    let (_, request) = authorization::request_for(&snapshot, view, named.clone());
    let (repository, explained, digests) = explain_name(&call, &snapshot, view, named, account.as_deref()).await?;

    let may_see = call.caller.has_role(Role::Maintainer, registry.group);
    let references: Vec<_> = digests.into_iter().map(Reference::Digest).chain([reference.clone()]).collect();
    let last_failure =
        if may_see { last_failure(&call, registry.id, &repository, &references, &explained).await } else { None };
    let recorded = match request.host {
        None => sources::read(&call.common, registry.id, &request.repository).await?,
        Some(_) => None,
    };
    let source = recorded.map(|source| sources::shown(&request.repository, &source));

    let pull = Pull { call: &call, snapshot: &snapshot, registry: registry.id, request, explained: &explained };
    let needs_token = pull.needs_token();
    let who_may_pull = may_see.then(|| pull.who_may_pull(&configuration, group));
    let mut body = Explanation { image, source, needs_token, who_may_pull, last_failure, ..explained };
    body.by_rules.team_rules = team_rules(view, &body, call.now());
    body.pull_name = pull_name(view, &body);
    add_pins_and_holds(&call, view, &mut body).await;
    if may_see && body.upstreams.iter().all(|upstream| !upstream.cached && !upstream.evicted) {
        body.deletion = last_deletion(&call, view, &repository, &reference).await;
    }

    let failing = call.services.failures.sources();
    for explained in &mut body.upstreams {
        let upstream = view.upstream(UpstreamId(explained.id));
        explained.failure = upstream.and_then(|view| failure(&call, &configuration, &failing, &view.upstream));
    }
    Ok(body)
}

/// A full name of an explanation, if an upstream of the registry stands for its host. The company's rules for any other
/// host are not the group's to know.
fn served_name(view: &RegistryView, name: &str) -> Option<FullName> {
    let is_served = name.match_indices('/').any(|(slash, _)| view.hosts.contains_key(&name[..slash]));
    is_served.then(|| FullName::from_stored(name))
}

/// The rules for particular teams that match the requested image or its replacement.
fn team_rules(view: &RegistryView, explained: &Explanation, now: Timestamp) -> Vec<Rule> {
    let all = view.policy.for_all_clients(now);
    let images = explained.replaced().into_iter().chain([(explained.name.as_str(), explained.reference.as_str())]);

    let mut found = Vec::new();
    for (name, reference) in images {
        let Some(name) = served_name(view, name) else { continue };
        let rules = all.of_image(&name);
        for entry in rules.of_teams(reference.parse::<Tag>().ok().as_ref()) {
            let mut rule = Rule::from(entry);
            // The company's rules can single out no other clients of a group.
            if entry.is_inherited {
                rule.teams = Some(vec![ANONYMOUS.to_owned()]);
            }

            let is_of_registry = entry.rule.registry.as_ref().is_none_or(|only| *only == view.registry.name);
            if is_of_registry && !found.contains(&rule) {
                found.push(rule);
            }
        }
    }
    found
}

/// See [`Explanation::pull_name`].
fn pull_name(view: &RegistryView, explained: &Explanation) -> Option<String> {
    let image: ImageReference = explained.requested().parse().ok()?;
    let name = match &image.namespace {
        Some(_) => authorization::written_name(view, &image.name())?,
        None => image.repository.clone(),
    };

    let path = format!("{}/{name}", view.registry.pull_prefix());
    Some(with_reference(&path, &image.reference_or_latest().to_string()))
}

/// Adds the hold of the requested image, and a pin that has no effect. The decision about a pull names neither.
async fn add_pins_and_holds(call: &DiagnosisCall, view: &RegistryView, explained: &mut Explanation) {
    let (name, reference) = explained.replaced().unwrap_or((&explained.name, &explained.reference));
    let Some(name) = served_name(view, name) else { return };
    let rules = view.rules_for(String::new, call.now()).of_image(&name);
    let tag = reference.parse::<Tag>().ok();
    let hold = rules.open_hold();

    explained.by_rules.overruled_pin = tag.as_ref().and_then(|tag| rules.overruled_pin(tag)).map(Rule::from);
    if explained.by_rules.replaces.is_some() || is_denied(explained) {
        explained.by_rules.dormant_pin = tag.as_ref().and_then(|tag| rules.pin(tag)).map(|pin| Rule::from(pin.rule));
    }

    // A hold that keeps one of this tag's images waiting is no secret to those who pull the tag.
    let is_waiting = explained.by_rules.history.iter().any(|seen| seen.awaits_acceptance);
    let group = view.registry.group;
    let visibility = holds::HoldVisibility::read(call, group, hold.as_slice()).await;
    let visibility = visibility.unwrap_or_else(|_| holds::HoldVisibility::new(call.is_admin()));
    let hold = hold.filter(|hold| is_waiting || visibility.includes(hold, group));
    explained.by_rules.is_held = hold.is_some();
    explained.by_rules.is_held_for_all_groups = hold.is_some_and(|hold| rules.binds_others(hold));
}

/// Says why a registry cannot serve a host. If another registry serves it, the advice to add an upstream would be wrong:
/// it could open private images to the clients of this one.
fn unknown_host(call: &DiagnosisCall, snapshot: &Snapshot, view: &RegistryView, host: &Namespace) -> String {
    served_elsewhere(call, snapshot, view, host).unwrap_or_else(|| {
        let registry = snapshot.registry_argument(view.registry.id);
        match view.registry.automatic_host(host) {
            Err(reason) if view.registry.auto_upstreams => NotCreated::from(reason).message(host, &registry),
            _ => api::unknown_host(host, &registry),
        }
    })
}

/// Names another registry of the caller that has an upstream for a host.
fn served_elsewhere(
    call: &DiagnosisCall,
    snapshot: &Snapshot,
    view: &RegistryView,
    host: &Namespace,
) -> Option<String> {
    let serves_host = |other: &&Arc<RegistryView>| {
        let mut hosts = other.hosts.keys();
        call.caller.can_see(other.registry.group) && hosts.any(|served| served.split('/').next() == Some(host.as_str()))
    };
    let others = snapshot.registries.values().filter(|other| other.registry.id != view.registry.id);
    let other = others.filter(serves_host).min_by_key(|other| other.registry.id.0)?;
    let registry = snapshot.registry_argument(other.registry.id);
    Some(format!("{} is served by another registry; select it with `--registry {registry}`", shell_word(host)))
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
    let access = authorization::registry_access(snapshot, &asker, view.registry.id, AnonymousPull::Off)
        .map_err(|_| ApiError::NotFound)?;
    let (_, request) = authorization::request_for(snapshot, view, image);
    let candidates = match authorization::candidates(&access.with_account(account), request.clone(), call.now()) {
        Ok(candidates) => candidates,
        Err(NoCandidate::UnknownHost(host)) => {
            let reason = unknown_host(call, snapshot, view, &host);
            return Err(ApiError::field("image", format!("cannot be pulled: {reason}")));
        }
        Err(NoCandidate::FirstUse(wanted)) if is_behind_proxy() => {
            let reason =
                NotCreated::BehindProxy.message(wanted.host.name(), &snapshot.registry_argument(view.registry.id));
            return Err(ApiError::field("image", format!("cannot be pulled: {reason}")));
        }
        Err(NoCandidate::FirstUse(wanted)) => {
            let (host, reference) = (wanted.host.name(), wanted.reference.as_ref().unwrap_or(&requested));
            let mut step = steps::first_use(host.as_str());
            if let Some(advice) = served_elsewhere(call, snapshot, view, host) {
                step.text = format!("{} {advice}.", step.text);
            }
            let explained = new_host::explained(view.registry.id, host, &wanted.repository, reference, step);
            return Ok((request.repository, Explanation { creates_upstream: true, ..explained }, Vec::new()));
        }
        Err(NoCandidate::Denied(denial))
            if let Some(host) = &request.host
                && view.for_host(host.normalised().as_str(), &request.repository).is_none() =>
        {
            let step = steps::denied(&denial);
            let explained = new_host::explained(view.registry.id, host, &request.repository, &requested, step);
            return Ok((
                request.repository,
                Explanation { refused: Some(denial.to_string()), ..explained },
                Vec::new(),
            ));
        }
        Err(NoCandidate::NeedsToken) => return Err(ApiError::NotFound),
        Err(NoCandidate::Denied(denial)) => {
            let official =
                request.repository.has_one_segment() && view.search(&request.repository).upstreams.is_empty();
            let host = request.host.as_ref().map(Namespace::as_str).or(official.then_some(HUB));
            let at_host = host.and_then(|host| view.for_host(host, &request.repository));
            let (named, repository) = at_host.unwrap_or((view.search(&request.repository), request.repository.clone()));
            let findings = gather_findings(call, named, &repository, &requested, Err(&denial)).await?;
            return Ok((repository.clone(), findings.explained(call, vec![]), Vec::new()));
        }
    };

    let unplanned = candidates.clone();
    let candidates = call.services.resolver.sources.plan(candidates).await.candidates;
    let position = call.services.resolver.expected(&candidates).await;
    let mut candidate = candidates.all()[position].clone();
    let mut steps = candidates.steps(position);
    let mut is_previous = false;
    loop {
        let (permit, reference) = (&candidate.permit, candidate.reference.as_ref().unwrap_or(&requested));
        // The explanation also lists the upstreams that their own settings leave out.
        let host = if permit.registry().is_narrowed { permit.registry().upstreams.first() } else { None };
        let named =
            host.and_then(|upstream| view.hosts.get(&*upstream.host)).unwrap_or(view.search(permit.repository()));
        let explained = Explained { candidates: &candidates, candidate: &candidate, is_previous };
        let mut findings = gather_findings(call, named, permit.repository(), reference, Ok(explained)).await?;
        if let Some(previous) = findings.by_rules.previous.take() {
            steps.push(steps::taken_over(&previous.tagged_name()));
            candidate = previous;
            is_previous = true;
            continue;
        }

        if let Some(source) = findings.source.and_then(|id| named.upstream(id)) {
            let name = source.full_name(permit.repository());
            findings.by_rules.add_checks(call, permit.group(), &name, findings.digest).await?;
        }

        let mut explained = findings.explained(call, steps);
        if matches!(candidates.restriction, Some(Restriction::Source(_) | Restriction::SourceGone(_))) {
            mark_left_out(&mut explained, &unplanned, permit.repository());
        }

        let replaced = candidate.replaced.as_ref();
        explained.by_rules.replaces =
            replaced.map(|replaced| with_reference(&replaced.original, &requested.to_string()));
        // Failed pulls are recorded under the name that the client requested, even if a rule replaced the image.
        let repository = if replaced.is_some() { &request.repository } else { permit.repository() };
        return Ok((repository.clone(), explained, findings.image.digests));
    }
}

/// Marks the upstreams that are skipped only because of the repository's source. `unplanned` are the candidates that a
/// first pull would have.
fn mark_left_out(explained: &mut Explanation, unplanned: &Candidates, repository: &RepositoryName) {
    for upstream in &mut explained.upstreams {
        if upstream.eligibility == Eligibility::NotOwner && unplanned.at(UpstreamId(upstream.id), repository).is_some()
        {
            upstream.eligibility = Eligibility::NotSource;
        }
    }
}

async fn gather_findings<'a>(
    call: &DiagnosisCall,
    registry: &'a RegistryView,
    repository: &'a RepositoryName,
    reference: &'a Reference,
    allowed: Result<Explained<'a>, &'a Denial>,
) -> Result<Findings<'a>, ApiError> {
    let permit = allowed.map(|explained| &explained.candidate.permit);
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
        if let Ok(Explained { candidate, .. }) = allowed {
            foreseen = visible_forecast(forecast(call, candidate, tag).await, &candidate.permit, &hidden);
        }

        for view in shown(&registry.upstreams) {
            let id = view.upstream.id;
            let Some(entry) = meta.query(&TagEntryQuery::new(id, repository, tag), Consistency::Local).await? else {
                continue;
            };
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
    let mut source = source.or(permit.err().and_then(Denial::upstream)).or(first);

    let mut by_rules = RuleEffects::default();
    if let (Ok(explained), Reference::Tag(_), Some(source)) = (allowed, reference, source) {
        by_rules = RuleEffects::of(call, explained, source, history.clone()).await?;
        let permit = &explained.candidate.permit;
        let is_unconfirmed = matches!(foreseen.copy, Some((Freshness::Stale, ..))) && is_failing(call, permit, source);
        by_rules.add_outage(call, explained, source, history, is_unconfirmed).await;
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

    if let (Ok(explained), Reference::Digest(_)) = (allowed, reference) {
        let cached = content.upstreams.iter().find(|at| at.access.is_some() && is_allowed(at.upstream));
        source = cached.map(|at| at.upstream).or(source);
        match source {
            Some(source) if hidden.is_empty() => {
                by_rules = RuleEffects::of(call, explained, source, TagHistory::default()).await?;
            }
            // The age of a digest would reveal when another group pulled it.
            _ => by_rules.denial = explained.candidate.requested_recall(),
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
        digest,
        content,
        image,
    })
}

/// The resolver's forecast, and the two cases in which a tag is served although its upstream has deleted it.
async fn forecast(call: &DiagnosisCall, candidate: &Candidate, tag: &Tag) -> PullForecast {
    let permit = &candidate.permit;
    let mut forecast = call.services.resolver.forecast(permit, tag).await;
    if let Some((freshness, upstream, entry)) = &mut forecast.copy
        && !entry.exists()
    {
        let is_protected =
            entry.is_in_grace(call.now()) && admission::is_protected(candidate, *upstream, &entry.history);
        if is_protected || (forecast.is_kept_for_outages && is_failing(call, permit, *upstream)) {
            *freshness = Freshness::Stale;
        }
    }
    forecast
}

fn is_failing(call: &DiagnosisCall, permit: &Permit, upstream: UpstreamId) -> bool {
    let Some(view) = permit.registry().upstream(upstream) else { return false };
    call.services.failures.sources().of(&view.upstream, |group| group == permit.group()).is_some()
}

/// Removes from a forecast the cached copy of a hidden upstream.
fn visible_forecast(mut forecast: PullForecast, permit: &Permit, hidden: &[UpstreamId]) -> PullForecast {
    forecast.copy.take_if(|(_, upstream, _)| hidden.contains(upstream));

    // An upstream in `hidden` belongs to another group, so the explanation always claims that a pull would ask it. A
    // real pull may skip it because of a cached "not found". Showing that would reveal that the other group has
    // requested this image.
    if forecast.copy.is_none() {
        let mut allowed = permit.registry().upstreams.iter().map(|view| view.upstream.id);
        forecast.asks = allowed.find(|upstream| hidden.contains(upstream) || forecast.asks == Some(*upstream));
    }
    forecast
}

fn is_in_a_region(content: &ContentView) -> bool {
    content.location.is_some() || !content.elsewhere.is_empty()
}
