//! A store that supports signed URLs.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::BoxStream;
use roadstead_proto::cache::entry::ObjectKey;
use roadstead_proto::time::Timestamp;

use crate::blob::{BlobStore, BlobStream, ListedObject, ListingScope, ObjectStat, PutBody, SignedUrl};
use crate::error::StorageError;
use crate::local_files::temp_file::TempFile;

/// Adds URLs to an inner store. No server listens at them.
#[derive(Debug)]
pub struct SigningStore {
    inner: Arc<dyn BlobStore>,
    bucket_url: &'static str,
}

impl SigningStore {
    /// Wraps `inner`. The signed URLs start with `bucket_url`.
    pub fn new(inner: Arc<dyn BlobStore>, bucket_url: &'static str) -> Arc<Self> {
        Arc::new(Self { inner, bucket_url })
    }
}

#[deny(clippy::missing_trait_methods, reason = "a default method would bypass the inner store")]
#[async_trait]
impl BlobStore for SigningStore {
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
        self.inner.put(key, body).await
    }

    async fn create_temp_file(&self, key: &ObjectKey) -> Result<Option<TempFile>, StorageError> {
        self.inner.create_temp_file(key).await
    }

    async fn commit(&self, temp_file: TempFile) -> Result<ObjectStat, StorageError> {
        self.inner.commit(temp_file).await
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
        let hex = key.digest.hex();
        let seconds = ttl.as_secs();
        Ok(Some(SignedUrl::new(format!("{}/{hex}?expires={seconds}&signature=0", self.bucket_url))))
    }

    async fn probe(&self) -> Result<(), StorageError> {
        self.inner.probe().await
    }
}
