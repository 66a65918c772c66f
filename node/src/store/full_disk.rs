//! The disk of a data directory. When it is full, writes of the databases wait until there is space.
//!
//! redb refuses all access to a database after one failed write, so a full disk must not reach it as an error. While it
//! writes, redb holds locks that reads need, so that only its sync may wait:
//!
//! 1. A write that does not fit is kept in memory, and so are all later ones of the same file. Reads see them.
//! 2. The next sync writes them in order, and waits as long as the disk is full. A commit ends only after it.
//!
//! Syncs wait only while the member runs. A start and a stop fail instead: see [`Disk::allow_waits`].
//!
//! While the disk is full, the member refuses new writes and keep-alives at once, so that gateways do not wait for leases, and a
//! leader transfers the leadership. The member cannot save its vote for the new leader, so its raft instance may stand still. When
//! there is space again, it catches up like a member that was partitioned.

use std::collections::VecDeque;
use std::fmt;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use redb::{BackendError, Builder, Database, DatabaseError, StorageBackend};
use tokio::sync::watch;

use super::file_access::{FileAccess, PlainFiles};
use super::keys::STATE_CACHE_BYTES;

/// Pause between two attempts to write to a full disk.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Most bytes that one file keeps in memory. Above it, the write itself waits, and reads of the file may wait too. redb
/// buffers at most half of its cache in a transaction, so that only a snapshot that is being installed gets there, and
/// nothing reads its file yet.
const DELAYED_BYTES_MAX: usize = STATE_CACHE_BYTES;

/// Whether the error means that there is no space left.
pub(crate) fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

/// Opens the databases of a data directory, and knows whether its disk is full.
pub(crate) struct Disk {
    file_access: Arc<dyn FileAccess>,
    /// Number of files with changes that do not fit on the disk.
    full_files: watch::Sender<usize>,
    may_wait: Mutex<bool>,
    /// Notified when syncs may not wait any more.
    waits_ended: Condvar,
}

/// Syncs wait for space until this is dropped.
pub(crate) struct WaitPermit(Arc<Disk>);

impl Drop for WaitPermit {
    fn drop(&mut self) {
        *self.0.may_wait.lock() = false;
        self.0.waits_ended.notify_all();
    }
}

impl Disk {
    pub(crate) fn new(file_access: Arc<dyn FileAccess>) -> Arc<Self> {
        let may_wait = Mutex::new(false);
        Arc::new(Self { file_access, full_files: watch::Sender::new(0), may_wait, waits_ended: Condvar::new() })
    }

    /// For databases outside a running member.
    pub(crate) fn plain() -> Arc<Self> {
        Self::new(Arc::new(PlainFiles))
    }

    /// Opens the database in `file`, or creates one if the file is empty. `path` is for log messages.
    pub(crate) fn open(
        self: &Arc<Self>,
        builder: &Builder,
        file: File,
        path: &Path,
    ) -> Result<Database, DatabaseError> {
        let file = self.file_access.open(file)?;
        let path = path.to_owned();
        let disk = Arc::clone(self);
        let has_delayed = AtomicBool::new(false);
        let delayed = Mutex::default();
        let is_extended = AtomicBool::new(false);
        builder.create_with_backend(DatabaseFile { file, path, disk, has_delayed, delayed, is_extended })
    }

    /// Lets syncs wait for space. Without the permit they fail if the disk is full.
    pub(crate) fn allow_waits(self: &Arc<Self>) -> WaitPermit {
        *self.may_wait.lock() = true;
        WaitPermit(Arc::clone(self))
    }

    /// Whether a database has changes that do not fit.
    pub(crate) fn is_full(&self) -> bool {
        *self.full_files.borrow() > 0
    }

    /// Returns once a database has changes that do not fit.
    pub(crate) async fn wait_until_full(&self) {
        // This cannot fail: `self` owns the sender.
        drop(self.full_files.subscribe().wait_for(|files| *files > 0).await);
    }

    /// Repeats `write` until there is space for it. Returns the error of a full disk only if waits are not allowed.
    fn retry_while_full(&self, path: &Path, mut write: impl FnMut() -> io::Result<()>) -> io::Result<()> {
        let mut was_full = false;
        loop {
            let result = write();
            match result {
                Err(error) if is_disk_full(&error) => {
                    if !std::mem::replace(&mut was_full, true) {
                        self.record_full(path, &error);
                    }
                    if !self.pause() {
                        return Err(error);
                    }
                }
                result => {
                    if was_full {
                        self.record_space();
                    }
                    return result;
                }
            }
        }
    }

    /// Waits before the next attempt. Returns whether there may be one.
    fn pause(&self) -> bool {
        let mut may_wait = self.may_wait.lock();
        self.waits_ended.wait_while_for(&mut may_wait, |may_wait| *may_wait, RETRY_PAUSE);
        *may_wait
    }

    fn record_full(&self, path: &Path, error: &io::Error) {
        self.full_files.send_modify(|files| *files += 1);
        // Without a permit the caller reports the error.
        if *self.may_wait.lock() && *self.full_files.borrow() == 1 {
            tracing::error!(
                file = %path.display(), %error,
                "the disk is full: this node takes no changes of the metadata until there is free space"
            );
        }
    }

    fn record_space(&self) {
        self.full_files.send_modify(|files| *files -= 1);
        if *self.full_files.borrow() == 0 {
            tracing::info!("the disk has free space again: this node takes changes of the metadata");
        }
    }
}

