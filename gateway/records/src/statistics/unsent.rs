//! The counts that wait for the next report to the metadata, and the requests to make that report early.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use roadstead_base::memory::hasher::SeededHasher;
use roadstead_proto::records::marks::{MARK_EVERY, Period};
use roadstead_proto::records::statistics::{Counts, StatisticsRow};
use roadstead_proto::time::Timestamp;
use tokio::sync::{Notify, oneshot};
use tokio::time::timeout;

use super::batch_sender::FLUSH_TIMEOUT;

/// Rows that are kept while the metadata is unavailable, some 400 bytes each. That is all of a day's images and digests
/// for 2,000 projects with 20 images each.
const WAITING_MAX: usize = 200_000;

/// Sums of counts. Each key is a row whose `counts` are zero.
#[derive(Default)]
pub(crate) struct Sums {
    rows: HashMap<StatisticsRow, Counts, SeededHasher>,
    /// The time of the first pull in `rows`.
    since: Option<Timestamp>,
    dropped: Option<Period>,
}

pub(crate) struct Batch {
    pub(crate) rows: Vec<StatisticsRow>,
    /// When pulls have found no room.
    pub(crate) dropped: Option<Period>,
}

impl Sums {
    /// Returns whether there was room for the row.
    pub(crate) fn add(&mut self, mut row: StatisticsRow) -> bool {
        let counts = std::mem::take(&mut row.counts);
        if counts.is_zero() {
            return true;
        }

        if self.rows.len() >= WAITING_MAX && !self.rows.contains_key(&row) {
            if let Some(last) = counts.last_pulled_at {
                let lost = Period::including(counts.first_pulled_at.unwrap_or(last), last);
                self.dropped = Some(self.dropped.map_or(lost, |earlier| earlier.joined(lost)));
            }
            return false;
        }

        self.since = self.since.or(counts.first_pulled_at);
        self.rows.entry(row).or_default().add(counts);
        true
    }

    pub(crate) fn row_count(&self) -> usize {
        self.rows.len()
    }

    pub(crate) fn take(&mut self) -> Batch {
        let Self { rows, dropped, .. } = std::mem::take(self);
        let mut rows: Vec<_> = rows.into_iter().map(|(labels, counts)| StatisticsRow { counts, ..labels }).collect();
        // A pull must have been counted before it can be withdrawn.
        rows.sort_by_key(|row| row.is_withdrawn);
        Batch { rows, dropped }
    }
}

/// A query that waits for a report. It is told whether the report has succeeded.
type Flush = oneshot::Sender<bool>;

#[derive(Default)]
pub(crate) struct Unsent {
    sums: Mutex<Sums>,
    /// The time of the first pull in the batch that is being sent.
    unconfirmed_since: Mutex<Option<Timestamp>>,
    /// Set while a report is owed even without counts, to the time from which the marks may be behind.
    owed_since: Mutex<Option<Timestamp>>,
    demand: Notify,
    flushes: Mutex<Vec<Flush>>,
    request: Notify,
    has_failed: AtomicBool,
}

impl Unsent {
    /// Returns whether there was room for the row.
    pub(super) fn add(&self, row: StatisticsRow) -> bool {
        self.sums.lock().add(row)
    }

    pub(super) fn since(&self) -> Option<Timestamp> {
        let sums = self.sums.lock();
        [*self.owed_since.lock(), *self.unconfirmed_since.lock(), sums.since].into_iter().flatten().min()
    }

    pub(super) fn demand_report(&self, now: Timestamp) {
        self.owed_since.lock().get_or_insert(now.before(MARK_EVERY));
        self.demand.notify_one();
    }

    pub(crate) async fn demanded(&self) {
        self.demand.notified().await;
    }

    pub(crate) fn meet_demand(&self) {
        *self.owed_since.lock() = None;
    }

    pub(super) fn request_report(&self) {
        self.request.notify_one();
    }

    /// Does not wait during an outage, which would delay every page.
    pub(super) async fn flush(&self) -> bool {
        let (flush, answer) = oneshot::channel();
        let has_failed = self.has_failed.load(Ordering::Relaxed);
        if !has_failed {
            self.flushes.lock().push(flush);
        }

        self.request_report();
        !has_failed && timeout(FLUSH_TIMEOUT, answer).await == Ok(Ok(true))
    }

    pub(crate) async fn requested(&self) {
        self.request.notified().await;
    }

    /// Takes the counts for a report. They count as unsent until [`Self::confirm`].
    pub(crate) fn take(&self) -> Batch {
        let mut sums = self.sums.lock();
        *self.unconfirmed_since.lock() = sums.since;
        sums.take()
    }

    pub(crate) fn confirm(&self) {
        *self.unconfirmed_since.lock() = None;
    }

    /// The queries that a report which begins now will satisfy.
    pub(crate) fn take_flushes(&self) -> Vec<Flush> {
        std::mem::take(&mut *self.flushes.lock())
    }

    pub(crate) fn answer(&self, flushes: Vec<Flush>, has_succeeded: bool) {
        self.has_failed.store(!has_succeeded, Ordering::Relaxed);
        for flush in flushes {
            let _ = flush.send(has_succeeded);
        }
    }
}
