//! Changes of the raft membership: creating a group, adding and removing members, and transferring the leadership.
//!
//! Only the leader changes the group. The membership itself is agreed on through the log. This module holds the steps
//! before and after: a new node learns the group's name before it receives entries, it has the log before it gets a
//! vote, and a leader transfers the leadership before it stops or is removed.
//!
//! # Adding and replacing a member
//!
//! The node must answer under its number and its own address, and have no log and no vote. It joins as a learner, and gets a vote
//! once it has caught up. It stands for no election before its log has reached the time of its invitation, because earlier
//! memberships may have its number as a voter. A member that lost its directory has lost the record of its votes, so the group does
//! not talk to it until it is removed.
//!
//! # Why a removed number can be used again
//!
//! The node may have voted and acknowledged entries under that number. Let C be the members before the removal, and C' those without
//! the node. A majority of C, less the node itself, and a majority of C' always share a member other than the node. The removal is
//! committed by a majority of C', and the node is added after that. A node that still uses C therefore needs a member that has the
//! removal. That member refuses its vote to a candidate with a shorter log, and its acknowledgement to an older leader. So a vote or
//! an acknowledgement that the node gives twice decides nothing. A log id contains the term *and* the node, so that entries of two
//! leaders of one term never have the same id.
//!
//! Only the current leader may invite a node. An outdated leader might not know yet that a node is a voter, and could give the
//! group's name to it after it lost its directory. The leader therefore confirms its quorum before the invitation.

mod address_check;
mod error;
mod leadership;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, ForwardReason, RaftError};
use openraft::{BasicNode, ChangeMembers, RaftMetrics};
use roadstead_rpc::pb::raft::v1 as pb;
use roadstead_rpc::{Dialer, ProcessRole};
use tokio::time::{Instant, timeout, timeout_at};
use tracing::{info, warn};

pub(crate) use self::address_check::remote_error;
use self::address_check::{verify_address, verify_log};
pub(crate) use self::error::JoinError;
pub use self::error::MembershipError;
use self::error::{Result, no_quorum, not_leader, unavailable};
pub(crate) use self::leadership::Leadership;
use self::leadership::most_up_to_date;
use crate::Timing;
use crate::blocking::blocking;
use crate::raft::group_name::{AdoptError, GroupName, new_name};
use crate::raft::network::raft_client;
use crate::raft::{self, LogId, RaftHandle, Types};
use crate::stop_reason::StopReason;

/// Time limit for a new member to catch up. A snapshot of ten million entries over a slow link takes minutes.
const CATCH_UP_TIMEOUT: Duration = Duration::from_mins(10);

/// A raft member counts as caught up when it is at most this many log entries behind the leader.
const CAUGHT_UP_LAG: u64 = 1000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewMember {
    /// The node number of the new member. No existing member may have it.
    pub node: u64,
    /// The address at which the new member is reached, as `host:port`.
    pub address: String,
    /// Whether the new member becomes a voter. Otherwise it stays a learner, which only replicates the log.
    pub voter: bool,
}

pub struct MembershipChanges {
    pub(crate) id: u64,
    pub(crate) address: String,
    pub(crate) timing: Timing,
    pub(crate) name: Arc<GroupName>,
    pub(crate) dialer: Dialer,
    pub(crate) stop_reason: Arc<StopReason>,
    pub(crate) group: RaftHandle,
    pub(crate) leadership: Leadership,
}

impl MembershipChanges {
    /// Creates a new raft group with this node as its only member. Returns the generated name of the group.
    ///
    /// # Errors
    /// Returns an error if the node is already in a group, or waits to be added to one.
    pub async fn init(&self) -> Result<String> {
        let is_founded = self.group.is_initialized().await.map_err(unavailable)?;
        if let Some(cluster) = self.name.get().map(str::to_owned) {
            return Err(if is_founded {
                MembershipError::InGroup { cluster }
            } else {
                MembershipError::Joining { cluster }
            });
        }

        self.found().await
    }

    /// Initialises raft with this node as the only member, and then generates a name for the new group. If raft is
    /// already initialised, only the name is generated, because a crash may have happened between the two steps.
    pub(crate) async fn found(&self) -> Result<String> {
        if !self.group.is_initialized().await.map_err(unavailable)? {
            let member = (self.id, BasicNode::new(&self.address));
            self.group.initialize(BTreeMap::from([member])).await.map_err(unavailable)?;
        }

        let name = new_name().map_err(unavailable)?;
        self.join(name.clone(), 0).await.map_err(unavailable)?;
        Ok(name)
    }

