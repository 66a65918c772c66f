//! Tracks whether this member is the raft leader, which member leads otherwise, and whether this member still receives
//! new commits.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::{LinearizableReadError, RaftError};
use openraft::{Instant as _, RaftMetrics};
use parking_lot::Mutex;
use roadstead_proto::limits;
use tokio::time::{Instant, timeout};

use super::error::{MembershipError, Result, no_quorum, not_leader, unavailable};
use crate::Timing;
use crate::raft::config::by_heartbeats;
use crate::raft::group_name::GroupName;
use crate::raft::{RaftHandle, Types};
use crate::store::full_disk::Disk;

/// Knows whether this member leads, and whether it hears from the leader.
pub(crate) struct Leadership {
    id: u64,
    name: Arc<GroupName>,
    timing: Timing,
    group: RaftHandle,
    disk: Arc<Disk>,
    /// Whether this leader has asked another voter to take over because its disk is full.
    is_yielding: AtomicBool,
    /// When this member last received a message from a leader. Raft's metrics do not show that: they keep naming the
    /// last known leader.
    leader_contact_at: Mutex<Option<Instant>>,
}

impl Leadership {
    pub(crate) fn new(id: u64, name: Arc<GroupName>, timing: Timing, group: RaftHandle, disk: Arc<Disk>) -> Self {
        Self { id, name, timing, group, disk, is_yielding: AtomicBool::new(false), leader_contact_at: Mutex::default() }
    }

    /// Raft's metrics, if this member leads.
    pub(crate) fn leading(&self) -> Result<RaftMetrics<Types>> {
        if self.name.get().is_none() {
            return Err(MembershipError::NoGroup);
        }

        let metrics = self.group.metrics().borrow_watched().clone();
        if metrics.current_leader == Some(self.id) && metrics.state == openraft::ServerState::Leader {
            Ok(metrics)
        } else {
            Err(self.not_leader(&metrics))
        }
    }

    pub(super) fn not_leader(&self, metrics: &RaftMetrics<Types>) -> MembershipError {
        let leader = metrics.current_leader.filter(|leader| *leader != self.id);
        let leader = leader.and_then(|leader| metrics.membership_config.membership().get_node(&leader));
        MembershipError::NotLeader { leader: leader.map(|node| node.addr.clone()) }
    }

    /// Waits, for a limited time, until this member knows the raft leader. A newly elected member may get a request
    /// before it has learnt of its own election.
    pub(super) async fn wait_for_leader(&self) {
        if self.name.get().is_none() {
            return;
        }

        let knows_leader = |metrics: &RaftMetrics<Types>| {
            let leads = metrics.state == openraft::ServerState::Leader;
            metrics.current_leader.is_some_and(|leader| leader != self.id || leads)
        };
        // A timeout is ignored here. The caller checks the leadership next, and then reports that no leader is known.
        let _ = self.group.wait(Some(self.timing.quorum_timeout)).metrics(knows_leader, "a leader").await;
    }

