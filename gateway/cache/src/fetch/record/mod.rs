//! Stores fetched content: first in object storage, then in the metadata, where other gateways find it.
//!
//! While the metadata accepts no writes, the writes are queued as *pending records*. Their bytes are already in object
//! storage, under a provisional key. Pending records are in memory only: if the gateway ends first, its objects stay
//! unreferenced until `roadstead_upkeep::store_space` deletes them.

mod pending_record;
mod pending_writer;
mod running_records;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use parking_lot::Mutex;
use roadstead_proto::cache::entry::{BlobLocation, ContentAccess, ContentKind, ObjectKey};
use roadstead_proto::cache::lease::{FetchedContent, LeaseKey, TagOutcome};
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::media_type::MediaType;
use roadstead_proto::metadata::outcome::CompletionResult;
use roadstead_proto::time::Monotonic;
use roadstead_proto::{limits, trace};
use roadstead_storage::blob::{BlobStore, PutBody};
use roadstead_storage::error::{Rejection, StorageError};
use roadstead_storage::local_files::temp_file::TempFile;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{debug, warn};

use self::pending_record::PendingRecord;
pub(super) use self::pending_record::RecordTarget;
use self::pending_writer::PendingWriter;
use self::running_records::RunningRecords;
use crate::cluster::session::{HeldLease, LeaseResponse, Session};
use crate::metadata_cache::{AccessibleContent, CacheGeneration, MetadataCache};
use crate::metrics::CacheMetrics;
use crate::stored_objects::StoredObjects;
use roadstead_base::telemetry::log_limit::LogLimit;
use roadstead_base::telemetry::steps;
use roadstead_metadata::snapshot::UpstreamView;

static UNSTORED: LogLimit = LogLimit::new();
/// Maximum total size of the manifests that are queued for another upload attempt. Beyond that, the oldest are dropped
/// from the queue, and are stored only when they are next fetched from the upstream.
const REFUSED_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Maximum total size of the manifests that are being uploaded at once. If the store is slow, further manifests are
/// queued for a later attempt.
const STORING_BYTES_MAX: usize = 32 * 1024 * 1024;

/// When a tag has moved to a new manifest, the gateway waits at most this long for that manifest to be stored. Then it
/// updates the tag in the metadata. The wait is short, because other gateways serve the previous image until the
/// update.
const MOVED_TAG_WAIT: Duration = Duration::from_secs(1);

/// A fetched manifest that is not in the object store yet. If storing it fails, it is queued for another attempt. Later
/// pulls would not store it, because they are served from memory.
pub(super) struct UnstoredManifest {
    pub(super) target: RecordTarget,
    pub(super) content: FetchedContent,
    pub(super) bytes: Bytes,
    pub(super) tag: Option<(TagOutcome, Monotonic)>,
}

/// Whether writing a fetched manifest to the metadata replaces an earlier entry for its tag.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Supersedes {
    Nothing,
    /// The metadata already has an entry for the tag. Other gateways serve the image of that entry until it is
    /// replaced.
    Answer,
}

/// Writes fetched blobs and manifests to the object store and then to the metadata. Failed metadata writes are retried
/// later.
pub struct Recorder {
    store: Arc<dyn BlobStore>,
    metadata: Arc<MetadataCache>,
    objects: Arc<StoredObjects>,
    session: Arc<Session>,
    clock: Arc<dyn Clock>,
    metrics: CacheMetrics,
    tasks: TaskTracker,
    pending: PendingWriter,
    refused: Mutex<VecDeque<UnstoredManifest>>,
    /// Limits the bytes of manifests that are being uploaded. One permit per byte.
    storing: Arc<Semaphore>,
    /// The tags and manifests that have been answered, and are being written to the metadata.
    pub running: RunningRecords,
}

