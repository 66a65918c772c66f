//! The handle of an open store, which its reads, writes and listings share.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use object_store::multipart::MultipartStore;
use object_store::signer::Signer;
use object_store::{ObjectStore, ObjectStoreExt as _};
use roadstead_proto::cache::entry::ObjectKey;
use tokio::sync::Semaphore;

use super::format_marker::check_present;
use super::local::LocalDirectory;
use super::one_writer_per_key::Writers;
use super::options::Options;
use crate::checksums::ChecksumKeys;
use crate::error::{Operation, StorageError};
use crate::key;
use crate::memory_tier::verified_files::VerifiedFiles;
use crate::memory_use::buffer_pool::Pool;
use crate::memory_use::caches::ChecksumMemory;
use crate::object::error::{from_file_error, translate};

pub(super) struct Inner {
    pub(super) store: Arc<dyn ObjectStore>,
    /// Uploads with ids that survive the process. `None` if the store removes abandoned parts itself.
    pub(super) uploads: Option<Arc<dyn MultipartStore>>,
    /// Signs URLs for clients.
    pub(super) signer: Option<Arc<dyn Signer>>,
    pub(super) rejects_signed_urls: AtomicBool,
    pub(super) local: Option<Arc<LocalDirectory>>,
    /// Another region writes to the store.
    pub(super) is_read_only: bool,
    pub(super) options: Options,
    pub(super) checksum_keys: ChecksumKeys,
    pub(super) checksums: ChecksumMemory,
    pub(super) verified_files: Arc<VerifiedFiles>,
    pub(super) pool: Arc<Pool>,
    /// One permit per smallest part.
    pub(super) upload_budget: Arc<Semaphore>,
    pub(super) writers: Arc<Writers>,
}

impl Inner {
    pub(super) fn new(
        store: Arc<dyn ObjectStore>,
        uploads: Option<Arc<dyn MultipartStore>>,
        signer: Option<Arc<dyn Signer>>,
        local: Option<Arc<LocalDirectory>>,
        checksum_keys: ChecksumKeys,
        options: Options,
    ) -> Self {
        Self {
            store,
            uploads,
            signer,
            rejects_signed_urls: AtomicBool::new(false),
            local,
            is_read_only: false,
            options,
            checksum_keys,
            checksums: ChecksumMemory::new(options.checksum_bytes),
            verified_files: Arc::default(),
            pool: Arc::default(),
            upload_budget: Arc::new(Semaphore::new(options.upload_permits() as usize)),
            writers: Arc::default(),
        }
    }

    /// Converts the error of a request for `key`. "Not found" counts only if the store's marker still exists: an
    /// unmounted disk or an emptied bucket has no objects either.
    pub(super) async fn convert_error(
        &self,
        operation: Operation,
        key: &ObjectKey,
        error: object_store::Error,
    ) -> StorageError {
        match translate(operation, key, error) {
            missing @ StorageError::NotFound { .. } => {
                check_present(&self.store, operation).await.err().unwrap_or(missing)
            }
            other => other,
        }
    }

    /// Checks the free disk space for `bytes` more. Always succeeds for cloud stores.
    pub(super) fn admit(&self, bytes: u64) -> Result<(), StorageError> {
        let Some(local) = &self.local else { return Ok(()) };
        local.admit(bytes).map_err(|error| from_file_error(Operation::Put, error))
    }

    /// Deletes the object first and its checksums last, so that a visible object always has its checksums.
    pub(super) async fn remove(&self, key: &ObjectKey) -> Result<(), StorageError> {
        match self.store.delete(&key::object_path(key)).await {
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
        match self.store.delete(&key::checksums_path(key)).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(translate(Operation::Delete, key, error)),
        }
    }
}

impl fmt::Debug for Inner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inner")
            // Only the name of the store, because its `Debug` output may contain credentials.
            .field("store", &format_args!("{}", self.store))
            .field("options", &self.options)
            .finish_non_exhaustive()
    }
}
