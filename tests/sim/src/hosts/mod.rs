//! The software on the simulated hosts.

pub(crate) mod gateway;
pub(crate) mod node;
pub(crate) mod operator;
pub(crate) mod person;
pub(crate) mod puller;
pub(crate) mod watcher;

use std::sync::Arc;
use std::time::Duration;

use roadstead_metadata::GrpcMeta;
use roadstead_rpc::Dialer;

use crate::net::Network;

pub(crate) const NODE_PORT: u16 = 7000;
/// The port of the gateways for clients.
pub(crate) const GATEWAY_PORT: u16 = 80;
/// The port of the gateways for metrics.
pub(crate) const ADMIN_PORT: u16 = 81;
/// The port of the gateways for their peers.
pub(crate) const PEER_PORT: u16 = 7001;

pub(crate) fn node_name(id: u64) -> String {
    format!("node-{id}")
}

pub(crate) fn gateway_name(number: u64) -> String {
    format!("gateway-{number}")
}

/// A real client that is configured with all nodes, over the simulated network.
pub(crate) fn nodes_client(nodes: u64) -> Arc<GrpcMeta> {
    let addresses = (1..=nodes).map(|id| format!("{}:{NODE_PORT}", node_name(id))).collect();
    Arc::new(GrpcMeta::new(addresses, Dialer::through(Arc::new(Network))))
}

pub(crate) async fn pause(millis: u64) {
    tokio::time::sleep(Duration::from_millis(millis)).await;
}