/// A change of a file that did not fit, or that came after one.
enum Change {
    Length(u64),
    Write(u64, Vec<u8>),
}

/// The delayed changes of a file, in order.
#[derive(Default)]
struct Delayed {
    changes: VecDeque<Change>,
    bytes: usize,
}

impl Delayed {
    fn push(&mut self, change: Change) {
        if let Change::Write(_, bytes) = &change {
            self.bytes += bytes.len();
        }
        self.changes.push_back(change);
    }

    /// Writes all changes, or as many as fit.
    fn write_to(&mut self, file: &dyn StorageBackend) -> io::Result<()> {
        while let Some(change) = self.changes.front() {
            match change {
                Change::Length(length) => {
                    file.set_len(*length)?;
                    // redb's header, which may follow, contains the length. After a crash the file must not be shorter. The
                    // error loses its kind, because a failed sync must not be repeated: see `DatabaseFile::sync_data`.
                    file.sync_data().map_err(io::Error::other)?;
                }
                Change::Write(offset, bytes) => {
                    file.write(*offset, bytes)?;
                    self.bytes -= bytes.len();
                }
            }
            self.changes.pop_front();
        }
        Ok(())
    }

    /// Applies the changes to `out`, the content of the file at `offset`.
    fn apply_to(&self, offset: u64, out: &mut [u8]) {
        let length = out.len();
        let distance = |from: u64, to: u64| usize::try_from(to.saturating_sub(from)).unwrap_or(usize::MAX);
        for change in &self.changes {
            match change {
                Change::Length(end) => out[distance(offset, *end).min(length)..].fill(0),
                Change::Write(start, bytes) => {
                    let target = &mut out[distance(offset, *start).min(length)..];
                    let source = &bytes[distance(*start, offset).min(bytes.len())..];
                    let overlap = target.len().min(source.len());
                    target[..overlap].copy_from_slice(&source[..overlap]);
                }
            }
        }
    }
}

/// The file of a database. On a full disk its writes succeed, and its syncs wait.
struct DatabaseFile {
    file: Box<dyn StorageBackend>,
    path: PathBuf,
    disk: Arc<Disk>,
    /// Whether there are delayed changes. Otherwise reads and writes do not take the lock.
    has_delayed: AtomicBool,
    delayed: Mutex<Delayed>,
    /// Whether the last change extended the file.
    is_extended: AtomicBool,
}

impl DatabaseFile {
    /// Makes a change by `write`, or delays it.
    fn change(
        &self,
        write: impl FnOnce(&dyn StorageBackend) -> io::Result<()>,
        change: impl FnOnce() -> Change,
    ) -> io::Result<()> {
        if !self.has_delayed.load(Ordering::Acquire) {
            match write(&*self.file) {
                Err(error) if is_disk_full(&error) => {}
                result => return result,
            }
        }
        let mut delayed = self.delayed.lock();
        if delayed.bytes >= DELAYED_BYTES_MAX {
            self.disk.retry_while_full(&self.path, || delayed.write_to(&*self.file))?;
        }
        delayed.push(change());
        self.has_delayed.store(true, Ordering::Release);
        Ok(())
    }

    fn write_delayed(&self) -> io::Result<()> {
        let mut delayed = self.delayed.lock();
        delayed.write_to(&*self.file)?;
        self.has_delayed.store(false, Ordering::Release);
        Ok(())
    }
}

impl fmt::Debug for DatabaseFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DatabaseFile").field("path", &self.path).finish_non_exhaustive()
    }
}

impl StorageBackend for DatabaseFile {
    fn len(&self) -> io::Result<u64> {
        let delayed = self.delayed.lock();
        let length = delayed.changes.iter().rev().find_map(|change| match change {
            Change::Length(length) => Some(*length),
            Change::Write(..) => None,
        });
        length.map_or_else(|| self.file.len(), Ok)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        if !self.has_delayed.load(Ordering::Acquire) {
            return self.file.read(offset, out);
        }
        let delayed = self.delayed.lock();
        // The file on disk may end earlier than redb expects.
        let on_disk = usize::try_from(self.file.len()?.saturating_sub(offset)).unwrap_or(usize::MAX).min(out.len());
        self.file.read(offset, &mut out[..on_disk])?;
        out[on_disk..].fill(0);
        delayed.apply_to(offset, out);
        Ok(())
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        self.is_extended.store(length > self.len()?, Ordering::Release);
        self.change(|file| file.set_len(length), || Change::Length(length))
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.is_extended.store(false, Ordering::Release);
        self.change(|file| file.write(offset, bytes), || Change::Write(offset, bytes.to_vec()))
    }

    fn sync_data(&self) -> io::Result<()> {
        // redb extends a file and syncs it at once, under a lock that reads need. This sync only puts the new length before
        // later writes, which `Delayed::write_to` does too, so it does not wait.
        if !self.is_extended.swap(false, Ordering::AcqRel) {
            self.disk.retry_while_full(&self.path, || self.write_delayed())?;
        }
        // Not repeated if it fails, even for lack of space: the system may have dropped what it could not write.
        self.file.sync_data()
    }

    fn close(&self) -> io::Result<()> {
        self.file.close()
    }

    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.file.try_lock_range(start, end)
    }

    fn try_lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.file.try_lock_shared_range(start, end)
    }

    fn lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.lock_range(start, end)
    }

    fn lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.lock_shared_range(start, end)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.unlock_range(start, end)
    }

    fn query_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.file.query_lock_range(start, end)
    }
}

#[cfg(test)]
#[path = "full_disk_tests.rs"]
mod tests;
