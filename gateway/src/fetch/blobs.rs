//! Finds the bytes of a blob and opens them.
//!
//! The order is memory, metadata, a running fill, a new fill. An (upstream, repository) can use stored bytes or a
//! running fill only after its upstream has confirmed that it has the blob.
//!
//! Manifests are not served as blobs. containerd falls back to the blob endpoint when it cannot get a manifest, and
//! keeps the media type of that answer with the image.

use crate::concurrency::Requesters;
use crate::stored_objects::{StoredObjects, StoredRead};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use roadstead_proto::domain::digest::Digest;
use roadstead_proto::domain::entry::{ContentKind, ObjectKey};
use roadstead_proto::domain::image::Reference;
use roadstead_proto::meta::MetaStore;
use roadstead_storage::blob::{BlobStore, BlobStream, SignedUrl};
use roadstead_storage::error::StorageError;
use tracing::{debug, warn};

use super::FetchContext;
use super::access::ContentAccessChecker;
use super::client_body::ClientBody;
use super::coordinator::OtherDownloads;
use super::error::{FetchError, upstream_fault};
use super::fill::ReadLimit;
use super::fill::priority::FillPriority;
use super::fill::spool::SpoolSpace;
use super::fills::{Fills, JoinedFill};
use super::in_order::{NamedBy, ask_in_order};
use super::manifests::entry_of;
use super::region::Regions;
use super::source::{BlobBytes, BlobSource, BodyFailure, ByteOrigin};
use super::target::BlobTarget;
use crate::cache_status::CacheStatus;
use crate::config::Timeouts;
use crate::meta::snapshot::UpstreamView;
use crate::metadata_cache::{AccessibleContent, DigestLookup, MetadataCache};
use crate::policy::{OngoingPermit, Permit};
use crate::upstream::UpstreamClient;
use crate::upstream::blob_requests;
use crate::upstream::deadline::Deadline;
use crate::upstream::error::{UpstreamAnswer, UpstreamFault, UpstreamMiss};

/// How often a request looks for another fill after a shared one has failed.
const JOIN_ATTEMPTS: usize = 3;

/// Finds and opens the blobs of all registries.
pub struct Blobs {
    fills: Arc<Fills>,
    access: Arc<ContentAccessChecker>,
    metadata: Arc<MetadataCache>,
    client: Arc<UpstreamClient>,
    store: Arc<dyn BlobStore>,
    regions: Arc<Regions>,
    objects: Arc<StoredObjects>,
    timeouts: Timeouts,
}

impl std::fmt::Debug for Blobs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Blobs").field("running", &self.fills.len()).finish_non_exhaustive()
    }
}

fn is_blob(content: &AccessibleContent) -> bool {
    content.access.kind == ContentKind::Blob
}

impl Blobs {
    pub fn new(context: &FetchContext, meta: Arc<dyn MetaStore>, space: SpoolSpace) -> Self {
        let FetchContext { client, metadata, store, regions, objects, timeouts, session, .. } = context.clone();
        let access = Arc::new(ContentAccessChecker {
            client: Arc::clone(&client),
            metadata: Arc::clone(&metadata),
            meta,
            region: session.region().clone(),
            objects: Arc::clone(&objects),
            answer_timeout: timeouts.answer,
        });
        let fills = Arc::new(Fills::new(context, Arc::clone(&access), space));
        Self { fills, access, metadata, client, store, regions, objects, timeouts }
    }

    pub(super) fn objects(&self) -> &StoredObjects {
        &self.objects
    }

    pub(crate) fn fills(&self) -> &Arc<Fills> {
        &self.fills
    }

    /// Waits until few enough downloads are running for one that no client has requested.
    pub async fn quiet(&self) {
        self.fills.quiet().await;
    }

    /// Prepares for the end of the process: prefetches are cancelled, client downloads run to their end.
    pub fn drain(&self) {
        self.fills.drain();
    }

