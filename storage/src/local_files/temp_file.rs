//! A temporary file in the store's own directory. A download is written to it, and a rename then turns it into the
//! stored object without a copy. Clients can read the file while the download is still running.

use std::any::Any;
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};

use parking_lot::Mutex;
use roadstead_proto::cache::entry::ObjectKey;

use super::disk::{DiskFile, LocalDisk};
use super::free_space::FreeSpaceFloor;
use crate::checksums::ChecksumBuilder;

/// The block size for the in-memory checksums of a temporary file. A reader must read at least one whole block to
/// verify it. At this size, the checksums take 1 MB of memory for each GB of content.
const READ_BLOCK_BYTES: usize = 16 * 1024;

/// Read access to a `TempFile` while it is written. Any process that can write to the store's directory can change the
/// file, so reads are verified.
#[derive(Debug)]
pub struct TempFileReader {
    inner: DiskFile,
    checksums: Mutex<ChecksumBuilder>,
}

impl TempFileReader {
    /// The disk of the store.
    pub fn disk(&self) -> &LocalDisk {
        self.inner.disk()
    }

    /// Fills `buffer` with the bytes from `offset` on. Blocks.
    ///
    /// # Errors
    /// If they cannot be read, or differ from those that were written.
    pub fn read_verified(&self, mut buffer: &mut [u8], mut offset: u64) -> io::Result<()> {
        let mut block = [0; READ_BLOCK_BYTES];
        while !buffer.is_empty() {
            let skipped = (offset % READ_BLOCK_BYTES as u64) as usize;
            let start = offset - skipped as u64;
            let (length, matches) = self.checksums.lock().verifier(start);
            if length <= skipped {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }

            self.inner.read_exact_at(&mut block[..length], start)?;
            if !matches(&block[..length]) {
                return Err(io::Error::other(format!("the block at byte {start} was changed in the store")));
            }
            offset += io::Write::write(&mut buffer, &block[skipped..length])? as u64;
        }
        Ok(())
    }
}

/// The file into which a body is written before it is committed as an object. It is removed in the background if
/// this value is dropped without a commit. The next start removes files that a killed process left.
pub struct TempFile {
    key: ObjectKey,
    file: Arc<TempFileReader>,
    /// Path of the file. `None` once it is committed.
    path: Option<PathBuf>,
    checksum_builder: ChecksumBuilder,
    floor: FreeSpaceFloor,
    /// Number of bytes after which writes fail.
    #[cfg(any(test, feature = "test-util"))]
    write_limit: Option<u64>,
    /// Excludes other writers of the same key.
    guard: Option<Box<dyn Any + Send>>,
}

impl TempFile {
    /// Creates an empty file at `path` for the body of `key`. Blocks.
    pub(crate) fn create(
        key: ObjectKey,
        path: PathBuf,
        checksum_builder: ChecksumBuilder,
        floor: FreeSpaceFloor,
        disk: &LocalDisk,
        guard: Box<dyn Any + Send>,
    ) -> io::Result<Self> {
        // No other writer is active while `guard` is held, so a file at `path` is a leftover. It is removed rather than
        // overwritten, because it could be a link to a file elsewhere.
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }

