//! The files of the local disk cache, and the space that they may take. Methods that return an `io::Result` do blocking
//! I/O.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use roadstead_proto::cache::entry::ObjectKey;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::limits::CHUNK_BYTES;
use rustix::fs::{AtFlags, CWD, Mode, OFlags};

use super::eviction_order::Index;
use super::file::{self, BlockTags};
use crate::checksums::{BLOCK_BYTES, ChecksumKey};
use crate::config::DiskConfig;
use crate::local_files::disk::LocalDisk;
use crate::local_files::free_space::{FreeSpaceFloor, volume_of};
use crate::local_files::verified_files::VerifiedFiles;
use crate::memory_use::buffer_pool::BufferPool;
use crate::memory_use::caches::{Chunk, ChunkKey};
use crate::metrics::{DiskEvent, DiskMetrics};
use crate::paths;

/// The share of the available disk space that the disk cache takes by default, in percent. Running downloads need the
/// rest.
const DEFAULT_PERCENT: u64 = 50;
/// The disk cache never takes more than this percentage of the available disk space, even if a larger size is
/// configured.
const MOST_PERCENT: u64 = 80;

#[derive(Debug)]
pub(super) struct Folder {
    pub(super) config: DiskConfig,
    pub(super) disk: LocalDisk,
    pub(super) metrics: DiskMetrics,
    pub(super) verified: Arc<VerifiedFiles>,
    floor: FreeSpaceFloor,
    key: ChecksumKey,
    index: Mutex<Index>,
    /// Most bytes that the disk cache may take, as computed at the last change of its files.
    limit: AtomicU64,
    pool: Arc<BufferPool>,
}

/// The disk space that a cached file with `bytes` of content takes, including its checksums, rounded up to 4 KiB.
fn disk_space(bytes: u64) -> u64 {
    file::length(bytes).next_multiple_of(4096)
}

/// Opens a file of the disk cache. Other users may be able to write to the folder, so symbolic links and hard links are
/// refused.
fn open(path: &Path, flags: OFlags) -> io::Result<File> {
    let file = File::from(rustix::fs::open(path, flags | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::RUSR | Mode::WUSR)?);
    if file.metadata()?.nlink() > 1 { Err(io::Error::other("it is a hard link")) } else { Ok(file) }
}

impl Folder {
    pub(super) fn new(config: DiskConfig, floor: FreeSpaceFloor, key: ChecksumKey, metrics: DiskMetrics) -> Self {
        Self {
            disk: LocalDisk::new(&config.path),
            config,
            metrics,
            verified: Arc::default(),
            floor,
            key,
            index: Mutex::new(Index::new()),
            limit: AtomicU64::new(0),
            pool: Arc::default(),
        }
    }

