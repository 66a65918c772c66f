//! Reads local files without hashing them again: those of a directory and of the disk tier.
//!
//! Hashing a block costs more than sending it. So once a block of a file was verified, further readers get it straight from the
//! kernel's page cache, as long as the file is unchanged:
//!
//! - After each read, the inode and its time of change are compared. No user can set that time.
//! - A write through a memory mapping need not change it, so the file must be writable by this user only.
//! - Bytes that come from the disk again may have been damaged there, so a read that would wait for the disk fails.
//!
//! After any failure the file is forgotten and read the usual way, which verifies it and reports what is wrong.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use quick_cache::sync::Cache;
use roadstead_proto::cache::entry::ObjectKey;
use rustix::fs::{Mode, OFlags};
use tokio::time::{Instant, timeout};

use super::disk::LocalDisk;
use crate::checksums::BLOCK_BYTES;
use crate::memory_use::buffer_pool::BufferPool;

/// A read from a local disk that takes longer than this is slow. The disk tier then requests the chunk from the bucket
/// too, which needs about half this time.
pub(crate) const SLOW_READ: Duration = Duration::from_millis(250);
/// Most files that are remembered as verified. Each takes some 400 bytes of memory.
const FILES_MAX: usize = 10_000;
/// How long a verified file is read without hashing it again. The limit exists because the file's metadata does not
/// show all damage. For example, another program may load damaged pages from the disk.
const VERIFIED_FOR: Duration = Duration::from_mins(10);
/// The file system type of tmpfs, from statfs(2).
const TMPFS_MAGIC: u32 = 0x0102_1994;
/// The clock of a file system is coarse: two changes of a file within this time may get the same ctime.
const CLOCK_TICK: Duration = Duration::from_millis(50);

/// The metadata of a file by which a change of the file is detected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Version {
    inode: (u64, u64),
    changed_at: Duration,
    owner: u32,
    others_may_write: bool,
}

impl Version {
    fn of(file: &File) -> Option<Self> {
        let metadata = file.metadata().ok()?;
        let changed_at = Duration::new(metadata.ctime().try_into().ok()?, metadata.ctime_nsec() as u32);
        Some(Self {
            inode: (metadata.dev(), metadata.ino()),
            changed_at,
            owner: metadata.uid(),
            others_may_write: metadata.mode() & 0o022 != 0,
        })
    }

    /// Whether any later change of the file will give it another `Version`. That is not certain if other users can
    /// write to the file, if it was changed just now, or if its file system has only whole seconds.
    fn is_reliable(&self) -> bool {
        self.owner == rustix::process::geteuid().as_raw()
            && !self.others_may_write
            && self.changed_at.subsec_nanos() != 0
            && UNIX_EPOCH.elapsed().is_ok_and(|now| now > self.changed_at + CLOCK_TICK)
    }
}

/// The verified blocks of an object's file, valid for one `Version` of the file.
#[derive(Debug)]
pub(crate) struct VerifiedFile {
    path: PathBuf,
    version: Version,
    disk: LocalDisk,
    since: Instant,
    /// Whether each block was verified.
    blocks: Box<[AtomicBool]>,
}

impl VerifiedFile {
    fn has(&self, at: u64) -> bool {
        self.blocks[(at / BLOCK_BYTES) as usize].load(Ordering::Relaxed)
    }

    /// Notes that the block at byte `at` was verified.
    pub(crate) fn add(&self, at: u64) {
        self.blocks[(at / BLOCK_BYTES) as usize].store(true, Ordering::Relaxed);
    }
}

/// Remembers which blocks of local files were verified, so that they are not hashed again while the file is unchanged.
#[derive(Debug)]
pub struct VerifiedFiles {
    /// Keyed by the object and its size in bytes.
    files: Cache<(ObjectKey, u64), Arc<VerifiedFile>>,
    pool: Arc<BufferPool>,
}

impl Default for VerifiedFiles {
    fn default() -> Self {
        Self { files: Cache::new(FILES_MAX), pool: Arc::default() }
    }
}

