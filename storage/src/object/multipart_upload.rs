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

use super::handle::Inner;
use super::list::modified;
use crate::error::{Operation, StorageError};
use crate::key;
use crate::object::error::without_object;

/// The first line of a record: the version of its format.
const RECORD_HEADING: &str = "roadstead-upload 1\n";
/// Larger files are not records. The ids of known stores have some hundred bytes.
const RECORD_MAX_BYTES: u64 = 16 * 1024;
/// Most concurrent aborts of unfinished uploads.
const CONCURRENT_ABORTS_MAX: usize = 8;

/// Begins the upload of an object. Its parts are removed if the upload is aborted, or if this process is killed.
pub(super) async fn begin(inner: &Inner, key: &ObjectKey) -> Result<Box<dyn MultipartUpload>> {
    let path = key::object_path(key);
    let Some(uploads) = &inner.uploads else { return inner.store.put_multipart(&path).await };
    let id = uploads.create_multipart(&path).await?;
    let record = key::upload_path(key, &id);
    let written = inner.store.put(&record, format!("{RECORD_HEADING}{id}").into()).await;
    let store = Arc::clone(&inner.store);
    let uploads = Arc::clone(uploads);
    let mut upload = UploadById { store, uploads, path, id, record, next: 0, parts: Arc::default() };
    // Without a record, the upload could never be found again.
    if let Err(record_error) = written {
        if let Err(error) = upload.abort().await {
            let error = &error as &dyn std::error::Error;
            tracing::warn!(%key, upload = upload.id, error, "failed to abort an unrecorded upload; it stays in the store");
        }
        return Err(record_error);
    }
    Ok(Box::new(upload))
}

/// Aborts the uploads that were recorded before `begun_before`, and returns their number. The records of those that
/// cannot be aborted now remain.
pub(super) async fn abort_unfinished(inner: &Inner, begun_before: Timestamp) -> Result<u64, StorageError> {
    let Some(uploads) = &inner.uploads else { return Ok(0) };
    let records = inner.store.list(Some(&key::UPLOADS.into()));
    let due = records.try_filter(|record| std::future::ready(modified(record) < begun_before));
    let aborted = due.map_ok(async |record| {
        let aborted = abort_recorded(&*inner.store, &**uploads, &record).await;
        Ok(aborted.unwrap_or_else(|error| {
            let error = &error as &dyn std::error::Error;
            tracing::warn!(record = %record.location, error, "failed to abort an unfinished upload; this is tried again");
            false
        }))
    });
    let aborted = aborted.try_buffer_unordered(CONCURRENT_ABORTS_MAX);
    let count = aborted.try_fold(0, async |count, is_aborted| Ok(count + u64::from(is_aborted))).await;
    count.map_err(|error| without_object(Operation::List, error))
}

/// Returns whether `record` was a record of an upload.
async fn abort_recorded(store: &dyn ObjectStore, uploads: &dyn MultipartStore, record: &ObjectMeta) -> Result<bool> {
    let Some(key) = key::parse_upload(&record.location) else { return Ok(false) };
    let mut text = Vec::new();
    if record.size <= RECORD_MAX_BYTES {
        match store.get(&record.location).await {
            Ok(response) => text = response.bytes().await?.into(),
            // The upload has just ended.
            Err(Error::NotFound { .. }) => return Ok(false),
            Err(error) => return Err(error),
        }
    }
    let text = String::from_utf8_lossy(&text);
    let Some(id) = text.strip_prefix(RECORD_HEADING) else {
        tracing::warn!(record = %record.location, "ignoring the record of an upload: it has the format of another release");
        return Ok(false);
    };
    abort(uploads, &key::object_path(&key), &id.to_owned()).await?;
    remove_record(store, &record.location).await?;
    Ok(true)
}

/// A missing upload counts as aborted: it was completed, or the response to an earlier abort was lost.
async fn abort(uploads: &dyn MultipartStore, path: &Path, id: &String) -> Result<()> {
    match uploads.abort_multipart(path, id).await {
        Err(Error::NotFound { .. }) => Ok(()),
        result => result,
    }
}

async fn remove_record(store: &dyn ObjectStore, record: &Path) -> Result<()> {
    match store.delete(record).await {
        Err(Error::NotFound { .. }) => Ok(()),
        result => result,
    }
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
    /// Removes the record in a separate task, because the commit of the object does not depend on it. A record that
    /// remains is removed by [`abort_unfinished`].
    fn end(&self) {
        let store = Arc::clone(&self.store);
        let record = self.record.clone();
        tokio::spawn(async move {
            if let Err(error) = remove_record(&*store, &record).await {
                let error = &error as &dyn std::error::Error;
                tracing::debug!(%record, error, "failed to remove the record of an upload that has ended");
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
        self.end();
        Ok(completed)
    }

    async fn abort(&mut self) -> Result<()> {
        abort(&*self.uploads, &self.path, &self.id).await?;
        self.end();
        Ok(())
    }
}
