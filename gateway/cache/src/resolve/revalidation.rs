//! Asks an upstream whether its previous answer for a tag still holds. Nearly every pull does that, so it costs one HEAD
//! request, and no write to the metadata that the pull would have to wait for.
//!
//! Only a new answer needs the lease that orders it among those of other gateways (see `tag_request`). An unchanged image
//! is recorded every few minutes, in the background.

use std::sync::Arc;
use std::time::Duration;

use roadstead_base::headers::cache_status::CacheStatus;
use roadstead_base::memory::ttl_cache::TtlCache;
use roadstead_proto::cache::entry::TagEntry;
use roadstead_proto::image::name::Reference;
use roadstead_proto::limits;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::time::Timestamp;
use roadstead_upstream::error::{MissKind, UpstreamAnswer, UpstreamFault};
use roadstead_upstream::protocol::deadline::Deadline;
use roadstead_upstream::request_kind::Purpose;
use roadstead_upstream::requests::list_requests::{self, LastReferrers};
use roadstead_upstream::requests::manifest_requests::{self, Known, KnownMiss, ManifestHead};
use tokio_util::task::TaskTracker;

use super::freshness::{
    CachedCopies, absence, is_settled_by_next_miss, predates_end_of_hold, recording_interval, shares_confirmations,
};
use super::tag_request::{TagRequest, TagResult};
use crate::fetch::error::upstream_fault;
use crate::metadata_cache::RequestKey;

/// A tag that no upstream has is requested by GET this often, because some proxies look for new content only then.
const MISSING_TAG_FETCHED_EVERY: Duration = Duration::from_mins(1);
/// The pause after an attempt to record an unchanged tag, in case it has failed.
const RECORDING_TRIED_EVERY: Duration = Duration::from_secs(30);

pub(super) enum Revalidation {
    /// The upstream has repeated its answer, or has failed.
    Unchanged(TagResult),
    /// The tag names a manifest that is not cached.
    NewImage,
    /// The upstream has just said that it no longer has the tag, and has confirmed that with a GET.
    Deleted(KnownMiss),
    /// There is no previous answer, or the new one has to be recorded.
    Unknown,
}

enum Previous {
    Image(TagEntry),
    Miss(KnownMiss),
}

pub(super) struct Revalidator {
    /// The missing tags that were recently requested by GET.
    fetched_misses: TtlCache<RequestKey, ()>,
    recordings: TtlCache<RequestKey, ()>,
    /// How long a recording may wait for its lease.
    timeout: Duration,
    tasks: TaskTracker,
}

impl Revalidator {
    pub(super) fn new(copies: &CachedCopies, timeout: Duration, tasks: TaskTracker) -> Self {
        let cache = || TtlCache::new(limits::NEGATIVE_ANSWERS_MAX, Arc::clone(&copies.clock));
        Self { fetched_misses: cache(), recordings: cache(), timeout, tasks }
    }

    pub(super) async fn revalidate(&self, request: TagRequest<'_>, deadline: &Deadline) -> Revalidation {
        let Some(previous) = self.previous_answer(request) else { return Revalidation::Unknown };
        let (view, _) = &request.state.upstreams[request.position];

        match (send(request, &previous, deadline).await, previous) {
            (Ok(UpstreamAnswer::Here(head)), Previous::Image(entry)) if head.digest == Some(entry.digest) => {
                self.confirm(request, entry, head.etag).await
            }
            (Ok(UpstreamAnswer::Here(ManifestHead { digest: Some(digest), .. })), _)
                if request.copies.manifests.cached(request.permit, view, &digest).await.is_none() =>
            {
                Revalidation::NewImage
            }
            (Ok(UpstreamAnswer::NotHere(miss)), Previous::Miss(known)) if miss.kind == known.kind => {
                Revalidation::Unchanged(Ok(UpstreamAnswer::NotHere(miss)))
            }
            (Ok(UpstreamAnswer::NotHere(miss)), _) if miss.kind.is_rejection() => {
                Revalidation::Unchanged(Ok(UpstreamAnswer::NotHere(miss)))
            }
            (Ok(UpstreamAnswer::NotHere(miss)), _) if miss.kind == MissKind::NotFound => {
                Revalidation::Deleted(KnownMiss { kind: miss.kind, needs_new_token: false })
            }
            (Ok(_), _) => Revalidation::Unknown,
            (Err(fault), _) => match upstream_fault(view, fault) {
                error if error.denial().is_some() || request.may_retry_with_get(&error) => Revalidation::Unknown,
                error => Revalidation::Unchanged(Err(error)),
            },
        }
    }

