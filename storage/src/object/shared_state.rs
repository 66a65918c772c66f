//! State and checks that reads, writes and listings of one store share.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use object_store::multipart::MultipartStore;
use object_store::signer::Signer;
use object_store::{ObjectStore, ObjectStoreExt as _};
use roadstead_proto::cache::entry::ObjectKey;
use roadstead_proto::format_version::{FORMAT_VERSION, OtherFormat};
use roadstead_proto::limits::BLOB_MAX_BYTES;
use tokio::sync::Semaphore;

use super::buffer_pool::Pool;
use super::local::{LocalDirectory, LocalError};
use super::one_writer_per_key::Writers;
use crate::checksums::ChecksumKeys;
use crate::error::{Operation, StorageError};
use crate::key;
use crate::memory_caches::ChecksumMemory;
use crate::object::error::{advised, from_file_error, translate, without_object};
use crate::parts::BUCKET_PART_BYTES;

/// The marker is this text and the format version, in one line.
const MARKER_PREFIX: &str = "roadstead-store ";

pub(super) fn marker_text() -> String {
    format!("{MARKER_PREFIX}{FORMAT_VERSION}\n")
}

/// A release must not write into a store that it cannot read.
pub(super) fn check_marker_text(text: &[u8]) -> Result<(), BackendError> {
    let version = str::from_utf8(text).ok().and_then(|text| text.strip_prefix(MARKER_PREFIX)?.trim_end().parse().ok());
    Ok(OtherFormat::check(version.ok_or(BackendError::NotAStore)?)?)
}

/// Settings of the tier.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Options {
    /// Size of the smallest parts of a multipart upload, in bytes. Large bodies have [larger ones](crate::parts).
    pub part_bytes: usize,
    /// Most parts of one upload that are sent concurrently.
    pub parts_in_flight: usize,
    /// Memory for the parts of all uploads, in bytes.
    pub upload_bytes: u64,
    /// Memory for cached checksums, in bytes.
    pub checksum_bytes: u64,
    /// Free-space floor of a local directory's disk, in bytes.
    pub min_free_bytes: u64,
    /// Size limit of one object in bytes. Ends bodies that never end by themselves.
    pub object_bytes: u64,
}

impl Options {
    /// For a local directory. Its writes are serialised, so a second concurrent part would only use memory, and a part
    /// may be as small as one efficient write.
    pub fn local(upload_bytes: u64, checksum_bytes: u64) -> Self {
        Self {
            part_bytes: 1 << 20,
            parts_in_flight: 1,
            upload_bytes,
            checksum_bytes,
            min_free_bytes: 0,
            object_bytes: BLOB_MAX_BYTES,
        }
    }

    /// For a cloud store.
    pub fn cloud(upload_bytes: u64, checksum_bytes: u64) -> Self {
        Self { part_bytes: BUCKET_PART_BYTES as usize, parts_in_flight: 3, ..Self::local(upload_bytes, checksum_bytes) }
    }

    fn upload_permits(&self) -> u32 {
        (self.upload_bytes / (self.part_bytes as u64).max(1)).clamp(1, 1 << 20) as u32
    }

    /// The permits for a part of `bytes`. At most half of all, so that other uploads continue while its body stalls.
    pub(super) fn permits_for(&self, bytes: usize) -> u32 {
        bytes.div_ceil(self.part_bytes).min(self.upload_permits().div_ceil(2) as usize) as u32
    }
}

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
    pub(super) pool: Arc<Pool>,
    /// One permit per smallest part.
    pub(super) upload_budget: Arc<Semaphore>,
    pub(super) writers: Arc<Writers>,
}

/// Why storage did not open.
#[derive(Debug, thiserror::Error)]
pub enum BackendError {
    /// The local directory cannot be used.
    #[error(transparent)]
    Local(#[from] LocalError),
    /// The store is unavailable, or refused a request.
    #[error("failed to open the store{}", advised(.0))]
    Store(#[from] StorageError),
    #[error("the store cannot be used: {0}")]
    Format(#[from] OtherFormat),
    #[error(
        "the store has a file `{}` that Roadstead did not write: choose another bucket, prefix or directory",
        key::MARKER
    )]
    NotAStore,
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
            pool: Arc::default(),
            upload_budget: Arc::new(Semaphore::new(options.upload_permits() as usize)),
            writers: Arc::default(),
        }
    }
}

impl Inner {
    /// Checks the marker. Writes it if the store has none.
    pub(super) async fn check_marker(&self) -> Result<(), BackendError> {
        let failed = |error| without_object(Operation::Probe, error);
        let marker = match self.store.get(&key::MARKER.into()).await {
            Ok(marker) => marker,
            Err(object_store::Error::NotFound { .. }) => {
                self.store.put(&key::MARKER.into(), marker_text().into()).await.map_err(failed)?;
                return Ok(());
            }
            Err(error) => return Err(failed(error).into()),
        };
        // Limits how much is read if the object is not a marker.
        let mut text = Vec::new();
        if marker.meta.size <= 256 {
            text = marker.bytes().await.map_err(failed)?.to_vec();
        }
        check_marker_text(&text)
    }

    /// See [`crate::blob::BlobStore::claim`]. A directory needs no note, because its process locks it.
    pub(super) async fn claim(&self, owner: &str) -> Result<String, StorageError> {
        if self.local.is_some() {
            return Ok(owner.to_owned());
        }
        let path = crate::blob::OWNER.into();
        let failed = |error| without_object(Operation::Probe, error);
        match self.store.get(&path).await {
            Ok(note) if note.meta.size <= 256 => {
                let text = note.bytes().await.map_err(failed)?;
                Ok(String::from_utf8_lossy(&text).trim().to_owned())
            }
            Ok(_) => Ok("an unknown program".to_owned()),
            Err(object_store::Error::NotFound { .. }) => {
                self.store.put(&path, format!("{owner}\n").into()).await.map_err(failed)?;
                Ok(owner.to_owned())
            }
            Err(error) => Err(failed(error)),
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
            missing @ StorageError::NotFound { .. } => self.check_present(operation).await.err().unwrap_or(missing),
            other => other,
        }
    }

    pub(super) async fn check_present(&self, operation: Operation) -> Result<(), StorageError> {
        match self.store.head(&key::MARKER.into()).await {
            Ok(_) => Ok(()),
            Err(object_store::Error::NotFound { .. }) => Err(StorageError::unavailable(operation, MarkerMissing)),
            Err(error) => Err(without_object(operation, error)),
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

/// The store responds, but is not the one that was opened.
#[derive(Debug, thiserror::Error)]
#[error(
    "the store has no `{marker}` any more: its bucket or directory was emptied, removed or unmounted; restore \
     it, or restart to continue with an empty store",
    marker = key::MARKER
)]
struct MarkerMissing;

impl fmt::Debug for Inner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inner")
            // Only the name of the store, because its `Debug` output may contain credentials.
            .field("store", &format_args!("{}", self.store))
            .field("options", &self.options)
            .finish_non_exhaustive()
    }
}
