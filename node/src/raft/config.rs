//! openraft's settings for a member.
//!
//! A follower starts an election when it has received nothing for `election_max` (the leader's lease) plus a random time between
//! `election_min` and `election_max`. A vote counts if it arrives within `election_min`. A member syncs its disk before it votes, so
//! with a shorter limit a cluster on busy disks has no leader.
//!
//! The answer to a heartbeat counts within `heartbeat_timeout`, which limits the round trip between the members of a quorum. openraft
//! has one setting for that limit and for the interval, so the leader triggers heartbeats itself. A higher limit would need longer
//! election timeouts.

use std::time::Duration;

use openraft::{LinearizerOption, ReadPolicy, SnapshotPolicy};
use roadstead_proto::time::millis;

use crate::config::Config;

/// How long a leader waits for the responses to a new round of heartbeats. This covers two of the longest allowed round
/// trips, because a new round begins only when the previous one has ended.
const HEARTBEAT_ROUND_TIMEOUT: Duration = Duration::from_millis(1400);

/// The option for a linearizable read that confirms the raft leadership by a new round of heartbeats.
pub(crate) fn by_heartbeats() -> LinearizerOption {
    LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(HEARTBEAT_ROUND_TIMEOUT)
}

pub(crate) fn raft_config(config: &Config) -> openraft::Config {
    openraft::Config {
        cluster_name: "roadstead".to_owned(),
        // openraft uses this interval as the timeout of a heartbeat too, so it is set to the timeout. A background job
        // of this crate triggers the actual heartbeats more often.
        heartbeat_interval: millis(config.timing.heartbeat_timeout),
        election_timeout_min: millis(config.timing.election_min),
        election_timeout_max: millis(config.timing.election_max),
        // A member that was partitioned must not depose the leader when it comes back.
        enable_pre_vote: Some(true),
        // A background job enables elections once `MembershipChanges::may_elect` allows them.
        enable_elect: false,
        // A restarted leader has to win a new election. Applied entries are not synced, and the saved commit index may
        // lag, so without an election it could serve a linearizable read from an older state. The first entry of a new
        // term commits all earlier ones.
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
