//! The error codes by which callers decide how to react. Only this module decides which errors may be retried.

/// The kind of an error, as far as a caller needs it to react.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ErrorCode {
    /// The request itself is wrong. Repeating it does not help.
    InvalidArgument,
    /// The requested object does not exist.
    NotFound,
    /// The client lacks the permission.
    PermissionDenied,
    /// The current state does not allow the request. Examples are a conflict, a lease that is no longer held, and a
    /// cache that was invalidated meanwhile.
    FailedPrecondition,
    /// A limit was reached.
    ResourceExhausted,
    /// The server did not respond. The outcome of a write is unknown.
    Unavailable,
    /// The server did not respond in time. The outcome of a write is unknown.
    DeadlineExceeded,
    /// This raft member cannot serve the request, because it is not the leader or not up to date. Nothing was done, and
    /// another member may succeed.
    NotLeader,
    /// Stored data is damaged.
    DataLoss,
    /// A bug in Roadstead.
    Internal,
}

impl ErrorCode {
    /// Whether the same request may succeed later without any other change.
    pub fn is_retryable(self) -> bool {
        matches!(self, Self::Unavailable | Self::DeadlineExceeded | Self::NotLeader | Self::ResourceExhausted)
    }
}
