//! A *spool* is the buffer of a running download. It is append-only, and has one writer and many readers, each at its
//! own pace.
//!
//! The latest bytes are in memory and are shared with readers without copying. A spool that outgrows its share of
//! memory continues in files. If the store is a directory, this is the store's temporary file, which becomes the
//! object. Otherwise, or once that file takes no more, it is an unnamed file, which disappears with the last reader or
//! the process. If no file can be written, the spool is *unbacked*: it holds only a window, the writer waits for the
//! slowest reader, and a late reader cannot attach because the beginning is gone.
//!
//! Memory is bounded by [`limits::SPOOL_MEMORY_PER_DOWNLOAD`] per spool, and by a common budget over all spools.
//!
//! Serving clients has priority over storing: if a disk is full or has stalled, or a bucket fails, the blob is not
//! cached, but no pull fails.

pub(crate) mod file;
mod state;

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use roadstead_proto::cache::entry::ObjectKey;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::limits;
use roadstead_storage::local_files::disk::LocalDisk;
use roadstead_storage::local_files::free_space::FreeSpaceFloor;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use self::file::{SpoolFile, SpoolFolder};
use self::state::{KEPT_BYTES, ReaderPosition, SHARE_BYTES, SpoolState};
use crate::stored_objects::StoredRead;

/// Bytes per read from the file, and per item of a reader's stream. A stalled client holds one item.
const READ_BYTES: u64 = 128 * 1024;
/// Bytes per read while memory is short. This size applies once the response buffers of all clients together hold
/// [`UNREAD_BYTES_MAX`] unread bytes.
const SMALL_READ_BYTES: u64 = 16 * 1024;
const UNREAD_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Failure to write or read the buffer of a running download.
#[derive(Debug, Clone, thiserror::Error)]
pub enum SpoolError {
    #[error("{action}: {cause}")]
    File {
        /// The failed operation.
        action: &'static str,
        cause: Arc<std::io::Error>,
    },
    /// The requested bytes are gone. No file could be written, so only the latest bytes were kept, and this reader came
    /// late or stalled.
    #[error("there is no room to store a download, and its beginning is no longer available")]
    Passed,
    /// The downloaded bytes can neither be written to a file nor sent to a reader, so continuing is useless.
    #[error("there is no room to store a download, and this one has no readers")]
    Unread,
}

impl SpoolError {
    /// Whether the disk has stalled.
    pub(crate) fn is_stall(&self) -> bool {
        matches!(self, Self::File { cause, .. } if cause.kind() == std::io::ErrorKind::TimedOut)
    }
}

pub(super) fn failed(action: &'static str) -> impl FnOnce(std::io::Error) -> SpoolError {
    move |cause| SpoolError::File { action, cause: Arc::new(cause) }
}

/// The resources that the buffers of all running downloads share: a folder for temporary files, and a memory budget.
#[derive(Debug, Clone)]
pub struct SpoolSpace {
    folder: Arc<SpoolFolder>,
    /// The memory budget of all download buffers. One semaphore permit stands for 1 KiB.
    memory: Arc<Semaphore>,
    /// Limits the bytes that wait in response bodies for clients to read them. One permit per byte.
    unread: Arc<Semaphore>,
}

/// A chunk of a response body. It counts towards the memory limit for bytes that clients have not read yet, until it is
/// dropped.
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
    /// `folder` receives the temporary files of downloads and must exist. `floor` is the free space to leave on its
    /// `disk`. `memory` is the budget in bytes for all download buffers together.
    pub fn new(folder: PathBuf, disk: LocalDisk, floor: FreeSpaceFloor, memory: u64) -> Self {
        let permits = usize::try_from(memory / 1024).unwrap_or(Semaphore::MAX_PERMITS).min(Semaphore::MAX_PERMITS);
        let unread = Arc::new(Semaphore::new(UNREAD_BYTES_MAX));
        Self {
            folder: Arc::new(SpoolFolder::new(folder, disk, floor)),
            memory: Arc::new(Semaphore::new(permits)),
            unread,
        }
    }

    /// Creates an empty buffer for a download of `group`.
    pub fn spool(&self, group: GroupId) -> Spool {
        Spool { space: self.clone(), group, state: Mutex::default(), room: Notify::new(), stored: OnceLock::new() }
    }
}

/// The buffer of a running download: append-only, in memory and then in files. One writer calls [`Spool::push`] and
/// writes the files. Any number of [`SpoolReader`]s read it, each at its own pace.
pub struct Spool {
    space: SpoolSpace,
    group: GroupId,
    state: Mutex<SpoolState>,
    /// Notified when a reader has advanced or was dropped. If no file can be written, the writer waits for this before
    /// it buffers more bytes.
    room: Notify,
    /// Once the blob is in the object store, this guard keeps the object from being deleted until the last reader of
    /// the download ends.
    stored: OnceLock<StoredRead>,
}

impl Spool {
    /// Keeps the downloaded blob from being deleted from the object store as long as this buffer exists.
    pub fn keep(&self, stored: StoredRead) {
        // `set` fails on a second call. The error is ignored, because a download is stored as only one object.
        let _ = self.stored.set(stored);
    }

    /// The key of the downloaded blob in the object store, if `keep` has been called.
    pub fn kept_object(&self) -> Option<ObjectKey> {
        self.stored.get().map(StoredRead::object)
    }

    /// Whether the blob can still be read from its first byte on.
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

