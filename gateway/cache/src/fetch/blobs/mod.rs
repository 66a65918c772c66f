//! Decides where a blob is read from, and through which upstream.
//!
//! It looks for a stored copy, first in this gateway's memory and then in the metadata store. Otherwise it joins a
//! running download or starts one. A repository can use stored bytes or a running download only after its upstream has
//! confirmed that it has the blob.

mod far_ranges;
mod reader;
mod redirect_wait;
mod upstream_order;

use std::sync::Arc;

use roadstead_proto::cache::entry::{ContentKind, ObjectKey};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::trace;
use tracing::{debug, warn};

pub use self::far_ranges::FarRanges;
pub use self::reader::BlobReader;
pub(super) use self::reader::{BucketUse, ReadFailure};
use self::upstream_order::BlobCandidates;
use super::blob_bytes::BlobSource;
use super::blob_target::BlobTarget;
use super::content_access::{ContentAccessChecker, ReuseDecision};
use super::downloads::{JoinedDownload, RunningDownloads, SharedBy};
use super::error::FetchError;
use super::in_flight::Download;
use super::in_flight::priority::DownloadPriority;
use super::other_regions::Regions;
use super::spool::SpoolReader;
use crate::fetch::fallthrough::{Wanted, ask_in_order};
use crate::metadata_cache::{AccessibleContent, DigestLookup, MetadataCache};
use crate::metrics::CacheMetrics;
use crate::stored_objects::StoredObjects;
use roadstead_access::authorization::Permit;
use roadstead_base::config::Timeouts;
use roadstead_base::headers::cache_status::CacheStatus;
use roadstead_base::telemetry::steps;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_upstream::UpstreamClient;
use roadstead_upstream::error::{UpstreamAnswer, UpstreamMiss};
use roadstead_upstream::health::account::Circuit;
use roadstead_upstream::protocol::deadline::Deadline;
use roadstead_upstream::requests::blob_requests::{POSSIBLE_MANIFEST_MAX_BYTES, probe};

/// If a request has joined a download and that fails, the request joins or starts another one. This is the maximum
/// number of downloads per request.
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
    pub metrics: CacheMetrics,
}

/// The result of attaching a request to a download.
enum Attachment {
    Answered(Result<UpstreamAnswer<BlobSource>, FetchError>),
    /// The request's own repository does not have the blob.
    NotHere(UpstreamMiss),
    /// The request's repository needs its own download.
    MustDownload,
    /// The download is buffered only in memory, and has discarded its first bytes.
    TooLate,
}

fn is_blob(content: &AccessibleContent) -> bool {
    content.access.kind == ContentKind::Blob
}

impl Blobs {
    /// Finds a stored object or a download that provides the blob `digest`. `unreadable` lists the stored objects that
    /// this request has already failed to read. After one failure, the blob is downloaded again to replace the object.
    /// After two, the object store is assumed to be failing, and the blob is downloaded without being stored.
    pub async fn find(
        &self,
        permit: &Permit,
        digest: &Digest,
        unreadable: &[ObjectKey],
    ) -> Result<BlobSource, FetchError> {
        let shared_by = if unreadable.len() > 1 { SharedBy::Gateway } else { SharedBy::Region };
        self.find_other_than(permit, digest, unreadable.last(), shared_by).await
    }

    /// Downloads a blob whose stored `object` is intact, but arrives too slowly. The download is not stored, because a
    /// new object would be as slow, and would displace the old one from the caches of other gateways.
    pub(super) async fn bypass(&self, permit: &Permit, object: &ObjectKey) -> Result<BlobSource, FetchError> {
        self.find_other_than(permit, &object.digest, Some(object), SharedBy::Gateway).await
    }