    /// Accepts the invitation of the raft group `cluster`, whose leader is about to add this node at `address`.
    ///
    /// The invitation is refused if this node already has a log of that group: a removed member may return only with an
    /// empty data directory. It may then reuse its node id, although it has forgotten its earlier votes. The module
    /// documentation explains why that is safe.
    pub(crate) async fn accept(&self, cluster: String, address: &str, joins_after: u64) -> Result<(), JoinError> {
        if !address.is_empty() && address != self.address {
            return Err(JoinError::OtherAddress { configured: self.address.clone(), requested: address.to_owned() });
        }

        let has_log = self.group.is_initialized().await.map_err(|error| JoinError::Stopped(error.to_string()))?;
        if has_log && self.name.get() == Some(&cluster) {
            return Err(JoinError::FormerMember { node: self.id, cluster });
        }

        Ok(self.join(cluster, joins_after).await?)
    }

    /// Stores `cluster` as the name of the raft group that this node belongs to.
    pub(crate) async fn join(&self, cluster: String, joins_after: u64) -> Result<(), AdoptError> {
        let name = Arc::clone(&self.name);
        blocking(move || Ok(name.adopt(&cluster, joins_after))).await?
    }

    /// Whether this member may stand for election. It may not until it has replayed the raft log up to the point at
    /// which it joined.
    ///
    /// A new member may reuse the node id of a removed one. Old log entries then list it as a voter, possibly the only
    /// one, so it could elect itself and fork the log.
    pub(crate) fn may_elect(&self) -> bool {
        let membership =
            self.group.server_metrics().borrow_watched().membership_config.log_id().map_or(0, |id| id.index);
        self.name.joined_after().is_some_and(|joined_after| membership >= joined_after)
    }

    /// Adds a member as a learner, and promotes it once it has caught up. A repeated call resumes where the last one
    /// stopped.
    ///
    /// # Errors
    /// Returns an error if the member was not added or not promoted.
    pub async fn add(&self, new: &NewMember) -> Result<()> {
        if new.node == 0 {
            return Err(MembershipError::Invalid("node numbers begin at 1"));
        }
        if new.address.is_empty() {
            return Err(MembershipError::Invalid(
                "the address is missing: specify the address at which other nodes can reach the new node",
            ));
        }

        self.leadership.wait_for_leader().await;
        let metrics = self.leadership.leading()?;
        let membership = metrics.membership_config.membership();
        check_address_free(membership, new.node, &new.address)?;

        match membership.get_node(&new.node) {
            Some(existing) if existing.addr != new.address => {
                return Err(MembershipError::NumberTaken { node: new.node, address: existing.addr.clone() });
            }
            // An existing member is only checked, and not invited again. If it has lost its data directory it looks
            // like a new node, but it must not rejoin: it has forgotten its votes, and could vote twice in one term.
            Some(existing) if new.node != self.id => {
                let time_limit = self.timing.change_timeout;
                let acknowledged = metrics.replication.as_ref().and_then(|members| *members.get(&new.node)?);
                self.verify_address(new.node, &existing.addr, time_limit).await?;
                verify_log(&self.dialer, new.node, &existing.addr, acknowledged.map(|id| id.index), time_limit).await?;
            }
            Some(_) => {}
            None => {
                let joins_after = self.confirm_absence(new.node).await?;
                self.call_join(new, joins_after).await?;
                let learner = BTreeMap::from([(new.node, BasicNode::new(&new.address))]);
                self.change(ChangeMembers::AddNodes(learner)).await?;
                info!(node = new.node, address = new.address, "added a learner");
            }
        }

        self.wait_caught_up(new.node).await?;
        let is_voter = membership.voter_ids().any(|voter| voter == new.node);
        if new.voter && !is_voter {
            self.change(ChangeMembers::AddVoterIds(BTreeSet::from([new.node]))).await?;
            info!(node = new.node, address = new.address, "promoted a learner to a voter");
        }
        Ok(())
    }

    /// Confirms with a quorum that `node` is not a member, and that no membership change is pending. Returns the log
    /// index of the committed membership.
    ///
    /// This stops a deposed leader from inviting a node. Such a leader could not complete the addition. It might also
    /// not know that the node is already a voter: if that voter had lost its data directory, the invitation would let
    /// it vote twice in one term.
    async fn confirm_absence(&self, node: u64) -> Result<u64> {
        self.leadership.confirm().await?;
        self.wait_committed(0).await?;

        let metrics = self.leadership.leading()?;
        if metrics.membership_config.membership().get_node(&node).is_some() {
            return Err(MembershipError::Busy);
        }

        Ok(metrics.committed_membership_config.log_id().map_or(0, |id| id.index))
    }

