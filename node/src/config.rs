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
    /// This member's number in its group. Numbers are never reused.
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
    /// Founds a group with itself as the only member.
    Alone,
    /// Waits until an administrator founds a group with it, or until a member of a group adds it.
    Wait,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Timing {
    /// Interval of the leader's heartbeats.
    pub heartbeat: Duration,
    /// How long the answer to a heartbeat counts. Less than `election_min`.
    pub heartbeat_timeout: Duration,
    /// Minimum election timeout.
    pub election_min: Duration,
    /// Maximum election timeout. Also the duration of the leader's lease.
    pub election_max: Duration,
    /// How long a call waits for a quorum. Also how long a stopping leader tries to transfer the leadership.
    pub quorum_timeout: Duration,
    /// How long a membership change waits for a quorum, and for the node that it concerns.
    pub change_timeout: Duration,
    /// Interval at which a member without a leader asks the others whether it is still a member.
    pub greet_interval: Duration,
    /// Interval at which the leader ends expired sessions.
    pub session_check: Duration,
    /// Longest interval between checkpoints, which make applied entries durable.
    pub checkpoint: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            // The leader's lease counts from when a heartbeat was due. On a slow line it waits for the previous answer, and
            // then ages by this interval at most.
            heartbeat: Duration::from_millis(200),
            // The longest round trip between the members of a quorum. If they are slower, the leader accepts no writes.
            heartbeat_timeout: Duration::from_millis(650),
            // A follower becomes a candidate when it has received no heartbeat for the leader's lease (`election_max`)
            // plus a random time between `election_min` and `election_max`: 1.6 to 1.7 s after the leader's last
            // heartbeat, more if votes split. A vote counts if it arrives within `election_min`. Before a member votes
            // it syncs its disk, which takes some hundred milliseconds on a busy one.
            election_min: Duration::from_millis(700),
            election_max: Duration::from_millis(850),
            // Longer than one election, so that most calls made during one succeed.
            quorum_timeout: Duration::from_secs(5),
            // An administrator waits for this call, and waiting is better than repeating it on a busy machine.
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
        // 16 MiB are some 30,000 entries and a second or two of applying. An entry with the access counts of five
        // seconds may take up to a MiB, so the size is checked more often than that many entries take to arrive.
        Self { snapshot_every: 1_000, log_bytes_min: 16 << 20, log_percent_min: 50, keep: 5_000 }
    }
}

impl Compaction {
    /// A snapshot after every `entries` entries, whatever their size. For tests.
    #[cfg(any(test, feature = "test-util"))]
    pub fn every(entries: u64, keep: u64) -> Self {
        Self { snapshot_every: entries, log_bytes_min: 0, log_percent_min: 0, keep }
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
