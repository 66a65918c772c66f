//! Asks one upstream for a tag, with the cheapest request that gives a correct answer. Gateways coordinate, so that
//! only one of them asks an upstream for a given tag at a time.
//!
//! Coordinating takes two writes to the metadata, and the pull waits for the first. With a short TTL, that would be two
//! writes per second for every tag in use. Each gateway then first asks on its own whether the answer is still the
//! same. Only a new answer needs the lease, which orders it among those of the other gateways.

use std::time::Duration;

use roadstead_access::authorization::Permit;
use roadstead_base::headers::cache_status::CacheStatus;
use roadstead_proto::cache::entry::TagEntry;
use roadstead_proto::cache::lease::TagOutcome;
use roadstead_proto::configuration::upstream::UpstreamSettings;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::Reference;
use roadstead_proto::limits;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::time::Timestamp;
use roadstead_upstream::error::{MissKind, UpstreamAnswer, UpstreamFault};
use roadstead_upstream::health::source::Circuit;
use roadstead_upstream::protocol::deadline::Deadline;
use roadstead_upstream::requests::manifest_requests;
use tracing::info;

use super::freshness::{CachedCopies, CachedCopy, TagState, is_usable, predates_end_of_hold};
use super::result::Resolved;
use crate::fetch::error::{FetchError, upstream_fault};
use crate::fetch::manifests::ManifestRequest;
use crate::fetch::record::Supersedes;
use crate::metadata_cache::RequestKey;

/// With a short TTL, an unchanged answer is written to the metadata this often.
const UNCHANGED_RECORDED_EVERY: Duration = Duration::from_mins(5);

pub(super) type TagResult = Result<UpstreamAnswer<Resolved>, FetchError>;

#[derive(Clone, Copy)]
pub(super) struct TagRequest<'a> {
    pub(super) copies: &'a CachedCopies,
    pub(super) permit: &'a Permit,
    pub(super) state: &'a TagState,
    /// The index in `state.upstreams` of the upstream to ask.
    pub(super) position: usize,
    /// A cached entry is used only if the upstream confirmed it after this time, even if it is still fresh.
    pub(super) newer_than: Option<Timestamp>,
}

