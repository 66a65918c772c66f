//! Loads data into memory: one chunk for all concurrent readers, or one block for a single reader.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::{Buf as _, Bytes};
use futures::TryStreamExt as _;
use roadstead_proto::cache::entry::ObjectKey;
use roadstead_proto::limits::CHUNK_BYTES;

use crate::blob::{BlobStore, BlobStream};
use crate::checksums::BLOCK_BYTES;
use crate::error::{Damage, StorageError};
use crate::memory_caches::{Chunk, ChunkKey, ChunkMemory};
use crate::metrics::{Lookup, MemoryMetrics};
use crate::read_budget::ReadBudget;

/// The object that a reader reads.
#[derive(Debug, Clone, Copy)]
pub(super) struct LoadedObject {
    pub(super) key: ObjectKey,
    pub(super) size: u64,
}

impl LoadedObject {
    pub(super) fn chunk_key(&self, index: u64) -> ChunkKey {
        ChunkKey { object: self.key, index }
    }

    pub(super) fn chunk(&self, index: u64) -> Range<u64> {
        index * CHUNK_BYTES..((index + 1) * CHUNK_BYTES).min(self.size)
    }

    fn block(&self, at: u64) -> Range<u64> {
        let start = at - at % BLOCK_BYTES;
        start..(start + BLOCK_BYTES).min(self.size)
    }
}

/// State shared by all reads.
#[derive(Debug)]
pub(super) struct Loader {
    pub(super) slow: Arc<dyn BlobStore>,
    pub(super) memory: ChunkMemory,
    pub(super) loads: ReadBudget,
    pub(super) reader_chunks: ReadBudget,
    pub(super) unsent_blocks: ReadBudget,
    pub(super) metrics: MemoryMetrics,
}

impl Loader {
    /// Loads a whole chunk, once for all concurrent readers.
    ///
    /// Must be spawned: the first reader loads for all, so the load must not depend on being polled by that reader's
    /// client. `begun` is set once it has the memory.
    pub(super) async fn load_chunk(
        self: Arc<Self>,
        blob: LoadedObject,
        index: u64,
        begun: Arc<AtomicBool>,
    ) -> Result<Arc<Chunk>, StorageError> {
        let load = async {
            self.metrics.record_lookup(Lookup::Load);
            let range = blob.chunk(index);
            let _share = self.loads.take(range.end - range.start).await;
            begun.store(true, Ordering::Relaxed);
            let blocks = self.fetch(blob, range).await?;
            Ok(Arc::new(Chunk::new(blocks)))
        };
        let chunk = self.memory.get_or_load(blob.chunk_key(index), load).await;
        self.memory.apply_insertions().await;
        chunk
    }

    /// Loads the block that contains byte `at`, for one reader. Must be spawned, like [`Loader::load_chunk`].
    pub(super) async fn load_block(
        self: Arc<Self>,
        blob: LoadedObject,
        at: u64,
        begun: Arc<AtomicBool>,
    ) -> Result<Bytes, StorageError> {
        self.metrics.record_lookup(Lookup::Block);
        let range = blob.block(at);
        // A small object may have to be read whole to verify it.
        let read = if blob.size <= CHUNK_BYTES { blob.size } else { range.end - range.start };
        let _share = self.loads.take(read).await;
        begun.store(true, Ordering::Relaxed);
        Ok(self.fetch(blob, range).await?.into_iter().next().unwrap_or_default())
    }

    /// Reads the blocks of `range`, which begins at a block boundary.
    async fn fetch(&self, blob: LoadedObject, range: Range<u64>) -> Result<Vec<Bytes>, StorageError> {
        let expected = range.end - range.start;
        let stream = self.slow.get(&blob.key, blob.size, range).await?;
        split_into_blocks(stream, expected)
            .await?
            .map_err(|actual| StorageError::corrupt(&blob.key, Damage::Size { expected, actual }))
    }
}

/// Splits a stream of `expected` bytes into blocks. The outer error is the stream's. The inner error is the actual
/// number of bytes, if it differs.
async fn split_into_blocks(mut stream: BlobStream, expected: u64) -> Result<Result<Vec<Bytes>, u64>, StorageError> {
    let mut blocks = Vec::with_capacity(expected.div_ceil(BLOCK_BYTES) as usize);
    let mut partial = Vec::new();
    let mut received = 0;
    while let Some(mut item) = stream.try_next().await? {
        received += item.len() as u64;
        if received > expected {
            return Ok(Err(received));
        }
        while !item.is_empty() {
            let is_whole = item.len() as u64 == BLOCK_BYTES || received == expected;
            // The object tier returns whole blocks with their own allocations, which are used without a copy.
            if partial.is_empty() && is_whole && item.len() as u64 <= BLOCK_BYTES {
                blocks.push(std::mem::take(&mut item));
                continue;
            }
            let take = item.len().min(BLOCK_BYTES as usize - partial.len());
            partial.extend_from_slice(&item[..take]);
            item.advance(take);
            if partial.len() as u64 == BLOCK_BYTES {
                blocks.push(std::mem::take(&mut partial).into());
            }
        }
    }
    if !partial.is_empty() {
        blocks.push(partial.into());
    }
    Ok(if received == expected { Ok(blocks) } else { Err(received) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::StreamExt as _;
    use proptest::prelude::*;

    fn stream(body: &Bytes, cuts: &[usize]) -> BlobStream {
        let mut cuts: Vec<_> = cuts.iter().map(|cut| cut % (body.len() + 1)).chain([0, body.len()]).collect();
        cuts.sort_unstable();
        let items: Vec<_> = cuts.windows(2).map(|ends| Ok(body.slice(ends[0]..ends[1]))).collect();
        futures::stream::iter(items).boxed()
    }

    proptest! {
        // These cases are slow, so only a quarter of the configured number runs.
    #![proptest_config(ProptestConfig::with_cases(ProptestConfig::default().cases.div_ceil(4)))]

        /// Checks that a chunk consists of whole blocks, whatever the items of the stream are.
        #[test]
        fn a_stream_of_any_items_is_split_into_blocks(
            len in 0..3 * BLOCK_BYTES as usize,
            cuts: Vec<usize>,
            other_len in 0..3 * BLOCK_BYTES,
        ) {
            let body: Bytes = (0..len).map(|at| (at / 251) as u8).collect::<Vec<_>>().into();
            let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
            let whole = runtime.block_on(split_into_blocks(stream(&body, &cuts), len as u64)).unwrap().unwrap();
            let blocks: Vec<_> = body.chunks(BLOCK_BYTES as usize).collect();
            prop_assert!(whole == blocks);
            let other = runtime.block_on(split_into_blocks(stream(&body, &cuts), other_len)).unwrap();
            prop_assert_eq!(other.is_ok(), other_len == len as u64);
        }
    }
}
