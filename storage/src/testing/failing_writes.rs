//! A store that simulates disk errors: at the first byte, in the middle, or at the end of a body.

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::BoxStream;
use roadstead_proto::cache::entry::ObjectKey;
use roadstead_proto::time::Timestamp;

use crate::blob::{BlobStore, BlobStream, ListedObject, ListingScope, ObjectStat, PutBody, SignedUrl};
use crate::error::{Operation, Rejection, StorageError};
use crate::local_files::temp_file::TempFile;

/// Where writes fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteFailure {
    /// Writes succeed.
    Nowhere,
    /// Before the first byte of each body.
    AtOpen,
    /// After this many bytes of each body.
    After(u64),
    /// At the commit, after the whole body was written.
    AtCommit,
}

/// A store whose writes can be made to fail.
#[derive(Debug)]
pub struct FailingWrites {
    inner: Arc<dyn BlobStore>,
    failure: Mutex<WriteFailure>,
}

impl FailingWrites {
    /// Wraps `inner`. `failure` determines where writes fail.
    pub fn new(inner: Arc<dyn BlobStore>, failure: WriteFailure) -> Arc<Self> {
        Arc::new(Self { inner, failure: Mutex::new(failure) })
    }

    /// Changes where writes fail.
    pub fn set(&self, failure: WriteFailure) {
        *self.failure.lock().unwrap() = failure;
    }

    fn failure(&self) -> WriteFailure {
        *self.failure.lock().unwrap()
    }
}

fn disk_full() -> StorageError {
    let cause = std::io::Error::from(std::io::ErrorKind::StorageFull);
    StorageError::Rejected { operation: Operation::Put, source: Rejection::Refused(Arc::new(cause)) }
}

#[deny(clippy::missing_trait_methods, reason = "a default method would bypass the inner store")]
#[async_trait]
impl BlobStore for FailingWrites {
    async fn stat(&self, key: &ObjectKey) -> Result<ObjectStat, StorageError> {
        self.inner.stat(key).await
    }

    async fn get(&self, key: &ObjectKey, size: u64, range: Range<u64>) -> Result<BlobStream, StorageError> {
        self.inner.get(key, size, range).await
    }

    async fn get_uncached(&self, key: &ObjectKey, size: u64, range: Range<u64>) -> Result<BlobStream, StorageError> {
        self.inner.get_uncached(key, size, range).await
    }

    fn reads_from_disk(&self, key: &ObjectKey, at: u64) -> bool {
        self.inner.reads_from_disk(key, at)
    }

    async fn put(&self, key: &ObjectKey, body: PutBody) -> Result<ObjectStat, StorageError> {
        match self.failure() {
            WriteFailure::Nowhere => self.inner.put(key, body).await,
            // Like a real store, this does not read the rest of a body that it cannot store.
            _ => Err(disk_full()),
        }
    }

    async fn create_temp_file(&self, key: &ObjectKey) -> Result<Option<TempFile>, StorageError> {
        let failure = self.failure();
        if failure == WriteFailure::AtOpen {
            return Err(disk_full());
        }
        let mut temp_file = self.inner.create_temp_file(key).await?;
        if let (WriteFailure::After(limit), Some(temp_file)) = (failure, &mut temp_file) {
            temp_file.fail_after(limit);
        }
        Ok(temp_file)
    }

    async fn commit(&self, temp_file: TempFile) -> Result<ObjectStat, StorageError> {
        match self.failure() {
            WriteFailure::Nowhere => self.inner.commit(temp_file).await,
            _ => Err(disk_full()),
        }
    }

    async fn delete(&self, key: &ObjectKey) -> Result<(), StorageError> {
        self.inner.delete(key).await
    }

    fn list(&self, scope: ListingScope) -> BoxStream<'static, Result<ListedObject, StorageError>> {
        self.inner.list(scope)
    }

    async fn abort_uploads(&self, begun_before: Timestamp) -> Result<u64, StorageError> {
        self.inner.abort_uploads(begun_before).await
    }

    async fn time(&self) -> Result<Option<Timestamp>, StorageError> {
        self.inner.time().await
    }

    async fn presign(&self, key: &ObjectKey, ttl: Duration) -> Result<Option<SignedUrl>, StorageError> {
        self.inner.presign(key, ttl).await
    }

    async fn probe(&self) -> Result<(), StorageError> {
        self.inner.probe().await
    }
}
