//! One running download of a blob, which any number of clients read. The bytes are buffered in a *spool* (memory, then
//! files). Which gateway of the cluster downloads the blob is decided in the `coordinator` module. The arrows show
//! where the bytes flow:
//!
//! ```text
//!   upstream ──► verifying writer ──► spool ──► readers (each at its own pace, up to the held-back end)
//!                      │                └─────► object store: its temporary file, or an upload ──► commit ──► record
//!                      └─ hash ──► match: releases the end; mismatch: fails every reader
//! ```
//!
//! A download runs in its own task, so a client that disconnects cancels nothing. Each client reads it on its own:
//!
//! ```text
//! let reader = download.spool.attach()?;    // first, so that the spool keeps the beginning
//! download.answered().await;                // the upstream has the blob, does not have it, or fails
//! let bytes = download.stream(reader, 0..size, ReadLimit::Released(promised_size));
//! ```

mod admitted_readers;
mod crowd;
mod file_writer;
pub(crate) mod priority;
mod progress;
pub(crate) mod retry_budget;
pub(crate) mod upstream_body;
pub(crate) mod verifying_writer;

use std::borrow::Borrow;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use roadstead_proto::cache::entry::ContentAccess;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::configuration::upstream::SourceId;
use roadstead_proto::epoch::{FencingToken, Revision};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::RepositoryName;
use tokio::sync::watch;
use tracing::warn;

pub(super) use self::admitted_readers::AdmittedReader;
use self::admitted_readers::AdmittedReaders;
use self::crowd::Crowd;
use self::priority::DownloadPriority;
use self::progress::{DownloadProgress, Supply};
pub(super) use self::progress::{DownloadState, Followable, ReadLimit, StorageResult};
use super::blob_target::BlobTarget;
use super::error::FetchError;
use super::holdback::readable_unverified;
use super::spool::{Spool, SpoolReader};
use crate::metadata_cache::CacheGeneration;
use roadstead_base::headers::cache_status::CacheStatus;
use roadstead_base::limits::concurrency::Requesters;

/// Held while another gateway reads this download. Dropping it decrements the download's count of such gateways.
pub(super) struct FollowerGuard(Arc<Download>);

impl FollowerGuard {
    /// Adds `bytes` to the total that this download has sent to other gateways.
    pub(super) fn count(&self, bytes: usize) {
        self.0.relayed.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Completes when this gateway stops offering the download to other gateways.
    pub(super) async fn dismissed(&self) {
        // The error is ignored: `wait_for` fails only if the sender is dropped, and this guard keeps the sender alive.
        drop(self.0.followable.subscribe().wait_for(|state| *state != Followable::Yes).await);
    }
}

impl Drop for FollowerGuard {
    fn drop(&mut self) {
        self.0.followers.send_modify(|followers| *followers -= 1);
    }
}

pub(super) struct Download {
    /// The request that started the download.
    pub(super) target: BlobTarget,
    /// With the digest, this identifies the download and its lease.
    pub(super) source: SourceId,
    /// The value of the in-memory cache's invalidation counter when the blob was requested. It is used to detect that
    /// the cache was cleared during the download. The result is then not added to that cache.
    pub(super) generation: CacheGeneration,
    pub(super) priority: DownloadPriority,
    pub(super) spool: Arc<Spool>,
    progress: watch::Sender<DownloadProgress>,
    followable: watch::Sender<Followable>,
    supply: watch::Sender<Supply>,
    storage_result: watch::Sender<StorageResult>,
    /// The revision of the metadata when any gateway first asked the upstream for the blob, or `u64::MAX` before that.
    /// It is used to detect that the cache was cleared during the download. The blob is then not recorded in the
    /// metadata.
    began: AtomicU64,
    /// Identifies the stored copy of the blob that this download replaces, if that copy is missing or damaged.
    replaces: Mutex<Option<FencingToken>>,
    /// Set if the blob is copied from another region's bucket instead of the upstream. The value is the metadata record
    /// that allows the requested repository to use the blob. It stays set if the copy fails midway and the upstream
    /// sends the rest.
    copied: OnceLock<ContentAccess>,
    /// The clients that requested the blob.
    pub(super) requesters: Requesters,
    pub(super) crowd: Crowd,
    /// Number of other gateways that read this download.
    followers: watch::Sender<usize>,
    /// Bytes sent to other gateways that read this download.
    relayed: AtomicU64,
    /// Bytes that were received a second time, because the upstream ignored the `Range` header of a resumed request.
    /// They count as progress when a stall is detected.
    repeated: AtomicU64,
    /// Set while the upstream is reachable but is still preparing the blob and sends no bytes. The download does not
    /// count as stalled during that time.
    pub(super) is_being_prepared: AtomicBool,
    /// Bytes of ranges that were fetched directly from the upstream, because this download had not reached them yet.
    passed_through: AtomicU64,
    /// Other repositories that may read this download. A repository is added only after its upstream has confirmed that
    /// the repository contains the blob.
    readers: Mutex<AdmittedReaders>,
}

impl Download {
    pub(super) fn new(
        target: BlobTarget,
        source: SourceId,
        generation: CacheGeneration,
        spool: Spool,
        priority: DownloadPriority,
        replaces: Option<FencingToken>,
    ) -> Self {
        let progress = DownloadProgress { state: DownloadState::Pending, received: 0, released: 0 };
        Self {
            requesters: Requesters::new(target.requester.clone()),
            crowd: Crowd::default(),
            source,
            target,
            generation,
            priority,
            spool: Arc::new(spool),
            progress: watch::Sender::new(progress),
            followable: watch::Sender::new(Followable::Undecided),
            supply: watch::Sender::default(),
            storage_result: watch::Sender::new(StorageResult::Undecided),
            began: AtomicU64::new(u64::MAX),
            replaces: Mutex::new(replaces),
            copied: OnceLock::new(),
            followers: watch::Sender::new(0),
            repeated: AtomicU64::new(0),
            is_being_prepared: AtomicBool::new(false),
            passed_through: AtomicU64::new(0),
            relayed: AtomicU64::new(0),
            readers: Mutex::default(),
        }
    }

