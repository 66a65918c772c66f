//! One range read: chunk after chunk, with at most one chunk of read-ahead.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use roadstead_proto::limits::CHUNK_BYTES;
use roadstead_proto::trace;
use tokio::task::JoinHandle;

use super::admission::{ChunkState, admit, choose_holder};
use super::loader::{LoadedObject, Loader};
use crate::checksums::BLOCK_BYTES;
use crate::error::{Damage, Operation, StorageError, TaskAborted};
use crate::memory_caches::Chunk;
use crate::metrics::Lookup;
use crate::read_budget::ReadBudgetShare;

/// Size of the copies that are returned if the budget for blocks is used up. Small enough that a thousand stalled
/// readers use little memory, and large enough that a block is not read and verified too often.
pub(super) const PIECE_BYTES: usize = 32 * 1024;

/// A chunk that is loaded before it is needed.
#[derive(Debug)]
struct ReadAhead {
    index: u64,
    task: JoinHandle<Result<ChunkState, StorageError>>,
}

impl Drop for ReadAhead {
    /// The reader was dropped, or continues at another chunk. Other readers that wait for this chunk load it
    /// themselves.
    fn drop(&mut self) {
        self.task.abort();
    }
}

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
    ahead: Option<ReadAhead>,
    /// Index of the chunk that is read by blocks. Its access was already counted by the memory tier.
    by_block: Option<u64>,
}

impl RangeReader {
    pub(super) fn new(loader: Arc<Loader>, blob: LoadedObject, range: Range<u64>) -> Self {
        let Range { start: at, end } = range;
        Self { loader, blob, at, end, index: 0, chunk: ChunkState::None, ahead: None, by_block: None }
    }

    /// Returns the next bytes, or `None` at the end of the range.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, StorageError> {
        if self.at >= self.end {
            return Ok(None);
        }
        let index = self.at / CHUNK_BYTES;
        let chunk = match self.current_chunk(index) {
            Some(chunk) => Some(chunk),
            None => self.find_or_load(index).await?,
        };
        let (block, block_start) = match chunk {
            Some(chunk) => {
                self.check_size(index, &chunk)?;
                let (block, within) = chunk.block(self.at % CHUNK_BYTES);
                (block, index * CHUNK_BYTES + within)
            }
            None => {
                let block = run(|begun| self.loader.clone().load_block(self.blob, self.at, begun)).await?;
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

    /// Cached chunks are keyed by object, regardless of the size that the caller passed. A different size is an error.
    fn check_size(&self, index: u64, chunk: &Chunk) -> Result<(), StorageError> {
        let Range { start, end: expected } = self.blob.chunk(index);
        let actual = chunk.len() as u64;
        if start + actual == expected {
            return Ok(());
        }
        Err(StorageError::corrupt(&self.blob.key, Damage::Size { expected, actual: start + actual }))
    }

    fn current_chunk(&self, index: u64) -> Option<Arc<Chunk>> {
        if self.index != index {
            return None;
        }
        match &self.chunk {
            ChunkState::None => None,
            ChunkState::Memory(chunk) => chunk.upgrade(),
            ChunkState::Held(chunk, _) => Some(Arc::clone(chunk)),
        }
    }

    /// Finds or loads the chunk. Returns `None` if it must be read by blocks.
    async fn find_or_load(&mut self, index: u64) -> Result<Option<Arc<Chunk>>, StorageError> {
        self.index = index;
        self.chunk = ChunkState::None;
        if let Some(ahead) = self.ahead.take_if(|ahead| ahead.index == index) {
            self.chunk = finish_read_ahead(ahead).await?;
        }
        let key = self.blob.chunk_key(index);
        if let Some(chunk) = self.current_chunk(index) {
            // The chunk was loaded ahead. This counts the access for admission.
            self.loader.memory.get(&key).await;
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
        let Some(permit) = admit(&self.loader) else {
            self.by_block = Some(index);
            return Ok(None);
        };
        let chunk = run(|begun| self.loader.clone().load_chunk(self.blob, index, begun)).await?;
        self.chunk = choose_holder(&self.loader, self.blob, index, &chunk, permit);
        self.read_ahead(index);
        Ok(Some(chunk))
    }

    /// Starts to load the chunk after `index`, if this read needs it and it can be held.
    fn read_ahead(&mut self, index: u64) {
        let next = index + 1;
        let is_needed = next * CHUNK_BYTES < self.end && self.ahead.as_ref().is_none_or(|ahead| ahead.index != next);
        if !is_needed || self.loader.memory.contains(&self.blob.chunk_key(next)) {
            return;
        }
        let Some(permit) = admit(&self.loader) else { return };
        let loader = Arc::clone(&self.loader);
        let blob = self.blob;
        let task = tokio::spawn(async move {
            let chunk = Arc::clone(&loader).load_chunk(blob, next, Arc::default()).await?;
            Ok(choose_holder(&loader, blob, next, &chunk, permit))
        });
        self.ahead = Some(ReadAhead { index: next, task });
    }

    /// Returns the requested part of `block`: without a copy if the budget allows it, otherwise as a small copy that
    /// does not keep the block in memory.
    fn slice_block(&self, block: &Bytes, block_start: u64) -> Bytes {
        let from = (self.at - block_start) as usize;
        let to = block.len().min((self.end - block_start) as usize);
        // Charged for the whole block, because the slice keeps all of it in memory.
        match self.loader.unsent_blocks.try_take(block.len() as u64) {
            Some(share) => Bytes::from_owner(HeldBytes { bytes: block.slice(from..to), _share: share }),
            None => {
                self.loader.metrics.record_lookup(Lookup::Squeezed);
                Bytes::copy_from_slice(&block[from..to.min(from + PIECE_BYTES)])
            }
        }
    }
}

/// Bytes that were returned to a consumer, with their share of the budget.
struct HeldBytes {
    bytes: Bytes,
    _share: ReadBudgetShare,
}

impl AsRef<[u8]> for HeldBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

async fn finish_read_ahead(mut ahead: ReadAhead) -> Result<ChunkState, StorageError> {
    (&mut ahead.task).await.unwrap_or_else(|_| Err(StorageError::unavailable(Operation::Get, TaskAborted)))
}

/// Runs a load in a separate task. If the reader is dropped, a load that has begun continues, because other readers may wait
/// for the same bytes. One that still waits for memory ends: if others wait for it too, one of them takes its place.
async fn run<T, F>(load: impl FnOnce(Arc<AtomicBool>) -> F) -> Result<T, StorageError>
where
    T: Send + 'static,
    F: Future<Output = Result<T, StorageError>> + Send + 'static,
{
    struct Load<T>(JoinHandle<Result<T, StorageError>>, Arc<AtomicBool>);
    impl<T> Drop for Load<T> {
        fn drop(&mut self) {
            if !self.1.load(Ordering::Relaxed) {
                self.0.abort();
            }
        }
    }
    let begun = Arc::new(AtomicBool::new(false));
    let mut load = Load(tokio::spawn(trace::carried(load(Arc::clone(&begun)))), begun);
    (&mut load.0).await.unwrap_or_else(|_| Err(StorageError::unavailable(Operation::Get, TaskAborted)))
}
