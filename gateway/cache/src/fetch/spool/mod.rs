//! An append-only buffer with one writer and many readers, each at its own pace.
//!
//! The latest bytes are in memory and are shared with readers without copying. A spool that outgrows its share of
//! memory continues in files. If the store is a directory, this is the store's temporary file, which becomes the object.
//! Otherwise, or once that file takes no more, it is an unnamed file, which disappears with the last reader or the
//! process. If no file can be written, the spool is *unbacked*: it holds only a window, the writer waits for the
//! slowest reader, and a late reader cannot attach because the beginning is gone.
//!
//! Memory is bounded by [`limits::SPOOL_MEMORY_PER_DOWNLOAD`] per spool, and by a common budget over all spools.
//!
//! Serving clients has priority over storing: if a disk is full or a bucket fails, the blob is not cached, but no pull fails.

pub(crate) mod file;
mod window;

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use roadstead_proto::cache::entry::ObjectKey;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::limits;
use roadstead_proto::offload::offload;
use roadstead_storage::free_space::FreeSpaceFloor;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use self::file::{SpoolFile, SpoolFolder, UnnamedFile};
use self::window::{KEPT_BYTES, ReaderPosition, SHARE_BYTES, SpoolState};
use crate::stored_objects::StoredRead;

/// Bytes per read from the file, and per item of a reader's stream. A stalled client holds one item.
const READ_BYTES: u64 = 128 * 1024;
/// The same once all stalled clients together hold [`UNREAD_BYTES_MAX`].
const SMALL_READ_BYTES: u64 = 16 * 1024;
const UNREAD_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Failure to write or read a spool.
#[derive(Debug, Clone, thiserror::Error)]
pub enum SpoolError {
    #[error("{action}: {cause}")]
    File {
        /// The failed operation.
        action: &'static str,
        cause: Arc<std::io::Error>,
    },
    /// The spool is unbacked and has dropped the requested bytes: the reader was late or stalled.
    #[error("there is no room to store a download, and its beginning is no longer available")]
    Passed,
    /// The spool is unbacked and has no readers.
    #[error("there is no room to store a download, and this one has no readers")]
    Unread,
}

pub(super) fn failed(action: &'static str) -> impl FnOnce(std::io::Error) -> SpoolError {
    move |cause| SpoolError::File { action, cause: Arc::new(cause) }
}

/// The folder for spool files, and the memory budget that all spools share.
#[derive(Debug, Clone)]
pub struct SpoolSpace {
    folder: Arc<SpoolFolder>,
    /// One permit per KiB.
    memory: Arc<Semaphore>,
    /// One permit per byte that readers have got and clients have not read.
    unread: Arc<Semaphore>,
}

/// An item of a reader's stream, with its share of the memory for unread bytes.
pub(super) struct UnreadBytes {
    pub(super) bytes: Bytes,
    pub(super) _share: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for UnreadBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl SpoolSpace {
    /// Creates spools in `folder`, which must exist. `floor` is the free space to leave on its disk, `memory` the
    /// common budget in bytes.
    pub fn new(folder: PathBuf, floor: FreeSpaceFloor, memory: u64) -> Self {
        let permits = usize::try_from(memory / 1024).unwrap_or(Semaphore::MAX_PERMITS).min(Semaphore::MAX_PERMITS);
        let unread = Arc::new(Semaphore::new(UNREAD_BYTES_MAX));
        Self { folder: Arc::new(SpoolFolder::new(folder, floor)), memory: Arc::new(Semaphore::new(permits)), unread }
    }

    /// Creates an empty spool for a download of `group`.
    pub fn spool(&self, group: GroupId) -> Spool {
        Spool { space: self.clone(), group, state: Mutex::default(), room: Notify::new(), stored: OnceLock::new() }
    }
}

/// An append-only buffer, described in the module documentation. One writer calls [`Spool::push`] and writes the files.
/// Any number of [`SpoolReader`]s attach.
#[derive(Debug)]
pub struct Spool {
    space: SpoolSpace,
    group: GroupId,
    state: Mutex<SpoolState>,
    /// Notified when a reader of an unbacked spool has advanced.
    room: Notify,
    /// The stored object with the bytes. It is not deleted before the last reader ends.
    stored: OnceLock<StoredRead>,
}

impl Spool {
    /// Keeps the stored object from being deleted as long as the spool exists.
    pub fn keep(&self, stored: StoredRead) {
        // A download has one object.
        let _ = self.stored.set(stored);
    }

    /// The stored object that the spool keeps from being deleted.
    pub fn kept_object(&self) -> Option<ObjectKey> {
        self.stored.get().map(StoredRead::object)
    }

