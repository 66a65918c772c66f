//! Loads and stores the checksums of large objects. Creates them again if they are missing or cannot be used.

use std::sync::Arc;

use object_store::ObjectStoreExt as _;
use roadstead_proto::cache::entry::ObjectKey;

use super::blocks::Blocks;
use super::error::translate;
use super::handle::ObjectStoreState;
use super::read_speed::IfSlow;
use crate::checksums::{Checksums, ChecksumsError, encoded_len};
use crate::error::{Damage, Operation, Result, StorageError, TaskAborted};
use crate::paths;

/// Returns the checksums of a large object, from memory or from the store.
pub(super) async fn load(inner: &ObjectStoreState, key: &ObjectKey, size: u64) -> Result<Arc<Checksums>> {
    let checksums = inner.checksums.get_or_load(key, read(inner, key, size)).await?;
    // The cache key does not include the size, so another caller may have cached checksums for a different size.
    if checksums.size() == size { Ok(checksums) } else { Err(StorageError::wrong_size(key, size, checksums.size())) }
}

async fn read(inner: &ObjectStoreState, key: &ObjectKey, size: u64) -> Result<Arc<Checksums>> {
    let unusable = |error: ChecksumsError| StorageError::corrupt(key, Damage::Checksums(error));
    let response = match inner.store.get(&paths::checksums_path(key)).await {
        Ok(response) => response,
        Err(error) => {
            return Err(match inner.convert_error(Operation::Get, key, error).await {
                StorageError::NotFound { .. } => unusable(ChecksumsError::Missing),
                other => other,
            });
        }
    };

    // The size is checked before the body is read, so that stored data never determines how much memory is allocated.
    if response.meta.size != encoded_len(size) {
        return Err(unusable(ChecksumsError::Invalid));
    }

    let stored = response.bytes().await.map_err(|error| translate(Operation::Get, key, error))?;
    Checksums::decode(&stored, &inner.checksum_keys, &key.digest, size)
        .map(Arc::new)
        .ok_or_else(|| unusable(ChecksumsError::Invalid))
}

/// Stores the checksums of a large object.
pub(super) async fn store(inner: &ObjectStoreState, key: &ObjectKey, checksums: &Checksums) -> Result<()> {
    inner.ensure_writable(Operation::Put)?;
    let stored = inner.store.put(&paths::checksums_path(key), checksums.encode(&key.digest).into()).await;
    stored.map(drop).map_err(|error| translate(Operation::Put, key, error))
}

/// Reads a whole object, verifies it against its digest, and stores new checksums. `cause` says why the old checksums
/// cannot be used: the secret key was replaced, or they were changed or deleted.
pub(super) async fn recreate(
    inner: &Arc<ObjectStoreState>,
    key: &ObjectKey,
    size: u64,
    cause: ChecksumsError,
) -> Result<Arc<Checksums>> {
    let inner = Arc::clone(inner);
    let key = *key;
    // This runs in a separate task, so that the new checksums are stored even if the client disconnects meanwhile.
    let recreated = tokio::spawn(async move {
        let _guard = inner.writers.lock(key).await;
        // Another reader may have recreated the checksums while this task waited for the lock.
        if let Ok(checksums) = load(&inner, &key, size).await {
            return Ok(checksums);
        }

        tracing::info!(object = %key, %cause, "the checksums of an object cannot be used: verifying the whole object");
        let mut blocks = Blocks::open(&inner, &key, size, 0..size, IfSlow::Wait).await?;
        let checksums = Arc::new(blocks.verify_object(&inner.checksum_keys, drop).await?);

        if let Err(error) = store(&inner, &key, &checksums).await {
            let error = &error as &dyn std::error::Error;
            tracing::warn!(object = %key, error, "failed to store checksums: the next start verifies the whole object again");
        }
        inner.checksums.insert(&key, Arc::clone(&checksums)).await;
        Ok(checksums)
    });
    recreated.await.unwrap_or_else(|_| Err(StorageError::unavailable(Operation::Get, TaskAborted)))
}
