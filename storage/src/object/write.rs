//! The implementation of `put`: splits the body into parts and commits it atomically.
//!
//! The arrows show how the bytes flow. The commit waits for both the parts and the checksums (one MAC per block).
//!
//! ```text
//! body ─► MAC per block ─► part ─► part written (few at a time) ─┐
//!           └► checksums, written first ──────────────► commit ◄─┘
//! ```
//!
//! - **Small bodies** are not sent as multipart uploads: a body that ends within its first part is written by one
//!   `put`.
//! - **Memory**: a part reserves its bytes from the budget of all uploads before its first byte is buffered, and
//!   releases them when it is written. A put that waits for the budget holds no unwritten part, so puts cannot
//!   deadlock. If the budget is used up, bodies are only read more slowly. A stalled body keeps the memory of one part.
//! - **Dropped puts**: once begun, the commit and every clean-up run in separate tasks. If the caller was dropped
//!   before a commit ends, the object is removed again.

use std::any::Any;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures::StreamExt as _;
use object_store::{MultipartUpload, ObjectStoreExt as _, PutPayload};
use roadstead_proto::cache::entry::ObjectKey;
use roadstead_proto::limits::CHUNK_BYTES;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinSet;
use tracing::{debug, warn};

use super::error::{from_file_error, translate};
use super::handle::ObjectStoreState;
use super::key_lock::KeyGuard;
use super::{multipart_upload, stored_checksums};
use crate::blob::{ObjectStat, PutBody};
use crate::checksums::ChecksumBuilder;
use crate::error::{Operation, Rejection, Result, StorageError, TaskAborted};
use crate::local_files::temp_file::TempFile;
use crate::part_sizes::part_at;
use crate::paths;

/// Pieces of a body below this size are copied into a common buffer. Otherwise a slow body would become a list of
/// thousands of small slices, each of which keeps its whole network buffer in memory.
const SMALL_PIECE: usize = 64 * 1024;

pub(super) async fn put(inner: &Arc<ObjectStoreState>, key: &ObjectKey, body: PutBody) -> Result<ObjectStat> {
    inner.ensure_writable(Operation::Put)?;
    let mut object = UncommittedObject::begin(inner, key, body.size()).await;
    let mut body = body.into_stream();
    loop {
        let written = match body.next().await {
            Some(Ok(piece)) => match inner.admit(piece.len() as u64).await {
                Ok(()) => object.write(piece).await,
                Err(error) => Err(error),
            },
            Some(Err(error)) => Err(StorageError::from_body(key, error)),
            None => return object.commit().await,
        };
        if let Err(error) = written {
            object.discard().await;
            return Err(error);
        }
    }
}

/// A part that has at most this many bytes is not charged to the memory budget of uploads.
const UNCOUNTED_BYTES: usize = 64 * 1024;

/// Excludes other writers of the same key until dropped.
type WriteGuard = Box<dyn Any + Send>;

/// Creates a file for the body of `key`, if the store is a directory.
pub(super) async fn create_temp_file(inner: &Arc<ObjectStoreState>, key: &ObjectKey) -> Result<Option<TempFile>> {
    let Some(local) = inner.local.clone() else { return Ok(None) };
    inner.ensure_writable(Operation::Put)?;
    let key = *key;
    let guard = inner.writers.lock(key).await;
    let checksum_builder = ChecksumBuilder::new(&inner.checksum_keys);

    let disk = local.disk.clone();
    let temp_file = disk.write(move || local.create_temp_file(key, checksum_builder, Box::new(guard))).await;
    temp_file.flatten().map(Some).map_err(from_file_error)
}