    /// Whether all bytes since the first one are still available.
    pub fn has_beginning(&self) -> bool {
        self.state.lock().has_beginning()
    }

    /// Attaches a reader at the first byte. `None` if the beginning is gone.
    pub fn attach(self: &Arc<Self>) -> Option<SpoolReader> {
        let mut state = self.state.lock();
        if !state.has_beginning() {
            return None;
        }
        state.last_reader += 1;
        let id = state.last_reader;
        state.readers.insert(id, ReaderPosition::default());
        Some(SpoolReader { spool: Arc::clone(self), id })
    }

    /// Appends bytes, which are readable at once. The writer waits for [`Spool::room`] first, and keeps
    /// [`Spool::unwritten`] bounded.
    pub fn push(&self, bytes: Bytes) {
        let mut state = self.state.lock();
        let offset = state.len;
        let length = bytes.len() as u64;
        state.recent.push_back((offset, bytes));
        state.len += length;
        if !state.outgrown {
            state.outgrown = !self.reserve(&mut state);
        }
    }

    /// The pieces that must be written to a file, starting at the end of the file. `None` if the spool fits in memory
    /// or is unbacked.
    pub fn unwritten(&self) -> Option<Vec<Bytes>> {
        let state = self.state.lock();
        let from = state.in_file;
        (state.outgrown && !state.unbacked).then(|| {
            let fresh = state.recent.iter().rev().take_while(|(offset, _)| *offset >= from);
            let mut pieces: Vec<Bytes> = fresh.map(|(_, piece)| piece.clone()).collect();
            pieces.reverse();
            pieces
        })
    }

    /// All bytes, if they fit in memory.
    pub fn in_memory(&self) -> Option<Vec<Bytes>> {
        let state = self.state.lock();
        (state.recent_from() == 0).then(|| state.recent.iter().map(|(_, piece)| piece.clone()).collect())
    }

    /// Creates an unnamed file for this spool. Blocks.
    ///
    /// # Errors
    /// If the folder takes no file, or its disk has no room.
    pub fn unnamed_file(&self) -> Result<Arc<UnnamedFile>, SpoolError> {
        self.space.folder.create(self.group).map(Arc::new).map_err(failed("creating the spool file"))
    }

    /// Writes `pieces` into a file from [`Spool::unnamed_file`], starting at offset `at`. Blocks.
    ///
    /// # Errors
    /// If writing fails, or the disk has no room.
    pub fn write(&self, file: &UnnamedFile, pieces: &[Bytes], mut at: u64) -> Result<(), SpoolError> {
        let mut write = |piece: &Bytes| {
            file.write(piece, at)?;
            at += piece.len() as u64;
            Ok(())
        };
        pieces.iter().try_for_each(&mut write).map_err(failed("writing the spool file"))
    }

    /// Notes that the files hold everything before `in_file`, the latest part of it in `file`. Older pieces leave
    /// memory.
    pub fn written(&self, file: Arc<dyn SpoolFile>, in_file: u64) {
        let mut state = self.state.lock();
        let from = state.in_file;
        if state.files.last().is_none_or(|(_, last)| !Arc::ptr_eq(last, &file)) {
            state.files.push((from, file));
        }
        state.in_file = in_file;
        state.settle();
    }

    /// Makes the spool unbacked, because no file can be written.
    pub fn unback(&self) {
        let mut state = self.state.lock();
        state.unbacked = true;
        state.settle();
    }

    pub fn readers_without_uploads(&self) -> usize {
        self.state.lock().readers.values().filter(|reader| !reader.is_upload).count()
    }

    /// Whether the spool has readers.
    pub fn is_read(&self) -> bool {
        !self.state.lock().readers.is_empty()
    }

    /// Whether the spool is unbacked, so that its beginning may be gone.
    pub fn is_unbacked(&self) -> bool {
        self.state.lock().unbacked
    }

    /// Waits until an unbacked spool has room for one more piece. If no reader advances for `timeout`, the readers
    /// that are behind are detached. So is a reader that has cost that much waiting time in total, if other readers
    /// keep up.
    ///
    /// # Errors
    /// [`SpoolError::Unread`] if there is no reader, and none can attach any more or does so within `timeout`.
    pub async fn room(&self, timeout: Duration) -> Result<(), SpoolError> {
        loop {
            let mut moved = std::pin::pin!(self.room.notified());
            moved.as_mut().enable();
            {
                let mut state = self.state.lock();
                if !state.unbacked {
                    return Ok(());
                }
                state.trim();
                if state.readers.is_empty() && !state.has_beginning() {
                    return Err(SpoolError::Unread);
                }
                if state.slowest().is_some_and(|slowest| state.len - slowest < state.window()) {
                    return Ok(());
                }
            }
            let begun = Instant::now();
            let stood_still = tokio::time::timeout(timeout, moved).await.is_err();
            let mut state = self.state.lock();
            if stood_still && state.readers.is_empty() {
                return Err(SpoolError::Unread);
            }
            state.charge(begun.elapsed());
            state.leave_behind(timeout, stood_still);
        }
    }

