//! A gateway's access to the statistics in the metadata: it adds its counts once a minute, and reads those of all gateways.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use roadstead_base::limits::concurrency::ConcurrencyLimits;
use roadstead_base::memory::hasher::SeededHasher;
use roadstead_base::metrics::AuditMetrics;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::limits;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStore};
use roadstead_proto::records::statistics::{Counts, StatisticsPage, StatisticsQuery, StatisticsRow};
use tokio_util::sync::CancellationToken;

use super::batch_sender::{BatchSender, Buffer};

/// Rows in one command: some 150 KiB of the raft log.
const ROWS_PER_COMMAND: usize = 1000;
/// Rows that are kept while the metadata is unavailable, some 400 bytes each.
const WAITING_MAX: usize = 3 * limits::IMAGE_ROWS_MAX as usize;
/// Concurrent queries. Each may make a node read a million rows.
const QUERIES_MAX: usize = 8;
const QUERIES_OF_A_GROUP_MAX: usize = 4;

/// See the module documentation.
pub struct Statistics {
    sender: Arc<BatchSender<UnsentRows>>,
    meta: Arc<dyn MetaStore>,
    queries: ConcurrencyLimits<GroupId>,
    metrics: AuditMetrics,
}

/// The keys are rows without their counts.
#[derive(Default)]
struct UnsentRows(HashMap<StatisticsRow, Counts, SeededHasher>);

impl Buffer for UnsentRows {
    const CONTENT: &'static str = "statistics";
    const INTERVAL: Duration = Duration::from_secs(60);

    fn take_commands(&mut self) -> Vec<Command> {
        let row = |(labels, counts)| StatisticsRow { counts: Some(counts), ..labels };
        let rows: Vec<_> = std::mem::take(&mut self.0).into_iter().map(row).collect();
        rows.chunks(ROWS_PER_COMMAND).map(|rows| Command::RecordStatistics(rows.to_vec())).collect()
    }
}

impl Statistics {
    pub fn new(meta: Arc<dyn MetaStore>, metrics: AuditMetrics) -> Self {
        let queries = ConcurrencyLimits::new(QUERIES_MAX, QUERIES_OF_A_GROUP_MAX);
        Self { sender: Arc::new(BatchSender::new(Arc::clone(&meta), UnsentRows::default())), meta, queries, metrics }
    }

    /// Adds the counts of a row to those with the same period and labels.
    pub fn add(&self, mut row: StatisticsRow) {
        let Some(counts) = row.counts.take().filter(|counts| !counts.is_zero()) else { return };
        self.sender.with_buffer(|UnsentRows(rows)| {
            if rows.len() < WAITING_MAX || rows.contains_key(&row) {
                rows.entry(row).or_default().add(counts);
            } else {
                self.metrics.dropped("statistics", 1);
            }
        });
    }

    /// Sends the counts of this gateway now, so that a user of a single process sees the pull of a moment ago.
    pub async fn flush(&self) {
        self.sender.flush().await;
    }

    /// Runs a query when the group of the caller has its turn. Without a quorum, one node answers with what it has.
    pub async fn read(&self, caller: GroupId, query: &StatisticsQuery) -> Result<StatisticsPage, MetaError> {
        let slot = self.queries.take(&caller).await;
        let meta = Arc::clone(&self.meta);
        let query = query.clone();
        // In a task, because the node goes on reading if the client disconnects.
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

    /// Sends every minute until `stop`, and once more after it.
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
        let statistics = Statistics::new(meta, AuditMetrics::new(&Telemetry::new().unwrap().meter()));
        let _running = [(); QUERIES_OF_A_GROUP_MAX].map(|()| statistics.queries.try_take(&GroupId(1)));
        let query = StatisticsQuery::total(Series::Totals, Timestamp(0), Timestamp(1));
        for (group, is_answered) in [(1, false), (2, true)] {
            let answer = timeout(Duration::from_secs(1), statistics.read(GroupId(group), &query)).await;
            assert_eq!(answer.is_ok(), is_answered);
        }
    }
}