/// Commits a temporary file in a separate task. If the caller is dropped, the commit is undone.
pub(super) async fn commit(inner: &Arc<ObjectStoreState>, mut temp_file: TempFile) -> Result<ObjectStat> {
    inner.ensure_writable(Operation::Put)?;
    let inner = Arc::clone(inner);
    let key = *temp_file.key();
    commit_in_task(async move {
        let guard = temp_file.take_guard();
        let result = inner.finish_temp_file(&key, temp_file).await;
        let undo = guard.map(|guard| (inner, key, guard));
        result.map(|stat| UnacknowledgedCommit { stat, undo })
    })
    .await
}

/// Runs `commit` in a task of its own, so that it ends even if the caller is cancelled. In that case the result is
/// dropped without an acknowledgement, which undoes the commit.
async fn commit_in_task(
    commit: impl Future<Output = Result<UnacknowledgedCommit>> + Send + 'static,
) -> Result<ObjectStat> {
    let committed = tokio::spawn(commit).await.map_err(|_| StorageError::unavailable(Operation::Put, TaskAborted))?;
    committed.map(UnacknowledgedCommit::acknowledge)
}

/// An uncommitted object. Dropping it removes everything that it has written.
struct UncommittedObject {
    inner: Arc<ObjectStoreState>,
    /// The state of the upload. `commit`, `discard` or `drop` takes it, whichever runs first.
    work: Option<UploadWork>,
    /// The announced size of the body, which determines the part sizes. `None` if it is unknown, and for a local
    /// directory, which has no limit on the number of parts.
    size: Option<u64>,
}

struct UploadWork {
    key: ObjectKey,
    guard: KeyGuard,
    checksum_builder: ChecksumBuilder,
    part: UploadPart,
    upload: Option<Upload>,
}

struct Upload {
    handle: Box<dyn MultipartUpload>,
    parts: JoinSet<object_store::Result<()>>,
}

impl UncommittedObject {
    async fn begin(inner: &Arc<ObjectStoreState>, key: &ObjectKey, size: Option<u64>) -> Self {
        let guard = inner.writers.lock(*key).await;
        let work = UploadWork {
            key: *key,
            guard,
            checksum_builder: ChecksumBuilder::new(&inner.checksum_keys),
            part: UploadPart::default(),
            upload: None,
        };
        let size = if inner.local.is_some() { None } else { size };
        Self { inner: Arc::clone(inner), work: Some(work), size }
    }

    async fn write(&mut self, mut piece: Bytes) -> Result<()> {
        let Self { inner, work: Some(work), size } = self else { return Ok(()) };
        let limit = inner.options.object_bytes;
        if work.checksum_builder.size() + piece.len() as u64 > limit {
            return Err(StorageError::Rejected { operation: Operation::Put, source: Rejection::TooLarge { limit } });
        }

        work.checksum_builder.update(&piece);
        while !piece.is_empty() {
            let at = work.checksum_builder.size() - piece.len() as u64;
            let part = part_at(inner.options.part_bytes as u64, *size, at);

            // A full part is sent only when the first byte of the next part arrives. So a body that exactly fills one
            // part is still written with a single request, without a multipart upload.
            if at == part.start && at > 0 {
                work.send_part(inner).await?;
            }

            // Memory for the part is reserved only once it exceeds `UNCOUNTED_BYTES`. So a put that stalls after a few
            // bytes does not hold memory that other puts need.
            if work.part.permit.is_none() && work.part.len + piece.len() > UNCOUNTED_BYTES {
                let permits = inner.options.permits_for((part.end - part.start) as usize);
                work.part.permit = Arc::clone(&inner.upload_budget).acquire_many_owned(permits).await.ok();
            }

            let free = (part.end - at) as usize;
            work.part.push(piece.split_to(free.min(piece.len())));
        }
        Ok(())
    }

    async fn commit(mut self) -> Result<ObjectStat> {
        let Some(work) = self.work.take() else { return Err(StorageError::unavailable(Operation::Put, TaskAborted)) };
        let inner = Arc::clone(&self.inner);
        commit_in_task(async move {
            let UploadWork { key, guard, checksum_builder, part, upload } = work;
            let result = inner.finish(&key, checksum_builder, part, upload).await;
            let guard: WriteGuard = Box::new(guard);
            result.map(|stat| UnacknowledgedCommit { stat, undo: Some((inner, key, guard)) })
        })
        .await
    }

