//! Opens the bucket or directory of this gateway's region, and the buckets of the other regions.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use opentelemetry::metrics::Meter;
use roadstead_base::secrets::encryption::Keyring;
use roadstead_proto::configuration::registry::RegionId;
use roadstead_storage::ChecksumKeys;
use roadstead_storage::blob::BlobStore;
use roadstead_storage::config::{Backend, DiskConfig};
use roadstead_storage::open::{OpenedStorage, open_for_reading};

use super::default_blob_memory::default_blob_memory;
use crate::directory::DataDirectory;
use crate::settings::Settings;

/// Derives the keys with which the checksums of stored blobs are computed. These checksums are keyed hashes. The keys
/// are derived from the cluster's secret key, so all regions get the same ones.
fn checksum_keys(keyring: &Keyring) -> ChecksumKeys {
    let keys = keyring.derived("roadstead checksums v1");
    ChecksumKeys::new(&keys[0], &keys[1..])
}

/// The directory for blobs if there is no bucket: the shared directory of a cluster, or else a folder of `directory`.
pub(super) fn local_directory(settings: &Settings, directory: &DataDirectory) -> PathBuf {
    let shared = settings.options.cluster.as_ref().and_then(|cluster| cluster.shared_directory.clone());
    shared.unwrap_or_else(|| directory.blobs())
}

/// Opens the blob store of the region `own`, in which this server runs. If a bucket is configured, the store is that
/// bucket with a cache on the local disk. Otherwise it is the [`local_directory`].
///
/// Also opens the buckets of the other regions for reading. No request is sent to any bucket.
pub(crate) async fn open(
    settings: &Settings,
    directory: &DataDirectory,
    own: &RegionId,
    keyring: &Keyring,
    meter: &Meter,
) -> Result<(OpenedStorage, HashMap<RegionId, Arc<dyn BlobStore>>)> {
    let keys = &checksum_keys(keyring);
    let mut config = roadstead_storage::config::Config {
        memory_bytes: settings.options.blob_memory.map_or_else(default_blob_memory, |size| size.0),
        min_free_bytes: settings.options.min_free_space.0,
        ..roadstead_storage::config::Config::local(local_directory(settings, directory))
    };
    if let Some(bucket) = &settings.storage.bucket {
        config.backend = Backend::Cloud(Box::new(bucket.clone()));
        let max_bytes = settings.options.blob_disk.map(|size| size.0);
        config.disk = (max_bytes != Some(0)).then_some(DiskConfig { path: directory.disk_tier(), max_bytes });
    }

    // The memory for read buffers is at least an eighth of the in-memory blob cache. A machine with more memory usually
    // has a faster network, and serves more reads at once.
    config.reader_bytes = config.reader_bytes.max(config.memory_bytes / 8);

    let failed = "cannot open the blob store";
    let opened = roadstead_storage::open(&config, keys, meter).await.context(failed)?;

    let mut regions = HashMap::new();
    for (region, bucket) in settings.storage.regions.iter().filter(|(region, _)| *region != own) {
        regions.insert(region.clone(), open_for_reading(bucket, keys, meter).context(failed)?);
    }
    Ok((opened, regions))
}