    /// Finds a source for the bytes of a digest, other than the objects that could not be read. The first one is replaced. After
    /// a second one the store itself fails, and the source is a download.
    pub async fn find(
        &self,
        permit: &Permit,
        digest: &Digest,
        unreadable: &[ObjectKey],
    ) -> Result<BlobSource, FetchError> {
        let (metadata, repository) = (&self.metadata, permit.repository());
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
        let (looked_up, needs_download) = (&looked_up, unreadable.len() > 1);
        if looked_up.unreadable.is_none()
            && let Some((view, content)) = self.stored(permit, digest, looked_up)
            && let Some(source) = BlobSource::stored(&self.objects, view, content)
        {
            return Ok(source);
        }
        let candidates = self.candidates(permit, digest, looked_up);
        ask_in_order(NamedBy::Digest, &candidates, |_, view| async move {
            let (target, has_copy) = (self.target(permit, view, digest, looked_up), self.has_copy(view, looked_up));
            if !has_copy && let Some(Ok(miss)) = metadata.failures.get(view, &target.request_key()) {
                return Ok(UpstreamAnswer::NotHere(miss));
            }
            let answer = self.open_from(&target, has_copy, needs_download, looked_up).await;
            if let Ok(UpstreamAnswer::NotHere(miss)) = &answer {
                debug!(upstream = %view.label, %digest, reason = miss.reason(), "an upstream does not have a blob");
                metadata.failures.insert(view, target.request_key(), Ok(*miss));
            }
            answer
        })
        .await
    }

