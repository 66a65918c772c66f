//! The bytes and readers of a spool: which bytes stay in memory, and which readers are too slow to wait for.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::OwnedSemaphorePermit;

use super::file::SpoolFile;
use crate::fetch::hold_back_last_bytes::HELD_BACK_BYTES;

/// Memory that a spool with a file keeps from the common budget: its window, and 1 MiB for batches being written.
/// Smaller than `SPOOL_MEMORY_PER_DOWNLOAD` by more than one piece, so that a spool has this much when it
/// outgrows memory.
pub(super) const KEPT_BYTES: u64 = 3 * 1024 * 1024;
/// Window that a spool with a file keeps in memory, if the budget permits: enough for readers that follow the writer.
/// With half of it, clients on a busy machine occasionally fall behind and read from the file. Also the maximum of an
/// unbacked spool.
pub(super) const WINDOW_BYTES: u64 = 2 * 1024 * 1024;
/// Window of an unbacked spool without budget. Larger than the bytes held back until verification, or its readers could
/// never release anything.
const SMALL_WINDOW_BYTES: u64 = 4 * HELD_BACK_BYTES;
/// Bytes per reservation from the budget.
pub(super) const SHARE_BYTES: u64 = 256 * 1024;

#[derive(Debug, Default)]
pub(super) struct SpoolState {
    /// The latest pieces, in order and without gaps.
    pub(super) recent: VecDeque<(u64, Bytes)>,
    pub(super) len: u64,
    /// Number of bytes that the files hold. Later bytes are in `recent`, or dropped if the spool is unbacked.
    pub(super) in_file: u64,
    /// Each file holds the bytes from its offset up to the offset of the next file, at their position in the body.
    pub(super) files: Vec<(u64, Arc<dyn SpoolFile>)>,
    /// The body does not fit into the memory available to it.
    pub(super) outgrown: bool,
    /// No file can be written.
    pub(super) unbacked: bool,
    pub(super) readers: HashMap<u64, ReaderPosition>,
    pub(super) last_reader: u64,
    pub(super) memory: Vec<OwnedSemaphorePermit>,
    pub(super) memory_bytes: u64,
}

#[derive(Debug, Default, Clone, Copy)]
pub(super) struct ReaderPosition {
    /// Offset of the next byte to read.
    pub(super) position: u64,
    /// Total time that the writer has waited for this reader.
    pub(super) cost: Duration,
    pub(super) is_upload: bool,
}

impl SpoolState {
    pub(super) fn has_beginning(&self) -> bool {
        !self.unbacked || self.recent_from() <= self.in_file
    }

    pub(super) fn recent_from(&self) -> u64 {
        self.recent.front().map_or(self.len, |(offset, _)| *offset)
    }

    pub(super) fn slice(&self, offset: u64, end: u64) -> Option<Bytes> {
        let at = self.recent.partition_point(|(start, piece)| start + piece.len() as u64 <= offset);
        let (start, piece) = self.recent.get(at)?;
        let from = usize::try_from(offset.checked_sub(*start)?).ok()?;
        let to = usize::try_from((end - start).min(piece.len() as u64)).ok()?;
        Some(piece.slice(from..to))
    }

    /// The file that holds the byte at `offset`, and the offset at which its bytes end.
    pub(super) fn file(&self, offset: u64) -> Option<(Arc<dyn SpoolFile>, u64)> {
        let after = self.files.partition_point(|(from, _)| *from <= offset);
        let end = self.files.get(after).map_or(self.in_file, |(from, _)| *from);
        let (_, file) = self.files.get(after.checked_sub(1)?)?;
        (offset < end).then(|| (Arc::clone(file), end))
    }

    pub(super) fn window(&self) -> u64 {
        match (self.memory_bytes >= KEPT_BYTES, self.unbacked) {
            (true, _) => WINDOW_BYTES,
            (false, true) => SMALL_WINDOW_BYTES,
            (false, false) => 0,
        }
    }

    /// Position of the slowest reader.
    pub(super) fn slowest(&self) -> Option<u64> {
        self.readers.values().map(|stand| self.len.min(stand.position)).min()
    }

    /// Drops pieces outside the window that are in a file or, if the spool is unbacked, that every reader has read.
    pub(super) fn trim(&mut self) {
        let held = if self.unbacked { self.slowest().unwrap_or(self.len) } else { self.in_file };
        let keep_from = held.min(self.len.saturating_sub(self.window()));
        while let Some((offset, piece)) = self.recent.front() {
            if offset + piece.len() as u64 > keep_from {
                break;
            }
            self.recent.pop_front();
        }
    }

    fn is_behind(&self, stand: ReaderPosition) -> bool {
        self.len.saturating_sub(stand.position) >= self.window()
    }

    /// Adds the writer's waiting time to every reader that is behind. The upload of a body that has outgrown the disk may set the
    /// pace once it has read the files: otherwise such a body would never be stored in a bucket that is slower than a client.
    pub(super) fn charge(&mut self, waited: Duration) {
        let len = self.len;
        let window = self.window();
        let in_file = self.in_file;
        for stand in self.readers.values_mut().filter(|stand| len.saturating_sub(stand.position) >= window) {
            if !(stand.is_upload && in_file > 0 && stand.position >= in_file) {
                stand.cost += waited;
            }
        }
    }

    /// Detaches readers that are behind, if none has advanced, or if they have cost `timeout` in waiting time and
    /// other readers keep up. If all readers are slow, none of them holds up another.
    pub(super) fn leave_behind(&mut self, timeout: Duration, stood_still: bool) {
        let others_keep_up = self.readers.values().any(|stand| !self.is_behind(*stand));
        let len = self.len;
        let window = self.window();
        self.readers.retain(|_, stand| {
            let is_behind = len.saturating_sub(stand.position) >= window;
            !(is_behind && (stood_still || others_keep_up && stand.cost >= timeout))
        });
    }

    /// Returns the memory that a spool does not need once it has outgrown memory.
    pub(super) fn settle(&mut self) {
        self.memory.truncate((KEPT_BYTES / SHARE_BYTES) as usize);
        self.memory_bytes = self.memory.len() as u64 * SHARE_BYTES;
        self.trim();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_upload_of_a_body_that_has_outgrown_the_disk_sets_the_pace() {
        const LEN: u64 = 100 << 30;
        let stays = |in_file, position, is_upload| {
            let slow = ReaderPosition { position, is_upload, ..ReaderPosition::default() };
            let readers =
                HashMap::from([(1, slow), (2, ReaderPosition { position: LEN, ..ReaderPosition::default() })]);
            let mut state = SpoolState { len: LEN, in_file, unbacked: true, readers, ..SpoolState::default() };
            state.charge(Duration::from_secs(3600));
            state.leave_behind(Duration::from_secs(30), false);
            state.readers.contains_key(&1)
        };
        assert!(stays(LEN / 10, LEN - WINDOW_BYTES, true));
        assert!(!stays(LEN / 10, LEN - WINDOW_BYTES, false), "a slow client");
        assert!(!stays(LEN / 10, 0, true), "clients would get nothing until it has read the files");
        assert!(!stays(0, LEN - WINDOW_BYTES, true), "the disk was full before");
    }
}
