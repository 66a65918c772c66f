//! Asks one upstream for a tag. All pulls that need the answer share one request, which goes on when they stop waiting.
//!
//! Most requests only [confirm the previous answer](super::revalidation). For an answer that may be new, gateways take
//! turns, so that the metadata gets their answers in the order in which the upstream gave them.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use roadstead_access::authorization::{Permit, Standing};
use roadstead_base::headers::cache_status::CacheStatus;
use roadstead_base::limits::concurrency::ConcurrencyLimits;
use roadstead_base::single_flight::{FlightRole, SingleFlight};
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::cache::entry::{EntryRef, TagAnswer, TagEntry};
use roadstead_proto::cache::lease::TagOutcome;
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::configuration::upstream::{CredentialId, OnNotFound};
use roadstead_proto::epoch::Epoch;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, Tag};
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::time::Timestamp;
use roadstead_upstream::error::{MissKind, UpstreamAnswer};
use roadstead_upstream::health::account::Circuit;
use roadstead_upstream::protocol::deadline::Deadline;
use roadstead_upstream::requests::manifest_requests::{Known, KnownMiss};
use tokio::time::timeout;
use tracing::info;

use super::decision::Wait;
use super::freshness::{Stored, is_in_doubt, is_usable};
use super::lookup::Lookup;
use super::revalidation::{Revalidation, Revalidator};
use crate::fetch::error::FetchError;
use crate::fetch::manifests::{Manifest, ManifestRequest, Manifests};
use crate::fetch::record::Supersedes;
use crate::metadata_cache::{CacheGeneration, CachedTag, RequestKey};

pub(super) type TagResult = Result<UpstreamAnswer<Found>, FetchError>;

/// The image that an upstream has just named for a tag.
#[derive(Debug, Clone)]
pub(super) struct Found {
    pub(super) entry: TagEntry,
    pub(super) manifest: Manifest,
    pub(super) status: CacheStatus,
}

#[derive(Clone)]
pub(super) struct TagRequest {
    pub(super) permit: Permit,
    pub(super) view: Arc<UpstreamView>,
    pub(super) tag: Tag,
    pub(super) cached: CachedTag,
    /// The manifest that is stored for the tag at this upstream.
    pub(super) stored: Option<Manifest>,
    /// When the upstream had last answered before this request.
    checked_at: Option<Timestamp>,
    /// Whether the pull can be answered if this request fails.
    pub(super) has_fallback: bool,
    /// Whether the tag is expected to come from a later upstream.
    pub(super) is_dispensable: bool,
    /// Whether the upstream is asked, and its answer recorded, even if the cached one is still fresh.
    pub(super) is_forced: bool,
    /// The earlier upstreams, if the registry's route is recorded with the answer.
    passed: Option<Vec<UpstreamId>>,
    /// Whether other gateways may be serving the tag from another upstream of the plan.
    is_served_elsewhere: bool,
    /// See [`CachedTag::begin_move`].
    moving: OnceLock<Arc<()>>,
}

/// Pulls with the same key share a request.
#[derive(Clone, PartialEq, Eq, Hash)]
struct FlightKey {
    entry: EntryRef,
    account: (GroupId, Epoch, CredentialId),
    generation: CacheGeneration,
    has_fallback: bool,
    /// See [`CachedTag::round`].
    round: Timestamp,
}

/// Sends the requests for tags.
pub(super) struct TagRequests {
    pub(super) manifests: Arc<Manifests>,
    pub(super) revalidator: Revalidator,
    running: SingleFlight<FlightKey, TagResult>,
    /// Lets this gateway's requests for a tag take turns, with or without a lease.
    turns: ConcurrencyLimits<EntryRef>,
}

impl TagRequest {
    pub(super) fn new(lookup: &Lookup<'_>, position: usize, wait: Wait) -> Self {
        let target = &lookup.targets[position];
        let earlier = lookup.targets[..position].iter().filter(|earlier| earlier.reply.is_some());
        Self {
            permit: target.permit.clone(),
            view: Arc::clone(target.view),
            tag: target.tag.clone(),
            cached: target.cached.clone(),
            stored: target.manifest.clone(),
            checked_at: target.entry().map(|entry| entry.checked_at),
            has_fallback: wait == Wait::Brief && !lookup.is_forced,
            is_dispensable: target.permit.standing(target.view.upstream.id) == Standing::Challenger
                || target.absence().is_some(),
            is_forced: lookup.is_forced,
            passed: lookup.carries_route(position).then(|| earlier.map(|target| target.view.upstream.id).collect()),
            is_served_elsewhere: lookup.targets.iter().any(|other| other.cached.is_recorded()),
            moving: OnceLock::new(),
        }
    }

