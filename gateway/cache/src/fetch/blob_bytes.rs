//! Where the bytes of a blob come from.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::{BoxStream, unfold};
use roadstead_base::config::Timeouts;
use roadstead_base::headers::cache_status::CacheStatus;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::cache::entry::{BlobLocation, ObjectKey};
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::records::story::{Cause, Step};
use roadstead_storage::error::{StorageError, error_chain};
use roadstead_upstream::error::{UpstreamAnswer, UpstreamFault};

use super::blob_target::BlobTarget;
use super::error::{FetchError, upstream_fault};
use super::in_flight::{Download, DownloadState, ReadLimit};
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
    Download(#[from] FetchError),
    /// Object storage failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The client lost its access during the download, for example because its token was revoked.
    #[error("the client may no longer pull from this registry")]
    AccessEnded,
}

impl BodyFailure {
    /// The failure that has caused the error of a response body, if any.
    pub fn of(error: &axum::Error) -> Option<&Self> {
        // `io::Error::source` skips the error that the `io::Error` wraps, so `get_ref` is needed to reach it.
        error_chain(error).find_map(|cause| cause.downcast_ref::<std::io::Error>()?.get_ref()?.downcast_ref())
    }

    /// Whether the disk that buffers the download has stalled.
    pub(super) fn is_disk_stall(&self) -> bool {
        matches!(self, Self::Download(FetchError::Spool(error)) if error.is_stall())
    }

    /// Describes the failure as a step in the trace of a pull.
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
            Self::Download(failure) => failure.download_outcome(),
            Self::Storage(_) => "storage",
            Self::AccessEnded => "access_ended",
        }
    }
}

/// Where the bytes of a blob are read from: a stored object or a running download. A request for several ranges opens
/// each with a clone of this value.
#[derive(Clone)]
pub struct BlobSource {
    /// The upstream whose cache holds the blob.
    pub upstream: UpstreamId,
    /// Size in bytes, if known.
    pub size: Option<u64>,
    pub status: CacheStatus,
    pub(super) origin: ByteOrigin,
}

#[derive(Clone)]
pub(super) enum ByteOrigin {
    /// A stored object. It is not deleted before the last clone of this value is dropped.
    Stored(BlobLocation, Arc<StoredRead>),
    Download(DownloadRead),
}

/// One client's use of a running download.
#[derive(Clone)]
pub(super) struct DownloadRead {
    pub(super) download: Arc<Download>,
    /// What the client has requested. The download may have been started for another repository.
    pub(super) target: Arc<BlobTarget>,
    reader: Arc<SpoolReader>,
    /// The size that was announced to the client.
    promised: Option<u64>,
}

impl DownloadRead {
    /// Streams the bytes of `range`, however slowly they arrive.
    pub(super) fn bytes(&self, range: Range<u64>) -> BlobBytes {
        let bytes = self.download.stream(Arc::clone(&self.reader), range, ReadLimit::Released(self.promised));
        bytes.map(|item| item.map_err(BodyFailure::from)).boxed()
    }

    /// Streams the bytes of `range`, but fails instead of waiting for another repository's download that is too slow.
    pub(super) fn bytes_unless_too_slow(self, range: Range<u64>) -> BlobBytes {
        let items = unfold((self.bytes(range), self), |(mut bytes, read)| async move {
            let item = tokio::select! {
                biased;
                item = bytes.next() => item?,
                () = read.download.too_slow_for(&read.target) => Err(FetchError::TooSlow.into()),
            };
            Some((item, (bytes, read)))
        });
        items.boxed()
    }

    /// Whether the bytes that were sent before `failure` are as trustworthy as those of a resumed download, so that
    /// another source may send the rest.
    pub(super) fn can_be_continued_after(&self, failure: &BodyFailure) -> bool {
        let is_damage = matches!(failure, BodyFailure::Download(error) if error.is_damage());
        let is_damaged = self.download.error().is_some_and(|error| error.is_damage_anywhere());
        !is_damage && !is_damaged && !self.download.is_foreign_to(&self.target)
    }

    /// Whether the client's own repository may still deliver the blob after `failure`.
    pub(super) fn can_be_replaced_after(&self, failure: &BodyFailure) -> bool {
        match failure {
            BodyFailure::Download(FetchError::Spool(_)) | BodyFailure::Storage(_) | BodyFailure::AccessEnded => false,
            BodyFailure::Download(_) => self.download.is_foreign_to(&self.target),
        }
    }
}

