//! A gateway's access to the statistics in the metadata: it collects its own counts for the
//! [reporter](crate::marks::Reporter), and reads those of all gateways.

use std::cmp::Reverse;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_base::limits::concurrency::ConcurrencyLimits;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::day::Day;
use roadstead_proto::limits::STATISTICS_SUMS_MAX;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStore, MetaStoreExt as _};
use roadstead_proto::records::statistics::{Resolution, StatisticsPage, StatisticsQuery, StatisticsRow};
use roadstead_proto::time::Timestamp;
use tokio::time::Instant;

use super::unsent::Unsent;
use crate::metrics::RecordMetrics;

/// Most sums that one query collects from its slices, some 400 bytes each. That is a week in which 2,000 projects pull
/// 20 other images every day.
const SLICED_SUMS_MAX: usize = 600_000;
/// Maximum number of concurrent statistics queries. Each may make a metadata node read a million rows.
const QUERIES_MAX: usize = 8;
const QUERIES_OF_A_GROUP_MAX: usize = 4;
/// How many reports are kept for their next page, and for how long. Each holds the sums of one day.
const UNFINISHED_MAX: usize = 4;
const UNFINISHED_KEPT: Duration = Duration::from_mins(1);

/// Sends this gateway's counts to the statistics in the metadata, and queries the statistics of all gateways.
pub struct Statistics {
    pub(crate) unsent: Unsent,
    meta: Arc<dyn MetaStore>,
    queries: ConcurrencyLimits<GroupId>,
    metrics: RecordMetrics,
    unfinished: Mutex<VecDeque<UnfinishedReport>>,
}

/// The sums of a query about images. They are computed one part at a time, and can only be read forwards.
pub struct Report {
    caller: GroupId,
    unread_parts: VecDeque<StatisticsQuery>,
    /// The sums of the current part that have not been read.
    sums: VecDeque<StatisticsRow>,
    /// How many sums have been read.
    offset: u64,
    is_cut: bool,
}

struct UnfinishedReport {
    /// The query, without its page.
    key: StatisticsQuery,
    report: Report,
    used_at: Instant,
}

impl Report {
    /// Skips to `offset`, and returns the next `limit` sums.
    async fn page(&mut self, statistics: &Statistics, offset: u64, limit: u64) -> Result<StatisticsPage, MetaError> {
        let mut page = StatisticsPage::default();
        loop {
            page.has_next = self.fill(statistics).await?;
            if !page.has_next || page.rows.len() as u64 >= limit {
                return Ok(StatisticsPage { is_cut: self.is_cut, ..page });
            }

            let sum = self.sums.pop_front();
            page.rows.extend(sum.filter(|_| self.offset >= offset));
            self.offset += 1;
        }
    }

    /// Returns the next `limit` sums.
    pub async fn next_page(&mut self, statistics: &Statistics, limit: u64) -> Result<StatisticsPage, MetaError> {
        self.page(statistics, self.offset, limit).await
    }

    /// Computes parts until there is a sum to read. Returns false if there is none left.
    async fn fill(&mut self, statistics: &Statistics) -> Result<bool, MetaError> {
        while self.sums.is_empty() {
            let Some(part) = self.unread_parts.pop_front() else { return Ok(false) };
            let mut sums = Vec::new();
            self.is_cut |= !statistics.read_slices(self.caller, &part, |slice| sums.extend(slice)).await?;
            merge(&mut sums, &part);
            self.sums = sums.into();
        }
        Ok(true)
    }
}

impl Statistics {
    pub fn new(meta: Arc<dyn MetaStore>, metrics: RecordMetrics) -> Self {
        let queries = ConcurrencyLimits::new(QUERIES_MAX, QUERIES_OF_A_GROUP_MAX);
        Self { unsent: Unsent::default(), meta, queries, metrics, unfinished: Mutex::default() }
    }

    /// Adds the counts of a row to those with the same period and labels.
    pub fn add(&self, row: StatisticsRow) {
        if !self.unsent.add(row) {
            self.metrics.audit_dropped.add("statistics", 1);
        }
    }

    /// The time of the oldest pull that the metadata does not have yet.
    pub fn unsent_since(&self) -> Option<Timestamp> {
        self.unsent.since()
    }

