//! Segments of the audit log, stored beside the objects: written once, filed by hour, read as a whole.
//!
//! Listings and garbage collection of objects do not include them, and their own listings include no objects. Segments
//! are small, so that each is written and read in one request.

use std::sync::Arc;

use bytes::Bytes;
use futures::TryStreamExt as _;
use object_store::path::Path;
use object_store::{ObjectStore as _, ObjectStoreExt as _};
use roadstead_proto::day::Day;

use super::audit_indexes::AuditIndexes;
use super::error::{failed_to, ignore_missing, without_object};
use super::format_marker::check_present;
use super::handle::ObjectStoreState;
use super::tier::ObjectTier;
use crate::error::{Operation, Result, StorageError};
use crate::paths::{self, SegmentFolder, SegmentName};

/// One file of the audit log in the object store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Segment {
    pub name: SegmentName,
    /// The size of the audit log file in bytes.
    pub size: u64,
    /// Changes when the file is replaced with other content.
    pub e_tag: Option<String>,
}

/// Why a file of the audit log could not be read.
#[derive(Debug, Clone, thiserror::Error)]
pub enum SegmentError {
    /// The store responded that the audit log file does not exist.
    #[error("the segment {0} does not exist")]
    Missing(SegmentName),
    /// The audit log file is larger than the caller's limit.
    #[error("the segment {name} has {size} bytes, more than the limit of {limit}")]
    Large {
        name: SegmentName,
        /// The size of the audit log file in bytes.
        size: u64,
        /// The limit in bytes.
        limit: u64,
    },
    /// The store is unavailable, or refused the request.
    #[error(transparent)]
    Store(#[from] StorageError),
}

/// Access to the files ("segments") of the audit log in an object store. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Segments(Arc<ObjectStoreState>);

impl ObjectTier {
    /// Access to the audit log segments in the same store.
    pub fn segments(&self) -> Segments {
        Segments(Arc::clone(&self.inner))
    }
}

impl Segments {
    /// Access to the indexes of these files.
    pub fn indexes(&self) -> AuditIndexes {
        AuditIndexes(Arc::clone(&self.0))
    }

    /// Writes a file of the audit log, replacing any file of the same name. A name is only reused when a write is
    /// repeated because its response was lost, and then the content is the same.
    pub async fn put(&self, name: &SegmentName, bytes: Bytes) -> Result<()> {
        self.0.ensure_writable(Operation::Put)?;
        self.0.admit(bytes.len() as u64).await?;
        let result = self.0.store.put(&paths::segment_path(name), bytes.into()).await;
        result.map(drop).map_err(failed_to(Operation::Put))
    }

    /// Reads a file of the audit log. Fails if it is larger than `limit` bytes.
    pub async fn get(&self, name: &SegmentName, limit: u64) -> Result<Bytes, SegmentError> {
        let response = match self.0.store.get(&paths::segment_path(name)).await {
            Ok(response) => response,
            Err(object_store::Error::NotFound { .. }) => {
                check_present(&self.0.store, Operation::Get).await?;
                return Err(SegmentError::Missing(name.clone()));
            }
            Err(error) => return Err(without_object(Operation::Get, error).into()),
        };

        if response.meta.size > limit {
            return Err(SegmentError::Large { name: name.clone(), size: response.meta.size, limit });
        }
        response.bytes().await.map_err(|error| without_object(Operation::Get, error).into())
    }

    /// Lists the audit log files of a day, sorted by name.
    pub async fn of_day(&self, day: Day) -> Result<Vec<Segment>> {
        self.list(paths::segment_day_path(day)).await
    }

    /// Lists the audit log files in a folder, sorted by name.
    pub async fn in_folder(&self, folder: SegmentFolder) -> Result<Vec<Segment>> {
        self.list(paths::segment_folder_path(folder)).await
    }

    async fn list(&self, prefix: Path) -> Result<Vec<Segment>> {
        let listed = self.0.store.list(Some(&prefix));
        let segments = listed.try_filter_map(async |meta| {
            Ok(paths::parse_segment(&meta.location).map(|name| Segment { name, size: meta.size, e_tag: meta.e_tag }))
        });
        let segments: Result<Vec<Segment>, _> = segments.try_collect().await;
        let mut segments = segments.map_err(failed_to(Operation::List))?;

        if segments.is_empty() {
            check_present(&self.0.store, Operation::List).await?;
        }
        segments.sort_unstable_by(|first, second| first.name.cmp(&second.name));
        Ok(segments)
    }

    /// Lists the folders of a day, in no particular order, without listing their files.
    pub async fn folders(&self, day: Day) -> Result<Vec<SegmentFolder>> {
        let listed = self.0.store.list_with_delimiter(Some(&paths::segment_day_path(day))).await;
        let listed = listed.map_err(failed_to(Operation::List))?;
        if listed.common_prefixes.is_empty() {
            check_present(&self.0.store, Operation::List).await?;
        }
        Ok(listed.common_prefixes.iter().filter_map(paths::parse_segment_folder).collect())
    }

    /// Lists the days for which the store has audit log files, oldest first.
    pub async fn days(&self) -> Result<Vec<Day>> {
        let listed = self.0.store.list_with_delimiter(Some(&paths::SEGMENTS.into())).await;
        let listed = listed.map_err(failed_to(Operation::List))?;
        let mut days: Vec<Day> = listed.common_prefixes.iter().filter_map(paths::parse_segment_day).collect();
        days.sort_unstable();
        Ok(days)
    }

    /// Removes a file of the audit log. Returns `Ok` if it does not exist.
    pub async fn delete(&self, name: &SegmentName) -> Result<()> {
        self.0.ensure_writable(Operation::Delete)?;
        let removed = self.0.store.delete(&paths::segment_path(name)).await;
        ignore_missing(removed).map_err(failed_to(Operation::Delete))
    }
}
