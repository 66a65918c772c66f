//! Raft on disk: openraft's types, storage and network, and their encoding.
//!
//! The defaults of compaction and of the election timeouts are in `crate::config`. Calls from other members arrive in
//! `crate::grpc::raft`.

pub(crate) mod codec;
pub(crate) mod compaction;
pub(crate) mod config;
pub(crate) mod export;
pub(crate) mod group_name;
pub(crate) mod log;
pub(crate) mod log_file;
pub(crate) mod log_writer;
pub(crate) mod machine;
pub(crate) mod network;
pub(crate) mod slow_members;
pub(crate) mod snapshot;
mod syncing_writer;
pub(crate) mod wire;

use std::fmt;

use roadstead_proto::metadata::command::Proposal;
use roadstead_proto::metadata::outcome::Applied;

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
pub(crate) type RaftHandle = openraft::Raft<Types, machine::Machine>;
pub(crate) type LogId = openraft::alias::LogIdOf<Types>;
pub(crate) type Vote = openraft::alias::VoteOf<Types>;
pub(crate) type Entry = openraft::alias::EntryOf<Types>;
pub(crate) type Payload = openraft::alias::PayloadOf<Types>;
pub(crate) type Membership = openraft::Membership<u64, openraft::BasicNode>;
pub(crate) type StoredMembership = openraft::alias::StoredMembershipOf<Types>;
pub(crate) type SnapshotMeta = openraft::alias::SnapshotMetaOf<Types>;
pub(crate) type Snapshot = openraft::alias::SnapshotOf<Types, snapshot::SnapshotFile>;
