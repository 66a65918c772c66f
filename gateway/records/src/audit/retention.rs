//! Deletes the oldest days of the audit log with their indexes: those past the retention time, and further ones if the log
//! is too large.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::{StreamExt as _, TryStreamExt as _};
use roadstead_base::reference_clock::ReferenceClock;
use roadstead_proto::day::Day;
use roadstead_proto::limits;
use roadstead_storage::error::StorageError;
use roadstead_storage::object::{Segment, Segments, StoredIndex};
use tracing::warn;

use super::queue::AuditLog;
use super::record::ChangeRecord;
use super::space_limit::{AuditSpace, stored_size};
use super::spool::first_record_at;

/// How many days the audit log is kept: as long as the statistics.
pub(super) const AUDIT_KEPT_DAYS: u32 = limits::STATISTICS_KEPT_DAYS;

/// Concurrent deletions. A bucket takes some 50 ms for each.
const DELETIONS: usize = 16;

/// Keeps the audit log of a region within its limits of age and size. Only one gateway of the region should use it at a
/// time.
#[derive(Clone)]
pub struct AuditRetention {
    pub segments: Segments,
    pub space: Arc<AuditSpace>,
    pub log: Arc<AuditLog>,
    pub clock: Arc<ReferenceClock>,
}

/// Caches the stored size of each day of the audit log, so that only today and yesterday have to be listed again.
#[derive(Debug, Default)]
pub struct StoredDays(BTreeMap<Day, u64>);

fn size(segments: &[Segment]) -> u64 {
    segments.iter().map(|segment| stored_size(segment.size)).sum()
}

fn index_size(index: &StoredIndex) -> u64 {
    index.sizes.values().copied().map(stored_size).sum()
}

/// The oldest of `segments`, as many as have to be deleted to bring `stored` bytes down to `limit`.
fn oldest_excess(mut segments: Vec<Segment>, mut stored: u64, limit: u64) -> Vec<Segment> {
    segments.sort_unstable_by_key(|segment| first_record_at(&segment.name));

    let mut excess = Vec::new();
    for segment in segments {
        if stored <= limit {
            break;
        }
        stored = stored.saturating_sub(stored_size(segment.size));
        excess.push(segment);
    }
    excess
}

impl AuditRetention {
    /// Deletes the oldest files until the audit log is within its limits. Past days are deleted as a whole, and today's
    /// files one by one.
    ///
    /// # Errors
    /// If the object store is unavailable. The next call resumes the deletion.
    pub async fn apply(&self, days: &mut StoredDays) -> Result<(), StorageError> {
        let today = Day::of(self.clock.now());
        let limit = self.space.limit();
        self.measure(today, days).await?;
        // The limits of the log hold even if its indexes cannot be listed. The indexer deletes what is left of them.
        let indexes = self.segments.indexes().all().await.unwrap_or_default();
        let mut stored = days.0.values().sum::<u64>() + indexes.iter().map(index_size).sum::<u64>();

        let oldest = Day::of(self.clock.confirmed().unwrap_or_default()).before(AUDIT_KEPT_DAYS);
        // Records dated in the future, by a clock that was ahead, would outlast all others. So if space is short, they
        // are deleted right after the expired days.
        let is_future = |day: Day| self.clock.confirmed().is_some() && day > today.after(1);
        let mut in_order: Vec<_> = days.0.iter_mut().collect();
        in_order.sort_by_cached_key(|(day, _)| (**day >= oldest, !is_future(**day)));

        for (&day, bytes) in in_order {
            let is_expired = day < oldest;
            if !is_expired && stored <= limit {
                break;
            }
            // A day without bytes needs no deletion. Its empty folder may still be listed after its files were deleted.
            if *bytes == 0 {
                continue;
            }

            let mut segments = self.segments.of_day(day).await?;
            if day >= today {
                segments = oldest_excess(segments, stored, limit);
            }

            let deleted = size(&segments);
            self.delete(segments).await?;
            *bytes = bytes.saturating_sub(deleted);
            stored = stored.saturating_sub(deleted);
            for index in indexes.iter().filter(|index| index.name.span.day() == day) {
                // The indexer tries again, and warns if that fails too.
                let _ = self.segments.indexes().discard(index.name).await;
                stored = stored.saturating_sub(index_size(index));
            }
            if !is_expired {
                self.record_deletion(day, limit).await;
            }
        }

        self.space.set_stored(stored);
        Ok(())
    }

    async fn measure(&self, today: Day, days: &mut StoredDays) -> Result<(), StorageError> {
        let stored = self.segments.days().await?;
        days.0.retain(|day, _| stored.contains(day));
        for day in stored {
            // Yesterday is measured again too, because gateways may still upload its last files.
            if day >= today.before(1) || !days.0.contains_key(&day) {
                let segments = self.segments.of_day(day).await?;
                days.0.insert(day, size(&segments));
            }
        }
        Ok(())
    }

    async fn delete(&self, segments: Vec<Segment>) -> Result<(), StorageError> {
        let deletions = futures::stream::iter(segments).map(async |segment| self.segments.delete(&segment.name).await);
        deletions.buffer_unordered(DELETIONS).try_collect().await
    }

    /// Records the deletion in the audit log itself, where a query through any gateway finds it.
    async fn record_deletion(&self, day: Day, limit: u64) {
        warn!(%day, limit, "the audit log has reached its share of the storage space: its oldest records were deleted");
        let outcome = format!("ok: the log takes more than {limit} bytes");
        let record = ChangeRecord::by_system(self.clock.now(), "audit_log.delete_day", outcome);
        self.log.change(record.about("audit_log", None, Some(day.to_string()))).await;
    }
}