    pub(super) fn key(&self) -> RequestKey {
        RequestKey::of_tag(self.permit.entry(self.view.upstream.id, Reference::Tag(self.tag.clone())))
    }

    /// Some upstreams do not support HEAD. Without a cached copy, a HEAD was only meant to avoid a GET.
    pub(super) fn may_retry_with_get(&self, error: &FetchError) -> bool {
        self.stored.is_none() && error.is_fault() && !error.is_temporary()
    }

    /// Whether an answer to a later request has arrived since this one was sent at `asked_at`.
    fn is_overtaken(&self, asked_at: Timestamp, now: Timestamp) -> bool {
        self.cached.entry().is_some_and(|entry| {
            entry.checked_at > asked_at && entry.checked_at <= now && Some(entry.checked_at) != self.checked_at
        })
    }

    /// Notes which image the upstream has named, or that it has none. If that is not the stored one, pulls wait for the new
    /// answer, however slow the metadata or the store is.
    pub(super) fn note_named(&self, digest: Option<Digest>) {
        if digest != self.stored.as_ref().map(|stored| stored.digest) {
            self.moving.get_or_init(|| self.cached.begin_move());
        }
    }

    fn supersedes(&self) -> Supersedes {
        if self.is_served_elsewhere || self.cached.is_recorded() { Supersedes::Answer } else { Supersedes::Nothing }
    }

    fn outcome(&self, digest: Digest, upstream_etag: Option<String>, age: Duration) -> TagOutcome {
        TagOutcome::Names {
            digest,
            upstream_etag,
            registry: self.passed.is_some().then_some(self.permit.registry_id()),
            not_here: self.passed.clone().unwrap_or_default(),
            routing: self.permit.routing(),
            age,
            group: self.permit.group(),
        }
    }

    /// Records that the upstream named a cached manifest `age` ago.
    pub(super) fn record_digest(
        &self,
        turn: &mut ManifestRequest<'_>,
        digest: Digest,
        etag: Option<String>,
        age: Duration,
    ) {
        if self.supersedes() == Supersedes::Answer || turn.may_add_entry() {
            turn.record(self.outcome(digest, etag, age));
        }
    }
}

impl TagRequests {
    pub(super) fn new(manifests: Arc<Manifests>, revalidator: Revalidator) -> Self {
        Self { manifests, revalidator, running: SingleFlight::default(), turns: ConcurrencyLimits::new(usize::MAX, 1) }
    }

