//! Builds the storage stack:
//!
//! Each line is a layer and its job. A layer wraps the more indented one below it.
//!
//! ```text
//! metered "store"        counts all calls, including memory hits
//!   memory tier          chunks in memory; loads each chunk once for all concurrent readers, from the disk tier if that has it
//!     metered "object"   counts the calls that reach the store: the difference is what memory saved
//!       object           parts, checksums, commit; verifies blocks when they are read
//! ```
//!
//! The bucket of another region is read through `metered "region"` over `object` only.

use std::sync::Arc;

use futures::future::BoxFuture;
use object_store::ObjectStore;
use object_store::local::LocalFileSystem;
use opentelemetry::metrics::Meter;

use crate::blob::BlobStore;
use crate::checksums::ChecksumKeys;
use crate::cloud::bucket_test::BucketTest;
use crate::cloud::capabilities::Capabilities;
use crate::cloud::client::{self, Client};
use crate::config::{Backend, CHECKSUM_MEMORY_MIN, Cloud, Config};
use crate::disk_tier::DiskTier;
use crate::error::Operation;
use crate::local_files::free_space::FreeSpaceFloor;
use crate::memory_tier::{ReadMemory, TieredStore};
use crate::metered::MeteredStore;
use crate::metrics::observe_checksums;
use crate::object::{BackendError, ClusterObjects, ObjectTier, ObjectTierOptions, Segments, without_object};
pub use crate::open_error::{CloudError, OpenError};

/// The opened storage.
#[derive(Debug, Clone)]
pub struct OpenedStorage {
    /// The blob store, with its caches and metrics.
    pub store: Arc<dyn BlobStore>,
    /// The local disk cache that `store` reads through. Downloads also write to it directly.
    pub disk: Option<Arc<DiskTier>>,
    /// The files of the audit log, in the same directory or bucket. They bypass the caches of `store`.
    pub segments: Segments,
    pub cluster_objects: ClusterObjects,
}

/// Opens the configured storage. A local directory is created, locked and cleared of leftovers of a killed process. No
/// request is sent to a bucket, so this succeeds however the bucket fails.
///
/// The store can be read at once. It is write-protected until [`ClusterObjects::allow_writes`] is called.
pub fn open<'a>(
    config: &'a Config,
    keys: &'a ChecksumKeys,
    meter: &'a Meter,
) -> BoxFuture<'a, Result<OpenedStorage, OpenError>> {
    Box::pin(open_backend(config, keys, meter))
}

async fn open_backend(config: &Config, keys: &ChecksumKeys, meter: &Meter) -> Result<OpenedStorage, OpenError> {
    config.validate()?;

    let upload_bytes = config.upload_bytes;
    let checksum_bytes = config.checksum_bytes();
    let opened = match &config.backend {
        Backend::Local { path } => {
            let min_free_bytes = config.min_free_bytes;
            let options =
                ObjectTierOptions { min_free_bytes, ..ObjectTierOptions::local(upload_bytes, checksum_bytes) };
            let objects = ObjectTier::open_local(path, keys, options).await?;
            stack(objects, config, meter).await
        }
        Backend::Cloud(cloud) => {
            let client = connect(cloud)?;
            let options = ObjectTierOptions::cloud(upload_bytes, checksum_bytes);
            let objects = ObjectTier::of_bucket(client.bucket.clone(), keys, options);
            let test = BucketTest::new(cloud, client, Some(meter.clone()))?;

            let opened = stack(objects, config, meter).await;
            OpenedStorage { cluster_objects: opened.cluster_objects.with_bucket_test(test), ..opened }
        }
    };

    opened.cluster_objects.refuse_writes();
    Ok(opened)
}

/// Checks the format of a bucket and detects its capabilities, without opening it. This writes and removes a test
/// object, and marks an empty bucket as a Roadstead store.
pub fn test_bucket(cloud: &Cloud) -> BoxFuture<'_, Result<Capabilities, OpenError>> {
    Box::pin(async move { BucketTest::new(cloud, connect(cloud)?, None)?.run().await })
}

/// Opens the bucket of another region, with read-only access. No request is sent yet, so the gateway can start while
/// that bucket is down.
///
/// The store gets no caches. A blob that is read from it is copied to this region's store, which has its own caches.
pub fn open_for_reading(cloud: &Cloud, keys: &ChecksumKeys, meter: &Meter) -> Result<Arc<dyn BlobStore>, OpenError> {
    let store = connect(cloud)?.bucket.objects;
    let objects = ObjectTier::for_reading(store, keys, ObjectTierOptions::cloud(0, CHECKSUM_MEMORY_MIN));
    Ok(Arc::new(MeteredStore::new(Arc::new(objects), "region", meter)))
}

/// Opens a store to read its backups and its owner. Writes nothing, so it needs only read credentials.
pub fn open_backups(backend: &Backend) -> Result<ClusterObjects, OpenError> {
    let store: Arc<dyn ObjectStore> = match backend {
        Backend::Local { path } => {
            let opened = LocalFileSystem::new_with_prefix(path);
            let directory = opened.map_err(|error| BackendError::Store(without_object(Operation::List, error)))?;
            Arc::new(directory)
        }
        Backend::Cloud(cloud) => connect(cloud)?.bucket.objects,
    };

    // Only blobs have checksums, so the key is never used.
    let keys = ChecksumKeys::new(&[0; 32], &[]);
    Ok(ObjectTier::for_reading(store, &keys, ObjectTierOptions::cloud(0, CHECKSUM_MEMORY_MIN)).cluster_objects())
}

fn connect(cloud: &Cloud) -> Result<Client, OpenError> {
    client::connect(cloud).map_err(|error| OpenError::of_bucket(cloud, error))
}

/// Adds the disk cache, the in-memory cache and the metrics to an opened directory or bucket.
pub async fn stack(objects: ObjectTier, config: &Config, meter: &Meter) -> OpenedStorage {
    let segments = objects.segments();
    let cluster_objects = objects.cluster_objects();
    observe_checksums(meter, objects.checksum_memory());

    let disk = match &config.disk {
        Some(disk) => {
            let floor = FreeSpaceFloor(config.min_free_bytes);
            Some(DiskTier::open(disk, floor, objects.checksum_keys(), meter).await)
        }
        None => None,
    };

    let files = objects.verified_files();
    let objects = Arc::new(MeteredStore::new(Arc::new(objects), "object", meter));
    let memory = ReadMemory { memory_bytes: config.chunk_bytes(), reader_bytes: config.reader_bytes };
    let tiered = Arc::new(TieredStore::new(objects, files, disk.clone(), memory, meter));
    let store = Arc::new(MeteredStore::new(tiered, "store", meter));
    OpenedStorage { store, disk, segments, cluster_objects }
}
