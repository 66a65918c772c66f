//! Decides which 4 MiB chunks of blobs enter the in-memory cache.
//!
//! Only reads add chunks. Writes do not, so that content that is pulled once evicts nothing. When the cache (moka) is
//! full, it admits a chunk only if that chunk is requested more often than the one it would evict (TinyLFU). A reader
//! keeps a rejected chunk for itself, if the memory budget `reader_chunks` has room.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use roadstead_proto::limits::CHUNK_BYTES;

use super::loader::{LoadedObject, Loader};
use crate::memory_use::caches::Chunk;
use crate::memory_use::read_budget::ReadBudgetShare;

/// Where the 4 MiB chunk that a reader is currently reading is kept: in the shared cache, in the reader's own memory,
/// or nowhere.
#[derive(Debug)]
pub(super) enum ChunkState {
    /// The reader has no chunk: none was loaded yet, or there was no memory to keep it.
    None,
    /// The shared in-memory cache holds the chunk, or has evicted it since.
    Memory(Weak<Chunk>),
    Held(Arc<Chunk>, #[expect(dead_code, reason = "its drop returns the bytes to the budget")] ReadBudgetShare),
    /// The chunk was read ahead, and still counts against the memory budget for reading ahead. It is dropped after a
    /// time limit.
    Borrowed(Arc<ExpiringChunk>),
}

/// A chunk that was read ahead, with its share of the memory budget. It is set to `None` after a time limit, so that a
/// stalled reader does not keep the memory.
pub(super) type ExpiringChunk = Mutex<Option<(Arc<Chunk>, ReadBudgetShare)>>;

/// Decides where a chunk is kept after it was loaded. If the shared cache has accepted the chunk, it stays there.
/// Otherwise the reader keeps it, provided that the memory budget of readers has room.
pub(super) fn choose_holder(
    loader: &Loader,
    blob: LoadedObject,
    index: u64,
    chunk: &Arc<Chunk>,
    held: Option<ReadBudgetShare>,
) -> ChunkState {
    if loader.memory.contains(&blob.chunk_key(index)) {
        return ChunkState::Memory(Arc::downgrade(chunk));
    }

    // The shared cache has rejected the chunk, so the reader needs memory of its own to keep it. It has reserved none
    // (`held` is `None`) if the cache still had space when the load began.
    match held.or_else(|| loader.reader_chunks.try_take(CHUNK_BYTES)) {
        Some(share) => ChunkState::Held(Arc::clone(chunk), share),
        None => ChunkState::None,
    }
}