    /// Sends the buffered counts in the background without waiting for the minute to pass, even after a failed send.
    pub fn send_soon(&self) {
        self.unsent.request_report();
    }

    /// Like [`Self::send_soon`], but moves the marks past `now` even if there are no counts. Until then,
    /// [`Self::unsent_since`] is set.
    pub fn report_until(&self, now: Timestamp) {
        self.unsent.demand_report(now);
    }

    /// Sends this gateway's buffered counts to the metadata now, so that a report includes the pulls that it has just
    /// served. Returns whether the metadata has all of them.
    pub async fn flush(&self) -> bool {
        self.unsent.flush().await
    }

    /// Runs a statistics query, subject to the concurrency limit of the caller's group (tenant). If the raft group has
    /// no quorum, a single node answers with the data that it has.
    pub async fn read(&self, caller: GroupId, query: &StatisticsQuery) -> Result<StatisticsPage, MetaError> {
        self.unfinished.lock().retain(|kept| kept.used_at.elapsed() < UNFINISHED_KEPT);
        if query.series.has_half_hours() {
            return self.ask_node(caller, query, &mut Consistency::Linearizable).await;
        }

        self.report(caller, query).await?.page(self, query.offset, query.limit).await
    }

    /// Like [`Self::read`], for a client that reads the pages of a query about images in turn. A later page continues
    /// where the one before it has ended, so that all pages together cost as much as one report, and agree with each other.
    pub async fn read_page(&self, caller: GroupId, query: &StatisticsQuery) -> Result<StatisticsPage, MetaError> {
        // These statistics are daily, and a period that ends now has another end in each request.
        let to = Day::of(query.to.before(Duration::from_millis(1))).after(1).start();
        let key = StatisticsQuery { from: Day::of(query.from).start(), to, offset: 0, limit: 0, ..query.clone() };

        let mut report = match self.take_unfinished(caller, &key, query.offset) {
            Some(report) => report,
            None => {
                self.flush().await;
                self.report(caller, query).await?
            }
        };
        let page = report.page(self, query.offset, query.limit).await?;

        if page.has_next {
            let mut unfinished = self.unfinished.lock();
            unfinished.truncate(UNFINISHED_MAX - 1);
            unfinished.push_front(UnfinishedReport { key, report, used_at: Instant::now() });
        }
        Ok(page)
    }

    fn take_unfinished(&self, caller: GroupId, key: &StatisticsQuery, offset: u64) -> Option<Report> {
        let mut unfinished = self.unfinished.lock();
        unfinished.retain(|kept| kept.used_at.elapsed() < UNFINISHED_KEPT);

        let is_continued =
            |kept: &UnfinishedReport| kept.key == *key && kept.report.caller == caller && kept.report.offset == offset;
        let index = unfinished.iter().position(is_continued)?;
        Some(unfinished.remove(index)?.report)
    }

    /// Begins to read all sums of a query about images, whatever its `offset` and `limit`.
    pub async fn report(&self, caller: GroupId, query: &StatisticsQuery) -> Result<Report, MetaError> {
        let unread_parts = self.parts(caller, query).await?.into();
        Ok(Report { caller, unread_parts, sums: VecDeque::new(), offset: 0, is_cut: false })
    }

    /// Splits a query for the images of each day into one query for each day that has pulls, the newest first. Only one
    /// day is then in memory at a time, and the days after the requested page are not read.
    async fn parts(&self, caller: GroupId, query: &StatisticsQuery) -> Result<Vec<StatisticsQuery>, MetaError> {
        if query.resolution != Resolution::Day || !query.by_image {
            return Ok(vec![query.clone()]);
        }

        let totals = StatisticsQuery {
            resolution: query.resolution,
            group: query.group,
            registry: query.registry,
            ..StatisticsQuery::total(query.series, query.from, query.to)
        };
        let mut days = BTreeSet::new();
        self.read_slices(caller, &totals, |slice| days.extend(slice.iter().map(|sum| Day::of(sum.start)))).await?;

        let of_day = |day: Day| StatisticsQuery { from: day.start(), to: day.after(1).start(), ..query.clone() };
        Ok(days.into_iter().rev().map(of_day).collect())
    }

