//! Resolves tags: calls [`decide`] in a loop, and sends the requests that it asks for.

use std::sync::Arc;
use std::time::Duration;

use roadstead_access::authorization::{Candidates, Permit};
use roadstead_base::config::Timeouts;
use roadstead_base::headers::cache_status::CacheStatus;
use roadstead_base::single_flight::SingleFlight;
use roadstead_base::telemetry::steps;
use roadstead_proto::cache::entry::{EntryRef, Freshness, TagAnswer, TagEntry};
use roadstead_proto::configuration::registry::{RegistryId, UpstreamId};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::Tag;
use roadstead_proto::time::Timestamp;
use roadstead_proto::trace;
use roadstead_upstream::FAILING_WAIT;
use roadstead_upstream::error::{UpstreamAnswer, UpstreamFault};
use tokio::time::sleep;
use tokio_util::task::TaskTracker;
use tracing::debug;

use super::decision::{self, Decision, Reply, Step, Wait, decide, decide_signature};
use super::freshness::Stored;
use super::lookup::{Lookup, Steps, Target};
use super::rejections::RejectionWatch;
use super::result::{ResolveResult, Resolved};
use super::tag_request::{TagRequest, TagRequests};
use crate::fetch::error::{FetchError, upstream_fault};
use crate::fetch::manifests::{Manifest, Manifests};
use crate::metadata_cache::{CacheGeneration, RequestKey};
use crate::metrics::CacheMetrics;

/// How a pull of a tag would be answered, as far as that is known without asking an upstream.
#[derive(Debug, Clone, Default)]
pub struct PullForecast {
    /// The upstream that would be asked first. `None` if no request is needed.
    pub asks: Option<UpstreamId>,
    /// The cached entry of the tag, with its freshness and its upstream. `None` if the tag is not cached. Also `None`
    /// if the entry is fresh, but the pull would first have to ask an earlier upstream.
    pub copy: Option<(Freshness, UpstreamId, TagEntry)>,
    /// The upstreams that last answered that they do not have the tag.
    pub not_here: Vec<UpstreamId>,
    /// Whether `copy` is that of a deleted tag, which is served only if its upstream fails.
    pub is_kept_for_outages: bool,
}

/// How a lookup has ended, with the position of the candidate that decided it.
pub(super) enum Conclusion {
    Resolved(usize, ResolveResult),
    /// The candidate's tag is pinned, so its manifest is looked up by digest.
    Pinned(usize),
}

pub(crate) struct TagResolver {
    pub(super) manifests: Arc<Manifests>,
    pub(super) requests: Arc<TagRequests>,
    pub(super) rejections: Arc<RejectionWatch>,
    /// A crowd shares one read of the metadata.
    pub(super) reads: SingleFlight<(RegistryId, Vec<EntryRef>, CacheGeneration), ()>,
    pub(super) timeouts: Timeouts,
    pub(super) metrics: CacheMetrics,
    pub(super) tasks: TaskTracker,
}

impl TagResolver {
    /// Answers a fresh tag from memory only, with the manifest that `choose` selects. This never waits.
    pub(crate) fn in_memory(
        &self,
        permit: &Permit,
        tag: &Tag,
        choose: impl FnOnce(UpstreamId, &TagEntry) -> Option<Digest>,
    ) -> Option<Resolved> {
        let now = self.manifests.clock.now();
        let lookup = Lookup::of_permit(&self.manifests, permit, tag);
        let target = fresh_target(&lookup, now)?;

        let digest = &choose(target.view.upstream.id, target.entry()?)?;
        let content = self.manifests.metadata.cached(target.view, permit.repository(), digest)?;
        resolved(target, self.manifests.in_memory(digest, &content)?, CacheStatus::Hit, now)
    }

    /// The position of the candidate whose tag is fresh in memory, if there is one.
    pub(super) fn fresh_candidate(&self, candidates: &Candidates) -> Option<usize> {
        let lookup = Lookup::of_plan(&self.manifests, candidates);
        Some(fresh_target(&lookup, self.manifests.clock.now())?.candidate)
    }

    pub(super) async fn resolve(&self, permit: &Permit, tag: &Tag) -> ResolveResult {
        self.resolve_at(Lookup::of_permit(&self.manifests, permit, tag)).await
    }

    /// Resolves a tag by asking the upstreams again, whatever they have answered before. If they do not confirm the tag,
    /// the result is the stored image or an error.
    pub(crate) async fn check(&self, permit: &Permit, tag: &Tag) -> ResolveResult {
        let mut lookup = Lookup::of_permit(&self.manifests, permit, tag);
        lookup.is_forced = true;
        self.resolve_at(lookup).await
    }

    async fn resolve_at(&self, lookup: Lookup<'_>) -> ResolveResult {
        match Box::pin(self.run(lookup)).await {
            Conclusion::Resolved(_, result) => result,
            Conclusion::Pinned(_) => unreachable!("only the candidates of a plan have pins"),
        }
    }

