//! Reads one range of an object, chunk by chunk. Chunks that are not in memory are loaded ahead, several at once.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use roadstead_proto::limits::{CHUNK_BYTES, SLOW_READER_AFTER};
use roadstead_proto::trace;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::admission::{ChunkState, ExpiringChunk, choose_holder};
use super::loader::{LoadedObject, Loader};
use super::window::Window;
use crate::blob::ITEM_MAX_BYTES;
use crate::checksums::BLOCK_BYTES;
use crate::error::{Operation, Result, StorageError, TaskAborted};
use crate::local_files::verified_files::OpenFile;
use crate::memory_use::caches::Chunk;
use crate::memory_use::read_budget::ReadBudgetShare;
use crate::metrics::Lookup;
use crate::read_ahead::{ReadAhead, speed};

/// When the memory budget for unsent 256 KiB blocks is used up, readers get copies of this size instead. It is small
/// enough that a thousand stalled readers use little memory, and large enough that a block is not read and verified too
/// often.
pub(super) const PIECE_BYTES: usize = 32 * 1024;

/// A read of one range of an object.
#[derive(Debug)]
pub(super) struct RangeReader {
    loader: Arc<Loader>,
    blob: LoadedObject,
    at: u64,
    end: u64,
    /// Index of the chunk that `chunk` refers to.
    index: u64,
    chunk: ChunkState,
    ahead: ReadAhead<Result<Weak<ExpiringChunk>>>,
    /// How many chunks are loaded at once. `None` until the read meets a chunk that is not in memory.
    window: Option<Window>,
    /// The local file with the current chunk, while its blocks are read from there.
    file: Option<OpenFile>,
    /// Index of the chunk that is read in small blocks, because there was no memory to hold it whole. The in-memory
    /// cache has already counted this reader's access to it, and must not count it again.
    by_block: Option<u64>,
    /// When this reader last finished loading a chunk on demand, rather than ahead of time.
    loaded_at: Option<Instant>,
}

impl RangeReader {
    pub(super) fn new(loader: Arc<Loader>, blob: LoadedObject, range: Range<u64>) -> Self {
        let Range { start: at, end } = range;
        Self {
            loader,
            blob,
            at,
            end,
            index: 0,
            chunk: ChunkState::None,
            ahead: ReadAhead::default(),
            window: None,
            file: None,
            by_block: None,
            loaded_at: None,
        }
    }

    /// Returns the next bytes, or `None` at the end of the range.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>> {
        if self.at >= self.end {
            return Ok(None);
        }

        let index = self.at / CHUNK_BYTES;
        let chunk = match self.current_chunk(index) {
            Some(chunk) => Some(chunk),
            None if let Some(item) = self.read_from_file(index).await => return Ok(Some(item)),
            None => self.find_or_load(index).await?,
        };
        let (block, block_start) = match chunk {
            Some(chunk) => {
                self.check_size(index, &chunk)?;
                let (block, within) = chunk.block(self.at % CHUNK_BYTES);
                (block, index * CHUNK_BYTES + within)
            }
            None => {
                let block = load_in_task(|begun| self.loader.clone().load_block(self.blob, self.at, begun)).await?;
                (block, self.at - self.at % BLOCK_BYTES)
            }
        };

