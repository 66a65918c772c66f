//! Creates the gateway's configuration and its blob store from the settings.

use std::collections::HashMap;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::Arc;

use opentelemetry::metrics::Meter;
use roadstead_base::config::{AnonymousPull, Config, Limits, Prefetch, SpaceSettings, StorageLimit, Timeouts};
use roadstead_base::secrets::encryption::Keyring;
use roadstead_cli_common::own_secrets;
use roadstead_proto::cache::lease::GatewayId;
use roadstead_proto::configuration::registry::RegionId;
use roadstead_storage::ChecksumKeys;
use roadstead_storage::blob::BlobStore;
use roadstead_storage::cloud::capabilities::CapabilityAnswer;
use roadstead_storage::config::Backend;
use roadstead_storage::open::{Opened, open_for_reading};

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

/// Opens the blob store: the bucket, or `directory` if none is configured.
pub(crate) async fn blobs(
    settings: &Settings,
    directory: PathBuf,
    keys: &ChecksumKeys,
    meter: &Meter,
) -> Result<Opened, BlobsError> {
    let mut config = roadstead_storage::config::Config {
        memory_bytes: settings.options.blob_memory.0,
        min_free_bytes: settings.options.min_free_space.0,
        ..roadstead_storage::config::Config::local(directory)
    };
    if let Some(bucket) = &settings.storage.bucket {
        config.backend = Backend::Cloud(Box::new(bucket.clone()));
    }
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

/// Identity of a gateway and its local directories.
pub(crate) struct GatewayDirectories {
    pub(crate) gateway: GatewayId,
    pub(crate) region: RegionId,
    /// Address at which other gateways reach it.
    pub(crate) peer_address: Option<String>,
    /// Whether pulls need no token.
    pub(crate) anonymous_pull: AnonymousPull,
    /// Folder for stored blobs, if they are not in a bucket.
    pub(crate) blobs_dir: PathBuf,
    /// Folder for running downloads.
    pub(crate) spool_dir: PathBuf,
    /// Folder for audit records that are not in the object store yet.
    pub(crate) audit_dir: PathBuf,
}

fn storage_limit(settings: &Settings, directory: PathBuf) -> StorageLimit {
    match (settings.options.storage_budget, &settings.storage.bucket) {
        (Some(budget), _) => StorageLimit::Budget(budget.0),
        (None, None) => StorageLimit::Volume(directory),
        (None, Some(_)) => StorageLimit::Unlimited,
    }
}

/// Converts the settings to the gateway's configuration.
pub(crate) fn config(settings: &Settings, directories: GatewayDirectories) -> Config {
    let options = &settings.options;
    Config {
        gateway: directories.gateway,
        region: directories.region,
        peer_address: directories.peer_address,
        anonymous_pull: directories.anonymous_pull,
        public_url: settings.public_url.clone(),
        trusted_proxies: options.trusted_proxies.iter().map(|network| network.0).collect(),
        oidc_client: settings.oidc_client.clone(),
        limits: Limits {
            registries_per_group: options.registries_per_group,
            upstreams_per_registry: options.upstreams_per_registry,
            configuration_per_group: options.configuration_per_group.0,
            entries_per_group: options.entries_per_group,
            requests_per_client: options.requests_per_client,
            manifest_memory: options.manifest_memory.0,
        },
        own_secrets: settings.own_secrets().into_iter().cloned().chain(own_secrets::of_environment()).collect(),
        mirror_registry: settings.mirror_registry(),
        space: SpaceSettings {
            limit: storage_limit(settings, directories.blobs_dir),
            protected_images: options.protected_images.iter().map(|images| images.0.clone()).collect(),
            ..SpaceSettings::default()
        },
        redirects: settings.storage.redirects.clone(),
        prefetch: NonZeroUsize::new(options.prefetch).map(|at_once| Prefetch { at_once }),
        spool_dir: directories.spool_dir,
        audit_dir: directories.audit_dir,
        min_free_bytes: settings.options.min_free_space.0,
        drain_delay: settings.drain_delay,
        drain_timeout: options.drain_timeout.0,
        timeouts: Timeouts::default(),
    }
}