/// Wraps the bytes of a manifest as an upload body. The body counts as verified, because the digest was computed when
/// the manifest arrived.
fn manifest_body(bytes: Bytes) -> PutBody {
    PutBody::verified(Box::pin(futures::stream::iter([Ok(bytes)])))
}

impl Recorder {
    pub fn new(
        store: Arc<dyn BlobStore>,
        metadata: Arc<MetadataCache>,
        objects: Arc<StoredObjects>,
        session: Arc<Session>,
        clock: Arc<dyn Clock>,
        metrics: CacheMetrics,
        tasks: TaskTracker,
    ) -> Self {
        let pending = PendingWriter::new(Arc::clone(&metadata), Arc::clone(&session), Arc::clone(&clock));
        let refused = Mutex::default();
        let storing = Arc::new(Semaphore::new(STORING_BYTES_MAX));
        Self {
            store,
            metadata,
            objects,
            session,
            clock,
            metrics,
            tasks,
            pending,
            refused,
            storing,
            running: RunningRecords::default(),
        }
    }

    /// Describes a blob that this gateway has downloaded, for its record in the metadata. For manifests and copies from
    /// other regions, callers override the fields that differ.
    pub(super) fn fetched(&self, object: ObjectKey, size: u64, group: GroupId) -> FetchedContent {
        FetchedContent {
            object,
            region: self.session.region().clone(),
            size,
            media_type: MediaType::octet_stream(),
            kind: ContentKind::Blob,
            children: Vec::new(),
            unreadable: None,
            copied: false,
            group,
            is_prefetched: false,
        }
    }

    /// Builds a local copy of the metadata record that allows the repository of `target` to use `content`. The gateway
    /// can use this copy before the write to the metadata has completed. If an earlier version of the record is in
    /// memory, the new one is based on it.
    pub(super) fn access(&self, target: &RecordTarget, content: &FetchedContent) -> ContentAccess {
        let before = self.metadata.access(&target.entry, target.upstream_epoch, &content.object.digest);
        content.access(before.as_ref(), target.upstream_epoch, self.clock.now(), Revision::default())
    }

    /// Uploads a body to object storage. Returns whether it was stored. A failure is only logged, because clients get
    /// their bytes anyway.
    pub(super) async fn upload(&self, object: &ObjectKey, body: PutBody) -> bool {
        if self.objects.is_closed() {
            return false;
        }

        let result = self.store.put(object, body).await;
        self.is_stored(object, result)
    }

    fn is_stored<T>(&self, object: &ObjectKey, result: Result<T, StorageError>) -> bool {
        let Err(error) = result else {
            self.objects.note_write(false);
            return true;
        };

        if UNSTORED.allows() {
            warn!(%object, %error, "an object could not be stored");
        }

        let has_download_failed =
            matches!(error, StorageError::Aborted { .. } | StorageError::Rejected { source: Rejection::Digest(_), .. });
        if !has_download_failed {
            self.objects.note_write(true);
            trace::step(|| steps::not_stored(error));
        }
        false
    }

    /// Turns a complete temporary file into the stored object of its blob. Returns whether that succeeded.
    pub(super) async fn commit(&self, temp_file: TempFile) -> bool {
        let object = *temp_file.key();
        if self.objects.is_closed() {
            return false;
        }

        let result = self.store.commit(temp_file).await;
        self.is_stored(&object, result)
    }

