//! Creates the gateway's configuration from the settings.

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::time::Duration;

use roadstead_base::config::{Config, Limits, Prefetch, SpaceSettings, StorageLimit, TOKEN_GRACE_PERIOD, Timeouts};
use roadstead_cli_common::own_secrets;
use roadstead_proto::cache::lease::GatewayId;
use roadstead_proto::configuration::registry::RegionId;

use super::blob_stores::local_directory;
use crate::directory::DataDirectory;
use crate::settings::Settings;
use crate::settings::anonymous_pull::anonymous_pull_at;

fn storage_limit(settings: &Settings, directory: &DataDirectory) -> StorageLimit {
    match (settings.options.storage_budget, &settings.storage.bucket) {
        (Some(budget), _) => StorageLimit::Budget(budget.0),
        (None, None) => StorageLimit::Volume(local_directory(settings, directory)),
        (None, Some(_)) => StorageLimit::Unlimited,
    }
}

/// Builds the configuration of the gateway, the component that serves pulls at `listen`. The result is for a single
/// server: it has the default region, and no address for other gateways to connect to.
pub(crate) fn config(settings: &Settings, directory: &DataDirectory, gateway: GatewayId, listen: SocketAddr) -> Config {
    let options = &settings.options;
    Config {
        gateway,
        region: RegionId::default_region(),
        peer_address: None,
        anonymous_pull: anonymous_pull_at(settings, listen),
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
            smallest_range: if options.parallel_ranges { Limits::default().smallest_range } else { None },
        },
        own_secrets: settings.own_secrets().into_iter().cloned().chain(own_secrets::of_environment()).collect(),
        auth_file_dir: options.auth_file_dir.clone(),
        mirror_registry: settings.mirror_registry(),
        space: SpaceSettings {
            limit: storage_limit(settings, directory),
            protected_images: options.protected_images.iter().map(|images| images.0.clone()).collect(),
            ..SpaceSettings::default()
        },
        // The interval is at least one second, because a backup is named after its time in whole seconds. Zero turns
        // backups off.
        backup_interval: Some(options.backup_interval.0)
            .filter(|interval| !interval.is_zero())
            .map(|interval| interval.max(Duration::from_secs(1))),
        redirects: settings.storage.redirects.clone(),
        prefetch: NonZeroUsize::new(options.prefetch).map(|at_once| Prefetch { at_once }),
        spool_dir: directory.spool(),
        audit_dir: directory.audit(),
        min_free_bytes: settings.options.min_free_space.0,
        token_grace_period: TOKEN_GRACE_PERIOD,
        drain_delay: settings.drain_delay,
        drain_timeout: options.drain_timeout.0,
        timeouts: Timeouts::default(),
    }
}
