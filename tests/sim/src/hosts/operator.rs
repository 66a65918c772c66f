//! An operator who restores the cluster from the state of one surviving node.

use std::fs::{self, File};
use std::path::Path;
use std::sync::Arc;

use roadstead_proto::clock::Clock as _;
use roadstead_rpc::pb::admin::v1::SnapshotRequest;
use roadstead_rpc::pb::admin::v1::admin_client::AdminClient;
use roadstead_rpc::{Dialer, ProcessRole};

use super::{NODE_PORT, node_name};
use crate::context::SimContext;
use crate::net::Network;

/// The data directory of the restored node, before it replaces that of the survivor.
pub(crate) const RESTORED: &str = "restored";

/// Saves the state of the node `id`, and creates [`RESTORED`] from it.
pub(crate) async fn restore(context: SimContext, id: u64) -> turmoil::Result {
    let address = format!("{}:{NODE_PORT}", node_name(id));
    let channel = Dialer::through(Arc::new(Network)).channel(&address, ProcessRole::Node)?;
    let mut pieces = AdminClient::new(channel).snapshot(SnapshotRequest { local: true }).await?.into_inner();

    let mut snapshot = Vec::new();
    while let Some(piece) = pieces.message().await? {
        snapshot.extend(piece.data);
    }
    fs::write("snapshot", snapshot)?;

    let now = context.clock("operator").now();
    roadstead_node::restore(Path::new(RESTORED), &File::open("snapshot")?, id, &address, now)?;
    Ok(())
}
