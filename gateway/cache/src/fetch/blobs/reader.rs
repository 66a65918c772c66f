//! Reads the bytes of a blob from the object store or from a running download. Also marks damaged objects, and creates
//! presigned URLs.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use http::uri::Scheme;
use roadstead_base::telemetry::log_limit::LogLimit;
use roadstead_base::telemetry::steps;
use roadstead_proto::cache::entry::{BlobLocation, ObjectKey};
use roadstead_proto::trace;
use roadstead_storage::blob::{BlobStore, BlobStream, SignedUrl};
use roadstead_storage::error::{StorageError, with_causes};
use tracing::warn;

use crate::fetch::blob_bytes::{BlobBytes, BlobSource, BodyFailure, ByteOrigin};
use crate::metadata_cache::MetadataCache;
use crate::stored_objects::{StoredObjects, StoredRead};

static TOO_SLOW: LogLimit = LogLimit::new();

/// Where a response gets a stored blob from, depending on the speed of the bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BucketUse {
    /// From the bucket, unless that is too slow.
    Preferred,
    /// From the upstream, because the bucket was too slow in sending this object.
    Avoided(ObjectKey),
    /// From the bucket at any speed, because the upstream has failed too.
    LastResort,
}

/// Why a stored object was not read to its end.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ReadFailure {
    Unreadable(ObjectKey),
    TooSlow(ObjectKey),
}

pub struct BlobReader {
    pub store: Arc<dyn BlobStore>,
    pub metadata: Arc<MetadataCache>,
    pub objects: Arc<StoredObjects>,
}

impl BlobReader {
    /// Opens the bytes of `range` from `source`, without falling back to another copy.
    pub(crate) async fn read(
        &self,
        source: BlobSource,
        range: Range<u64>,
        bucket: BucketUse,
    ) -> Result<BlobBytes, ReadFailure> {
        let (BlobLocation { key, size, .. }, read) = match source.origin {
            ByteOrigin::Download(read) => return Ok(read.bytes_unless_too_slow(range)),
            ByteOrigin::Stored(location, read) => (location, read),
        };
        if self.metadata.failures.is_silent(&key) {
            return Err(ReadFailure::Unreadable(key));
        }

        let began = tokio::time::Instant::now();
        let opened = match bucket {
            BucketUse::Preferred | BucketUse::Avoided(_) => self.store.get(&key, size, range).await,
            BucketUse::LastResort => self.store.get_uncached(&key, size, range).await,
        };
        match opened {
            Ok(bytes) => Ok(self.watched(key, bytes, read)),
            Err(error) if error.is_too_slow() => Err(self.too_slow(key, &error)),
            Err(error) => {
                let cause = &error as &dyn std::error::Error;
                warn!(object = %key, error = cause, "a recorded object cannot be read");
                trace::step(|| steps::unreadable(&error));
                mark_unreadable(&self.metadata, key, &error);
                // A stalled disk is avoided only until it responds, and its objects are then readable at once.
                if !self.objects.disk().is_stalled() {
                    self.metadata.failures.read_failed(key, began.elapsed());
                }
                Err(ReadFailure::Unreadable(key))
            }
        }
    }

    /// Tells the operator that a read of `object` was given up.
    pub(crate) fn too_slow(&self, object: ObjectKey, error: &StorageError) -> ReadFailure {
        let cause = with_causes(error);
        if TOO_SLOW.allows() {
            warn!(%object, cause, "the bucket is too slow: pulls are served from the upstreams where possible");
        }
        trace::step(|| steps::unreadable(&cause));
        self.objects.note_slow_read();
        ReadFailure::TooSlow(object)
    }

    /// Wraps the byte stream of a stored object, and marks the object as unreadable if the stream finds damage. `read`
    /// keeps the object from being deleted until the stream is dropped.
    fn watched(&self, object: ObjectKey, bytes: BlobStream, read: Arc<StoredRead>) -> BlobBytes {
        let metadata = Arc::clone(&self.metadata);
        let watched = bytes.map(move |item| {
            let _read = &read;
            item.map_err(|error| {
                mark_unreadable(&metadata, object, &error);
                BodyFailure::from(error)
            })
        });
        watched.boxed()
    }

    /// Returns a presigned URL to which the client can be redirected. `None` if the blob is still downloading, if its
    /// object is missing, or if the store cannot create a URL for a client that has used `scheme`. The gateway then serves
    /// the bytes itself.
    pub async fn presign(&self, source: &BlobSource, expiry: Duration, scheme: &Scheme) -> Option<SignedUrl> {
        let ByteOrigin::Stored(location, _) = &source.origin else { return None };
        let signed = match self.store.presign(&location.key, expiry).await {
            Ok(signed) => signed.filter(|url| may_redirect(scheme, url))?,
            Err(error) => {
                let cause = &error as &dyn std::error::Error;
                warn!(object = %location.key, error = cause, "failed to sign a redirect URL; the gateway sends the \
                     blob itself");
                return None;
            }
        };

        // Checks that the object exists and has the right size, because the gateway cannot help a client after
        // redirecting it.
        let stat = self.store.stat(&location.key).await.ok()?;
        if stat.size != location.size {
            return None;
        }

        self.objects.redirected(location.key, expiry);
        Some(signed)
    }
}

/// No redirect leads from HTTPS to HTTP. It would expose the layer, and containerd refuses it.
pub(super) fn may_redirect(from: &Scheme, to: &SignedUrl) -> bool {
    *from == Scheme::HTTP || to.expose().starts_with("https:")
}

fn mark_unreadable(metadata: &MetadataCache, object: ObjectKey, error: &StorageError) {
    if error.is_miss() {
        metadata.mark_unreadable(object);
    }
}