    async fn find_other_than(
        &self,
        permit: &Permit,
        digest: &Digest,
        unreadable: Option<&ObjectKey>,
        shared_by: SharedBy,
    ) -> Result<BlobSource, FetchError> {
        let metadata = &self.metadata;
        let repository = permit.repository();
        let in_memory = |view: &Arc<UpstreamView>| {
            let content = metadata.cached(view, repository, digest).filter(is_blob)?;
            BlobSource::stored(&self.objects, view, &content)
        };
        if unreadable.is_none()
            && let Some(source) = permit.registry().upstreams.iter().find_map(in_memory)
        {
            return Ok(source);
        }

        // If the metadata store is unavailable, a stored copy cannot be located, but the blob can still be downloaded.
        let mut looked_up = metadata.look_up(permit, digest).await.unwrap_or_else(|error| {
            warn!(%error, %digest, "cannot look up a blob in the metadata; downloading it");
            DigestLookup::default()
        });
        if let Some(object) = unreadable {
            looked_up.unreadable = Some(object.token);
        }
        let looked_up = &looked_up;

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

        let suppliers = metadata.suppliers(permit, digest, looked_up);
        let wanted = Wanted::Digest { circuit: Circuit::Blobs, suppliers: &suppliers };
        ask_in_order(&self.client, permit, wanted, &candidates.in_order(), |_, view| async move {
            let target = candidates.target(view);
            if !candidates.has_copy(view)
                && let Some(miss) = metadata.failures.get(view, &target.request_key())
            {
                return Ok(UpstreamAnswer::NotHere(miss));
            }

            let answer = self.open_from(&target, candidates, shared_by).await;
            if let Ok(UpstreamAnswer::NotHere(miss)) = &answer {
                debug!(upstream = %view.label, %digest, reason = miss.kind.reason(), "an upstream does not have a blob");
                metadata.failures.insert(view, target.request_key(), miss.clone());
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

    /// Opens a blob through one upstream. Uses a stored copy if the upstream confirms that the repository has the blob,
    /// and downloads it otherwise.
    async fn open_from(
        &self,
        target: &BlobTarget,
        candidates: BlobCandidates<'_>,
        mut shared_by: SharedBy,
    ) -> Result<UpstreamAnswer<BlobSource>, FetchError> {
        let view = &target.view;
        let looked_up = candidates.looked_up;
        let has_copy = candidates.has_copy(view);
        if self.access.may_reuse_stored(target, looked_up) {
            match self.access.obtain(target, looked_up).await {
                UpstreamAnswer::Here(content) => {
                    if let Some(content) = content
                        && let Some(source) = BlobSource::stored(&self.objects, view, &content)
                    {
                        // The bytes were stored for another repository. `Cache-Status` reports a miss, so that the
                        // client does not learn that another repository has pulled the blob.
                        return Ok(UpstreamAnswer::Here(BlobSource { status: CacheStatus::Miss, ..source }));
                    }
                }
                UpstreamAnswer::NotHere(not_here) => return Ok(UpstreamAnswer::NotHere(not_here)),
            }
        }

        let bypasses_store = shared_by == SharedBy::Gateway;
        let mut foreign_failures = 0;
        for _ in 0..JOIN_ATTEMPTS {
            let JoinedDownload { download, reader, is_first } = self.downloads.join_or_start(
                target,
                DownloadPriority::client(),
                shared_by,
                looked_up.unreadable,
                has_copy,
            )?;

            let attachment = tokio::select! {
                biased;
                () = download.too_slow_for(target) => {
                    self.downloads.leave(target);
                    Attachment::MustDownload
                }
                attachment = self.attach(target, looked_up, &download, reader, is_first) => attachment,
            };
            let answer = match attachment {
                Attachment::Answered(answer) => answer,
                Attachment::NotHere(not_here) => return Ok(UpstreamAnswer::NotHere(not_here)),
                Attachment::TooLate => continue,
                Attachment::MustDownload => {
                    shared_by = SharedBy::Repository;
                    continue;
                }
            };

            let is_foreign_failure = match &answer {
                Ok(UpstreamAnswer::Here(_)) => false,
                Ok(UpstreamAnswer::NotHere(_)) => !download.target.is_of(view.upstream.id, &target.repository),
                Err(_) => download.is_foreign_to(target),
            };
            match answer {
                // The miss or failure of another repository does not apply to this one, so the loop starts a new
                // download. The last attempt is not shared, so that other repositories cannot use up all attempts.
                _ if is_foreign_failure => {
                    self.downloads.remove(&download);
                    foreign_failures += 1;
                    if foreign_failures == JOIN_ATTEMPTS - 1 {
                        shared_by = SharedBy::Repository;
                    }
                }
                Ok(UpstreamAnswer::Here(source)) if bypasses_store && source.object().is_some() => {
                    self.downloads.remove(&download)
                }
                // This request joined a download that another request had started, and the download failed. The loop
                // tries again with a new download if the failure may not apply to this request. That is so for a
                // prefetch, whose failure may be outdated, and for a proxy loop error, which depends on the other
                // request's headers.
                Err(error) if !is_first && (download.priority.began_as_prefetch() || error.is_loop()) => {
                    self.downloads.remove(&download)
                }
                answer => return answer,
            }
        }
        Err(FetchError::Abandoned)
    }

    /// Attaches a request to a download that it has joined, if its repository may read the download. Then waits for the
    /// upstream's answer.
    async fn attach(
        &self,
        target: &BlobTarget,
        looked_up: &DigestLookup,
        download: &Arc<Download>,
        reader: Option<SpoolReader>,
        is_first: bool,
    ) -> Attachment {
        match self.access.admit(target, looked_up, download).await {
            ReuseDecision::Admitted => {}
            ReuseDecision::MustDownload => return Attachment::MustDownload,
            ReuseDecision::NotHere(not_here) => return Attachment::NotHere(not_here),
        }

        let Some(reader) = reader.or_else(|| download.spool.attach()) else { return Attachment::TooLate };
        let attached = (Arc::clone(download), reader);
        Attachment::Answered(BlobSource::of_download(&self.objects, target, attached, is_first, self.timeouts).await)
    }

    /// Waits until the blob of `source` is stored, without reading it, and returns whether storing succeeded.
    /// Meanwhile, `received` is called with the number of downloaded bytes.
    pub async fn until_stored(&self, source: BlobSource, received: impl Fn(u64)) -> bool {
        let Some((download, target)) = source.into_download() else { return true };
        let has_left = tokio::select! {
            biased;
            is_stored = download.until_stored(received) => {
                if is_stored {
                    return true;
                }
                download.has_no_bytes() && download.is_foreign_to(&target)
            }
            () = download.too_slow_for(&target) => true,
        };

        if has_left {
            self.downloads.leave(&target);
        }
        false
    }

    /// The size that a GET of the blob would report. It comes from the cache, from a probe of the upstream, or else
    /// from a shared download.
    pub async fn size(&self, permit: &Permit, digest: &Digest) -> Result<(Option<u64>, CacheStatus), FetchError> {
        let repository = permit.repository();
        for view in &permit.registry().upstreams {
            if let Some(content) = self.metadata.cached(view, repository, digest).filter(is_blob) {
                return Ok((Some(content.access.size), CacheStatus::Hit));
            }
        }

        let looked_up = &self.metadata.look_up(permit, digest).await.unwrap_or_default();
        let candidates = self.candidates(permit, digest, looked_up);
        if let Some((_, content)) = candidates.stored() {
            return Ok((Some(content.access.size), CacheStatus::Hit));
        }

        let views = candidates.in_order();
        let suppliers = self.metadata.suppliers(permit, digest, looked_up);
        let wanted = Wanted::Digest { circuit: Circuit::Blobs, suppliers: &suppliers };
        let size = ask_in_order(&self.client, permit, wanted, &views, |_, view| async move {
            let target = candidates.target(view);
            let failures = &self.metadata.failures;
            if candidates.has_copy(view) {
                return Ok(UpstreamAnswer::Here(target.size));
            }
            if let Some(miss) = failures.get(view, &target.request_key()) {
                return Ok(UpstreamAnswer::NotHere(miss));
            }

            let deadline = Deadline::of_one(permit.requester(), self.timeouts.answer);
            let answer = match probe(&self.client, view, repository, digest, target.size, &deadline).await {
                // The blob is downloaded if the upstream states no size, or if the blob may really be a manifest: it is
                // small, and no manifest refers to it. Manifests must not be served as blobs, and only the content
                // shows which it is.
                UpstreamAnswer::Here(size)
                    if size.is_none_or(|size| target.size.is_none() && size <= POSSIBLE_MANIFEST_MAX_BYTES) =>
                {
                    Box::pin(self.open_from(&target, candidates, SharedBy::Region)).await?.map(|source| source.size)
                }
                answer => answer,
            };

            if let UpstreamAnswer::NotHere(miss) = &answer {
                failures.insert(view, target.request_key(), miss.clone());
            }
            Ok(answer)
        });

        Ok((size.await?, CacheStatus::Miss))
    }
}
