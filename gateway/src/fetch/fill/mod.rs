//! One fill: the download of one blob into the spool, hashed on the way. Clients and object storage read the spool. This
//! folder knows no lease and no other gateway.
//!
//! ```text
//!   upstream ──► intake ──► spool ──► readers (each at its own pace, up to the held-back end)
//!                  │          └─────► object storage: the store's staged file, or an upload ──► commit ──► record
//!                  └─ hash ──► match: releases the end; mismatch: fails every reader
//! ```
//!
//! A fill runs in its own tasks, so a client that disconnects cancels nothing. The last [`limits::VERIFY_HOLD_BACK`]
//! bytes are held back until the digest is verified, so that no client takes wrong bytes for a complete body.
//!
//! One task fills it through an [`intake::Intake`], and each client reads it on its own:
//!
//! ```text
//! let reader = fill.spool().attach()?;     // first, so that the spool keeps the beginning
//! fill.answered().await;                   // the upstream has the blob, does not have it, or fails
//! let bytes = fill.stream(reader, 0..size, ReadLimit::Released(promised_size));
//! ```
//!
//! | file | what it decides or holds |
//! |---|---|
//! | `mod.rs` | one download: its result, its followers, and the bytes that each reader gets |
//! | `progress` | the states of a download, and how many bytes clients get before the digest is verified |
//! | `admitted_readers` | which other repositories may read a running download |
//! | `intake` | hashes and writes the bytes in batches; what happens when the store or the disk is full |
//! | [`spool`] | the bytes in memory or in a temporary file, and how all downloads share memory |
//! | `spool_file` | the files of a spool, and how much of the disk a group may take for them |
//! | `spool_window` | which bytes of a spool stay in memory, and which readers are too slow to wait for |
//! | `upstream_body` | when a body that broke off is resumed, and which sizes are errors |
//! | `retry_budget` | how often and after which pauses a download is resumed, and when it gives up |
//! | `priority` | whether a download is a prefetch, and when it becomes a client's download |
//! | [`error`] | why a download failed: texts and metric labels |

mod admitted_readers;
pub mod error;
pub(super) mod intake;
pub(super) mod priority;
mod progress;
pub(super) mod retry_budget;
pub mod spool;
mod spool_file;
mod spool_window;
pub(super) mod upstream_body;

use std::borrow::Borrow;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use roadstead_proto::domain::digest::Digest;
use roadstead_proto::domain::entry::ContentAccess;
use roadstead_proto::domain::epoch::Revision;
use roadstead_proto::domain::image::RepositoryName;
use roadstead_proto::domain::limits;
use roadstead_proto::domain::registry::UpstreamId;
use roadstead_proto::domain::upstream::SourceId;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::warn;

pub(super) use self::admitted_readers::AdmittedReader;
use self::admitted_readers::AdmittedReaders;
use self::error::FillError;
use self::priority::FillPriority;
use self::progress::FillProgress;
pub(super) use self::progress::{FillState, ReadLimit, StorageResult};
use self::spool::{Spool, SpoolReader};
use super::target::BlobTarget;
use crate::cache_status::CacheStatus;
use crate::concurrency::Requesters;
use crate::metadata_cache::CacheGeneration;

/// Counts another gateway as a follower until dropped.
pub(super) struct FollowerGuard(Arc<Fill>);

