//! Asks one upstream for a tag whose answer may be new, and records that answer. Gateways take turns, so that the
//! metadata gets their answers in the order in which the upstream gave them.

use std::sync::Arc;
use std::time::Duration;

use roadstead_access::authorization::Permit;
use roadstead_base::headers::cache_status::CacheStatus;
use roadstead_proto::cache::entry::{TagAnswer, TagEntry};
use roadstead_proto::cache::lease::TagOutcome;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::Reference;
use roadstead_proto::metadata::query::Consistency;
use roadstead_upstream::error::{MissKind, UpstreamAnswer, UpstreamFault};
use roadstead_upstream::health::source::Circuit;
use roadstead_upstream::protocol::deadline::Deadline;
use roadstead_upstream::requests::manifest_requests::{Known, KnownMiss};
use tracing::info;

use super::freshness::{CachedCopies, CachedCopy, TagState, absence, is_settled_by_next_miss, is_usable};
use super::result::Resolved;
use crate::fetch::error::{FetchError, upstream_fault};
use crate::fetch::manifests::ManifestRequest;
use crate::fetch::record::Supersedes;
use crate::metadata_cache::RequestKey;

pub(super) type TagResult = Result<UpstreamAnswer<Resolved>, FetchError>;

#[derive(Clone, Copy)]
pub(super) struct TagRequest<'a> {
    pub(super) copies: &'a Arc<CachedCopies>,
    pub(super) permit: &'a Permit,
    pub(super) state: &'a Arc<TagState>,
    /// The index in `state.upstreams` of the upstream to ask.
    pub(super) position: usize,
    /// Whether the upstream is asked, and its answer recorded, even if the cached one is still fresh.
    pub(super) is_forced: bool,
}

