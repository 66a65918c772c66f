//! Decides which chunks enter the memory tier.
//!
//! Only reads add chunks, never a put, so that content that is pulled once evicts nothing. While there is free space,
//! every chunk that is read enters. After that, moka admits a chunk only if it is requested more often than the one
//! that it would evict (TinyLFU). A chunk that is not admitted is held by its reader, if the budget `reader_chunks`
//! allows it.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use roadstead_proto::limits::CHUNK_BYTES;

use super::loader::{LoadedObject, Loader};
use crate::memory_use::caches::Chunk;
use crate::memory_use::read_budget::ReadBudgetShare;

/// Where a reader's current 4 MiB chunk of a blob is kept. The reader holds the chunk itself only if the readers'
/// memory budget allows that.
#[derive(Debug)]
pub(super) enum ChunkState {
    /// No chunk is loaded, or it could not be held.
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

/// Decides what keeps a loaded chunk in memory: the shared cache if it has accepted the chunk, otherwise the reader if
/// the readers' memory budget allows it.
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
    // `held` is `None` if the reader reserved no memory, because the shared cache had space before the load. Other
    // chunks have taken that space since, so the reader tries to get memory of its own now.
    match held.or_else(|| loader.reader_chunks.try_take(CHUNK_BYTES)) {
        Some(share) => ChunkState::Held(Arc::clone(chunk), share),
        None => ChunkState::None,
    }
}
