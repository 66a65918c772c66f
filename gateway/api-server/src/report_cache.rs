//! Caches the list of images, the statuses of tags and the adoption report, because they read many rows of the
//! metadata. A large report is computed again in the background, while callers get the previous one.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use roadstead_base::limits::concurrency::ConcurrencyLimits;
use roadstead_base::memory::bounded_cache::Cache;
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::epoch::Epoch;
use tokio::time::Instant;
use tracing::debug;

use crate::error::ApiError;

/// Maximum number of rows in all results of one cache. A row takes some 100 bytes.
const KEPT_ROWS_MAX: u64 = 1_000_000;
/// A report that reads at most this many rows is cheap to compute. When its cached result expires, a request waits for
/// a new result instead of getting the expired one.
const CHEAP_ROWS_MAX: usize = 500;
/// A report that took less than this to compute is quick enough for a request to wait for. If it has expired and the
/// stored images have changed, the request gets a new report instead of the outdated one.
const SHORT_COUNT: Duration = Duration::from_millis(200);
/// A result older than this is never returned, because it would mislead. The request waits for a new one.
const EXPIRED_AGE_MAX: Duration = Duration::from_mins(15);
/// Polled reports are computed for at most one part in this many of the time, all keys together.
const POLL_COST_RATIO: u32 = 100;
/// A polled report is computed again at this age, whatever that costs. It is less than [`EXPIRED_AGE_MAX`], so that a
/// caller who keeps polling never has to wait.
const POLLED_AGE_MAX: Duration = Duration::from_mins(10);

/// A computed report, with the number of rows that were read for it.
pub(super) struct ComputedReport<T> {
    pub(super) result: Arc<T>,
    pub(super) rows_read: usize,
    /// The number of rows in the result, which is its weight in the cache.
    pub(super) rows: usize,
    /// Whether the result lacks data that is still being fetched. Such a result is not cached.
    pub(super) is_provisional: bool,
}

/// Counters that describe the state from which a report was computed. They show whether a cached report is out of date.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct CountSource {
    /// A counter that grows when the configuration changes: the number of changes made through this gateway, or the
    /// revision of its snapshot.
    pub(super) changes: u64,
    /// For each upstream: its ID, the version of its cache (which a purge changes), and its number of cache entries.
    /// Empty if the report does not depend on the cache's content.
    pub(super) entries: Vec<(UpstreamId, Epoch, u64)>,
}

impl CountSource {
    fn has_lost_entries_since(&self, earlier: &Self) -> bool {
        let current: HashMap<_, _> = self.entries.iter().map(|(id, epoch, count)| (*id, (*epoch, *count))).collect();
        earlier.entries.iter().any(|(id, old_epoch, old_count)| {
            current.get(id).is_none_or(|(epoch, count)| epoch != old_epoch || count < old_count)
        })
    }
}

struct KeptCount<T> {
    count: ComputedReport<T>,
    source: CountSource,
    counted_at: Instant,
    took: Duration,
    is_recounted: AtomicBool,
}

impl<T> KeptCount<T> {
    /// Whether this expired result may still be returned while a new one is computed in the background.
    fn may_stand_in(&self, source: &CountSource) -> bool {
        let is_quick = self.count.rows_read <= CHEAP_ROWS_MAX
            || (self.took < SHORT_COUNT && self.source.entries != source.entries);
        !is_quick && self.counted_at.elapsed() < EXPIRED_AGE_MAX && !source.has_lost_entries_since(&self.source)
    }
}

impl<T: Send + Sync + 'static> KeptCount<T> {
    /// Returns this result, and runs `recount` in the background until `end`, unless a recount is already running.
    fn stand_in(
        self: Arc<Self>,
        recount: impl Future<Output = Result<Arc<T>, ApiError>> + Send + 'static,
        end: impl Future<Output = ()> + Send + 'static,
    ) -> Arc<T> {
        let result = Arc::clone(&self.count.result);
        if !self.is_recounted.swap(true, Ordering::Relaxed) {
            tokio::spawn(async move {
                tokio::select! {
                    () = end => {}
                    counted = recount => if let Err(error) = counted {
                        debug!(?error, "a background report failed; the next request retries it");
                    }
                }
                self.is_recounted.store(false, Ordering::Relaxed);
            });
        }
        result
    }
}

/// Caches the last computed report for each key. Clones share the cache.
pub struct ReportCache<K, T> {
    kept: Cache<K, Arc<KeptCount<T>>>,
    slots: ConcurrencyLimits<GroupId>,
    cheap_lifetime: Duration,
}

impl<K, T> Clone for ReportCache<K, T> {
    fn clone(&self) -> Self {
        Self { kept: self.kept.clone(), slots: self.slots.clone(), cheap_lifetime: self.cheap_lifetime }
    }
}

