//! The marker object, which shows that a store belongs to Roadstead, has a readable format, and was not emptied or unmounted.

use std::sync::Arc;

use object_store::{ObjectStore, ObjectStoreExt as _};
use roadstead_proto::format_version::{FORMAT_VERSION, OtherFormat};

use super::error::{failed_to, without_object};
use super::local::LocalError;
use crate::error::{Operation, StorageError};
use crate::paths;

/// The beginning of the marker object, which identifies a Roadstead store. The format version follows on the same line.
const MARKER_PREFIX: &str = "roadstead-store ";

pub(super) fn marker_text() -> String {
    format!("{MARKER_PREFIX}{FORMAT_VERSION}\n")
}

/// Checks that the marker object has this release's format version. A release must not write into a store that it
/// cannot read.
pub(super) fn check_marker_text(text: &[u8]) -> Result<(), BackendError> {
    let text = str::from_utf8(text).map_err(|_| BackendError::NotAStore)?;
    let version = text.strip_prefix(MARKER_PREFIX).ok_or(BackendError::NotAStore)?;
    let version = version.trim_end().parse().map_err(|_| BackendError::NotAStore)?;
    Ok(OtherFormat::check(version)?)
}

/// Why storage did not open.
#[derive(Debug, thiserror::Error)]
pub enum BackendError {
    /// The local directory cannot be used.
    #[error(transparent)]
    Local(#[from] LocalError),
    /// The store is unavailable, or refused a request.
    #[error("failed to open the store")]
    Store(#[from] StorageError),
    #[error("the store cannot be used: {0}")]
    Format(#[from] OtherFormat),
    #[error(
        "the store has a file `{}` that Roadstead did not write: choose another bucket, prefix or directory",
        paths::MARKER
    )]
    NotAStore,
}

/// Checks the marker object, which identifies a Roadstead store and its format version. Writes it if the store has
/// none.
pub(crate) async fn check_marker(store: &Arc<dyn ObjectStore>) -> Result<(), BackendError> {
    let failed = failed_to(Operation::Probe);
    let marker = match store.get(&paths::MARKER.into()).await {
        Ok(marker) => marker,
        Err(object_store::Error::NotFound { .. }) => {
            store.put(&paths::MARKER.into(), marker_text().into()).await.map_err(failed)?;
            return Ok(());
        }
        Err(error) => return Err(failed(error).into()),
    };

    // A real marker is one short line. A larger object is not read, and fails the check as an empty text.
    let mut text = Vec::new();
    if marker.meta.size <= 256 {
        text = marker.bytes().await.map_err(failed)?.to_vec();
    }
    check_marker_text(&text)
}

pub(super) async fn check_present(store: &Arc<dyn ObjectStore>, operation: Operation) -> Result<(), StorageError> {
    match store.head(&paths::MARKER.into()).await {
        Ok(_) => Ok(()),
        Err(object_store::Error::NotFound { .. }) => Err(StorageError::unavailable(operation, MarkerMissing)),
        Err(error) => Err(without_object(operation, error)),
    }
}

/// The store responds, but its marker object is gone. So it was emptied or unmounted since it was opened.
#[derive(Debug, thiserror::Error)]
#[error(
    "the store has no `{marker}` any more: its bucket or directory was emptied, removed or unmounted; restore \
     it, or restart to continue with an empty store",
    marker = paths::MARKER
)]
struct MarkerMissing;
