//! Multipart uploads: begin, complete, abort, and the abort of those whose gateway was killed.
//!
//! A cloud store keeps the parts of an upload until it is completed, or aborted by its id, and no listing contains them.
//! So the id of each running upload is recorded in the store itself, where every gateway finds it:
//!
//! ```text
//! uploads/<algorithm>/<hex>.<token>/<hash of the id>
//!     roadstead-upload 1
//!     <the store's own id of the upload>
//! ```
//!
//! The record is written before the first part is sent, and removed after the upload has ended. An upload without parts
//! has no record if its gateway is killed in between; it takes no space.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use futures::{FutureExt as _, TryStreamExt as _};
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::{
    Error, MultipartUpload, ObjectMeta, ObjectStore, ObjectStoreExt as _, PutPayload, PutResult, Result, UploadPart,
};
use parking_lot::Mutex;
use roadstead_proto::cache::entry::ObjectKey;
use roadstead_proto::time::Timestamp;
use tracing::{debug, warn};

use super::error::{failed_to, ignore_missing};
use super::handle::ObjectStoreState;
use super::list::modified;
use crate::error::{Operation, StorageError};
use crate::paths;

/// The first line of the file that records a running multipart upload. It states the version of the file's format.
const RECORD_HEADING: &str = "roadstead-upload 1\n";
/// Size limit of the file that records a running multipart upload. A larger file is not read. The upload ids of known
/// stores have a few hundred bytes.
const RECORD_MAX_BYTES: u64 = 16 * 1024;
/// Most concurrent aborts of unfinished uploads.
const CONCURRENT_ABORTS_MAX: usize = 8;

/// Begins the multipart upload of an object. If the store would keep the parts after a crash, the upload's id is
/// recorded, so that any gateway can abort the upload later.
pub(super) async fn begin(inner: &ObjectStoreState, key: &ObjectKey) -> Result<Box<dyn MultipartUpload>> {
    let path = paths::object_path(key);
    let Some(uploads) = &inner.uploads else { return inner.store.put_multipart(&path).await };

    let id = uploads.create_multipart(&path).await?;
    let record = paths::upload_path(key, &id);
    let written = inner.store.put(&record, format!("{RECORD_HEADING}{id}").into()).await;
    let store = Arc::clone(&inner.store);
    let uploads = Arc::clone(uploads);
    let mut upload = UploadById { store, uploads, path, id, record, next: 0, parts: Arc::default() };

    // A file in the bucket records the upload's id. If that file cannot be written, the upload is aborted: no gateway
    // could find and abort it after a crash.
    if let Err(record_error) = written {
        if let Err(error) = upload.abort().await {
            let error = &error as &dyn std::error::Error;
            warn!(%key, upload = upload.id, error, "failed to abort an unrecorded upload; it stays in the store");
        }
        return Err(record_error);
    }
    Ok(Box::new(upload))
}

/// Aborts the multipart uploads that began before `begun_before`, and returns their number. If an abort fails, the file
/// that records the upload stays, so that a later call tries again.
pub(super) async fn abort_unfinished(inner: &ObjectStoreState, begun_before: Timestamp) -> Result<u64, StorageError> {
    let Some(uploads) = &inner.uploads else { return Ok(0) };
    let records = inner.store.list(Some(&paths::UPLOADS.into()));
    let due = records.try_filter(|record| std::future::ready(modified(record) < begun_before));
    let aborted = due.map_ok(async |record| {
        let aborted = abort_recorded(&*inner.store, &**uploads, &record).await;
        Ok(aborted.unwrap_or_else(|error| {
            let error = &error as &dyn std::error::Error;
            warn!(record = %record.location, error, "failed to abort an unfinished upload; retrying later");
            false
        }))
    });

    let aborted = aborted.try_buffer_unordered(CONCURRENT_ABORTS_MAX);
    let count = aborted.try_fold(0, async |count, is_aborted| Ok(count + u64::from(is_aborted))).await;
    count.map_err(failed_to(Operation::List))
}

/// Aborts the multipart upload whose id is stored in the file `record`, and removes that file. Returns `false` if the
/// file is gone or is not valid.
async fn abort_recorded(store: &dyn ObjectStore, uploads: &dyn MultipartStore, record: &ObjectMeta) -> Result<bool> {
    let Some(key) = paths::parse_upload(&record.location) else { return Ok(false) };

    let mut text = Vec::new();
    if record.size <= RECORD_MAX_BYTES {
        match store.get(&record.location).await {
            Ok(response) => text = response.bytes().await?.into(),
            // The file was removed after it was listed, so the upload has just ended.
            Err(Error::NotFound { .. }) => return Ok(false),
            Err(error) => return Err(error),
        }
    }

    let text = String::from_utf8_lossy(&text);
    let Some(id) = text.strip_prefix(RECORD_HEADING) else {
        warn!(record = %record.location, "ignoring the record of an upload: it has the format of another release");
        return Ok(false);
    };

    abort(uploads, &paths::object_path(&key), &id.to_owned()).await?;
    remove_record(store, &record.location).await?;
    Ok(true)
}

/// A missing upload counts as aborted: it was completed, or the response to an earlier abort was lost.
async fn abort(uploads: &dyn MultipartStore, path: &Path, id: &String) -> Result<()> {
    ignore_missing(uploads.abort_multipart(path, id).await)
}

async fn remove_record(store: &dyn ObjectStore, record: &Path) -> Result<()> {
    ignore_missing(store.delete(record).await)
}

struct UploadById {
    store: Arc<dyn ObjectStore>,
    uploads: Arc<dyn MultipartStore>,
    path: Path,
    id: String,
    record: Path,
    next: usize,
    /// Ids of the finished parts, in any order. Locked only to push, never across an await.
    parts: Arc<Mutex<Vec<(usize, PartId)>>>,
}

impl UploadById {
    /// Removes the file that records this upload. That runs in a separate task, because the commit of the object does
    /// not depend on it. If it fails, [`abort_unfinished`] removes the file later.
    fn remove_record_in_background(&self) {
        let store = Arc::clone(&self.store);
        let record = self.record.clone();
        tokio::spawn(async move {
            if let Err(error) = remove_record(&*store, &record).await {
                let error = &error as &dyn std::error::Error;
                debug!(%record, error, "failed to remove the record of an upload that has ended");
            }
        });
    }
}

impl fmt::Debug for UploadById {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UploadById").field("path", &self.path).field("id", &self.id).finish_non_exhaustive()
    }
}

#[async_trait]
impl MultipartUpload for UploadById {
    fn put_part(&mut self, data: PutPayload) -> UploadPart {
        let uploads = Arc::clone(&self.uploads);
        let path = self.path.clone();
        let id = self.id.clone();
        let index = self.next;
        let parts = Arc::clone(&self.parts);
        self.next += 1;

        async move {
            let part = uploads.put_part(&path, &id, index, data).await?;
            parts.lock().push((index, part));
            Ok(())
        }
        .boxed()
    }

    async fn complete(&mut self) -> Result<PutResult> {
        let mut parts = std::mem::take(&mut *self.parts.lock());
        parts.sort_unstable_by_key(|(index, _)| *index);
        let parts = parts.into_iter().map(|(_, part)| part).collect();

        let completed = self.uploads.complete_multipart(&self.path, &self.id, parts).await?;
        self.remove_record_in_background();
        Ok(completed)
    }

    async fn abort(&mut self) -> Result<()> {
        abort(&*self.uploads, &self.path, &self.id).await?;
        self.remove_record_in_background();
        Ok(())
    }
}