    /// Locks the index. The lock is never held during disk I/O.
    pub(super) fn index(&self) -> MutexGuard<'_, Index> {
        self.index.lock()
    }

    pub(super) fn usage(&self) -> (u64, u64) {
        (self.index().bytes(), self.limit.load(Ordering::Relaxed))
    }

    pub(super) fn tags(&self, digest: Digest, start: u64) -> BlockTags {
        BlockTags::new(&self.key.disk_tier, digest, start)
    }

    fn path(&self, object: &ObjectKey) -> PathBuf {
        self.config.path.join(paths::object_path(object).as_ref().replace('/', "-"))
    }

    /// A function that reads and verifies the blocks of `range`.
    pub(super) fn reader(
        &self,
        object: ObjectKey,
        size: u64,
        range: Range<u64>,
    ) -> impl FnOnce() -> io::Result<Vec<Bytes>> + use<> {
        let path = self.path(&object);
        let tags = self.tags(object.digest, range.start);
        let pool = Arc::clone(&self.pool);
        let verified = Arc::clone(&self.verified);
        let disk = self.disk.clone();
        let offsets = range.step_by(BLOCK_BYTES as usize);
        // The buffers are allocated here and not on the blocking thread. Allocators keep freed memory in per-thread
        // caches, so allocating on many blocking threads would waste memory.
        let mut blocks: Vec<_> = offsets.clone().map(|at| pool.take(BLOCK_BYTES.min(size - at) as usize)).collect();

        move || {
            let file = open(&path, OFlags::RDONLY)?;
            let entry = verified.entry(object, size, path, &file, &disk);
            tags.read(&file, size, &mut blocks)?;
            if let Some(entry) = entry {
                for at in offsets {
                    entry.add(at);
                }
            }
            Ok(blocks.into_iter().map(|block| pool.share(block)).collect())
        }
    }

    /// Indexes the cached files that earlier runs have left on the disk, oldest first.
    pub(super) fn list_files(&self) -> io::Result<()> {
        self.update_limit()?;

        let mut found = Vec::new();
        for entry in fs::read_dir(&self.config.path)?.flatten() {
            let name = entry.file_name().to_string_lossy().replacen('-', "/", 1);
            if let Some((object, _)) = paths::parse(&name.into())
                && let Ok(metadata) = entry.metadata()
                && metadata.is_file()
            {
                found.push((metadata.modified()?, object, metadata.len()));
            }
        }

        found.sort_unstable();
        for (_, object, length) in found {
            match open(&self.path(&object), OFlags::RDONLY).and_then(|opened| file::written_chunks(&opened)) {
                Ok(chunks) if !chunks.is_empty() => {
                    let bytes = disk_space(length.min(chunks.len() as u64 * CHUNK_BYTES));
                    self.index().add_found(object, chunks, bytes);
                }
                _ => self.remove(&object)?,
            }
        }

        self.evict(None, 0, self.update_limit()?)
    }

    pub(super) fn write_chunk(&self, ChunkKey { object, index }: ChunkKey, size: u64, chunk: &Chunk) -> io::Result<()> {
        if !self.make_room(&object, disk_space(chunk.len() as u64))? {
            return Ok(());
        }

        let write = || {
            let opened = open(&self.path(&object), OFlags::WRONLY | OFlags::CREATE)?;
            self.floor.admit(&opened, chunk.len() as u64)?;
            opened.set_len(file::length(size))?;
            let mut tags = self.tags(object.digest, index * CHUNK_BYTES);
            for block in chunk.blocks() {
                opened.write_all_at(block, tags.end)?;
                tags.update(block);
            }
            tags.write(&opened, size)
        };
        if let Err(error) = write() {
            let _ = self.remove(&object);
            return Err(error);
        }

        self.index().add(object, [index], disk_space(chunk.len() as u64));
        Ok(())
    }

    /// Gives a name to a file that was opened with `O_TMPFILE`, as open(2) describes it.
    pub(super) fn link(&self, object: ObjectKey, unnamed: &File, tags: BlockTags) -> io::Result<()> {
        let size = tags.end;
        self.remove(&object)?;
        if self.make_room(&object, disk_space(size))? {
            tags.write(unnamed, size)?;
            let descriptor = format!("/proc/self/fd/{}", unnamed.as_raw_fd());
            rustix::fs::linkat(CWD, descriptor, CWD, self.path(&object), AtFlags::SYMLINK_FOLLOW)?;
            self.index().add(object, 0..size.div_ceil(CHUNK_BYTES), disk_space(size));
        }
        Ok(())
    }

    pub(super) fn remove(&self, object: &ObjectKey) -> io::Result<()> {
        self.index().remove(object);
        match fs::remove_file(self.path(object)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }

    /// Evicts `bytes` of cached files to make room for `file`, and returns `true`. Evicts nothing and returns `false`
    /// if the disk cache holds fewer bytes, or is on another file system than `file`.
    pub(super) fn make_room_for(&self, file: &File, bytes: u64) -> io::Result<bool> {
        let Some(limit) = self.index().bytes().checked_sub(bytes) else { return Ok(false) };
        if file.metadata()?.dev() != fs::metadata(&self.config.path)?.dev() {
            return Ok(false);
        }

        self.evict(None, 0, limit)?;
        self.metrics.set_usage(self.usage());
        Ok(true)
    }

    /// Evicts other objects so that `object` can grow by `bytes`. Returns `false` if the object may not grow that much.
    fn make_room(&self, object: &ObjectKey, bytes: u64) -> io::Result<bool> {
        let limit = self.update_limit()?;
        let is_admitted = self.index().admits(object, bytes, limit);
        if is_admitted {
            self.evict(Some(object), bytes, limit)?;
        } else {
            self.metrics.count(DiskEvent::NotKept);
            // The new data is not cached, but the cache may still have to shrink, because other files on the disk may
            // have grown.
            self.evict(None, 0, limit)?;
        }
        Ok(is_admitted)
    }

    fn evict(&self, growing: Option<&ObjectKey>, bytes: u64, limit: u64) -> io::Result<()> {
        loop {
            let Some(victim) = self.index().victim(growing, bytes, limit) else { return Ok(()) };
            self.remove(&victim)?;
            self.metrics.count(DiskEvent::Evicted);
        }
    }

    /// Computes the size limit of the disk cache from the free disk space, and returns it. Also creates the folder if
    /// it is missing: an operator may delete it at any time.
    fn update_limit(&self) -> io::Result<u64> {
        if !self.config.path.is_dir() {
            *self.index() = Index::new();
            fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.config.path)?;
        }

        let free = volume_of(&self.config.path)?.free;
        let percent = (free + self.index().bytes()).saturating_sub(self.floor.0) / 100;
        let limit = match self.config.max_bytes {
            Some(configured) => configured.min(percent * MOST_PERCENT),
            None => percent * DEFAULT_PERCENT,
        };
        self.limit.store(limit, Ordering::Relaxed);
        Ok(limit)
    }
}