impl FollowerGuard {
    /// Counts bytes that are sent to this follower.
    pub(super) fn count(&self, bytes: usize) {
        self.0.relayed.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Completes when the fill can no longer be followed.
    pub(super) async fn dismissed(&self) {
        let mut can_be_followed = self.0.can_be_followed.subscribe();
        // The sender belongs to the fill, which this guard keeps alive.
        drop(can_be_followed.wait_for(|can| *can != Some(true)).await);
    }
}

impl Drop for FollowerGuard {
    fn drop(&mut self) {
        self.0.followers.send_modify(|followers| *followers -= 1);
    }
}

#[derive(Debug)]
pub(super) struct Fill {
    /// The request that started the fill.
    target: BlobTarget,
    pub(super) source: SourceId,
    pub(super) requested_at: Instant,
    /// The cache generation when the blob was requested. After a later purge, the result is not cached.
    generation: CacheGeneration,
    priority: FillPriority,
    spool: Arc<Spool>,
    progress: watch::Sender<FillProgress>,
    /// Whether other gateways can follow this fill. `None` until that is decided.
    can_be_followed: watch::Sender<Option<bool>>,
    storage_result: watch::Sender<StorageResult>,
    /// The earliest revision at which a supplier began, or `u64::MAX`. A later purge invalidates the result.
    began: AtomicU64,
    /// Set if bytes come from another region's bucket: the content access that permits the copy. The rest may still
    /// have come from an upstream.
    copied: OnceLock<ContentAccess>,
    /// The clients that requested the blob.
    requesters: Requesters,
    /// Number of gateways that follow.
    followers: watch::Sender<usize>,
    /// Bytes sent to them.
    relayed: AtomicU64,
    /// Further readers. Access to a running fill requires the same proof as access to stored bytes.
    readers: Mutex<AdmittedReaders>,
}

impl Fill {
    pub(super) fn new(target: BlobTarget, generation: CacheGeneration, spool: Spool, priority: FillPriority) -> Self {
        let progress = FillProgress { state: FillState::Pending, received: 0, released: 0 };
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
            copied: OnceLock::new(),
            followers: watch::Sender::new(0),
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

    pub(super) fn priority(&self) -> &FillPriority {
        &self.priority
    }

    pub(super) fn spool(&self) -> &Arc<Spool> {
        &self.spool
    }

    /// The clients that requested the blob.
    pub(super) fn requesters(&self) -> &Requesters {
        &self.requesters
    }

    /// The cache status of a request. `is_first` is set if the request started the fill.
    pub(super) fn cache_status(&self, is_first: bool) -> CacheStatus {
        match is_first {
            false => CacheStatus::Collapsed,
            true if self.copied.get().is_some() => CacheStatus::Copied,
            true => CacheStatus::Miss,
        }
    }

    /// Notes that bytes come from another region's bucket, which this content access permits.
    pub(super) fn copies_under(&self, access: ContentAccess) {
        // A later copy of the same fill is permitted by the same access.
        let _ = self.copied.set(access);
    }

    pub(super) fn copied(&self) -> Option<&ContentAccess> {
        self.copied.get()
    }

    /// Notes that a supplier began at `revision`.
    pub(super) fn began_at(&self, revision: Revision) {
        self.began.fetch_min(revision.0, Ordering::Relaxed);
    }

    /// The earliest revision at which a supplier began.
    pub(super) fn began(&self) -> Option<Revision> {
        let began = self.began.load(Ordering::Relaxed);
        (began != u64::MAX).then_some(Revision(began))
    }

    /// Sets whether other gateways can follow this fill. `None` while its supplier is not decided.
    pub(super) fn set_can_be_followed(&self, can_be_followed: Option<bool>) {
        self.can_be_followed.send_replace(can_be_followed);
    }

    /// Waits until it is decided whether other gateways can follow this fill.
    pub(super) async fn decided_to_be_followed(&self) -> bool {
        match self.can_be_followed.subscribe().wait_for(Option::is_some).await {
            Ok(can_be_followed) => *can_be_followed == Some(true),
            Err(_) => false,
        }
    }

    pub(super) fn can_be_followed(&self) -> bool {
        *self.can_be_followed.borrow() == Some(true)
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

    /// Waits until another gateway follows.
    pub(super) async fn followed(&self) {
        drop(self.followers.subscribe().wait_for(|followers| *followers > 0).await);
    }

    /// The bytes that were received, and those that were sent to followers.
    pub(super) fn transferred(&self) -> (u64, u64) {
        (self.progress.borrow().received, self.relayed.load(Ordering::Relaxed))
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

    /// Whether a repository of an upstream may read the fill.
    pub(super) fn admits(&self, upstream: UpstreamId, repository: &RepositoryName) -> bool {
        self.target.is_of(upstream, repository) || self.readers().contains(upstream, repository)
    }

    /// Lets another repository read the fill. Returns whether the bytes are already recorded: then the caller records
    /// the content access.
    pub(super) fn admit(&self, reader: AdmittedReader) -> bool {
        self.readers().admit(reader)
    }

    /// Marks the bytes as recorded. Returns the admitted readers, whose content access is still to be recorded.
    pub(super) fn mark_recorded(&self) -> Vec<AdmittedReader> {
        self.readers().mark_recorded()
    }

    fn readers(&self) -> MutexGuard<'_, AdmittedReaders> {
        // A poisoned lock stays usable: every critical section only inserts.
        self.readers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn enter(&self, state: FillState) {
        self.progress.send_modify(|progress| {
            if let FillState::Verified { size } = state {
                progress.released = size;
            }
            progress.state = state;
        });
    }

    pub(super) fn fail(&self, failure: FillError) {
        // The prefetcher logs a failed prefetch.
        if !self.priority.is_prefetch() {
            warn!(digest = %self.digest(), upstream = %self.target.view.label, failure = failure.detail(), "a download failed");
        }
        self.enter(FillState::Failed(failure));
    }

    /// Fails a fill whose task ended without a result. A final state stays.
    pub(super) fn abandon(&self) {
        self.set_storage_result(StorageResult::NotStored);
        // Releases the gateways that wait for the decision.
        self.can_be_followed.send_if_modified(|can_be_followed| {
            let is_undecided = can_be_followed.is_none();
            can_be_followed.get_or_insert(false);
            is_undecided
        });
        self.progress.send_if_modified(|progress| {
            let is_running = matches!(progress.state, FillState::Pending | FillState::Receiving { .. });
            if is_running {
                progress.state = FillState::Failed(FillError::Abandoned);
            }
            is_running
        });
    }

    /// Waits until the state is no longer [`FillState::Pending`].
    pub(super) async fn answered(&self) -> FillState {
        let mut progress = self.progress.subscribe();
        let answered = progress.wait_for(|progress| !matches!(progress.state, FillState::Pending)).await;
        match answered {
            Ok(progress) => progress.state.clone(),
            Err(_) => FillState::Failed(FillError::Abandoned),
        }
    }

    /// Streams the bytes of `range` as they arrive, at most to the end of the blob. A client that reads several ranges
    /// shares one spool reader between them.
    pub(super) fn stream(
        &self,
        reader: impl Borrow<SpoolReader> + Send + Sync + 'static,
        range: Range<u64>,
        limit: ReadLimit,
    ) -> BoxStream<'static, Result<Bytes, FillError>> {
        let progress = self.progress.subscribe();
        reader.borrow().skip_to(range.start);
        futures::stream::try_unfold((reader, progress, range), move |(reader, mut progress, range)| async move {
            loop {
                if range.is_empty() {
                    return Ok(None);
                }
                let current = progress.borrow_and_update().clone();
                // Storage must not see the end of a body before the digest is verified.
                let may_end = matches!(current.state, FillState::Verified { .. });
                let end = match limit {
                    ReadLimit::Received => current.received,
                    ReadLimit::Parts(_) if may_end || reader.borrow().is_unbacked() => current.received,
                    ReadLimit::Parts(size) => current.whole_parts(size),
                    ReadLimit::Released(promised) => current.released_under(promised)?,
                };
                if range.start < end {
                    let read = reader.borrow().read(range.start, end.min(range.end));
                    let bytes = read.await.map_err(FillError::Spool)?;
                    let rest = range.start + bytes.len() as u64..range.end;
                    return Ok(Some((bytes, (reader, progress, rest))));
                }
                match current.state {
                    _ if may_end => return Ok(None),
                    FillState::Failed(failure) => return Err(failure),
                    FillState::NotHere(_) | FillState::AlreadyStored(_) => return Err(FillError::Abandoned),
                    _ => progress.changed().await.map_err(|_| FillError::Abandoned)?,
                }
            }
        })
        .boxed()
    }

    /// Announces to readers that `received` bytes of `size` are in the spool.
    fn publish(&self, received: u64, size: Option<u64>) {
        // Without a known size, any byte may be among the last.
        let end = size.map_or(received, |size| size.max(received));
        let released = received.min(end.saturating_sub(limits::VERIFY_HOLD_BACK));
        self.progress.send_modify(|progress| {
            progress.received = received;
            progress.released = released;
        });
    }

    /// Whether the fill has ended without bytes, because the blob is stored.
    pub(super) fn is_already_stored(&self) -> bool {
        matches!(self.progress.borrow().state, FillState::AlreadyStored(_))
    }

    /// Whether the fill has failed or the upstream does not have the blob.
    pub(super) fn has_no_bytes(&self) -> bool {
        matches!(self.progress.borrow().state, FillState::Failed(_) | FillState::NotHere(_))
    }

    /// Whether the upstream has refused the blob.
    pub(super) fn is_refused(&self) -> bool {
        matches!(&self.progress.borrow().state, FillState::Failed(error) if error.is_refusal())
    }

    /// The label of its failure, if it has failed.
    pub(super) fn failure(&self) -> Option<&'static str> {
        if let FillState::Failed(error) = &self.progress.borrow().state { Some(error.reason()) } else { None }
    }

    /// Size of the whole blob, if known.
    pub(super) fn size(&self) -> Option<u64> {
        self.progress.borrow().state.size()
    }
}
