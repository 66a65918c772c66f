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
use std::time::Duration;

use futures::future::BoxFuture;
use object_store::ObjectStore;
use object_store::local::LocalFileSystem;
use opentelemetry::metrics::Meter;
use roadstead_proto::limits;
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use crate::blob::BlobStore;
use crate::checksums::ChecksumKeys;
use crate::cloud::breaker::BUCKET_PROBE_EVERY;
use crate::cloud::capabilities::{self, Capabilities, CapabilityAnswer, UnusableStore};
use crate::cloud::client::{self, Client, ClientError};
use crate::config::{Backend, CHECKSUM_MEMORY_MIN, Cloud, Config, ConfigError};
use crate::disk_tier::DiskTier;
use crate::error::{Operation, StorageErrorKind, with_causes};
use crate::local_files::free_space::FreeSpaceFloor;
use crate::memory_tier::{ReadMemory, TieredStore};
use crate::metered::MeteredStore;
use crate::metrics::{observe_capabilities, observe_checksums};
use crate::object::{BackendError, ClusterObjects, ObjectTier, ObjectTierOptions, Segments, without_object};

/// How long a start waits for the checks of a bucket. They continue in the background.
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);

/// Why storage did not open.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The settings are invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The local directory could not be opened.
    #[error(transparent)]
    Backend(#[from] BackendError),
    /// The bucket could not be opened.
    #[error("{bucket} cannot be used")]
    Cloud {
        /// The URL of the bucket.
        bucket: String,
        source: Box<CloudError>,
    },
}

/// Why a bucket did not open.
#[derive(Debug, thiserror::Error)]
pub enum CloudError {
    /// The client could not be created.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The bucket does not exist, refuses requests, or has another layout.
    #[error(transparent)]
    Open(#[from] BackendError),
    /// The bucket lacks a required operation.
    #[error(transparent)]
    Unusable(#[from] UnusableStore),
}

impl CloudError {
    /// Whether a request failed because the bucket is unavailable, and not because it refused the request.
    fn is_unavailable(&self) -> bool {
        let (Self::Open(BackendError::Store(error)) | Self::Unusable(UnusableStore::Failed { source: error, .. })) =
            self
        else {
            return false;
        };
        error.kind() == StorageErrorKind::Unavailable
    }
}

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
    /// The detected capabilities of a bucket. `None` for a directory, and for a bucket that is unavailable.
    pub capabilities: Option<Capabilities>,
}

/// Opens the configured storage. A local directory is created, locked and cleared of leftovers of a killed process. For
/// a bucket, the capabilities are tested. If it is unavailable, all operations fail until it has passed these tests.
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
    match &config.backend {
        Backend::Local { path } => {
            let min_free_bytes = config.min_free_bytes;
            let options =
                ObjectTierOptions { min_free_bytes, ..ObjectTierOptions::local(upload_bytes, checksum_bytes) };
            let objects = ObjectTier::open_local(path, keys, options).await?;
            Ok(stack(objects, config, meter).await)
        }
        Backend::Cloud(cloud) => {
            let options = ObjectTierOptions::cloud(upload_bytes, checksum_bytes);
            let opened = open_bucket(cloud, keys, options, meter).await;
            let (objects, capabilities) =
                opened.map_err(|source| OpenError::Cloud { bucket: cloud.to_string(), source: Box::new(source) })?;
            Ok(OpenedStorage { capabilities, ..stack(objects, config, meter).await })
        }
    }
}

/// Opens the bucket of another region, with read-only access. No request is sent yet, so the gateway can start while
/// that bucket is down.
///
/// The store gets no caches. A blob that is read from it is copied to this region's store, which has its own caches.
pub fn open_for_reading(cloud: &Cloud, keys: &ChecksumKeys, meter: &Meter) -> Result<Arc<dyn BlobStore>, OpenError> {
    let objects = ObjectTier::for_reading(connect(cloud)?, keys, ObjectTierOptions::cloud(0, CHECKSUM_MEMORY_MIN));
    Ok(Arc::new(MeteredStore::new(Arc::new(objects), "region", meter)))
}