impl<K: Hash + Eq + Send + Sync + 'static, T: Send + Sync + 'static> ReportCache<K, T> {
    /// Creates an empty cache of reports. `slots` limits how many reports are computed at once. `cheap_lifetime` is the
    /// longest time for which a report is cached if it read only a few rows.
    pub fn new(slots: ConcurrencyLimits<GroupId>, cheap_lifetime: Duration) -> Self {
        let weigh = |_: &K, kept: &Arc<KeptCount<T>>| u32::try_from(1 + kept.count.rows).unwrap_or(u32::MAX);
        Self { kept: Cache::weighed(KEPT_ROWS_MAX, weigh), slots, cheap_lifetime }
    }

    /// Returns the cached report, or computes it by calling `count`. The computation counts against the concurrency
    /// limit of `group`.
    ///
    /// An expired report may be returned at once, while a new one is computed in the background. That background task
    /// is cancelled when `end` completes.
    pub(super) async fn get<F>(
        &self,
        key: K,
        source: CountSource,
        group: GroupId,
        count: impl FnOnce() -> F,
        end: impl Future<Output = ()> + Send + 'static,
    ) -> Result<Arc<T>, ApiError>
    where
        F: Future<Output = Result<ComputedReport<T>, ApiError>> + Send + 'static,
    {
        match self.kept_for(&key, &source) {
            Some(kept) if self.is_current(&kept, &source) => Ok(Arc::clone(&kept.count.result)),
            Some(kept) if kept.may_stand_in(&source) => {
                Ok(kept.stand_in(self.clone().count(key, source, group, count()), end))
            }
            _ => self.clone().count(key, source, group, count()).await,
        }
    }

    /// Like [`Self::get`], for callers that repeat their request for as long as a page is open. `key_count` is how many
    /// keys may be polled; they share the time that [`POLL_COST_RATIO`] allows.
    ///
    /// The result may predate a configuration change. Otherwise frequent changes, such as new tokens, would make every
    /// poll compute the report.
    pub(super) async fn poll<F>(
        &self,
        key: K,
        key_count: usize,
        source: CountSource,
        group: GroupId,
        count: impl FnOnce() -> F,
        end: impl Future<Output = ()> + Send + 'static,
    ) -> Result<Arc<T>, ApiError>
    where
        F: Future<Output = Result<ComputedReport<T>, ApiError>> + Send + 'static,
    {
        if let Some(kept) = self.kept.get(&key) {
            let age = kept.counted_at.elapsed();
            if age < polled_lifetime(kept.took, key_count) {
                return Ok(Arc::clone(&kept.count.result));
            }
            if kept.took >= SHORT_COUNT && age < EXPIRED_AGE_MAX {
                return Ok(kept.stand_in(self.clone().count(key, source, group, count()), end));
            }
        }
        self.get(key, source, group, count, end).await
    }

    async fn count(
        self,
        key: K,
        source: CountSource,
        group: GroupId,
        count: impl Future<Output = Result<ComputedReport<T>, ApiError>>,
    ) -> Result<Arc<T>, ApiError> {
        let _slot = self.slots.take(&group).await;
        // Another request may have computed the report while this request waited for the concurrency limit.
        if let Some(kept) = self.kept_for(&key, &source).filter(|kept| self.is_current(kept, &source)) {
            return Ok(Arc::clone(&kept.count.result));
        }

        let start = Instant::now();
        let count = count.await?;
        let result = Arc::clone(&count.result);

        if !count.is_provisional && self.kept.get(&key).is_none_or(|other| other.source.changes <= source.changes) {
            let is_recounted = AtomicBool::new(false);
            let kept = KeptCount { count, source, counted_at: Instant::now(), took: start.elapsed(), is_recounted };
            self.kept.insert(key, Arc::new(kept));
        }
        Ok(result)
    }

    /// Returns the cached report for `key`. `None` if the configuration was changed through this gateway after the
    /// computation of that report began.
    fn kept_for(&self, key: &K, source: &CountSource) -> Option<Arc<KeptCount<T>>> {
        self.kept.get(key).filter(|kept| kept.source.changes == source.changes)
    }

    fn is_current(&self, kept: &KeptCount<T>, source: &CountSource) -> bool {
        let has_same_entries = kept.source.entries == source.entries;
        let age = kept.counted_at.elapsed();
        if kept.count.rows_read <= CHEAP_ROWS_MAX {
            has_same_entries && age < self.cheap_lifetime
        } else {
            age < lifetime(kept.took, has_same_entries)
        }
    }
}

/// How long a result stays current: a multiple of the time that it took to compute, so that a large report is not
/// recomputed continuously.
fn lifetime(took: Duration, has_same_entries: bool) -> Duration {
    if has_same_entries {
        (took * 100).clamp(Duration::from_secs(1), Duration::from_mins(1))
    } else {
        (took * 10).min(Duration::from_secs(5))
    }
}

