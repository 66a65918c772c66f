//! A gateway's access to the statistics in the metadata: it adds its counts once a minute, and reads those of all gateways.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use roadstead_base::memory::hasher::SeededHasher;
use roadstead_base::metrics::AuditMetrics;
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

/// See the module documentation.
pub struct Statistics {
    sender: Arc<BatchSender<UnsentRows>>,
    meta: Arc<dyn MetaStore>,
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
        Self { sender: Arc::new(BatchSender::new(Arc::clone(&meta), UnsentRows::default())), meta, metrics }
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

    /// Runs a query. Without a quorum, one node answers with what it has.
    pub async fn read(&self, query: &StatisticsQuery) -> Result<StatisticsPage, MetaError> {
        match self.meta.statistics(query, Consistency::Linearizable).await {
            Err(MetaError::Unavailable(_) | MetaError::NotLeader { .. }) => {
                self.meta.statistics(query, Consistency::Local).await
            }
            answer => answer,
        }
    }

    /// Sends every minute until `stop`, and once more after it.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        self.sender.run(&stop).await;
    }
}
