//! The memory caches for chunks of blobs and for checksums of large objects. Each is limited by bytes.
//!
//! Entries never expire: a key is written once, so its cached content stays valid. moka counts accesses and admits a
//! new chunk only if it is requested more often than the entry that it would evict. So one pass over a huge layer does
//! not evict popular content.
//!
//! moka applies insertions in batches. Without further measures, 64 chunks of 4 MiB could wait in its queue above the
//! limit. So every load makes moka apply its pending insertions.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use moka::future::Cache;
use moka::policy::EvictionPolicy;
use roadstead_proto::cache::entry::ObjectKey;
use roadstead_proto::limits::CHUNK_BYTES;

use crate::checksums::{BLOCK_BYTES, Checksums};
use crate::error::Result;

/// Memory use of an entry beside its bytes: key, cache node, counters, allocation headers. Rounded up, so that a
/// million tiny objects stay within the limit.
const ENTRY_OVERHEAD: usize = 512;

/// One chunk of one object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct ChunkKey {
    pub(crate) object: ObjectKey,
    pub(crate) index: u64,
}

/// Verified bytes of one chunk: a list of blocks, each with its own allocation.
#[derive(Debug)]
pub(crate) struct Chunk {
    blocks: Box<[Bytes]>,
    len: usize,
}

impl Chunk {
    /// All `blocks` have [`BLOCK_BYTES`] except the last, which may be shorter.
    pub(crate) fn new(blocks: Vec<Bytes>) -> Self {
        let len = blocks.iter().map(Bytes::len).sum();
        Self { blocks: blocks.into(), len }
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn blocks(&self) -> &[Bytes] {
        &self.blocks
    }

    /// The block that contains byte `at` of the chunk, and the offset of its first byte.
    pub(crate) fn block(&self, at: u64) -> (Bytes, u64) {
        let index = at / BLOCK_BYTES;
        (self.blocks[index as usize].clone(), index * BLOCK_BYTES)
    }
}

/// Regroups consecutive bytes into blocks of `BLOCK_BYTES`. If the items already have that size, as those from the
/// object store do, nothing is copied.
pub(crate) fn into_blocks(items: Vec<Bytes>) -> Vec<Bytes> {
    let block = BLOCK_BYTES as usize;
    let is_aligned = items
        .split_last()
        .is_some_and(|(last, others)| last.len() <= block && others.iter().all(|item| item.len() == block));
    if is_aligned {
        return items;
    }
    items.concat().chunks(block).map(Bytes::copy_from_slice).collect()
}

/// A cache of chunks with frequency-based admission.
#[derive(Debug, Clone)]
pub(crate) struct ChunkMemory {
    chunks: Cache<ChunkKey, Arc<Chunk>>,
    capacity: u64,
}

impl ChunkMemory {
    pub(crate) fn new(capacity: u64) -> Self {
        let chunks = Cache::builder().max_capacity(capacity).weigher(|_, chunk: &Arc<Chunk>| weight(chunk.len)).build();
        Self { chunks, capacity }
    }

    /// Returns the chunk if it is cached. Even a miss counts as an access in the statistics by which the cache decides
    /// which chunks to keep.
    pub(crate) async fn get(&self, key: &ChunkKey) -> Option<Arc<Chunk>> {
        self.chunks.get(key).await
    }

    /// Whether the chunk is cached. Unlike `get`, this does not make the chunk count as more popular.
    pub(crate) fn contains(&self, key: &ChunkKey) -> bool {
        self.chunks.contains_key(key)
    }

    /// Returns the chunk, or loads it once for all concurrent callers. An error is returned to all of them, and is not
    /// cached.
    ///
    /// Pending evictions are applied before this returns. So [`ChunkMemory::contains`] then shows whether the cache has
    /// kept the chunk.
    pub(crate) async fn get_or_load(
        &self,
        key: ChunkKey,
        load: BoxFuture<'_, Result<Arc<Chunk>>>,
    ) -> Result<Arc<Chunk>> {
        let chunk = self.chunks.try_get_with(key, load).await.map_err(|error| (*error).clone());
        self.chunks.run_pending_tasks().await;
        chunk
    }

    /// Whether a whole chunk fits without evicting anything.
    pub(crate) fn has_space(&self) -> bool {
        self.chunks.weighted_size() + u64::from(weight(CHUNK_BYTES as usize)) <= self.capacity
    }

    /// Removes the chunks of an object of `size` bytes.
    pub(crate) async fn remove(&self, object: &ObjectKey, size: u64) {
        for index in 0..size.div_ceil(CHUNK_BYTES).max(1) {
            self.chunks.invalidate(&ChunkKey { object: *object, index }).await;
        }
    }

    /// Removes the chunks of an object of unknown size. Scans all entries.
    pub(crate) async fn remove_all_of(&self, object: &ObjectKey) {
        let keys: Vec<_> = self.chunks.iter().filter(|(key, _)| key.object == *object).map(|(key, _)| key).collect();
        for key in keys {
            self.chunks.invalidate(&*key).await;
        }
    }

    /// Memory use in bytes, including the overhead.
    pub(crate) fn used(&self) -> u64 {
        self.chunks.weighted_size()
    }
}

/// A cache of the checksums of objects that are read in parts.
#[derive(Debug, Clone)]
pub(crate) struct ChecksumMemory(Cache<ObjectKey, Arc<Checksums>>);

impl ChecksumMemory {
    pub(crate) fn new(capacity: u64) -> Self {
        // This cache must accept every entry, because uncached checksums are loaded again for every chunk that is read.
        // So it uses LRU, which rejects nothing. It also counts an entry as at most a quarter of the capacity, so that
        // even a huge one fits.
        let most = u32::try_from(capacity / 4).unwrap_or(u32::MAX);
        let cache = Cache::builder().max_capacity(capacity).eviction_policy(EvictionPolicy::lru());
        Self(cache.weigher(move |_, sums: &Arc<Checksums>| weight(sums.weight()).min(most)).build())
    }

    /// Returns the checksums, or loads them once for all concurrent callers.
    pub(crate) async fn get_or_load(
        &self,
        key: &ObjectKey,
        load: impl Future<Output = Result<Arc<Checksums>>>,
    ) -> Result<Arc<Checksums>> {
        let entry = self.0.entry(*key).or_try_insert_with(load).await.map_err(|error| (*error).clone())?;
        if entry.is_fresh() {
            self.0.run_pending_tasks().await;
        }
        Ok(entry.into_value())
    }

    /// Returns the checksums if they are cached and belong to an object of `size` bytes.
    pub(crate) async fn get(&self, key: &ObjectKey, size: u64) -> Option<Arc<Checksums>> {
        self.0.get(key).await.filter(|checksums| checksums.size() == size)
    }

    pub(crate) async fn insert(&self, key: &ObjectKey, checksums: Arc<Checksums>) {
        self.0.insert(*key, checksums).await;
    }

    pub(crate) async fn remove(&self, key: &ObjectKey) {
        self.0.invalidate(key).await;
    }

    /// Memory use in bytes, including the overhead.
    pub(crate) fn used(&self) -> u64 {
        self.0.weighted_size()
    }
}

fn weight(bytes: usize) -> u32 {
    u32::try_from(bytes + ENTRY_OVERHEAD).unwrap_or(u32::MAX)
}
