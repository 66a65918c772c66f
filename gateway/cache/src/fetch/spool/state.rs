//! The state of a download's buffer: which bytes stay in memory, and which readers are too slow to wait for.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::OwnedSemaphorePermit;

use super::file::SpoolFile;
use crate::fetch::holdback::HELD_BACK_BYTES;

/// How much of the shared memory budget a download keeps after it has switched to buffering in a file: 2 MiB for recent
/// bytes, and 1 MiB for pending writes.
///
/// This must stay more than one network chunk below `SPOOL_MEMORY_PER_DOWNLOAD`, the size at which a download switches.
/// The memory is then already reserved at the time of the switch.
pub(super) const KEPT_BYTES: u64 = 3 * 1024 * 1024;
/// How many of its most recent bytes a download keeps in memory, if the memory budget permits. Fast clients are served
/// from these bytes and never read the download's file. On a busy machine, 1 MiB is too little for that. The limit also
/// applies if no file can be written.
pub(super) const WINDOW_BYTES: u64 = 2 * 1024 * 1024;
/// How many recent bytes a download keeps in memory if no file can be written and the memory budget is nearly used up.
/// It must exceed the bytes that are withheld from clients until the digest is verified, or clients could never
/// advance.
const SMALL_WINDOW_BYTES: u64 = 4 * HELD_BACK_BYTES;
/// The buffer of a download reserves memory from the shared budget in steps of this size.
pub(super) const SHARE_BYTES: u64 = 256 * 1024;

#[derive(Debug, Default)]
pub(super) struct SpoolState {
    /// The most recently received chunks of the blob, each with its offset in the blob. They are in order and have no
    /// gaps.
    pub(super) recent: VecDeque<(u64, Bytes)>,
    pub(super) len: u64,
    /// The blob is on disk up to this offset. The bytes after it are in `recent`, unless writing to disk has failed and
    /// they had to be discarded.
    pub(super) in_file: u64,
    /// The files that buffer the blob, each with the offset of its first byte. A file's range ends where that of the
    /// next file begins. Within a file, each byte has the same offset as in the blob.
    pub(super) files: Vec<(u64, Arc<dyn SpoolFile>)>,
    /// Set once the download no longer fits in its share of memory and has to be written to a file.
    pub(super) outgrown: bool,
    /// Set once writing to disk has failed for good. Only the latest bytes are then kept, in memory.
    pub(super) unbacked: bool,
    /// Set once a read of the files has found their disk stalled. New readers are then better served by a new download.
    pub(super) has_read_stalled: bool,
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
        !self.has_read_stalled && (!self.unbacked || self.recent_from() <= self.in_file)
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
        self.readers.values().map(|reader| self.len.min(reader.position)).min()
    }

    /// Frees the older pieces in memory, and keeps the last `window()` bytes. A piece is freed only if it is on disk
    /// or, when no file can be written, if every reader has read it.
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

    fn is_behind(&self, reader: ReaderPosition) -> bool {
        self.len.saturating_sub(reader.position) >= self.window()
    }

    /// Adds `waited`, the time for which the download was paused, to the `cost` of every reader that lags behind. A
    /// reader whose cost grows too high is later detached.
    ///
    /// The upload to the object store is a reader too. It is exempt if the disk has filled up and the upload has
    /// already read everything on disk. Without this exemption, a blob larger than the disk could never be uploaded to
    /// a slow bucket.
    pub(super) fn charge(&mut self, waited: Duration) {
        let len = self.len;
        let window = self.window();
        let in_file = self.in_file;

        for reader in self.readers.values_mut().filter(|reader| len.saturating_sub(reader.position) >= window) {
            let is_exempt = reader.is_upload && in_file > 0 && reader.position >= in_file;
            if !is_exempt {
                reader.cost += waited;
            }
        }
    }

    /// Detaches the readers that hold up the download. If no reader has advanced at all (`stood_still`), every lagging
    /// reader is detached. Otherwise a lagging reader is detached only if it has delayed the download by `timeout` in
    /// total and some other reader keeps up.
    pub(super) fn leave_behind(&mut self, timeout: Duration, stood_still: bool) {
        let others_keep_up = self.readers.values().any(|reader| !self.is_behind(*reader));
        let len = self.len;
        let window = self.window();

        self.readers.retain(|_, reader| {
            let is_behind = len.saturating_sub(reader.position) >= window;
            let delays_others = others_keep_up && reader.cost >= timeout;
            let is_detached = is_behind && (stood_still || delays_others);
            !is_detached
        });
    }

    /// Gives all but `KEPT_BYTES` back to the shared memory budget, once the download no longer fits in memory.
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