/// How long a polled result is returned without computing a new one.
fn polled_lifetime(took: Duration, keys: usize) -> Duration {
    let keys = u32::try_from(keys).unwrap_or(u32::MAX);
    took.saturating_mul(POLL_COST_RATIO.saturating_mul(keys)).min(POLLED_AGE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MANY: usize = CHEAP_ROWS_MAX + 1;
    const MINUTE: Duration = Duration::from_secs(60);

    fn counts() -> ReportCache<(), &'static str> {
        ReportCache::new(ConcurrencyLimits::new(4, 2), Duration::ZERO)
    }

    /// What a request gets if a count would have this result.
    async fn get(
        counts: &ReportCache<(), &'static str>,
        changes: u64,
        rows_read: usize,
        result: &'static str,
    ) -> &'static str {
        let source = CountSource { changes, entries: Vec::new() };
        let count = || {
            std::future::ready(Ok(ComputedReport {
                result: Arc::new(result),
                rows_read,
                rows: 1,
                is_provisional: false,
            }))
        };
        *counts.get((), source, GroupId(1), count, std::future::pending()).await.unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn an_expired_result_is_returned_while_one_count_runs_in_the_background() {
        let counts = counts();
        get(&counts, 0, MANY, "old").await;
        tokio::time::advance(MINUTE).await;
        assert_eq!(get(&counts, 0, MANY, "new").await, "old");
        while get(&counts, 0, MANY, "needless").await == "old" {
            tokio::task::yield_now().await;
        }
        assert_eq!(get(&counts, 0, MANY, "needless").await, "new");
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_waits_after_a_change_for_a_cheap_count_and_after_a_long_time() {
        for (changes, rows_read, age) in [(1, MANY, Duration::ZERO), (0, 1, Duration::ZERO), (0, MANY, EXPIRED_AGE_MAX)]
        {
            let counts = counts();
            get(&counts, 0, rows_read, "old").await;
            tokio::time::advance(age).await;
            assert_eq!(get(&counts, changes, rows_read, "new").await, "new", "{changes} {rows_read} {age:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_waits_for_a_short_count_of_new_entries_and_for_any_count_after_a_deletion() {
        for (took, epoch, entries, expected) in
            [(10, 1, 5, "old"), (10, 1, 6, "new"), (900, 1, 6, "old"), (900, 1, 4, "new"), (900, 2, 6, "new")]
        {
            let counts = counts();
            let mut answer = "";
            for (epoch, entries, result) in [(1, 5, "old"), (epoch, entries, "new")] {
                let source = CountSource { changes: 0, entries: vec![(UpstreamId(1), Epoch(epoch), entries)] };
                let count = move || async move {
                    tokio::time::advance(Duration::from_millis(took)).await;
                    Ok(ComputedReport { result: Arc::new(result), rows_read: MANY, rows: 1, is_provisional: false })
                };
                answer = *counts.get((), source, GroupId(1), count, std::future::pending()).await.unwrap();
                tokio::time::advance(MINUTE).await;
            }
            assert_eq!(answer, expected, "{took} {epoch} {entries}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_provisional_result_is_not_kept() {
        let counts = counts();
        let source = CountSource { changes: 0, entries: Vec::new() };
        let count = ComputedReport { result: Arc::new("provisional"), rows_read: MANY, rows: 1, is_provisional: true };
        counts.get((), source, GroupId(1), || std::future::ready(Ok(count)), std::future::pending()).await.unwrap();
        assert_eq!(get(&counts, 0, MANY, "new").await, "new");
    }

    #[tokio::test(start_paused = true)]
    async fn polling_a_slow_report_rarely_computes_it_and_waits_only_once() {
        const TOOK: Duration = Duration::from_secs(3);
        let cache = ReportCache::<(), u64>::new(ConcurrencyLimits::new(4, 2), Duration::ZERO);

        // One poll every 30 seconds for an hour, each after a configuration change.
        let mut results = Vec::new();
        for changes in 0..120 {
            let source = CountSource { changes, entries: Vec::new() };
            let count = move || async move {
                tokio::time::sleep(TOOK).await;
                Ok(ComputedReport { result: Arc::new(changes), rows_read: MANY, rows: 1, is_provisional: false })
            };
            let start = Instant::now();
            results.push(*cache.poll((), 1, source, GroupId(1), count, std::future::pending()).await.unwrap());
            assert_eq!(start.elapsed() >= TOOK, changes == 0, "{changes}");
            tokio::time::sleep(MINUTE / 2).await;
        }

        results.dedup();
        assert!((10..=12).contains(&results.len()), "{results:?}");
    }

    #[test]
    fn polled_keys_share_one_budget() {
        for (took, keys, expected) in [(2, 1, 200), (50, 40, 200_000), (3000, 1, 300_000), (3000, 40, 600_000)] {
            assert_eq!(polled_lifetime(Duration::from_millis(took), keys), Duration::from_millis(expected));
        }
    }

    #[test]
    fn a_result_expires_within_five_seconds_of_new_entries() {
        for (took, has_same_entries, expected) in
            [(2, false, 20), (2, true, 1000), (300, true, 30_000), (9000, false, 5000), (9000, true, 60_000)]
        {
            assert_eq!(lifetime(Duration::from_millis(took), has_same_entries), Duration::from_millis(expected));
        }
    }
}