    /// Records in the metadata that `content` is stored. If the content was requested by tag, `tag` holds the
    /// upstream's answer for that tag and the time of the answer.
    ///
    /// If the write fails, a retry is queued. Returns `None` if the content was neither recorded nor queued.
    pub(super) async fn record(
        &self,
        lease: HeldLease,
        target: RecordTarget,
        content: FetchedContent,
        tag: Option<(TagOutcome, Monotonic)>,
    ) -> Option<AccessibleContent> {
        let access = self.access(&target, &content);
        let object = content.object;
        let key = lease.key().cloned();
        let build = |key, token| {
            target.completion(key, token, Some(content.clone()), tag.clone().map(|(decision, _)| decision))
        };

        match lease.complete(build).await {
            Ok(CompletionResult::Live(Some(location))) => Some(AccessibleContent { access, location: Some(location) }),
            Ok(CompletionResult::Live(None)) => None,
            Ok(CompletionResult::Outdated) => {
                debug!(%object, "purged or changed during the download: not recorded");
                // The metadata store has rejected the write, because the cache was cleared or the upstream was
                // reconfigured during the fetch. This gateway's in-memory rows may predate that change too, so they are
                // dropped.
                self.metadata.forget();
                None
            }
            // The write may have succeeded despite the error. Retrying is safe: the retry then finds the object already
            // recorded.
            Err(error) => {
                warn!(%object, %error, "the metadata did not confirm that a stored object was recorded; retrying \
                                        later");
                Some(self.record_later(key?, target, content, tag))
            }
        }
    }

    /// Queues stored content to be recorded when the metadata accepts writes again. This gateway can use the content
    /// from now on.
    pub(super) fn record_later(
        &self,
        key: LeaseKey,
        target: RecordTarget,
        content: FetchedContent,
        tag: Option<(TagOutcome, Monotonic)>,
    ) -> AccessibleContent {
        let location = BlobLocation { key: content.object, size: content.size, stored_at: self.clock.now() };
        let accessible = AccessibleContent { access: self.access(&target, &content), location: Some(location) };
        self.pending.push(PendingRecord {
            key,
            target,
            _held: Some(self.objects.hold(content.object)),
            content: Some(content),
            tag,
            _unrecorded: self.metrics.unrecorded.begin(),
        });
        accessible
    }

    /// Stores a manifest in the background: first in the object store, then in the metadata. Without a `lease`, the
    /// metadata write is queued until one can be acquired.
    ///
    /// The manifest's tag is recorded even if the upload fails. If the tag already has an entry in the metadata
    /// (`supersedes`), the entry is updated after at most `MOVED_TAG_WAIT`, even if the upload is still running.
    pub(super) fn store_manifest(
        self: &Arc<Self>,
        (view, generation): (Arc<UpstreamView>, CacheGeneration),
        mut lease: Option<HeldLease>,
        UnstoredManifest { target, content, bytes, mut tag }: UnstoredManifest,
        supersedes: Supersedes,
    ) {
        let supersedes = supersedes == Supersedes::Answer;
        let is_full = self.is_full_for(content.group);
        let size = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
        let storing = if is_full { None } else { Arc::clone(&self.storing).try_acquire_many_owned(size).ok() };

        let recorder = Arc::clone(self);
        let unrecorded = self.metrics.unrecorded.begin();
        let running = self.running.begin(&target.entry);
        self.tasks.spawn(trace::in_background(async move {
            let _guards = (unrecorded, running);
            let _held = recorder.objects.hold(content.object);

            let object = content.object;
            let body = manifest_body(bytes.clone());
            let upload = async { storing.is_some() && recorder.upload(&object, body).await }.shared();
            let wait = if supersedes { MOVED_TAG_WAIT } else { Duration::MAX };
            if supersedes || !is_full {
                let is_uploaded_in_time = tokio::time::timeout(wait, upload.clone()).await == Ok(true);
                if !is_uploaded_in_time && let Some((decision, _)) = tag.take() {
                    recorder.confirm_tag(lease.take(), target.clone(), decision);
                }
            }

            if !upload.await {
                if !is_full {
                    recorder.store_later(UnstoredManifest { target, content, bytes, tag });
                }
                return;
            }

            let repository = target.entry.repository.clone();
            let digest = content.object.digest;
            let recorded = match lease {
                Some(lease) => recorder.record(lease, target, content, tag).await,
                None => Some(recorder.record_later(LeaseKey::Manifest(target.entry.clone()), target, content, tag)),
            };
            if let Some(recorded) = recorded {
                recorder.metadata.insert_if_current(generation, &view, &repository, &digest, recorded);
            }
        }));
    }

