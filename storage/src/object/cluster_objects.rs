//! The objects that tie a store to its cluster: a note that names the owning cluster, and the backups of the metadata.
//!
//! A backup is a series of small objects, and not one multipart upload. So it needs no request beyond put, get, list
//! and delete, and the parts that a killed gateway has left appear in listings.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures::TryStreamExt as _;
use object_store::{ObjectStore as _, ObjectStoreExt as _};

use super::error::{failed_to, ignore_missing};
use super::handle::ObjectStoreState;
use super::tier::ObjectTier;
use crate::cloud::bucket_test::BucketTest;
use crate::cloud::capabilities::CapabilityAnswer;
use crate::error::{Operation, Result};
use crate::open_error::OpenError;
use crate::paths::{self, BackupName, BackupPart};

/// Size limit in bytes of the object that names the owning cluster. A larger one is not read.
const OWNER_MAX: u64 = 256;

/// Access to a store's metadata backups and to its owner object, which names the owning cluster. Cheap to clone.
#[derive(Debug, Clone)]
pub struct ClusterObjects {
    inner: Arc<ObjectStoreState>,
    /// The test that a bucket has to pass before it is written to. `None` for a directory.
    bucket_test: Option<Arc<BucketTest>>,
}

/// The stored parts of a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backup {
    pub name: BackupName,
    /// The objects that the backup is split into, sorted by their number.
    pub parts: Vec<BackupPart>,
}

impl Backup {
    /// Whether the backup has all its parts. If not, it is being written or deleted, or its gateway stopped while
    /// writing it.
    pub fn is_complete(&self) -> bool {
        self.parts.iter().enumerate().all(|(index, part)| {
            let is_last = index + 1 == self.parts.len();
            part.number as usize == index && part.is_last == is_last
        })
    }
}

impl ObjectTier {
    /// Access to this store's metadata backups and to its owner object, which names the owning cluster.
    pub fn cluster_objects(&self) -> ClusterObjects {
        ClusterObjects { inner: Arc::clone(&self.inner), bucket_test: None }
    }
}

impl ClusterObjects {
    /// Makes [`ClusterObjects::test`] run `test`.
    pub(crate) fn with_bucket_test(self, test: BucketTest) -> Self {
        Self { bucket_test: Some(Arc::new(test)), ..self }
    }

    /// Checks the format and the capabilities of a bucket, unless it has passed before. This writes to the bucket even
    /// if it is write-protected, so read its owner first.
    pub async fn test(&self) -> Result<(), OpenError> {
        let Some(test) = &self.bucket_test else { return Ok(()) };
        let capabilities = test.run().await?;
        if let Some(signer) = &self.inner.signer
            && capabilities.signed_urls == CapabilityAnswer::Yes
        {
            signer.confirm();
        }
        Ok(())
    }

    /// Refuses all writes and deletions of blobs, audit log segments, backups and probes. Reads continue.
    pub fn refuse_writes(&self) {
        self.inner.is_write_protected.store(true, Ordering::Relaxed);
    }

    /// Call this only if the store has passed its [test](ClusterObjects::test) and belongs to this cluster.
    pub fn allow_writes(&self) {
        self.inner.is_write_protected.store(false, Ordering::Relaxed);
    }

    /// The cluster and region that the store belongs to; `None` for a new store.
    pub async fn owner(&self) -> Result<Option<String>> {
        let failed = failed_to(Operation::Probe);
        match self.inner.store.get(&paths::OWNER.into()).await {
            Ok(note) if note.meta.size <= OWNER_MAX => {
                let bytes = note.bytes().await.map_err(failed)?;
                Ok(Some(String::from_utf8_lossy(&bytes).trim().to_owned()))
            }
            Ok(_) => Ok(Some("an unknown program".to_owned())),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(failed(error)),
        }
    }

    /// Names the owner, even if the store is write-protected.
    pub async fn set_owner(&self, owner: &str) -> Result<()> {
        let written = self.inner.store.put(&paths::OWNER.into(), format!("{owner}\n").into()).await;
        written.map(drop).map_err(failed_to(Operation::Probe))
    }

    /// All backups, the newest first, also the incomplete ones.
    pub async fn backups(&self) -> Result<Vec<Backup>> {
        let listed = self.inner.store.list(Some(&paths::BACKUPS.into()));
        let parts = listed.try_filter_map(async |meta| Ok(paths::parse_backup_part(&meta.location))).try_collect();
        let mut parts: Vec<BackupPart> = parts.await.map_err(failed_to(Operation::List))?;

        parts.sort_unstable();
        let backups = parts.chunk_by(|part, next| part.backup == next.backup).rev();
        Ok(backups.map(|parts| Backup { name: parts[0].backup, parts: parts.to_vec() }).collect())
    }

    pub async fn put_part(&self, part: BackupPart, bytes: Bytes) -> Result<()> {
        self.inner.ensure_writable(Operation::Put)?;
        self.inner.admit(bytes.len() as u64).await?;
        let written = self.inner.store.put(&part.to_string().into(), bytes.into()).await;
        written.map(drop).map_err(failed_to(Operation::Put))
    }

    /// Reads one part of a backup. Returns `None` if it has more than `max_bytes`.
    pub async fn get_part(&self, part: BackupPart, max_bytes: u64) -> Result<Option<Bytes>> {
        let failed = failed_to(Operation::Get);
        let object = self.inner.store.get(&part.to_string().into()).await.map_err(failed)?;
        if object.meta.size > max_bytes {
            return Ok(None);
        }

        let bytes = object.bytes().await.map_err(failed)?;
        Ok(Some(bytes))
    }

    /// Removes a backup. Returns `Ok` if it does not exist.
    pub async fn delete(&self, backup: &Backup) -> Result<()> {
        self.inner.ensure_writable(Operation::Delete)?;
        for part in &backup.parts {
            let removed = self.inner.store.delete(&part.to_string().into()).await;
            ignore_missing(removed).map_err(failed_to(Operation::Delete))?;
        }
        Ok(())
    }
}
