//! Writes the pieces of a body to the spool as they arrive, and checks its digest.
//!
//! Readers get each piece at once. Hashing and writing run one batch behind,
//! off the async threads, while the next batch arrives.
//!
//! ```text
//!   piece ──► spool in memory ──► readers
//!     └─────► batch ──► one job at a time: hash, and write what does not fit in memory
//! ```
//!
//! Serving readers has priority. If the store takes no more bytes, the spool continues in an unnamed file. If that
//! fails too, nothing is kept and the download runs at the pace of its readers.
//!
//! A writer outlives the source of its bytes: after a hand-over, the next source continues at [`VerifyingWriter::received_bytes`].
//!
//! ```text
//! let mut writer = VerifyingWriter::new(&download, disk, standstill);
//! writer.open(size, temp_file);
//! for piece in body {
//!     writer.write(piece).await?;
//! }
//! writer.finish().await?;                  // checks the digest
//! let content = writer.take_verified();
//! ```

use std::fs::File;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use roadstead_base::telemetry::log_limit::LogLimit;
use roadstead_base::telemetry::steps;
use roadstead_proto::image::digest::Verifier;
use roadstead_proto::offload::offload;
use roadstead_proto::trace;
use roadstead_storage::disk_tier::{BlockTags, DiskTier};
use roadstead_storage::temp_file::TempFile;
use tokio::task::JoinHandle;
use tracing::warn;

use super::Download;
use super::error::DownloadError;
use crate::fetch::spool::file::{SpoolFile, UnnamedFile};
use crate::fetch::spool::{Spool, SpoolError, failed};

static REFUSED: LogLimit = LogLimit::new();
static NO_ROOM: LogLimit = LogLimit::new();

/// Bytes per batch. Large enough that submitting it to another thread costs little compared to hashing, small enough that two batches use
/// little memory.
const BATCH_BYTES: usize = 512 * 1024;
/// Bytes per batch when the common memory of the spools is used up. A last batch of at most this size is hashed inline,
/// because submitting it would cost as much.
const SMALL_BATCH_BYTES: usize = 64 * 1024;
/// Bytes after which readers are notified while more bytes are available without waiting.
const PUBLISH_BYTES: u64 = 256 * 1024;

/// A complete body that matches its digest.
pub(crate) struct VerifiedContent {
    pub(crate) size: u64,
    /// The store's temporary file, if it holds the whole body.
    pub(crate) temp_file: Option<TempFile>,
    /// Whether the spool still has the body from the first byte on.
    pub(crate) is_whole: bool,
}

/// Where the bytes are written that do not fit in memory.
enum SpoolTarget {
    /// An unnamed file, created by the first write.
    Unnamed(Option<Arc<UnnamedFile>>),
    /// The store's temporary file.
    Store(Box<TempFile>),
    /// No file can be written.
    Nowhere,
}

/// The state that one job passes on to the next.
struct HashWorker {
    verifier: Verifier,
    target: SpoolTarget,
    /// Number of bytes in files.
    written: u64,
    /// The tags of these bytes, if there is a disk tier.
    tags: Option<BlockTags>,
    disk: Option<Arc<DiskTier>>,
}

/// The received part of a blob. It stays when the rest comes from another gateway or the upstream.
pub(crate) struct VerifyingWriter<'a> {
    download: &'a Download,
    /// Whether the upstream or another gateway has answered.
    is_open: bool,
    /// The size that the first answer stated.
    size: Option<u64>,
    received_bytes: u64,
    published: u64,
    batch: Vec<Bytes>,
    batch_bytes: usize,
    worker: Option<HashWorker>,
    job: Option<JoinHandle<HashWorker>>,
    has_temp_file: bool,
    verified: Option<VerifiedContent>,
    /// How long an unbacked spool waits for a stalled reader.
    standstill: Duration,
    disk: Option<&'a Arc<DiskTier>>,
    /// What the disk tier can keep, once the body is verified.
    copy: Option<LocalCopy>,
}

enum LocalCopy {
    Memory(Vec<Bytes>),
    File(Arc<File>, BlockTags),
}

impl<'a> VerifyingWriter<'a> {
    pub(crate) fn new(download: &'a Download, disk: Option<&'a Arc<DiskTier>>, standstill: Duration) -> Self {
        let tags = disk.map(|disk| disk.tags_for(download.digest()));
        let worker = HashWorker {
            verifier: Verifier::new(download.digest()),
            target: SpoolTarget::Unnamed(None),
            written: 0,
            tags,
            disk: disk.cloned(),
        };
        Self {
            download,
            is_open: false,
            size: None,
            received_bytes: 0,
            published: 0,
            batch: Vec::new(),
            batch_bytes: 0,
            worker: Some(worker),
            job: None,
            has_temp_file: false,
            verified: None,
            standstill,
            disk,
            copy: None,
        }
    }

