//! Loads data into memory: one chunk for all concurrent readers, or one block for a single reader.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use roadstead_proto::cache::entry::ObjectKey;
use roadstead_proto::limits::CHUNK_BYTES;

use crate::blob::{BlobStore, BlobStream};
use crate::checksums::BLOCK_BYTES;
use crate::disk_tier::DiskTier;
use crate::error::{Result, StorageError};
use crate::local_files::verified_files::VerifiedFiles;
use crate::memory_use::caches::{Chunk, ChunkKey, ChunkMemory, into_blocks};
use crate::memory_use::read_budget::{ReadBudget, ReadBudgetShare};
use crate::metrics::{Lookup, MemoryMetrics};
use crate::read_ahead::{RangeRead, RangeSource};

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

    pub(super) fn block(&self, at: u64) -> Range<u64> {
        let start = at - at % BLOCK_BYTES;
        start..(start + BLOCK_BYTES).min(self.size)
    }
}

/// State shared by all reads.
#[derive(Debug)]
pub(super) struct Loader {
    pub(super) slow: Arc<dyn BlobStore>,
    pub(super) files: Arc<VerifiedFiles>,
    pub(super) disk: Option<Arc<DiskTier>>,
    pub(super) memory: ChunkMemory,
    pub(super) loads: ReadBudget,
    pub(super) read_ahead: ReadBudget,
    pub(super) reader_chunks: ReadBudget,
    pub(super) unsent_blocks: ReadBudget,
    pub(super) metrics: MemoryMetrics,
}

impl Loader {
    /// Loads a whole chunk, once for all concurrent readers. Run this in its own task. Otherwise a stalled client would
    /// stop polling the load, and block the other readers.
    ///
    /// The load uses the memory in `held` if the reader has reserved any, and otherwise waits for the shared budget
    /// `loads`. It sets `begun` once it has the memory.
    pub(super) async fn load_chunk(
        self: Arc<Self>,
        blob: LoadedObject,
        index: u64,
        held: Option<ReadBudgetShare>,
        begun: Arc<AtomicBool>,
    ) -> Result<(Arc<Chunk>, Option<ReadBudgetShare>)> {
        let load = async {
            let range = blob.chunk(index);
            let _share = match held {
                Some(_) => None,
                None => Some(self.loads.take(range.end - range.start).await),
            };
            begun.store(true, Ordering::Relaxed);
            self.fetch_chunk(blob, index, &RangeRead::default()).await
        };
        let chunk = self.memory.get_or_load(blob.chunk_key(index), Box::pin(load)).await?;
        Ok((chunk, held))
    }

    /// Loads a whole chunk before its reader needs it, once for all concurrent readers. The caller has reserved the
    /// memory for it.
    pub(super) async fn load_ahead(&self, blob: LoadedObject, index: u64, read: &RangeRead) -> Result<Arc<Chunk>> {
        self.memory.get_or_load(blob.chunk_key(index), Box::pin(self.fetch_chunk(blob, index, read))).await
    }

    async fn fetch_chunk(&self, blob: LoadedObject, index: u64, read: &RangeRead) -> Result<Arc<Chunk>> {
        self.metrics.record_lookup(Lookup::Load);
        let blocks = self.fetch_blocks(blob, blob.chunk(index), read).await?;
        let chunk = Arc::new(Chunk::new(blocks));
        if let Some(disk) = &self.disk {
            disk.keep_chunk(blob.chunk_key(index), blob.size, &chunk);
        }
        Ok(chunk)
    }

    /// Loads the block that contains byte `at`, for one reader. Like [`Loader::load_chunk`], this must run in its own
    /// task, so that a stalled client cannot suspend the load.
    pub(super) async fn load_block(
        self: Arc<Self>,
        blob: LoadedObject,
        at: u64,
        begun: Arc<AtomicBool>,
    ) -> Result<Bytes> {
        self.metrics.record_lookup(Lookup::Block);
        let range = blob.block(at);

        // A small object (up to 4 MiB) has no stored block checksums, and may have to be read whole to check its
        // digest. So memory is reserved for the whole object, and not just for the block.
        let read = if blob.size <= CHUNK_BYTES { blob.size } else { range.end - range.start };
        let _share = self.loads.take(read).await;
        begun.store(true, Ordering::Relaxed);

        let blocks = self.fetch_blocks(blob, range, &RangeRead::default()).await?;
        Ok(blocks.into_iter().next().unwrap_or_default())
    }

    /// Reads the blocks of `range`, which begins at a block boundary.
    async fn fetch_blocks(&self, blob: LoadedObject, range: Range<u64>, read: &RangeRead) -> Result<Vec<Bytes>> {
        let from_store = async {
            let mut rest = range.clone();
            let mut items = Vec::new();
            read.run(&StoredObject(&*self.slow, blob), &mut rest, &mut |item| items.push(item)).await?;
            if !rest.is_empty() {
                return Err(StorageError::wrong_size(&blob.key, rest.end, rest.start));
            }
            Ok(into_blocks(items))
        };

        match &self.disk {
            Some(disk) => disk.read_or(blob.key, blob.size, range.clone(), from_store).await,
            None => from_store.await,
        }
    }
}

struct StoredObject<'a>(&'a dyn BlobStore, LoadedObject);

#[async_trait]
impl RangeSource<StorageError> for StoredObject<'_> {
    async fn open(&self, range: Range<u64>) -> Result<BlobStream> {
        let Self(store, object) = self;
        store.get(&object.key, object.size, range).await
    }
}
