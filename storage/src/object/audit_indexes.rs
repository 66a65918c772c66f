//! The indexes of the audit log. They are stored outside `audit/`, where other programs may read every file.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::TryStreamExt as _;
use object_store::{GetOptions, ObjectStore as _, ObjectStoreExt as _};
use roadstead_proto::day::Day;

use super::error::{failed_to, ignore_missing};
use super::handle::ObjectStoreState;
use super::local_store::{blocking, stalled};
use crate::error::{Operation, Result, StorageError};
use crate::paths::{self, IndexName, IndexPart};

/// An index as it was listed. Some of its files may be missing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredIndex {
    pub name: IndexName,
    /// The size of each file in bytes.
    pub sizes: BTreeMap<IndexPart, u64>,
}

impl StoredIndex {
    /// Whether it has all its files, and its seal is not [broken](AuditIndexes::discard).
    pub fn is_complete(&self) -> bool {
        self.sizes.len() == IndexPart::ALL.len() && self.sizes.get(&IndexPart::Seal) == Some(&0)
    }
}

/// Access to the indexes of the audit log in an object store. Cheap to clone.
#[derive(Debug, Clone)]
pub struct AuditIndexes(pub(super) Arc<ObjectStoreState>);

impl AuditIndexes {
    pub async fn put(&self, name: IndexName, part: IndexPart, bytes: Bytes) -> Result<()> {
        self.0.ensure_writable(Operation::Put)?;
        self.0.admit(bytes.len() as u64).await?;
        let result = self.0.store.put(&paths::index_path(name, part), bytes.into()).await;
        result.map(drop).map_err(failed_to(Operation::Put))
    }

    /// Reads a range of bytes, or fewer if the file ends within it. A missing file is an error.
    pub async fn get(&self, name: IndexName, part: IndexPart, range: Range<u64>) -> Result<Bytes> {
        let options = GetOptions { range: Some(range.into()), ..GetOptions::default() };
        let response = self.0.store.get_opts(&paths::index_path(name, part), options).await;
        let content = response.map_err(failed_to(Operation::Get))?.bytes();

        let bytes = match &self.0.local {
            Some(local) => local.disk.read(blocking(content)).await.map_err(stalled).flatten(),
            None => content.await,
        };
        bytes.map_err(failed_to(Operation::Get))
    }

    /// Lists all indexes, sorted by name.
    pub async fn all(&self) -> Result<Vec<StoredIndex>> {
        self.list(paths::AUDIT_INDEXES.into()).await
    }

    /// Lists the indexes of a day and of its hours, sorted by name.
    pub async fn of_day(&self, day: Day) -> Result<Vec<StoredIndex>> {
        self.list(paths::index_day_path(day)).await
    }

    async fn list(&self, prefix: object_store::path::Path) -> Result<Vec<StoredIndex>> {
        let mut indexes = BTreeMap::<_, BTreeMap<_, _>>::new();
        let mut listed = self.0.store.list(Some(&prefix));
        while let Some(file) = listed.try_next().await.map_err(failed_to(Operation::List))? {
            if let Some((name, part)) = paths::parse_index(&file.location) {
                indexes.entry(name).or_default().insert(part, file.size);
            }
        }
        Ok(indexes.into_iter().map(|(name, sizes)| StoredIndex { name, sizes }).collect())
    }

    /// Removes the files of an index, beginning with its seal. Returns `Ok` if they do not exist.
    pub async fn delete(&self, name: IndexName) -> Result<()> {
        self.0.ensure_writable(Operation::Delete)?;
        for part in IndexPart::ALL {
            let removed = self.0.store.delete(&paths::index_path(name, part)).await;
            ignore_missing(removed).map_err(failed_to(Operation::Delete))?;
        }
        Ok(())
    }

    /// Makes sure that an index is never used again. If the store refuses to delete it, its seal is broken instead, by
    /// giving that file a content.
    pub async fn discard(&self, name: IndexName) -> Result<()> {
        match self.delete(name).await {
            Err(StorageError::Rejected { .. }) => self.put(name, IndexPart::Seal, Bytes::from_static(b"broken")).await,
            deleted => deleted,
        }
    }
}
