//! The name of the group that a member belongs to. It is unset until the member joins a group, and never changes once
//! set.

use std::io;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use roadstead_rpc::pb::raft::v1 as pb;

use crate::store::marker::{self, Marker};

/// Generates a random, unique group name.
pub(crate) fn new_name() -> io::Result<String> {
    let mut name = [0; 16];
    getrandom::fill(&mut name).map_err(|error| io::Error::other(error.to_string()))?;
    Ok(format!("{:032x}", u128::from_be_bytes(name)))
}

/// The name of this member's raft group. It is kept in memory, and stored in the marker file of the data directory.
#[derive(Debug)]
pub(crate) struct GroupName {
    directory: PathBuf,
    node: u64,
    name: OnceLock<String>,
    /// The log index of the raft membership that was in effect just before this member joined: see
    /// [`Marker::joined_after`]. It is valid whenever `name` is set, because it is written first.
    joined_after: AtomicU64,
    /// Held while the group name is written to the marker file of the data directory.
    write_lock: Mutex<()>,
}

/// Why a node cannot store the name of the raft group that it is to join.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AdoptError {
    #[error("node {node} belongs to cluster {current}, not to cluster {requested}")]
    OtherCluster { node: u64, current: String, requested: String },
    #[error("the name of the cluster is empty")]
    EmptyName,
    #[error("failed to write the marker of the data directory: {0}")]
    Storage(#[from] io::Error),
}

/// Why this member rejects a raft message as wrongly addressed. Do not change the error text of `NoGroup`: other
/// members match on it in `verify_address`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Misdirected {
    #[error("the message has no envelope with its sender and receiver")]
    NoEnvelope,
    #[error("this is node {local}, not node {target}")]
    OtherNode { local: u64, target: u64 },
    #[error("this node belongs to cluster {local}, not to cluster {target}")]
    OtherCluster { local: String, target: String },
    #[error("this node is not in a cluster yet")]
    NoGroup,
}

impl GroupName {
    pub(crate) fn new(directory: PathBuf, marker: &Marker) -> Self {
        let name = OnceLock::new();
        if !marker.cluster.is_empty() {
            let _ = name.set(marker.cluster.clone());
        }

        Self {
            directory,
            node: marker.node,
            name,
            joined_after: marker.joined_after.into(),
            write_lock: Mutex::new(()),
        }
    }

    pub(crate) fn get(&self) -> Option<&str> {
        self.name.get().map(String::as_str)
    }

    /// The log index of the raft membership that was in effect just before this member joined its group. `None` if it
    /// has not joined one yet.
    pub(crate) fn joined_after(&self) -> Option<u64> {
        self.get().map(|_| self.joined_after.load(Ordering::SeqCst))
    }

    /// Makes `name` the name of this node's raft group, and writes it to the marker file. Fails if the node belongs to
    /// another group. Does blocking I/O.
    pub(crate) fn adopt(&self, name: &str, joined_after: u64) -> Result<(), AdoptError> {
        let _guard = self.write_lock.lock();
        if name.is_empty() {
            return Err(AdoptError::EmptyName);
        }
        if let Some(current) = self.get()
            && current != name
        {
            return Err(AdoptError::OtherCluster {
                node: self.node,
                current: current.to_owned(),
                requested: name.to_owned(),
            });
        }

        marker::write(&self.directory, &Marker { cluster: name.to_owned(), node: self.node, joined_after })?;
        self.joined_after.store(joined_after, Ordering::SeqCst);
        let _ = self.name.set(name.to_owned());
        Ok(())
    }

    /// The header of a raft message to the member `to`. It names the group, the sender and the receiver.
    pub(crate) fn envelope(&self, to: u64) -> pb::Envelope {
        pb::Envelope { cluster: self.get().unwrap_or_default().to_owned(), from: self.node, to }
    }

    /// Checks that a raft message is addressed to this member's node id. The group name is not checked.
    pub(crate) fn check_node(&self, envelope: Option<pb::Envelope>) -> Result<pb::Envelope, Misdirected> {
        let envelope = envelope.ok_or(Misdirected::NoEnvelope)?;
        if envelope.to != self.node {
            return Err(Misdirected::OtherNode { local: self.node, target: envelope.to });
        }
        Ok(envelope)
    }

    /// Checks that a message is addressed to this member of this group.
    pub(crate) fn check(&self, envelope: Option<pb::Envelope>) -> Result<pb::Envelope, Misdirected> {
        let envelope = self.check_node(envelope)?;
        match self.get() {
            Some(name) if name == envelope.cluster => Ok(envelope),
            Some(name) => Err(Misdirected::OtherCluster { local: name.to_owned(), target: envelope.cluster }),
            None => Err(Misdirected::NoGroup),
        }
    }
}
