//! A cache of a bucket's objects on the local disk of this gateway.
//!
//! If the disk fails or a file is damaged, the reader gets the bytes from the bucket and sees no error. So files are
//! never fsynced; instead, [each file](mod@file) contains checksums that reveal damage. A single background task writes
//! the files, and readers do not wait for it.

mod eviction_order;
mod file;
mod folder;

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::FusedFuture as _;
use opentelemetry::metrics::Meter;
use parking_lot::Mutex;
use roadstead_proto::cache::entry::ObjectKey;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::limits::{CHUNK_BYTES, WARNING_EVERY};
use roadstead_proto::offload::offload;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::{Instant, timeout};

pub use self::file::BlockTags;
use self::folder::Folder;
use crate::checksums::{BLOCK_BYTES, ChecksumKeys};
use crate::config::DiskConfig;
use crate::error::Result;
use crate::local_files::disk::{DiskFile, LocalDisk};
use crate::local_files::free_space::FreeSpaceFloor;
use crate::local_files::verified_files::{SLOW_READ, VerifiedFiles};
use crate::memory_use::caches::{Chunk, ChunkKey, into_blocks};
use crate::memory_use::read_budget::ReadBudget;
use crate::metrics::{DiskEvent, DiskMetrics};

/// How long reads bypass the disk after the bucket has answered faster than the disk.
const PAUSE: Duration = Duration::from_secs(5);
/// Most concurrent disk reads. If the disk hangs, each of them blocks a thread and holds the memory of a chunk.
const READS_MAX: usize = 8;
/// Memory for chunks that wait to be written to the disk. While it is used up, further chunks are not cached.
const UNWRITTEN_BYTES_MAX: u64 = 64 * 1024 * 1024;
const QUEUED_CHANGES_MAX: usize = 4096;
/// How long a start waits for the existing files to be indexed. The indexing then continues in the background.
const LISTING_TIMEOUT: Duration = Duration::from_secs(2);

/// A change of the cached files, queued for the task that writes them. It does blocking I/O.
type Change = Box<dyn FnOnce(&Folder) -> io::Result<()> + Send>;

/// A cache of a bucket's objects on the local disk. After any error of the disk, the bucket is read instead.
#[derive(Debug)]
pub struct DiskTier {
    folder: Arc<Folder>,
    changes: mpsc::Sender<Change>,
    /// The chunks that wait to be written. Until then, reads of them are served from this map.
    unwritten: Mutex<HashMap<ChunkKey, Arc<Chunk>>>,
    unwritten_memory: ReadBudget,
    reads: Arc<Semaphore>,
    paused_until: Mutex<Instant>,
}

impl DiskTier {
    /// Opens the disk cache, and indexes the files that earlier runs have left. If the folder cannot be used, that is
    /// logged, and reads go to the bucket.
    pub async fn open(config: &DiskConfig, floor: FreeSpaceFloor, keys: &ChecksumKeys, meter: &Meter) -> Arc<Self> {
        let folder = Arc::new(Folder::new(config.clone(), floor, keys.current(), DiskMetrics::new(meter)));
        let (changes, queue) = mpsc::channel(QUEUED_CHANGES_MAX);
        tokio::spawn(apply_changes(Arc::clone(&folder), queue));

        let tier = Arc::new(Self {
            folder,
            changes,
            unwritten: Mutex::default(),
            unwritten_memory: ReadBudget::new(UNWRITTEN_BYTES_MAX),
            reads: Arc::new(Semaphore::new(READS_MAX)),
            paused_until: Mutex::new(Instant::now()),
        });

        tier.queue(Folder::list_files);
        let _ = timeout(LISTING_TIMEOUT, tier.settled()).await;
        tier
    }

    fn queue(&self, change: impl FnOnce(&Folder) -> io::Result<()> + Send + 'static) -> bool {
        self.changes.try_send(Box::new(change)).is_ok()
    }

    /// Waits until the writes and removals that are queued now have been applied to the disk.
    pub async fn settled(&self) {
        let (sender, applied) = oneshot::channel::<()>();
        self.queue(|_| {
            drop(sender);
            Ok(())
        });
        let _ = applied.await;
    }

