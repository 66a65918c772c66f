//! Reads the missing bytes of a fill from object storage.

use std::ops::ControlFlow;

use futures::StreamExt as _;
use roadstead_proto::domain::entry::BlobLocation;
use roadstead_storage::blob::BlobStore;
use roadstead_storage::error::StorageError;
use tracing::warn;

use super::access::ContentAccessChecker;
use super::coordinator::OtherDownloads;
use super::fill::error::FillError;
use super::fill::intake::Intake;
use super::fill::{Fill, FillState};
use crate::metadata_cache::AccessibleContent;

/// Ends a fill whose blob turned out to be stored. Bytes that its readers miss are read from object storage. Continues if they
/// cannot be read, so that another source is found.
pub(super) async fn read_stored(
    store: &dyn BlobStore,
    access: &ContentAccessChecker,
    fill: &Fill,
    content: AccessibleContent,
    others: &mut OtherDownloads,
    intake: &mut Intake<'_>,
) -> ControlFlow<()> {
    if !intake.is_open() {
        // The readers read the object themselves.
        fill.enter(FillState::AlreadyStored(Box::new(content)));
        access.record_readers(fill).await;
        return ControlFlow::Break(());
    }
    if !intake.is_verified() {
        let Some(location) = content.location else {
            fill.fail(FillError::Abandoned);
            return ControlFlow::Break(());
        };
        match read_rest(store, location, intake).await {
            Ok(Ok(())) => fill.enter(FillState::Verified { size: intake.taken() }),
            Ok(Err(failure)) => {
                fill.fail(failure);
                return ControlFlow::Break(());
            }
            Err(error) => {
                warn!(object = %location.key, %error, "an object that another gateway stored cannot be read: the rest is downloaded");
                others.cannot_read(location.key.token);
                return ControlFlow::Continue(());
            }
        }
    }
    access.stored(fill, content).await;
    ControlFlow::Break(())
}

/// The outer error is that of the store. The inner error ends the fill.
async fn read_rest(
    store: &dyn BlobStore,
    location: BlobLocation,
    intake: &mut Intake<'_>,
) -> Result<Result<(), FillError>, StorageError> {
    let mut bytes = store.get(&location.key, location.size, intake.taken()..location.size).await?;
    while let Some(piece) = bytes.next().await {
        if let Err(failure) = intake.take(piece?).await {
            return Ok(Err(failure));
        }
    }
    Ok(intake.finish().await)
}
