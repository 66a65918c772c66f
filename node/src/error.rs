//! Errors of starting and running a member.

use std::io;
use std::path::PathBuf;

/// Why a member did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Another process uses the directory.
    #[error("the data directory {} is in use by another process", directory.display())]
    InUse { directory: PathBuf },
    /// The directory belongs to another member.
    #[error("the data directory {} belongs to node {found}, not to node {expected}", directory.display())]
    OtherNode {
        directory: PathBuf,
        /// The id of the node that owns the directory, according to its marker file.
        found: u64,
        /// The id that this node is configured with.
        expected: u64,
    },
    /// A part of the directory is missing. A member that lost its log or its vote could vote twice in one term, or lose
    /// entries that it acknowledged.
    #[error("the data directory {} is incomplete: {missing} is missing", directory.display())]
    Incomplete { directory: PathBuf, missing: &'static str },
    /// The raft settings contradict each other.
    #[error("invalid raft settings: {0}")]
    Settings(#[from] openraft::ConfigError),
    /// A file could not be read or written, or is damaged.
    #[error("the data directory {} cannot be used: {source}", directory.display())]
    Storage { directory: PathBuf, source: io::Error },
    /// The files of the directory could not be opened or created for lack of space.
    #[error("the disk of the data directory {} is full: free some space, then start again", directory.display())]
    DiskFull { directory: PathBuf },
    /// Raft did not start.
    #[error("raft did not start: {0}")]
    Raft(String),
}

/// The member has stopped.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the metadata node has stopped: {reason}")]
pub struct Stopped {
    pub reason: String,
}

pub(crate) fn raft_error(error: impl std::fmt::Display) -> StartError {
    StartError::Raft(error.to_string())
}