    /// The current size of the disk cache and its size limit, in bytes.
    pub fn usage(&self) -> (u64, u64) {
        self.folder.usage()
    }

    /// The disk that holds the cache.
    pub fn disk(&self) -> &LocalDisk {
        &self.folder.disk
    }

    pub(crate) fn verified_files(&self) -> Arc<VerifiedFiles> {
        Arc::clone(&self.folder.verified)
    }

    /// Counts a hit in the metrics of the disk cache. Callers use this when they read a cached file directly, without
    /// `DiskTier`.
    pub(crate) fn count_hit(&self) {
        self.folder.metrics.count(DiskEvent::Hit);
    }

    /// Records a use of an object for the eviction order, even if the object is not in the disk cache.
    pub fn note_use(&self, object: &ObjectKey) {
        self.folder.index().note_use(object);
    }

    /// Whether the next read of this chunk goes to the disk.
    pub(crate) fn serves(&self, chunk: &ChunkKey) -> bool {
        !self.is_paused() && self.folder.index().contains(chunk)
    }

    /// Whether the disk tier would store a chunk of this object now, and serve later reads of it.
    pub(crate) fn would_keep(&self, object: &ObjectKey) -> bool {
        let (_, limit) = self.usage();
        let keeps_up = self.unwritten_memory.used() + CHUNK_BYTES <= UNWRITTEN_BYTES_MAX;
        keeps_up && !self.is_paused() && self.folder.index().admits(object, 2 * CHUNK_BYTES, limit)
    }

    fn is_paused(&self) -> bool {
        Instant::now() < *self.paused_until.lock() || self.disk().check_reads().is_err()
    }

    /// Reads a block-aligned `range` within one chunk of an object from the disk cache. Falls back to `from_bucket` if
    /// the chunk is not cached, or if the disk fails or is too slow.
    pub(crate) async fn read_or(
        &self,
        object: ObjectKey,
        size: u64,
        range: Range<u64>,
        from_bucket: impl Future<Output = Result<Vec<Bytes>>>,
    ) -> Result<Vec<Bytes>> {
        let key = ChunkKey { object, index: range.start / CHUNK_BYTES };
        if let Some(chunk) = self.unwritten.lock().get(&key)
            && range.end <= key.index * CHUNK_BYTES + chunk.len() as u64
        {
            return Ok(range.step_by(BLOCK_BYTES as usize).map(|at| chunk.block(at % CHUNK_BYTES).0).collect());
        }

        if !self.serves(&key) {
            self.folder.metrics.count(DiskEvent::Miss);
            return from_bucket.await;
        }

        let mut from_disk = std::pin::pin!(self.read(object, size, range).fuse());
        match timeout(SLOW_READ, &mut from_disk).await {
            Ok(Some(blocks)) => Ok(blocks),
            Ok(None) => from_bucket.await,
            Err(_) => tokio::select! {
                biased;
                Some(blocks) = &mut from_disk => Ok(blocks),
                blocks = from_bucket => match blocks {
                    Ok(blocks) => {
                        self.folder.metrics.count(DiskEvent::Slow);
                        *self.paused_until.lock() = Instant::now() + PAUSE;
                        Ok(blocks)
                    }
                    Err(error) if from_disk.is_terminated() => Err(error),
                    Err(error) => timeout(PAUSE, from_disk).await.ok().flatten().ok_or(error),
                },
            },
        }
    }

    async fn read(&self, object: ObjectKey, size: u64, range: Range<u64>) -> Option<Vec<Bytes>> {
        let slot = Arc::clone(&self.reads).acquire_owned().await.ok()?;
        let read = self.folder.reader(object, size, range);
        let read_in_slot = move || {
            let _slot = slot;
            read()
        };
        let blocks = self.disk().read(read_in_slot).await.ok()?;

        match blocks {
            Ok(blocks) => {
                self.folder.metrics.count(DiskEvent::Hit);
                Some(blocks)
            }
            Err(error) => {
                // The failed read is reported as damage only if the cache's index still listed the object. If it did
                // not, the file was just evicted, or another reader has already reported the damage.
                if self.remove(object) {
                    self.folder.metrics.count(DiskEvent::Damaged);
                    tracing::warn!(%object, %error, "a disk tier file cannot be used; reading the object from the \
                         bucket");
                }
                None
            }
        }
    }