    /// Prepares for a body of `size` bytes, if known. The bytes are written to `temp_file`, which can become the stored object, or
    /// else to an unnamed file.
    pub(crate) fn open(&mut self, size: Option<u64>, temp_file: Option<TempFile>) {
        self.is_open = true;
        self.size = size;
        self.has_temp_file = temp_file.is_some();
        if let (Some(worker), Some(temp_file)) = (&mut self.worker, temp_file) {
            worker.target = SpoolTarget::Store(Box::new(temp_file));
        }
    }

    pub(crate) fn is_open(&self) -> bool {
        self.is_open
    }

    /// Whether the body was meant for the store's temporary file.
    pub(crate) fn has_temp_file(&self) -> bool {
        self.has_temp_file
    }

    /// The size of the body, as first stated.
    pub(crate) fn size(&self) -> Option<u64> {
        self.size
    }

    /// Whether all bytes have arrived and match the digest.
    pub(crate) fn is_verified(&self) -> bool {
        self.verified.is_some()
    }

    /// Takes the verified content out, to store it.
    pub(crate) fn take_verified(&mut self) -> Option<VerifiedContent> {
        self.verified.take()
    }

    /// Number of received bytes, which need not be requested again.
    pub(crate) fn received_bytes(&self) -> u64 {
        self.received_bytes
    }

    /// Writes the next bytes. If dropped while waiting, it has written all of them or none. Waits only if hashing and
    /// writing are two batches behind, or for the readers of an unbacked spool.
    pub(crate) async fn write(&mut self, piece: Bytes) -> Result<(), DownloadError> {
        if self.download.spool().is_unbacked() {
            // Also if nothing is new: an upload may wait for a whole part, which the spool can no longer hold.
            self.published = self.received_bytes;
            self.download.publish(self.received_bytes, self.size);
            if self.download.priority().is_prefetch() {
                // A prefetch has no reader, and its bytes would not be kept.
                return Err(DownloadError::Spool(SpoolError::Unread));
            }
            self.download.spool().room(self.standstill).await.map_err(DownloadError::Spool)?;
        }
        self.received_bytes += piece.len() as u64;
        self.batch_bytes += piece.len();
        self.batch.push(piece.clone());
        self.download.spool().push(piece);
        if self.received_bytes - self.published >= PUBLISH_BYTES {
            self.publish();
        }
        let full = if self.download.spool().is_roomy() { BATCH_BYTES } else { SMALL_BATCH_BYTES };
        if self.batch_bytes >= full {
            self.submit_batch().await?;
        }
        Ok(())
    }

    /// Makes all received bytes available to readers. Called when no more bytes are available without waiting.
    pub(crate) fn publish(&mut self) {
        if self.published < self.received_bytes {
            self.published = self.received_bytes;
            self.download.publish(self.received_bytes, self.size);
        }
    }

    /// Hashes the remaining bytes and verifies the digest.
    pub(crate) async fn finish(&mut self) -> Result<(), DownloadError> {
        self.publish();
        if self.batch_bytes > SMALL_BATCH_BYTES || self.download.spool().unwritten().is_some() {
            self.submit_batch().await?;
        }
        let mut worker = self.ready().await?;
        worker.hash(&self.batch);
        let HashWorker { verifier, target, written, tags, .. } = worker;
        verifier.finish().map_err(DownloadError::Corrupt)?;
        self.copy = tags.and_then(|tags| match &target {
            SpoolTarget::Unnamed(Some(unnamed)) if written == self.received_bytes => {
                Some(LocalCopy::File(Arc::clone(&unnamed.file), tags))
            }
            _ => self.download.spool().in_memory().map(LocalCopy::Memory),
        });
        let temp_file = match target {
            // A body that fits in memory is not in the file.
            SpoolTarget::Store(temp_file) if temp_file.len() == self.received_bytes && self.received_bytes > 0 => {
                Some(*temp_file)
            }
            _ => None,
        };
        self.verified = Some(VerifiedContent {
            size: self.received_bytes,
            temp_file,
            is_whole: !self.download.spool().is_unbacked(),
        });
        Ok(())
    }