    /// Joins the running request for a tag, or starts one that may take `limit`.
    pub(super) fn send(self: &Arc<Self>, request: TagRequest, limit: Duration) -> BoxFuture<'_, TagResult> {
        Box::pin(async move {
            let requester = request.permit.requester();
            // A running request may have been sent before the tag changed.
            if request.is_forced {
                return self.ask(&request, &Deadline::of_one(requester, limit)).await;
            }

            let TagRequest { view, cached, .. } = &request;
            let window = if request.stored.is_some() { view.upstream.settings.not_here_ttl() } else { Duration::MAX };
            let key = FlightKey {
                entry: request.key().entry,
                account: (view.pulling_group(), view.upstream.epoch, view.source.credential),
                generation: self.manifests.metadata.last_purge(),
                has_fallback: request.has_fallback,
                round: cached.round(window, self.manifests.clock.now()),
            };

            let requests = Arc::clone(self);
            let ask = move |requesters| async move { requests.ask(&request, &Deadline::of(&requesters, limit)).await };
            match self.running.run_for(requester, key, ask).await.map_err(|_| FetchError::Abandoned)? {
                (Ok(UpstreamAnswer::Here(found)), FlightRole::Joined) if found.status == CacheStatus::Miss => {
                    Ok(UpstreamAnswer::Here(Found { status: CacheStatus::Collapsed, ..found }))
                }
                (answer, _) => answer,
            }
        })
    }

    async fn ask(self: &Arc<Self>, request: &TagRequest, deadline: &Deadline) -> TagResult {
        let Manifests { metadata, client, clock, .. } = &*self.manifests;
        let TagRequest { permit, view, .. } = request;

        // Registries count GETs of manifests against their rate limits, so a HEAD is sent first if it may avoid the GET.
        // That chance is not taken after a rate limit, because the HEAD could use up the one request that it allows.
        let may_be_cached = || {
            request.stored.is_some()
                || metadata.has_manifests(view, permit.repository())
                    && request.tag.subject().is_none()
                    && client.is_available(view, Circuit::Manifests, permit.repository())
        };
        let send = async {
            match Box::pin(self.revalidate(request, deadline)).await {
                Revalidation::Unchanged(answer) => answer,
                Revalidation::Unknown => self.ask_in_turn(request, &may_be_cached, None, deadline).await,
                Revalidation::Deleted(miss) => self.ask_in_turn(request, &|| true, Some(miss), deadline).await,
                Revalidation::NewImage => self.ask_in_turn(request, &|| false, None, deadline).await,
            }
        };

        // The HTTP requests to the upstream enforce `deadline` themselves. This slightly longer timeout also covers
        // waiting for another gateway, the metadata or the store.
        let answer = deadline.with_margin().limit(send).await.unwrap_or(Err(FetchError::Elsewhere));
        match &answer {
            Ok(UpstreamAnswer::NotHere(miss)) => metadata.failures.insert(view, request.key(), miss.clone()),
            Ok(UpstreamAnswer::Here(_)) => {
                metadata.failures.forget_tag(&request.key().entry);
                self.revalidator.note_served(view, clock.now());
            }
            Err(_) => {}
        }
        request.cached.end_move(answer.as_ref().err());
        answer
    }

    /// `may_be_cached` is called when it is this gateway's turn, and says whether a HEAD could make the GET unnecessary.
    async fn ask_in_turn(
        &self,
        request: &TagRequest,
        may_be_cached: &(dyn Fn() -> bool + Sync),
        miss: Option<KnownMiss>,
        deadline: &Deadline,
    ) -> TagResult {
        let Manifests { metadata, clock, takeover, .. } = &*self.manifests;
        let TagRequest { permit, view, cached, .. } = request;
        let entry = request.key().entry;

        let _own_turn = timeout((*takeover).min(deadline.remaining() / 2), self.turns.take(&entry)).await;
        let mut turn = self.manifests.request(permit, view, entry.reference.clone(), deadline).await?;
        if turn.is_coordinated() {
            drop(metadata.read_entry(&entry, cached, Consistency::Linearizable).await);
        }
        if let Some(found) = self.found_meanwhile(request).await {
            return Ok(UpstreamAnswer::Here(found));
        }

        let asked_at = clock.now();
        // The previous holder of the turn may have fetched the manifest that this request is for.
        let has_changed =
            cached.entry().map(|entry| entry.digest) != request.stored.as_ref().map(|stored| stored.digest);
        let answer = if may_be_cached() || (has_changed && request.stored.is_some()) {
            self.head_or_get(request, &mut turn, miss, asked_at).await
        } else {
            self.get(request, &mut turn, asked_at).await
        };

        match &answer {
            _ if request.is_overtaken(asked_at, clock.now()) => {}
            Ok(UpstreamAnswer::NotHere(_))
                if self.is_first_missing_signature(request).await && turn.may_add_entry() =>
            {
                cached.set_entry(TagEntry::missing(view.upstream.epoch));
                turn.record(TagOutcome::NotHere { forbidden: false, registry: None });
            }
            // This says nothing about the tag. `RejectionWatch` records it for the repository.
            Ok(UpstreamAnswer::NotHere(miss)) if miss.kind.is_rejection() => {}
            Ok(UpstreamAnswer::NotHere(miss)) => {
                // An upstream that keeps serving deleted tags must not do so for an image that it may no longer read.
                let is_final =
                    miss.kind == MissKind::Forbidden && view.upstream.settings.on_not_found == OnNotFound::Stale;
                self.record_miss(request, &mut turn, is_final || self.is_settled(request).await);
            }
            Err(error) if error.is_loop() || error.source_of_unusable_manifest().is_some() => {}
            Err(error) if error.denial().is_some() => self.record_miss(request, &mut turn, true),
            _ => {}
        }
        answer
    }

    /// The fresh answer that another request or gateway has got while this one waited for its turn.
    async fn found_meanwhile(&self, request: &TagRequest) -> Option<Found> {
        let TagRequest { permit, view, tag, .. } = request;
        let (entry, now) = (request.cached.entry()?, self.manifests.clock.now());
        let is_fresh = Stored::of(view, tag, &entry, now) == Stored::Fresh
            && !is_in_doubt(&self.manifests, permit, view, &entry, now);
        if request.is_forced || !is_fresh || (request.stored.is_some() && Some(entry.checked_at) == request.checked_at)
        {
            return None;
        }

        let is_same = request.stored.as_ref().is_some_and(|stored| stored.digest == entry.digest);
        let status = if is_same { CacheStatus::Hit } else { CacheStatus::Collapsed };
        Some(Found { manifest: self.cached_manifest(request, entry.digest).await?, entry, status })
    }

    pub(super) async fn cached_manifest(&self, request: &TagRequest, digest: Digest) -> Option<Manifest> {
        match &request.stored {
            Some(stored) if stored.digest == digest => Some(stored.clone()),
            _ => self.manifests.cached(&request.permit, &request.view, &digest).await,
        }
    }

    async fn head_or_get(
        &self,
        request: &TagRequest,
        turn: &mut ManifestRequest<'_>,
        miss: Option<KnownMiss>,
        asked_at: Timestamp,
    ) -> TagResult {
        let head = match turn.head(Known { has_fallback: miss.is_none() && request.has_fallback, miss }).await {
            Ok(UpstreamAnswer::Here(head)) => head,
            Ok(UpstreamAnswer::NotHere(miss)) => return Ok(UpstreamAnswer::NotHere(miss)),
            Err(error) if request.may_retry_with_get(&error) => return self.get(request, turn, asked_at).await,
            Err(error) => return Err(error),
        };
        let Some(digest) = head.digest else { return self.get(request, turn, asked_at).await };
        request.note_named(Some(digest));
        let Some(manifest) = self.cached_manifest(request, digest).await else {
            return self.get(request, turn, asked_at).await;
        };

        let before = request.cached.entry().filter(|entry| entry.digest == digest);
        let status = if before.is_some() { CacheStatus::Revalidated } else { CacheStatus::KnownDigest };
        if !request.is_overtaken(asked_at, self.manifests.clock.now()) {
            self.show_use(request);
            request.record_digest(turn, digest, head.etag, Duration::ZERO);
        }
        Ok(UpstreamAnswer::Here(self.found(request, manifest, status, asked_at)))
    }

    async fn get(&self, request: &TagRequest, turn: &mut ManifestRequest<'_>, asked_at: Timestamp) -> TagResult {
        let answer = turn.get(
            |fetched| {
                let is_current = !request.is_overtaken(asked_at, self.manifests.clock.now());
                is_current.then(|| request.outcome(fetched.digest, fetched.etag.clone(), Duration::ZERO))
            },
            request.supersedes(),
        );
        Ok(answer.await?.map(|manifest| self.found(request, manifest, CacheStatus::Miss, asked_at)))
    }

    /// Caches in memory a tag that the upstream has just named, without waiting for the write to the metadata. The TTL counts
    /// from `asked_at`, because the tag may have moved while the answer was on its way.
    fn found(&self, request: &TagRequest, manifest: Manifest, status: CacheStatus, asked_at: Timestamp) -> Found {
        let TagRequest { permit, view, cached, .. } = request;
        let entry = TagEntry::confirmed(cached.entry().as_ref(), manifest.digest, view.upstream.epoch, asked_at);
        if !request.is_overtaken(asked_at, self.manifests.clock.now()) {
            cached.set_entry(entry.clone());
            if request.passed.is_some() {
                cached.set_served(&permit.registry().registry);
            }
        }
        Found { entry, manifest, status }
    }

    /// Whether "this signature tag does not exist" still has to be written to the metadata. That is done only if the
    /// signed image is cached from this upstream, so that requests for invented digests take no space.
    async fn is_first_missing_signature(&self, TagRequest { permit, view, tag, cached, .. }: &TagRequest) -> bool {
        let Some(subject) = tag.subject() else { return false };
        cached.entry().is_none()
            && !cached.is_missing(view.upstream.epoch)
            && self.manifests.cached(permit, view, &subject).await.is_some()
    }

    /// Records that the upstream no longer serves a cached tag. `is_final` means that its image is not served for it again.
    fn record_miss(&self, request: &TagRequest, turn: &mut ManifestRequest<'_>, is_final: bool) {
        let TagRequest { permit, view, tag, cached, .. } = request;
        let now = self.manifests.clock.now();
        let Some(mut entry) = cached.entry().filter(|entry| entry.upstream_epoch == view.upstream.epoch) else {
            return;
        };

        // Otherwise an admin who raises `stale_if_error` would make a copy that has already expired available again.
        let was_usable = is_usable(view, tag, &entry, now);
        let is_final = is_final || (entry.exists() && !was_usable);
        if entry.answer == TagAnswer::Withdrawn || (!was_usable && !is_final) {
            return;
        }

        entry.answer = entry.answer_after_miss(now, &view.upstream.settings, is_final);
        if !is_usable(view, tag, &entry, now) {
            info!(
                repository = %permit.repository(), %tag, upstream = %view.label,
                "the upstream no longer has a tag; its cached copy is no longer served"
            );
        }

        cached.set_entry(entry);
        turn.record(TagOutcome::NotHere { forbidden: is_final, registry: None });
    }
}
