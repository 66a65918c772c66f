//! Decides when a disk has stalled, and keeps pulls from waiting for it.
//!
//! A system call cannot be cancelled. So each operation runs on a blocking thread, and has a deadline after which its
//! caller gets an error, as it would from a full disk. The disk counts as *stalled* for as long as such an operation is
//! overdue, and further operations then fail at once. The overdue operation thus serves as the probe: when it returns,
//! the disk is used again. However long a stall lasts, it blocks only the threads that were at work when it began.
//!
//! Reads continue while only writes are overdue, because a frozen or throttled file system can still be read.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_proto::offload::offload;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout, timeout_at};
use tracing::{info, warn};

/// How long a read or a write may take. Each moves a few megabytes at most, usually to or from the page cache.
const DISK_TIMEOUT: Duration = Duration::from_secs(5);
/// How long an operation that includes an fsync may take, without the time for its own bytes. On a busy disk, it also
/// has to wait for the bytes of other files.
const DISK_SYNC_TIMEOUT: Duration = Duration::from_secs(15);
/// The time limit of an fsync assumes at least this speed, in bytes per second.
const SYNC_SPEED_MIN: u64 = 4 * 1024 * 1024;
/// Most concurrent reads of one disk, and most concurrent writes. Stalled disks thus leave most of the runtime's 512
/// blocking threads to other work.
const OPERATIONS_MAX: usize = 32;
/// How often an operation that waits for its turn checks whether the disk has stalled.
const QUEUE_CHECK_EVERY: Duration = Duration::from_millis(250);

/// The disk that holds a directory. Clones share their knowledge of it.
///
/// The outer error of an operation has the kind [`io::ErrorKind::TimedOut`] if the disk has stalled. The operation has
/// then either not begun, or is still running and may take effect later.
#[derive(Debug, Clone)]
pub struct LocalDisk(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    /// A directory on the disk, for messages.
    path: PathBuf,
    read_slots: Arc<Semaphore>,
    write_slots: Arc<Semaphore>,
    /// Held while a value is discarded, so that all of them share one thread.
    discarding: tokio::sync::Mutex<()>,
    running: Mutex<Running>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Access {
    Read,
    Write,
}

/// The deadlines of the running operations, each with a number that makes it unique.
#[derive(Debug, Default)]
struct Running {
    reads: BTreeSet<(Instant, u64)>,
    writes: BTreeSet<(Instant, u64)>,
    last_number: u64,
    is_stall_logged: bool,
}

impl Running {
    fn deadlines(&mut self, access: Access) -> &mut BTreeSet<(Instant, u64)> {
        match access {
            Access::Read => &mut self.reads,
            Access::Write => &mut self.writes,
        }
    }

    fn is_stalled_for(&self, access: Access) -> bool {
        let now = Instant::now();
        let is_overdue = |first: Option<&(Instant, u64)>| first.is_some_and(|(deadline, _)| *deadline <= now);

        // A disk that cannot be read gets no writes either, because they could not be read back.
        is_overdue(self.reads.first()) || (access == Access::Write && is_overdue(self.writes.first()))
    }
}

/// A running operation. Its thread drops it, so it outlives a caller that has given up.
struct Operation {
    disk: LocalDisk,
    access: Access,
    entry: (Instant, u64),
    _slot: OwnedSemaphorePermit,
}

impl Drop for Operation {
    fn drop(&mut self) {
        let mut running = self.disk.0.running.lock();
        running.deadlines(self.access).remove(&self.entry);
        if running.is_stall_logged && !running.is_stalled_for(Access::Write) {
            running.is_stall_logged = false;
            drop(running);
            info!(path = %self.disk.0.path.display(), "the disk responds again");
        }
    }
}

impl LocalDisk {
    /// `path` names the disk in errors and in the log.
    pub fn new(path: &Path) -> Self {
        Self(Arc::new(Shared {
            path: path.to_owned(),
            read_slots: Arc::new(Semaphore::new(OPERATIONS_MAX)),
            write_slots: Arc::new(Semaphore::new(OPERATIONS_MAX)),
            discarding: tokio::sync::Mutex::default(),
            running: Mutex::default(),
        }))
    }

    /// Whether any operation is overdue.
    pub fn is_stalled(&self) -> bool {
        self.check_writes().is_err()
    }

    /// Fails if a read would be refused now.
    pub(crate) fn check_reads(&self) -> io::Result<()> {
        self.check(Access::Read)
    }

    /// Fails if a write would be refused now.
    pub(crate) fn check_writes(&self) -> io::Result<()> {
        self.check(Access::Write)
    }

    /// Runs blocking `work` that changes nothing on the disk.
    pub async fn read<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
        self.run(Access::Read, DISK_TIMEOUT, work).await
    }

    /// Runs blocking `work` that creates, changes or removes files.
    pub async fn write<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
        self.run(Access::Write, DISK_TIMEOUT, work).await
    }

    /// Runs blocking `work` that makes about `bytes` durable.
    pub async fn sync<T: Send + 'static>(
        &self,
        bytes: u64,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let limit = DISK_SYNC_TIMEOUT + Duration::from_secs(bytes / SYNC_SPEED_MIN);
        self.run(Access::Write, limit, work).await
    }

    /// Drops a value whose destructor may wait for the disk, without waiting for it.
    pub(crate) fn discard(&self, value: impl Send + 'static) {
        // Without a runtime there is no pull to delay, and the value is dropped here.
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let disk = self.clone();
        runtime.spawn(async move {
            let _turn = disk.0.discarding.lock().await;
            // This fails only if the runtime is shutting down, which drops the value too.
            let _ = offload(move || drop(value)).await;
        });
    }

    async fn run<T: Send + 'static>(
        &self,
        access: Access,
        limit: Duration,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        // The wait for a slot does not count towards the limit, so that a busy disk is not taken for a stalled one.
        let slot = self.slot(access).await?;
        let deadline = Instant::now() + limit;
        let operation = self.begin(access, deadline, slot);

        let mut task = offload(move || {
            let _operation = operation;
            work()
        });
        if let Ok(result) = timeout_at(deadline, &mut task).await {
            return Ok(result?);
        }

        // The check passes only if the operation has ended at this very moment.
        self.check(access)?;
        Ok(task.await?)
    }

    async fn slot(&self, access: Access) -> io::Result<OwnedSemaphorePermit> {
        let slots = match access {
            Access::Read => &self.0.read_slots,
            Access::Write => &self.0.write_slots,
        };

        let mut acquired = std::pin::pin!(Arc::clone(slots).acquire_owned());
        loop {
            self.check(access)?;
            if let Ok(slot) = timeout(QUEUE_CHECK_EVERY, &mut acquired).await {
                return slot.map_err(io::Error::other);
            }
        }
    }

    fn begin(&self, access: Access, deadline: Instant, slot: OwnedSemaphorePermit) -> Operation {
        let mut running = self.0.running.lock();
        running.last_number += 1;
        let entry = (deadline, running.last_number);
        running.deadlines(access).insert(entry);
        Operation { disk: self.clone(), access, entry, _slot: slot }
    }

    fn check(&self, access: Access) -> io::Result<()> {
        let mut running = self.0.running.lock();
        if !running.is_stalled_for(access) {
            return Ok(());
        }
        let is_logged = std::mem::replace(&mut running.is_stall_logged, true);
        drop(running);

        let path = self.0.path.display();
        if !is_logged {
            warn!(%path, "the disk has stalled: pulls are served without it until it responds again; check its volume");
        }
        Err(io::Error::new(io::ErrorKind::TimedOut, format!("the disk of {path} has stalled")))
    }
}