    async fn discard(mut self) {
        if let Some(work) = self.work.take() {
            // The clean-up runs in a separate task, so that it completes even if the caller is dropped.
            let cleaned = tokio::spawn(work.clean_up());
            if let Err(error) = cleaned.await {
                warn!(error = &error as &dyn std::error::Error, "the clean-up after a failed put was aborted");
            }
        }
    }
}

impl Drop for UncommittedObject {
    fn drop(&mut self) {
        let Some(work) = self.work.take_if(|work| work.upload.is_some()) else { return };
        // Without a runtime there is no clean-up task. An upload to a local directory still removes its file when it is
        // dropped.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(work.clean_up());
        }
    }
}

/// An object that is committed to the store, while the caller of the put does not know that yet. If the caller is
/// cancelled, it will never record the object in the metadata. So dropping this value deletes the object.
struct UnacknowledgedCommit {
    stat: ObjectStat,
    /// What is needed to remove the object. `None` once the caller has the result.
    undo: Option<(Arc<ObjectStoreState>, ObjectKey, WriteGuard)>,
}

impl UnacknowledgedCommit {
    fn acknowledge(mut self) -> ObjectStat {
        self.undo = None;
        self.stat
    }
}

impl Drop for UnacknowledgedCommit {
    fn drop(&mut self) {
        let Some((inner, key, guard)) = self.undo.take() else { return };
        // Without a runtime the process is ending. Garbage collection removes the object later.
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        runtime.spawn(async move {
            debug!(%key, "a put was cancelled during its commit; removing the object");
            inner.remove_leftovers(&key).await;
            drop(guard);
        });
    }
}

impl UploadWork {
    async fn send_part(&mut self, inner: &ObjectStoreState) -> Result<()> {
        let failed = |error| translate(Operation::Put, &self.key, error);
        if self.upload.is_none() {
            let handle = multipart_upload::begin(inner, &self.key).await.map_err(failed)?;
            self.upload = Some(Upload { handle, parts: JoinSet::new() });
        }

        if let Some(upload) = &mut self.upload {
            upload.wait_below(inner.options.parts_in_flight).await.map_err(failed)?;
            upload.send(&mut self.part);
        }
        Ok(())
    }

    /// Aborts the upload, and then unlocks the key for other writers. Nothing was committed, so nothing else has to be
    /// removed.
    async fn clean_up(self) {
        if let Some(upload) = self.upload {
            upload.abort(&self.key).await;
        }
        drop(self.guard);
    }
}

impl Upload {
    fn send(&mut self, part: &mut UploadPart) {
        let (payload, permit) = part.take();
        let written = self.handle.put_part(payload);
        self.parts.spawn(async move {
            let _permit = permit;
            written.await
        });
    }

    async fn wait_below(&mut self, limit: usize) -> object_store::Result<()> {
        while self.parts.len() >= limit {
            let Some(part) = self.parts.join_next().await else { break };
            part??;
        }
        Ok(())
    }

    async fn complete(&mut self, mut last: UploadPart) -> object_store::Result<()> {
        if last.len > 0 {
            self.send(&mut last);
        }
        self.wait_below(1).await?;
        self.handle.complete().await.map(drop)
    }

    async fn abort(mut self, key: &ObjectKey) {
        self.parts.shutdown().await;
        // The abort is expected to fail after a failed commit to a local directory, because `LocalFileSystem` no longer
        // knows its temporary file. `clear_temp_files` removes that file instead.
        if let Err(error) = self.handle.abort().await {
            debug!(%key, error = &error as &dyn std::error::Error, "failed to abort an upload");
        }
    }
}

