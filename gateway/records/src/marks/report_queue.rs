//! Turns the marks of a run and its new counts into commands, and repeats each until the metadata has confirmed it.

use std::collections::VecDeque;

use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::{MetaError, MetaStore};
use roadstead_proto::records::marks::{Marks, RecordMarks};
use roadstead_proto::records::statistics::StatisticsRow;
use roadstead_proto::time::Timestamp;

/// Maximum number of statistics rows in one write to the metadata: about 150 KiB of the raft log.
pub(super) const ROWS_PER_COMMAND: usize = 1000;

pub(super) struct ReportQueue {
    /// The marks of the last report in the queue.
    marks: Marks,
    /// See [`RecordMarks::adopts`].
    adopts: Vec<u64>,
    unconfirmed: VecDeque<RecordMarks>,
}

impl ReportQueue {
    pub(super) fn new(marks: Marks, adopts: Vec<u64>) -> Self {
        Self { marks, adopts, unconfirmed: VecDeque::new() }
    }

    pub(super) fn marks(&self) -> &Marks {
        &self.marks
    }

    /// Adds a report. `rows` count pulls from between the previous mark and `rows_until`.
    pub(super) fn push(&mut self, next: Marks, rows: &[StatisticsRow], rows_until: Timestamp) {
        let partial = Marks { counted: self.marks.counted, partly_counted: Some(rows_until), ..next.clone() };

        let (earlier, last) = rows.split_at(rows.len().saturating_sub(1) / ROWS_PER_COMMAND * ROWS_PER_COMMAND);
        for part in earlier.chunks(ROWS_PER_COMMAND) {
            self.push_command(partial.clone(), part);
        }
        self.push_command(next, last);
    }

    fn push_command(&mut self, marks: Marks, rows: &[StatisticsRow]) {
        self.marks = Marks { sequence: self.marks.sequence + 1, ..marks };
        let command = RecordMarks { marks: self.marks.clone(), adopts: self.adopts.clone(), rows: rows.to_vec() };
        self.unconfirmed.push_back(command);
    }

    /// Cancel safe, because the metadata ignores a command that it has already applied.
    pub(super) async fn send(&mut self, meta: &dyn MetaStore) -> Result<(), MetaError> {
        while let Some(command) = self.unconfirmed.front() {
            meta.propose(Command::RecordMarks(command.clone())).await?;
            self.unconfirmed.pop_front();
        }
        Ok(())
    }
}
