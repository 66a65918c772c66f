//! Classifies the failure of a call to a member of the raft group, and decides whether the call may be retried on
//! another member.

use roadstead_proto::metadata::MetaError;
use roadstead_rpc::revision::is_behind;
use roadstead_rpc::status::{from_status, was_sent};
use tonic::{Code, Status};

/// The effect of a call on the metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SideEffects {
    None,
    /// Executing the call twice has the same effect as executing it once.
    Repeatable,
    /// Each execution changes something.
    Once,
}

#[derive(Debug)]
pub(super) enum CallFailure {
    /// The raft member did not execute the call, so it is safe to try another member.
    NotExecuted(MetaError),
    /// The raft member did not execute the call because it lags behind: this client has already seen a newer revision.
    Behind(MetaError),
    /// The call may have been executed.
    Unknown(MetaError),
    /// The raft group has refused the request. Another member would give the same answer.
    Final(MetaError),
}

impl CallFailure {
    pub(super) fn of(status: &Status) -> Self {
        let error = from_status(status);
        match error {
            MetaError::Refused(_) => Self::Final(error),
            _ if is_behind(status) => Self::Behind(error),
            // Another member may succeed after these errors, because each has its own history of changes and its own
            // copy of the data.
            MetaError::NotLeader { .. } | MetaError::Compacted | MetaError::Damaged(_) => Self::NotExecuted(error),
            MetaError::Unavailable(_) if !was_sent(status) || was_rejected(status) => Self::NotExecuted(error),
            MetaError::Unavailable(_) => Self::Unknown(error),
        }
    }

    pub(super) fn timed_out(address: &str) -> Self {
        Self::Unknown(MetaError::Unavailable(format!("{address} did not respond in time")))
    }

    /// Whether the call may be sent to another member.
    pub(super) fn may_try_another(&self, effects: SideEffects) -> bool {
        match self {
            Self::NotExecuted(_) | Self::Behind(_) => true,
            Self::Unknown(_) => effects != SideEffects::Once,
            Self::Final(_) => false,
        }
    }

    /// Returns the underlying error, to be reported when the call is not retried.
    pub(super) fn into_error(self) -> MetaError {
        match self {
            Self::NotExecuted(error) | Self::Behind(error) | Self::Unknown(error) | Self::Final(error) => error,
        }
    }
}

/// Whether the member refused the call before executing it: it is not permitted, the member's version does not know
/// it, or the member does not have the cluster's metadata.
fn was_rejected(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::PermissionDenied
            | Code::Unauthenticated
            | Code::Unimplemented
            | Code::InvalidArgument
            | Code::FailedPrecondition
    )
}
