//! Finishes the work of a run that was killed, or that stopped during an outage: counts the pulls that it had written to
//! its audit files but not reported, and moves its marks as far as its files reach.

use std::io;
use std::sync::Arc;

use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::configuration::registry::RegionId;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStore, MetaStoreExt as _};
use roadstead_proto::offload::offload;
use roadstead_proto::records::marks::{LogPosition, Marks, MarksQuery, Period};
use tracing::info;

use super::report_queue::{ROWS_PER_COMMAND, ReportQueue};
use crate::audit::run_files::{RunFiles, index_in};
use crate::audit::run_note::RunNote;
use crate::statistics::recount::Recount;

#[derive(Debug, thiserror::Error)]
pub(super) enum ReportError {
    #[error("the metadata is unavailable")]
    Metadata(#[from] MetaError),
    #[error("the audit log spool cannot be read")]
    Spool(#[from] io::Error),
    #[error("the process is shutting down")]
    ShuttingDown(#[from] tokio::task::JoinError),
}

pub(super) struct EarlierRun {
    /// The marks that the run will have once all its files are counted and uploaded.
    pub(super) settled: Marks,
    /// `None` until the stored marks have been read.
    queue: Option<ReportQueue>,
    /// Whether the metadata certainly has a row for the run. It has none if the run never reached a quorum.
    pub(super) is_known: bool,
    is_counted: bool,
}

impl EarlierRun {
    pub(super) fn new(note: &RunNote, region: RegionId) -> Self {
        let new = Marks::new(note.gateway.clone(), region, note.run, note.started_at);
        let settled = Marks {
            ended_at: note.ended_at,
            counted: note.saved,
            uploaded: note.saved,
            is_settled: true,
            reported_at: note.ended_at.unwrap_or(note.saved),
            ..new
        };
        Self { settled, queue: None, is_known: false, is_counted: false }
    }

    /// Does what is possible now, and returns whether the marks are final. Cancel safe.
    ///
    /// The current run must have been recorded first, which stops delayed commands of this one from being applied.
    pub(super) async fn settle(
        &mut self,
        meta: &dyn MetaStore,
        files: &RunFiles,
        snapshot: Arc<Snapshot>,
    ) -> Result<bool, ReportError> {
        let settled = &self.settled;
        let queue = match &mut self.queue {
            Some(queue) => queue,
            none => {
                let marks = stored_marks(meta, settled).await?;
                let queue = none.insert(ReportQueue::new(marks.clone(), Vec::new()));
                queue.push(marks, &[], settled.counted);
                queue
            }
        };

        queue.send(meta).await?;
        self.is_known = true;

        if !self.is_counted {
            count_again(queue, settled, meta, files, snapshot).await?;
            self.is_counted = true;
        }

        if files.waiting().await?.iter().any(|file| index_in(settled.run, file).is_some()) {
            return Ok(false);
        }
        if !queue.marks().is_settled {
            let uploaded = queue.marks().uploaded.max(settled.uploaded);
            queue.push(Marks { uploaded, is_settled: true, ..queue.marks().clone() }, &[], uploaded);
            queue.send(meta).await?;
        }

        files.forget(settled.run).await?;
        Ok(true)
    }
}

/// The marks from which counting continues.
async fn stored_marks(meta: &dyn MetaStore, settled: &Marks) -> Result<Marks, MetaError> {
    let view = meta.query(&MarksQuery, Consistency::Linearizable).await?;
    let stored = view.runs.into_iter().find(|run| run.run == settled.run && run.gateway == settled.gateway);

    let Some(mut marks) = stored else {
        let new = Marks::new(settled.gateway.clone(), settled.region.clone(), settled.run, settled.started_at);
        // If the run had a row, nobody knows any more what it has counted.
        let is_forgotten = settled.started_at < view.history.forgotten_until;
        return Ok(Marks { ended_at: settled.ended_at, position: new.position.filter(|_| !is_forgotten), ..new });
    };

    if let Some(until) = marks.partly_counted.take() {
        marks.add_uncounted(Period::including(marks.counted, until));
    }
    Ok(Marks { ended_at: settled.ended_at, ..marks })
}

/// Counts the lines after the run's position, in reports of about one command each.
async fn count_again(
    queue: &mut ReportQueue,
    settled: &Marks,
    meta: &dyn MetaStore,
    files: &RunFiles,
    snapshot: Arc<Snapshot>,
) -> Result<(), ReportError> {
    let end = settled.ended_at.unwrap_or(settled.counted);
    let mut next = queue.marks().clone();
    let Some(start) = next.position else { return Ok(()) };

    let mut recount = Recount::new(snapshot);
    let uncounted_files = files.of_pulls(settled.run, start).await?;
    let file_count = uncounted_files.len();
    for (index, file) in uncounted_files {
        let content = files.read(&file).await?;
        let offset = if index == start.file { start.offset } else { 0 };
        recount = offload(move || recount.with_file(&content, offset)).await?;

        next.position = Some(LogPosition { file: index + 1, offset: 0 });
        if recount.row_count() >= ROWS_PER_COMMAND {
            let rows = recount.take(&mut next);
            queue.push(next.clone(), &rows, end);
            queue.send(meta).await?;
        }
    }

    let rows = recount.take(&mut next);
    next.counted = next.counted.max(settled.counted);
    queue.push(next, &rows, end);
    queue.send(meta).await?;

    info!(files = file_count, "counted the pulls that the previous process had not reported");
    Ok(())
}
