//! Decides where a blob comes from, and at which upstream.
//!
//! The order is memory, metadata, a running download, a new download. An (upstream, repository) can use stored bytes or a
//! running download only after its upstream has confirmed that it has the blob.

mod far_ranges;
mod reader;
mod upstream_order;

use std::sync::Arc;

use roadstead_proto::cache::entry::{ContentKind, ObjectKey};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::trace;
use tracing::{debug, warn};

pub use self::far_ranges::FarRanges;
pub use self::reader::BlobReader;
use self::upstream_order::BlobCandidates;
use super::blob_bytes::BlobSource;
use super::blob_target::BlobTarget;
use super::content_access::ContentAccessChecker;
use super::error::FetchError;
use super::in_flight::priority::DownloadPriority;
use super::join_or_start::{JoinedDownload, RunningDownloads, SharedBy};
use super::next_upstream::{NamedBy, ask_in_order};
use super::other_regions::Regions;
use crate::metadata_cache::{AccessibleContent, DigestLookup, MetadataCache};
use crate::stored_objects::StoredObjects;
use roadstead_access::authorization::Permit;
use roadstead_base::config::Timeouts;
use roadstead_base::headers::cache_status::CacheStatus;
use roadstead_base::limits::concurrency::Requesters;
use roadstead_base::metadata::snapshot::UpstreamView;
use roadstead_base::telemetry::steps;
use roadstead_upstream::UpstreamClient;
use roadstead_upstream::error::UpstreamAnswer;
use roadstead_upstream::requests::blob_requests::{POSSIBLE_MANIFEST_MAX_BYTES, probe};
use roadstead_upstream::requests::deadline::Deadline;

/// How often a request looks for another download after a shared one has failed.
const JOIN_ATTEMPTS: usize = 3;

/// Finds and opens the blobs of all registries.
pub struct Blobs {
    pub reader: BlobReader,
    pub far_ranges: Option<FarRanges>,
    pub downloads: Arc<RunningDownloads>,
    pub access: Arc<ContentAccessChecker>,
    pub metadata: Arc<MetadataCache>,
    pub client: Arc<UpstreamClient>,
    pub regions: Arc<Regions>,
    pub objects: Arc<StoredObjects>,
    pub timeouts: Timeouts,
}

fn is_blob(content: &AccessibleContent) -> bool {
    content.access.kind == ContentKind::Blob
}

impl Blobs {
    /// Waits until few enough downloads are running for one that no client has requested.
    pub async fn quiet(&self) {
        self.downloads.quiet().await;
    }

    /// Prepares for the end of the process: prefetches are cancelled, client downloads run to their end.
    pub fn drain(&self) {
        self.downloads.drain();
    }

    /// Ends the downloads that still run after the drain.
    pub fn abort(&self) {
        self.downloads.abort();
    }

    /// Finds a source for the bytes of a digest, other than the objects that could not be read. The first one is replaced. After
    /// a second one the store itself fails, and the source is a download.
    pub async fn find(
        &self,
        permit: &Permit,
        digest: &Digest,
        unreadable: &[ObjectKey],
    ) -> Result<BlobSource, FetchError> {
        let metadata = &self.metadata;
        let repository = permit.repository();
        let in_memory = |view: &Arc<UpstreamView>| {
            BlobSource::stored(&self.objects, view, &metadata.cached(view, repository, digest).filter(is_blob)?)
        };
        if unreadable.is_empty()
            && let Some(source) = permit.registry().upstreams.iter().find_map(in_memory)
        {
            return Ok(source);
        }
        // Without metadata, stored bytes cannot be used, but the blob can still be downloaded.
        let mut looked_up = metadata.look_up(permit.registry(), repository, digest).await.unwrap_or_else(|error| {
            warn!(%error, %digest, "the metadata cannot tell whether a blob is stored: it is downloaded");
            DigestLookup::default()
        });
        looked_up.unreadable = unreadable.last().map(|object| object.token).or(looked_up.unreadable);
        let looked_up = &looked_up;
        let bypasses_store = unreadable.len() > 1;
        let candidates = self.candidates(permit, digest, looked_up);
        if looked_up.unreadable.is_none()
            && let Some((view, content)) = candidates.stored()
            && let Some(source) = BlobSource::stored(&self.objects, view, content)
        {
            return Ok(source);
        }
        trace::step(steps::not_cached);
        if self.objects.has_other_owner() {
            trace::step(steps::other_owner);
        } else if self.objects.is_failing() {
            trace::step(steps::store_fails);
        }
        ask_in_order(NamedBy::Digest, &candidates.in_order(), |_, view| async move {
            let target = candidates.target(view);
            let has_copy = candidates.has_copy(view);
            if !has_copy && let Some(Ok(miss)) = metadata.failures.get(view, &target.request_key()) {
                return Ok(UpstreamAnswer::NotHere(miss));
            }
            let answer = self.open_from(&target, has_copy, bypasses_store, looked_up).await;
            if let Ok(UpstreamAnswer::NotHere(miss)) = &answer {
                debug!(upstream = %view.label, %digest, reason = miss.reason(), "an upstream does not have a blob");
                metadata.failures.insert(view, target.request_key(), Ok(*miss));
            }
            answer
        })
        .await
    }