    /// Queues a verified chunk of an object of `size` bytes for writing. The chunk is dropped if too many are queued,
    /// or if there is no room.
    pub(crate) fn keep_chunk(self: &Arc<Self>, key: ChunkKey, size: u64, chunk: &Arc<Chunk>) {
        let mut unwritten = self.unwritten.lock();
        if unwritten.contains_key(&key) || self.folder.index().contains(&key) {
            return;
        }

        let Some(memory) = self.unwritten_memory.try_take(chunk.len() as u64) else {
            self.folder.metrics.count(DiskEvent::NotKept);
            return;
        };

        let tier = Arc::clone(self);
        let queued_chunk = Arc::clone(chunk);
        let is_queued = self.queue(move |folder| {
            let written = folder.write_chunk(key, size, &queued_chunk);
            tier.unwritten.lock().remove(&key);
            drop(memory);
            written
        });
        if is_queued {
            unwritten.insert(key, Arc::clone(chunk));
        } else {
            self.folder.metrics.count(DiskEvent::NotKept);
        }
    }

    /// Adds a downloaded and verified object from memory to the disk cache. Does nothing if it is larger than one chunk
    /// (4 MiB).
    pub fn keep_bytes(self: &Arc<Self>, object: ObjectKey, pieces: Vec<Bytes>) {
        let chunk = Arc::new(Chunk::new(into_blocks(pieces)));
        let size = chunk.len() as u64;
        if (1..=CHUNK_BYTES).contains(&size) {
            self.keep_chunk(ChunkKey { object, index: 0 }, size, &chunk);
        }
    }

    /// Returns a hasher that computes the block checksums of a cached file. Pass all bytes of a download through it,
    /// and then give it to `keep_file` together with the downloaded file.
    pub fn tags_for(&self, digest: Digest) -> BlockTags {
        self.folder.tags(digest, 0)
    }

    /// Adds the unnamed temporary file of a verified download to the disk cache, without copying it. The file has to be
    /// on the same file system as the cache.
    pub fn keep_file(&self, object: ObjectKey, file: Arc<DiskFile>, tags: BlockTags) {
        self.queue(move |folder| folder.link(object, &file, tags));
    }

    /// Evicts `bytes` of cached files to make room for the `file` of a download. Returns `false`, and evicts nothing,
    /// if the disk cache cannot free that much on the same file system. Does blocking I/O.
    pub fn make_room_for(&self, file: &File, bytes: u64) -> bool {
        bytes > 0 && self.folder.make_room_for(file, bytes).unwrap_or(false)
    }

    /// Removes the copy of an object, without waiting for the disk. Returns whether there was one.
    pub fn remove(&self, object: ObjectKey) -> bool {
        let mut unwritten = self.unwritten.lock();
        let before = unwritten.len();
        unwritten.retain(|key, _| key.object != object);
        let had_copy = self.folder.index().forget_chunks(&object) || unwritten.len() < before;
        had_copy && self.queue(move |folder| folder.remove(&object))
    }
}

async fn apply_changes(folder: Arc<Folder>, mut queue: mpsc::Receiver<Change>) {
    let mut logged_at: Option<Instant> = None;
    while let Some(change) = queue.recv().await {
        let changed = Arc::clone(&folder);
        if let Ok(Err(error)) = offload(move || change(&changed)).await {
            folder.metrics.count(DiskEvent::WriteFailed);
            if logged_at.is_none_or(|at| at.elapsed() >= WARNING_EVERY) {
                logged_at = Some(Instant::now());
                let path = folder.config.path.display();
                tracing::warn!(%path, %error, "cannot write to the disk tier, so more reads go to the bucket");
            }
        }
        folder.metrics.set_usage(folder.usage());
    }
}
