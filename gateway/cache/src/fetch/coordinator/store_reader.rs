//! Reads the missing bytes of a download from object storage.

use futures::StreamExt as _;
use roadstead_proto::cache::entry::BlobLocation;
use roadstead_storage::blob::BlobStore;
use roadstead_storage::error::StorageError;
use tracing::warn;

use super::state::{Coordination, CoordinatorState};
use crate::fetch::content_access::ContentAccessChecker;
use crate::fetch::error::FetchError;
use crate::fetch::in_flight::verifying_writer::VerifyingWriter;
use crate::fetch::in_flight::{Download, DownloadState};
use crate::metadata_cache::AccessibleContent;

/// Finishes a running download from the object store, after the blob has turned out to be stored there already. Only
/// the bytes that have not arrived yet are read.
pub(super) async fn read_from_store(
    store: &dyn BlobStore,
    access: &ContentAccessChecker,
    download: &Download,
    content: AccessibleContent,
    writer: &mut VerifyingWriter<'_>,
) -> CoordinatorState {
    if !writer.is_open() {
        // No bytes were sent yet, so the clients can read the stored object directly.
        download.enter(DownloadState::AlreadyStored(Box::new(content)));
        access.record_readers(download).await;
        return CoordinatorState::Ended;
    }

    if !writer.is_verified() {
        let Some(location) = content.location else { return CoordinatorState::failed(download, FetchError::Abandoned) };
        match read_rest(store, location, writer).await {
            Ok(Ok(())) => download.enter(DownloadState::Verified { size: writer.received_bytes() }),
            Ok(Err(failure)) => return CoordinatorState::failed(download, failure),
            Err(error) => {
                warn!(object = %location.key, %error, "an object that another gateway stored cannot be read: the rest is downloaded");
                // The stored object is unreadable. The first time, the blob is downloaded again to replace it. The
                // second time, the object store is assumed to be failing, and the blob is downloaded without being
                // stored.
                return match download.set_replaces(location.key.token) {
                    None => CoordinatorState::AcquireLease(None),
                    Some(_) => CoordinatorState::Lead(Coordination::Uncoordinated),
                };
            }
        }
    }

    access.stored(download, content).await;
    CoordinatorState::Ended
}

/// Copies the missing bytes of the blob from the stored object into `writer`. The outer error means that the object
/// could not be read. The inner error comes from `writer`, and ends the download.
async fn read_rest(
    store: &dyn BlobStore,
    location: BlobLocation,
    writer: &mut VerifyingWriter<'_>,
) -> Result<Result<(), FetchError>, StorageError> {
    let mut bytes = store.get(&location.key, location.size, writer.received_bytes()..location.size).await?;
    while let Some(piece) = bytes.next().await {
        if let Err(failure) = writer.write(piece?).await {
            return Ok(Err(failure));
        }
    }
    Ok(writer.finish().await)
}
