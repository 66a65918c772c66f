//! The error type of the metadata store, which holds the configuration and the records of cached content.

use crate::error::ErrorCode;
use crate::metadata::refusal::Refusal;

/// Why a call to the metadata failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MetaError {
    /// The state machine refused the command. Nothing changed.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// This member is not the leader. Nothing was done.
    #[error("this node is not the raft leader; the leader is {}", leader.as_deref().unwrap_or("unknown"))]
    NotLeader {
        /// The leader's address, if known.
        leader: Option<String>,
    },
    /// The metadata store did not respond. If the call was a write, it may or may not have been applied.
    #[error("the metadata is unavailable: {0}")]
    Unavailable(String),
    /// A watch asked for changes that are too old: the node no longer keeps them. The caller must read the
    /// configuration again, and clear all its caches of metadata.
    #[error("the changes after this revision were compacted; read the configuration again")]
    Compacted,
    /// Stored data is damaged, or a response has the wrong form.
    #[error("the metadata is damaged: {0}")]
    Damaged(String),
}

impl MetaError {
    /// The error message without the network addresses of nodes. It is safe to show to users who are not admins.
    pub fn without_addresses(&self) -> String {
        match self {
            Self::Refused(refusal) => refusal.to_string(),
            Self::NotLeader { .. } | Self::Unavailable(_) => "the metadata is unavailable".to_owned(),
            Self::Compacted | Self::Damaged(_) => "the metadata failed; the gateway's log has the cause".to_owned(),
        }
    }

    /// The error code by which callers decide how to react.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Refused(refusal) => refusal.code(),
            Self::Compacted => ErrorCode::FailedPrecondition,
            Self::NotLeader { .. } => ErrorCode::NotLeader,
            Self::Unavailable(_) => ErrorCode::Unavailable,
            Self::Damaged(_) => ErrorCode::DataLoss,
        }
    }
}
