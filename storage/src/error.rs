//! Errors of storage operations.
//!
//! Three results are easily confused and must be kept apart: "the object does not exist"
//! ([`StorageErrorKind::NotFound`], a miss), "the store refused the request" ([`StorageErrorKind::Rejected`]) and "the
//! store is unavailable" ([`StorageErrorKind::Unavailable`]). Only the first, and damage, say that the object is lost. During
//! an outage a pull gets its content from the upstream, and the object is used again afterwards.

use std::fmt;
use std::sync::Arc;

use roadstead_proto::cache::entry::ObjectKey;
use roadstead_proto::image::digest::DigestMismatch;

use crate::checksums::ChecksumsError;

/// An underlying error. It is shared, because one failed load is reported to all its waiters.
pub type Cause = Arc<dyn std::error::Error + Send + Sync>;

/// The producer's error that ended a body early.
pub type BodyError = Box<dyn std::error::Error + Send + Sync>;

/// Why an operation failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum StorageError {
    /// The store responded that the object does not exist. A miss.
    #[error("object {key} is not stored")]
    NotFound {
        /// The requested object.
        key: ObjectKey,
    },
    /// The store did not respond, or its response shows that it does not work correctly now. The object may still
    /// exist.
    #[error("storage is unavailable for {operation}")]
    Unavailable {
        /// The failed operation.
        operation: Operation,
        source: Cause,
    },
    /// The stored bytes differ from those that were written. None of them was returned. Treated as a miss.
    #[error("object {key} is damaged")]
    Corrupt {
        /// The damaged object.
        key: ObjectKey,
        /// The kind of damage.
        source: Damage,
    },
    /// The store, or this crate, refuses the request. A retry fails the same way.
    #[error("storage refused {operation}")]
    Rejected {
        /// The refused operation.
        operation: Operation,
        source: Rejection,
    },
    /// The body of a put ended early. Nothing was stored.
    #[error("the body of {key} ended early")]
    Aborted {
        /// The object that was being stored.
        key: ObjectKey,
        /// The error of the body.
        source: Cause,
    },
}

/// The kinds of errors that callers distinguish.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum StorageErrorKind {
    /// See [`StorageError::NotFound`].
    NotFound,
    /// See [`StorageError::Unavailable`].
    Unavailable,
    /// See [`StorageError::Corrupt`].
    Corrupt,
    /// See [`StorageError::Rejected`].
    Rejected,
    /// See [`StorageError::Aborted`].
    Aborted,
}

impl StorageErrorKind {
    /// The name in metrics and logs.
    pub fn name(self) -> &'static str {
        match self {
            Self::NotFound => "not_found",
            Self::Unavailable => "unavailable",
            Self::Corrupt => "corrupt",
            Self::Rejected => "rejected",
            Self::Aborted => "aborted",
        }
    }
}

/// The operations of [`crate::blob::BlobStore`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Operation {
    Stat,
    Get,
    Put,
    Delete,
    List,
    Presign,
    Probe,
}

impl Operation {
    /// The name in metrics and logs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Stat => "stat",
            Self::Get => "get",
            Self::Put => "put",
            Self::Delete => "delete",
            Self::List => "list",
            Self::Presign => "presign",
            Self::Probe => "probe",
        }
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The kind of damage of a stored object.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Damage {
    /// The size differs from the one in the metadata.
    #[error("it has {actual} bytes instead of {expected}")]
    Size {
        /// The size in the metadata.
        expected: u64,
        /// The actual size.
        actual: u64,
    },
    /// The content of a small object does not match its digest.
    #[error(transparent)]
    Digest(#[from] Box<DigestMismatch>),
    /// A block does not match its stored checksum.
    #[error("the checksum of the block at byte {at} does not match")]
    Block {
        /// Offset of the block's first byte.
        at: u64,
    },
    /// A large object of a store that is only read has no valid checksums, so its bytes cannot be verified.
    #[error("its checksums cannot be used")]
    Checksums(#[from] ChecksumsError),
}

/// Why an operation was refused.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Rejection {
    /// The body of a put does not match the digest in the key.
    #[error(transparent)]
    Digest(#[from] Box<DigestMismatch>),
    /// The body of a put is longer than the largest allowed blob.
    #[error("the body is longer than {limit} bytes")]
    TooLarge {
        /// The size limit of one object in bytes.
        limit: u64,
    },
    /// The range is not within the object.
    #[error("the range {start}..{end} is not within the object of {size} bytes")]
    Range {
        /// First byte.
        start: u64,
        /// One past the last byte.
        end: u64,
        /// The object's size that the caller passed.
        size: u64,
    },
    /// A temporary file was passed to a store that does not support temporary files.
    #[error("the temporary file of object {0} does not belong to this store")]
    ForeignTempFile(ObjectKey),
    /// The store itself refused: no permission, no space, or not supported.
    #[error("the store refused the request")]
    Refused(#[source] Cause),
}

impl StorageError {
    pub fn kind(&self) -> StorageErrorKind {
        match self {
            Self::NotFound { .. } => StorageErrorKind::NotFound,
            Self::Unavailable { .. } => StorageErrorKind::Unavailable,
            Self::Corrupt { .. } => StorageErrorKind::Corrupt,
            Self::Rejected { .. } => StorageErrorKind::Rejected,
            Self::Aborted { .. } => StorageErrorKind::Aborted,
        }
    }

    /// Whether the cache lacks the object, so that it has to be fetched again. This is false for every other error.
    pub fn is_miss(&self) -> bool {
        matches!(self.kind(), StorageErrorKind::NotFound | StorageErrorKind::Corrupt)
    }

    pub(crate) fn corrupt(key: &ObjectKey, damage: impl Into<Damage>) -> Self {
        Self::Corrupt { key: *key, source: damage.into() }
    }

    pub(crate) fn unavailable(
        operation: Operation,
        cause: impl Into<Box<dyn std::error::Error + Send + Sync>>,
    ) -> Self {
        Self::Unavailable { operation, source: Arc::from(cause.into()) }
    }

    /// The error of a put whose body ended in `error`. A digest mismatch is a refusal; every other error means that the
    /// body ended early.
    pub(crate) fn from_body(key: &ObjectKey, error: BodyError) -> Self {
        match find_mismatch(&*error) {
            Some(mismatch) => Self::Rejected { operation: Operation::Put, source: Rejection::Digest(mismatch) },
            None => Self::Aborted { key: *key, source: Arc::from(error) },
        }
    }
}

/// An error and its causes in one line. Causes that an outer error has already printed are left out.
pub(crate) fn with_causes(error: &(dyn std::error::Error + 'static)) -> String {
    let causes = std::iter::successors(error.source(), |error| error.source()).map(ToString::to_string);
    causes.fold(error.to_string(), |text, cause| if text.contains(&cause) { text } else { format!("{text}: {cause}") })
}

/// Finds the digest mismatch, wherever the producer wrapped it. A boxed mismatch that went through `?` is boxed twice.
fn find_mismatch(error: &(dyn std::error::Error + 'static)) -> Option<Box<DigestMismatch>> {
    let mut next = Some(error);
    while let Some(error) = next {
        let boxed = || error.downcast_ref::<Box<DigestMismatch>>().cloned();
        if let Some(mismatch) =
            error.downcast_ref::<DigestMismatch>().map(|mismatch| Box::new(*mismatch)).or_else(boxed)
        {
            return Some(mismatch);
        }
        next = error.source();
    }
    None
}

/// The error for callers that wait for an aborted task. Without it they would conclude that the object is missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the task was aborted: the process is stopping, or the task panicked")]
pub(crate) struct TaskAborted;
