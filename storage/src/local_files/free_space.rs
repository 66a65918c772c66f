//! The minimum free space of a disk, below which no more blobs are stored. A cache can skip a blob, but other users of
//! the same disk, above all the metadata store, cannot skip a write.

use std::io::{self, ErrorKind};
use std::os::fd::AsFd;
use std::path::Path;

/// Number of bytes that must stay free on the file system.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FreeSpaceFloor(pub u64);

impl FreeSpaceFloor {
    /// Whether `bytes` more may be written to the file system that contains `file`. One system call, which blocks on
    /// a network file system.
    ///
    /// # Errors
    /// [`ErrorKind::StorageFull`] if less than the floor would stay free. Any other error means that the free space is
    /// unknown.
    pub fn admit(self, file: impl AsFd, bytes: u64) -> io::Result<()> {
        if self.0 == 0 {
            return Ok(());
        }

        let disk = rustix::fs::fstatvfs(file)?;
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        if free >= self.0.saturating_add(bytes) {
            return Ok(());
        }

        let error = FreeSpaceError { free, floor: self.0 };
        Err(io::Error::new(ErrorKind::StorageFull, error))
    }
}

/// Size and free space of a file system, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Volume {
    pub total: u64,
    /// The free space that is available to this process.
    pub free: u64,
}

/// The file system that contains `path`. One system call, which blocks on a network file system.
///
/// # Errors
/// If the path cannot be accessed.
pub fn volume_of(path: &Path) -> io::Result<Volume> {
    let disk = rustix::fs::statvfs(path)?;
    let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
    Ok(Volume { total: bytes(disk.f_blocks), free: bytes(disk.f_bavail) })
}

/// A write was refused, because it would leave less than the configured minimum of free disk space.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error(
    "the disk has {free} bytes left, and min_free_space reserves {floor}: free some space, or lower \
         min_free_space"
)]
struct FreeSpaceError {
    free: u64,
    floor: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_below_the_floor_fails_like_on_a_full_disk() {
        let file = tempfile::tempfile().unwrap();
        FreeSpaceFloor(0).admit(&file, u64::MAX).unwrap();
        FreeSpaceFloor(1).admit(&file, 1).unwrap();
        for (floor, bytes) in [(1, u64::MAX), (u64::MAX, 0), (1 << 60, 1)] {
            let error = FreeSpaceFloor(floor).admit(&file, bytes).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::StorageFull);
            assert!(error.to_string().contains("min_free_space"), "{error}");
        }
    }
}