    pub(super) fn digest(&self) -> Digest {
        self.target.digest
    }

    /// The `Cache-Status` of a request that reads this download. `is_first` is true if that request started the
    /// download, and false if it joined later.
    pub(super) fn cache_status(&self, is_first: bool) -> CacheStatus {
        if !is_first {
            CacheStatus::Collapsed
        } else if self.copied.get().is_some() {
            CacheStatus::Copied
        } else {
            CacheStatus::Miss
        }
    }

    /// Notes that the blob is copied from another region's bucket. `access` is the metadata record that lets the
    /// repository use the blob.
    pub(super) fn copies_under(&self, access: ContentAccess) {
        // `set` fails if this method was already called for this download. The error is ignored, because both calls
        // pass the same `access`.
        let _ = self.copied.set(access);
    }

    pub(super) fn copied(&self) -> Option<&ContentAccess> {
        self.copied.get()
    }

    /// Identifies the stored copy of the blob that this download replaces, if that copy is missing or damaged.
    pub(super) fn replaces(&self) -> Option<FencingToken> {
        *self.replaces.lock()
    }

    /// Notes that the stored copy `object` of the blob cannot be read, so that this download replaces it. Returns the
    /// previous value.
    pub(super) fn set_replaces(&self, object: FencingToken) -> Option<FencingToken> {
        self.replaces.lock().replace(object)
    }

    /// Notes the `revision` that the metadata had when the upstream was asked for the blob. If this is called several
    /// times, the earliest revision is kept.
    pub(super) fn began_at(&self, revision: Revision) {
        self.began.fetch_min(revision.0, Ordering::Relaxed);
    }

    /// The revision of the metadata when the upstream was first asked for the blob. `None` if it has not been asked
    /// yet.
    pub(super) fn began(&self) -> Option<Revision> {
        let began = self.began.load(Ordering::Relaxed);
        (began != u64::MAX).then_some(Revision(began))
    }

    pub(super) fn set_followable(&self, followable: Followable) {
        self.followable.send_replace(followable);
    }

    /// Returns whether other gateways can read the blob from this download. Waits until that is decided.
    pub(super) async fn decided_to_be_followed(&self) -> bool {
        let mut followable = self.followable.subscribe();
        followable.wait_for(|state| *state != Followable::Undecided).await.is_ok_and(|state| *state == Followable::Yes)
    }

    /// Registers another gateway as a reader of this download, until the returned guard is dropped.
    pub(super) fn follow(self: &Arc<Self>) -> FollowerGuard {
        self.followers.send_modify(|followers| *followers += 1);
        FollowerGuard(Arc::clone(self))
    }

    /// Whether the download is still needed: a client or another gateway reads it, or a task waits for the blob to be
    /// stored.
    pub(super) fn is_awaited(&self) -> bool {
        self.spool.is_read() || self.storage_result.receiver_count() > 0
    }

    /// Waits until at least one other gateway reads this download.
    pub(super) async fn followed(&self) {
        drop(self.followers.subscribe().wait_for(|followers| *followers > 0).await);
    }