    /// Whether the spool has more than the minimum of memory. If not, the writer uses small batches.
    pub fn is_roomy(&self) -> bool {
        let state = self.state.lock();
        !state.outgrown || state.memory_bytes >= KEPT_BYTES
    }

    /// Reserves memory from the budget as the spool grows. Returns whether the spool may stay in memory.
    fn reserve(&self, state: &mut SpoolState) -> bool {
        if state.len > limits::SPOOL_MEMORY_PER_DOWNLOAD {
            return false;
        }
        while state.memory_bytes < state.len {
            match Arc::clone(&self.space.memory).try_acquire_many_owned((SHARE_BYTES / 1024) as u32) {
                Ok(permit) => {
                    state.memory.push(permit);
                    state.memory_bytes += SHARE_BYTES;
                }
                Err(_) => return false,
            }
        }
        true
    }
}

/// A reader of a spool. An unbacked spool keeps the bytes that its readers have not read yet.
#[derive(Debug)]
pub struct SpoolReader {
    spool: Arc<Spool>,
    id: u64,
}

impl SpoolReader {
    /// Whether the writer waits for this reader, because no file has the bytes.
    pub fn is_unbacked(&self) -> bool {
        self.spool.state.lock().unbacked
    }

    /// Notes that this reader uploads the body to the store.
    pub fn set_upload(&self) {
        self.spool.state.lock().readers.entry(self.id).and_modify(|reader| reader.is_upload = true);
    }

    /// Notes that no bytes before `offset` will be read.
    pub fn skip_to(&self, offset: u64) {
        self.stand_at(&mut self.spool.state.lock(), offset);
    }

    /// Reads at least one byte from `offset` on, and none from `end` on. Requires `offset < end <= len`.
    pub async fn read(&self, offset: u64, end: u64) -> Result<Bytes, SpoolError> {
        let share = Arc::clone(&self.spool.space.unread).try_acquire_many_owned(READ_BYTES as u32);
        match share {
            Ok(share) => {
                let bytes = self.read_at_most(READ_BYTES, offset, end).await?;
                Ok(Bytes::from_owner(UnreadBytes { bytes, _share: share }))
            }
            // A copy, because a slice would keep more in memory.
            Err(_) => Ok(Bytes::copy_from_slice(&self.read_at_most(SMALL_READ_BYTES, offset, end).await?)),
        }
    }

    async fn read_at_most(&self, most: u64, offset: u64, end: u64) -> Result<Bytes, SpoolError> {
        let (file, end) = {
            let mut state = self.spool.state.lock();
            if offset >= state.recent_from()
                && let Some(bytes) = state.slice(offset, end.min(offset + most))
            {
                self.stand_at(&mut state, offset + bytes.len() as u64);
                return Ok(bytes);
            }
            let (file, file_end) = state.file(offset).ok_or(SpoolError::Passed)?;
            self.stand_at(&mut state, offset);
            (file, end.min(file_end))
        };
        // Allocated on this thread: allocators cache memory per thread, and hundreds of threads read files.
        let mut buffer = vec![0; usize::try_from((end - offset).min(most)).unwrap_or_default()];
        let read = offload(move || {
            file.read(&mut buffer, offset).map_err(failed("reading the spool file"))?;
            Ok(Bytes::from(buffer))
        });
        let bytes: Bytes = read.await.map_err(|error| failed("reading the spool file")(error.into()))??;
        self.skip_to(offset + bytes.len() as u64);
        Ok(bytes)
    }

    /// Updates the position of the reader. A detached reader stays detached.
    fn stand_at(&self, state: &mut SpoolState, offset: u64) {
        if let Some(stand) = state.readers.get_mut(&self.id) {
            stand.position = offset;
            if state.unbacked {
                self.spool.room.notify_one();
            }
        }
    }
}

impl Drop for SpoolReader {
    fn drop(&mut self) {
        self.spool.state.lock().readers.remove(&self.id);
        self.spool.room.notify_one();
    }
}

#[cfg(test)]
#[path = "spool_tests.rs"]
mod tests;
