//! Reads the bytes of a source, notes stored objects that are damaged, and signs URLs for stored ones.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use roadstead_base::telemetry::steps;
use roadstead_proto::cache::entry::ObjectKey;
use roadstead_proto::trace;
use roadstead_storage::blob::{BlobStore, BlobStream, SignedUrl};
use roadstead_storage::error::StorageError;
use tracing::warn;

use crate::fetch::blob_bytes::{BlobBytes, BlobSource, BodyFailure, ByteOrigin};
use crate::fetch::in_flight::ReadLimit;
use crate::metadata_cache::MetadataCache;
use crate::stored_objects::{StoredObjects, StoredRead};

pub struct BlobReader {
    pub store: Arc<dyn BlobStore>,
    pub metadata: Arc<MetadataCache>,
    pub objects: Arc<StoredObjects>,
}

impl BlobReader {
    /// Opens the bytes of `range`, from this source only. The error is the object that cannot be read.
    pub(crate) async fn read(&self, source: BlobSource, range: Range<u64>) -> Result<BlobBytes, ObjectKey> {
        let began = tokio::time::Instant::now();
        match source.origin {
            ByteOrigin::Stored(location, _) if self.metadata.failures.is_silent(&location.key) => Err(location.key),
            ByteOrigin::Download(download, reader, promised) => Ok(download
                .stream(reader, range, ReadLimit::Released(promised))
                .map(|item| item.map_err(BodyFailure::from))
                .boxed()),
            ByteOrigin::Stored(location, read) => match self.store.get(&location.key, location.size, range).await {
                Ok(bytes) => Ok(self.watched(location.key, bytes, read)),
                Err(error) => {
                    let cause = &error as &dyn std::error::Error;
                    warn!(object = %location.key, error = cause, "a recorded object cannot be read");
                    trace::step(|| steps::unreadable(&error));
                    mark_unreadable(&self.metadata, location.key, &error);
                    self.metadata.failures.read_failed(location.key, began.elapsed());
                    Err(location.key)
                }
            },
        }
    }

    /// Passes on stored bytes. Notes damage that is found while reading.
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

    /// A presigned URL for stored bytes. `None` for a download, for an object that is gone, and for a store without such
    /// URLs. After any failure the gateway serves the bytes itself and finds the cause.
    pub async fn presign(&self, source: &BlobSource, expiry: Duration) -> Option<SignedUrl> {
        let ByteOrigin::Stored(location, _) = &source.origin else { return None };
        let signed = match self.store.presign(&location.key, expiry).await {
            Ok(signed) => signed?,
            Err(error) => {
                let cause = &error as &dyn std::error::Error;
                warn!(object = %location.key, error = cause, "no URL could be signed: the gateway sends the bytes");
                return None;
            }
        };
        // A client that is redirected to a missing or truncated object could only fail.
        let stat = self.store.stat(&location.key).await.ok()?;
        if stat.size != location.size {
            return None;
        }
        self.objects.redirected(location.key, expiry);
        Some(signed)
    }
}

fn mark_unreadable(metadata: &MetadataCache, object: ObjectKey, error: &StorageError) {
    if error.is_miss() {
        metadata.mark_unreadable(object);
    }
}
