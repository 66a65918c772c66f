//! Raft on disk: openraft's types, storage and network, and their encoding.
//!
//! | file | contents |
//! |---|---|
//! | [`config`] | openraft's settings: pre-votes, size of requests, when it asks for a snapshot |
//! | [`codec`] | raft's stored values (entry, vote, membership) to and from protobuf |
//! | [`log`] | the log as openraft reads and appends it; how many bytes one replication request has |
//! | [`log_file`] | opens the log file, and keeps entries readable that are not written yet; its first write error |
//! | [`writer`] | writes the log: one fsync for all waiting writes, their maximum number, deletion of purged entries |
//! | [`machine`] | applies committed entries: how many at once, after how many a checkpoint follows; installs snapshots |
//! | [`compaction`] | when the log is compacted into a snapshot |
//! | [`snapshot`] | the snapshot file: its format, how it is written and exported, how damage is detected |
//! | `sync_guard` | how many bytes of a new snapshot may be unsynced |
//! | [`network`] | calls to other members: their address, timeouts, when a stalled snapshot transfer is aborted |
//! | [`slow_members`] | when a member is reported because its answers come too late |
//! | [`wire`] | raft's messages between members to and from protobuf |
//!
//! The defaults of compaction and of the election timeouts are in `crate::config`. Calls from other members arrive in
//! `crate::grpc::raft`.

pub(crate) mod codec;
pub(crate) mod compaction;
pub(crate) mod config;
pub(crate) mod log;
pub(crate) mod log_file;
pub(crate) mod machine;
pub(crate) mod network;
pub(crate) mod slow_members;
pub(crate) mod snapshot;
mod sync_guard;
pub(crate) mod wire;
pub(crate) mod writer;

use std::fmt;

use roadstead_proto::domain::command::Proposal;
use roadstead_proto::domain::outcome::Applied;

openraft::declare_raft_types!(
    /// The types of this raft group. `LeaderId` is openraft's default: a log id names term and node.
    pub(crate) Types: D = Write, R = ApplyAnswer, NodeId = u64, Node = openraft::BasicNode
);

/// The content of a log entry: one proposal. `Debug` does not print the whole proposal, because it may hold
/// credentials.
#[derive(Clone, PartialEq)]
pub(crate) struct Write(pub(crate) Proposal);

impl fmt::Debug for Write {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "proposal of {}", self.0.at)
    }
}

impl fmt::Display for Write {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The result of applying an entry. `None` for raft's internal entries.
#[derive(Debug, Clone)]
pub(crate) struct ApplyAnswer(pub(crate) Option<Applied>);

/// This member's handle on the group.
pub(crate) type Group = openraft::Raft<Types, machine::Machine>;
pub(crate) type LogId = openraft::alias::LogIdOf<Types>;
pub(crate) type Vote = openraft::alias::VoteOf<Types>;
pub(crate) type Entry = openraft::alias::EntryOf<Types>;
pub(crate) type Payload = openraft::alias::PayloadOf<Types>;
pub(crate) type Membership = openraft::Membership<u64, openraft::BasicNode>;
pub(crate) type StoredMembership = openraft::alias::StoredMembershipOf<Types>;
pub(crate) type SnapshotMeta = openraft::alias::SnapshotMetaOf<Types>;
pub(crate) type Snapshot = openraft::alias::SnapshotOf<Types, snapshot::SnapshotFile>;
