//! Errors of storage operations.
//!
//! Callers must keep three results apart: the object does not exist ([`StorageErrorKind::NotFound`]), the store refused
//! the request ([`StorageErrorKind::Rejected`]), and the store is unavailable ([`StorageErrorKind::Unavailable`]).
//!
//! Only `NotFound` and `Corrupt` mean that the object is lost. During an outage, a pull gets its content from the
//! upstream, but the stored object is used again afterwards.

use std::error::Error;
use std::fmt;
use std::sync::Arc;

use roadstead_proto::cache::entry::ObjectKey;
use roadstead_proto::image::digest::DigestMismatch;

use crate::checksums::ChecksumsError;

/// The result of a storage operation.
pub type Result<T, E = StorageError> = std::result::Result<T, E>;

/// An underlying error. It is shared, because one failed load is reported to all its waiters.
pub type Cause = Arc<dyn Error + Send + Sync>;

/// The error of the stream that supplies the content of a `put`, for example a failed download.
pub type BodyError = Box<dyn Error + Send + Sync>;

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
    /// The stream that supplied the content of a `put` failed before its end. Nothing was stored.
    #[error("the body of {key} ended early")]
    Aborted {
        /// The object that was being stored.
        key: ObjectKey,
        /// The error with which the content stream failed.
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
    /// A large object in a read-only store has no valid checksums, so its bytes cannot be verified.
    #[error("its checksums cannot be used")]
    Checksums(#[from] ChecksumsError),
}

/// Why an operation was refused.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Rejection {
    /// The content of a `put` does not match the object's digest. The stream that supplied the content has reported
    /// this.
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

    /// Whether the object is missing or damaged, so that it has to be downloaded again. An outage or a refused request
    /// is not a miss.
    pub fn is_miss(&self) -> bool {
        matches!(self.kind(), StorageErrorKind::NotFound | StorageErrorKind::Corrupt)
    }

    /// Whether a read was given up because the bucket is far too slow. [`BlobStore::get_uncached`] can still read the
    /// object.
    ///
    /// [`BlobStore::get_uncached`]: crate::blob::BlobStore::get_uncached
    pub fn is_too_slow(&self) -> bool {
        matches!(self, Self::Unavailable { source, .. } if source.is::<TooSlow>())
    }

    pub(crate) fn wrong_size(key: &ObjectKey, expected: u64, actual: u64) -> Self {
        Self::corrupt(key, Damage::Size { expected, actual })
    }

    pub(crate) fn corrupt(key: &ObjectKey, damage: impl Into<Damage>) -> Self {
        Self::Corrupt { key: *key, source: damage.into() }
    }

    pub(crate) fn unavailable(operation: Operation, cause: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self::Unavailable { operation, source: Arc::from(cause.into()) }
    }

    /// Converts the `error` with which the content stream of a `put` failed. A digest mismatch becomes `Rejected`, and
    /// every other error becomes `Aborted`.
    pub(crate) fn from_body(key: &ObjectKey, error: BodyError) -> Self {
        match find_mismatch(&*error) {
            Some(mismatch) => Self::Rejected { operation: Operation::Put, source: Rejection::Digest(mismatch) },
            None => Self::Aborted { key: *key, source: Arc::from(error) },
        }
    }
}

/// An error and its causes, from the outermost to the innermost.
pub fn error_chain<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| error.source())
}

/// Formats an error and its causes in one line. Causes that an outer error has already printed are left out.
pub fn with_causes(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    for cause in error_chain(error).skip(1) {
        let cause = cause.to_string();
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}

/// Finds a `DigestMismatch` anywhere in an error's chain of causes. It also looks for `Box<DigestMismatch>`, because
/// `?` boxes an already boxed error a second time.
fn find_mismatch(error: &(dyn Error + 'static)) -> Option<Box<DigestMismatch>> {
    error_chain(error).find_map(|error| match error.downcast_ref::<DigestMismatch>() {
        Some(mismatch) => Some(Box::new(*mismatch)),
        None => error.downcast_ref::<Box<DigestMismatch>>().cloned(),
    })
}

/// The cause of a read that was given up.
#[derive(Debug, thiserror::Error)]
#[error("the bucket is too slow: it sends this gateway {} KiB/s in total", bytes_per_second / 1024)]
pub(crate) struct TooSlow {
    pub(crate) bytes_per_second: u64,
}

/// The error for callers that wait for a storage task, if that task is aborted or panics. It is reported as
/// `Unavailable`, so that the callers do not conclude that the object is missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the task was aborted: the process is stopping, or the task panicked")]
pub(crate) struct TaskAborted;
