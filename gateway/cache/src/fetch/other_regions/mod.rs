//! Reads a blob from another region's bucket before any upstream is asked, if the metadata says that the repository may
//! use the blob. The diagram shows the normal path on top, and the fallbacks to the upstream below:
//!
//! ```text
//!   lead ──► copies of the digest, by region ──► the first that opens ──► the download, as if the upstream had sent it
//!                    │                                                       │ breaks off
//!                    └ none, or not in time ─► the upstream ◄────────────────┘ for the rest
//! ```
//!
//! A region that does not answer delays one reader by [`limits::UPSTREAM_STALE_DEADLINE`] and is then skipped for
//! [`limits::BUCKET_RETRY_PAUSE`], so that each region works without the others. A copy is checked by the other
//! region's checksums while it is read, and by the digest of the download at the end.
//!
//! A copy is buffered, hashed and resumed like a download from an upstream. Only its new location is written to the
//! metadata. The record that the repository may use the blob is not updated, because the upstream has not been asked.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;
use roadstead_base::limits::concurrency::ConcurrencyLimits;
use roadstead_base::memory::bounded_cache::Cache;
use roadstead_base::metrics::KeyValue;
use roadstead_proto::cache::entry::{BlobLocation, EntryRef, ObjectKey};
use roadstead_proto::configuration::registry::RegionId;
use roadstead_proto::limits;
use roadstead_storage::blob::{BlobStore, BlobStream};
use roadstead_storage::error::StorageError;
use roadstead_upstream::parallel_ranges::{BlobHost, ByteStream, ParallelRanges, RangeSource};
use tokio::time::Instant;
use tracing::{debug, info, warn};

use crate::metrics::CacheMetrics;

/// If another region's bucket sends nothing for this long in the middle of a blob, the upstream is asked for the rest.
const REGION_SILENCE: Duration = Duration::from_secs(10);

/// The blob stores of the other regions.
pub struct Regions {
    others: BTreeMap<RegionId, Arc<OtherRegion>>,
    /// Objects in other regions that were found missing or damaged. They are not tried again. If a region repairs such
    /// an object, the new copy has a different key.
    unreadable: Cache<ObjectKey, ()>,
    /// Lets one request at a time copy each manifest.
    pub(super) manifest_turns: ConcurrencyLimits<EntryRef>,
    metrics: CacheMetrics,
}

#[derive(Debug)]
struct OtherRegion {
    region: RegionId,
    store: Arc<dyn BlobStore>,
    host: Arc<BlobHost>,
    away_until: Mutex<Option<Instant>>,
}

pub(super) struct RegionCopy {
    pub(super) location: BlobLocation,
    /// The bytes from the requested offset on.
    pub(super) bytes: BoxStream<'static, Result<Bytes, CopyError>>,
    ranges: CopyRanges,
}

impl RegionCopy {
    /// The bytes of the copy from `offset` on, which must be the offset at which it was opened. They are read in
    /// parallel ranges if that is faster.
    pub(super) fn split(self, ranges: Option<&ParallelRanges>, offset: u64) -> ByteStream<CopyError> {
        let Some(ranges) = ranges else { return self.bytes };
        let host = Arc::clone(&self.ranges.other.host);
        ranges.split(self.bytes, offset..self.location.size, &host, Arc::new(self.ranges))
    }
}

struct CopyRanges {
    regions: Arc<Regions>,
    other: Arc<OtherRegion>,
    location: BlobLocation,
}

impl CopyRanges {
    async fn open_until(&self, range: Range<u64>, until: Instant) -> Result<ByteStream<CopyError>, CopyError> {
        let Self { regions, other, location } = self;
        let region = other.region.clone();
        match tokio::time::timeout_at(until, other.store.get(&location.key, location.size, range)).await {
            Ok(Ok(bytes)) => Ok(Arc::clone(regions).with_idle_timeout(Arc::clone(other), *location, bytes)),
            Ok(Err(source)) => Err(CopyError::Store { region, source: Box::new(source) }),
            Err(_) => Err(CopyError::Silent(region)),
        }
    }
}

#[async_trait]
impl RangeSource<CopyError> for CopyRanges {
    async fn open(&self, range: Range<u64>) -> Result<ByteStream<CopyError>, CopyError> {
        self.open_until(range, Instant::now() + REGION_SILENCE).await
    }

    fn allows_parallel(&self) -> bool {
        self.regions.readable(&self.other.region, &self.location, Instant::now()).is_some()
    }
}

/// Why a copy could not be opened or read to its end.
#[derive(Debug, thiserror::Error)]
pub(super) enum CopyError {
    #[error("the copy in region {region}: {source}")]
    Store { region: RegionId, source: Box<StorageError> },
    /// No bytes arrived in time.
    #[error("the copy from region {0} has stalled")]
    Silent(RegionId),
}

impl OtherRegion {
    fn is_unavailable(&self, now: Instant) -> bool {
        self.away_until.lock().is_some_and(|until| now < until)
    }

    fn leave_alone(&self, until: Instant) {
        *self.away_until.lock() = Some(until);
    }
}

fn label(region: &RegionId) -> KeyValue {
    KeyValue::new("source_region", region.to_string())
}