impl ObjectStoreState {
    /// Writes the rest of the body and commits the object. After an error nothing is visible.
    async fn finish(
        &self,
        key: &ObjectKey,
        checksum_builder: ChecksumBuilder,
        mut part: UploadPart,
        mut upload: Option<Upload>,
    ) -> Result<ObjectStat> {
        let size = checksum_builder.size();
        let committed = async {
            if size > CHUNK_BYTES {
                // The checksums are written before the object, so that a visible object always has them.
                stored_checksums::store(self, key, &checksum_builder.finish()).await?;
            }
            let stored = match &mut upload {
                Some(upload) => upload.complete(part).await,
                None => {
                    let (payload, _permit) = part.take();
                    self.store.put(&paths::object_path(key), payload).await.map(drop)
                }
            };
            stored.map_err(|error| translate(Operation::Put, key, error))
        };
        let Err(error) = committed.await else { return Ok(ObjectStat { size }) };

        if let Some(upload) = upload {
            upload.abort(key).await;
        }
        // A failed commit may still have created the object: the rename succeeded but the sync failed, or the response
        // was lost.
        self.remove_leftovers(key).await;
        Err(error)
    }

    /// Commits a body that is already in a temporary file: stores its checksums, and renames the file. After an error
    /// nothing is visible.
    async fn finish_temp_file(&self, key: &ObjectKey, mut temp_file: TempFile) -> Result<ObjectStat> {
        let Some(local) = self.local.clone() else {
            return Err(StorageError::Rejected { operation: Operation::Put, source: Rejection::ForeignTempFile(*key) });
        };

        let checksum_builder = temp_file.take_checksum_builder();
        let target = local.object(key);
        let size = checksum_builder.size();
        let committed = async {
            if size > CHUNK_BYTES {
                stored_checksums::store(self, key, &checksum_builder.finish()).await?;
            }
            let renamed = local.disk.sync(size, move || temp_file.rename(&target)).await;
            renamed.flatten().map_err(from_file_error)
        };

        match committed.await {
            Ok(()) => Ok(ObjectStat { size }),
            Err(error) => {
                self.remove_leftovers(key).await;
                Err(error)
            }
        }
    }

    /// Removes everything that a writer of `key` may have left. The caller must hold the write lock of the key, so that
    /// no other writer uses it.
    async fn remove_leftovers(&self, key: &ObjectKey) {
        match self.remove(key).await {
            // An outage is not logged here: it is reported elsewhere, and every put fails during it.
            Ok(()) | Err(StorageError::Unavailable { .. }) => {}
            Err(error) => {
                let error = &error as &dyn std::error::Error;
                warn!(%key, error, "failed to remove an unreferenced object; garbage collection removes it later");
            }
        }

        if let Some(local) = &self.local {
            local.clear_temp_files(*key).await;
        }
    }
}

/// A part that is being filled.
#[derive(Default)]
struct UploadPart {
    pieces: Vec<Bytes>,
    /// A buffer into which small pieces of the body are copied, so that they do not keep their network buffers in
    /// memory.
    tail: BytesMut,
    len: usize,
    /// This part's share of the memory budget of all uploads.
    permit: Option<OwnedSemaphorePermit>,
}

impl UploadPart {
    fn push(&mut self, piece: Bytes) {
        self.len += piece.len();
        if piece.len() >= SMALL_PIECE {
            self.close_tail();
            self.pieces.push(piece);
            return;
        }

        if self.tail.len() + piece.len() > 4 * SMALL_PIECE {
            self.close_tail();
        }
        self.tail.extend_from_slice(&piece);
    }

    fn close_tail(&mut self) {
        if !self.tail.is_empty() {
            self.pieces.push(std::mem::take(&mut self.tail).freeze());
        }
    }

    fn take(&mut self) -> (PutPayload, Option<OwnedSemaphorePermit>) {
        self.close_tail();
        self.len = 0;
        (std::mem::take(&mut self.pieces).into_iter().collect(), self.permit.take())
    }
}
