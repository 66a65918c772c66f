//! Changes the members of a cluster: init, add, remove, transfer.

use std::time::Duration;

use anyhow::{Result, bail};
use roadstead_cli_common::exit::progress;
use roadstead_cli_common::text_forms::HostPort;
use roadstead_cli_common::time_limits::{CALL_TIMEOUT, POLL_EVERY};
use roadstead_proto::text::{counted, shell_word};
use roadstead_rpc::pb::admin::v1::{
    AddNodeRequest, InitRequest, NodeRole, RemoveGatewaysRequest, RemoveNodeRequest, StatusRequest, StatusResponse,
    TransferLeaderRequest,
};
use tokio::time::{MissedTickBehavior, interval};

use super::call::NodeAdmin;

/// Timeout for adding a node, which may first have to receive a full raft snapshot. It is longer than the raft leader's
/// own time limit, so that the user sees the leader's error and not just a timeout.
const ADD_TIMEOUT: Duration = Duration::from_mins(20);

/// Initialises a cluster on the called node, unless that node or one of `others` is already in a cluster.
pub(crate) async fn init(admin: &NodeAdmin, others: Vec<HostPort>) -> Result<String> {
    let node = admin.node();
    // A node that is already in a cluster is not an error, so that setup jobs can run repeatedly.
    let cluster = admin.status().await?.cluster;
    if !cluster.is_empty() {
        return Ok(format!("The node at {node} is already in cluster {cluster}.\n"));
    }

    for other in others {
        let cluster = admin.at(other.clone()).status().await?.cluster;
        if !cluster.is_empty() {
            // Either the node to initialise has lost its data, or the cluster was already initialised on another node.
            bail!(
                "no cluster was initialized, because {other} is already in cluster {cluster}; if {node} has lost its \
                 data, remove it from that cluster with `roadstead cluster remove --node {}`, and add it again",
                shell_word(&other)
            );
        }
    }

    let mut client = admin.client()?;
    let response = admin.response("initialize the cluster", CALL_TIMEOUT, client.init(InitRequest {})).await?;
    Ok(format!(
        "Initialized cluster {}, with the node at {node} as its only member.\n\n\
         Next, start two more nodes, and add each of them:\n\n  \
         roadstead cluster add --node {} --id 2 --address HOST:PORT\n",
        response.cluster,
        shell_word(node)
    ))
}

/// Adds a node and reports its progress.
pub(crate) async fn add(admin: &NodeAdmin, node: u64, address: &HostPort, voter: bool) -> Result<String> {
    let request = AddNodeRequest { node, address: address.to_string(), voter };
    let mut add_client = admin.client()?;
    let mut client = admin.client()?;
    let added = admin.response("add the node", ADD_TIMEOUT, add_client.add_node(request));
    tokio::pin!(added);

    let mut polls = interval(POLL_EVERY);
    polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut reported = String::new();
    progress(format_args!("adding node {node} at {address}"));
    loop {
        let poll = async {
            polls.tick().await;
            // Errors are ignored here: the next poll may succeed, and the call to add the node reports its own errors.
            client.status(StatusRequest { local: false }).await
        };
        tokio::select! {
            added = &mut added => {
                added?;
                break;
            }
            status = poll => {
                let stage = status.ok().and_then(|status| stage(status.get_ref(), node));
                if let Some(stage) = stage
                    && stage != reported
                {
                    progress(format_args!("node {node}: {stage}"));
                    reported = stage;
                }
            }
        }
    }

    let (role, gateways) = if voter { ("voter", "all gateways") } else { ("learner", "its region's gateways") };
    Ok(format!(
        "Node {node} is now a {role}.\n\n\
         Gateways do not discover nodes. Check that `cluster.nodes` (--node) of {gateways} leads to this node.\n\
         If not, add {address}, drop any removed nodes, and restart the gateways one at a time.\n"
    ))
}

/// Describes how far `node` has got in joining the raft cluster, such as `learner, catching up: 10 of 90 entries`.
/// `None` if there is nothing to report.
fn stage(cluster: &StatusResponse, node: u64) -> Option<String> {
    let status = cluster.nodes.iter().find(|status| status.node == node)?;
    if !status.error.is_empty() {
        return Some(format!("no response: {}", status.error));
    }
    if status.voter {
        return Some("promoted to voter".to_owned());
    }

    match status.role() {
        NodeRole::Learner => {
            let last = cluster.nodes.iter().filter_map(|other| other.committed).max().unwrap_or(0);
            Some(format!("learner, catching up: {} of {last} entries", status.applied.unwrap_or(0)))
        }
        _ => None,
    }
}

pub(super) async fn remove(admin: &NodeAdmin, node: u64) -> Result<String> {
    let mut client = admin.client()?;
    admin.response("remove the node", CALL_TIMEOUT, client.remove_node(RemoveNodeRequest { node })).await?;
    Ok(format!("Removed node {node} from the cluster. Stop it. A replacement node needs an empty data directory.\n"))
}

/// Declares that gateways which have lost contact are gone for good.
pub(super) async fn remove_gateways(admin: &NodeAdmin, gateways: Vec<String>) -> Result<String> {
    let removed = counted(gateways.len() as u64, "gateway");
    let mut client = admin.client()?;
    let request = RemoveGatewaysRequest { gateways };
    admin.response("remove the gateways", CALL_TIMEOUT, client.remove_gateways(request)).await?;
    Ok(format!("Removed {removed}. A gateway that connects again rejoins the cluster by itself.\n"))
}

/// Transfers the leadership to another node.
pub(super) async fn transfer(admin: &NodeAdmin, to: Option<u64>) -> Result<String> {
    let mut client = admin.client()?;
    let request = TransferLeaderRequest { to: to.unwrap_or(0) };
    let response = admin.response("transfer the leadership", CALL_TIMEOUT, client.transfer_leader(request)).await?;
    Ok(format!("Node {} is now the leader.\n", response.leader))
}

#[cfg(test)]
mod tests {
    use roadstead_rpc::pb::admin::v1::NodeStatus;

    use super::*;

    #[test]
    fn the_progress_of_a_new_node() {
        let stage_of = |status: NodeStatus| {
            let leader = NodeStatus { node: 1, committed: Some(900), ..NodeStatus::default() };
            stage(&StatusResponse { nodes: vec![leader, status], ..StatusResponse::default() }, 2)
        };
        let new = NodeStatus { node: 2, role: NodeRole::Learner.into(), applied: Some(7), ..NodeStatus::default() };
        assert_eq!(stage_of(new.clone()).unwrap(), "learner, catching up: 7 of 900 entries");
        assert_eq!(stage_of(NodeStatus { voter: true, ..new.clone() }).unwrap(), "promoted to voter");
        assert_eq!(
            stage_of(NodeStatus { error: "refused".to_owned(), ..new.clone() }).unwrap(),
            "no response: refused"
        );
        assert_eq!(stage_of(NodeStatus { node: 3, ..new }), None);
    }
}
