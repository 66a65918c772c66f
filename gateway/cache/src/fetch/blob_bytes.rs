//! Where the bytes of a blob come from.

use std::sync::Arc;

use bytes::Bytes;
use futures::stream::BoxStream;
use roadstead_base::config::Timeouts;
use roadstead_base::headers::cache_status::CacheStatus;
use roadstead_base::metadata::snapshot::UpstreamView;
use roadstead_proto::cache::entry::{BlobLocation, ObjectKey};
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::records::story::{Cause, Step};
use roadstead_storage::error::StorageError;
use roadstead_upstream::error::{UpstreamAnswer, UpstreamFault};

use super::blob_target::BlobTarget;
use super::error::{FetchError, upstream_fault};
use super::in_flight::error::DownloadError;
use super::in_flight::{Download, DownloadState};
use super::spool::SpoolReader;
use crate::metadata_cache::AccessibleContent;
use crate::stored_objects::{StoredObjects, StoredRead};

/// The bytes of a blob, streamed to a client.
pub type BlobBytes = BoxStream<'static, Result<Bytes, BodyFailure>>;

/// Why a body broke off. The client's connection is aborted.
#[derive(Debug, Clone, thiserror::Error)]
pub enum BodyFailure {
    /// The download failed.
    #[error(transparent)]
    Download(#[from] DownloadError),
    /// Object storage failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The client's token was revoked, for example.
    #[error("the client may no longer pull from this registry")]
    AccessEnded,
}

impl BodyFailure {
    /// The failure that has caused the error of a response body, if any.
    pub fn of(error: &axum::Error) -> Option<&Self> {
        let mut causes =
            std::iter::successors(Some(error as &(dyn std::error::Error + 'static)), |error| error.source());
        // The `source` of an `io::Error` skips the error that it was made from.
        causes.find_map(|cause| cause.downcast_ref::<std::io::Error>()?.get_ref()?.downcast_ref())
    }

    /// The failure as a step of a pull.
    pub fn step(&self) -> Step {
        match self {
            Self::Download(failure) => failure.step(),
            Self::Storage(error) => Step::failure(Cause::Storage, "The stored copy cannot be read.").with_detail(error),
            Self::AccessEnded => Step::failure(Cause::SignIn, "The client has lost its access during the download."),
        }
    }

    /// Label for the audit log.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Download(failure) => failure.reason(),
            Self::Storage(_) => "storage",
            Self::AccessEnded => "access_ended",
        }
    }
}

/// Where the bytes of a blob come from. Several ranges of a blob are opened one after the other, each with a clone.
#[derive(Debug, Clone)]
pub struct BlobSource {
    /// The upstream whose cache holds the blob.
    pub upstream: UpstreamId,
    /// Size in bytes, if known.
    pub size: Option<u64>,
    pub status: CacheStatus,
    pub(super) origin: ByteOrigin,
}

#[derive(Debug, Clone)]
pub(super) enum ByteOrigin {
    /// An object, which is not deleted before the last clone is dropped.
    Stored(BlobLocation, Arc<StoredRead>),
    /// A running download, this client's reader, and the size that the client was promised.
    Download(Arc<Download>, Arc<SpoolReader>, Option<u64>),
}

impl BlobSource {
    /// Stored content. `None` if it is in memory only, or about to be deleted.
    pub(super) fn stored(
        objects: &Arc<StoredObjects>,
        view: &UpstreamView,
        content: &AccessibleContent,
    ) -> Option<Self> {
        let location = content.location?;
        let read = objects.read(location.key)?;
        Some(Self {
            upstream: view.upstream.id,
            size: Some(location.size),
            status: CacheStatus::Hit,
            origin: ByteOrigin::Stored(location, Arc::new(read)),
        })
    }

    /// Waits until the response headers can be sent: until the upstream has answered or, if a manifest states the size, at
    /// most `timeouts.headers`. A later failure then aborts the body. Without a size the wait is limited to
    /// `timeouts.answer`, because clients give up on missing headers.
    pub(super) async fn of_download(
        objects: &Arc<StoredObjects>,
        target: &BlobTarget,
        (download, reader): (Arc<Download>, SpoolReader),
        is_first: bool,
        timeouts: Timeouts,
    ) -> Result<UpstreamAnswer<Self>, FetchError> {
        let upstream = target.view.upstream.id;
        let timeout = target.size.map_or(timeouts.answer, |_| timeouts.headers);
        let state = tokio::time::timeout(timeout, download.answered()).await;
        let size = match (state, target.size) {
            (Err(_), Some(promised)) => Some(promised),
            (Err(_), None) => return Err(upstream_fault(&target.view, UpstreamFault::timeout(timeout))),
            // A manifest may state a wrong size, so the upstream's size and the digest take precedence. If the upstream
            // states no size, the manifest's size tells an HTTP/1.0 client where the body ends.
            (Ok(DownloadState::Receiving { size }), promised) => size.or(promised),
            (Ok(DownloadState::Verified { size }), _) => Some(size),
            (Ok(DownloadState::AlreadyStored(content)), _) => {
                let source = Self::stored(objects, &target.view, &content);
                return source.map(UpstreamAnswer::Here).ok_or(FetchError::Abandoned);
            }
            (Ok(DownloadState::NotHere(not_here)), _) => return Ok(UpstreamAnswer::NotHere(not_here)),
            (Ok(DownloadState::Failed(failure)), _) => return Err(failure.into()),
            (Ok(DownloadState::Pending), _) => return Err(FetchError::Abandoned),
        };
        // Once the download has an answer, it knows whether it is a copy from another region.
        let status = download.cache_status(is_first || !download.target().is_of(upstream, &target.repository));
        Ok(UpstreamAnswer::Here(Self {
            upstream,
            size,
            status,
            origin: ByteOrigin::Download(download, Arc::new(reader), size),
        }))
    }

    /// Sets the size of a download that states none. Like the size in a manifest it may be wrong, and the body then fails.
    pub fn promise_size(&mut self, size: u64) {
        if let ByteOrigin::Download(_, _, promised @ None) = &mut self.origin {
            *promised = Some(size);
            self.size = Some(size);
        }
    }

    pub(super) fn digest(&self) -> Digest {
        match &self.origin {
            ByteOrigin::Stored(location, _) => location.key.digest,
            ByteOrigin::Download(download, ..) => download.digest(),
        }
    }

    /// The object that is not deleted because of this reader. Readers of a finished download keep the stored object too.
    pub(super) fn kept_object(&self) -> Option<ObjectKey> {
        match &self.origin {
            ByteOrigin::Stored(location, _) => Some(location.key),
            ByteOrigin::Download(download, ..) => download.spool().kept_object(),
        }
    }

    /// Whether this is a download that ended without bytes, because another gateway has stored the blob.
    pub(super) fn is_stored_meanwhile(&self) -> bool {
        matches!(&self.origin, ByteOrigin::Download(download, ..) if download.is_already_stored())
    }

    /// The stored object, if the bytes come from one.
    pub fn object(&self) -> Option<ObjectKey> {
        match &self.origin {
            ByteOrigin::Stored(location, _) => Some(location.key),
            ByteOrigin::Download(..) => None,
        }
    }

    /// Waits until the blob is stored, without reading it. Reports the number of received bytes. Returns whether it was stored.
    pub async fn until_stored(self, received: impl Fn(u64)) -> bool {
        match self.origin {
            ByteOrigin::Stored(..) => true,
            ByteOrigin::Download(download, reader, _) => {
                // Otherwise the download would wait for this reader.
                drop(reader);
                download.until_stored(received).await
            }
        }
    }
}