/// A file that is closed in the background. Closing a removed or unnamed file frees its space, and so waits for the
/// disk.
#[derive(Debug)]
pub struct DiskFile {
    /// `None` only while this value is dropped.
    file: Option<File>,
    disk: LocalDisk,
}

impl DiskFile {
    pub fn new(file: File, disk: &LocalDisk) -> Self {
        Self { file: Some(file), disk: disk.clone() }
    }

    /// The disk that holds the file.
    pub fn disk(&self) -> &LocalDisk {
        &self.disk
    }
}

impl Deref for DiskFile {
    type Target = File;

    fn deref(&self) -> &File {
        self.file.as_ref().expect("the file is open until this value is dropped")
    }
}

impl Drop for DiskFile {
    fn drop(&mut self) {
        self.disk.discard(self.file.take());
    }
}

/// A simulated stall, which ends when this value is dropped.
#[cfg(any(test, feature = "test-util"))]
pub struct Stall {
    _operation: Operation,
}

#[cfg(any(test, feature = "test-util"))]
impl LocalDisk {
    /// Acts as if a read were overdue, so that all operations fail.
    pub async fn stall(&self) -> Stall {
        let slot = self.slot(Access::Read).await.expect("the disk has not stalled yet");
        Stall { _operation: self.begin(Access::Read, Instant::now(), slot) }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::sync::mpsc;

    use futures::future::join_all;

    use super::*;

    /// Lets time pass. A paused clock does not advance by itself while a thread is blocked.
    async fn pass(duration: Duration) {
        tokio::time::advance(duration).await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_stall_blocks_few_threads_fails_all_writes_and_ends_by_itself() {
        let disk = LocalDisk::new(Path::new("/data"));
        let (release, released) = mpsc::channel::<()>();
        let released = Arc::new(Mutex::new(released));
        let begun = Arc::new(AtomicUsize::new(0));
        let hanging_write = || {
            let released = Arc::clone(&released);
            let begun = Arc::clone(&begun);
            disk.write(move || {
                begun.fetch_add(1, Ordering::Relaxed);
                released.lock().recv().unwrap_err();
            })
        };

        let writes = join_all((0..1000).map(|_| hanging_write()));
        let mut writes = std::pin::pin!(tokio::task::unconstrained(writes));
        assert!(futures::poll!(&mut writes).is_pending());
        assert!(!disk.is_stalled());

        pass(DISK_TIMEOUT + QUEUE_CHECK_EVERY).await;
        for result in writes.await {
            assert_eq!(result.unwrap_err().to_string(), "the disk of /data has stalled");
        }

        pass(Duration::from_hours(72)).await;
        assert_eq!(hanging_write().await.unwrap_err().kind(), io::ErrorKind::TimedOut);
        assert_eq!(disk.read(|| "cached").await.unwrap(), "cached");

        drop(release);
        drop(disk.0.write_slots.acquire_many(OPERATIONS_MAX as u32).await);
        assert_eq!(begun.load(Ordering::Relaxed), OPERATIONS_MAX);
        disk.write(|| ()).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_file_may_take_long_to_sync() {
        let disk = LocalDisk::new(Path::new("/data"));
        let (release, released) = mpsc::channel();
        let mut sync = std::pin::pin!(disk.sync(1 << 30, move || released.recv().unwrap()));
        assert!(futures::poll!(&mut sync).is_pending());

        pass(Duration::from_mins(4)).await;
        assert!(!disk.is_stalled());
        release.send(()).unwrap();
        sync.await.unwrap();
    }
}