    /// Returns three totals, in this order: the bytes received, the bytes sent to other gateways, and the bytes
    /// received twice because the upstream ignored a `Range` header.
    pub(super) fn transferred(&self) -> (u64, u64, u64) {
        (self.progress.borrow().received, self.relayed.load(Ordering::Relaxed), self.repeated.load(Ordering::Relaxed))
    }

    /// Sets whether the download is making almost no progress. A download that has ended is never too slow.
    pub(super) fn set_too_slow(&self, is_too_slow: bool) {
        let is_too_slow = is_too_slow && self.progress.borrow().state.is_running();
        self.supply.send_if_modified(|supply| std::mem::replace(&mut supply.is_too_slow, is_too_slow) != is_too_slow);
    }

    /// Sets whether the download relies on another repository than the one that it was started for.
    pub(super) fn set_foreign(&self, is_foreign: bool) {
        self.supply.send_if_modified(|supply| std::mem::replace(&mut supply.is_foreign, is_foreign) != is_foreign);
    }

    /// Whether the download relies on another repository than that of `target`. Its failure then says nothing about the
    /// repository of `target`.
    pub(super) fn is_foreign_to(&self, target: &BlobTarget) -> bool {
        self.supply.borrow().is_foreign || !self.target.is_of(target.view.upstream.id, &target.repository)
    }

    /// Completes when the clients of `target` should leave: the download is too slow, and relies on another repository.
    /// Clients never leave a download from their own repository, so two slow repositories cannot displace each other.
    pub(super) async fn too_slow_for(&self, target: &BlobTarget) {
        let is_own = self.target.is_of(target.view.upstream.id, &target.repository);
        let mut supply = self.supply.subscribe();
        // The error is ignored: `wait_for` fails only if the sender is dropped, and `self` owns the sender.
        drop(supply.wait_for(|supply| supply.is_too_slow && (supply.is_foreign || !is_own)).await);
    }

    /// Counts the bytes of a range that is fetched directly from the upstream. Returns the total for this download.
    pub(super) fn add_passed_through(&self, bytes: u64) -> u64 {
        self.passed_through.fetch_add(bytes, Ordering::Relaxed) + bytes
    }

    /// Sets whether the blob was stored. Only the first call has an effect.
    pub(super) fn set_storage_result(&self, result: StorageResult) {
        self.storage_result.send_if_modified(|current| {
            let is_first = *current == StorageResult::Undecided;
            if is_first {
                *current = result;
            }
            is_first
        });
    }

    pub(super) async fn storage_result(&self) -> StorageResult {
        match self.storage_result.subscribe().wait_for(|result| *result != StorageResult::Undecided).await {
            Ok(result) => *result,
            Err(_) => StorageResult::NotStored,
        }
    }

    /// Waits until the number of received bytes meets a condition.
    pub(super) async fn until_received(&self, mut holds: impl FnMut(u64) -> bool) {
        drop(self.progress.subscribe().wait_for(|progress| holds(progress.received)).await);
    }

    /// Waits for the outcome of storing the blob, and returns whether it is stored. Meanwhile, calls `received` with
    /// the number of bytes downloaded so far.
    pub(super) async fn until_stored(&self, received: impl Fn(u64)) -> bool {
        let report = self.until_received(|bytes| {
            received(bytes);
            false
        });
        tokio::select! {
            result = self.storage_result() => {
                self.is_already_stored() || matches!(result, StorageResult::Stored(_))
            }
            () = report => false,
        }
    }

    /// Whether a repository of an upstream may read the download.
    pub(super) fn admits(&self, upstream: UpstreamId, repository: &RepositoryName) -> bool {
        self.target.is_of(upstream, repository) || self.readers.lock().contains(upstream, repository)
    }

    /// Lets another repository read the download. Returns true if the blob is already recorded in the metadata. The
    /// caller must then record that this repository may use the blob.
    pub(super) fn admit(&self, reader: AdmittedReader) -> bool {
        self.readers.lock().admit(reader)
    }

    /// Notes that the blob is now recorded in the metadata. Returns the other repositories that read the download. The
    /// caller must record that each of them may use the blob.
    pub(super) fn mark_recorded(&self) -> Vec<AdmittedReader> {
        self.readers.lock().mark_recorded()
    }

    pub(super) fn enter(&self, state: DownloadState) {
        self.progress.send_modify(|progress| {
            if let DownloadState::Verified { size } = state {
                progress.released = size;
            }
            progress.state = state;
        });

        if !self.progress.borrow().state.is_running() {
            self.set_too_slow(false);
        }
    }