        let item = self.slice_block(&block, block_start);
        self.at += item.len() as u64;
        if self.at >= self.end || self.at / CHUNK_BYTES != index {
            self.chunk = ChunkState::None;
        }
        Ok(Some(item))
    }

    /// Checks the length of a cached chunk against the object size from the caller. The cache key does not contain the
    /// size, so the chunk may have been loaded for a different size.
    fn check_size(&self, index: u64, chunk: &Chunk) -> Result<()> {
        let Range { start, end: expected } = self.blob.chunk(index);
        let actual = chunk.len() as u64;
        if start + actual == expected {
            return Ok(());
        }
        Err(StorageError::wrong_size(&self.blob.key, expected, start + actual))
    }

    fn current_chunk(&self, index: u64) -> Option<Arc<Chunk>> {
        if self.index != index {
            return None;
        }
        match &self.chunk {
            ChunkState::None => None,
            ChunkState::Memory(chunk) => chunk.upgrade(),
            ChunkState::Borrowed(borrowed) => borrowed.lock().as_ref().map(|(chunk, _)| Arc::clone(chunk)),
            ChunkState::Held(chunk, _) => Some(Arc::clone(chunk)),
        }
    }

    /// Reads the next bytes directly from a local file that was verified earlier. This is done only if the in-memory
    /// cache lacks the chunk and is full; otherwise the result is `None`. A small object always goes through that cache
    /// instead, where a read costs no system call.
    async fn read_from_file(&mut self, index: u64) -> Option<Bytes> {
        let Loader { memory, files, disk, unsent_blocks, metrics, .. } = &*self.loader;
        let key = self.blob.chunk_key(index);
        let is_next_chunk = self.file.is_none() || self.index != index;
        let open = self.file.take();
        if is_next_chunk {
            let is_for_memory = self.blob.size <= CHUNK_BYTES || memory.has_space() || memory.contains(&key);
            let is_loading = self.ahead.first() == Some(self.blob.chunk(index));
            if is_for_memory || is_loading || disk.as_ref().is_some_and(|disk| !disk.serves(&key)) {
                return None;
            }
        }

        let open = match open {
            Some(open) => open,
            None => files.open(self.blob.key, self.blob.size, self.at).await?,
        };

        // A large read becomes one write to the client's socket, for which TCP takes a tenth less processor time.
        let step = if unsent_blocks.is_half_free() { ITEM_MAX_BYTES as u64 } else { BLOCK_BYTES };
        let wanted = (step - self.at % step).min(self.end - self.at);
        let item = match unsent_blocks.try_take(wanted) {
            Some(share) => {
                let bytes = files.read(&open, self.at..self.at + wanted)?;
                Bytes::from_owner(HeldBytes { bytes, _share: share })
            }
            None => {
                let piece = files.read(&open, self.at..self.at + wanted.min(PIECE_BYTES as u64))?;
                metrics.record_lookup(Lookup::Squeezed);
                piece
            }
        };

        if is_next_chunk {
            metrics.record_lookup(Lookup::File);
            if let Some(disk) = disk {
                disk.count_hit();
            }
        }

        self.index = index;
        self.chunk = ChunkState::None;
        self.file = Some(open);
        self.at += item.len() as u64;
        Some(item)
    }

    /// Returns chunk `index` of the object from memory, or loads it. Returns `None` if there is no memory to hold a
    /// whole chunk; the caller then reads one block at a time.
    async fn find_or_load(&mut self, index: u64) -> Result<Option<Arc<Chunk>>> {
        self.index = index;
        self.chunk = ChunkState::None;
        let key = self.blob.chunk_key(index);

        if let Some((chunk, share)) = self.take_read_ahead(index).await? {
            // The result is not needed: the lookup counts as an access for the cache's admission policy.
            self.loader.memory.get(&key).await;
            self.chunk = choose_holder(&self.loader, self.blob, index, &chunk, None);
            if matches!(self.chunk, ChunkState::None) {
                self.hold_temporarily(Arc::clone(&chunk), share);
            } else {
                drop(share);
            }
            self.read_ahead(index);
            return Ok(Some(chunk));
        }

        // Counts one access per reader and chunk. Otherwise a single slow reader would make its blob look popular.
        let counts_access = self.by_block != Some(index) || self.loader.memory.contains(&key);
        if counts_access && let Some(chunk) = self.loader.memory.get(&key).await {
            self.loader.metrics.record_lookup(Lookup::Hit);
            self.chunk = ChunkState::Memory(Arc::downgrade(&chunk));
            self.read_ahead(index);
            return Ok(Some(chunk));
        }

        // A whole chunk is loaded only if the memory cache, the reader or the disk cache can hold it. Otherwise it
        // would be loaded again for each of its blocks.
        let has_space = self.loader.memory.has_space();
        let held = if has_space { None } else { self.loader.reader_chunks.try_take(CHUNK_BYTES) };
        let is_for_disk = || {
            self.by_block != Some(index)
                && self.loader.disk.as_ref().is_some_and(|disk| !disk.serves(&key) && disk.would_keep(&key.object))
        };
        if !has_space && held.is_none() && !is_for_disk() {
            self.by_block = Some(index);
            return Ok(None);
        }

        let began = Instant::now();
        let (chunk, held) = load_in_task(|begun| self.loader.clone().load_chunk(self.blob, index, held, begun)).await?;
        self.restart_window_if_needed(chunk.len() as u64, began);

        self.chunk = choose_holder(&self.loader, self.blob, index, &chunk, held);
        if matches!(self.chunk, ChunkState::None) {
            self.by_block = Some(index);
        }
        self.read_ahead(index);
        Ok(Some(chunk))
    }

    /// Updates the read-ahead window after a chunk of `bytes` was loaded on demand.
    ///
    /// `window` is the number of chunks that are loaded at once. At 1, nothing is read ahead, so there are no
    /// measurements by which it could grow again. It is therefore reset once the reader spends most of its time
    /// waiting for loads.
    fn restart_window_if_needed(&mut self, bytes: u64, began: Instant) {
        let keeps_up = self.loaded_at.replace(Instant::now()).is_some_and(|last| began - last < began.elapsed());
        self.window.take_if(|window| keeps_up && window.size() == 1);
        self.window.get_or_insert_with(|| Window::new(speed(bytes, began)));
    }

    /// Keeps the current chunk in memory for a limited time, charged to the read-ahead budget. After that, the rest of
    /// the chunk is read block by block.
    fn hold_temporarily(&mut self, chunk: Arc<Chunk>, share: ReadBudgetShare) {
        let borrowed = Arc::new(Mutex::new(Some((chunk, share))));
        let expiring = Arc::downgrade(&borrowed);
        tokio::spawn(async move {
            sleep(SLOW_READER_AFTER).await;
            drop(expiring.upgrade().and_then(|chunk| chunk.lock().take()));
        });

        self.chunk = ChunkState::Borrowed(borrowed);
        self.by_block = Some(self.index);
    }

    /// Waits for chunk `index` if it is being read ahead. Returns `None` if it is not, or if it was dropped because the
    /// reader came too late.
    async fn take_read_ahead(&mut self, index: u64) -> Result<Option<(Arc<Chunk>, ReadBudgetShare)>> {
        if self.ahead.first() != Some(self.blob.chunk(index)) {
            return Ok(None);
        }

        let waiting = self.ahead.next_item().await.transpose()?;
        let taken = waiting.and_then(|waiting| waiting.upgrade()?.lock().take());
        if let (Some(sample), Some(window)) = (self.ahead.pop(), &mut self.window) {
            window.adapt(sample);
        }
        Ok(taken)
    }

    /// Starts to load the chunks after `index` in the background, up to the limits on concurrent loads and on
    /// read-ahead memory.
    fn read_ahead(&mut self, index: u64) {
        let Some(window) = &self.window else { return };

        let blob = self.blob;
        let first = self.ahead.end().map_or(index + 1, |end| end.div_ceil(CHUNK_BYTES));
        for next in first..self.end.div_ceil(CHUNK_BYTES).min(index + window.size() as u64) {
            if self.loader.memory.contains(&blob.chunk_key(next)) {
                continue;
            }
            let Some(share) = self.loader.read_ahead.try_take(CHUNK_BYTES) else { return };
            let loader = Arc::clone(&self.loader);
            self.ahead.push(blob.chunk(next), Vec::new(), |read, reader| {
                Box::pin(async move {
                    let began = Instant::now();
                    let loaded = loader.load_ahead(blob, next, &read).await;
                    read.end(CHUNK_BYTES, began);
                    let waiting = loaded.map(|chunk| Arc::new(Mutex::new(Some((chunk, share)))));
                    drop(reader.send(waiting.as_ref().map(Arc::downgrade).map_err(Clone::clone)));
                    sleep(SLOW_READER_AFTER).await;
                })
            });
        }
    }

    /// Returns the requested part of `block`. If the memory budget for unsent blocks allows it, that is a slice without
    /// a copy. Otherwise it is a small copy that does not keep the whole block in memory.
    fn slice_block(&self, block: &Bytes, block_start: u64) -> Bytes {
        let from = (self.at - block_start) as usize;
        let to = block.len().min((self.end - block_start) as usize);
        // The whole block counts against the memory budget, because the returned slice keeps all of it in memory.
        match self.loader.unsent_blocks.try_take(block.len() as u64) {
            Some(share) => Bytes::from_owner(HeldBytes { bytes: block.slice(from..to), _share: share }),
            None => {
                self.loader.metrics.record_lookup(Lookup::Squeezed);
                Bytes::copy_from_slice(&block[from..to.min(from + PIECE_BYTES)])
            }
        }
    }
}

