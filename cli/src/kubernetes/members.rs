//! Keeps the members of the raft group consistent with the node pods of a Helm release.

use std::fmt::Write as _;
use std::net::ToSocketAddrs as _;

use anyhow::{Result, bail};
use roadstead_cli_common::exit::progress;
use roadstead_cli_common::text_forms::HostPort;
use roadstead_rpc::Identity;
use roadstead_rpc::pb::admin::v1::{NodeRole, NodeStatus, StatusResponse};

use super::flags::{Check, Member, Setup};
use crate::cluster::call::NodeAdmin;
use crate::cluster::members::{add, init};

/// Initialises the raft cluster if there is none, and adds each node of `--member` that is not yet a member.
pub(super) async fn add_missing(identity: &Identity, flags: &Setup) -> Result<()> {
    let found = find_cluster(Some(identity), &flags.nodes).await?;
    let (admin, status) = match (found, flags.nodes.first()) {
        (Some(found), _) => found,
        (None, Some(first)) if !flags.learner => {
            let admin = NodeAdmin::new(first.clone(), Some(identity.clone()));
            init(&admin, Vec::new()).await?;
            progress(format_args!("initialized the cluster on {first}"));
            (admin, StatusResponse::default())
        }
        (None, _) => bail!("the nodes to join are not in a cluster yet"),
    };

    // Existing members are skipped. Adding a voter again changes nothing, but the call fails while that node is down.
    for member in &flags.members {
        if !status.nodes.iter().any(|node| node.node == member.number && (node.voter || flags.learner)) {
            add(&admin, member.number, &member.address, !flags.learner).await?;
        }
    }
    Ok(())
}

/// Runs before a Helm upgrade or rollback. Fails if the change would stop a node that is still a raft member, or if a
/// rolling restart would lose the quorum. Returns a message for the log.
pub(super) async fn check_removed(identity: Option<Identity>, flags: &Check) -> Result<&'static str> {
    let Check { namespace, stateful_set, replicas, nodes, .. } = flags;

    // Finds the existing pods by DNS: a pod's name resolves for as long as the pod exists, even if it is not ready.
    let pods: Vec<&Member> = nodes.iter().filter(|node| node.address.to_string().to_socket_addrs().is_ok()).collect();
    if pods.is_empty() && ("kubernetes.default.svc", 443).to_socket_addrs().is_err() {
        bail!(
            "cannot find the members, because DNS does not work in this pod; fix that, or repeat the change with \
             --no-hooks"
        );
    }

    let addresses: Vec<HostPort> = pods.iter().map(|pod| pod.address.clone()).collect();
    let status = match find_cluster(identity.as_ref(), &addresses).await {
        Ok(Some((_, status))) => status,
        Ok(None) => return Ok("There is no cluster yet.\n"),
        Err(error) if pods.iter().any(|pod| pod.number > *replicas) => {
            return Err(error.context(
                "this change would stop nodes that may be members; if they are not, repeat it with --no-hooks",
            ));
        }
        // An unreachable cluster does not block a change that stops no pod, because that change may be what repairs the
        // cluster.
        Err(_) => return Ok("The cluster is not responding, but this change stops no pods.\n"),
    };

    let is_stopped_member = |number: &u64| number > replicas && status.nodes.iter().any(|node| node.node == *number);
    let mut removals = Vec::new();
    let mut deletion = format!("kubectl -n {namespace} delete pvc");
    for number in nodes.iter().rev().map(|node| node.number).filter(is_stopped_member) {
        let remove = format!("roadstead cluster remove --id {number}");
        removals.push(format!("`kubectl -n {namespace} exec {stateful_set}-1 -- {remove}`"));
        let _ = write!(deletion, " data-{stateful_set}-{number}");
    }
    if !removals.is_empty() {
        // The message is a single line, because Helm 4 prints line breaks as escape sequences.
        bail!(
            "this change would stop nodes that are still members, and the cluster could lose its quorum; first \
             remove them: {}; then repeat the change, and delete their volumes: `{deletion}`. Helm keeps a refused \
             rollback pending; to abandon it, roll back to the deployed revision",
            removals.join(", ")
        );
    }

    if let Some(node) = blocking_voter(&status) {
        bail!(
            "node {node} is not responding, so restarting another node would lose the quorum; repair or replace it \
             first. If this change is the repair, or restarts no nodes, repeat it with --no-hooks"
        );
    }

    Ok("This change stops no members.\n")
}

/// Returns a raft voter that is down, if a rolling restart of the pods would lose the quorum because of it.
///
/// Kubernetes begins with the highest-numbered pod, even if other pods are down, and continues only once that pod is
/// ready. If that pod is itself down, restarting it costs no vote, and the result is `None`.
fn blocking_voter(status: &StatusResponse) -> Option<u64> {
    let voters = || status.nodes.iter().filter(|node| node.voter);
    let is_down = |node: &&NodeStatus| matches!(node.role(), NodeRole::Unknown | NodeRole::Waiting | NodeRole::Stopped);
    let down: Vec<u64> = voters().filter(is_down).map(|node| node.node).collect();

    let first = voters().map(|node| node.node).max()?;
    let has_no_spare = voters().count() - down.len() == voters().count() / 2 + 1;
    if has_no_spare && !down.contains(&first) { down.first().copied() } else { None }
}

/// Returns the first of `nodes` that is a member of a raft cluster, or `None` if every node answers that it is in no
/// cluster.
///
/// If no member is found and a node is unreachable, fails instead of returning `None`. The unreachable node may be a
/// member, and the caller would then initialise a second cluster, for example on a node that has lost its volume.
async fn find_cluster(identity: Option<&Identity>, nodes: &[HostPort]) -> Result<Option<(NodeAdmin, StatusResponse)>> {
    let mut failure = None;
    for node in nodes {
        let admin = NodeAdmin::new(node.clone(), identity.cloned());
        match admin.status().await {
            Ok(status) if !status.cluster.is_empty() => return Ok(Some((admin, status))),
            Ok(_) => {}
            Err(error) => failure = failure.or(Some(error)),
        }
    }

    match failure {
        Some(error) => Err(error),
        None => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_voter_that_is_down_blocks_a_change_unless_its_pod_is_restarted_first_or_the_quorum_is_lost() {
        let blocking = |down: &[u64]| {
            let role = |node| if down.contains(&node) { NodeRole::Unknown } else { NodeRole::Follower };
            let nodes =
                (1..=3).map(|node| NodeStatus { node, voter: true, role: role(node).into(), ..NodeStatus::default() });
            blocking_voter(&StatusResponse { nodes: nodes.collect(), ..StatusResponse::default() })
        };
        assert_eq!([blocking(&[]), blocking(&[1]), blocking(&[3]), blocking(&[1, 2])], [None, Some(1), None, None]);
    }
}
