//! Settings of `roadstead node`.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::{Result, bail};
use clap::ArgAction;
use roadstead_base::http_server::ServerCertificate;
use roadstead_cli_common::text_forms::{HostPort, listen_address};
use roadstead_proto::configuration::secret::Secret;
use roadstead_rpc::{Identity, ProcessRole};
use serde::{Deserialize, Serialize};

use crate::settings::log_format::LogFormat;
use crate::settings::tls::{ClusterTlsOptions, NO_TLS, ServerTlsFiles};
use crate::settings::{metrics_token, write_options};

// Flags, variables and keys of the configuration file. `deploy/config/node.toml` shows every key.
//
// Not a doc comment: clap would print it instead of the description of the command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, clap::Args)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct NodeOptions {
    /// This node's ID in the cluster, starting at 1. Required. Never reuse the ID of a removed node
    #[arg(long, value_name = "NUMBER")]
    pub(crate) node_id: u64,

    /// Data directory; created if missing [default: ./roadstead-node]
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) data_dir: PathBuf,

    /// Listen address for nodes, gateways and administrators [default: 127.0.0.1:7000]
    #[arg(long, value_name = "IP:PORT", value_parser = listen_address)]
    pub(crate) listen: SocketAddr,

    /// Address at which other nodes reach this one [default: the address of --listen]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) address: Option<HostPort>,

    /// Listen address for /metrics, /livez and /readyz [default: 127.0.0.1:7001]
    #[arg(long, value_name = "IP:PORT", value_parser = listen_address)]
    pub(crate) admin_listen: SocketAddr,

    /// Certificate chain (PEM) for the admin listener, which otherwise uses plain HTTP. Reloaded automatically when the
    /// file changes
    #[arg(long, value_name = "FILE")]
    pub(crate) tls_certificate: Option<PathBuf>,

    /// Private key (PEM) for that certificate
    #[arg(long, value_name = "FILE")]
    pub(crate) tls_key: Option<PathBuf>,

    /// File with the bearer token that /metrics requires. /livez and /readyz never require one
    #[arg(long, value_name = "FILE")]
    pub(crate) metrics_token_file: Option<PathBuf>,

    /// Allow connections between machines without TLS. Any machine that can reach this node then has full control
    #[arg(long, value_name = "BOOL", action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) insecure: bool,

    /// Format of the log lines on standard error [default: text]
    #[arg(long, value_name = "FORMAT", value_enum)]
    pub(crate) log_format: LogFormat,

    #[command(flatten)]
    pub(crate) cluster_tls: ClusterTlsOptions,
}

impl Default for NodeOptions {
    fn default() -> Self {
        Self {
            // The node ID is required. 0 stands for "not set", and validation rejects it.
            node_id: 0,
            data_dir: "./roadstead-node".into(),
            listen: SocketAddr::from(([127, 0, 0, 1], 7000)),
            address: None,
            admin_listen: SocketAddr::from(([127, 0, 0, 1], 7001)),
            tls_certificate: None,
            tls_key: None,
            metrics_token_file: None,
            insecure: false,
            log_format: LogFormat::default(),
            cluster_tls: ClusterTlsOptions::default(),
        }
    }
}

/// Validated settings of a node.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    pub(crate) options: NodeOptions,
    /// Certificate, key and authority of this node. `None` without TLS.
    pub(crate) identity: Option<Identity>,
    /// The certificate of the listener for metrics and health checks.
    pub(crate) certificate: Option<ServerCertificate>,
    pub(crate) metrics_token: Option<Secret>,
}

impl NodeOptions {
    pub(crate) fn server_tls(&self) -> ServerTlsFiles {
        ServerTlsFiles { certificate: self.tls_certificate.clone(), key: self.tls_key.clone() }
    }
}

/// Validates the options, and reads the files that they name.
pub(crate) fn resolve(options: NodeOptions) -> Result<Settings> {
    let identity = options.cluster_tls.identity(ProcessRole::Node)?;
    let certificate = options.server_tls().certificate()?;
    let metrics_token = metrics_token(options.metrics_token_file.as_deref())?;

    let NodeOptions { node_id, data_dir, listen, address, admin_listen, insecure, .. } = &options;
    if *node_id == 0 {
        bail!("this node has no ID; set --node-id to a number that is unique in the cluster, such as 1, 2 or 3");
    }
    if data_dir.as_os_str().is_empty() {
        bail!("--data-dir is empty; set it to the directory for all data");
    }

    if listen == admin_listen && listen.port() != 0 {
        bail!(
            "--listen and --admin-listen are both {listen}; set --admin-listen to another port, or to 0 for a free one"
        );
    }
    match address {
        None if listen.ip().is_unspecified() => bail!(
            "--listen {listen} is an unspecified address; set --address HOST:PORT to the address at which other nodes reach this one"
        ),
        Some(address) if address.is_unspecified() => bail!(
            "--address {address} is an unspecified address, which other nodes cannot connect to; use a specific \
             address"
        ),
        _ => {}
    }

    if identity.is_none() && !listen.ip().to_canonical().is_loopback() && !insecure {
        bail!("--listen {listen} is not a loopback address, and {NO_TLS}");
    }

    Ok(Settings { options, identity, certificate, metrics_token })
}

/// The output of `--check-config`.
impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_options(f, &self.options)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::merged;

    const EXAMPLE: &str = include_str!("../../../deploy/config/node.toml");

    fn resolved(arguments: &[&str], file: &str) -> Result<Settings> {
        resolve(merged(arguments, file)?)
    }

    #[test]
    fn the_example_is_the_defaults() {
        let example = resolved(&[], EXAMPLE).unwrap().options;
        assert_eq!(example, NodeOptions { node_id: 1, ..NodeOptions::default() });
    }

    #[test]
    fn flags_override_the_file() {
        let text = "node_id = 7\nlisten = '127.0.0.1:1'\naddress = 'node-g.example:7000'";
        let options = resolved(&["--listen", "127.0.0.1:2"], text).unwrap().options;
        assert_eq!((options.node_id, options.listen.port()), (7, 2));
        assert_eq!(options.address, Some("node-g.example:7000".parse().unwrap()));
    }

    #[test]
    fn invalid_settings_are_refused_with_a_reason() {
        for (arguments, part) in [
            (&["--node-id", "0"][..], "has no ID"),
            (&["--admin-listen", "127.0.0.1:7000"], "--listen and --admin-listen are both"),
            (&["--listen", "0.0.0.0:7000"], "set --address HOST:PORT"),
            (&["--address", "[::]:7000"], "other nodes cannot connect"),
            (&["--listen", "10.0.0.1:7000"], "is not a loopback address, and TLS is not configured"),
        ] {
            let error = resolved(arguments, if arguments[0] == "--node-id" { "" } else { "node_id = 1" });
            let error = error.unwrap_err().to_string();
            assert!(error.contains(part), "{error}");
        }
        assert!(resolved(&["--node-id", "1", "--listen", "10.0.0.1:7000", "--insecure"], "").is_ok());
        let error = resolved(&[], "node_id = 1\ndata_dir = ''").unwrap_err().to_string();
        assert!(error.contains("--data-dir is empty"), "{error}");
    }
}
