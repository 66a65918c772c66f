//! The files in which running downloads buffer their bytes, and how groups (tenants) share the disk space for these
//! files.

use std::collections::HashMap;
use std::fmt::Debug;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_storage::local_files::disk::{DiskFile, LocalDisk};
use roadstead_storage::local_files::free_space::FreeSpaceFloor;
use roadstead_storage::local_files::temp_file::TempFileReader;

/// A file that holds bytes of a download, each at its offset in the blob.
pub trait SpoolFile: Debug + Send + Sync {
    /// Reads into `buffer` the bytes from `offset` on. Blocks.
    fn read(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;

    /// The disk through which the file must be read.
    fn disk(&self) -> &LocalDisk;
}

impl SpoolFile for TempFileReader {
    fn read(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.read_verified(buffer, offset)
    }

    fn disk(&self) -> &LocalDisk {
        self.disk()
    }
}

#[derive(Debug)]
pub(crate) struct SpoolFolder {
    path: PathBuf,
    pub(crate) disk: LocalDisk,
    floor: FreeSpaceFloor,
    /// Bytes in the files of each group.
    taken: Mutex<HashMap<GroupId, Arc<AtomicU64>>>,
}

impl SpoolFolder {
    pub(crate) fn new(path: PathBuf, disk: LocalDisk, floor: FreeSpaceFloor) -> Self {
        Self { path, disk, floor, taken: Mutex::default() }
    }

    /// Creates a file for a download of `group`. Blocks.
    pub(crate) fn create(&self, group: GroupId) -> io::Result<UnnamedFile> {
        let file = tempfile::tempfile_in(&self.path)?;
        self.floor.admit(&file, 0)?;
        let file = DiskFile::new(file, &self.disk);
        let of_group = Arc::clone(self.taken.lock().entry(group).or_default());
        Ok(UnnamedFile { file: Arc::new(file), floor: self.floor, taken: AtomicU64::new(0), of_group })
    }
}

/// A temporary file without a name. Its space is freed when the last handle is closed or the process ends.
#[derive(Debug)]
pub struct UnnamedFile {
    pub(crate) file: Arc<DiskFile>,
    floor: FreeSpaceFloor,
    taken: AtomicU64,
    of_group: Arc<AtomicU64>,
}

impl UnnamedFile {
    /// Writes consecutive `pieces`, starting at `offset`. Blocks.
    pub(crate) fn write_pieces(&self, pieces: &[Bytes], mut offset: u64) -> io::Result<()> {
        for piece in pieces {
            self.write(piece, offset)?;
            offset += piece.len() as u64;
        }
        Ok(())
    }

    /// Writes bytes at `offset`. Blocks.
    ///
    /// Fails if too little disk space would remain. A group (tenant) must leave the configured minimum free, plus as
    /// much as its own download files take. So one group can use at most half of the available space.
    fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let length = bytes.len() as u64;
        let of_group = self.of_group.load(Ordering::Relaxed);
        FreeSpaceFloor(self.floor.0.saturating_add(of_group)).admit(&**self.file, length).map_err(|error| {
            let message =
                format!("{error} (including {of_group} bytes reserved to match the size of the group's downloads)");
            io::Error::new(error.kind(), message)
        })?;

        self.count(length);
        self.file.write_all_at(bytes, offset)
    }

    fn count(&self, bytes: u64) {
        self.taken.fetch_add(bytes, Ordering::Relaxed);
        self.of_group.fetch_add(bytes, Ordering::Relaxed);
    }
}

impl SpoolFile for UnnamedFile {
    fn read(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.file.read_exact_at(buffer, offset)
    }

    fn disk(&self) -> &LocalDisk {
        self.file.disk()
    }
}

impl Drop for UnnamedFile {
    fn drop(&mut self) {
        self.of_group.fetch_sub(*self.taken.get_mut(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_leaves_as_much_of_the_disk_as_it_takes() {
        let path = std::env::temp_dir();
        let folder = SpoolFolder::new(path.clone(), LocalDisk::new(&path), FreeSpaceFloor(1));
        let [large, next, of_other_group] = [1, 1, 2].map(|group| folder.create(GroupId(group)).unwrap());
        // More than any disk has left.
        large.count(1 << 60);
        assert!(next.write(b"x", 0).is_err() && of_other_group.write(b"x", 0).is_ok());
        assert_eq!(next.file.metadata().unwrap().len(), 0);
        drop(large);
        next.write(b"x", 0).unwrap();
    }
}
