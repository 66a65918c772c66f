//! Converts errors of the object store.

use std::io::ErrorKind;

use roadstead_proto::cache::entry::ObjectKey;

use super::plain_error::plain_cause;
use crate::error::{Operation, Rejection, StorageError, error_chain};

/// Converts an error of the store. Explicit refusals are `Rejected`; everything else is `Unavailable`.
pub(super) fn translate(operation: Operation, key: &ObjectKey, error: object_store::Error) -> StorageError {
    if matches!(error, object_store::Error::NotFound { .. }) {
        StorageError::NotFound { key: *key }
    } else {
        without_object(operation, error)
    }
}

/// Converts an I/O error from writing a local file. Lack of permission or space is `Rejected`; everything else is
/// `Unavailable`.
pub(super) fn from_file_error(error: std::io::Error) -> StorageError {
    without_object(Operation::Put, object_store::Error::Generic { store: "local", source: Box::new(error) })
}

/// Converts the error of a request that concerns no object. "Not found" then means that the store itself is missing.
pub(crate) fn without_object(operation: Operation, error: object_store::Error) -> StorageError {
    use object_store::Error as E;
    let is_refusal = match &error {
        E::PermissionDenied { .. }
        | E::Unauthenticated { .. }
        | E::NotSupported { .. }
        | E::NotImplemented { .. }
        | E::InvalidPath { .. }
        | E::UnknownConfigurationKey { .. } => true,
        // The local directory reports refusals only as I/O errors.
        other => io_kind(other).is_some_and(|kind| {
            matches!(
                kind,
                ErrorKind::PermissionDenied
                    | ErrorKind::StorageFull
                    | ErrorKind::QuotaExceeded
                    | ErrorKind::ReadOnlyFilesystem
                    | ErrorKind::FileTooLarge
            )
        }),
    };

    let cause = plain_cause(&error);
    if is_refusal {
        StorageError::Rejected { operation, source: Rejection::Refused(cause) }
    } else {
        StorageError::Unavailable { operation, source: cause }
    }
}

/// [`without_object`] for `map_err`.
pub(super) fn failed_to(operation: Operation) -> impl Fn(object_store::Error) -> StorageError + Copy {
    move |error| without_object(operation, error)
}

fn io_kind(error: &object_store::Error) -> Option<ErrorKind> {
    error_chain(error).find_map(|error| error.downcast_ref::<std::io::Error>()).map(std::io::Error::kind)
}

/// Treats "not found" as success, for the removal of something that may already be gone.
pub(crate) fn ignore_missing(result: object_store::Result<()>) -> object_store::Result<()> {
    match result {
        Err(object_store::Error::NotFound { .. }) => Ok(()),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::StorageErrorKind;

    /// Wraps an error in the same way as the local directory does.
    #[derive(Debug, thiserror::Error)]
    #[error("unable to copy data to file")]
    struct Wrapped(#[source] std::io::Error);

    #[test]
    fn a_refusal_is_not_an_outage() {
        for (kind, expected) in [
            (ErrorKind::StorageFull, StorageErrorKind::Rejected),
            (ErrorKind::QuotaExceeded, StorageErrorKind::Rejected),
            (ErrorKind::PermissionDenied, StorageErrorKind::Rejected),
            (ErrorKind::ReadOnlyFilesystem, StorageErrorKind::Rejected),
            (ErrorKind::TimedOut, StorageErrorKind::Unavailable),
            (ErrorKind::NotFound, StorageErrorKind::Unavailable),
        ] {
            let source = Box::new(Wrapped(kind.into()));
            let error = without_object(Operation::Put, object_store::Error::Generic { store: "local", source });
            assert_eq!((error.kind(), error.is_miss()), (expected, false), "{kind}");
        }
    }
}
