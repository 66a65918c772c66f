//! Options of `roadstead gateway` for the cluster.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::ArgAction;
use roadstead_base::config::TOKEN_GRACE_PERIOD;
use roadstead_cli_common::text_forms::{DurationText, HostPort, listen_address};
use serde::{Deserialize, Serialize};

// The `[cluster]` table of a gateway's configuration file, and the matching flags.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, clap::Args)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ClusterOptions {
    /// Address of a node, or a DNS name that resolves to several nodes. Can be repeated
    #[arg(long = "node", value_name = "HOST:PORT", value_delimiter = ',')]
    pub(crate) nodes: Vec<HostPort>,

    /// Unique name of this gateway in the cluster. Must not change [default: generated, and kept in the data directory]
    #[arg(long, value_name = "NAME")]
    pub(crate) gateway_id: Option<String>,

    /// Region of this gateway: lower-case letters, digits and `-` [default: default]
    #[arg(long, value_name = "NAME")]
    pub(crate) region: String,

    /// Listen address for other gateways, which share this gateway's downloads [default: 127.0.0.1:7100]
    #[arg(long, value_name = "IP:PORT", value_parser = listen_address)]
    pub(crate) peer_listen: SocketAddr,

    /// Address at which other gateways reach this one [default: the address of --peer-listen]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) peer_address: Option<HostPort>,

    /// Directory in which all gateways store images, instead of a bucket. It must be on a network file system, unless
    /// the gateways run on one machine
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) shared_directory: Option<PathBuf>,

    /// File with the key that encrypts backups and upstream passwords. All gateways need the same key [default:
    /// secret-key in the data directory]
    #[arg(long, value_name = "FILE")]
    pub(crate) secret_key_file: Option<PathBuf>,

    /// File with the admin token
    #[arg(long, value_name = "FILE")]
    pub(crate) admin_token_file: Option<PathBuf>,

    /// How long tokens are accepted while no node is reachable. The gateway then reports that it is not ready [default:
    /// 1h]
    #[arg(long, value_name = "DURATION")]
    pub(crate) token_grace_period: DurationText,

    /// Allow connections between machines without TLS. Any machine that can reach a node then has full control
    #[arg(long, value_name = "BOOL", action = ArgAction::Set, num_args = 0..=1, require_equals = true,
        default_missing_value = "true")]
    pub(crate) insecure: bool,
}

impl Default for ClusterOptions {
    fn default() -> Self {
        Self {
            nodes: Vec::new(),
            gateway_id: None,
            region: "default".to_owned(),
            peer_listen: SocketAddr::from(([127, 0, 0, 1], 7100)),
            peer_address: None,
            shared_directory: None,
            secret_key_file: None,
            admin_token_file: None,
            token_grace_period: DurationText(TOKEN_GRACE_PERIOD),
            insecure: false,
        }
    }
}
