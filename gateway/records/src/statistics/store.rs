//! A gateway's access to the statistics in the metadata: it adds its counts once a minute, and reads those of all
//! gateways.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use roadstead_base::limits::concurrency::ConcurrencyLimits;
use roadstead_base::memory::hasher::SeededHasher;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::limits;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStore};
use roadstead_proto::records::statistics::{Counts, Series, StatisticsPage, StatisticsQuery, StatisticsRow};
use roadstead_proto::time::Timestamp;
use tokio_util::sync::CancellationToken;

use super::batch_sender::{BatchSender, Buffer};
use crate::metrics::RecordMetrics;

/// Maximum number of statistics rows in one write to the metadata: about 150 KiB of the raft log.
const ROWS_PER_COMMAND: usize = 1000;
/// Rows that are kept while the metadata is unavailable, some 400 bytes each.
const WAITING_MAX: usize = 3 * limits::IMAGE_ROWS_MAX as usize;
/// Maximum number of concurrent statistics queries. Each may make a metadata node read a million rows.
const QUERIES_MAX: usize = 8;
const QUERIES_OF_A_GROUP_MAX: usize = 4;

/// Sends this gateway's counts to the statistics in the metadata, and queries the statistics of all gateways.
pub struct Statistics {
    sender: Arc<BatchSender<UnsentRows>>,
    meta: Arc<dyn MetaStore>,
    queries: ConcurrencyLimits<GroupId>,
    metrics: RecordMetrics,
}

/// The counts that have not been sent yet. Each key is a row whose `counts` field is empty.
#[derive(Default)]
struct UnsentRows {
    rows: HashMap<StatisticsRow, Counts, SeededHasher>,
    /// The time of the first pull in `rows`, and of that in the last batch.
    since: Option<Timestamp>,
    batch_since: Option<Timestamp>,
}

impl Buffer for UnsentRows {
    const CONTENT: &'static str = "statistics";
    const INTERVAL: Duration = Duration::from_mins(1);

    fn take_commands(&mut self) -> Vec<Command> {
        let row = |(labels, counts)| StatisticsRow { counts: Some(counts), ..labels };
        self.batch_since = self.since.take();
        let rows: Vec<_> = std::mem::take(&mut self.rows).into_iter().map(row).collect();
        rows.chunks(ROWS_PER_COMMAND).map(|rows| Command::RecordStatistics(rows.to_vec())).collect()
    }
}

impl Statistics {
    pub fn new(meta: Arc<dyn MetaStore>, metrics: RecordMetrics) -> Self {
        let queries = ConcurrencyLimits::new(QUERIES_MAX, QUERIES_OF_A_GROUP_MAX);
        Self { sender: Arc::new(BatchSender::new(Arc::clone(&meta), UnsentRows::default())), meta, queries, metrics }
    }

    /// Adds the counts of a row to those with the same period and labels.
    pub fn add(&self, mut row: StatisticsRow) {
        let Some(counts) = row.counts.take().filter(|counts| !counts.is_zero()) else { return };
        self.sender.with_buffer(|UnsentRows { rows, since, .. }| {
            if rows.len() >= WAITING_MAX && !rows.contains_key(&row) {
                self.metrics.audit_dropped.add("statistics", 1);
                if row.series() != Series::Digests {
                    return;
                }
                row = StatisticsRow { series: row.series, registry: row.registry, ..StatisticsRow::default() };
            }

            if since.is_none() && counts.first_pulled_at > 0 {
                *since = Some(Timestamp(counts.first_pulled_at));
            }
            rows.entry(row).or_default().add(counts);
        });
    }

    /// The time of the oldest pull that the metadata does not have yet.
    pub fn unsent_since(&self) -> Option<Timestamp> {
        self.sender.with_buffer(|unsent| match unsent.batch_since {
            Some(since) if self.sender.has_unconfirmed() => Some(since),
            _ => unsent.since,
        })
    }

    /// Sends the buffered counts in the background without waiting for the minute to pass, even after a failed send.
    pub fn send_soon(&self) {
        self.sender.send_soon();
    }

    /// Sends this gateway's buffered counts to the metadata now, so that a report includes the pulls that it has just
    /// served.
    pub async fn flush(&self) {
        self.sender.flush().await;
    }

    /// Runs a statistics query, subject to the concurrency limit of the caller's group (tenant). If the raft group has
    /// no quorum, a single node answers with the data that it has.
    pub async fn read(&self, caller: GroupId, query: &StatisticsQuery) -> Result<StatisticsPage, MetaError> {
        let slot = self.queries.take(&caller).await;
        let meta = Arc::clone(&self.meta);
        let query = query.clone();

        // The query runs in its own task, so that it counts towards the concurrency limit until the metadata node has
        // answered. The node keeps working on it even if the client disconnects.
        let read = tokio::spawn(async move {
            let _slot = slot;
            match meta.statistics(&query, Consistency::Linearizable).await {
                Err(MetaError::Unavailable(_) | MetaError::NotLeader { .. }) => {
                    meta.statistics(&query, Consistency::Local).await
                }
                answer => answer,
            }
        });
        read.await.map_err(|error| MetaError::Unavailable(error.to_string()))?
    }

    /// Sends the buffered counts to the metadata every minute until `stop` is cancelled, and then one last time.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        self.sender.run(&stop).await;
    }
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