    fn store_later(&self, manifest: UnstoredManifest) {
        let mut refused = self.refused.lock();
        refused.push_back(manifest);
        while refused.iter().map(|manifest| manifest.bytes.len()).sum::<usize>() > REFUSED_BYTES_MAX {
            refused.pop_front();
        }
    }

    /// Periodically retries the manifests that the object store has refused.
    async fn store_refused(&self) {
        loop {
            tokio::time::sleep(limits::BUCKET_RETRY_PAUSE).await;
            while let Some(manifest) = { self.refused.lock().pop_front() } {
                let held = self.objects.hold(manifest.content.object);
                if !self.upload(&manifest.content.object, manifest_body(manifest.bytes.clone())).await {
                    self.refused.lock().push_front(manifest);
                    break;
                }
                let UnstoredManifest { target, content, tag, .. } = manifest;
                self.record_later(LeaseKey::Manifest(target.entry.clone()), target, content, tag);
                drop(held);
            }
        }
    }

    /// Stores a manifest that was copied from another region, unless another gateway does. A failure is harmless: the
    /// manifest is copied again.
    pub(super) fn store_copy(
        self: &Arc<Self>,
        (view, generation): (Arc<UpstreamView>, CacheGeneration),
        mut target: RecordTarget,
        mut content: FetchedContent,
        bytes: Bytes,
    ) {
        let recorder = Arc::clone(self);
        let unrecorded = self.metrics.unrecorded.begin();
        self.tasks.spawn(async move {
            let _unrecorded = unrecorded;
            let key = LeaseKey::Manifest(target.entry.clone());
            let acquired = recorder.session.acquire(key, target.entry.clone(), target.upstream_epoch, None).await;
            let Ok(LeaseResponse::Held(lease)) = acquired else { return };

            content.object.token = lease.token;
            target.began = Revision(lease.token.0);
            let _held = recorder.objects.hold(content.object);
            if !recorder.upload(&content.object, manifest_body(bytes)).await {
                return;
            }

            let repository = target.entry.repository.clone();
            let digest = content.object.digest;
            if let Some(recorded) = recorder.record(lease, target, content, None).await {
                recorder.metadata.insert_if_current(generation, &view, &repository, &digest, recorded);
            }
        });
    }

    /// Writes the upstream's answer for a tag to the metadata, without a manifest. With a `lease`, the write starts at
    /// once in the background. Without one, it is queued until a lease can be acquired.
    pub(super) fn confirm_tag(self: &Arc<Self>, lease: Option<HeldLease>, target: RecordTarget, decision: TagOutcome) {
        let record = PendingRecord {
            key: LeaseKey::Manifest(target.entry.clone()),
            target,
            content: None,
            _held: None,
            tag: Some((decision.clone(), self.clock.monotonic())),
            _unrecorded: self.metrics.unrecorded.begin(),
        };
        let Some(lease) = lease else { return self.pending.push(record) };

        let recorder = Arc::clone(self);
        let running = self.running.begin(&record.target.entry);
        self.tasks.spawn(async move {
            let _running = running;
            match lease.complete(|key, token| record.target.completion(key, token, None, Some(decision))).await {
                Ok(_) => {}
                Err(error) if error.code().is_retryable() => recorder.pending.push(record),
                Err(error) => debug!(%error, "the confirmation of a tag was refused"),
            }
        });
    }

    /// Whether a group has so many cache entries that no new ones are recorded for it.
    pub(super) fn is_full_for(&self, group: GroupId) -> bool {
        self.objects.is_full_for(group)
    }

    /// Retries failed writes to the metadata and failed uploads of manifests, until `stop` is cancelled.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        tokio::select! {
            () = self.pending.run(stop) => {}
            () = self.store_refused() => {}
        }
    }
}