    /// The upstream's previous answer, if repeating it would not have to be recorded at once.
    fn previous_answer(&self, request: TagRequest<'_>) -> Option<Previous> {
        let TagRequest { copies, permit, state, position, is_forced } = request;
        let (view, cached) = &state.upstreams[position];
        let (tag, now) = (&state.tag, copies.clock.now());
        if is_forced {
            return None;
        }

        let last_kind = copies.metadata.failures.last_miss(view, &request.key()).map(|miss| miss.kind);
        let kind = last_kind.unwrap_or(MissKind::NotFound);
        let answers = cached.get(permit.registry_id());
        // The pull succeeds without this upstream, so a permission that was just granted can wait for the next token.
        let is_dispensable = tag.subject().is_some() || absence(permit, view, &answers).is_some();
        let miss = Previous::Miss(KnownMiss { kind, needs_new_token: kind != MissKind::NotFound && !is_dispensable });

        match answers.entry.filter(|entry| entry.upstream_epoch == view.upstream.epoch) {
            Some(entry) if is_settled_by_next_miss(view, tag, &entry, now) => None,
            Some(entry) if !entry.exists() || kind.is_rejection() => Some(miss),
            Some(entry) => {
                let awaits_confirmation = predates_end_of_hold(permit, view, cached.shared_at()?);
                let is_shared = awaits_confirmation || shares_confirmations(view, tag) || tag.is_referrers();
                (!is_shared).then_some(Previous::Image(entry))
            }
            None if tag.subject().is_some() => cached.is_missing(view.upstream.epoch).then_some(miss),
            None if is_dispensable => Some(miss),
            None if self.fetched_misses.get(&request.key()).is_some() => last_kind.and(Some(miss)),
            None => {
                self.fetched_misses.insert(request.key(), (), MISSING_TAG_FETCHED_EVERY);
                None
            }
        }
    }

    async fn confirm(&self, request: TagRequest<'_>, entry: TagEntry, etag: Option<String>) -> Revalidation {
        let TagRequest { copies, permit, state, position, .. } = request;
        let (view, cached) = &state.upstreams[position];
        let now = copies.clock.now();

        let Some(copy) = copies.load(permit, state, view, TagEntry { checked_at: now, ..entry }).await else {
            return Revalidation::NewImage;
        };
        if !cached.reconfirm(&copy.entry, now) {
            return Revalidation::Unknown;
        }
        copies.metadata.failures.forget_tag(&request.key().entry);

        if is_recording_due(request) && self.recordings.get(&request.key()).is_none() {
            self.recordings.insert(
                request.key(),
                (),
                RECORDING_TRIED_EVERY.min(recording_interval(&view.upstream.settings)),
            );
            let (copies, permit, state) = (Arc::clone(copies), permit.clone(), Arc::clone(state));
            let (confirmed, deadline) = (copy.entry.clone(), Deadline::of_one(permit.requester(), self.timeout));
            self.tasks.spawn(async move {
                let request =
                    TagRequest { copies: &copies, permit: &permit, state: &state, position, is_forced: false };
                record(request, confirmed, etag, &deadline).await
            });
        }
        Revalidation::Unchanged(Ok(UpstreamAnswer::Here(copy.resolved(CacheStatus::Revalidated, now))))
    }
}

/// Asks for the digest of the tag, with a HEAD request wherever that tells it.
async fn send(
    request: TagRequest<'_>,
    previous: &Previous,
    deadline: &Deadline,
) -> Result<UpstreamAnswer<ManifestHead>, UpstreamFault> {
    let TagRequest { copies, permit, state, position, .. } = request;
    let (client, repository) = (&copies.client, permit.repository());
    let (view, _) = &state.upstreams[position];

    if state.tag.is_referrers()
        && let Some(subject) = state.tag.subject()
    {
        let list = list_requests::referrers(client, view, repository, &subject, LastReferrers::Missing, deadline);
        return Ok(Box::pin(list).await?.map(|list| ManifestHead { digest: Some(list.digest), etag: None }));
    }

    let miss = match previous {
        Previous::Image(_) => None,
        Previous::Miss(miss) => Some(*miss),
    };
    let reference = Reference::Tag(state.tag.clone());
    let known = Known { has_fallback: request.has_fallback(), miss };
    match manifest_requests::head_again(client, view, repository, &reference, known, deadline).await? {
        // The upstream does not support HEAD, or does not name the digest.
        UpstreamAnswer::Here(head) if head.digest.is_none() && miss.is_none() => {
            let fetched = manifest_requests::get(client, view, repository, &reference, Purpose::Pull, deadline);
            Ok(Box::pin(fetched)
                .await?
                .map(|fetched| ManifestHead { digest: Some(fetched.digest), etag: fetched.etag }))
        }
        answer => Ok(answer),
    }
}

fn is_recording_due(request: TagRequest<'_>) -> bool {
    let (view, cached) = &request.state.upstreams[request.position];
    let age = request.copies.clock.now().age_of(cached.shared_at().unwrap_or(Timestamp(0)));
    age.is_none_or(|age| age >= recording_interval(&view.upstream.settings))
}

/// Records that the upstream has confirmed an image, unless another gateway has done so or has seen the tag change.
async fn record(request: TagRequest<'_>, confirmed: TagEntry, etag: Option<String>, deadline: &Deadline) -> Option<()> {
    let TagRequest { copies, permit, state, position, .. } = request;
    let upstream @ (view, cached) = &state.upstreams[position];
    let is_still_due = async |consistency| {
        let read = copies.metadata.read_tag(upstream, permit.repository(), &state.tag, consistency).await;
        read.is_ok() && is_recording_due(request)
    };
    if !is_still_due(Consistency::Local).await {
        return None;
    }

    let mut lease = copies.manifests.request(permit, view, Reference::Tag(state.tag.clone()), deadline).await.ok()?;
    if !lease.is_coordinated() || !is_still_due(Consistency::Linearizable).await {
        return None;
    }

    let TagEntry { digest, upstream_epoch, checked_at, .. } = confirmed;
    let current = cached.entry().filter(|entry| entry.digest == digest && entry.exists())?;
    cached.set_entry(TagEntry::confirmed(Some(&current), digest, upstream_epoch, checked_at));
    request.record_digest(&mut lease, digest, etag, copies.clock.now().since(checked_at));
    Some(())
}