    /// Waits until raft's metrics show that the membership at log index `index`, or a later one, is committed, and that
    /// no change is pending. Raft updates its metrics only after a membership change has returned, so the next check
    /// could otherwise see the old membership.
    async fn wait_committed(&self, index: u64) -> Result<()> {
        let is_committed = |metrics: &RaftMetrics<Types>| {
            let committed = metrics.committed_membership_config.log_id();
            committed == metrics.membership_config.log_id() && committed.is_some_and(|id| id.index >= index)
        };
        let wait = self.group.wait(Some(self.timing.change_timeout));
        wait.metrics(is_committed, "a committed membership").await.map(drop).map_err(|_| MembershipError::Busy)
    }

    /// Invites a new node by sending it the name of the raft group. The node refuses if it has another id or address
    /// than `new` states, or if it already has a raft log.
    async fn call_join(&self, new: &NewMember, joins_after: u64) -> Result<()> {
        let join_failed = |reason: String| MembershipError::JoinFailed { address: new.address.clone(), reason };
        let channel =
            self.dialer.channel(&new.address, ProcessRole::Node).map_err(|error| join_failed(error.to_string()))?;

        let request =
            pb::JoinRequest { envelope: Some(self.name.envelope(new.node)), address: new.address.clone(), joins_after };
        let joined = timeout(self.timing.change_timeout, async { raft_client(channel).join(request).await }).await;
        match joined {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(status)) => Err(join_failed(remote_error(&status))),
            Err(_) => Err(join_failed(format!("no response within {:?}", self.timing.change_timeout))),
        }
    }

    /// Waits until `node` is at most `CAUGHT_UP_LAG` entries behind the log of this leader.
    async fn wait_caught_up(&self, node: u64) -> Result<()> {
        if node == self.id {
            return Ok(());
        }

        let mut metrics = self.group.metrics();
        let wait = async {
            loop {
                {
                    let metrics = metrics.borrow_watched();
                    let Some(replication) = &metrics.replication else {
                        return Err(self.leadership.not_leader(&metrics));
                    };
                    let replicated = replication.get(&node).copied().flatten().map_or(0, |id: LogId| id.index + 1);
                    let log_end = metrics.last_log_index.map_or(0, |last| last + 1);
                    if replicated > 0 && replicated + CAUGHT_UP_LAG > log_end {
                        return Ok(());
                    }
                }
                metrics.changed().await.map_err(unavailable)?;
            }
        };

        timeout(CATCH_UP_TIMEOUT, wait).await.unwrap_or(Err(MembershipError::LearnerBehind { node }))
    }

    /// Removes a member, reachable or not. A leader that is to remove itself transfers the leadership first; the caller
    /// then has to repeat the call at the new leader.
    ///
    /// # Errors
    /// Returns an error if the member was not removed.
    pub async fn remove(&self, node: u64) -> Result<()> {
        self.leadership.wait_for_leader().await;
        let metrics = self.leadership.leading()?;
        let membership = metrics.membership_config.membership();

        if membership.get_node(&node).is_none() {
            return Err(MembershipError::NoMember { node });
        }
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        if voters == BTreeSet::from([node]) {
            return Err(MembershipError::LastVoter { node });
        }

        if node == self.id {
            let leader = self.transfer(None).await?;
            let leader =
                self.group.metrics().borrow_watched().membership_config.membership().get_node(&leader).cloned();
            return Err(MembershipError::NotLeader { leader: leader.map(|node| node.addr) });
        }

        let removed = BTreeSet::from([node]);
        let change = if voters.contains(&node) {
            ChangeMembers::RemoveVoters(removed)
        } else {
            ChangeMembers::RemoveNodes(removed)
        };

        self.change(change).await?;
        info!(node, "removed a member");
        Ok(())
    }

    /// Transfers the leadership to the voter `to`, or to the most up-to-date one. Returns the new leader.
    ///
    /// # Errors
    /// Returns an error if `to` does not lead afterwards, or if `to` is `None` and no other voter leads. If another
    /// voter was elected, the error names it: the transfer can be repeated there.
    pub async fn transfer(&self, to: Option<u64>) -> Result<u64> {
        self.leadership.wait_for_leader().await;
        let metrics = self.leadership.leading()?;
        if to == Some(self.id) {
            // This member is asked to transfer the leadership to itself, and believes that it already leads. A quorum
            // has to confirm that, because the others may have elected another leader during a network partition.
            self.leadership.confirm().await?;
            return Ok(self.id);
        }

        let membership = metrics.membership_config.membership();
        let voters: Vec<u64> = membership.voter_ids().collect();
        let deadline = Instant::now() + self.timing.change_timeout;
        let successor = match to {
            Some(to) => {
                let node = membership.get_node(&to).ok_or(MembershipError::NoMember { node: to })?;
                if !voters.contains(&to) {
                    return Err(MembershipError::Invalid("a learner cannot lead: add it as a voter first"));
                }
                // Checks that the chosen successor is reachable and has caught up. Once the transfer is requested, the
                // group accepts no writes until a new leader is elected.
                self.verify_address(to, &node.addr, self.timing.quorum_timeout).await?;
                timeout_at(deadline, self.wait_caught_up(to))
                    .await
                    .map_err(|_| MembershipError::VoterBehind { node: to })??;
                to
            }
            None if voters == [self.id] => {
                return Err(MembershipError::Invalid("there is no other voter"));
            }
            None => most_up_to_date(&metrics, self.id, &voters, self.timing.election_max)
                .ok_or(MembershipError::NoSuccessor)?,
        };

        let metrics = self.request_transfer(successor, deadline).await?;
        match metrics.current_leader {
            Some(leader) if to.is_none_or(|to| to == leader) => Ok(leader),
            _ => Err(self.leadership.not_leader(&metrics)),
        }
    }

    /// Asks `successor` to take over, and waits until any other member leads. Returns raft's metrics at that moment.
    async fn request_transfer(&self, successor: u64, deadline: Instant) -> Result<RaftMetrics<Types>> {
        info!(to = successor, "transferring the leadership");
        let has_successor =
            |metrics: &RaftMetrics<Types>| metrics.current_leader.is_some_and(|leader| leader != self.id);
        let transferred = async {
            loop {
                // The transfer is requested repeatedly until another member leads. The successor ignores a request if
                // it has not synced its log yet, and raft does not resend it.
                self.group.trigger().transfer_leader(successor).await.map_err(unavailable)?;
                let wait = self.group.wait(Some(self.timing.heartbeat));
                if let Ok(metrics) = wait.metrics(has_successor, "another leader").await {
                    return Ok(metrics);
                }
            }
        };

        timeout_at(deadline, transferred).await.map_err(|_| MembershipError::NoSuccessor)?
    }

    /// Transfers the raft leadership before this member stops, if it leads and another voter can take over. Gives up
    /// after `quorum_timeout`.
    pub async fn hand_over(&self) {
        let Ok(metrics) = self.leadership.leading() else { return };
        let is_alone = self.group.voter_ids().eq([self.id]);
        // Without a quorum no other member can take over.
        if is_alone || !self.leadership.has_quorum(&metrics) {
            return;
        }

        let transferred = timeout(self.timing.quorum_timeout, self.transfer(None)).await;
        match transferred.unwrap_or(Err(MembershipError::NoSuccessor)) {
            Ok(leader) => info!(leader, "transferred the leadership"),
            Err(error) => {
                warn!(%error, "failed to transfer the leadership; the other nodes elect a leader")
            }
        }
    }

    /// Checks that `node` is reached at `address`, within `time_limit`.
    pub(crate) async fn verify_address(&self, node: u64, address: &str, time_limit: Duration) -> Result<()> {
        verify_address(&self.dialer, &self.name, node, address, time_limit).await
    }

    /// Makes one membership change, after any that is in progress. It is committed when this returns.
    pub(crate) async fn change(&self, change: ChangeMembers<u64, BasicNode>) -> Result<()> {
        let changed = async {
            loop {
                let keep_as_learners = false;
                match self.group.change_membership(change.clone(), keep_as_learners).await {
                    Ok(changed) => return self.wait_committed(changed.log_id.index).await,
                    Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) => match forward.reason {
                        // This member leads, but its term has just begun and no quorum has confirmed it yet. Nothing
                        // was appended, so the change is tried again.
                        ForwardReason::LeaseExpired => self.leadership.confirm().await?,
                        _ => return Err(not_leader(forward)),
                    },
                    Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
                        ChangeMembershipError::InProgress(pending),
                    ))) => self.wait_committed(pending.membership_log_id.map_or(0, |id| id.index)).await?,
                    // A new leader must first commit an entry of its own term. The confirmation waits for that.
                    Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
                        ChangeMembershipError::UncommittedLeaderLog(_),
                    ))) => self.leadership.confirm().await?,
                    Err(error) => return Err(unavailable(error)),
                }
            }
        };

        // The timeout only ends the wait. A membership change that raft has already begun may still complete.
        timeout(self.timing.change_timeout, changed).await.unwrap_or_else(|_| Err(no_quorum()))
    }
}

/// Checks that no other member has `address`.
fn check_address_free(membership: &raft::Membership, node: u64, address: &str) -> Result<()> {
    match membership.nodes().find(|(owner, member)| **owner != node && member.addr == address) {
        Some((owner, _)) => Err(MembershipError::AddressTaken { node: *owner, address: address.to_owned() }),
        None => Ok(()),
    }
}