    /// The first upstream with access to the stored blob.
    fn stored<'a>(
        &self,
        permit: &Permit,
        digest: &Digest,
        looked_up: &'a DigestLookup,
    ) -> Option<&'a (Arc<UpstreamView>, AccessibleContent)> {
        looked_up.known.iter().find(|(view, _)| !self.is_manifest(permit, view, digest, looked_up))
    }

    /// The upstreams to ask, in order. First those with content access to a copy in another region, because that copy
    /// needs no upstream request. Last those whose download has just failed: its client already had headers, and tries again.
    fn candidates(&self, permit: &Permit, digest: &Digest, looked_up: &DigestLookup) -> Vec<Arc<UpstreamView>> {
        let mut candidates = self.metadata.likely_first(permit.registry(), permit.repository(), digest, looked_up);
        candidates.retain(|view| !self.is_manifest(permit, view, digest, looked_up));
        let failed_at = |view: &UpstreamView| {
            self.metadata.failures.download_failed_at(&entry_of(view, permit.repository(), Reference::Digest(*digest)))
        };
        candidates.sort_by_cached_key(|view| (!self.has_copy(view, looked_up), failed_at(view)));
        candidates
    }

    fn target(
        &self,
        permit: &Permit,
        view: &Arc<UpstreamView>,
        digest: &Digest,
        looked_up: &DigestLookup,
    ) -> BlobTarget {
        let (view, repository) = (Arc::clone(view), permit.repository().clone());
        let stated = || self.metadata.descriptor(&view, &repository, digest).map(|child| child.size);
        let size = looked_up.access(&view).map(|access| access.size).or_else(stated);
        BlobTarget { view, repository, digest: *digest, size, requester: permit.requester() }
    }

    /// Whether an upstream has the digest as a manifest: as its own manifests declare it, else as it was delivered.
    fn is_manifest(&self, permit: &Permit, view: &UpstreamView, digest: &Digest, looked_up: &DigestLookup) -> bool {
        let (metadata, repository) = (&self.metadata, permit.repository());
        let named = metadata.descriptor(view, repository, digest).map(|child| child.kind);
        let delivered = || metadata.cached(view, repository, digest).map(|content| content.access.kind);
        let recorded = || looked_up.access(view).map(|access| access.kind);
        named.or_else(delivered).or_else(recorded) == Some(ContentKind::Manifest)
    }

    /// Whether another region has a copy that an upstream may read now.
    fn has_copy(&self, view: &UpstreamView, looked_up: &DigestLookup) -> bool {
        looked_up.access(view).is_some() && self.regions.may_have(&looked_up.elsewhere.copies)
    }

    /// Opens a blob of one upstream: the stored bytes if the upstream confirms access to them, else a fill.
    async fn open_from(
        &self,
        target: &BlobTarget,
        has_copy: bool,
        needs_download: bool,
        looked_up: &DigestLookup,
    ) -> Result<UpstreamAnswer<BlobSource>, FetchError> {
        let view = &target.view;
        if looked_up.unreadable.is_none() && looked_up.may_share.contains(&view.upstream.id) {
            match self.access.obtain(target, looked_up).await? {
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
        for _ in 0..JOIN_ATTEMPTS {
            let mut others = OtherDownloads::replacing(looked_up.unreadable);
            others.is_separate = needs_download;
            let joined = self.fills.join_or_start(target, FillPriority::client(), others, has_copy)?;
            if let UpstreamAnswer::NotHere(not_here) = self.access.admit(target, looked_up, &joined.fill).await? {
                return Ok(UpstreamAnswer::NotHere(not_here));
            }
            let JoinedFill { fill, reader, is_first } = joined;
            // An unbacked spool may have dropped its beginning by now. This client then needs a fill of its own.
            let Some(reader) = reader.or_else(|| fill.spool().attach()) else { continue };
            let download = (Arc::clone(&fill), reader);
            match BlobSource::of_download(&self.objects, target, download, is_first, self.timeouts).await {
                // The upstream's answer for another repository does not apply to this one.
                Ok(UpstreamAnswer::NotHere(_)) | Err(_)
                    if !fill.target().is_of(view.upstream.id, &target.repository) =>
                {
                    self.fills.remove(&fill);
                }
                Ok(UpstreamAnswer::Here(source)) if needs_download && source.object().is_some() => {
                    self.fills.remove(&fill)
                }
                // A prefetch began before this request, and a loop depends on the headers of another client.
                Err(error) if !is_first && (fill.priority().began_as_prefetch() || error.is_loop()) => {
                    self.fills.remove(&fill)
                }
                answer => return answer,
            }
        }
        Err(FetchError::Abandoned)
    }

    /// The size of a digest without a download: from the cache, from a manifest's descriptor, or by a HEAD request.
    pub async fn size(&self, permit: &Permit, digest: &Digest) -> Result<(Option<u64>, CacheStatus), FetchError> {
        let (registry, repository) = (permit.registry(), permit.repository());
        for view in &registry.upstreams {
            if let Some(content) = self.metadata.cached(view, repository, digest).filter(is_blob) {
                return Ok((Some(content.access.size), CacheStatus::Hit));
            }
        }
        let looked_up = &self.metadata.look_up(registry, repository, digest).await.unwrap_or_default();
        if let Some((_, content)) = self.stored(permit, digest, looked_up) {
            return Ok((Some(content.access.size), CacheStatus::Hit));
        }
        let candidates = self.candidates(permit, digest, looked_up);
        let size = ask_in_order(NamedBy::Digest, &candidates, |_, view| async move {
            let target = self.target(permit, view, digest, looked_up);
            match (self.metadata.failures.get(view, &target.request_key()), target.size) {
                // HEAD must not report a blob that a GET has just failed to find.
                (Some(Ok(miss)), _) => Ok(UpstreamAnswer::NotHere(miss)),
                (_, Some(size)) => Ok(UpstreamAnswer::Here(Some(size))),
                (_, None) => self.request_size(&target).await.map_err(|fault| upstream_fault(view, fault)),
            }
        });
        Ok((size.await?, CacheStatus::Miss))
    }

    /// Asks an upstream for the size of a blob.
    async fn request_size(&self, target: &BlobTarget) -> Result<UpstreamAnswer<Option<u64>>, UpstreamFault> {
        let BlobTarget { view, repository, digest, requester, .. } = target;
        let requesters = Requesters::new(requester.clone());
        let (client, deadline) = (&self.client, &Deadline::of(&requesters, self.timeouts.answer));
        let answer = match blob_requests::head(client, view, repository, digest, deadline).await? {
            // The registry redirects, and only the target knows the size. GET would return it, so HEAD must return it too.
            UpstreamAnswer::Here(None) => blob_requests::size(client, view, repository, digest, deadline).await?,
            answer => answer,
        };
        if let UpstreamAnswer::Here(size) = answer
            && blob_requests::is_manifest(client, view, repository, digest, size, deadline).await?
        {
            return Ok(UpstreamAnswer::NotHere(UpstreamMiss::NotFound));
        }
        Ok(answer)
    }

    /// Opens the bytes of `ranges` for a client, one range after the other. Stored bytes are returned once the first of them have
    /// arrived. What cannot be read from the store comes from another source. Returns the source of the first bytes too.
    pub async fn open(
        self: &Arc<Self>,
        permit: &OngoingPermit,
        source: BlobSource,
        ranges: Vec<Range<u64>>,
    ) -> Result<(BlobSource, BlobBytes), FetchError> {
        ClientBody::open(self, permit, source, ranges).await
    }

    /// Opens the bytes of `range`, from this source only. The error is the object that cannot be read.
    pub(super) async fn read(&self, source: BlobSource, range: Range<u64>) -> Result<BlobBytes, ObjectKey> {
        let began = tokio::time::Instant::now();
        match source.origin {
            ByteOrigin::Stored(location, _) if self.metadata.failures.is_silent(&location.key) => Err(location.key),
            ByteOrigin::Fill(fill, reader, promised) => Ok(fill
                .stream(reader, range, ReadLimit::Released(promised))
                .map(|item| item.map_err(BodyFailure::from))
                .boxed()),
            ByteOrigin::Stored(location, read) => match self.store.get(&location.key, location.size, range).await {
                Ok(bytes) => Ok(self.watched(location.key, bytes, read)),
                Err(error) => {
                    let cause = &error as &dyn std::error::Error;
                    warn!(object = %location.key, error = cause, "a recorded object cannot be read");
                    mark_unreadable(&self.metadata, location.key, &error);
                    self.metadata.failures.read_failed(location.key, began.elapsed());
                    Err(location.key)
                }
            },
        }
    }

    /// Passes on stored bytes. Notes damage that is found while reading.
    fn watched(&self, object: ObjectKey, bytes: BlobStream, read: Arc<StoredRead>) -> BlobBytes {
        let metadata = Arc::clone(&self.metadata);
        let watched = bytes.map(move |item| {
            let _read = &read;
            item.map_err(|error| {
                mark_unreadable(&metadata, object, &error);
                BodyFailure::from(error)
            })
        });
        watched.boxed()
    }

    /// A presigned URL for stored bytes. `None` for a fill, for an object that is gone, and for a store without such
    /// URLs. After any failure the gateway serves the bytes itself and finds the cause.
    pub async fn presign(&self, source: &BlobSource, expiry: Duration) -> Option<SignedUrl> {
        let ByteOrigin::Stored(location, _) = &source.origin else { return None };
        let signed = match self.store.presign(&location.key, expiry).await {
            Ok(signed) => signed?,
            Err(error) => {
                let cause = &error as &dyn std::error::Error;
                warn!(object = %location.key, error = cause, "no URL could be signed: the gateway sends the bytes");
                return None;
            }
        };
        // A client that is redirected to a missing or truncated object could only fail.
        let stat = self.store.stat(&location.key).await.ok()?;
        if stat.size != location.size {
            return None;
        }
        self.objects.redirected(location.key, expiry);
        Some(signed)
    }
}

fn mark_unreadable(metadata: &MetadataCache, object: ObjectKey, error: &StorageError) {
    if error.is_loss() {
        metadata.mark_unreadable(object);
    }
}