    fn candidates<'a>(
        &'a self,
        permit: &'a Permit,
        digest: &'a Digest,
        looked_up: &'a DigestLookup,
    ) -> BlobCandidates<'a> {
        BlobCandidates { metadata: &self.metadata, regions: &self.regions, permit, digest, looked_up }
    }

    /// Opens a blob of one upstream: the stored bytes if the upstream confirms access to them, else a download.
    async fn open_from(
        &self,
        target: &BlobTarget,
        has_copy: bool,
        bypasses_store: bool,
        looked_up: &DigestLookup,
    ) -> Result<UpstreamAnswer<BlobSource>, FetchError> {
        let view = &target.view;
        if looked_up.unreadable.is_none() && looked_up.may_share.contains(&view.upstream.id) {
            match self.access.obtain(target, looked_up).await {
                UpstreamAnswer::Here(content) => {
                    if let Some(source) = content.and_then(|content| BlobSource::stored(&self.objects, view, &content))
                    {
                        // Reported as a miss, so as not to reveal that another repository has pulled the blob.
                        return Ok(UpstreamAnswer::Here(BlobSource { status: CacheStatus::Miss, ..source }));
                    }
                }
                UpstreamAnswer::NotHere(not_here) => return Ok(UpstreamAnswer::NotHere(not_here)),
            }
        }
        let mut shared_by = if bypasses_store { SharedBy::Gateway } else { SharedBy::Region };
        for _ in 0..JOIN_ATTEMPTS {
            let joined = self.downloads.join_or_start(
                target,
                DownloadPriority::client(),
                shared_by,
                looked_up.unreadable,
                has_copy,
            )?;
            if shared_by == SharedBy::Repository {
                joined.download.began_at(looked_up.revision);
            }
            match self.access.admit(target, looked_up, &joined.download).await {
                UpstreamAnswer::NotHere(not_here) => return Ok(UpstreamAnswer::NotHere(not_here)),
                UpstreamAnswer::Here(true) => {}
                UpstreamAnswer::Here(false) => {
                    shared_by = SharedBy::Repository;
                    continue;
                }
            }
            let JoinedDownload { download, reader, is_first } = joined;
            // An unbacked spool may have dropped its beginning by now. This client then needs a download of its own.
            let Some(reader) = reader.or_else(|| download.spool().attach()) else { continue };
            match BlobSource::of_download(
                &self.objects,
                target,
                (Arc::clone(&download), reader),
                is_first,
                self.timeouts,
            )
            .await
            {
                // The upstream's answer for another repository does not apply to this one.
                Ok(UpstreamAnswer::NotHere(_)) | Err(_)
                    if !download.target().is_of(view.upstream.id, &target.repository) =>
                {
                    self.downloads.remove(&download);
                }
                Ok(UpstreamAnswer::Here(source)) if bypasses_store && source.object().is_some() => {
                    self.downloads.remove(&download)
                }
                // A prefetch began before this request, and a loop depends on the headers of another client.
                Err(error) if !is_first && (download.priority().began_as_prefetch() || error.is_loop()) => {
                    self.downloads.remove(&download)
                }
                answer => return answer,
            }
        }
        Err(FetchError::Abandoned)
    }

    /// The size that a GET would report: from the cache, by a probe of the upstream, or else from the download that all clients share.
    pub async fn size(&self, permit: &Permit, digest: &Digest) -> Result<(Option<u64>, CacheStatus), FetchError> {
        let registry = permit.registry();
        let repository = permit.repository();
        for view in &registry.upstreams {
            if let Some(content) = self.metadata.cached(view, repository, digest).filter(is_blob) {
                return Ok((Some(content.access.size), CacheStatus::Hit));
            }
        }
        let looked_up = &self.metadata.look_up(registry, repository, digest).await.unwrap_or_default();
        let candidates = self.candidates(permit, digest, looked_up);
        if let Some((_, content)) = candidates.stored() {
            return Ok((Some(content.access.size), CacheStatus::Hit));
        }
        let views = candidates.in_order();
        let size = ask_in_order(NamedBy::Digest, &views, |_, view| async move {
            let target = candidates.target(view);
            let failures = &self.metadata.failures;
            if candidates.has_copy(view) {
                return Ok(UpstreamAnswer::Here(target.size));
            }
            if let Some(Ok(miss)) = failures.get(view, &target.request_key()) {
                return Ok(UpstreamAnswer::NotHere(miss));
            }
            let deadline = Deadline::of(&Requesters::new(permit.requester()), self.timeouts.answer);
            let answer = match probe(&self.client, view, repository, digest, target.size, &deadline).await {
                // Only its body shows whether a small blob that no manifest lists is a manifest itself.
                UpstreamAnswer::Here(size)
                    if size.is_none_or(|size| target.size.is_none() && size <= POSSIBLE_MANIFEST_MAX_BYTES) =>
                {
                    Box::pin(self.open_from(&target, false, false, looked_up)).await?.map(|source| source.size)
                }
                answer => answer,
            };
            if let UpstreamAnswer::NotHere(miss) = answer {
                failures.insert(view, target.request_key(), Ok(miss));
            }
            Ok(answer)
        });
        Ok((size.await?, CacheStatus::Miss))
    }
}
