//! What enters the memory tier.
//!
//! Only reads add chunks, never a put, so that content that is pulled once evicts nothing. While there is free space, every chunk that
//! is read enters. After that, moka admits a chunk only if it is requested more often than the one that it would evict (TinyLFU). A
//! chunk that is not admitted stays with its reader, as far as the budget for that allows.

use std::sync::{Arc, Weak};

use roadstead_proto::limits::CHUNK_BYTES;

use super::loader::{LoadedObject, Loader};
use crate::memory_caches::Chunk;
use crate::read_budget::ReadBudgetShare;

/// Permission to load a whole chunk.
#[derive(Debug)]
pub(super) enum LoadPermit {
    /// The memory tier has space for it.
    Memory,
    /// The reader may hold it.
    Reader(ReadBudgetShare),
}

/// Where the reader's current chunk is held. The reader itself keeps a chunk only if the budget allows it.
#[derive(Debug)]
pub(super) enum ChunkState {
    /// No chunk is loaded, or it could not be held.
    None,
    /// The memory tier holds the chunk, or has evicted it since.
    Memory(Weak<Chunk>),
    Held(Arc<Chunk>, #[expect(dead_code, reason = "its drop returns the bytes to the budget")] ReadBudgetShare),
}

/// Whether a whole chunk may be loaded now. Either the memory tier or the reader must be able to hold it, or it would be read again
/// for each of its blocks.
pub(super) fn admit(loader: &Loader) -> Option<LoadPermit> {
    if loader.memory.has_space() {
        Some(LoadPermit::Memory)
    } else {
        loader.reader_chunks.try_take(CHUNK_BYTES).map(LoadPermit::Reader)
    }
}

/// Decides what holds a loaded chunk: the memory tier if it admitted the chunk, otherwise the reader if the budget
/// allows it.
pub(super) fn choose_holder(
    loader: &Loader,
    blob: LoadedObject,
    index: u64,
    chunk: &Arc<Chunk>,
    permit: LoadPermit,
) -> ChunkState {
    if loader.memory.contains(&blob.chunk_key(index)) {
        return ChunkState::Memory(Arc::downgrade(chunk));
    }
    let hold = match permit {
        LoadPermit::Reader(share) => Some(share),
        // Other chunks have taken the space since.
        LoadPermit::Memory => loader.reader_chunks.try_take(CHUNK_BYTES),
    };
    match hold {
        Some(share) => ChunkState::Held(Arc::clone(chunk), share),
        None => ChunkState::None,
    }
}