impl TagRequest<'_> {
    fn key(&self) -> RequestKey {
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
        let entry = cached.entry().filter(|entry| Some(entry.checked_at) > self.newer_than)?;

        // Do not use this upstream's copy if a higher-priority upstream, which is failing now, has confirmed the tag
        // more recently. The image of that upstream may be newer.
        let mut higher = self.state.upstreams[..self.position].iter().filter_map(|(_, higher)| higher.entry());
        if higher.any(|higher| higher.checked_at > entry.checked_at) {
            return None;
        }

        let status = self.copies.fresh_status(self.permit, view, &self.state.tag, &entry, now)?;
        let copy = self.copies.load(self.permit, self.state, view, entry).await?;
        Some(copy.resolved(status, now))
    }

    /// Asks the upstream, unless its answer is cached.
    pub(super) async fn ask(&self, deadline: &Deadline) -> TagResult {
        if let Some(answer) = self.cached_answer().await {
            return answer;
        }

        // The HTTP requests to the upstream enforce `deadline` themselves. This slightly longer timeout also covers
        // waiting for another gateway, the metadata or the store.
        let answer = deadline.with_margin().limit(self.send(deadline)).await.unwrap_or(Err(FetchError::Elsewhere));

        let failures = &self.copies.metadata.failures;
        let (view, _) = &self.state.upstreams[self.position];
        match &answer {
            Ok(UpstreamAnswer::NotHere(miss)) => failures.insert(view, self.key(), Ok(miss.clone())),
            Err(FetchError::Upstream { fault, .. }) if fault.applies_to_others() => {
                failures.insert(view, self.key(), Err(fault.clone()));
            }
            _ => {}
        }
        answer
    }

    /// Whether the upstream has a short TTL, and its previous answer need not be recorded again if it is unchanged.
    fn may_ask_alone(&self) -> bool {
        let (view, cached) = &self.state.upstreams[self.position];
        let Some(interval) = recording_interval(&view.upstream.settings) else { return false };
        // A list of referrers cannot be requested by HEAD.
        if self.state.tag.is_referrers() {
            return false;
        }

        match cached.shared_at() {
            Some(shared_at) if predates_end_of_hold(self.permit, view, shared_at) => false,
            Some(shared_at) => self.copies.clock.now().age_of(shared_at).is_some_and(|age| age < interval),
            None => self.copies.metadata.failures.last_miss(view, &self.key()).is_some(),
        }
    }

    /// Sends a HEAD request without the lease, and writes nothing to the metadata. `None` if the answer may be new, so
    /// that the upstream has to be asked again under the lease.
    async fn ask_alone(&self, deadline: &Deadline) -> Option<TagResult> {
        let Self { copies, permit, state, position, .. } = *self;
        let (view, cached) = &state.upstreams[position];
        let reference = Reference::Tag(state.tag.clone());
        let answer = manifest_requests::head(&copies.client, view, permit.repository(), &reference, deadline).await;

        let served = cached.entry().filter(|entry| entry.gone_since.is_none());
        match answer.map_err(|fault| upstream_fault(view, fault)) {
            Ok(UpstreamAnswer::Here(head)) => {
                let entry = served?;
                if head.digest != Some(entry.digest) || entry.upstream_epoch != view.upstream.epoch {
                    return None;
                }

                let now = copies.clock.now();
                let copy = copies.load(permit, state, view, TagEntry { checked_at: now, ..entry }).await?;
                if !cached.reconfirm(&copy.entry, now) {
                    return None;
                }
                copies.metadata.failures.forget_tag(&self.key().entry);
                Some(Ok(UpstreamAnswer::Here(copy.resolved(CacheStatus::Revalidated, now))))
            }
            Ok(UpstreamAnswer::NotHere(miss)) => {
                let last_miss = copies.metadata.failures.last_miss(view, &self.key());
                let is_unchanged = served.is_none() && last_miss.is_some_and(|last| last.kind == miss.kind);
                is_unchanged.then_some(Ok(UpstreamAnswer::NotHere(miss)))
            }
            // A denial has to be recorded.
            Err(error) if error.denial().is_some() || self.may_retry_with_get(&error) => None,
            Err(error) => Some(Err(error)),
        }
    }

    /// Some upstreams do not support HEAD. Without a cached copy, a HEAD was only meant to avoid a GET.
    fn may_retry_with_get(&self, error: &FetchError) -> bool {
        self.state.copy.is_none() && error.is_fault() && !error.is_temporary()
    }

    async fn send(&self, deadline: &Deadline) -> TagResult {
        if self.may_ask_alone()
            && let Some(answer) = Box::pin(self.ask_alone(deadline)).await
        {
            return answer;
        }

        let Self { copies: CachedCopies { metadata, manifests, .. }, permit, state, position, .. } = *self;
        let upstream @ (view, cached) = &state.upstreams[position];
        let mut request = manifests.request(permit, view, Reference::Tag(state.tag.clone()), deadline).await?;

        // Read the tag from the metadata again before asking the upstream, because another gateway may just have
        // refreshed it.
        if request.is_coordinated()
            && metadata.read_tag(upstream, permit.repository(), &state.tag, Consistency::Linearizable).await.is_ok()
            && let Some(resolved) = self.fresh_copy().await
        {
            return Ok(UpstreamAnswer::Here(Resolved { status: CacheStatus::Collapsed, age: None, ..resolved }));
        }

        // Registries count GETs of manifests against their rate limits, so a HEAD is sent first if it may avoid the
        // GET. It may do so if the tag has a cached copy, or if the tag could point to another cached manifest of the
        // repository. That chance is not taken after a rate limit, because the HEAD could use up the one request that
        // the limit allows.
        let may_be_cached = metadata.has_manifests(view, permit.repository())
            && state.tag.subject().is_none()
            && self.copies.client.is_available(view, Circuit::Manifests, permit.repository());
        let answer = if state.copy.is_some() || may_be_cached {
            self.head_or_get(&mut request).await
        } else {
            self.get(&mut request).await
        };

        match &answer {
            Ok(UpstreamAnswer::NotHere(_)) if self.is_first_missing_signature().await && request.may_add_entry() => {
                cached.set_entry(TagEntry::missing(view.upstream.epoch));
                request.record(TagOutcome::NotHere { forbidden: false, registry: None });
            }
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

    async fn head_or_get(&self, request: &mut ManifestRequest<'_>) -> TagResult {
        let (view, cached) = &self.state.upstreams[self.position];
        let head = match request.head().await {
            Ok(UpstreamAnswer::Here(head)) => head,
            Ok(UpstreamAnswer::NotHere(miss)) => return Ok(UpstreamAnswer::NotHere(miss)),
            Err(error) if self.may_retry_with_get(&error) => return self.get(request).await,
            Err(error) => return Err(error),
        };

        if let Some(digest) = head.digest
            && let Some(copy) = self.copies.load(self.permit, self.state, view, self.confirmed_entry(digest)).await
        {
            let is_same = cached.entry().is_some_and(|entry| entry.digest == digest);
            if self.supersedes() == Supersedes::Answer || request.may_add_entry() {
                request.record(self.decision(digest, head.etag));
            }
            let status = if is_same { CacheStatus::Revalidated } else { CacheStatus::KnownDigest };
            return Ok(UpstreamAnswer::Here(self.cache_confirmed(copy, status)));
        }

        self.get(request).await
    }

    pub(super) async fn get(&self, request: &mut ManifestRequest<'_>) -> TagResult {
        let (view, _) = &self.state.upstreams[self.position];
        let answer =
            request.get(|fetched| Some(self.decision(fetched.digest, fetched.etag.clone())), self.supersedes()).await?;
        Ok(answer.map(|manifest| {
            let copy = CachedCopy { view: view.clone(), entry: self.confirmed_entry(manifest.digest), manifest };
            self.cache_confirmed(copy, CacheStatus::Miss)
        }))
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

    fn decision(&self, digest: Digest, upstream_etag: Option<String>) -> TagOutcome {
        let higher = &self.state.upstreams[..self.position];
        TagOutcome::Names {
            digest,
            upstream_etag,
            registry: (!self.permit.registry().is_narrowed).then_some(self.permit.registry_id()),
            not_here: higher.iter().map(|(view, _)| view.upstream.id).collect(),
            routing: self.permit.routing(),
            age: Duration::ZERO,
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
        let has_expired = entry.gone_since.is_none() && !is_usable(view, &self.state.tag, &entry, now);
        let forbidden = is_denied || has_expired;
        let is_new_refusal =
            forbidden && entry.upstream_epoch == view.upstream.epoch && entry.gone_since != Some(Timestamp(0));
        if !is_usable(view, &self.state.tag, &entry, now) && !is_new_refusal {
            return;
        }

        entry.gone_since = Some(entry.start_of_grace(now, view.upstream.settings.ttl, forbidden));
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

/// How often an unchanged answer is written to the metadata. `None` if the TTL is not short, so that every answer is.
///
/// Other gateways count `stale_if_error` from the recorded time, so the interval takes at most a tenth of that.
fn recording_interval(settings: &UpstreamSettings) -> Option<Duration> {
    if settings.ttl.is_zero() || settings.ttl > limits::SHORT_TAG_TTL_MAX {
        return None;
    }
    if settings.stale_if_error.is_zero() {
        return Some(UNCHANGED_RECORDED_EVERY);
    }
    Some(UNCHANGED_RECORDED_EVERY.min(settings.stale_if_error / 10))
}
