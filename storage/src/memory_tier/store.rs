//! [`TieredStore`]: an in-memory cache in front of a directory or a bucket.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use opentelemetry::metrics::Meter;
use roadstead_proto::cache::entry::ObjectKey;
use roadstead_proto::limits::CHUNK_BYTES;
use roadstead_proto::time::Timestamp;

use super::loader::{LoadedObject, Loader};
use super::range_reader::RangeReader;
use crate::blob::{BlobStore, BlobStream, ListedObject, ListingScope, ObjectStat, PutBody, SignedUrl, check_range};
use crate::disk_tier::DiskTier;
use crate::error::{Result, StorageError};
use crate::local_files::temp_file::TempFile;
use crate::local_files::verified_files::VerifiedFiles;
use crate::memory_use::caches::{ChunkKey, ChunkMemory};
use crate::memory_use::read_budget::ReadBudget;
use crate::metrics::MemoryMetrics;

/// Caches 4 MiB chunks of objects in memory, in front of a slower store (a directory or a bucket).
///
/// Reads from memory do not use the slower store, so they also work during its outage. A put does not fill the memory,
/// so that content that is pulled only once does not evict popular content.
#[derive(Debug)]
pub struct TieredStore {
    pub(super) loader: Arc<Loader>,
}

/// How much memory reads may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadMemory {
    /// Size of the chunk cache in bytes. Zero disables it.
    pub memory_bytes: u64,
    /// Memory for everything else that reads need, in bytes: loads in progress, chunks that readers hold, and blocks
    /// that consumers hold.
    pub reader_bytes: u64,
}

impl TieredStore {
    /// Puts an in-memory cache in front of the store `slow`, with the optional disk cache `disk` between them. `files`
    /// tracks the local files whose blocks `slow` has verified.
    pub fn new(
        slow: Arc<dyn BlobStore>,
        files: Arc<VerifiedFiles>,
        disk: Option<Arc<DiskTier>>,
        memory: ReadMemory,
        meter: &Meter,
    ) -> Self {
        let files = match &disk {
            Some(disk) => disk.verified_files(),
            None => files,
        };

        // `reader_bytes` is split into four budgets: 1/6 for `loads`, 1/3 for `read_ahead`, and 1/4 for each of the
        // other two. By default, that allows eight concurrent chunk loads on demand, and sixteen for reading ahead.
        let [loads, read_ahead, reader_chunks, unsent_blocks] =
            [6, 3, 4, 4].map(|part| ReadBudget::new(memory.reader_bytes / part));
        let memory = ChunkMemory::new(memory.memory_bytes);
        let metrics = MemoryMetrics::new(meter, &memory, [&loads, &read_ahead, &reader_chunks, &unsent_blocks]);

        Self {
            loader: Arc::new(Loader {
                slow,
                files,
                disk,
                memory,
                loads,
                read_ahead,
                reader_chunks,
                unsent_blocks,
                metrics,
            }),
        }
    }

    pub fn disk_tier(&self) -> Option<&Arc<DiskTier>> {
        self.loader.disk.as_ref()
    }
}

#[deny(clippy::missing_trait_methods, reason = "a default method would bypass the inner store")]
#[async_trait]
impl BlobStore for TieredStore {
    async fn stat(&self, key: &ObjectKey) -> Result<ObjectStat> {
        self.loader.slow.stat(key).await
    }

    async fn get(&self, key: &ObjectKey, size: u64, range: Range<u64>) -> Result<BlobStream> {
        check_range(size, &range)?;
        if range.is_empty() {
            return self.loader.slow.get(key, size, range).await;
        }

        // Only a read from offset 0 counts as a use of the object, so that a pull in several ranges counts once.
        if range.start == 0
            && let Some(disk) = self.disk_tier()
        {
            disk.note_use(key);
        }

        let mut reader = RangeReader::new(Arc::clone(&self.loader), LoadedObject { key: *key, size }, range);
        let first = reader.next().await?;
        let rest = futures::stream::try_unfold(reader, |mut reader| async move {
            Ok(reader.next().await?.map(|item| (item, reader)))
        });
        Ok(futures::stream::iter(first.map(Ok)).chain(rest).boxed())
    }

    async fn get_uncached(&self, key: &ObjectKey, size: u64, range: Range<u64>) -> Result<BlobStream> {
        self.loader.slow.get_uncached(key, size, range).await
    }

    fn reads_from_disk(&self, key: &ObjectKey, at: u64) -> bool {
        let chunk = ChunkKey { object: *key, index: at / CHUNK_BYTES };
        self.disk_tier().is_some_and(|disk| !self.loader.memory.contains(&chunk) && disk.serves(&chunk))
    }

    async fn put(&self, key: &ObjectKey, body: PutBody) -> Result<ObjectStat> {
        self.loader.slow.put(key, body).await
    }

    async fn create_temp_file(&self, key: &ObjectKey) -> Result<Option<TempFile>> {
        self.loader.slow.create_temp_file(key).await
    }

    async fn commit(&self, temp_file: TempFile) -> Result<ObjectStat> {
        self.loader.slow.commit(temp_file).await
    }

    async fn delete(&self, key: &ObjectKey) -> Result<()> {
        // The size is queried first: it gives the number of cached chunks to remove, and is unknown after the delete.
        let size = match self.loader.slow.stat(key).await {
            Ok(stat) => Some(stat.size),
            Err(StorageError::NotFound { .. }) => None,
            Err(error) => return Err(error),
        };

        self.loader.slow.delete(key).await?;
        if let Some(disk) = self.disk_tier() {
            disk.remove(*key);
        }
        match size {
            Some(size) => self.loader.memory.remove(key, size).await,
            None => self.loader.memory.remove_all_of(key).await,
        }
        Ok(())
    }

    fn list(&self, scope: ListingScope) -> BoxStream<'static, Result<ListedObject>> {
        self.loader.slow.list(scope)
    }

    async fn abort_uploads(&self, begun_before: Timestamp) -> Result<u64> {
        self.loader.slow.abort_uploads(begun_before).await
    }

    async fn time(&self) -> Result<Option<Timestamp>> {
        self.loader.slow.time().await
    }

    async fn presign(&self, key: &ObjectKey, ttl: Duration) -> Result<Option<SignedUrl>> {
        self.loader.slow.presign(key, ttl).await
    }

    async fn probe(&self) -> Result<()> {
        self.loader.slow.probe().await
    }
}
