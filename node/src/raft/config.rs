//! Builds the openraft configuration of a member.
//!
//! A follower starts an election after a silence of `election_max` (the leader's lease) plus a random time between
//! `election_min` and `election_max`. `election_min` is also the time limit for a vote. Each vote needs an fsync, so
//! with a lower limit a cluster on busy disks could not elect a leader.
//!
//! `heartbeat_timeout` is the time limit for the response to a heartbeat, and thus the longest tolerated round trip
//! between members. Raising it would require longer election timeouts. openraft uses one setting for both this limit
//! and the heartbeat interval, so this crate triggers the more frequent heartbeats itself.

use std::time::Duration;

use openraft::{LinearizerOption, ReadPolicy, SnapshotPolicy};
use roadstead_proto::time::millis;

use crate::config::Config;

/// How long the raft leader waits for a quorum to confirm its leadership by heartbeats. This allows for two round
/// trips, because a heartbeat may first have to wait for the response to the previous one.
const HEARTBEAT_ROUND_TIMEOUT: Duration = Duration::from_millis(1400);

/// The option for a linearizable read that confirms the raft leadership by a new round of heartbeats.
pub(crate) fn by_heartbeats() -> LinearizerOption {
    LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(HEARTBEAT_ROUND_TIMEOUT)
}

pub(crate) fn raft_config(config: &Config) -> openraft::Config {
    openraft::Config {
        cluster_name: "roadstead".to_owned(),
        // openraft uses `heartbeat_interval` both as the interval and as the timeout of heartbeats. It is set to the
        // desired timeout here, and a background job sends heartbeats at a shorter interval.
        heartbeat_interval: millis(config.timing.heartbeat_timeout),
        election_timeout_min: millis(config.timing.election_min),
        election_timeout_max: millis(config.timing.election_max),
        // A member that was partitioned must not depose the leader when it comes back.
        enable_pre_vote: Some(true),
        // Elections start disabled, because a newly added member must not campaign while it replays old log entries. A
        // background job enables them once `MembershipChanges::may_elect` returns `true`.
        enable_elect: false,
        // A restarted leader must win a new election instead of resuming its term. After a crash, its state and its
        // saved commit index may be behind, so it could serve stale linearizable reads. A new term prevents that,
        // because its first entry commits all earlier ones.
        enable_leader_restore: Some(false),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(config.compaction.snapshot_every),
        max_in_snapshot_log_to_keep: config.compaction.keep,
        // The limit on entries per replication request is high, so that many small entries can share one request. The
        // log reader limits the size of a request in bytes.
        max_payload_entries: 4096,
        // The lag, in entries, up to which a new member counts as caught up.
        replication_lag_threshold: config.compaction.keep.max(1_000),
        // The time limit for sending and installing a whole snapshot. It is more than twice what 100 million cache
        // entries take to install. The transport ends a stalled transfer earlier.
        install_snapshot_timeout: 2 * 3600 * 1000,
        ..openraft::Config::default()
    }
}
