//! The settings from which tests and the simulation start a gateway.

use std::path::Path;
use std::time::Duration;

use roadstead_proto::cache::lease::GatewayId;
use roadstead_proto::configuration::registry::RegionId;

use crate::config::{AnonymousPull, Config, Limits, SpaceSettings, TOKEN_GRACE_PERIOD, Timeouts};

impl Config {
    /// Creates the settings for a gateway that keeps its files in `directory`. Optional features are off, and a
    /// shutdown does not wait for running requests.
    pub fn new(gateway: GatewayId, directory: &Path) -> Self {
        Self {
            gateway,
            region: RegionId::default_region(),
            peer_address: None,
            anonymous_pull: AnonymousPull::Off,
            public_url: None,
            trusted_proxies: Vec::new(),
            oidc_client: None,
            limits: Limits::default(),
            own_secrets: Vec::new(),
            auth_file_dir: None,
            mirror_registry: None,
            spool_dir: directory.join("spool"),
            audit_dir: directory.join("audit"),
            min_free_bytes: 0,
            space: SpaceSettings::default(),
            backup_interval: None,
            redirects: None,
            prefetch: None,
            token_grace_period: TOKEN_GRACE_PERIOD,
            drain_delay: Duration::ZERO,
            drain_timeout: Duration::ZERO,
            timeouts: Timeouts::default(),
        }
    }
}
