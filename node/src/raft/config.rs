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

use crate::config::Config;

/// How long a leader waits for the answers to a new round of heartbeats: two of the longest round trips, because the round begins
/// when the previous one has ended.
const HEARTBEAT_ROUND_TIMEOUT: Duration = Duration::from_millis(1400);

/// Leadership is confirmed by a new round of heartbeats.
pub(crate) fn by_heartbeats() -> LinearizerOption {
    LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(HEARTBEAT_ROUND_TIMEOUT)
}

pub(crate) fn raft_config(config: &Config) -> openraft::Config {
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    openraft::Config {
        cluster_name: "roadstead".to_owned(),
        // openraft uses this as the time limit of a heartbeat too. The member triggers heartbeats more often by itself.
        heartbeat_interval: millis(config.timing.heartbeat_timeout),
        election_timeout_min: millis(config.timing.election_min),
        election_timeout_max: millis(config.timing.election_max),
        // A member that was partitioned must not depose the leader when it comes back.
        enable_pre_vote: Some(true),
        // Until `MembershipChanges::may_elect`.
        enable_elect: false,
        // Apply does not sync, and the saved commit index may lag. A restarted leader that continued without an
        // election could serve a linearizable read from an older state. The first entry of a new term commits all
        // earlier ones.
        enable_leader_restore: Some(false),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(config.compaction.snapshot_every),
        max_in_snapshot_log_to_keep: config.compaction.keep,
        // Requests are limited by their size in bytes, so that many small entries can share one request.
        max_payload_entries: 4096,
        // The lag, in entries, up to which a new member counts as caught up.
        replication_lag_threshold: config.compaction.keep.max(1_000),
        // For a whole snapshot: with 100 million entries, more than twice what its installation takes. The transport ends a stalled
        // transfer earlier.
        install_snapshot_timeout: 2 * 3600 * 1000,
        ..openraft::Config::default()
    }
}
