//! Errors of raft membership changes, and the reasons why a node refuses to join a raft group.

use openraft::errors::ForwardToLeader;

use crate::raft::Types;
use crate::raft::group_name::AdoptError;

/// Why a change of the raft membership or of the leader failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// The node is already in a group.
    #[error("this node is already a member of cluster {cluster}")]
    InGroup {
        /// The name of the raft group that the node is already in.
        cluster: String,
    },
    /// The node has accepted an invitation from a raft group, and waits for that group's leader to add it.
    #[error("this node is waiting to be added to cluster {cluster}")]
    Joining {
        /// The name of the raft group that has invited the node.
        cluster: String,
    },
    #[error("this node is not in a cluster yet: initialise it, or add it to one")]
    NoGroup,
    /// Only the leader can make this change.
    #[error("this node is not the leader; the leader is {}", leader.as_deref().unwrap_or("unknown"))]
    NotLeader {
        /// The leader's address, if known.
        leader: Option<String>,
    },
    /// No raft member has this node id.
    #[error("the cluster has no node {node}")]
    NoMember {
        /// The requested node number.
        node: u64,
    },
    /// No gateway with this name has lost contact.
    #[error("no gateway named `{gateway}` has lost contact: check the name, and stop the gateway if it is running")]
    NoLostGateway {
        /// The requested name.
        gateway: String,
    },
    /// The node id of a new member is already used by another member.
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
        /// The id of the member that already has the address.
        node: u64,
        address: String,
    },
    /// A raft member is not reachable at the given address: nothing responds there, or a different node does.
    #[error("node {node} was not found at {address}: {reason}")]
    NotFound {
        /// The id of the member that was expected at the address.
        node: u64,
        address: String,
        /// Why the member could not be reached at the address.
        reason: String,
    },
    /// A member lost its data directory.
    #[error(
        "node {node} is a member, but its data directory was lost, and it cannot safely rejoin without its votes; \
             remove it, then add it again with an empty data directory"
    )]
    DataLost {
        /// The id of the member that lost its data directory.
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
        /// The id of the new node that is still catching up.
        node: u64,
    },
    /// The voter that was chosen as the next leader is too far behind the raft log.
    #[error("node {node} has not caught up with the leader yet: try again later, or choose another node")]
    VoterBehind {
        /// The id of the voter that is behind.
        node: u64,
    },
    /// The change would leave the group without a voter.
    #[error("node {node} is the last voter, and cannot be removed")]
    LastVoter {
        /// Number of the last voter.
        node: u64,
    },
    /// Another membership change is in progress.
    #[error("another membership change is in progress: try again later")]
    Busy,
    /// The leadership transfer failed, because no other voter became the leader in time.
    #[error("no other voter became the leader in time")]
    NoSuccessor,
    /// There is no quorum, or the node stopped. The change may have been made.
    #[error("the cluster did not respond: {0}")]
    Unavailable(String),
    #[error("{0}")]
    Invalid(&'static str),
}

pub(crate) type Result<T, E = MembershipError> = std::result::Result<T, E>;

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