impl Regions {
    /// `stores` holds the blob stores of all regions except this one.
    pub fn new(stores: HashMap<RegionId, Arc<dyn BlobStore>>, metrics: CacheMetrics) -> Self {
        for region in stores.keys() {
            metrics.region_bytes.add(region.to_string(), 0);
            for outcome in ["opened", "lost", "away"] {
                metrics.region_copies.add_with(label(region), outcome, 0);
            }
        }

        let others = stores.into_iter().map(|(region, store)| {
            let other =
                OtherRegion { region: region.clone(), store, host: Arc::default(), away_until: Mutex::default() };
            (region, Arc::new(other))
        });
        let unreadable = Cache::new(limits::TOKENS_IN_MEMORY);
        Self { others: others.collect(), unreadable, manifest_turns: ConcurrencyLimits::new(usize::MAX, 1), metrics }
    }

    pub fn is_empty(&self) -> bool {
        self.others.is_empty()
    }

    /// Whether any of the `copies` in other regions is worth trying: its region is not known to be down, and the copy
    /// is not known to be missing or damaged. Does no I/O.
    pub(super) fn may_have(&self, copies: &[(RegionId, BlobLocation)]) -> bool {
        let now = Instant::now();
        copies.iter().any(|(region, location)| self.readable(region, location, now).is_some())
    }

    fn readable(&self, region: &RegionId, location: &BlobLocation, now: Instant) -> Option<&Arc<OtherRegion>> {
        let other = self.others.get(region)?;
        if other.is_unavailable(now) || self.unreadable.contains_key(&location.key) {
            return None;
        }

        Some(other)
    }

    /// Opens the first readable copy at `offset` and waits for its first bytes. `None` if no copy opens in time. The
    /// caller then asks the upstream.
    pub(super) async fn open(self: &Arc<Self>, copies: &[(RegionId, BlobLocation)], offset: u64) -> Option<RegionCopy> {
        // One deadline for all copies, because the client is waiting for its headers.
        let until = Instant::now() + limits::UPSTREAM_STALE_DEADLINE;
        for (region, location) in copies {
            let Some(other) = self.readable(region, location, Instant::now()) else { continue };
            if offset > location.size {
                continue;
            }

            let ranges = CopyRanges { regions: Arc::clone(self), other: Arc::clone(other), location: *location };
            match ranges.open_until(offset..location.size, until).await {
                Ok(bytes) => {
                    self.metrics.region_copies.add_with(label(region), "opened", 1);
                    return Some(RegionCopy { location: *location, bytes, ranges });
                }
                Err(why) => self.record_failure(other, location, &why),
            }
        }
        None
    }

    /// Reads a small blob or manifest from another region into memory. `None` if that fails or takes longer than
    /// `UPSTREAM_STALE_DEADLINE`.
    pub(super) async fn read(self: &Arc<Self>, copies: &[(RegionId, BlobLocation)]) -> Option<Bytes> {
        let read = async {
            let copy = self.open(copies, 0).await?;
            let pieces: Vec<Bytes> = copy.bytes.try_collect().await.ok()?;
            Some(Bytes::from(pieces.concat()))
        };
        tokio::time::timeout(limits::UPSTREAM_STALE_DEADLINE, read).await.ok().flatten()
    }

    fn record_failure(&self, other: &OtherRegion, location: &BlobLocation, why: &CopyError) {
        let is_missing = matches!(why, CopyError::Store { source, .. } if source.is_miss());
        if is_missing {
            info!(object = %location.key, %why, "the copy in another region no longer exists");
            self.metrics.region_copies.add_with(label(&other.region), "lost", 1);
            self.unreadable.insert(location.key, ());
        } else {
            warn!(region = %other.region, %why, pause = ?limits::BUCKET_RETRY_PAUSE, "another region is unreachable");
            self.metrics.region_copies.add_with(label(&other.region), "away", 1);
            other.leave_alone(Instant::now() + limits::BUCKET_RETRY_PAUSE);
        }
    }

    /// Ends the stream with an error if no bytes arrive in time.
    fn with_idle_timeout(
        self: Arc<Self>,
        other: Arc<OtherRegion>,
        location: BlobLocation,
        bytes: BlobStream,
    ) -> BoxStream<'static, Result<Bytes, CopyError>> {
        let state = Some((self, other, bytes));
        futures::stream::unfold(state, move |state| async move {
            let (regions, other, mut bytes) = state?;
            let why = match tokio::time::timeout(REGION_SILENCE, bytes.next()).await {
                Ok(None) => {
                    debug!(object = %location.key, region = %other.region, "copied from another region");
                    return None;
                }
                Ok(Some(Ok(piece))) => {
                    regions.metrics.region_bytes.add(other.region.to_string(), piece.len() as u64);
                    return Some((Ok(piece), Some((regions, other, bytes))));
                }
                Ok(Some(Err(source))) => CopyError::Store { region: other.region.clone(), source: Box::new(source) },
                Err(_) => CopyError::Silent(other.region.clone()),
            };

            regions.record_failure(&other, &location, &why);
            Some((Err(why), None))
        })
        .boxed()
    }
}

#[cfg(test)]
mod tests;
