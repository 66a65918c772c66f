//! SHA-1s of cached blobs, for the one field of the contract that shows them.
//!
//! A download does not compute them: that would double its cost for a field that is rarely read. They are computed from
//! the stored bytes when entries are listed, and then cached. A SHA-1 that is not ready in time is null in that answer,
//! and its computation continues.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use roadstead_base::memory::bounded_cache::Cache;
use roadstead_base::single_flight::SingleFlight;
use roadstead_proto::cache::entry::{BlobLocation, CachedEntry};
use roadstead_proto::configuration::registry::RegionId;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::metadata::query::{Consistency, ContentQuery};
use roadstead_proto::metadata::{MetaError, MetaStore};
use roadstead_proto::offload::offload;
use roadstead_storage::blob::BlobStore;
use roadstead_storage::error::StorageError;
use sha1::Digest as _;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};
use tracing::debug;

/// How long a list of entries waits for the SHA-1s of its blobs. Those of small blobs are ready by then, the others in
/// a later answer.
const FILE_SHA1_PATIENCE: Duration = Duration::from_secs(2);
/// Concurrent computations for all callers. Each uses one core, and reads as fast as the store delivers.
const FILE_SHA1S_AT_ONCE: usize = 2;
/// Most MiB of blobs that are hashed or queued: a page of common layers, and half a minute of two cores. Further blobs
/// are hashed when they are listed again.
const FILE_SHA1_BACKLOG_MIB: usize = 16 * 1024;
/// Cached SHA-1s. Each takes about 150 bytes.
const FILE_SHA1S_IN_MEMORY: u64 = 50_000;

pub(crate) type Sha1 = [u8; 20];

const MIB: u64 = 1024 * 1024;
/// Stream items that are hashed in one task outside the async threads: at most 4 MiB.
const ITEMS: usize = 16;

/// Computes and caches SHA-1s.
pub struct FileSha1s {
    source: Arc<Sha1Source>,
    known: Cache<Digest, Sha1>,
    running: SingleFlight<Digest, Option<Sha1>>,
    /// Limits concurrent computations.
    turns: Arc<Semaphore>,
    /// Limits the blobs that are hashed or queued, in MiB.
    backlog: Arc<Semaphore>,
}

struct Sha1Source {
    meta: Arc<dyn MetaStore>,
    store: Arc<dyn BlobStore>,
    region: RegionId,
}

#[derive(Debug, thiserror::Error)]
enum Sha1Error {
    #[error(transparent)]
    Meta(#[from] MetaError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("it is not stored in this region")]
    Elsewhere,
    #[error("the process ends")]
    Ends,
}

impl FileSha1s {
    pub fn new(meta: Arc<dyn MetaStore>, store: Arc<dyn BlobStore>, region: RegionId) -> Self {
        Self {
            source: Arc::new(Sha1Source { meta, store, region }),
            known: Cache::new(FILE_SHA1S_IN_MEMORY),
            running: SingleFlight::default(),
            turns: Arc::new(Semaphore::new(FILE_SHA1S_AT_ONCE)),
            backlog: Arc::new(Semaphore::new(FILE_SHA1_BACKLOG_MIB)),
        }
    }

    /// Returns the SHA-1s that the metadata does not have, as far as they are ready in time.
    pub(crate) async fn of(&self, entries: &[CachedEntry]) -> HashMap<Digest, Sha1> {
        let deadline = Instant::now() + FILE_SHA1_PATIENCE;
        let unknown =
            entries.iter().filter(|entry| entry.content.as_ref().is_some_and(|content| content.sha1.is_none()));
        let asked = unknown.map(|entry| async { Some((entry.digest, self.one(entry).await?)) });
        let mut asked = asked.collect::<FuturesUnordered<_>>();
        let mut found = HashMap::new();
        while let Ok(Some(one)) = timeout_at(deadline, asked.next()).await {
            found.extend(one);
        }
        found
    }

    /// Computes one SHA-1, in a task that continues if the request is cancelled.
    async fn one(&self, entry: &CachedEntry) -> Option<Sha1> {
        if let Some(sha1) = self.known.get(&entry.digest) {
            return Some(sha1);
        }
        let work = || {
            let source = Arc::clone(&self.source);
            let known = self.known.clone();
            let turns = Arc::clone(&self.turns);
            let mib = entry.content.as_ref().map_or(0, |content| content.size) / MIB + 1;
            // A blob larger than the whole queue is hashed when the queue is empty.
            let mib = u32::try_from(mib).unwrap_or(u32::MAX).min(FILE_SHA1_BACKLOG_MIB as u32);
            let place = Arc::clone(&self.backlog).try_acquire_many_owned(mib);
            let entry = entry.clone();
            async move {
                // The queue is full. The next listing tries again.
                let _place = place.ok()?;
                let _turn = turns.acquire().await.ok()?;
                if let Some(sha1) = known.get(&entry.digest) {
                    return Some(sha1);
                }
                match source.read(&entry).await {
                    Ok(sha1) => {
                        known.insert(entry.digest, sha1);
                        Some(sha1)
                    }
                    Err(error) => {
                        debug!(digest = %entry.digest, %error, "there is no SHA-1 of a blob");
                        None
                    }
                }
            }
        };
        self.running.run(entry.digest, work).await.ok()?.0
    }
}

impl Sha1Source {
    async fn read(&self, entry: &CachedEntry) -> Result<Sha1, Sha1Error> {
        let BlobLocation { key, size, .. } = self.locate(entry).await?.ok_or(Sha1Error::Elsewhere)?;
        let mut items = self.store.get(&key, size, 0..size).await?.ready_chunks(ITEMS);
        let mut hasher = sha1::Sha1::new();
        while let Some(items) = items.next().await {
            let items = items.into_iter().collect::<Result<Vec<_>, _>>()?;
            let hashed = offload(move || {
                items.iter().for_each(|item| hasher.update(item));
                hasher
            });
            hasher = hashed.await.map_err(|_| Sha1Error::Ends)?;
        }
        Ok(hasher.finalize().into())
    }

    async fn locate(&self, entry: &CachedEntry) -> Result<Option<BlobLocation>, MetaError> {
        let query = ContentQuery {
            upstreams: vec![entry.entry.upstream],
            repository: entry.entry.repository.clone(),
            digest: entry.digest,
            region: self.region.clone(),
        };
        Ok(self.meta.content(&query, Consistency::Local).await?.location)
    }
}
