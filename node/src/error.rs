//! Errors of starting and running a member.

use std::io;
use std::path::{Path, PathBuf};

use crate::store::layout::{SNAPSHOT_FILE, STATE_FILE};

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
    /// A file is empty, fails its checksums, or is an older copy.
    #[error("{} is damaged: {reason}", file.display())]
    Damaged { file: PathBuf, reason: String },
    /// The raft settings contradict each other.
    #[error("invalid raft settings: {0}")]
    Settings(#[from] openraft::ConfigError),
    /// A file could not be read or written.
    #[error("the data directory {} cannot be used: {source}", directory.display())]
    Storage { directory: PathBuf, source: io::Error },
    /// The files of the directory could not be opened or created for lack of space.
    #[error("the disk of the data directory {} is full: free some space, then start again", directory.display())]
    DiskFull { directory: PathBuf },
    /// Raft did not start.
    #[error("raft did not start: {0}")]
    Raft(String),
}

/// What brings back a member whose files are damaged or missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Recovery<'a> {
    /// Removing this file. It is derived from the others, and the next start rebuilds it.
    Rebuild(&'a Path),
    /// A new directory, filled by the other members or from a backup.
    Replace,
}

impl StartError {
    /// How to recover, if the cause is a damaged or missing file.
    pub fn recovery(&self) -> Option<Recovery<'_>> {
        match self {
            Self::Damaged { file, .. } if file.ends_with(STATE_FILE) || file.ends_with(SNAPSHOT_FILE) => {
                Some(Recovery::Rebuild(file))
            }
            Self::Damaged { .. } | Self::Incomplete { .. } => Some(Recovery::Replace),
            _ => None,
        }
    }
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
