//! Asks an upstream whether its previous answer for a tag still holds. Nearly every pull does that, so it costs one HEAD
//! request, and no write to the metadata that the pull would have to wait for.
//!
//! Only a new answer needs the lease that orders it among those of other gateways (see `tag_request`). An unchanged image
//! is recorded every few minutes, in the background.

use std::sync::Arc;
use std::time::Duration;

use roadstead_base::headers::cache_status::CacheStatus;
use roadstead_base::limits::concurrency::ClientKey;
use roadstead_base::memory::bounded_cache::Cache;
use roadstead_base::memory::ttl_cache::TtlCache;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::cache::entry::{TagAnswer, TagEntry};
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::configuration::upstream::OnNotFound;
use roadstead_proto::day::Day;
use roadstead_proto::image::name::Reference;
use roadstead_proto::limits;
use roadstead_proto::metadata::MetaStoreExt as _;
use roadstead_proto::metadata::query::{Consistency, StoredTagsQuery};
use roadstead_proto::time::Timestamp;
use roadstead_upstream::error::{MissKind, UpstreamAnswer, UpstreamFault};
use roadstead_upstream::protocol::deadline::Deadline;
use roadstead_upstream::request_kind::Purpose;
use roadstead_upstream::requests::list_requests::{self, LastReferrers};
use roadstead_upstream::requests::manifest_requests::{self, Known, KnownMiss, ManifestHead};
use tokio_util::task::TaskTracker;

use super::freshness::{predates_end_of_hold, recording_interval, shares_confirmations};
use super::tag_request::{Found, TagRequest, TagRequests, TagResult};
use crate::fetch::error::upstream_fault;
use crate::fetch::manifests::Manifests;
use crate::metadata_cache::RequestKey;

/// How soon a costly step is repeated for a tag: recording it, in case that has failed, or asking for a missing one by GET,
/// because some proxies look for new content only then.
const REPEATED_EVERY: Duration = Duration::from_mins(1);
/// A tag is gone for good if the upstream still says so after this time, in which it has served other tags.
const DELETION_SETTLED_AFTER: Duration = Duration::from_hours(1);

#[expect(clippy::large_enum_variant, reason = "the large variant is the usual one")]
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
    Image,
    Miss(KnownMiss),
}

pub(super) struct Revalidator {
    /// The tags for which a costly step has recently been taken.
    recent: TtlCache<RequestKey, ()>,
    /// When each upstream last served any tag.
    served_at: Cache<UpstreamId, Timestamp>,
    /// How long work in the background may take.
    timeout: Duration,
    tasks: TaskTracker,
}

impl Revalidator {
    pub(super) fn new(clock: Arc<dyn Clock>, timeout: Duration, tasks: TaskTracker) -> Self {
        let recent = TtlCache::new(limits::NEGATIVE_ANSWERS_MAX, clock);
        Self { recent, served_at: Cache::new(limits::SOURCES_IN_MEMORY), timeout, tasks }
    }

    pub(super) fn note_served(&self, view: &UpstreamView, now: Timestamp) {
        self.served_at.insert(view.upstream.id, now);
    }

    /// Returns true at most once in [`REPEATED_EVERY`] for a tag.
    fn is_due(&self, request: &TagRequest) -> bool {
        let is_due = self.recent.get(&request.key()).is_none();
        if is_due {
            let pause = REPEATED_EVERY.min(recording_interval(&request.view.upstream.settings));
            self.recent.insert(request.key(), (), pause);
        }
        is_due
    }
}

