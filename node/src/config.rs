//! The configuration of a member, and the components it is built with.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use roadstead_proto::cache::lease::SESSION_TTL;
use roadstead_proto::clock::{Clock, SystemClock};
use roadstead_rpc::Dialer;

use crate::store::file_access::{FileAccess, PlainFiles};

/// Settings of one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// The data directory, used by this member only. Created if missing.
    pub data_dir: PathBuf,
    /// The id of this member in its raft group. Ids are never reused.
    pub node_id: u64,
    /// The address where other members reach this one, `host:port`.
    pub address: String,
    /// How this member joins a group.
    pub formation: Formation,
    pub timing: Timing,
    /// When the log is compacted.
    pub compaction: Compaction,
}

impl Config {
    /// A group with a single member in `data_dir`, as `roadstead serve` runs it.
    pub fn alone(data_dir: impl Into<PathBuf>) -> Self {
        Self {
            data_dir: data_dir.into(),
            node_id: 1,
            address: "localhost".to_owned(),
            formation: Formation::Alone,
            timing: Timing::default(),
            compaction: Compaction::default(),
        }
    }
}

/// How a member with an empty directory joins a group. Ignored if the directory already belongs to a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Formation {
    /// Creates a new raft group with this node as the only member.
    Alone,
    /// Waits until an administrator initialises a new raft group on this node, or adds the node to an existing group.
    Wait,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Timing {
    /// Interval of the leader's heartbeats.
    pub heartbeat: Duration,
    /// How long the raft leader waits for a follower's response to a heartbeat. A later response does not count towards
    /// the quorum. Must be less than `election_min`.
    pub heartbeat_timeout: Duration,
    /// Minimum election timeout.
    pub election_min: Duration,
    /// Maximum election timeout. Also the duration of the leader's lease.
    pub election_max: Duration,
    /// How long a call waits for a quorum. Also how long a stopping leader tries to transfer the leadership.
    pub quorum_timeout: Duration,
    /// How long a change of the raft membership waits for a quorum, and for a response from the affected node.
    pub change_timeout: Duration,
    /// While this node knows no raft leader, it asks the other members at this interval whether it was removed from the
    /// group.
    pub greet_interval: Duration,
    /// How often the raft leader ends the sessions of gateways that have stopped sending keep-alives.
    pub session_check: Duration,
    /// The longest time between two syncs of the state file (checkpoints), which make the applied log entries durable.
    pub checkpoint: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            // The interval is short, so that the raft leader renews its lease in time on a slow network. Each heartbeat
            // waits for the response to the previous one, and that wait shortens the lease that it renews.
            heartbeat: Duration::from_millis(200),
            // This is the longest round trip that is tolerated between raft members. If no quorum responds within it,
            // the leader accepts no writes.
            heartbeat_timeout: Duration::from_millis(650),
            // A follower starts an election after a silence of `election_max` (the leader's lease) plus a random time
            // between `election_min` and `election_max`. That is 1.6 to 1.7 s in total.
            //
            // `election_min` is also the time limit for a vote. It must allow for the fsync before each vote, which
            // takes several hundred milliseconds on a busy disk.
            election_min: Duration::from_millis(700),
            election_max: Duration::from_millis(850),
            // Longer than one election, so that most calls made during one succeed.
            quorum_timeout: Duration::from_secs(5),
            // A membership change is run by an administrator. On a busy machine, a long wait is better than a timeout
            // that forces a retry.
            change_timeout: Duration::from_secs(30),
            greet_interval: Duration::from_secs(2),
            session_check: SESSION_TTL / 6,
            checkpoint: Duration::from_secs(5),
        }
    }
}

/// When the log is compacted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Compaction {
    /// Minimum number of entries between two snapshots.
    pub snapshot_every: u64,
    /// Minimum growth of the log between two snapshots, in bytes.
    pub log_bytes_min: u64,
    /// Minimum growth of the log between two snapshots, in percent of the last snapshot's size.
    pub log_percent_min: u64,
    /// Number of entries that stay in the log although a snapshot covers them. A member that was briefly unreachable
    /// catches up from these entries instead of from a snapshot.
    pub keep: u64,
}

impl Default for Compaction {
    fn default() -> Self {
        // A snapshot is due after 16 MiB of raft log. That is typically 30,000 entries, which take a second or two to
        // apply. The size is checked every 1,000 entries, because a single entry (a gateway's usage report) can be as
        // large as 1 MiB.
        Self { snapshot_every: 1_000, log_bytes_min: 16 << 20, log_percent_min: 50, keep: 5_000 }
    }
}

/// The components a member is built with.
#[derive(Clone)]
pub struct Components {
    /// The clocks of this machine.
    pub clock: Arc<dyn Clock>,
    /// Opens the database files.
    pub file_access: Arc<dyn FileAccess>,
    /// Connects to the other members.
    pub dialer: Dialer,
}

impl Default for Components {
    fn default() -> Self {
        Self { clock: Arc::new(SystemClock), file_access: Arc::new(PlainFiles), dialer: Dialer::new(None) }
    }
}