impl VerifiedFiles {
    fn get(&self, key: &(ObjectKey, u64)) -> Option<Arc<VerifiedFile>> {
        self.files.get(key).filter(|file| file.since.elapsed() < VERIFIED_FOR)
    }

    /// Returns the record of the verified blocks of `file`, for the caller to update. Call this before reading the
    /// blocks. `None` if a later change of the file might go undetected.
    pub(crate) fn entry(
        &self,
        object: ObjectKey,
        size: u64,
        path: PathBuf,
        file: &File,
        disk: &LocalDisk,
    ) -> Option<Arc<VerifiedFile>> {
        let version = Version::of(file).filter(Version::is_reliable)?;
        if let Some(known) = self.get(&(object, size))
            && known.version == version
        {
            return Some(known);
        }

        let blocks = (0..size.div_ceil(BLOCK_BYTES)).map(|_| AtomicBool::new(false)).collect();
        let new = Arc::new(VerifiedFile { path, version, disk: disk.clone(), since: Instant::now(), blocks });
        self.files.insert((object, size), Arc::clone(&new));
        Some(new)
    }

    /// Opens the file of an object of `size` bytes, if its block with byte `at` was verified.
    pub(crate) async fn open(&self, object: ObjectKey, size: u64, at: u64) -> Option<OpenFile> {
        let key = (object, size);
        let verified = self.get(&key).filter(|file| file.has(at))?;
        let path = verified.path.clone();

        // `NOFOLLOW` and `NONBLOCK` guard against a file that was replaced by a symbolic link or a named pipe.
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let open = move || {
            rustix::fs::open(path, flags, Mode::empty()).and_then(|file| Ok((rustix::fs::fstatfs(&file)?, file)))
        };
        let Ok(Ok(Ok((file_system, file)))) = timeout(SLOW_READ, verified.disk.read(open)).await else {
            self.files.remove(&key);
            return None;
        };

        Some(OpenFile { key, file: file.into(), has_disk: file_system.f_type as u32 != TMPFS_MAGIC, verified })
    }

    /// Reads `range`, or its start if only that was verified. `None` if the first block was not verified, or if the
    /// file has changed. Never waits for the disk.
    pub(crate) fn read(
        &self,
        OpenFile { key, file, has_disk, verified }: &OpenFile,
        range: Range<u64>,
    ) -> Option<Bytes> {
        let mut blocks = (range.start - range.start % BLOCK_BYTES..range.end).step_by(BLOCK_BYTES as usize);
        let end = blocks.find(|&at| !verified.has(at)).unwrap_or(range.end);
        if end <= range.start {
            return None;
        }

        let mut buffer = self.pool.take_filled((end - range.start) as usize);
        let read = if *has_disk {
            read_cached(file, &mut buffer, range.start)
        } else {
            file.read_at(&mut buffer, range.start)
        };
        if read.ok() != Some(buffer.len()) || Version::of(file) != Some(verified.version) {
            // All blocks are marked as unverified, because other readers share `verified`. The failed read may have
            // made the kernel load missing pages from the disk. Their reads would then succeed, with bytes that were
            // never verified.
            for is_verified in &verified.blocks {
                is_verified.store(false, Ordering::Relaxed);
            }
            self.files.remove(key);
            return None;
        }

        Some(self.pool.share(buffer))
    }
}

#[derive(Debug)]
pub(crate) struct OpenFile {
    key: (ObjectKey, u64),
    file: File,
    has_disk: bool,
    verified: Arc<VerifiedFile>,
}

/// Reads from the page cache only, and fails if that would need the disk. overlayfs does not support this. Nor does
/// NFS, whose ctimes may be out of date anyway.
#[cfg(target_os = "linux")]
fn read_cached(file: &File, buffer: &mut [u8], at: u64) -> io::Result<usize> {
    Ok(rustix::io::preadv2(file, &mut [io::IoSliceMut::new(buffer)], at, rustix::io::ReadWriteFlags::NOWAIT)?)
}

#[cfg(not(target_os = "linux"))]
fn read_cached(_: &File, _: &mut [u8], _: u64) -> io::Result<usize> {
    Err(io::ErrorKind::Unsupported.into())
}
