//! What enters the memory tier.
//!
//! Only reads add chunks, never a put, so that content that is pulled once evicts nothing. While there is free space, every chunk that
//! is read enters. After that, moka admits a chunk only if it is requested more often than the one that it would evict (TinyLFU). A
//! chunk that is not admitted stays with its reader, as far as the budget for that allows.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use roadstead_proto::limits::CHUNK_BYTES;

use super::loader::{LoadedObject, Loader};
use crate::memory_use::caches::Chunk;
use crate::memory_use::read_budget::ReadBudgetShare;

/// Where the reader's current chunk is held. The reader itself keeps a chunk only if the budget allows it.
#[derive(Debug)]
pub(super) enum ChunkState {
    /// No chunk is loaded, or it could not be held.
    None,
    /// The memory tier holds the chunk, or has evicted it since.
    Memory(Weak<Chunk>),
    Held(Arc<Chunk>, #[expect(dead_code, reason = "its drop returns the bytes to the budget")] ReadBudgetShare),
    /// The chunk stays in the budget for reading ahead.
    Borrowed(Arc<ExpiringChunk>),
}

/// A chunk that was read ahead, with its memory. It is taken away from a reader that stalls.
pub(super) type ExpiringChunk = Mutex<Option<(Arc<Chunk>, ReadBudgetShare)>>;

/// Decides what holds a loaded chunk: the memory tier if it admitted the chunk, otherwise the reader if the budget
/// allows it.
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
    // If the memory tier had space before the load, other chunks have taken it since.
    match held.or_else(|| loader.reader_chunks.try_take(CHUNK_BYTES)) {
        Some(share) => ChunkState::Held(Arc::clone(chunk), share),
        None => ChunkState::None,
    }
}
