//! Settings of `roadstead gateway`: those for pulls, and those for the cluster.

use std::net::SocketAddr;
use std::time::Duration;

use roadstead_cli_common::text_forms::{DurationText, HostPort};
use roadstead_proto::cache::lease::GatewayId;
use roadstead_proto::configuration::registry::RegionId;
use roadstead_rpc::{Identity, ProcessRole};
use serde::Deserialize;

use crate::directory::is_plain_name;
use crate::settings::cluster_options::ClusterOptions;
use crate::settings::tls::{ClusterTlsOptions, TlsError};
use crate::settings::{self, FileError, PullOptions, RoleDefaults, Settings, SettingsError, Variable};

pub(super) const DEFAULTS: RoleDefaults = RoleDefaults {
    data_dir: "./roadstead-gateway",
    // Load balancers probe every second or two, so they notice within this delay that the gateway is shutting down.
    drain_delay: DurationText(Duration::from_secs(3)),
};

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

#[derive(Debug, thiserror::Error)]
pub(crate) enum ClusterSettingsError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Settings(#[from] SettingsError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(
        "no node is configured; set --node HOST:PORT or `nodes` in [cluster], or use `roadstead serve`, which needs none"
    )]
    NoNodes,
    #[error("the gateway id `{0}` cannot be used; take 1 to 64 letters, digits, `-`, `_` and `.`")]
    GatewayId(String),
    #[error("the region `{0}` cannot be used: {1}")]
    Region(String, String),
    #[error(
        "--peer-listen {0} is an unspecified address; set --peer-address HOST:PORT to the address at which other gateways reach this one"
    )]
    NoPeerAddress(SocketAddr),
    #[error(
        "--peer-address {0} is an unspecified address, to which other gateways cannot connect; set it to a specific one"
    )]
    UnspecifiedPeer(HostPort),
    #[error(
        "the peer address {0} is a loopback address, but the nodes are on other machines; set --peer-listen (and --peer-address) to an \
         address of this machine that other gateways can connect to"
    )]
    LoopbackPeer(String),
    #[error("--peer-listen and {1} are both {0}; use different ports")]
    SameAddress(SocketAddr, &'static str),
    #[error(
        "no bucket is configured; gateways need a shared one: set [storage.s3], [storage.gcs] or [storage.azure], or set \
         --shared-directory to a directory that all gateways share"
    )]
    NoBucket,
    #[error(
        "[storage] has a bucket and --shared-directory is set; blobs are stored in one of them, so remove the other"
    )]
    TwoPlaces,
    #[error(
        "{what} {address} is not on this machine, and there is no TLS: every client that connects to it could read and change \
         everything; set --cluster-ca, --cluster-certificate and --cluster-key (`roadstead tls` creates the files), or --insecure in an isolated network"
    )]
    NoTls { what: &'static str, address: String },
}

/// Validates the options, and reads the files and variables that they name.
pub(crate) fn resolve(
    options: GatewayOptions,
    variable: Variable<'_>,
) -> Result<(Settings, ClusterSettings), ClusterSettingsError> {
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
    check(&settings, &cluster)?;
    // The cluster options are added to `settings` only after `settings::resolve`, because `roadstead serve` uses that
    // function too, and it rejects cluster options. `settings` needs them because `--check-config` prints them, and
    // because the blob store reads `shared_directory` from them.
    settings.options.cluster = Some(options);
    settings.options.cluster_tls = Some(cluster_tls);
    Ok((settings, cluster))
}

fn gateway_id(name: String) -> Result<GatewayId, ClusterSettingsError> {
    if is_plain_name(&name) { Ok(GatewayId(name)) } else { Err(ClusterSettingsError::GatewayId(name)) }
}

fn region(name: &str) -> Result<RegionId, ClusterSettingsError> {
    name.parse().map_err(|error| ClusterSettingsError::Region(name.to_owned(), format!("{error}")))
}

fn check(settings: &Settings, cluster: &ClusterSettings) -> Result<(), ClusterSettingsError> {
    let ClusterOptions { nodes, peer_listen, peer_address, shared_directory, insecure, .. } = &cluster.options;
    let is_loopback = |address: &SocketAddr| address.ip().to_canonical().is_loopback();
    if nodes.is_empty() {
        return Err(ClusterSettingsError::NoNodes);
    }
    for (other, flag) in [(settings.options.listen, "--listen"), (settings.options.admin_listen, "--admin-listen")] {
        if other == *peer_listen && other.port() != 0 {
            return Err(ClusterSettingsError::SameAddress(other, flag));
        }
    }
    match peer_address {
        None if peer_listen.ip().is_unspecified() => return Err(ClusterSettingsError::NoPeerAddress(*peer_listen)),
        Some(address) if address.is_unspecified() => {
            return Err(ClusterSettingsError::UnspecifiedPeer(address.clone()));
        }
        _ => {}
    }
    match (&settings.storage.bucket, shared_directory) {
        (None, None) => return Err(ClusterSettingsError::NoBucket),
        (Some(_), Some(_)) => return Err(ClusterSettingsError::TwoPlaces),
        _ => {}
    }
    if cluster.identity.is_none() && !insecure {
        let no_tls = |what, address: String| Err(ClusterSettingsError::NoTls { what, address });
        if !is_loopback(peer_listen) {
            return no_tls("--peer-listen", peer_listen.to_string());
        }
        if let Some(node) = nodes.iter().find(|node| !node.is_loopback()) {
            return no_tls("the node", node.to_string());
        }
    }
    let is_unreachable = peer_address.as_ref().map_or_else(|| is_loopback(peer_listen), HostPort::is_loopback);
    if is_unreachable && nodes.iter().any(|node| !node.is_loopback()) {
        let address = peer_address.as_ref().map_or_else(|| peer_listen.to_string(), ToString::to_string);
        return Err(ClusterSettingsError::LoopbackPeer(address));
    }
    Ok(())
}

#[cfg(test)]
#[path = "settings_tests.rs"]
mod tests;
