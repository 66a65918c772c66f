//! The status of the whole group, collected from all members.

use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;
use roadstead_proto::limits::NODE_CALL_TIMEOUT;
use roadstead_proto::pb::meta::v1::Fleet as FleetMessage;
use roadstead_proto::wire::Record;
use roadstead_rpc::pb::admin::v1 as pb;
use roadstead_rpc::pb::admin::v1::admin_client::AdminClient;
use tokio::time::timeout;

use crate::membership::remote_error;
use crate::{Node, Role, Status};

impl Node {
    /// The status of this raft member. On the leader, it also includes the status of all gateways.
    pub(crate) async fn own_status(&self) -> pb::StatusResponse {
        let status = self.status();
        let own = pb::NodeStatus {
            node: status.node,
            address: self.membership().address.clone(),
            role: status.role.into(),
            voter: status.voters.contains(&status.node),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            last_log: status.last_log,
            committed: status.committed,
            applied: status.applied,
            snapshot: status.snapshot,
            log_bytes: status.log_bytes,
            state_bytes: status.state_bytes,
            volume: self.meta().volume().await,
            certificate_expires_at: self.membership().dialer.identity().map(|identity| identity.renew_before().0),
            error: self.membership().stop_reason.reason().unwrap_or_else(|| self.describe_problem(&status)),
        };

        pb::StatusResponse {
            cluster: status.cluster,
            leader: status.leader.unwrap_or(0),
            term: status.term,
            nodes: vec![own],
            fleet: self.meta().fleet().await.map(|fleet| fleet.to_message()),
        }
    }

    /// A message for the operator if this member has a full or stalled disk, or slow connections to other voters. Empty
    /// otherwise.
    fn describe_problem(&self, status: &Status) -> String {
        if status.is_disk_full {
            return "its disk is full: free some space".to_owned();
        }
        if status.is_disk_stalled {
            let advice = if status.voters == [status.node] {
                "repair its volume, because no change can be saved until then"
            } else if status.role == Role::Leader {
                "stop this node, with SIGKILL if it does not exit, so that another one takes over as the leader"
            } else {
                "repair its volume, or replace this node"
            };
            return format!("its disk has stalled: {advice}");
        }
        if status.slow_voters.is_empty() {
            return String::new();
        }

        let slow = status.slow_voters.iter().map(|(node, took)| format!("{} ms to node {node}", took.as_millis()));
        let slow = slow.collect::<Vec<_>>().join(" and ");
        let limit = self.membership().timing.heartbeat_timeout.as_millis();
        format!("its round trips take {slow}; writes need a majority of voters within {limit} ms: check the network")
    }

    /// The status of every member. A member that does not respond in time is listed with the reason, and does not delay
    /// the others.
    pub(crate) async fn group_status(&self) -> pb::StatusResponse {
        let mut all = self.own_status().await;
        let membership = self.group().metrics().borrow_watched().membership_config.membership().clone();

        let others = membership.nodes().filter(|(node, _)| **node != self.membership().id);
        let requests = others.map(|(node, member)| async {
            let response = self.request_status(&member.addr).await;
            (*node, member.addr.clone(), response)
        });

        for (node, address, response) in join_all(requests).await {
            let status = match response.and_then(|response| split_status(response, node, &address)) {
                Ok((status, fleet)) => {
                    all.fleet = all.fleet.take().or(fleet);
                    status
                }
                Err(error) => pb::NodeStatus { node, address, error, ..Default::default() },
            };
            all.nodes.push(status);
        }

        for status in &mut all.nodes {
            status.voter = membership.voter_ids().any(|voter| voter == status.node);
            // Shows the address from the raft membership, which the other members connect to. It may differ from the
            // address that the member reports itself.
            if let Some(member) = membership.get_node(&status.node) {
                status.address.clone_from(&member.addr);
            }
        }

        all.nodes.sort_by_key(|status| status.node);
        all
    }

    async fn request_status(&self, address: &str) -> Result<pb::StatusResponse, String> {
        let channel = self
            .membership()
            .dialer
            .channel(address, roadstead_rpc::ProcessRole::Node)
            .map_err(|error| error.to_string())?;

        let mut client = AdminClient::new(channel);
        match timeout(NODE_CALL_TIMEOUT, client.status(pb::StatusRequest { local: true })).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(remote_error(&status)),
            Err(_) => Err(format!("no response within {NODE_CALL_TIMEOUT:?}")),
        }
    }
}

/// Splits the response of the member `node` into its own status and that of the gateways.
fn split_status(
    mut response: pb::StatusResponse,
    node: u64,
    address: &str,
) -> Result<(pb::NodeStatus, Option<FleetMessage>), String> {
    let position = response.nodes.iter().position(|status| status.node == node);
    let position = position.ok_or_else(|| format!("a different node is listening at {address}"))?;
    Ok((response.nodes.swap_remove(position), response.fleet))
}

impl crate::LocalMeta {
    /// The status of the gateways, if this member leads.
    pub(crate) async fn fleet(&self) -> Option<roadstead_proto::metadata::fleet::Fleet> {
        let term = self.leader_term()?;
        let open = self.sessions().await.ok()?;
        Some(self.fleet_of(term, open))
    }
}
