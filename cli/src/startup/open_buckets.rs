//! Opens the bucket or directory of this gateway's region, and the buckets of the other regions.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;

use opentelemetry::metrics::Meter;
use roadstead_base::secrets::encryption::Keyring;
use roadstead_proto::configuration::registry::RegionId;
use roadstead_storage::ChecksumKeys;
use roadstead_storage::blob::BlobStore;
use roadstead_storage::cloud::capabilities::CapabilityAnswer;
use roadstead_storage::config::{Backend, DiskConfig};
use roadstead_storage::open::{Opened, open_for_reading};

use super::machine_memory::default_blob_memory;
use crate::settings::Settings;

#[derive(Debug, thiserror::Error)]
pub(crate) enum BlobsError {
    #[error("the stored blobs cannot be opened")]
    Storage(#[from] roadstead_storage::open::OpenError),
    /// Redirected clients would get an error: the object store does not accept signed URLs.
    #[error(
        "[storage.redirect] is enabled, but the object store rejected a signed URL; set mode = \"never\", or use credentials that can \
         sign URLs"
    )]
    NoSignedUrls,
}

/// The keys of the checksums in the blob stores of all regions.
pub(crate) fn checksum_keys(keyring: &Keyring) -> ChecksumKeys {
    let keys = keyring.derived("roadstead checksums v1");
    ChecksumKeys::new(&keys[0], &keys[1..])
}

/// Opens the blob store: the bucket with a disk tier in `disk_tier`, or `directory` if none is configured.
pub(crate) async fn blobs(
    settings: &Settings,
    directory: PathBuf,
    disk_tier: PathBuf,
    keys: &ChecksumKeys,
    meter: &Meter,
) -> Result<Opened, BlobsError> {
    let mut config = roadstead_storage::config::Config {
        memory_bytes: settings.options.blob_memory.map_or_else(default_blob_memory, |size| size.0),
        min_free_bytes: settings.options.min_free_space.0,
        ..roadstead_storage::config::Config::local(directory)
    };
    if let Some(bucket) = &settings.storage.bucket {
        config.backend = Backend::Cloud(Box::new(bucket.clone()));
        let max_bytes = settings.options.blob_disk.map(|size| size.0);
        config.disk = (max_bytes != Some(0)).then_some(DiskConfig { path: disk_tier, max_bytes });
    }
    // A larger machine has a faster network, and reads more at once.
    config.reader_bytes = config.reader_bytes.max(config.memory_bytes / 8);
    let opened = roadstead_storage::open(&config, keys, meter).await?;
    if settings.storage.redirects.is_some() && signs_no_urls(&opened) {
        return Err(BlobsError::NoSignedUrls);
    }
    Ok(opened)
}

/// Opens the buckets of all regions except `own` for reading. Sends no request to them.
pub(crate) fn regions(
    settings: &Settings,
    own: &RegionId,
    keys: &ChecksumKeys,
    meter: &Meter,
) -> Result<HashMap<RegionId, Arc<dyn BlobStore>>, BlobsError> {
    let others = settings.storage.regions.iter().filter(|(region, _)| *region != own);
    others.map(|(region, bucket)| Ok((region.clone(), open_for_reading(bucket, keys, meter)?))).collect()
}

/// Whether the object store rejects signed URLs, so that redirected clients would fail.
fn signs_no_urls(storage: &Opened) -> bool {
    storage.capabilities.is_some_and(|capabilities| capabilities.signed_urls != CapabilityAnswer::Yes)
}