    pub(super) fn fail(&self, failure: FetchError) {
        // A failed prefetch is not logged here, because the prefetcher logs it.
        if !self.priority.is_prefetch() {
            warn!(digest = %self.digest(), upstream = %self.target.view.label, failure = failure.detail(), "a download failed");
        }
        self.enter(DownloadState::Failed(failure));
    }

    /// Fails a download whose task ended without a result. A download that already has a result keeps it.
    pub(super) fn abandon(&self) {
        self.set_storage_result(StorageResult::NotStored);

        // Wakes the requests of other gateways that are still waiting to learn whether they can read this download.
        self.followable.send_modify(|followable| {
            if *followable == Followable::Undecided {
                *followable = Followable::No;
            }
        });

        self.progress.send_if_modified(|progress| {
            let is_running = progress.state.is_running();
            if is_running {
                progress.state = DownloadState::Failed(FetchError::Abandoned);
            }
            is_running
        });
    }

    /// Waits until the state is no longer [`DownloadState::Pending`].
    pub(super) async fn answered(&self) -> DownloadState {
        let mut progress = self.progress.subscribe();
        let answered = progress.wait_for(|progress| !matches!(progress.state, DownloadState::Pending)).await;
        match answered {
            Ok(progress) => progress.state.clone(),
            Err(_) => DownloadState::Failed(FetchError::Abandoned),
        }
    }

    /// Streams the bytes of `range` as they arrive, at most to the end of the blob. `reader` may be shared, so that a
    /// client can use one reader for several ranges.
    pub(super) fn stream(
        &self,
        reader: impl Borrow<SpoolReader> + Send + Sync + 'static,
        range: Range<u64>,
        limit: ReadLimit,
    ) -> BoxStream<'static, Result<Bytes, FetchError>> {
        let progress = self.progress.subscribe();
        reader.borrow().skip_to(range.start);

        futures::stream::try_unfold((reader, progress, range), move |(reader, mut progress, range)| async move {
            loop {
                if range.is_empty() {
                    return Ok(None);
                }

                let current = progress.borrow_and_update().clone();
                // The stream ends only after the digest is verified, so that an upload to the object store never
                // completes with wrong bytes.
                let may_end = matches!(current.state, DownloadState::Verified { .. });
                let end = match limit {
                    ReadLimit::Received => current.received,
                    ReadLimit::Parts(_) if may_end || reader.borrow().is_unbacked() => current.received,
                    ReadLimit::Parts(size) => current.whole_parts(size),
                    ReadLimit::Released(promised) => current.released_under(promised)?,
                };

                if range.start < end {
                    let read = reader.borrow().read(range.start, end.min(range.end));
                    let bytes = read.await.map_err(FetchError::Spool)?;
                    let rest = range.start + bytes.len() as u64..range.end;
                    return Ok(Some((bytes, (reader, progress, rest))));
                }

                match current.state {
                    DownloadState::Verified { .. } => return Ok(None),
                    DownloadState::Failed(failure) => return Err(failure),
                    DownloadState::NotHere(_) | DownloadState::AlreadyStored(_) => {
                        return Err(FetchError::Abandoned);
                    }
                    _ => progress.changed().await.map_err(|_| FetchError::Abandoned)?,
                }
            }
        })
        .boxed()
    }

    /// Tells the readers of the download that its first `received` bytes are buffered. `size` is the size of the whole
    /// blob.
    fn publish(&self, received: u64, size: Option<u64>) {
        self.crowd.note_bytes();
        let released = readable_unverified(received, size);
        self.progress.send_modify(|progress| {
            progress.received = received;
            progress.released = released;
        });
    }

    /// Whether the download turned out to be unnecessary, because the blob was already stored.
    pub(super) fn is_already_stored(&self) -> bool {
        matches!(self.progress.borrow().state, DownloadState::AlreadyStored(_))
    }

    /// Whether the download has failed or the upstream does not have the blob.
    pub(super) fn has_no_bytes(&self) -> bool {
        matches!(self.progress.borrow().state, DownloadState::Failed(_) | DownloadState::NotHere(_))
    }

    pub(super) fn has_ended(&self) -> bool {
        !self.progress.borrow().state.is_running()
    }

    /// Why the download has failed, if it has.
    pub(super) fn error(&self) -> Option<FetchError> {
        if let DownloadState::Failed(error) = &self.progress.borrow().state { Some(error.clone()) } else { None }
    }

    /// The metric label of the download's failure, if it has failed.
    pub(super) fn failure(&self) -> Option<&'static str> {
        self.error().map(|error| error.download_outcome())
    }

    /// Size of the whole blob, if known.
    pub(super) fn size(&self) -> Option<u64> {
        self.progress.borrow().state.size()
    }
}