/// Bytes that were returned to a consumer. They count against the memory budget for unsent blocks until they are
/// dropped.
struct HeldBytes {
    bytes: Bytes,
    _share: ReadBudgetShare,
}

impl AsRef<[u8]> for HeldBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Runs a load in a separate task. If the reader is dropped after the load has begun, the load continues, because other
/// readers may wait for the same bytes. If the load is still waiting for memory, it is aborted; another reader of the
/// same chunk then starts its own.
async fn load_in_task<T, F>(load: impl FnOnce(Arc<AtomicBool>) -> F) -> Result<T>
where
    T: Send + 'static,
    F: Future<Output = Result<T>> + Send + 'static,
{
    struct Load<T> {
        task: JoinHandle<Result<T>>,
        begun: Arc<AtomicBool>,
    }

    impl<T> Drop for Load<T> {
        fn drop(&mut self) {
            if !self.begun.load(Ordering::Relaxed) {
                self.task.abort();
            }
        }
    }

    let begun = Arc::new(AtomicBool::new(false));
    let task = tokio::spawn(trace::carried(load(Arc::clone(&begun))));
    let mut load = Load { task, begun };
    (&mut load.task).await.unwrap_or_else(|_| Err(StorageError::unavailable(Operation::Get, TaskAborted)))
}