/// Opens a store to read its backups. Writes nothing, so it needs only read credentials.
pub fn open_backups(backend: &Backend, keys: &ChecksumKeys) -> Result<ClusterObjects, OpenError> {
    let store: Arc<dyn ObjectStore> = match backend {
        Backend::Local { path } => {
            let opened = LocalFileSystem::new_with_prefix(path);
            let directory = opened.map_err(|error| BackendError::Store(without_object(Operation::List, error)))?;
            Arc::new(directory)
        }
        Backend::Cloud(cloud) => connect(cloud)?,
    };
    Ok(ObjectTier::for_reading(store, keys, ObjectTierOptions::cloud(0, CHECKSUM_MEMORY_MIN)).cluster_objects())
}

fn connect(cloud: &Cloud) -> Result<Arc<dyn ObjectStore>, OpenError> {
    let failed = |error: ClientError| OpenError::Cloud { bucket: cloud.to_string(), source: Box::new(error.into()) };
    Ok(client::connect(cloud).map_err(failed)?.bucket.objects)
}

/// Opens a bucket, and checks its format version and capabilities. Fails if the checks show a wrong setting or an
/// unusable store. If the bucket is merely unreachable, this returns `Ok`, and the checks are repeated in the
/// background.
async fn open_bucket(
    cloud: &Cloud,
    keys: &ChecksumKeys,
    options: ObjectTierOptions,
    meter: &Meter,
) -> Result<(ObjectTier, Option<Capabilities>), CloudError> {
    let client = client::connect(cloud)?;
    let objects = ObjectTier::of_bucket(client.bucket.clone(), keys, options);
    let bucket = cloud.to_string();
    let http = client::plain_http(cloud)?;
    let check = BucketCheck { bucket, client, http, keys: keys.clone(), options, meter: meter.clone() };

    let cause = match timeout(CHECK_TIMEOUT, check.run(&check.client)).await {
        Ok(Ok(capabilities)) => return Ok((objects, Some(capabilities))),
        Ok(Err(error)) if error.is_unavailable() && check.client.breaker.has_failed() => with_causes(&error),
        Ok(Err(error)) => return Err(error),
        Err(_) => format!("its test took more than {CHECK_TIMEOUT:?}"),
    };

    warn!(
        bucket = check.bucket,
        cause,
        "the bucket is unavailable: starting without it; pulls are served from the upstreams, and nothing is stored \
         until it recovers"
    );
    check.client.breaker.set_unchecked(Some(cause));
    tokio::spawn(check.repeat_until_passed(objects.clone()));
    Ok((objects, None))
}

/// The checks that a bucket has to pass before it is used.
struct BucketCheck {
    /// The URL of the bucket, for the log.
    bucket: String,
    client: Client,
    http: reqwest::Client,
    keys: ChecksumKeys,
    options: ObjectTierOptions,
    meter: Meter,
}

impl BucketCheck {
    async fn run(&self, client: &Client) -> Result<Capabilities, CloudError> {
        // The format version is checked first, so that the capability tests do not write to a bucket with an unknown
        // format.
        ObjectTier::of_bucket(client.bucket.clone(), &self.keys, self.options).check_layout().await?;
        let capabilities = capabilities::detect(client, &self.http).await?;
        info!(bucket = %self.bucket, %capabilities, "detected the capabilities of the object store");
        observe_capabilities(&self.meter, capabilities);
        Ok(capabilities)
    }

    /// Repeats the checks until they pass, and then lets `objects` use the bucket.
    async fn repeat_until_passed(self, objects: ObjectTier) {
        let direct = self.client.bypassing_breaker();
        let mut logged_at = Instant::now();
        let capabilities = loop {
            let error = match self.run(&direct).await {
                Ok(capabilities) => break capabilities,
                Err(error) => error,
            };

            let cause = with_causes(&error);
            if logged_at.elapsed() >= limits::OUTAGE_WARNING_EVERY {
                logged_at = Instant::now();
                warn!(bucket = self.bucket, cause, "the bucket still cannot be used: nothing is stored");
            }
            self.client.breaker.set_unchecked(Some(cause));

            // If only the single request for the format version failed, it is retried soon. The capability tests take
            // about ten requests, so they are retried after a longer pause.
            let is_first_request = matches!(error, CloudError::Open(_));
            let pause = if is_first_request { BUCKET_PROBE_EVERY } else { limits::BUCKET_RETRY_PAUSE };
            sleep(pause).await;
        };

        if capabilities.signed_urls != CapabilityAnswer::Yes {
            objects.stop_signing();
        }
        self.client.breaker.set_unchecked(None);
    }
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
    OpenedStorage { store, disk, segments, cluster_objects, capabilities: None }
}