    pub(super) async fn run(&self, mut lookup: Lookup<'_>) -> Conclusion {
        self.read(&mut lookup).await;

        let mut has_asked = false;
        loop {
            match self.decide(&mut lookup) {
                (Decision::Serve { position, status }, _) => return self.serve(&lookup, position, status),
                (Decision::Fail { position, error }, _) => {
                    let candidate = lookup.targets.get(position).map_or(0, |target| target.candidate);
                    return Conclusion::Resolved(candidate, Err(error));
                }
                (Decision::Ask { position, wait }, steps) => {
                    if !std::mem::replace(&mut has_asked, true) {
                        trace_cache_state(&steps);
                    }
                    self.ask(&mut lookup, position, wait).await;
                    lookup.refresh(false).await;
                }
            }
        }
    }

    async fn read(&self, lookup: &mut Lookup<'_>) {
        if !lookup.is_known(self.manifests.clock.now())
            && let Some(first) = lookup.targets.first()
        {
            let entries = lookup.targets.iter().map(Target::entry_ref).collect();
            let key = (first.permit.registry_id(), entries, self.manifests.metadata.last_purge());
            let _abandoned = self.reads.run(key, || lookup.reader(Arc::clone(&self.manifests))).await;
        }
        lookup.refresh(true).await;
    }

    /// Decides as far as that needs no request. An upstream that has just said "not here" is not asked again.
    fn decide<'a>(&self, lookup: &mut Lookup<'a>) -> (Decision, Steps<'a>) {
        loop {
            let now = self.manifests.clock.now();
            let steps = lookup.steps(false, now);
            let is_signature = lookup.targets.first().is_some_and(|target| target.tag.subject().is_some());
            let digest_at = |position: usize| Some(lookup.targets[position].manifest.as_ref()?.digest);
            let decision = if is_signature { decide_signature(&steps) } else { decide(&steps, digest_at, now) };

            let Decision::Ask { position, .. } = decision else { return (decision, steps) };
            let target = &mut lookup.targets[position];
            let key = RequestKey::of_tag(target.entry_ref());
            match self.manifests.metadata.failures.recent_miss(target.view, &key) {
                // A rejection is asked for again, because its age decides what a stored tag gets.
                Some((miss, age)) if !lookup.is_forced && !(miss.kind.is_rejection() && target.manifest.is_some()) => {
                    trace::step(|| miss.step(&target.view.upstream.settings.name));
                    target.reply = Some((Reply::Missed(miss.kind), now.before(age)));
                }
                _ => return (decision, steps),
            }
        }
    }

    /// Asks the upstream at `position`, and notes its reply.
    async fn ask(&self, lookup: &mut Lookup<'_>, position: usize, wait: Wait) {
        let asked_at = self.manifests.clock.now();
        let request = TagRequest::new(lookup, position, wait);
        let is_patient = lookup.is_forced && !request.is_dispensable;
        let target = &mut lookup.targets[position];

        let limit = if wait == Wait::Half { self.timeouts.answer / 2 } else { self.timeouts.answer };
        let is_failing = async {
            if target.cached.has_move_failed() {
                sleep(FAILING_WAIT).await;
            } else {
                self.manifests.client.keeps_failing(target.view, target.permit.repository()).await;
            }
        };
        let patience = self.timeouts.patience();
        let answer = tokio::select! {
            biased;
            answer = self.requests.send(request, limit) => Ok(answer),
            () = is_failing, if wait != Wait::Full && !is_patient => Err(unanswered(target, FAILING_WAIT)),
            () = sleep(patience), if wait == Wait::Brief && !is_patient => {
                let is_moving = target.cached.is_moving() && !target.cached.has_move_failed();
                Err(if is_moving { Reply::Moved } else { unanswered(target, patience) })
            }
        };

        let reply = match answer {
            Ok(Ok(UpstreamAnswer::Here(found))) => {
                target.answers.entry = Some(found.entry);
                target.manifest = Some(found.manifest);
                Reply::Found(found.status)
            }
            Ok(Ok(UpstreamAnswer::NotHere(miss))) => {
                trace::step(|| miss.step(&target.view.upstream.settings.name));
                Reply::Missed(miss.kind)
            }
            Ok(Err(error)) => Reply::Failed(error),
            Err(reply) => reply,
        };
        target.reply = Some((self.rejections.observe(target, reply).await, asked_at));
    }

    fn serve(&self, lookup: &Lookup<'_>, position: usize, status: CacheStatus) -> Conclusion {
        if let Some((key, route)) = lookup.note_route(position) {
            self.tasks.spawn(self.manifests.metadata.record_route(key, route));
        }

        let target = &lookup.targets[position];
        if target.is_pinned {
            return Conclusion::Pinned(target.candidate);
        }

        // This happens for every pull during an outage, so it is no warning. The failure itself is one.
        if let CacheStatus::Stale { reason, .. } = status {
            self.metrics.stale_answers.add(reason, 1);
            debug!(
                registry = %target.permit.registry().label, repository = %target.permit.repository(), tag = %target.tag,
                upstream = %target.view.label, reason, "the upstream has not confirmed a tag; its cached copy is served"
            );
        }

        let now = self.manifests.clock.now();
        let resolved = target.manifest.clone().and_then(|manifest| resolved(target, manifest, status, now));
        Conclusion::Resolved(target.candidate, resolved.ok_or(FetchError::Abandoned))
    }

    /// Takes the steps of a pull, and stops before the first request to an upstream. Also returns the position of the
    /// candidate that is expected to have the tag.
    pub(super) async fn forecast(&self, mut lookup: Lookup<'_>) -> (usize, PullForecast) {
        self.read(&mut lookup).await;
        let (decision, steps) = self.decide(&mut lookup);

        let mut forecast = PullForecast::default();
        let holder = match decision {
            Decision::Serve { position, .. } => Some(position),
            Decision::Ask { position, .. } => {
                forecast.asks = Some(lookup.targets[position].view.upstream.id);
                decision::stored_image(&steps)
            }
            Decision::Fail { .. } => None,
        };
        for (target, step) in lookup.targets.iter().zip(&steps) {
            let is_deleted = target.entry().is_some_and(|entry| !entry.exists());
            if is_deleted || step.passed_at.is_some() || matches!(step.reply, Some(Reply::Missed(_))) {
                forecast.not_here.push(target.view.upstream.id);
            }
        }

        let expected = holder.or_else(|| steps.iter().position(Step::is_expected)).or(steps.len().checked_sub(1));
        let Some(position) = expected else { return (0, forecast) };
        let target = &lookup.targets[position];
        let is_rejected = forecast.asks.is_some() && self.rejections.has_lasted(target).await;

        forecast.is_kept_for_outages =
            !is_rejected && matches!(steps[position].stored, Stored::Gone { is_served: false, .. });
        let freshness = match steps[position].stored {
            _ if is_rejected || holder.is_none() || forecast.is_kept_for_outages => Some(Freshness::Expired),
            Stored::Fresh => forecast.asks.is_none().then_some(Freshness::Fresh),
            _ => Some(Freshness::Stale),
        };
        forecast.copy =
            freshness.zip(target.entry()).map(|(freshness, entry)| (freshness, target.view.upstream.id, entry.clone()));
        (target.candidate, forecast)
    }

    /// What is stored of the tag at each upstream of `permit`.
    pub(super) async fn stored(&self, permit: &Permit, tag: &Tag) -> Vec<Stored> {
        let mut lookup = Lookup::of_permit(&self.manifests, permit, tag);
        self.read(&mut lookup).await;
        lookup.steps(false, self.manifests.clock.now()).iter().map(|step| step.stored).collect()
    }

    /// Whether an upstream has last answered that it lacks this signature tag, and no other one has served it.
    pub(crate) async fn is_known_missing(&self, permit: &Permit, tag: &Tag) -> bool {
        let stored = self.stored(permit, tag).await;
        stored.contains(&Stored::Missing) && !stored.into_iter().any(Stored::is_usable)
    }
}

