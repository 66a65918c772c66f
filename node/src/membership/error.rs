//! Why a change of the group fails, and why a node refuses to join one.

use openraft::errors::ForwardToLeader;

use crate::raft::Types;
use crate::raft_group::name::AdoptError;

/// Why the group was not changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// The node is already in a group.
    #[error("this node is already a member of cluster {cluster}")]
    InGroup {
        /// Name of that group.
        cluster: String,
    },
    /// The node has adopted the name of a group and waits to be added to it.
    #[error("this node waits to be added to cluster {cluster}")]
    Joining {
        /// Name of that group.
        cluster: String,
    },
    #[error("this node is in no cluster yet: initialise it, or add it to one")]
    NoGroup,
    /// Only the leader can make this change.
    #[error("this node is not the leader; the leader is {}", leader.as_deref().unwrap_or("unknown"))]
    NotLeader {
        /// The leader's address, if known.
        leader: Option<String>,
    },
    /// No member has this number.
    #[error("the cluster has no node {node}")]
    NoMember {
        /// The requested node number.
        node: u64,
    },
    /// Another member has this number.
    #[error("node {node} is already a member, at {address}: remove it first, or give the new node another number")]
    NumberTaken {
        /// The requested node number.
        node: u64,
        /// Address of the existing member.
        address: String,
    },
    /// Another member has this address.
    #[error("node {node} already has the address {address}")]
    AddressTaken {
        /// Number of the existing member.
        node: u64,
        address: String,
    },
    /// No process responds at the address that a member announced, or another node does.
    #[error("node {node} was not found at {address}: {reason}")]
    NotFound {
        /// Number of the member.
        node: u64,
        address: String,
        /// Why the check failed.
        reason: String,
    },
    /// A member lost its data directory.
    #[error(
        "node {node} is a member, and its directory was lost: a member without its votes must not rejoin; remove it, \
         then add it again"
    )]
    DataLost {
        /// Number of the member.
        node: u64,
    },
    /// The new node does not respond, or refuses to join.
    #[error("the node at {address} cannot be added: {reason}")]
    JoinFailed {
        /// Address of the new node.
        address: String,
        reason: String,
    },
    /// The new node has not caught up in time. It stays a learner.
    #[error("node {node} was added as a learner and has not caught up yet: add it again later to promote it")]
    LearnerBehind {
        /// Number of the new node.
        node: u64,
    },
    /// The voter lacks too much of the log to lead.
    #[error("node {node} has not caught up with the leader yet: try again later, or choose another node")]
    VoterBehind {
        /// Number of the voter.
        node: u64,
    },
    /// The change would leave the group without a voter.
    #[error("node {node} is the last voter: removing the last member is forbidden")]
    LastVoter {
        /// Number of the last voter.
        node: u64,
    },
    /// Another membership change is in progress.
    #[error("another membership change is in progress: try again later")]
    Busy,
    /// No other voter was elected.
    #[error("no other voter became the leader in time")]
    NoSuccessor,
    /// There is no quorum, or the node stopped. The change may have been made.
    #[error("the cluster did not answer: {0}")]
    Unavailable(String),
    #[error("{0}")]
    Invalid(&'static str),
}

/// Why a node refuses to be added.
#[derive(Debug, thiserror::Error)]
pub(crate) enum JoinError {
    #[error("its own address is {configured}: add it by that address, or restart it with `--address {requested}`")]
    OtherAddress { configured: String, requested: String },
    #[error(
        "node {node} was a member of cluster {cluster} before, and still has that data directory: start it with an \
         empty one, preferably with a new number"
    )]
    FormerMember { node: u64, cluster: String },
    #[error(transparent)]
    Name(#[from] AdoptError),
    #[error("the node has stopped: {0}")]
    Stopped(String),
}

pub(super) fn not_leader(forward: ForwardToLeader<Types>) -> MembershipError {
    MembershipError::NotLeader { leader: forward.leader_node.map(|node| node.addr) }
}

pub(super) fn no_quorum() -> MembershipError {
    MembershipError::Unavailable("no response from a quorum in time".to_owned())
}

pub(super) fn unavailable(error: impl std::fmt::Display) -> MembershipError {
    MembershipError::Unavailable(error.to_string())
}
