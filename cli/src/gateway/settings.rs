//! Settings of `roadstead gateway`: those for pulls, and those for the cluster.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use roadstead_cli_common::text_forms::DurationText;
use roadstead_proto::cache::lease::GatewayId;
use roadstead_proto::configuration::registry::RegionId;
use roadstead_rpc::{Identity, ProcessRole};
use serde::Deserialize;

use crate::directory::is_plain_name;
use crate::settings::cluster_options::ClusterOptions;
use crate::settings::tls::{ClusterTlsOptions, NO_TLS};
use crate::settings::{self, PullOptions, RoleDefaults, Settings, Variable};

pub(super) const DEFAULTS: RoleDefaults = RoleDefaults {
    data_dir: "./roadstead-gateway",
    // Load balancers probe every second or two, so they notice within this delay that the gateway is shutting down.
    drain_delay: DurationText(Duration::from_secs(3)),
};

/// With a shorter grace period, an ordinary election could make every gateway refuse its tokens.
const TOKEN_GRACE_PERIOD_MIN: Duration = Duration::from_secs(10);

// Not a doc comment: clap would print it instead of the description of the command.
#[derive(Debug, Clone, PartialEq, Deserialize, clap::Args)]
#[serde(from = "PullOptions")]
pub(crate) struct GatewayOptions {
    #[command(flatten)]
    pub(crate) cluster: ClusterOptions,
    #[command(flatten)]
    pub(crate) cluster_tls: ClusterTlsOptions,
    #[command(flatten)]
    pub(crate) pulls: PullOptions,
}

impl From<PullOptions> for GatewayOptions {
    fn from(mut file: PullOptions) -> Self {
        let cluster = file.cluster.take().unwrap_or_default();
        Self { cluster, cluster_tls: file.cluster_tls.take().unwrap_or_default(), pulls: file }
    }
}

/// Validated settings for the cluster.
#[derive(Debug, Clone)]
pub(crate) struct ClusterSettings {
    pub(crate) options: ClusterOptions,
    /// The value of `--gateway-id`. If `None`, a generated ID from the data directory is used.
    pub(crate) gateway: Option<GatewayId>,
    pub(crate) region: RegionId,
    /// The paths of the files that `identity` was read from, for reloading them.
    pub(crate) tls: ClusterTlsOptions,
    pub(crate) identity: Option<Identity>,
}

/// Validates the options, and reads the files and variables that they name.
pub(crate) fn resolve(options: GatewayOptions, variable: Variable<'_>) -> Result<(Settings, ClusterSettings)> {
    let GatewayOptions { cluster: options, cluster_tls, mut pulls } = options;
    // Unlike `serve`, a gateway requires a token by default even on a loopback address, because a load balancer may
    // forward remote clients to it.
    pulls.anonymous_pull.get_or_insert(false);

    let cluster = ClusterSettings {
        gateway: options.gateway_id.clone().map(gateway_id).transpose()?,
        region: region(&options.region)?,
        identity: cluster_tls.identity(ProcessRole::Gateway)?,
        tls: cluster_tls.clone(),
        options: options.clone(),
    };
    let mut settings = settings::resolve(pulls, DEFAULTS, variable)?;
    validate_cluster_settings(&settings, &cluster)?;

    // The cluster options are added to `settings` only after `settings::resolve`, because `roadstead serve` uses that
    // function too, and it rejects cluster options. `settings` needs them because `--check-config` prints them, and
    // because the blob store reads `shared_directory` from them.
    settings.options.cluster = Some(options);
    settings.options.cluster_tls = Some(cluster_tls);
    Ok((settings, cluster))
}

fn gateway_id(name: String) -> Result<GatewayId> {
    if is_plain_name(&name) {
        Ok(GatewayId(name))
    } else {
        bail!("the gateway ID `{name}` is invalid; use 1 to 64 letters, digits, `-`, `_` and `.`")
    }
}

fn region(name: &str) -> Result<RegionId> {
    name.parse().map_err(|error| anyhow!("the region `{name}` is invalid: {error}"))
}

fn validate_cluster_settings(settings: &Settings, cluster: &ClusterSettings) -> Result<()> {
    let ClusterOptions { nodes, peer_listen, peer_address, shared_directory, insecure, .. } = &cluster.options;
    let is_loopback = |address: &SocketAddr| address.ip().to_canonical().is_loopback();

    if nodes.is_empty() {
        bail!(
            "no node is configured; set --node HOST:PORT or `nodes` in [cluster], or use `roadstead serve`, which \
             does not need nodes"
        );
    }

    if cluster.options.token_grace_period.0 < TOKEN_GRACE_PERIOD_MIN {
        bail!(
            "--token-grace-period must be at least {}, so that tokens keep working while the nodes elect a leader",
            DurationText(TOKEN_GRACE_PERIOD_MIN)
        );
    }

    for (other, flag) in [(settings.options.listen, "--listen"), (settings.options.admin_listen, "--admin-listen")] {
        if other == *peer_listen && other.port() != 0 {
            bail!("--peer-listen and {flag} are both {other}; use different ports");
        }
    }

    match peer_address {
        None if peer_listen.ip().is_unspecified() => bail!(
            "--peer-listen {peer_listen} is an unspecified address; set --peer-address HOST:PORT to the address at which other gateways reach this one"
        ),
        Some(address) if address.is_unspecified() => {
            bail!(
                "--peer-address {address} is an unspecified address, which other gateways cannot connect to; use a \
                 specific address"
            );
        }
        _ => {}
    }

    match (&settings.storage.bucket, shared_directory) {
        (None, None) => bail!(
            "no bucket is configured; gateways need a shared one: set [storage.s3], [storage.gcs] or [storage.azure], or set \
             --shared-directory to a directory that all gateways share"
        ),
        (Some(_), Some(_)) => bail!(
            "both a bucket in [storage] and --shared-directory are set; blobs can be stored in only one place, so \
             remove one of them"
        ),
        _ => {}
    }

    if cluster.identity.is_none() && !insecure {
        let no_tls =
            |what: &str, address: String| Err(anyhow!("{what} {address} is not on this machine, and {NO_TLS}"));
        if !is_loopback(peer_listen) {
            return no_tls("--peer-listen", peer_listen.to_string());
        }
        if let Some(node) = nodes.iter().find(|node| !node.is_loopback()) {
            return no_tls("the node", node.to_string());
        }
    }

    let is_unreachable = match peer_address {
        Some(address) => address.is_loopback(),
        None => is_loopback(peer_listen),
    };
    if is_unreachable && nodes.iter().any(|node| !node.is_loopback()) {
        let address = match peer_address {
            Some(address) => address.to_string(),
            None => peer_listen.to_string(),
        };
        bail!(
            "the peer address {address} is a loopback address, but the nodes are on other machines; set --peer-listen (and --peer-address) to an \
             address of this machine that other gateways can connect to"
        );
    }

    Ok(())
}

#[cfg(test)]
#[path = "settings_tests.rs"]
mod tests;