        let file = File::options().create_new(true).read(true).write(true).open(&path)?;
        let checksums = Mutex::new(checksum_builder.with_blocks_of(READ_BLOCK_BYTES as u64));
        Ok(Self {
            key,
            file: Arc::new(TempFileReader { inner: DiskFile::new(file, disk), checksums }),
            path: Some(path),
            checksum_builder,
            floor,
            #[cfg(any(test, feature = "test-util"))]
            write_limit: None,
            guard: Some(guard),
        })
    }

    pub fn key(&self) -> &ObjectKey {
        &self.key
    }

    /// The file, for reading the bytes that are already written. It stays readable after a rename or removal.
    pub fn file(&self) -> Arc<TempFileReader> {
        Arc::clone(&self.file)
    }

    /// Number of bytes written so far.
    pub fn len(&self) -> u64 {
        self.checksum_builder.size()
    }

    /// Whether nothing has been written yet.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Writes the next bytes of the body. Blocks.
    ///
    /// # Errors
    /// Returns an error if the write fails or the disk has no space left. The object cannot be committed then, but the
    /// bytes already written stay readable.
    pub fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        #[cfg(any(test, feature = "test-util"))]
        if self.write_limit.is_some_and(|limit| self.len() + bytes.len() as u64 > limit) {
            return Err(io::ErrorKind::StorageFull.into());
        }

        self.floor.admit(&*self.file.inner, bytes.len() as u64)?;
        self.file.inner.write_all_at(bytes, self.len())?;
        self.file.checksums.lock().update(bytes);
        self.checksum_builder.update(bytes);
        Ok(())
    }

    /// Makes writes fail after `bytes` bytes in total.
    #[cfg(any(test, feature = "test-util"))]
    pub fn fail_after(&mut self, bytes: u64) {
        self.write_limit = Some(bytes);
    }

    pub(crate) fn take_checksum_builder(&mut self) -> ChecksumBuilder {
        self.checksum_builder.take()
    }

    /// Turns the file into the object at `target`, durably. Blocks.
    pub(crate) fn rename(&mut self, target: &Path) -> io::Result<()> {
        let Some(path) = &self.path else { return Ok(()) };
        self.file.inner.sync_all()?;
        fs::rename(path, target)?;
        self.path = None;

        match target.parent() {
            Some(folder) => File::open(folder)?.sync_all(),
            None => Ok(()),
        }
    }

    /// Removes the file, and waits for that unless the disk has stalled.
    pub async fn remove(mut self) {
        let disk = self.file.disk().clone();
        // After an error, the file is removed as soon as the disk responds.
        let _ = disk.sync(0, move || drop(self.take_leftover())).await;
    }

    fn take_leftover(&mut self) -> Option<Leftover> {
        Some(Leftover { key: self.key, path: self.path.take()?, _guard: self.guard.take() })
    }

    /// Takes the lock guard that excludes other writers of this object's key. The caller keeps it for as long as it may
    /// have to undo the commit.
    pub(crate) fn take_guard(&mut self) -> Option<Box<dyn Any + Send>> {
        self.guard.take()
    }
}

impl Drop for TempFile {
    fn drop(&mut self) {
        if let Some(leftover) = self.take_leftover() {
            self.file.disk().discard(leftover);
        }
    }
}

/// A file that was not committed. Dropping this value removes the file, and only then admits other writers of its key.
struct Leftover {
    key: ObjectKey,
    path: PathBuf,
    _guard: Option<Box<dyn Any + Send>>,
}

impl Drop for Leftover {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_file(&self.path) {
            tracing::warn!(key = %self.key, %error, "failed to remove a temporary file; the next start removes it");
        }
    }
}

impl fmt::Debug for TempFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TempFile").field("key", &self.key).field("len", &self.len()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

    use super::*;
    use crate::testing::sample::checksum_keys;

    #[test]
    fn reads_return_the_written_bytes_or_fail() {
        let body: Vec<u8> = (0..40_000).map(|at| (at % 251) as u8).collect();
        let mut checksums = ChecksumBuilder::new(&checksum_keys()).with_blocks_of(READ_BLOCK_BYTES as u64);
        checksums.update(&body);
        let inner = DiskFile::new(tempfile::tempfile().unwrap(), &LocalDisk::new(Path::new("temporary")));
        let file = TempFileReader { inner, checksums: Mutex::new(checksums) };
        file.inner.write_all_at(&body, 0).unwrap();
        let read = |from: usize, to: usize| {
            let mut buffer = vec![0; to - from];
            file.read_verified(&mut buffer, from as u64).ok().map(|()| buffer)
        };
        for (from, to) in [(0, 40_000), (5, 6), (16_383, 16_385), (39_999, 40_000), (39_999, 40_001)] {
            assert_eq!(read(from, to).as_deref(), body.get(from..to), "{from}..{to}");
        }
        // In a whole block, and in the one that is still being written.
        for at in [100, 39_000] {
            file.inner.write_all_at(b"forged", at as u64).unwrap();
            assert_eq!(read(at, at + 1), None);
        }
    }
}
