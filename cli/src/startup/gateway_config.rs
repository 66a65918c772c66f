//! Creates the gateway's configuration from the settings.

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use roadstead_base::config::{AnonymousPull, Config, Limits, Prefetch, SpaceSettings, StorageLimit, Timeouts};
use roadstead_cli_common::own_secrets;
use roadstead_proto::cache::lease::GatewayId;
use roadstead_proto::configuration::registry::RegionId;

use crate::settings::Settings;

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
            smallest_range: Limits::default().smallest_range.filter(|_| options.parallel_ranges),
        },
        own_secrets: settings.own_secrets().into_iter().cloned().chain(own_secrets::of_environment()).collect(),
        auth_file_dir: options.auth_file_dir.clone(),
        mirror_registry: settings.mirror_registry(),
        space: SpaceSettings {
            limit: storage_limit(settings, directories.blobs_dir),
            protected_images: options.protected_images.iter().map(|images| images.0.clone()).collect(),
            ..SpaceSettings::default()
        },
        // Backups are named by their second.
        backup_interval: Some(options.backup_interval.0)
            .filter(|interval| !interval.is_zero())
            .map(|interval| interval.max(Duration::from_secs(1))),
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
