//! The raft log storage, through which openraft reads and appends entries.
//!
//! All changes of the file go through the [`writer`](super::log_writer), in order.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{OptionalSend, RaftLogReader};

use super::log_file::LogFile;
use super::log_writer::{LogOperation, LogWriter};
use super::{Entry, LogId, Types, Vote};
use crate::blocking::blocking;
use crate::store::state::StateFile;

/// The maximum size of the log entries in one replication request, in bytes. It is small enough for a follower to write
/// the entries and respond within the heartbeat timeout. A single entry above the limit is still sent.
const READ_BYTES_MAX: usize = 1 << 20;

/// openraft's handle on the log.
pub(crate) struct LogStore {
    file: Arc<LogFile>,
    writer: LogWriter,
    state: Arc<StateFile>,
}

impl LogStore {
    /// Creates the log store. `state` is the file to which log entries are applied. The store syncs that file before it
    /// deletes old entries, so that a crash cannot lose their effects.
    pub(crate) fn new(file: Arc<LogFile>, writer: LogWriter, state: Arc<StateFile>) -> Self {
        Self { file, writer, state }
    }
}

/// Reads raft log entries, to replicate them and to apply them to the state machine.
#[derive(Clone)]
pub(crate) struct LogReader(Arc<LogFile>);

fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let from = match range.start_bound() {
        Bound::Included(index) => *index,
        Bound::Excluded(index) => index.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let to = match range.end_bound() {
        Bound::Included(index) => index.saturating_add(1),
        Bound::Excluded(index) => *index,
        Bound::Unbounded => u64::MAX,
    };
    (from, to)
}

impl RaftLogReader<Types> for LogReader {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<Entry>> {
        let (from, to) = bounds(&range);
        self.0.read(from, to, usize::MAX)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.0.tail().vote)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.0.read(start, end, READ_BYTES_MAX)
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let tail = self.file.tail();
        Ok(LogState { last_purged_log_id: tail.purged, last_log_id: tail.last })
    }

    async fn get_log_reader(&mut self) -> LogReader {
        LogReader(Arc::clone(&self.file))
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.file.tail().vote = Some(*vote);
        self.writer.run(LogOperation::Vote(*vote)).await
    }

    /// Updates the commit index in memory only, because writing it at once would cost an extra fsync for every raft
    /// commit. The log writer saves it with its next write to the file.
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.file.tail().committed = committed;
        self.writer.committed_advanced();
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.file.tail().committed)
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Arc<Entry>> = entries.into_iter().map(Arc::new).collect();
        {
            let mut tail = self.file.tail();
            for entry in &entries {
                tail.pending.insert(entry.log_id.index, Arc::clone(entry));
            }
            if let Some(last) = entries.last() {
                tail.last = Some(last.log_id);
            }
        }

        self.writer.append(entries, flushed)
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let end = last.map_or(0, |last| last.index + 1);
        {
            let mut tail = self.file.tail();
            tail.pending.split_off(&end);
            tail.last = tail.last.min(last).max(tail.purged);
        }

        self.writer.run(LogOperation::TruncateFrom(end)).await
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        // The state file is synced before log entries are deleted. Otherwise a crash could lose both an entry and its
        // effect. This is only a second safeguard: openraft deletes only entries that a snapshot covers, and the state
        // file is synced for each snapshot.
        let state = Arc::clone(&self.state);
        blocking(move || state.checkpoint_covering(upto.index)).await?;
        {
            let mut tail = self.file.tail();
            tail.purged = tail.purged.max(Some(upto));
            tail.last = tail.last.max(Some(upto));
            tail.pending = tail.pending.split_off(&(upto.index + 1));
        }

        // The entries are deleted in the background, because that may take long, and raft sends no heartbeats while it
        // waits for this call. Later writes are queued behind the deletion. If a crash comes first, the entries are
        // deleted after the restart.
        self.writer.purge(upto)
    }
}

#[cfg(test)]
#[path = "log_tests.rs"]
mod tests;
