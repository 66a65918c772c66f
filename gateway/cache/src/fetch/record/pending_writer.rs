//! Fetched content is normally recorded in the metadata at once. This module handles the writes for which that has
//! failed. It decides when to retry them, and which to discard.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use roadstead_proto::cache::entry::ObjectKey;
use roadstead_proto::cache::object::SizedObject;
use roadstead_proto::clock::Clock;
use roadstead_proto::limits;
use roadstead_proto::metadata::MetaError;
use roadstead_proto::metadata::outcome::CompletionResult;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::pending_record::{PendingRecord, RecordTarget};
use crate::cluster::session::{LeaseResponse, Session};
use crate::metadata_cache::MetadataCache;

/// Maximum number of queued metadata writes, of about 1 KiB each. Beyond that the oldest are dropped, and their content
/// is downloaded again when it is next requested.
const PENDING_MAX: usize = 20_000;

/// Queues and retries metadata writes, if fetched content could not be recorded at once.
pub(super) struct PendingWriter {
    metadata: Arc<MetadataCache>,
    session: Arc<Session>,
    clock: Arc<dyn Clock>,
    /// The queued metadata writes, oldest first.
    records: Mutex<VecDeque<PendingRecord>>,
    /// Notified when a record is added.
    wake: Notify,
}

/// The outcome of an attempt to write a pending record.
enum RecordAttempt {
    Done,
    /// The write is given up, because the metadata will never accept it.
    Discarded,
    /// The metadata is unavailable, or the lease is taken. A later attempt may succeed.
    Pending,
}

impl PendingWriter {
    pub(super) fn new(metadata: Arc<MetadataCache>, session: Arc<Session>, clock: Arc<dyn Clock>) -> Self {
        Self { metadata, session, clock, records: Mutex::default(), wake: Notify::new() }
    }

    /// Adds a record. Drops the oldest one if the queue is full.
    pub(super) fn push(&self, record: PendingRecord) {
        let mut queue = self.records.lock();
        if queue.len() >= PENDING_MAX {
            queue.pop_front();
        }
        queue.push_back(record);
        self.wake.notify_one();
    }

    /// Retries the queued writes whenever the metadata is available, until `stop` is cancelled.
    pub(super) async fn run(&self, stop: CancellationToken) {
        loop {
            tokio::select! {
                () = stop.cancelled() => break,
                () = self.session.wait_for_recovery() => {}
                () = self.wake.notified() => {}
                () = tokio::time::sleep(limits::WORK_RETRY_PAUSE) => {}
            }
            self.write_pending().await;
        }

        // Last attempt before the process ends.
        self.write_pending().await;
        let left = self.records.lock().len();
        if left > 0 {
            warn!(left, "pending records are lost with this process: their content will be fetched again");
        }
    }

    async fn write_pending(&self) {
        let pending = self.records.lock().len();
        let mut recorded = 0;
        // One attempt each: a record that stays pending goes to the end of the queue.
        for _ in 0..pending {
            if self.session.is_unavailable() {
                break;
            }
            let Some(record) = self.records.lock().pop_front() else { break };
            match self.write(&record).await {
                RecordAttempt::Done => recorded += 1,
                RecordAttempt::Discarded => {}
                RecordAttempt::Pending => self.records.lock().push_back(record),
            }
        }

        if recorded > 0 {
            info!(recorded, "pending records were written to the metadata");
        }
    }

    async fn write(&self, record: &PendingRecord) -> RecordAttempt {
        let object = record.content.as_ref().map(|content| SizedObject { object: content.object, size: content.size });
        let RecordTarget { entry, upstream_epoch, .. } = &record.target;
        // If this content replaces a damaged copy in the object store, the lease request must identify that copy.
        // Otherwise the metadata store would grant no lease, and would answer that the blob is already stored.
        let unreadable = record.content.as_ref().and_then(|content| content.unreadable);

        match self.session.acquire(record.key.clone(), entry.clone(), *upstream_epoch, unreadable).await {
            Ok(LeaseResponse::Held(lease)) => {
                match lease.complete(|key, token| record.completion(key, token, self.clock.monotonic())).await {
                    Ok(CompletionResult::Live(location)) => {
                        self.forget_unless(object, location.map(|location| location.key));
                        if record.tag.is_some() {
                            // Read the tag back from the metadata. While this write was queued, another gateway may
                            // have recorded a newer answer from the upstream. If that answer had the same digest, this
                            // gateway got no change notification for it.
                            self.metadata.reread_tag(entry).await;
                        }
                        RecordAttempt::Done
                    }
                    Ok(CompletionResult::Outdated) => {
                        self.forget_unless(object, None);
                        RecordAttempt::Discarded
                    }
                    Err(MetaError::Refused(refusal)) => {
                        debug!(%refusal, "a pending record was refused");
                        RecordAttempt::Pending
                    }
                    Err(_) => RecordAttempt::Pending,
                }
            }
            // The content is already in the metadata. Either another gateway wrote it, or an earlier attempt by this
            // gateway succeeded and the response was lost.
            Ok(LeaseResponse::Stored(stored)) => {
                if self.forget_unless(object, Some(stored.0.key)) {
                    self.retire(object).await;
                }
                RecordAttempt::Done
            }
            Err(MetaError::Refused(refusal)) => {
                debug!(%refusal, "a pending record is discarded");
                self.forget_unless(object, None);
                self.retire(object).await;
                RecordAttempt::Discarded
            }
            Ok(LeaseResponse::HeldHere | LeaseResponse::HeldElsewhere(_)) | Err(_) => RecordAttempt::Pending,
        }
    }

    /// Removes `object` from the in-memory metadata cache if the metadata store has not accepted it. `recorded` is the
    /// object that the metadata store has for the same digest, if any. Returns true if `object` was removed.
    fn forget_unless(&self, object: Option<SizedObject>, recorded: Option<ObjectKey>) -> bool {
        if let Some(object) = object
            && recorded != Some(object.object)
        {
            self.metadata.forget_object(object.object);
            return true;
        }
        false
    }

    /// Schedules the deletion of an uploaded object that will never be recorded in the metadata. Do not call this after
    /// `lease.complete`: if the metadata store rejects the object there, it schedules the deletion itself.
    async fn retire(&self, object: Option<SizedObject>) {
        if let Some(object) = object
            && let Err(error) = self.metadata.retire(object).await
        {
            debug!(%error, object = %object.object, "an unrecorded object remains in the store until the next garbage \
                 collection");
        }
    }
}