/// The reply to a pull that has stopped waiting after `waited`.
fn unanswered(target: &Target<'_>, waited: Duration) -> Reply {
    trace::step(steps::not_confirmed_in_time);
    Reply::Failed(upstream_fault(target.view, UpstreamFault::timeout(waited)))
}

fn fresh_target<'l, 'a>(lookup: &'l Lookup<'a>, now: Timestamp) -> Option<&'l Target<'a>> {
    let position = decision::fresh(&lookup.steps(true, now), now)?;
    lookup.has_route_to(position).then(|| &lookup.targets[position])
}

/// Says in the story of a pull why an upstream has to be asked.
fn trace_cache_state(steps: &[Step<'_>]) {
    match steps.iter().find(|step| !step.stored.is_nothing()) {
        Some(step) if step.stored == Stored::Expired => trace::step(|| steps::too_old(step.settings)),
        Some(step) if step.stored.is_usable() => trace::step(steps::unconfirmed),
        _ => trace::step(steps::not_cached),
    }
}

/// What a pull gets from the entry of `target`.
fn resolved(target: &Target<'_>, manifest: Manifest, mut status: CacheStatus, now: Timestamp) -> Option<Resolved> {
    let (view, entry) = (target.view, target.answers.entry.as_ref()?);
    // An answer that the tag is gone is no confirmation.
    let age = match entry.answer {
        TagAnswer::Gone { since } => now.since(since.min(entry.checked_at)),
        _ => now.since(entry.checked_at),
    };
    if let CacheStatus::Stale { by, .. } = &mut status {
        let (ttl, _) = view.upstream.settings.lifetime(target.tag);
        *by = age.saturating_sub(ttl);
    }

    // The age at another group's upstream would reveal when that group pulled the tag.
    let has_age = view.other_group.is_none() && !matches!(status, CacheStatus::Miss | CacheStatus::Collapsed);
    let history = Some(entry.history.clone());
    Some(Resolved { manifest, upstream: view.upstream.id, status, age: has_age.then_some(age), history })
}