    /// Confirms by a quorum that this member leads now.
    pub(super) async fn confirm(&self) -> Result<()> {
        match timeout(self.timing.change_timeout, self.group.ensure_linearizable(by_heartbeats())).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)))) => Err(not_leader(forward)),
            Ok(Err(RaftError::APIError(_))) => Err(unavailable("the leader cannot reach a quorum")),
            Ok(Err(error)) => Err(unavailable(error)),
            Err(_) => Err(no_quorum()),
        }
    }

    /// Records that this member received a message from a leader.
    pub(crate) fn record_contact(&self) {
        *self.leader_contact_at.lock() = Some(Instant::now());
    }

    /// Whether this member receives new commits. A partitioned member, or one with a full or stalled disk, does not.
    /// Such a member still serves reads, but must not report "no changes" to watching gateways.
    pub(crate) fn is_current(&self) -> bool {
        let can_write = !self.disk.is_full() && !self.disk.is_stalled();
        self.is_only_voter() || (can_write && self.has_contact_within(limits::WATCH_SILENCE_MAX / 2))
    }

    /// Whether the leader that raft's metrics name is still at work. They keep naming it after the quorum is lost,
    /// because no other one can be elected.
    pub(crate) fn is_leader_active(&self) -> bool {
        self.is_only_voter() || self.has_contact_within(limits::WATCH_SILENCE_MAX)
    }

    fn is_only_voter(&self) -> bool {
        self.group.voter_ids().eq([self.id])
    }

    /// Whether this member has recently heard from the leader or, if it leads, from a quorum.
    fn has_contact_within(&self, recent: Duration) -> bool {
        match self.leading() {
            Ok(metrics) => metrics.last_quorum_acked.is_some_and(|at| at.elapsed() < recent),
            Err(_) => {
                let contact_at = *self.leader_contact_at.lock();
                contact_at.is_some_and(|at| at.elapsed() < recent)
            }
        }
    }

    /// If this member is the raft leader, sends a heartbeat to the other members, and gives up the leadership if its
    /// disk is full. A background job calls this periodically.
    pub(crate) async fn lead(&self) {
        if self.leading().is_ok_and(|metrics| metrics.membership_config.nodes().count() > 1) {
            // Fails only if raft has stopped.
            drop(self.group.trigger().heartbeat().await);
        }
        self.yield_if_disk_is_full().await;
    }

    /// Asks another voter to lead if the disk of this leader is full.
    async fn yield_if_disk_is_full(&self) {
        let Ok(metrics) = self.leading() else {
            self.is_yielding.store(false, Ordering::Relaxed);
            return;
        };

        // Once a leadership transfer has been requested, raft accepts no writes until another member leads. So the
        // transfer is requested again until it succeeds, even if the disk has space by now.
        let yields = self.disk.is_full() || self.is_yielding.load(Ordering::Relaxed);
        if !yields || !self.has_quorum(&metrics) {
            return;
        }

        let voters: Vec<u64> = metrics.membership_config.voter_ids().collect();
        let Some(successor) = most_up_to_date(&metrics, self.id, &voters, self.timing.election_max) else { return };
        if !self.is_yielding.swap(true, Ordering::Relaxed) {
            tracing::warn!(to = successor, "transferring the leadership, because the disk of this node is full");
        }

        // Fails only if raft has stopped.
        drop(self.group.trigger().transfer_leader(successor).await);
    }

    /// Whether a quorum has responded to this leader recently, within twice the maximum election timeout.
    pub(super) fn has_quorum(&self, metrics: &RaftMetrics<Types>) -> bool {
        metrics.last_quorum_acked.is_some_and(|at| at.elapsed() <= 2 * self.timing.election_max)
    }

    /// Whether this member has probably lost the leadership, although raft's metrics still show it as the leader. This
    /// happens on a full disk: raft updates the metrics only after it has saved its vote for the new leader.
    pub(crate) fn is_superseded(&self, metrics: &RaftMetrics<Types>) -> bool {
        self.disk.is_full() && self.is_yielding.load(Ordering::Relaxed) && !self.has_quorum(metrics)
    }

    /// Whether this member leads, or has recently received a message from a leader.
    pub(crate) fn has_leader(&self) -> bool {
        let contact_at = *self.leader_contact_at.lock();
        self.leading().is_ok() || contact_at.is_some_and(|at| at.elapsed() < self.timing.greet_interval)
    }
}

/// Chooses the voter to transfer the leadership to. It prefers voters that have responded within `recent`, and among
/// them the one with the longest log.
pub(super) fn most_up_to_date(
    metrics: &RaftMetrics<Types>,
    own_id: u64,
    voters: &[u64],
    recent: Duration,
) -> Option<u64> {
    let replication = metrics.replication.as_ref()?;
    let rank = |voter: &u64| {
        let acked_at = metrics.heartbeat.as_ref().and_then(|heartbeats| heartbeats.get(voter).cloned()).flatten();
        let is_responsive = acked_at.is_some_and(|at| at.elapsed() < recent);
        let replicated = replication.get(voter).copied().flatten();
        (is_responsive, replicated)
    };

    voters.iter().copied().filter(|voter| *voter != own_id).max_by_key(rank)
}
