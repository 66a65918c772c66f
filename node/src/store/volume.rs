//! How close a member is to filling its volume.
//!
//! The member's files are compared with the space that they could take, and not with the whole volume. A disk that is
//! mostly filled by something else, such as the images of a single server, may still have ample room for them.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use roadstead_proto::records::allowances::Allowance;

use super::files::part_of;
use super::layout::{LOG_FILE, SNAPSHOT_FILE, STATE_FILE};
use crate::config::Compaction;

/// The unit of [`std::os::unix::fs::MetadataExt::blocks`], in bytes.
const BLOCK_BYTES: u64 = 512;

/// The bytes that the member in `directory` needs, and the most that it can have.
pub(crate) fn measure(directory: &Path) -> io::Result<Allowance> {
    let volume = rustix::fs::statvfs(directory)?;
    Ok(with_free_space(directory, volume.f_bavail.saturating_mul(volume.f_frsize)))
}

fn with_free_space(directory: &Path, free: u64) -> Allowance {
    // The length of a database says little, because redb extends it in large steps and leaves holes.
    let allocated = |path: &Path| fs::metadata(path).map_or(0, |file| file.blocks() * BLOCK_BYTES);
    let files = [LOG_FILE, STATE_FILE, SNAPSHOT_FILE].map(|name| directory.join(name));
    let [log, state, snapshot] = files.each_ref().map(|path| allocated(path));
    let unfinished: u64 = files.iter().map(|path| allocated(&part_of(path))).sum();

    // Even a small log grows until it is compacted, and the next snapshot is written before the last one is deleted.
    let used = log.max(Compaction::default().log_bytes_min) + state + 2 * snapshot;
    Allowance { used, max: free.saturating_add(log + state + snapshot + unfinished) }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::Write as _;

    use super::*;

    const MIB: u64 = 1 << 20;

    /// Writes bytes that the file system cannot compress.
    fn write(directory: &Path, name: &str, mebibytes: usize) -> File {
        let mut bytes = vec![0; mebibytes << 20];
        getrandom::fill(&mut bytes).unwrap();
        let mut file = File::create(directory.join(name)).unwrap();
        file.write_all(&bytes).unwrap();
        file.sync_all().unwrap();
        file
    }

    #[test]
    fn a_member_needs_its_own_files_and_room_for_the_log_and_the_next_snapshot() {
        let folder = tempfile::tempdir().unwrap();
        let directory = folder.path();
        let mebibytes = |free: u64| {
            let Allowance { used, max } = with_free_space(directory, free * MIB);
            [used, max].map(|bytes| (bytes + MIB / 2) / MIB)
        };

        write(directory, LOG_FILE, 1);
        write(directory, STATE_FILE, 3).set_len(16 * MIB).unwrap();
        write(directory, "image", 5);
        assert_eq!(mebibytes(10), [16 + 3, 14], "holes and other files do not count");

        write(directory, SNAPSHOT_FILE, 2);
        assert_eq!(mebibytes(8), [16 + 3 + 2 * 2, 14]);

        write(directory, "snapshot.part", 1);
        assert_eq!(mebibytes(7), [16 + 3 + 2 * 2, 14], "nothing changes while the next snapshot is written");
    }
}