impl BlobSource {
    /// A source that reads the stored object of `content`. `None` if the content is in memory only, or if its object is
    /// damaged or about to be deleted.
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

    /// Creates a source that reads a running download. This waits for the upstream's answer, so that the client's
    /// response headers can state the blob's size.
    ///
    /// If a manifest already states the size, the wait ends successfully after `timeouts.headers`. A later failure of
    /// the download then aborts the response body. If the size is unknown, this fails after `timeouts.answer`.
    pub(super) async fn of_download(
        objects: &Arc<StoredObjects>,
        target: &BlobTarget,
        (download, reader): (Arc<Download>, SpoolReader),
        is_first: bool,
        timeouts: Timeouts,
    ) -> Result<UpstreamAnswer<Self>, FetchError> {
        let upstream = target.view.upstream.id;
        let timeout = if target.size.is_some() { timeouts.headers } else { timeouts.answer };
        let state = tokio::time::timeout(timeout, download.answered()).await;
        let size = match (state, target.size) {
            (Err(_), Some(promised)) => Some(promised),
            (Err(_), None) => return Err(upstream_fault(&target.view, UpstreamFault::timeout(timeout))),
            // The size that the upstream states is preferred, because a manifest may state a wrong one. The manifest's
            // size (`promised`) is the fallback, because an HTTP/1.0 client needs a `Content-Length` to know where the
            // body ends.
            (Ok(DownloadState::Receiving { size }), promised) => size.or(promised),
            (Ok(DownloadState::Verified { size }), _) => Some(size),
            (Ok(DownloadState::AlreadyStored(content)), _) => {
                let source = Self::stored(objects, &target.view, &content);
                return source.map(UpstreamAnswer::Here).ok_or(FetchError::Abandoned);
            }
            (Ok(DownloadState::NotHere(not_here)), _) => return Ok(UpstreamAnswer::NotHere(not_here)),
            (Ok(DownloadState::Failed(failure)), _) => return Err(failure),
            (Ok(DownloadState::Pending), _) => return Err(FetchError::Abandoned),
        };

        // The cache status is determined after the download has begun, because only then is it known whether the bytes
        // come from the upstream or from another region's bucket.
        let counts_as_first = is_first || !download.target.is_of(upstream, &target.repository);
        let status = download.cache_status(counts_as_first);
        let read =
            DownloadRead { download, target: Arc::new(target.clone()), reader: Arc::new(reader), promised: size };
        Ok(UpstreamAnswer::Here(Self { upstream, size, status, origin: ByteOrigin::Download(read) }))
    }

    /// Sets the size to announce to the client, if the bytes come from a download whose size is unknown. If this size
    /// turns out to be wrong, the response body fails.
    pub fn promise_size(&mut self, size: u64) {
        if let ByteOrigin::Download(DownloadRead { promised: promised @ None, .. }) = &mut self.origin {
            *promised = Some(size);
            self.size = Some(size);
        }
    }

    pub(super) fn digest(&self) -> Digest {
        match &self.origin {
            ByteOrigin::Stored(location, _) => location.key.digest,
            ByteOrigin::Download(read) => read.download.digest(),
        }
    }

    /// Returns the key of the stored object that cannot be deleted while this source exists. If the source is a
    /// download, this is the object in which the download was stored, if any.
    pub(super) fn kept_object(&self) -> Option<ObjectKey> {
        match &self.origin {
            ByteOrigin::Stored(location, _) => Some(location.key),
            ByteOrigin::Download(read) => read.download.spool.kept_object(),
        }
    }

    /// Whether this source is a download that was stopped because another gateway has stored the blob in the meantime.
    pub(super) fn is_stored_meanwhile(&self) -> bool {
        matches!(&self.origin, ByteOrigin::Download(read) if read.download.is_already_stored())
    }

    /// The stored object, if the bytes come from one.
    pub fn object(&self) -> Option<ObjectKey> {
        match &self.origin {
            ByteOrigin::Stored(location, _) => Some(location.key),
            ByteOrigin::Download(..) => None,
        }
    }

    /// The download, and what the client has requested from it. The client's reader is dropped, because a download that
    /// is buffered only in memory would wait for it.
    pub(super) fn into_download(self) -> Option<(Arc<Download>, Arc<BlobTarget>)> {
        match self.origin {
            ByteOrigin::Stored(..) => None,
            ByteOrigin::Download(read) => Some((read.download, read.target)),
        }
    }
}
