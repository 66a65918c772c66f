//! The owner of a data directory, and the lock that keeps a second process out.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::path::Path;

use prost::Message;
use roadstead_proto::format_version::{FORMAT_VERSION, OtherFormat};
use roadstead_rpc::pb::raft::v1 as pb;
use sha2::{Digest as _, Sha256};

use super::files::{damaged, failed, part_of, replace};
use super::layout::{LOCK_FILE, MARKER_FILE};

/// Held while the process uses the directory. The operating system releases it with the process, so that a crash leaves
/// no stale lock.
#[derive(Debug)]
pub(crate) struct DirectoryLock(File);

impl Drop for DirectoryLock {
    fn drop(&mut self) {
        // Closing the file does not always release the lock: a child process that is just being started has a copy of
        // the descriptor.
        drop(self.0.unlock());
    }
}

/// Locks the directory for this process. Returns `None` if another process holds the lock.
pub(crate) fn lock(directory: &Path) -> io::Result<Option<DirectoryLock>> {
    let file = OpenOptions::new().write(true).create(true).truncate(false).open(directory.join(LOCK_FILE))?;
    match file.try_lock() {
        Ok(()) => Ok(Some(DirectoryLock(file))),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// The content of the marker file, which names the raft member that owns a data directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Marker {
    /// The name of the group. Empty while the member waits to join one.
    pub(crate) cluster: String,
    /// The node id of the member that owns the directory.
    pub(crate) node: u64,
    /// The log index of the raft membership that was in effect just before this member joined. Node ids can be reused,
    /// so up to this index the same id refers to a former member.
    pub(crate) joined_after: u64,
}

/// Reads the marker file, which names the owner of a data directory. Returns `None` if the directory was never
/// completely set up, and an [`io::ErrorKind::InvalidData`] error if the file is damaged.
pub(crate) fn read(directory: &Path) -> io::Result<Option<Marker>> {
    let path = directory.join(MARKER_FILE);
    let bytes = match fs::read(&path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };

    if bytes.is_empty() {
        return Err(damaged("it is empty"));
    }
    let marker = pb::NodeMarker::decode(bytes.as_slice()).map_err(|error| damaged(error.to_string()))?;
    if !is_intact(&marker, &bytes) {
        return Err(damaged("its content does not match its checksum"));
    }

    OtherFormat::check(marker.format).map_err(failed)?;
    Ok(Some(Marker { cluster: marker.cluster, node: marker.node, joined_after: marker.joined_after }))
}

/// Whether `bytes`, from which `marker` was decoded, are those that were written.
fn is_intact(marker: &pb::NodeMarker, bytes: &[u8]) -> bool {
    // The first markers had no checksum. One whose checksum field is damaged encodes to other bytes.
    if marker.sha256.is_empty() {
        return marker.encode_to_vec() == bytes;
    }

    let content = bytes.strip_prefix(checksum_field(&marker.sha256).as_slice());
    content.is_some_and(|content| Sha256::digest(content)[..] == marker.sha256)
}

fn checksum_field(sha256: &[u8]) -> Vec<u8> {
    pb::NodeMarker { sha256: sha256.to_vec(), ..pb::NodeMarker::default() }.encode_to_vec()
}

/// Durably writes the marker file, which names the owner of a data directory. This is the last step of setting up a
/// directory: if the marker exists, the databases exist too.
pub(crate) fn write(directory: &Path, marker: &Marker) -> io::Result<()> {
    let path = directory.join(MARKER_FILE);
    let part = part_of(&path);
    let message = pb::NodeMarker {
        format: FORMAT_VERSION,
        cluster: marker.cluster.clone(),
        node: marker.node,
        joined_after: marker.joined_after,
        sha256: Vec::new(),
    };
    let content = message.encode_to_vec();

    let mut file = File::create(&part)?;
    file.write_all(&checksum_field(&Sha256::digest(&content)))?;
    file.write_all(&content)?;
    file.sync_all()?;
    replace(&part, &path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_changed_bit_and_every_truncation_is_detected() {
        let directory = tempfile::tempdir().unwrap();
        let marker = Marker { cluster: "3f2a".repeat(8), node: 2, joined_after: 700 };
        write(directory.path(), &marker).unwrap();
        assert_eq!(read(directory.path()).unwrap(), Some(marker));

        let path = directory.path().join(MARKER_FILE);
        let intact = fs::read(&path).unwrap();
        let is_detected = |content: &[u8]| {
            fs::write(&path, content).unwrap();
            read(directory.path()).is_err_and(|error| error.kind() == io::ErrorKind::InvalidData)
        };

        for position in 0..intact.len() {
            assert!(is_detected(&intact[..position]), "cut off at {position}");
            for bit in 0..8 {
                let mut changed = intact.clone();
                changed[position] ^= 1 << bit;
                assert!(is_detected(&changed), "bit {bit} of byte {position}");
            }
        }
    }

    #[test]
    fn a_copy_of_the_descriptor_does_not_keep_the_directory_locked() {
        let directory = tempfile::tempdir().unwrap();
        let held = lock(directory.path()).unwrap().unwrap();
        let _of_a_child_process = held.0.try_clone().unwrap();
        drop(held);
        assert!(lock(directory.path()).unwrap().is_some());
    }
}
