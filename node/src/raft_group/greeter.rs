//! How members check that they still belong to the group, and announce a changed address.
//!
//! A member without a leader asks the others whether it is still a member. If a member's address differs from the one
//! in the raft membership, it announces the new address. The address is verified before it is recorded, because a wrong
//! one would make the member unreachable: the process at the address has to respond with the member's number and the
//! group's name. The leader verifies and records the addresses of other members. If the leader itself has moved, the
//! other members verify its address, because they have to reach it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::{BasicNode, ChangeMembers};
use parking_lot::Mutex;
use roadstead_proto::limits::NODE_CALL_TIMEOUT;
use roadstead_rpc::ProcessRole;
use roadstead_rpc::pb::raft::v1 as pb;
use tokio::time::timeout;

use crate::membership::{MembershipChanges, MembershipError};
use crate::raft;
use crate::raft::network::raft_client;

/// Time limit for a `Greet` call that announces a new address. The called member verifies the address with a call of
/// its own before it responds.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(2 * NODE_CALL_TIMEOUT.as_secs());

/// Detects the removal of this member, and keeps the recorded addresses of all members up to date.
pub(crate) struct Greeter {
    membership: Arc<MembershipChanges>,
    /// Members whose announced address was rejected, with the last reason that was logged.
    rejected_addresses: Mutex<BTreeMap<u64, String>>,
}

impl Greeter {
    pub(crate) fn new(membership: Arc<MembershipChanges>) -> Self {
        Self { membership, rejected_addresses: Mutex::default() }
    }

    /// One step of the background job that detects the removal of this member and announces its address. It calls the
    /// other members while there is no leader, and while the recorded address differs from the configured one.
    pub(crate) async fn greet(&self) {
        let metrics = self.membership.group.metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership();
        let has_moved =
            membership.get_node(&self.membership.id).is_some_and(|node| node.addr != self.membership.address);
        if !has_moved && self.membership.leadership.has_leader() {
            return;
        }

        if has_moved && metrics.current_leader == Some(self.membership.id) {
            if let Err(error) = self.record_own_address(membership).await {
                self.log_rejection(self.membership.id, &error);
            }
            return;
        }

        let time_limit = if has_moved { ANNOUNCE_TIMEOUT } else { NODE_CALL_TIMEOUT };
        let local_index = metrics.committed_membership_config.log_id().map_or(0, |id| id.index);
        for (node, address) in self.other_members(membership) {
            let Some(response) = self.greet_one(node, &address, time_limit).await else { continue };
            let remote_index = response.membership.map_or(0, |id| id.index);

            // Stop if the peer reports that this node is no longer a member. The report is trusted only if the peer's
            // raft membership is at least as recent as the local one. Otherwise the peer may simply not know yet that
            // this node was added.
            if !response.is_member && remote_index >= local_index {
                self.membership.stop_reason.set(format!("node {} was removed from the cluster", self.membership.id));
                return;
            }

            if !response.refusal.is_empty() {
                self.log_rejection(self.membership.id, &response.refusal);
            }
        }
    }

    fn other_members(&self, membership: &raft::Membership) -> Vec<(u64, String)> {
        let others = membership.nodes().filter(|(node, _)| **node != self.membership.id);
        others.map(|(node, member)| (*node, member.addr.clone())).collect()
    }

    async fn greet_one(&self, node: u64, address: &str, time_limit: Duration) -> Option<pb::GreetResponse> {
        let channel = self.membership.dialer.channel(address, ProcessRole::Node).ok()?;
        let request = pb::GreetRequest {
            envelope: Some(self.membership.name.envelope(node)),
            address: self.membership.address.clone(),
        };

        let response = timeout(time_limit, async { raft_client(channel).greet(request).await }).await;
        Some(response.ok()?.ok()?.into_inner())
    }

    /// Handles the announcement that the member `node` has moved to `address`. The leader verifies the address and
    /// records it in the raft membership. A follower only verifies it, and only if `node` is the leader. Returns
    /// whether `node` was reached at the address.
    pub(crate) async fn handle_address(&self, node: u64, address: &str) -> Result<bool, MembershipError> {
        let metrics = self.membership.group.metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership();
        let has_changed = membership.get_node(&node).is_some_and(|recorded| recorded.addr != address);
        if !has_changed || address.is_empty() {
            return Ok(false);
        }

        let is_leader = metrics.current_leader == Some(self.membership.id);
        if !is_leader && metrics.current_leader != Some(node) {
            return Ok(false);
        }

        let found = async {
            // It is not checked whether the raft membership lists this address for another member, because two members
            // may have swapped addresses. It is enough that `node` responds at the address.
            self.membership.verify_address(node, address, NODE_CALL_TIMEOUT).await?;
            if is_leader { self.record_address(node, address).await } else { Ok(()) }
        };
        found.await.inspect_err(|error| self.log_rejection(node, error))?;
        Ok(true)
    }

    /// Records the new address of this leader in the raft membership, once another member has reached it there. A
    /// leader without other members verifies the address itself.
    async fn record_own_address(&self, membership: &raft::Membership) -> Result<(), MembershipError> {
        let others = self.other_members(membership);
        if others.is_empty() {
            self.membership.verify_address(self.membership.id, &self.membership.address, NODE_CALL_TIMEOUT).await?;
            return self.record_address(self.membership.id, &self.membership.address).await;
        }

        let mut is_found = false;
        let mut refusal = None;
        for (node, address) in others {
            let Some(response) = self.greet_one(node, &address, ANNOUNCE_TIMEOUT).await else { continue };
            is_found |= response.found;
            if refusal.is_none() && !response.refusal.is_empty() {
                refusal = Some(response.refusal);
            }
        }

        // The leader's new address is recorded if at least one other member has reached it.
        if is_found {
            return self.record_address(self.membership.id, &self.membership.address).await;
        }

        match refusal {
            Some(reason) => Err(MembershipError::NotFound {
                node: self.membership.id,
                address: self.membership.address.clone(),
                reason,
            }),
            // No member responded. The background job announces the address again at its next run.
            None => Ok(()),
        }
    }

    async fn record_address(&self, node: u64, address: &str) -> Result<(), MembershipError> {
        tracing::info!(node, address, "recording a new address of a node");
        let change = ChangeMembers::SetNodes(BTreeMap::from([(node, BasicNode::new(address))]));
        self.membership.change(change).await?;
        self.rejected_addresses.lock().remove(&node);
        Ok(())
    }

    /// Logs that the address announced by `node` was rejected. The node repeats its announcement, so only a new reason
    /// is logged.
    fn log_rejection(&self, node: u64, reason: &dyn std::fmt::Display) {
        let reason = reason.to_string();
        let mut rejected = self.rejected_addresses.lock();
        if rejected.get(&node) != Some(&reason) {
            tracing::warn!(node, reason, "the address that a node announced was rejected");
            rejected.insert(node, reason);
        }
    }
}
