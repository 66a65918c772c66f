//! Classifies the failure of a call, and decides whether another member may be called.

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
    /// The member did nothing. Another member may succeed.
    NotExecuted(MetaError),
    /// The member has not reached the revision that this client has seen. It did nothing.
    Behind(MetaError),
    /// The call may have been executed.
    Unknown(MetaError),
    /// The answer of the whole group, which no other member would change.
    Final(MetaError),
}

impl CallFailure {
    pub(super) fn of(status: &Status) -> Self {
        let error = from_status(status);
        match error {
            MetaError::Refused(_) => Self::Final(error),
            _ if is_behind(status) => Self::Behind(error),
            // Each member has its own watch history and its own copy of the rows.
            MetaError::NotLeader { .. } | MetaError::Compacted | MetaError::Damaged(_) => Self::NotExecuted(error),
            MetaError::Unavailable(_) if !was_sent(status) || was_rejected(status) => Self::NotExecuted(error),
            MetaError::Unavailable(_) => Self::Unknown(error),
        }
    }

    pub(super) fn timed_out(address: &str) -> Self {
        Self::Unknown(MetaError::Unavailable(format!("{address} did not answer in time")))
    }

    /// Whether the call may be sent to another member.
    pub(super) fn may_try_another(&self, effects: SideEffects) -> bool {
        match self {
            Self::NotExecuted(_) | Self::Behind(_) => true,
            Self::Unknown(_) => effects != SideEffects::Once,
            Self::Final(_) => false,
        }
    }

    /// The error for the caller, if no member gave a better answer.
    pub(super) fn into_error(self) -> MetaError {
        match self {
            Self::NotExecuted(error) | Self::Behind(error) | Self::Unknown(error) | Self::Final(error) => error,
        }
    }
}

/// Whether the member refused the call before executing it: it is not permitted, or the member's version does not know
/// it.
fn was_rejected(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::PermissionDenied | Code::Unauthenticated | Code::Unimplemented | Code::InvalidArgument
    )
}
