//! The slow tier: objects in a directory or a bucket, each written once and verified when read.
//!
//! [`ObjectTier`] opens the store and implements [`crate::blob::BlobStore`]. Each operation has a file of its own. The files of the audit
//! log are stored beside the objects, as [`Segments`], and so are the [`ClusterObjects`].

mod audit_indexes;
mod audit_log_segments;
mod blocks;
mod cluster_objects;
mod error;
mod format_marker;
mod handle;
mod key_lock;
mod leftovers;
mod list;
mod local;
mod local_store;
mod multipart_upload;
mod plain_error;
mod read;
mod read_speed;
mod stored_checksums;
#[cfg(any(test, feature = "test-util"))]
mod testing;
mod tier;
mod upload_concurrency;
mod write;

pub use crate::paths::{BackupKind, BackupName, BackupPart, SegmentFolder, SegmentKind, SegmentName};
pub use crate::paths::{IndexName, IndexPart, IndexSpan};
pub use audit_indexes::{AuditIndexes, StoredIndex};
pub use audit_log_segments::{Segment, SegmentError, Segments};
pub use cluster_objects::{Backup, ClusterObjects};
pub(crate) use error::{ignore_missing, without_object};
pub use format_marker::BackendError;
pub(crate) use format_marker::check_marker;
pub use local::LocalError;
pub use plain_error::hop_limit_advice;
pub(crate) use plain_error::plain_cause;
pub use read_speed::SLOW_BUCKET_REMEMBERED;
pub(crate) use tier::Bucket;
pub use tier::ObjectTier;
pub use upload_concurrency::ObjectTierOptions;
