//! The status of a member.

use openraft::ServerState;
pub use roadstead_rpc::pb::admin::v1::NodeRole as Role;

/// The status of a member at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// The name of the cluster (raft group) that the member belongs to. Empty until the member joins one.
    pub cluster: String,
    /// The member's number.
    pub node: u64,
    pub role: Role,
    /// The leader. `None` if this member has not heard from it for a few seconds or, if it leads itself, from a quorum.
    pub leader: Option<u64>,
    /// The member's current raft term.
    pub term: u64,
    /// The voters, as this member knows them.
    pub voters: Vec<u64>,
    /// Index of the last entry in its log.
    pub last_log: Option<u64>,
    /// Index of the last entry that it knows to be committed.
    pub committed: Option<u64>,
    /// The index of the last raft log entry that the member has applied to its state.
    pub applied: Option<u64>,
    /// The number of log entries that are applied but not yet synced to the state file. They would be applied again
    /// after a crash.
    pub unsynced: u64,
    /// Index of the last entry that its snapshot covers.
    pub snapshot: Option<u64>,
    /// Whether the member's disk is full. It then stores no changes until there is space.
    pub is_disk_full: bool,
    /// Whether a write to the member's disk has not returned for seconds. It stores no changes until it does.
    pub is_disk_stalled: bool,
    /// The voters whose responses reach this member too late to count for the quorum, with their round-trip times.
    pub slow_voters: Vec<(u64, std::time::Duration)>,
    /// Number of entries in its log.
    pub log_entries: u64,
    /// Size of the log file in bytes.
    pub log_bytes: u64,
    /// Size of the state file in bytes.
    pub state_bytes: u64,
}

pub(crate) fn role_of(state: ServerState) -> Role {
    match state {
        ServerState::Learner => Role::Learner,
        ServerState::Follower => Role::Follower,
        ServerState::Candidate => Role::Candidate,
        ServerState::Leader => Role::Leader,
        ServerState::Shutdown => Role::Stopped,
    }
}