    /// Reads all sums of a query about images, whatever its `offset` and `limit`, and passes them to `consume` slice by
    /// slice. Returns whether they are complete.
    ///
    /// A month of a large company has millions of rows, which no node can sum within the timeout of one call. Sums with
    /// the same labels may come in several slices, unless the query groups by all labels of the stored rows.
    pub async fn read_slices(
        &self,
        caller: GroupId,
        query: &StatisticsQuery,
        mut consume: impl FnMut(Vec<StatisticsRow>),
    ) -> Result<bool, MetaError> {
        let mut query =
            StatisticsQuery { slice: Some(Vec::new()), offset: 0, limit: STATISTICS_SUMS_MAX, ..query.clone() };
        let mut consistency = Consistency::Linearizable;
        let mut is_complete = true;
        let mut sums = 0;

        while query.slice.is_some() {
            if sums >= SLICED_SUMS_MAX {
                return Ok(false);
            }

            let page = self.ask_node(caller, &query, &mut consistency).await?;
            is_complete &= !page.is_cut && !page.has_next;
            sums += page.rows.len();
            query.slice = page.next_slice;
            consume(page.rows);
        }
        Ok(is_complete)
    }

    /// Makes one call to a metadata node. Without a quorum, it lowers `consistency`, so that the remaining calls for the
    /// same query do not wait for a leader again.
    async fn ask_node(
        &self,
        caller: GroupId,
        query: &StatisticsQuery,
        consistency: &mut Consistency,
    ) -> Result<StatisticsPage, MetaError> {
        let slot = self.queries.take(&caller).await;
        let meta = Arc::clone(&self.meta);
        let query = query.clone();
        let wanted = *consistency;

        // The query runs in its own task, so that it counts towards the concurrency limit until the metadata node has
        // answered. The node keeps working on it even if the client disconnects.
        let read = tokio::spawn(async move {
            let _slot = slot;
            match meta.query(&query, wanted).await {
                Err(MetaError::Unavailable(_) | MetaError::NotLeader { .. }) if wanted == Consistency::Linearizable => {
                    (meta.query(&query, Consistency::Local).await, Consistency::Local)
                }
                answer => (answer, wanted),
            }
        });

        let (answer, used) = read.await.map_err(|error| MetaError::Unavailable(error.to_string()))?;
        *consistency = used;
        answer
    }
}

/// Adds up the sums that different slices have for the same period and labels, and orders them as a node does.
fn merge(sums: &mut Vec<StatisticsRow>, query: &StatisticsQuery) {
    fn labels(sum: &StatisticsRow) -> impl Ord {
        (sum.start, sum.group, sum.registry, sum.upstream, &sum.repository, &sum.account, &sum.tag, &sum.rule)
    }

    sums.sort_by(|left, right| labels(left).cmp(&labels(right)));
    sums.dedup_by(|later, first| {
        let is_same = labels(later) == labels(first);
        if is_same {
            first.counts.add(later.counts);
        }
        is_same
    });

    // The sort is stable, so sums of equal rank stay in the order of their labels.
    sums.sort_by_cached_key(|sum| {
        let counts = sum.counts;
        Reverse((sum.start, query.most_pulled_first.then_some((counts.pulls, counts.served_bytes))))
    });
}

#[cfg(test)]
mod tests {
    use roadstead_base::telemetry::Telemetry;
    use roadstead_proto::clock::ManualClock;
    use roadstead_proto::records::statistics::Series;
    use roadstead_proto::time::Timestamp;
    use roadstead_state::memory::InMemoryMeta;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_queries_of_a_group_wait_for_each_other_and_not_for_those_of_other_groups() {
        let meta = Arc::new(InMemoryMeta::new(Arc::new(ManualClock::at(Timestamp(0)))));
        let statistics = Statistics::new(meta, RecordMetrics::new(&Telemetry::new().unwrap().meter()));
        let _running = [(); QUERIES_OF_A_GROUP_MAX].map(|()| statistics.queries.try_take(&GroupId(1)));
        let query = StatisticsQuery::total(Series::Totals, Timestamp(0), Timestamp(1));
        for (group, is_answered) in [(1, false), (2, true)] {
            let answer = timeout(Duration::from_secs(1), statistics.read(GroupId(group), &query)).await;
            assert_eq!(answer.is_ok(), is_answered);
        }
    }
}