    /// Passes the body to the disk tier, if it was verified and has become a stored object.
    pub(crate) fn keep_on_disk(self) {
        let (Some(disk), Some(copy), Some(object)) = (self.disk, self.copy, self.download.spool().kept_object()) else {
            return;
        };
        if !self.download.priority().is_prefetch() {
            disk.note_use(&object);
        }
        match copy {
            LocalCopy::Memory(pieces) => disk.keep_bytes(object, pieces),
            LocalCopy::File(file, tags) => disk.keep_file(object, file, tags),
        }
    }

    async fn submit_batch(&mut self) -> Result<(), DownloadError> {
        let mut worker = self.ready().await?;
        self.batch_bytes = 0;
        let batch = std::mem::take(&mut self.batch);
        let unwritten = self.download.spool().unwritten();
        let spool = Arc::clone(self.download.spool());
        let size = self.size.unwrap_or(self.received_bytes);
        self.job = Some(offload(move || {
            worker.hash(&batch);
            if let Some(pieces) = unwritten {
                worker.write(&spool, &pieces, size);
            }
            worker
        }));
        Ok(())
    }

    /// Waits for the running job and returns the worker.
    async fn ready(&mut self) -> Result<HashWorker, DownloadError> {
        if let Some(job) = &mut self.job {
            // The job stays in `self` until it is done, because this future may be dropped while it waits.
            let done = job.await.map_err(|error| failed("writing the download's file")(error.into()));
            self.job = None;
            self.worker = Some(done.map_err(DownloadError::Spool)?);
        }
        self.worker.take().ok_or(DownloadError::Abandoned)
    }
}

impl HashWorker {
    fn hash(&mut self, pieces: &[Bytes]) {
        pieces.iter().for_each(|piece| self.verifier.update(piece));
    }

    /// Writes what does not fit in memory, to the first target that accepts it. `size` is that of the blob, as far as it is known.
    fn write(&mut self, spool: &Spool, pieces: &[Bytes], size: u64) {
        while !matches!(self.target, SpoolTarget::Nowhere) {
            match self.write_here(spool, pieces) {
                Ok(file) => {
                    if let Some(tags) = &mut self.tags {
                        pieces.iter().for_each(|piece| tags.update(piece));
                    }
                    self.written += pieces.iter().map(|piece| piece.len() as u64).sum::<u64>();
                    return spool.written(file, self.written);
                }
                Err(error) if self.takes_room_of_disk_tier(&error, size) => {}
                Err(error) => self.target = self.next_target(&error),
            }
        }
        spool.unback();
    }

    /// Running downloads come before the copies in the disk tier. They need twice their size, see [`UnnamedFile::write`].
    fn takes_room_of_disk_tier(&self, error: &SpoolError, size: u64) -> bool {
        let (Some(disk), SpoolTarget::Unnamed(Some(unnamed))) = (&self.disk, &self.target) else { return false };
        matches!(error, SpoolError::File { cause, .. } if cause.kind() == ErrorKind::StorageFull)
            && disk.make_room_for(&unnamed.file, size.saturating_sub(self.written).saturating_mul(2))
    }

    fn write_here(&mut self, spool: &Spool, pieces: &[Bytes]) -> Result<Arc<dyn SpoolFile>, SpoolError> {
        match &mut self.target {
            SpoolTarget::Store(temp_file) => {
                let written = pieces.iter().try_for_each(|piece| temp_file.write(piece));
                written.map_err(failed("writing the store's file")).map(|()| temp_file.file() as _)
            }
            SpoolTarget::Unnamed(file) => {
                let file = match file {
                    Some(file) => file,
                    None => file.insert(spool.unnamed_file()?),
                };
                spool.write(file, pieces, self.written).map(|()| Arc::clone(file) as _)
            }
            SpoolTarget::Nowhere => Err(SpoolError::Unread),
        }
    }

    /// The target to continue with after an error. Earlier bytes stay readable, because the spool keeps their file.
    fn next_target(&self, error: &SpoolError) -> SpoolTarget {
        trace::step(|| steps::not_stored(error));
        match &self.target {
            SpoolTarget::Store(temp_file) => {
                let object = temp_file.key();
                if REFUSED.allows() {
                    warn!(%object, %error, written = self.written, "the store takes no more of a download: it will not be stored");
                }
                SpoolTarget::Unnamed(None)
            }
            SpoolTarget::Unnamed(_) | SpoolTarget::Nowhere => {
                if NO_ROOM.allows() {
                    warn!(%error, written = self.written, "there is no room to keep a download: it goes straight to its readers");
                }
                SpoolTarget::Nowhere
            }
        }
    }
}
