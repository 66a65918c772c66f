//! The handle of an open store, which its reads, writes and listings share.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use object_store::multipart::MultipartStore;
use object_store::{ObjectStore, ObjectStoreExt as _};
use roadstead_proto::cache::entry::ObjectKey;
use tokio::sync::Semaphore;

use super::error::{from_file_error, ignore_missing, translate};
use super::format_marker::check_present;
use super::key_lock::Writers;
use super::local::LocalDirectory;
use super::read_speed::ReadSpeed;
use super::upload_concurrency::ObjectTierOptions;
use crate::checksums::ChecksumKeys;
use crate::cloud::url_signer::UrlSigner;
use crate::error::{Operation, Result, StorageError};
use crate::local_files::verified_files::VerifiedFiles;
use crate::memory_use::buffer_pool::BufferPool;
use crate::memory_use::caches::ChecksumMemory;
use crate::paths;

pub(super) struct ObjectStoreState {
    pub(super) store: Arc<dyn ObjectStore>,
    /// The low-level multipart API, which exposes upload ids. With the id, another process can abort an upload after a
    /// crash. `None` if the store removes abandoned uploads itself.
    pub(super) uploads: Option<Arc<dyn MultipartStore>>,
    /// Signs URLs for clients.
    pub(super) signer: Option<Arc<UrlSigner>>,
    pub(super) local: Option<Arc<LocalDirectory>>,
    /// Whether this process only reads the store, for example because it belongs to another region.
    pub(super) is_read_only: bool,
    /// Whether writes and deletions are refused, because the store is not known to belong to this cluster.
    pub(super) is_write_protected: AtomicBool,
    pub(super) options: ObjectTierOptions,
    pub(super) checksum_keys: ChecksumKeys,
    pub(super) checksums: ChecksumMemory,
    pub(super) verified_files: Arc<VerifiedFiles>,
    pub(super) pool: Arc<BufferPool>,
    pub(super) speed: Arc<ReadSpeed>,
    /// Limits the memory of all uploads. One permit stands for `options.part_bytes`, the size of the smallest part.
    pub(super) upload_budget: Arc<Semaphore>,
    pub(super) writers: Arc<Writers>,
}

impl ObjectStoreState {
    pub(super) fn new(
        store: Arc<dyn ObjectStore>,
        uploads: Option<Arc<dyn MultipartStore>>,
        signer: Option<Arc<UrlSigner>>,
        local: Option<Arc<LocalDirectory>>,
        checksum_keys: ChecksumKeys,
        options: ObjectTierOptions,
    ) -> Self {
        Self {
            store,
            uploads,
            signer,
            local,
            is_read_only: false,
            is_write_protected: AtomicBool::new(false),
            options,
            checksum_keys,
            checksums: ChecksumMemory::new(options.checksum_bytes),
            verified_files: Arc::default(),
            pool: Arc::default(),
            speed: Arc::default(),
            upload_budget: Arc::new(Semaphore::new(options.upload_permits() as usize)),
            writers: Arc::default(),
        }
    }

    /// Converts the error of a request for `key`.
    ///
    /// After "not found", this also looks for the marker file that every Roadstead store has. If the marker is gone
    /// too, the disk was unmounted or the bucket emptied, and an outage is reported instead of a missing object.
    pub(super) async fn convert_error(
        &self,
        operation: Operation,
        key: &ObjectKey,
        error: object_store::Error,
    ) -> StorageError {
        match translate(operation, key, error) {
            missing @ StorageError::NotFound { .. } => match check_present(&self.store, operation).await {
                Ok(()) => missing,
                Err(outage) => outage,
            },
            other => other,
        }
    }

    /// Every operation that writes or deletes begins with this check.
    pub(super) fn ensure_writable(&self, operation: Operation) -> Result<()> {
        if self.is_write_protected.load(Ordering::Relaxed) {
            return Err(StorageError::unavailable(operation, WriteProtected));
        }

        // Checked this early, because an overdue operation may hold the lock of a key.
        if let Some(local) = &self.local {
            local.disk.check_writes().map_err(|error| StorageError::unavailable(operation, error))?;
        }
        Ok(())
    }

    /// Checks the free disk space for `bytes` more. Always succeeds for cloud stores.
    pub(super) async fn admit(&self, bytes: u64) -> Result<()> {
        let Some(local) = &self.local else { return Ok(()) };
        local.admit(bytes).await.map_err(from_file_error)
    }

    /// Deletes the object first and its checksums last, so that a visible object always has its checksums.
    pub(super) async fn remove(&self, key: &ObjectKey) -> Result<()> {
        self.ensure_writable(Operation::Delete)?;
        match self.store.delete(&paths::object_path(key)).await {
            Ok(()) => {}
            Err(error @ object_store::Error::NotFound { .. }) => {
                match self.convert_error(Operation::Delete, key, error).await {
                    StorageError::NotFound { .. } => {}
                    error => return Err(error),
                }
            }
            Err(error) => return Err(translate(Operation::Delete, key, error)),
        }

        self.checksums.remove(key).await;
        let removed = self.store.delete(&paths::checksums_path(key)).await;
        ignore_missing(removed).map_err(|error| translate(Operation::Delete, key, error))
    }
}

#[derive(Debug, thiserror::Error)]
#[error("nothing is written to the store until it has passed its test and is known to belong to this cluster")]
struct WriteProtected;

impl fmt::Debug for ObjectStoreState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ObjectStoreState")
            // The store is printed with `Display`, because its `Debug` output may contain credentials.
            .field("store", &format_args!("{}", self.store))
            .field("options", &self.options)
            .finish_non_exhaustive()
    }
}
