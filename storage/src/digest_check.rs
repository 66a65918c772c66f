//! Hashes bodies while they stream. The inner `put` commits only if the digest matches.
//!
//! Only bodies that their producer does not verify are hashed here. A download already hashes what it downloads for its
//! clients. Hashing again would cost more than the rest of the put (SHA-256 runs at some 1.8 GB/s per core, BLAKE3 at
//! 5 GB/s). The producer selects the kind of body by the constructor ([`PutBody::unchecked`] or
//! [`PutBody::verified`]), so no setting can disable the check for all bodies.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use roadstead_proto::cache::entry::ObjectKey;
use roadstead_proto::image::digest::{Digest, Verifier};
use roadstead_proto::time::Timestamp;

use crate::blob::{BlobStore, BlobStream, BodyStream, ListedObject, ListingScope, ObjectStat, PutBody, SignedUrl};
use crate::disk_tier::DiskTier;
use crate::error::StorageError;
use crate::temp_file::TempFile;

/// Refuses bodies that do not match the digest in their key.
#[derive(Debug)]
pub struct VerifiedStore {
    inner: Arc<dyn BlobStore>,
}

impl VerifiedStore {
    /// Adds verification to `inner`.
    pub fn new(inner: Arc<dyn BlobStore>) -> Self {
        Self { inner }
    }
}

#[deny(clippy::missing_trait_methods, reason = "a default method would bypass the inner store")]
#[async_trait]
impl BlobStore for VerifiedStore {
    async fn stat(&self, key: &ObjectKey) -> Result<ObjectStat, StorageError> {
        self.inner.stat(key).await
    }

    async fn get(&self, key: &ObjectKey, size: u64, range: Range<u64>) -> Result<BlobStream, StorageError> {
        self.inner.get(key, size, range).await
    }

    async fn get_uncached(&self, key: &ObjectKey, size: u64, range: Range<u64>) -> Result<BlobStream, StorageError> {
        self.inner.get_uncached(key, size, range).await
    }

    fn disk_tier(&self) -> Option<&Arc<DiskTier>> {
        self.inner.disk_tier()
    }

    fn reads_from_disk(&self, key: &ObjectKey, at: u64) -> bool {
        self.inner.reads_from_disk(key, at)
    }

    async fn put(&self, key: &ObjectKey, body: PutBody) -> Result<ObjectStat, StorageError> {
        let size = body.size();
        let body = if body.is_vouched() { body } else { PutBody::verified(verified(body.into_stream(), key.digest)) };
        self.inner.put(key, body.with_size(size)).await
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
        self.inner.presign(key, ttl).await
    }

    async fn probe(&self) -> Result<(), StorageError> {
        self.inner.probe().await
    }
}

/// Returns `body` with an error at its end if it does not match `digest`.
fn verified(body: BodyStream, digest: Digest) -> BodyStream {
    let state = Some((body, Verifier::new(digest)));
    futures::stream::unfold(state, |state| async move {
        let (mut body, mut verifier) = state?;
        match body.next().await {
            Some(Ok(piece)) => {
                verifier.update(&piece);
                Some((Ok(piece), Some((body, verifier))))
            }
            Some(Err(error)) => Some((Err(error), None)),
            None => verifier.finish().err().map(|mismatch| (Err(mismatch.into()), None)),
        }
    })
    .boxed()
}
