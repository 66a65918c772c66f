//! Counts calls per digest.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::BoxStream;
use roadstead_proto::cache::entry::ObjectKey;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::time::Timestamp;

use crate::blob::{BlobStore, BlobStream, ListedObject, ListingScope, ObjectStat, PutBody, SignedUrl};
use crate::error::{Operation, StorageError};
use crate::local_files::temp_file::TempFile;

/// Counts the calls to an inner store.
#[derive(Debug)]
pub struct CountingStore {
    inner: Arc<dyn BlobStore>,
    calls: Mutex<HashMap<(Operation, Digest), usize>>,
    requested_bytes: Mutex<HashMap<Digest, u64>>,
}

impl CountingStore {
    /// Wraps `inner`.
    pub fn new(inner: Arc<dyn BlobStore>) -> Arc<Self> {
        Arc::new(Self { inner, calls: Mutex::default(), requested_bytes: Mutex::default() })
    }

    /// Number of calls of `operation` for `digest`.
    pub fn calls(&self, operation: Operation, digest: &Digest) -> usize {
        self.calls.lock().unwrap().get(&(operation, *digest)).copied().unwrap_or(0)
    }

    /// Number of bytes that calls of `get` requested for `digest`.
    pub fn requested_bytes(&self, digest: &Digest) -> u64 {
        self.requested_bytes.lock().unwrap().get(digest).copied().unwrap_or(0)
    }

    fn count(&self, operation: Operation, key: &ObjectKey) {
        *self.calls.lock().unwrap().entry((operation, key.digest)).or_default() += 1;
    }
}

#[deny(clippy::missing_trait_methods, reason = "a default method would bypass the inner store")]
#[async_trait]
impl BlobStore for CountingStore {
    async fn stat(&self, key: &ObjectKey) -> Result<ObjectStat, StorageError> {
        self.count(Operation::Stat, key);
        self.inner.stat(key).await
    }

    async fn get(&self, key: &ObjectKey, size: u64, range: Range<u64>) -> Result<BlobStream, StorageError> {
        self.count(Operation::Get, key);
        *self.requested_bytes.lock().unwrap().entry(key.digest).or_default() += range.end - range.start;
        self.inner.get(key, size, range).await
    }

    async fn get_uncached(&self, key: &ObjectKey, size: u64, range: Range<u64>) -> Result<BlobStream, StorageError> {
        self.inner.get_uncached(key, size, range).await
    }

    fn reads_from_disk(&self, key: &ObjectKey, at: u64) -> bool {
        self.inner.reads_from_disk(key, at)
    }

    async fn put(&self, key: &ObjectKey, body: PutBody) -> Result<ObjectStat, StorageError> {
        self.count(Operation::Put, key);
        self.inner.put(key, body).await
    }

    async fn create_temp_file(&self, key: &ObjectKey) -> Result<Option<TempFile>, StorageError> {
        self.inner.create_temp_file(key).await
    }

    async fn commit(&self, temp_file: TempFile) -> Result<ObjectStat, StorageError> {
        self.count(Operation::Put, temp_file.key());
        self.inner.commit(temp_file).await
    }

    async fn delete(&self, key: &ObjectKey) -> Result<(), StorageError> {
        self.count(Operation::Delete, key);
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
        self.count(Operation::Presign, key);
        self.inner.presign(key, ttl).await
    }

    async fn probe(&self) -> Result<(), StorageError> {
        self.inner.probe().await
    }
}