impl TagRequest<'_> {
    pub(super) fn key(&self) -> RequestKey {
        let (view, _) = &self.state.upstreams[self.position];
        RequestKey::of_tag(self.permit.entry(view.upstream.id, Reference::Tag(self.state.tag.clone())))
    }

    /// The upstream's cached answer for the tag: a fresh manifest, a recent "not found" or a recent failure. `None` if
    /// the upstream has to be asked.
    pub(super) async fn cached_answer(&self) -> Option<TagResult> {
        if let Some(resolved) = self.fresh_copy().await {
            return Some(Ok(UpstreamAnswer::Here(resolved)));
        }

        let (view, _) = &self.state.upstreams[self.position];
        match self.copies.metadata.failures.get(view, &self.key())? {
            Ok(miss) => Some(Ok(UpstreamAnswer::NotHere(miss))),
            // The upstream has recently failed for this tag. That failure is returned without a new request if the pull
            // can fall back on a stale copy, or if the upstream denied access. Otherwise the upstream is asked again,
            // because that is the pull's only chance to succeed.
            Err(fault) => {
                let is_final = self.state.copy.is_some() || matches!(fault, UpstreamFault::Denied(_));
                if is_final { Some(Err(upstream_fault(view, fault))) } else { None }
            }
        }
    }

    /// The cached copy from this upstream, if it is fresh enough. Another registry or gateway may have fetched it.
    pub(super) async fn fresh_copy(&self) -> Option<Resolved> {
        let (view, cached) = &self.state.upstreams[self.position];
        let now = self.copies.clock.now();
        let entry = cached.entry()?;
        if self.is_forced || !self.copies.is_fresh(self.permit, view, &self.state.tag, &entry, now) {
            return None;
        }

        // Do not use this upstream's copy if a higher-priority upstream, which is failing now, has confirmed the tag
        // more recently. The image of that upstream may be newer.
        let mut higher = self.state.upstreams[..self.position].iter().filter_map(|(_, higher)| higher.entry());
        if higher.any(|higher| higher.checked_at > entry.checked_at) {
            return None;
        }

        let copy = self.copies.load(self.permit, self.state, view, entry).await?;
        Some(copy.resolved(CacheStatus::Hit, now))
    }

    /// Caches a "not found" or a failure for a short time.
    pub(super) fn remember(&self, answer: &TagResult) {
        let failures = &self.copies.metadata.failures;
        let (view, _) = &self.state.upstreams[self.position];
        match answer {
            Ok(UpstreamAnswer::NotHere(miss)) => failures.insert(view, self.key(), Ok(miss.clone())),
            Err(FetchError::Upstream { fault, .. }) if fault.applies_to_others() => {
                failures.insert(view, self.key(), Err(fault.clone()));
            }
            _ => {}
        }
    }

    /// Whether the pull gets the upstream's previous answer if this request fails: the stored image, the answer that a
    /// signature does not exist, or the image that a name has when all these upstreams lack it.
    pub(super) fn has_fallback(&self) -> bool {
        let Self { permit, state, .. } = *self;
        let has_image = state.copy.as_ref().is_some_and(|copy| copy.entry.exists());
        let mut upstreams = state.upstreams.iter();
        let all_lack_it =
            upstreams.all(|(view, cached)| absence(permit, view, &cached.get(permit.registry_id())).is_some());
        !self.is_forced && (has_image || state.lacks_signature().is_some() || all_lack_it)
    }

    /// Some upstreams do not support HEAD. Without a cached copy, a HEAD was only meant to avoid a GET.
    pub(super) fn may_retry_with_get(&self, error: &FetchError) -> bool {
        self.state.copy.is_none() && error.is_fault() && !error.is_temporary()
    }

    /// Asks the upstream with the cheapest request that gives a correct answer.
    pub(super) async fn send(&self, deadline: &Deadline) -> TagResult {
        let Self { copies, permit, state, position, .. } = *self;
        let (view, _) = &state.upstreams[position];

        // Registries count GETs of manifests against their rate limits, so a HEAD is sent first if it may avoid the
        // GET. It may do so if the tag has a cached copy, or if the tag could point to another cached manifest of the
        // repository. That chance is not taken after a rate limit, because the HEAD could use up the one request that
        // the limit allows.
        let may_be_cached = || {
            state.copy.is_some()
                || copies.metadata.has_manifests(view, permit.repository())
                    && state.tag.subject().is_none()
                    && copies.client.is_available(view, Circuit::Manifests, permit.repository())
        };
        self.send_in_turn(may_be_cached, None, deadline).await
    }

    /// Fetches the manifest of a tag that has just been seen to name one which is not cached.
    pub(super) async fn fetch_new_image(&self, deadline: &Deadline) -> TagResult {
        self.send_in_turn(|| false, None, deadline).await
    }

    /// Records that a tag has just been seen to be gone, if one more HEAD request in this gateway's turn says the same.
    pub(super) async fn record_deletion(&self, miss: KnownMiss, deadline: &Deadline) -> TagResult {
        self.send_in_turn(|| true, Some(miss), deadline).await
    }

    /// `may_be_cached` is called when it is this gateway's turn, and says whether a HEAD could make the GET unnecessary.
    async fn send_in_turn(
        &self,
        may_be_cached: impl Fn() -> bool,
        miss: Option<KnownMiss>,
        deadline: &Deadline,
    ) -> TagResult {
        let Self { copies, permit, state, position, .. } = *self;
        let CachedCopies { metadata, manifests, .. } = &**copies;
        let upstream @ (view, cached) = &state.upstreams[position];
        let mut request = manifests.request(permit, view, Reference::Tag(state.tag.clone()), deadline).await?;

        // Read the tag from the metadata again before asking the upstream, because another gateway may just have
        // refreshed it.
        if request.is_coordinated()
            && metadata.read_tag(upstream, permit.repository(), &state.tag, Consistency::Linearizable).await.is_ok()
            && let Some(resolved) = self.fresh_copy().await
        {
            let is_same = state.copy.as_ref().is_some_and(|copy| copy.entry.digest == resolved.manifest.digest);
            let resolved =
                if is_same { resolved } else { Resolved { status: CacheStatus::Collapsed, age: None, ..resolved } };
            return Ok(UpstreamAnswer::Here(resolved));
        }

        let answer =
            if may_be_cached() { self.head_or_get(&mut request, miss).await } else { self.get(&mut request).await };

        match &answer {
            Ok(UpstreamAnswer::NotHere(_)) if self.is_first_missing_signature().await && request.may_add_entry() => {
                cached.set_entry(TagEntry::missing(view.upstream.epoch));
                request.record(TagOutcome::NotHere { forbidden: false, registry: None });
            }
            // This says nothing about the tag. `RejectionWatch` records it for the repository.
            Ok(UpstreamAnswer::NotHere(miss)) if miss.kind.is_rejection() => {}
            Ok(UpstreamAnswer::NotHere(miss)) => self.record_missing(&mut request, miss.kind == MissKind::Forbidden),
            Err(error) if error.is_loop() || error.source_of_unusable_manifest().is_some() => {}
            Err(error) if error.denial().is_some() => {
                let is_denied = true;
                self.record_missing(&mut request, is_denied);
            }
            _ => {}
        }
        answer
    }

    async fn head_or_get(&self, request: &mut ManifestRequest<'_>, miss: Option<KnownMiss>) -> TagResult {
        let (view, cached) = &self.state.upstreams[self.position];
        let head = match request.head(Known { has_fallback: miss.is_none() && self.has_fallback(), miss }).await {
            Ok(UpstreamAnswer::Here(head)) => head,
            Ok(UpstreamAnswer::NotHere(miss)) => return Ok(UpstreamAnswer::NotHere(miss)),
            Err(error) if self.may_retry_with_get(&error) => return self.get(request).await,
            Err(error) => return Err(error),
        };

        if let Some(digest) = head.digest
            && let Some(copy) = self.copies.load(self.permit, self.state, view, self.confirmed_entry(digest)).await
        {
            let is_same = cached.entry().is_some_and(|entry| entry.digest == digest);
            self.record_digest(request, digest, head.etag, Duration::ZERO);
            let status = if is_same { CacheStatus::Revalidated } else { CacheStatus::KnownDigest };
            return Ok(UpstreamAnswer::Here(self.cache_confirmed(copy, status)));
        }

        self.get(request).await
    }

    pub(super) async fn get(&self, request: &mut ManifestRequest<'_>) -> TagResult {
        let (view, _) = &self.state.upstreams[self.position];
        let answer = request
            .get(|fetched| Some(self.decision(fetched.digest, fetched.etag.clone(), Duration::ZERO)), self.supersedes())
            .await?;
        Ok(answer.map(|manifest| {
            let copy = CachedCopy { view: view.clone(), entry: self.confirmed_entry(manifest.digest), manifest };
            self.cache_confirmed(copy, CacheStatus::Miss)
        }))
    }

    /// Records that the upstream named a cached manifest `age` ago.
    pub(super) fn record_digest(
        &self,
        request: &mut ManifestRequest<'_>,
        digest: Digest,
        etag: Option<String>,
        age: Duration,
    ) {
        if self.supersedes() == Supersedes::Answer || request.may_add_entry() {
            request.record(self.decision(digest, etag, age));
        }
    }

    fn supersedes(&self) -> Supersedes {
        let is_recorded = self.state.upstreams.iter().any(|(_, cached)| cached.is_recorded());
        if is_recorded { Supersedes::Answer } else { Supersedes::Nothing }
    }

    /// Caches in memory a tag that the upstream has just confirmed, without waiting for the write to the metadata.
    fn cache_confirmed(&self, copy: CachedCopy, status: CacheStatus) -> Resolved {
        let (_, cached) = &self.state.upstreams[self.position];
        cached.set_entry(copy.entry.clone());

        // Notes in memory that the registry serves the tag from this upstream. The metadata learns this when the
        // upstream's answer is written to it.
        if !self.permit.registry().is_narrowed {
            cached.set_served(&self.permit.registry().registry);
        }

        self.copies.metadata.failures.forget_tag(&self.key().entry);
        copy.resolved(status, self.copies.clock.now())
    }

    fn confirmed_entry(&self, digest: Digest) -> TagEntry {
        let (view, cached) = &self.state.upstreams[self.position];
        TagEntry::confirmed(cached.entry().as_ref(), digest, view.upstream.epoch, self.copies.clock.now())
    }

    fn decision(&self, digest: Digest, upstream_etag: Option<String>, age: Duration) -> TagOutcome {
        let higher = &self.state.upstreams[..self.position];
        TagOutcome::Names {
            digest,
            upstream_etag,
            registry: (!self.permit.registry().is_narrowed).then_some(self.permit.registry_id()),
            not_here: higher.iter().map(|(view, _)| view.upstream.id).collect(),
            routing: self.permit.routing(),
            age,
            group: self.permit.group(),
        }
    }

    /// Whether "this signature tag does not exist" still has to be written to the metadata. That is done only if the
    /// signed image is cached from this upstream, so that requests for invented digests take no space.
    async fn is_first_missing_signature(&self) -> bool {
        let (view, cached) = &self.state.upstreams[self.position];
        let Some(subject) = self.state.tag.subject() else { return false };
        cached.entry().is_none()
            && !cached.is_missing(view.upstream.epoch)
            && self.copies.manifests.cached(self.permit, view, &subject).await.is_some()
    }

    /// Records that the upstream no longer serves a tag that is cached. `is_denied` means that the upstream denies
    /// access to it.
    fn record_missing(&self, request: &mut ManifestRequest<'_>, is_denied: bool) {
        let (view, cached) = &self.state.upstreams[self.position];
        let now = self.copies.clock.now();
        let Some(mut entry) = cached.entry() else { return };

        // A copy that has already expired is marked too. Otherwise, an admin who later raises the TTL or
        // `stale_if_error` would make the image available again.
        let has_expired = entry.exists() && !is_usable(view, &self.state.tag, &entry, now);
        let has_used_grace = is_settled_by_next_miss(view, &self.state.tag, &entry, now);
        let forbidden = is_denied || has_expired || has_used_grace;
        let is_new_refusal =
            forbidden && entry.upstream_epoch == view.upstream.epoch && entry.answer != TagAnswer::Withdrawn;
        if !is_usable(view, &self.state.tag, &entry, now) && !is_new_refusal {
            return;
        }

        entry.answer = entry.answer_after_miss(now, &view.upstream.settings, forbidden);
        if !is_usable(view, &self.state.tag, &entry, now) {
            info!(
                repository = %self.permit.repository(), tag = %self.state.tag, upstream = %view.label, is_denied,
                "the upstream no longer has a tag; its cached copy is no longer served"
            );
        }

        cached.set_entry(entry);
        request.record(TagOutcome::NotHere { forbidden, registry: None });
    }
}