impl TagRequests {
    pub(super) async fn revalidate(self: &Arc<Self>, request: &TagRequest, deadline: &Deadline) -> Revalidation {
        let Some(previous) = self.previous_answer(request) else { return Revalidation::Unknown };
        let asked_at = self.manifests.clock.now();

        let head = self.head(request, &previous, deadline).await;
        match &head {
            Ok(UpstreamAnswer::Here(head)) if head.digest.is_some() => request.note_named(head.digest),
            Ok(UpstreamAnswer::NotHere(miss)) if !miss.kind.is_rejection() => request.note_named(None),
            _ => {}
        }

        match (head, previous) {
            // Another request may have stored this very answer in the meantime.
            (Ok(UpstreamAnswer::Here(head)), Previous::Image)
                if let Some(entry) = request.cached.entry().filter(TagEntry::exists)
                    && head.digest == Some(entry.digest) =>
            {
                self.confirm(request, TagEntry { checked_at: asked_at, ..entry }, head.etag).await
            }
            (Ok(UpstreamAnswer::Here(ManifestHead { digest: Some(digest), .. })), _)
                if self.cached_manifest(request, digest).await.is_none() =>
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
            (Err(fault), _) => match upstream_fault(&request.view, fault) {
                error if error.denial().is_some() || request.may_retry_with_get(&error) => Revalidation::Unknown,
                error => Revalidation::Unchanged(Err(error)),
            },
        }
    }

    /// The upstream's previous answer, if repeating it would not have to be recorded at once.
    fn previous_answer(&self, request: &TagRequest) -> Option<Previous> {
        let TagRequest { permit, view, tag, cached, .. } = request;
        if request.is_forced {
            return None;
        }

        let last_kind = self.manifests.metadata.failures.last_miss(view, &request.key()).map(|miss| miss.kind);
        let kind = last_kind.unwrap_or(MissKind::NotFound);
        // The pull succeeds without this upstream, so a permission that was just granted can wait for the next token.
        let is_dispensable = tag.subject().is_some() || request.is_dispensable;
        let miss = Previous::Miss(KnownMiss { kind, needs_new_token: kind != MissKind::NotFound && !is_dispensable });

        match cached.entry().filter(|entry| entry.upstream_epoch == view.upstream.epoch) {
            Some(_) if self.unsettled_since(request).is_some() && self.revalidator.is_due(request) => None,
            Some(entry) if !entry.exists() || kind.is_rejection() => Some(miss),
            Some(_) => {
                let awaits_confirmation = predates_end_of_hold(permit, view, cached.shared_at()?);
                let is_shared = awaits_confirmation || shares_confirmations(view, tag) || tag.is_referrers();
                (!is_shared).then_some(Previous::Image)
            }
            None if tag.subject().is_some() => cached.is_missing(view.upstream.epoch).then_some(miss),
            None if is_dispensable => Some(miss),
            None if self.revalidator.is_due(request) => None,
            None => last_kind.and(Some(miss)),
        }
    }

    /// When the tag was found deleted, if its image is still kept for outages and another "not found" may end that.
    fn unsettled_since(&self, TagRequest { view, tag, cached, .. }: &TagRequest) -> Option<Timestamp> {
        let TagAnswer::Gone { since } = cached.entry()?.answer else { return None };
        let is_kept = view.upstream.settings.on_not_found == OnNotFound::Gone && tag.subject().is_none();
        (is_kept && self.manifests.clock.now().since(since) >= DELETION_SETTLED_AFTER).then_some(since)
    }

    /// Whether the upstream's repeated "not found" is final. A registry that has lost everything says the same, so it is
    /// believed only after a day, unless the upstream has served other tags meanwhile.
    pub(super) async fn is_settled(&self, request: &TagRequest) -> bool {
        let Some(since) = self.unsettled_since(request) else { return false };
        let (Manifests { metadata, clock, .. }, upstream) = (&*self.manifests, request.view.upstream.id);
        if clock.now().since(since) >= limits::TAG_GRACE || self.revalidator.served_at.get(&upstream) > Some(since) {
            return true;
        }

        let query = StoredTagsQuery { upstream, repository: request.permit.repository().clone() };
        let others = metadata.meta.query(&query, Consistency::Local).await.unwrap_or_default();
        others.iter().any(|other| other.entry.exists() && other.entry.checked_at > since)
    }

