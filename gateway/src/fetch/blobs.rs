//! Finds the bytes of a blob and opens them.
//!
//! The order is memory, metadata, a running fill, a new fill. An (upstream, repository) can use stored bytes or a
//! running fill only after its upstream has confirmed that it has the blob.

use crate::concurrency::Requesters;
use crate::steps;
use crate::stored_objects::StoredObjects;
use std::ops::Range;
use std::sync::Arc;

use roadstead_proto::domain::digest::Digest;
use roadstead_proto::domain::entry::{ContentKind, ObjectKey};
use roadstead_proto::meta::MetaStore;
use roadstead_proto::trace;
use tracing::{debug, warn};

use super::FetchContext;
use super::access::ContentAccessChecker;
use super::candidates::BlobCandidates;
use super::client_body::ClientBody;
use super::coordinator::OtherDownloads;
use super::error::FetchError;
use super::fill::priority::FillPriority;
use super::fill::spool::SpoolSpace;
use super::fills::{Fills, JoinedFill};
use super::in_order::{NamedBy, ask_in_order};
use super::reader::BlobReader;
use super::region::Regions;
use super::source::{BlobBytes, BlobSource};
use super::target::BlobTarget;
use crate::cache_status::CacheStatus;
use crate::config::Timeouts;
use crate::meta::snapshot::UpstreamView;
use crate::metadata_cache::{AccessibleContent, DigestLookup, MetadataCache};
use crate::policy::{OngoingPermit, Permit};
use crate::upstream::UpstreamClient;
use crate::upstream::blob_requests::{POSSIBLE_MANIFEST_MAX_BYTES, probe};
use crate::upstream::deadline::Deadline;
use crate::upstream::error::UpstreamAnswer;

/// How often a request looks for another fill after a shared one has failed.
const JOIN_ATTEMPTS: usize = 3;

/// Finds and opens the blobs of all registries.
pub struct Blobs {
    pub(crate) reader: BlobReader,
    fills: Arc<Fills>,
    access: Arc<ContentAccessChecker>,
    metadata: Arc<MetadataCache>,
    client: Arc<UpstreamClient>,
    regions: Arc<Regions>,
    objects: Arc<StoredObjects>,
    timeouts: Timeouts,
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
        let reader = BlobReader { store, metadata: Arc::clone(&metadata), objects: Arc::clone(&objects) };
        Self { reader, fills, access, metadata, client, regions, objects, timeouts }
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
        let needs_download = unreadable.len() > 1;
        let candidates = self.candidates(permit, digest, looked_up);
        if looked_up.unreadable.is_none()
            && let Some((view, content)) = candidates.stored()
            && let Some(source) = BlobSource::stored(&self.objects, view, content)
        {
            return Ok(source);
        }
        trace::step(steps::not_cached);
        if self.objects.is_failing() {
            trace::step(steps::store_fails);
        }
        ask_in_order(NamedBy::Digest, &candidates.in_order(), |_, view| async move {
            let target = candidates.target(view);
            let has_copy = candidates.has_copy(view);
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

    fn candidates<'a>(
        &'a self,
        permit: &'a Permit,
        digest: &'a Digest,
        looked_up: &'a DigestLookup,
    ) -> BlobCandidates<'a> {
        BlobCandidates { metadata: &self.metadata, regions: &self.regions, permit, digest, looked_up }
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
        let mut is_not_admitted = false;
        for _ in 0..JOIN_ATTEMPTS {
            let mut others = OtherDownloads::replacing(looked_up.unreadable);
            (others.is_separate, others.is_not_admitted) = (needs_download, is_not_admitted);
            let joined = self.fills.join_or_start(target, FillPriority::client(), others, has_copy)?;
            match self.access.admit(target, looked_up, &joined.fill).await {
                UpstreamAnswer::NotHere(not_here) => return Ok(UpstreamAnswer::NotHere(not_here)),
                UpstreamAnswer::Here(true) => {}
                UpstreamAnswer::Here(false) => {
                    is_not_admitted = true;
                    continue;
                }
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
}
