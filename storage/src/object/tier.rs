//! [`ObjectTier`]: [`BlobStore`] over an object store.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::BoxStream;
use object_store::multipart::MultipartStore;
use object_store::{ObjectStore, ObjectStoreExt as _};
use roadstead_proto::cache::entry::ObjectKey;
use roadstead_proto::offload::offload;
use roadstead_proto::time::Timestamp;

use super::error::failed_to;
use super::format_marker::{BackendError, check_marker, check_marker_text, check_present, marker_text};
use super::handle::ObjectStoreState;
use super::local::LocalDirectory;
use super::read_speed::IfSlow;
use super::upload_concurrency::ObjectTierOptions;
use super::{list, multipart_upload, read, write};
use crate::blob::{BlobStore, BlobStream, ListedObject, ListingScope, ObjectStat, PutBody, SignedUrl};
use crate::checksums::ChecksumKeys;
use crate::cloud::url_signer::UrlSigner;
use crate::error::{Operation, Result, StorageError, TaskAborted};
use crate::local_files::free_space::FreeSpaceFloor;
use crate::local_files::temp_file::TempFile;
use crate::local_files::verified_files::VerifiedFiles;
use crate::memory_use::caches::ChecksumMemory;
use crate::paths;

/// The clients of a bucket. Names are relative to the configured prefix.
#[derive(Clone)]
pub(crate) struct Bucket {
    pub(crate) objects: Arc<dyn ObjectStore>,
    /// The low-level multipart API, which exposes upload ids. With the id, another process can abort an upload after a
    /// crash. `None` for Azure, which removes abandoned uploads after a week.
    pub(crate) uploads: Option<Arc<dyn MultipartStore>>,
    /// Signs URLs for the public endpoint.
    pub(crate) signer: Arc<UrlSigner>,
}

/// Implements [`BlobStore`] over an object store.
#[derive(Debug, Clone)]
pub struct ObjectTier {
    pub(super) inner: Arc<ObjectStoreState>,
}

impl ObjectTier {
    /// Opens a local directory, and creates it if missing. Removes leftovers of a killed process.
    pub async fn open_local(
        path: &Path,
        keys: &ChecksumKeys,
        options: ObjectTierOptions,
    ) -> Result<Self, BackendError> {
        let path = path.to_owned();
        let open = move || {
            // The format is checked before leftovers are removed, so that a store of another format stays untouched.
            if let Ok(marker) = std::fs::read(path.join(paths::MARKER)) {
                check_marker_text(&marker)?;
            }
            Ok::<_, BackendError>(LocalDirectory::open(&path, FreeSpaceFloor(options.min_free_bytes))?)
        };
        let opened = offload(open).await;
        let (directory, store) = opened.map_err(|_| StorageError::unavailable(Operation::Probe, TaskAborted))??;

        let inner =
            ObjectStoreState::new(Arc::new(store), None, None, Some(Arc::new(directory)), keys.clone(), options);
        check_marker(&inner.store).await?;
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Creates the store for a bucket, without sending a request.
    pub(crate) fn of_bucket(bucket: Bucket, keys: &ChecksumKeys, options: ObjectTierOptions) -> Self {
        let inner =
            ObjectStoreState::new(bucket.objects, bucket.uploads, Some(bucket.signer), None, keys.clone(), options);
        Self { inner: Arc::new(inner) }
    }

    /// Opens a store read-only. No request is sent yet, so this succeeds even if the store is unreachable.
    ///
    /// In this mode, a large object without valid block checksums is reported as damaged. Verifying the whole object
    /// against its digest instead would delay the read for too long.
    pub fn for_reading(store: Arc<dyn ObjectStore>, keys: &ChecksumKeys, options: ObjectTierOptions) -> Self {
        let inner = ObjectStoreState::new(store, None, None, None, keys.clone(), options);
        Self { inner: Arc::new(ObjectStoreState { is_read_only: true, ..inner }) }
    }

    pub(crate) fn checksum_keys(&self) -> &ChecksumKeys {
        &self.inner.checksum_keys
    }

    pub(crate) fn verified_files(&self) -> Arc<VerifiedFiles> {
        Arc::clone(&self.inner.verified_files)
    }

    pub(crate) fn checksum_memory(&self) -> ChecksumMemory {
        self.inner.checksums.clone()
    }
}

#[async_trait]
impl BlobStore for ObjectTier {
    async fn stat(&self, key: &ObjectKey) -> Result<ObjectStat> {
        match self.inner.store.head(&paths::object_path(key)).await {
            Ok(meta) => Ok(ObjectStat { size: meta.size }),
            Err(error) => Err(self.inner.convert_error(Operation::Stat, key, error).await),
        }
    }

    async fn get(&self, key: &ObjectKey, size: u64, range: Range<u64>) -> Result<BlobStream> {
        // The link to another region may always be slow. Copies from there have their own time limits.
        let if_slow = if self.inner.is_read_only { IfSlow::Wait } else { IfSlow::Fail };
        read::get(&self.inner, key, size, range, if_slow).await
    }

    async fn get_uncached(&self, key: &ObjectKey, size: u64, range: Range<u64>) -> Result<BlobStream> {
        read::get(&self.inner, key, size, range, IfSlow::Wait).await
    }

    async fn put(&self, key: &ObjectKey, body: PutBody) -> Result<ObjectStat> {
        write::put(&self.inner, key, body).await
    }

    async fn create_temp_file(&self, key: &ObjectKey) -> Result<Option<TempFile>> {
        write::create_temp_file(&self.inner, key).await
    }

    async fn commit(&self, temp_file: TempFile) -> Result<ObjectStat> {
        write::commit(&self.inner, temp_file).await
    }

    async fn delete(&self, key: &ObjectKey) -> Result<()> {
        self.inner.remove(key).await
    }

    fn list(&self, scope: ListingScope) -> BoxStream<'static, Result<ListedObject>> {
        list::list(Arc::clone(&self.inner), scope)
    }

    async fn abort_uploads(&self, begun_before: Timestamp) -> Result<u64> {
        self.inner.ensure_writable(Operation::Delete)?;
        super::leftovers::remove(&self.inner, begun_before).await;
        multipart_upload::abort_unfinished(&self.inner, begun_before).await
    }

    async fn time(&self) -> Result<Option<Timestamp>> {
        if self.inner.local.is_some() {
            return Ok(None);
        }

        self.probe().await?;
        let probe = self.inner.store.head(&paths::PROBE.into()).await;
        let written_at = list::modified(&probe.map_err(failed_to(Operation::Probe))?);
        Ok((written_at > Timestamp(0)).then_some(written_at))
    }

    async fn presign(&self, key: &ObjectKey, ttl: Duration) -> Result<Option<SignedUrl>> {
        let Some(signer) = &self.inner.signer else { return Ok(None) };
        // A redirected client could not turn to the upstream.
        if self.inner.speed.is_slow() {
            return Ok(None);
        }

        let signed = signer.working_url(&paths::object_path(key), ttl).await;
        signed.map(|url| url.map(SignedUrl::new)).map_err(failed_to(Operation::Presign))
    }

    async fn probe(&self) -> Result<()> {
        self.inner.ensure_writable(Operation::Probe)?;
        check_present(&self.inner.store, Operation::Probe).await?;
        let written = self.inner.store.put(&paths::PROBE.into(), marker_text().into()).await;
        written.map(drop).map_err(failed_to(Operation::Probe))
    }
}