    /// Appends bytes, which are readable at once. To bound memory, the caller must await [`Spool::room`] first, and
    /// must regularly write the pieces from [`Spool::unwritten`] to a file.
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

    /// The buffered pieces that still have to be written to a file, in order. `None` if the download fits in memory, or
    /// if no file can be written.
    pub fn unwritten(&self) -> Option<Vec<Bytes>> {
        let state = self.state.lock();
        if !state.outgrown || state.unbacked {
            return None;
        }

        let fresh = state.recent.iter().rev().take_while(|(offset, _)| *offset >= state.in_file);
        let mut pieces: Vec<Bytes> = fresh.map(|(_, piece)| piece.clone()).collect();
        pieces.reverse();
        Some(pieces)
    }

    /// All bytes, if they fit in memory.
    pub fn in_memory(&self) -> Option<Vec<Bytes>> {
        let state = self.state.lock();
        if state.recent_from() != 0 {
            return None;
        }

        Some(state.recent.iter().map(|(_, piece)| piece.clone()).collect())
    }

    /// The folder for this download's unnamed file.
    pub(crate) fn folder(&self) -> &Arc<SpoolFolder> {
        &self.space.folder
    }

    /// The group whose share of the disk this download uses.
    pub(crate) fn group(&self) -> GroupId {
        self.group
    }

    /// Notes that the first `in_file` bytes of the blob are now on disk, and that the latest of them went to `file`.
    /// Frees the memory of older pieces.
    pub fn written(&self, file: Arc<dyn SpoolFile>, in_file: u64) {
        let mut state = self.state.lock();
        let from = state.in_file;
        if state.files.last().is_none_or(|(_, last)| !Arc::ptr_eq(last, &file)) {
            state.files.push((from, file));
        }

        state.in_file = in_file;
        state.settle();
    }

    /// Switches to memory-only mode, because no file can be written. Only the latest bytes are then kept, and the
    /// writer waits for the slowest reader.
    pub fn unback(&self) {
        let mut state = self.state.lock();
        state.unbacked = true;
        state.settle();
    }

    pub fn readers_without_uploads(&self) -> usize {
        self.state.lock().readers.values().filter(|reader| !reader.is_upload).count()
    }

    /// Whether the download currently has at least one reader.
    pub fn is_read(&self) -> bool {
        !self.state.lock().readers.is_empty()
    }

    /// Whether the buffer is in memory-only mode, because no file can be written. It then keeps only the latest bytes,
    /// and may have discarded the beginning of the blob.
    pub fn is_unbacked(&self) -> bool {
        self.state.lock().unbacked
    }

    /// If no file can be written, waits until the readers have advanced enough for one more piece to fit in memory. If
    /// no reader advances for `timeout`, the readers that are behind are detached. A reader is also detached if the
    /// writer has waited `timeout` for it in total while other readers keep up.
    ///
    /// # Errors
    /// [`SpoolError::Unread`] if there is no reader, and either the first bytes are already discarded or no reader
    /// attaches within `timeout`.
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

    /// Whether this download has got its normal share of the memory budget. If not, the writer hashes and writes in
    /// small batches.
    pub fn is_roomy(&self) -> bool {
        let state = self.state.lock();
        !state.outgrown || state.memory_bytes >= KEPT_BYTES
    }

    /// Reserves memory from the shared budget for the bytes buffered so far. Returns false if they no longer fit in
    /// memory and must go to a file.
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

/// Reads the buffer of a running download. If no file can be written, the buffer keeps bytes in memory until all
/// readers have read them.
pub struct SpoolReader {
    spool: Arc<Spool>,
    id: u64,
}

impl SpoolReader {
    /// Whether the download is buffered in memory only, because no file can be written. It then has to wait for slow
    /// readers.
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

    /// Reads a non-empty prefix of the range `offset..end`. The range must not be empty, and its bytes must already
    /// have arrived.
    pub async fn read(&self, offset: u64, end: u64) -> Result<Bytes, SpoolError> {
        let share = Arc::clone(&self.spool.space.unread).try_acquire_many_owned(READ_BYTES as u32);
        match share {
            Ok(share) => {
                let bytes = self.read_at_most(READ_BYTES, offset, end).await?;
                Ok(Bytes::from_owner(UnreadBytes { bytes, _share: share }))
            }
            // Slow clients already hold too much memory, so only a small chunk is read. It is copied, because a `Bytes`
            // slice would keep its whole underlying buffer alive while the client stalls.
            Err(_) => {
                let bytes = self.read_at_most(SMALL_READ_BYTES, offset, end).await?;
                Ok(Bytes::copy_from_slice(&bytes))
            }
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

        // The buffer is allocated here and not on the blocking thread, because allocators cache memory per thread and
        // there may be hundreds of blocking threads.
        let mut buffer = vec![0; usize::try_from((end - offset).min(most)).unwrap_or_default()];
        let disk = file.disk().clone();
        let read = disk.read(move || file.read(&mut buffer, offset).map(|()| Bytes::from(buffer))).await;
        if read.is_err() {
            self.spool.state.lock().has_read_stalled = true;
        }
        let bytes = read.flatten().map_err(failed("reading the spool file"))?;

        self.skip_to(offset + bytes.len() as u64);
        Ok(bytes)
    }

    /// Moves this reader to `offset`. Does nothing if the reader was detached for being too slow.
    fn stand_at(&self, state: &mut SpoolState, offset: u64) {
        if let Some(reader) = state.readers.get_mut(&self.id) {
            reader.position = offset;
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
