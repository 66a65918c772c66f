//! One running download of a blob, which any number of clients read. This folder knows no lease and no other gateway.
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
//! let reader = download.spool().attach()?;  // first, so that the spool keeps the beginning
//! download.answered().await;                // the upstream has the blob, does not have it, or fails
//! let bytes = download.stream(reader, 0..size, ReadLimit::Released(promised_size));
//! ```

mod admitted_readers;
pub(crate) mod error;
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
use roadstead_upstream::error::UpstreamFault;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::warn;

pub(super) use self::admitted_readers::AdmittedReader;
use self::admitted_readers::AdmittedReaders;
use self::error::DownloadError;
use self::priority::DownloadPriority;
use self::progress::DownloadProgress;
pub(super) use self::progress::{DownloadState, ReadLimit, StorageResult};
use super::blob_target::BlobTarget;
use super::hold_back_last_bytes::readable_unverified;
use super::spool::{Spool, SpoolReader};
use crate::metadata_cache::CacheGeneration;
use roadstead_base::headers::cache_status::CacheStatus;
use roadstead_base::limits::concurrency::Requesters;

/// Counts another gateway as a follower until dropped.
pub(super) struct FollowerGuard(Arc<Download>);

impl FollowerGuard {
    /// Counts bytes that are sent to this follower.
    pub(super) fn count(&self, bytes: usize) {
        self.0.relayed.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Completes when the download can no longer be followed.
    pub(super) async fn dismissed(&self) {
        let mut can_be_followed = self.0.can_be_followed.subscribe();
        // The sender belongs to the download, which this guard keeps alive.
        drop(can_be_followed.wait_for(|can| *can != Some(true)).await);
    }
}

impl Drop for FollowerGuard {
    fn drop(&mut self) {
        self.0.followers.send_modify(|followers| *followers -= 1);
    }
}

#[derive(Debug)]
pub(super) struct Download {
    /// The request that started the download.
    target: BlobTarget,
    pub(super) source: SourceId,
    pub(super) requested_at: Instant,
    /// The cache generation when the blob was requested. After a later purge, the result is not cached.
    generation: CacheGeneration,
    priority: DownloadPriority,
    spool: Arc<Spool>,
    progress: watch::Sender<DownloadProgress>,
    /// Whether other gateways can follow this download. `None` until that is decided.
    can_be_followed: watch::Sender<Option<bool>>,
    storage_result: watch::Sender<StorageResult>,
    /// The earliest revision at which this gateway, or one that it followed, asked the upstream; `u64::MAX` before that. A purge
    /// after this revision invalidates the result.
    began: AtomicU64,
    /// The missing or damaged object that this download replaces.
    replaces: Mutex<Option<FencingToken>>,
    /// Set if bytes come from another region's bucket: the content access that permits the copy. The rest may still
    /// have come from an upstream.
    copied: OnceLock<ContentAccess>,
    /// The clients that requested the blob.
    requesters: Requesters,
    /// Number of gateways that follow.
    followers: watch::Sender<usize>,
    /// Bytes sent to them.
    relayed: AtomicU64,
    /// Bytes that an upstream without ranges has sent again after a break. The download does not stall while they arrive.
    repeated: AtomicU64,
    /// Whether the upstream is up and takes its time to begin the blob. The download does not stall meanwhile either.
    pub(super) is_being_prepared: AtomicBool,
    /// Bytes that clients have requested from the upstream beside the download.
    passed_through: AtomicU64,
    /// Further readers. Access to a running download requires the same proof as access to stored bytes.
    readers: Mutex<AdmittedReaders>,
}

impl Download {
    pub(super) fn new(
        target: BlobTarget,
        generation: CacheGeneration,
        spool: Spool,
        priority: DownloadPriority,
        replaces: Option<FencingToken>,
    ) -> Self {
        let progress = DownloadProgress { state: DownloadState::Pending, received: 0, released: 0 };
        Self {
            requesters: Requesters::new(target.requester.clone()),
            source: target.source(),
            requested_at: Instant::now(),
            target,
            generation,
            priority,
            spool: Arc::new(spool),
            progress: watch::Sender::new(progress),
            can_be_followed: watch::Sender::new(None),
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

    pub(super) fn target(&self) -> &BlobTarget {
        &self.target
    }

    pub(super) fn digest(&self) -> Digest {
        self.target.digest
    }

    pub(super) fn generation(&self) -> CacheGeneration {
        self.generation
    }

    pub(super) fn priority(&self) -> &DownloadPriority {
        &self.priority
    }

    pub(super) fn spool(&self) -> &Arc<Spool> {
        &self.spool
    }

    /// The clients that requested the blob.
    pub(super) fn requesters(&self) -> &Requesters {
        &self.requesters
    }

    /// The cache status of a request. `is_first` is set if the request started the download.
    pub(super) fn cache_status(&self, is_first: bool) -> CacheStatus {
        match is_first {
            false => CacheStatus::Collapsed,
            true if self.copied.get().is_some() => CacheStatus::Copied,
            true => CacheStatus::Miss,
        }
    }

    /// Notes that bytes come from another region's bucket, which this content access permits.
    pub(super) fn copies_under(&self, access: ContentAccess) {
        // A later copy of the same download is permitted by the same access.
        let _ = self.copied.set(access);
    }

    pub(super) fn copied(&self) -> Option<&ContentAccess> {
        self.copied.get()
    }

    /// The missing or damaged object that this download replaces.
    pub(super) fn replaces(&self) -> Option<FencingToken> {
        *self.replaces.lock()
    }

    /// Notes that a stored object cannot be read. Returns the object that was noted before.
    pub(super) fn set_replaces(&self, object: FencingToken) -> Option<FencingToken> {
        self.replaces.lock().replace(object)
    }

    /// Notes that this gateway, or the one that it follows, asks the upstream at `revision`.
    pub(super) fn began_at(&self, revision: Revision) {
        self.began.fetch_min(revision.0, Ordering::Relaxed);
    }

    /// The earliest revision at which the upstream was asked.
    pub(super) fn began(&self) -> Option<Revision> {
        let began = self.began.load(Ordering::Relaxed);
        (began != u64::MAX).then_some(Revision(began))
    }

    /// Sets whether other gateways can follow this download. `None` while this gateway asks for the lease.
    pub(super) fn set_can_be_followed(&self, can_be_followed: Option<bool>) {
        self.can_be_followed.send_replace(can_be_followed);
    }

    /// Waits until it is decided whether other gateways can follow this download.
    pub(super) async fn decided_to_be_followed(&self) -> bool {
        match self.can_be_followed.subscribe().wait_for(Option::is_some).await {
            Ok(can_be_followed) => *can_be_followed == Some(true),
            Err(_) => false,
        }
    }

    /// Registers another gateway as a follower.
    pub(super) fn follow(self: &Arc<Self>) -> FollowerGuard {
        self.followers.send_modify(|followers| *followers += 1);
        FollowerGuard(Arc::clone(self))
    }

    /// The readers that are neither an upload nor another gateway.
    pub(super) fn clients(&self) -> usize {
        self.spool.readers_without_uploads().saturating_sub(*self.followers.borrow())
    }

    /// Whether a client or another gateway reads the download, or a warm-up waits until it is stored.
    pub(super) fn is_awaited(&self) -> bool {
        self.spool.is_read() || self.storage_result.receiver_count() > 0
    }

    /// Waits until another gateway follows.
    pub(super) async fn followed(&self) {
        drop(self.followers.subscribe().wait_for(|followers| *followers > 0).await);
    }

    /// The bytes that were received, sent to followers, and received again.
    pub(super) fn transferred(&self) -> (u64, u64, u64) {
        (self.progress.borrow().received, self.relayed.load(Ordering::Relaxed), self.repeated.load(Ordering::Relaxed))
    }

    /// Counts bytes that are requested beside the download. Returns their sum.
    pub(super) fn add_passed_through(&self, bytes: u64) -> u64 {
        self.passed_through.fetch_add(bytes, Ordering::Relaxed) + bytes
    }

    /// Sets the storage result. Later calls have no effect.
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

    /// Waits until the blob is stored, and reports the received bytes meanwhile. Returns whether it was stored.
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

    /// Lets another repository read the download. Returns whether the bytes are already recorded: then the caller records
    /// the content access.
    pub(super) fn admit(&self, reader: AdmittedReader) -> bool {
        self.readers.lock().admit(reader)
    }

    /// Marks the bytes as recorded. Returns the admitted readers, whose content access is still to be recorded.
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
    }

    pub(super) fn fail(&self, failure: DownloadError) {
        // The prefetcher logs a failed prefetch.
        if !self.priority.is_prefetch() {
            warn!(digest = %self.digest(), upstream = %self.target.view.label, failure = failure.detail(), "a download failed");
        }
        self.enter(DownloadState::Failed(failure));
    }

    /// Fails a download whose task ended without a result. A final state stays.
    pub(super) fn abandon(&self) {
        self.set_storage_result(StorageResult::NotStored);
        // Releases the gateways that wait for the decision.
        self.can_be_followed.send_if_modified(|can_be_followed| {
            let is_undecided = can_be_followed.is_none();
            can_be_followed.get_or_insert(false);
            is_undecided
        });
        self.progress.send_if_modified(|progress| {
            let is_running = matches!(progress.state, DownloadState::Pending | DownloadState::Receiving { .. });
            if is_running {
                progress.state = DownloadState::Failed(DownloadError::Abandoned);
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
            Err(_) => DownloadState::Failed(DownloadError::Abandoned),
        }
    }

    /// Streams the bytes of `range` as they arrive, at most to the end of the blob. A client that reads several ranges
    /// shares one spool reader between them.
    pub(super) fn stream(
        &self,
        reader: impl Borrow<SpoolReader> + Send + Sync + 'static,
        range: Range<u64>,
        limit: ReadLimit,
    ) -> BoxStream<'static, Result<Bytes, DownloadError>> {
        let progress = self.progress.subscribe();
        reader.borrow().skip_to(range.start);
        futures::stream::try_unfold((reader, progress, range), move |(reader, mut progress, range)| async move {
            loop {
                if range.is_empty() {
                    return Ok(None);
                }
                let current = progress.borrow_and_update().clone();
                // Storage must not see the end of a body before the digest is verified.
                let may_end = matches!(current.state, DownloadState::Verified { .. });
                let end = match limit {
                    ReadLimit::Received => current.received,
                    ReadLimit::Parts(_) if may_end || reader.borrow().is_unbacked() => current.received,
                    ReadLimit::Parts(size) => current.whole_parts(size),
                    ReadLimit::Released(promised) => current.released_under(promised)?,
                };
                if range.start < end {
                    let read = reader.borrow().read(range.start, end.min(range.end));
                    let bytes = read.await.map_err(DownloadError::Spool)?;
                    let rest = range.start + bytes.len() as u64..range.end;
                    return Ok(Some((bytes, (reader, progress, rest))));
                }
                match current.state {
                    _ if may_end => return Ok(None),
                    DownloadState::Failed(failure) => return Err(failure),
                    DownloadState::NotHere(_) | DownloadState::AlreadyStored(_) => {
                        return Err(DownloadError::Abandoned);
                    }
                    _ => progress.changed().await.map_err(|_| DownloadError::Abandoned)?,
                }
            }
        })
        .boxed()
    }

    /// Announces to readers that `received` bytes of `size` are in the spool.
    fn publish(&self, received: u64, size: Option<u64>) {
        let released = readable_unverified(received, size);
        self.progress.send_modify(|progress| {
            progress.received = received;
            progress.released = released;
        });
    }

    /// Whether the download has ended without bytes, because the blob is stored.
    pub(super) fn is_already_stored(&self) -> bool {
        matches!(self.progress.borrow().state, DownloadState::AlreadyStored(_))
    }

    /// Whether the download has failed or the upstream does not have the blob.
    pub(super) fn has_no_bytes(&self) -> bool {
        matches!(self.progress.borrow().state, DownloadState::Failed(_) | DownloadState::NotHere(_))
    }

    /// Whether the upstream has refused the blob.
    pub(super) fn is_refused(&self) -> bool {
        matches!(&self.progress.borrow().state, DownloadState::Failed(error) if error.is_refusal())
    }

    /// What was wrong, if the upstream has sent other bytes than those of the digest, to this gateway or to the one that it followed.
    pub(super) fn damage(&self) -> Option<String> {
        match &self.progress.borrow().state {
            _ if self.copied().is_some() => None,
            DownloadState::Failed(DownloadError::Corrupt(mismatch)) => Some(mismatch.to_string()),
            DownloadState::Failed(DownloadError::Upstream { fault: UpstreamFault::Damaged(cause), .. }) => {
                Some(cause.clone())
            }
            _ => None,
        }
    }

    /// The label of its failure, if it has failed.
    pub(super) fn failure(&self) -> Option<&'static str> {
        if let DownloadState::Failed(error) = &self.progress.borrow().state { Some(error.reason()) } else { None }
    }

    /// Size of the whole blob, if known.
    pub(super) fn size(&self) -> Option<u64> {
        self.progress.borrow().state.size()
    }
}
