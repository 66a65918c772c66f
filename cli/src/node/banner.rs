//! The output of `roadstead node` when it has started.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;

use roadstead_cli_common::text_forms::HostPort;
use roadstead_proto::text::shell_word;

use crate::startup::banner::reachable;

#[derive(Debug)]
pub(crate) struct Banner {
    pub(crate) node: u64,
    /// The address on which this node accepts gRPC connections from other nodes and from gateways.
    pub(crate) listen: SocketAddr,
    /// The address at which the other raft nodes reach this node.
    pub(crate) address: HostPort,
    /// Listen address for metrics and health probes.
    pub(crate) admin: SocketAddr,
    /// Whether the listener for metrics and health probes uses TLS.
    pub(crate) admin_has_tls: bool,
    pub(crate) data_dir: PathBuf,
    /// Id of the cluster; `None` before the node has joined one.
    pub(crate) cluster: Option<String>,
    pub(crate) tls: bool,
}

impl fmt::Display for Banner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, listen, address, admin, admin_has_tls, data_dir, cluster, tls } = self;
        writeln!(f, "Roadstead {} listens as node {node}.\n", env!("CARGO_PKG_VERSION"))?;
        let security = if *tls { "mutual TLS" } else { "no TLS" };
        writeln!(f, "  Address  {address}  (listens on {listen}, {security})")?;
        writeln!(f, "  Cluster  {}", cluster.as_deref().unwrap_or("none yet"))?;
        let scheme = if *admin_has_tls { "https" } else { "http" };
        writeln!(f, "  Metrics  {scheme}://{}/metrics", reachable(*admin))?;
        writeln!(f, "  Data     {}", data_dir.display())?;

        if cluster.is_none() {
            let address = shell_word(address);
            writeln!(f, "\nThis node is not in a cluster yet. To create a new cluster with it, run:\n")?;
            writeln!(f, "  roadstead cluster init --node {address}")?;
            writeln!(f, "\nTo add it to an existing cluster, run this against any member:\n")?;
            writeln!(f, "  roadstead cluster add --node HOST:PORT --id {node} --address {address}")?;
        }
        writeln!(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn banner() -> Banner {
        Banner {
            node: 2,
            listen: "0.0.0.0:7000".parse().unwrap(),
            address: "node-b.example:7000".parse().unwrap(),
            admin: "127.0.0.1:7001".parse().unwrap(),
            admin_has_tls: false,
            data_dir: "/data".into(),
            cluster: Some("3f2a".to_owned()),
            tls: true,
        }
    }

    #[test]
    fn a_member() {
        let version = env!("CARGO_PKG_VERSION");
        let expected = format!(
            "\
Roadstead {version} listens as node 2.

  Address  node-b.example:7000  (listens on 0.0.0.0:7000, mutual TLS)
  Cluster  3f2a
  Metrics  http://127.0.0.1:7001/metrics
  Data     /data

"
        );
        assert_eq!(banner().to_string(), expected);
    }

    #[test]
    fn one_that_waits_says_what_for() {
        let shown = Banner { cluster: None, tls: false, ..banner() }.to_string();
        for part in [
            "  Cluster  none yet\n",
            "no TLS",
            "  roadstead cluster init --node node-b.example:7000\n",
            "  roadstead cluster add --node HOST:PORT --id 2 --address node-b.example:7000\n",
        ] {
            assert!(shown.contains(part), "{shown}");
        }
    }
}