    /// Asks for the digest of the tag, with a HEAD request wherever that tells it.
    async fn head(
        &self,
        request: &TagRequest,
        previous: &Previous,
        deadline: &Deadline,
    ) -> Result<UpstreamAnswer<ManifestHead>, UpstreamFault> {
        let TagRequest { permit, view, tag, has_fallback, .. } = request;
        let (client, repository) = (&self.manifests.client, permit.repository());

        if tag.is_referrers()
            && let Some(subject) = tag.subject()
        {
            let list = list_requests::referrers(client, view, repository, &subject, LastReferrers::Missing, deadline);
            return Ok(Box::pin(list).await?.map(|list| ManifestHead { digest: Some(list.digest), etag: None }));
        }

        let miss = match previous {
            Previous::Image => None,
            Previous::Miss(miss) => Some(*miss),
        };
        let reference = Reference::Tag(tag.clone());
        let known = Known { has_fallback: *has_fallback, miss };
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

    async fn confirm(self: &Arc<Self>, request: &TagRequest, entry: TagEntry, etag: Option<String>) -> Revalidation {
        let Some(manifest) = self.cached_manifest(request, entry.digest).await else { return Revalidation::NewImage };
        if !request.cached.reconfirm(&entry) {
            return Revalidation::Unknown;
        }

        if self.is_recording_due(request) && self.revalidator.is_due(request) {
            let (requests, request, entry) = (Arc::clone(self), request.clone(), entry.clone());
            self.revalidator.tasks.spawn(async move { requests.record(&request, entry, etag).await });
        }
        Revalidation::Unchanged(Ok(UpstreamAnswer::Here(Found { entry, manifest, status: CacheStatus::Revalidated })))
    }

    fn is_recording_due(&self, request: &TagRequest) -> bool {
        let age = self.manifests.clock.now().age_of(request.cached.shared_at().unwrap_or_default());
        age.is_none_or(|age| age >= recording_interval(&request.view.upstream.settings))
    }

    /// Records that the upstream has confirmed an image, unless another gateway has done so or has seen the tag change.
    async fn record(&self, request: &TagRequest, confirmed: TagEntry, etag: Option<String>) -> Option<()> {
        let TagRequest { permit, view, cached, .. } = request;
        let entry = request.key().entry;
        let is_still_due = async |consistency| {
            let read = self.manifests.metadata.read_entry(&entry, cached, consistency).await;
            read.is_ok() && self.is_recording_due(request)
        };
        if !is_still_due(Consistency::Local).await {
            return None;
        }

        let deadline = Deadline::of_one(permit.requester(), self.revalidator.timeout);
        let mut turn = self.manifests.request(permit, view, entry.reference.clone(), &deadline).await.ok()?;
        if !turn.is_coordinated() || !is_still_due(Consistency::Linearizable).await {
            return None;
        }

        let TagEntry { digest, upstream_epoch, checked_at, .. } = confirmed;
        let current = cached.entry().filter(|entry| entry.digest == digest && entry.exists())?;
        self.show_use(request);
        cached.set_entry(TagEntry::confirmed(Some(&current), digest, upstream_epoch, checked_at));
        request.record_digest(&mut turn, digest, etag, self.manifests.clock.now().since(checked_at));
        Some(())
    }

    /// Sends a GET in the background before a tag's first confirmation of the day is recorded. Harbor counts only a GET as a
    /// use, and deletes images that seem unused. Docker Hub and registries that report a limit would count it as a pull.
    pub(super) fn show_use(&self, TagRequest { permit, view, tag, cached, .. }: &TagRequest) {
        let Manifests { client, clock, .. } = &*self.manifests;
        let settings = &view.upstream.settings;
        let is_hub = settings.url.namespace().is_some_and(|host| host.is_docker_hub())
            || (view.is_hub() && settings.stands_for.is_none());
        let is_first = cached.shared_at().is_some_and(|at| Day::of(at) < Day::of(clock.now()));
        if !is_first || is_hub || tag.subject().is_some() || client.rate_budget(view).is_some() {
            return;
        }

        let permit = permit.clone().for_client(ClientKey::Background, None);
        let deadline = Deadline::of_one(permit.requester(), self.revalidator.timeout);
        let (client, view, reference) = (Arc::clone(client), Arc::clone(view), Reference::Tag(tag.clone()));
        self.revalidator.tasks.spawn(async move {
            drop(
                manifest_requests::get(&client, &view, permit.repository(), &reference, Purpose::Probe, &deadline)
                    .await,
            );
        });
    }
}
