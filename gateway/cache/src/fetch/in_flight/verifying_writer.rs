//! Writes the pieces of a blob to the download's buffer (the *spool*) as they arrive, and checks the digest.
//!
//! Readers get each piece at once. Hashing and writing run one batch behind, off the async threads, while the next
//! batch arrives. The arrows show where each piece goes:
//!
//! ```text
//!   piece ──► spool in memory ──► readers
//!     └─────► batch ──► one job at a time: hash, and write to a file what does not fit in memory
//! ```
//!
//! A writer outlives the source of its bytes: when another gateway or the upstream takes over, it continues at
//! [`VerifyingWriter::received_bytes`].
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

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use roadstead_proto::image::digest::Verifier;
use roadstead_proto::offload::offload;
use roadstead_storage::disk_tier::{BlockTags, DiskTier};
use roadstead_storage::local_files::disk::DiskFile;
use roadstead_storage::local_files::temp_file::TempFile;
use tokio::task::{JoinError, JoinHandle};

use super::Download;
use super::file_writer::{FileTarget, FileWriter, UnnamedTarget};
use crate::fetch::error::FetchError;
use crate::fetch::spool::{SpoolError, failed};

/// Received bytes are hashed on another thread, in batches of this size. A batch is large enough to make the cost of
/// the handover negligible, and small enough that two batches use little memory.
const BATCH_BYTES: usize = 512 * 1024;
/// Bytes per hashing batch when the downloads have used up their shared memory budget. A final batch of at most this
/// size is hashed inline, because handing it to another thread would cost as much as hashing it.
const SMALL_BATCH_BYTES: usize = 64 * 1024;
/// While bytes keep arriving without a pause, the readers of a download are woken each time this many more bytes have
/// arrived.
const PUBLISH_BYTES: u64 = 256 * 1024;

/// A complete body that matches its digest.
pub(crate) struct VerifiedContent {
    pub(crate) size: u64,
    /// A temporary file in the store's directory that holds the whole blob and can become the stored object.
    pub(crate) temp_file: Option<TempFile>,
    /// Whether the download's buffer still holds the blob from its first byte on.
    pub(crate) is_whole: bool,
}

/// The state needed to hash a blob and write it to disk. It is moved into the task that processes a batch of bytes, and
/// returned when that task ends.
struct HashWorker {
    verifier: Verifier,
    files: FileWriter,
}

/// Hashes and buffers the bytes of a blob as they arrive. It is kept when the source of the bytes changes between the
/// upstream and another gateway.
pub(crate) struct VerifyingWriter<'a> {
    download: &'a Download,
    /// Whether the response that carries the blob has begun, from the upstream or from another gateway.
    is_open: bool,
    /// The size of the blob according to the first response. A resumed download must state the same size.
    size: Option<u64>,
    received_bytes: u64,
    published: u64,
    batch: Vec<Bytes>,
    batch_bytes: usize,
    worker: Option<HashWorker>,
    job: Option<JoinHandle<Result<HashWorker, JoinError>>>,
    has_temp_file: bool,
    verified: Option<VerifiedContent>,
    /// How long the download waits for a stalled reader if its bytes cannot be written to a file.
    standstill: Duration,
    disk: Option<&'a Arc<DiskTier>>,
    /// The verified blob, in a form that can be handed to the local disk cache.
    copy: Option<LocalCopy>,
}

enum LocalCopy {
    Memory(Vec<Bytes>),
    File(Arc<DiskFile>, BlockTags),
}

impl<'a> VerifyingWriter<'a> {
    pub(crate) fn new(download: &'a Download, disk: Option<&'a Arc<DiskTier>>, standstill: Duration) -> Self {
        let files = FileWriter::new(download.digest(), &download.spool, disk);
        let worker = HashWorker { verifier: Verifier::new(download.digest()), files };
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

    /// Prepares for a body of `size` bytes, if known. The bytes are written to `temp_file`, which can become the stored
    /// object, or else to an unnamed file.
    pub(crate) fn open(&mut self, size: Option<u64>, temp_file: Option<TempFile>) {
        self.is_open = true;
        self.size = size;
        self.has_temp_file = temp_file.is_some();
        if let (Some(worker), Some(temp_file)) = (&mut self.worker, temp_file) {
            worker.files.target = Some(FileTarget::Store(Box::new(temp_file)));
        }
    }

    pub(crate) fn is_open(&self) -> bool {
        self.is_open
    }

    /// Whether `open` was given a temporary file to write the blob to. Stays true if writing to that file fails later.
    pub(crate) fn has_temp_file(&self) -> bool {
        self.has_temp_file
    }

    /// The size of the blob according to the first response of the download, if that response stated one.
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

    /// Appends `piece` to the blob. Cancel safe: either all of `piece` is written or none of it. Waits if hashing is
    /// two batches behind. If no file can be written, it also waits for the slowest reader.
    pub(crate) async fn write(&mut self, piece: Bytes) -> Result<(), FetchError> {
        if self.download.spool.is_unbacked() {
            // The download cannot buffer on disk, so it keeps only the latest bytes in memory. Wake the readers even if
            // no bytes are new. The upload to the object store may be waiting for a whole multipart part, and must
            // learn that so many bytes can no longer be buffered.
            self.published = self.received_bytes;
            self.download.publish(self.received_bytes, self.size);
            if self.download.priority.is_prefetch() {
                // A prefetch has no reader, so it is useless to continue when its bytes cannot be written to a file.
                return Err(FetchError::Spool(SpoolError::Unread));
            }
            self.download.spool.room(self.standstill).await.map_err(FetchError::Spool)?;
        }

        self.received_bytes += piece.len() as u64;
        self.batch_bytes += piece.len();
        self.batch.push(piece.clone());
        self.download.spool.push(piece);
        if self.received_bytes - self.published >= PUBLISH_BYTES {
            self.publish();
        }

        let batch_limit = if self.download.spool.is_roomy() { BATCH_BYTES } else { SMALL_BATCH_BYTES };
        if self.batch_bytes >= batch_limit {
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
    pub(crate) async fn finish(&mut self) -> Result<(), FetchError> {
        self.publish();
        if self.batch_bytes > SMALL_BATCH_BYTES || self.download.spool.unwritten().is_some() {
            self.submit_batch().await?;
        }

        let HashWorker { mut verifier, files } = self.take_idle_worker().await?;
        hash(&mut verifier, &self.batch);
        if let Err(mismatch) = verifier.finish() {
            files.remove_temp_file().await;
            return Err(FetchError::Corrupt(mismatch));
        }

        // A file is used only if it holds the whole blob. It is still empty if the blob fitted in memory.
        let is_in_file = files.written == self.received_bytes && self.received_bytes > 0;
        let mut temp_file = None;
        match files.target {
            Some(FileTarget::Store(file)) if is_in_file => temp_file = Some(*file),
            Some(FileTarget::Unnamed(UnnamedTarget { file: Some(unnamed), tags: Some(tags), .. })) if is_in_file => {
                self.copy = Some(LocalCopy::File(Arc::clone(&unnamed.file), tags));
            }
            _ if self.disk.is_some() => self.copy = self.download.spool.in_memory().map(LocalCopy::Memory),
            _ => {}
        }

        self.verified = Some(VerifiedContent {
            size: self.received_bytes,
            temp_file,
            is_whole: !self.download.spool.is_unbacked(),
        });
        Ok(())
    }

    /// Removes the temporary file of an incomplete blob. Hands the blob to the local disk cache if it was verified and
    /// written to the object store.
    pub(crate) async fn close(mut self) {
        if let Ok(unfinished) = self.take_idle_worker().await {
            unfinished.files.remove_temp_file().await;
        }

        let (Some(disk), Some(copy), Some(object)) = (self.disk, self.copy, self.download.spool.kept_object()) else {
            return;
        };

        if !self.download.priority.is_prefetch() {
            disk.note_use(&object);
        }
        match copy {
            LocalCopy::Memory(pieces) => disk.keep_bytes(object, pieces),
            LocalCopy::File(file, tags) => disk.keep_file(object, file, tags),
        }
    }

    async fn submit_batch(&mut self) -> Result<(), FetchError> {
        let HashWorker { mut verifier, mut files } = self.take_idle_worker().await?;
        self.batch_bytes = 0;
        let batch = std::mem::take(&mut self.batch);
        let unwritten = self.download.spool.unwritten();
        let spool = Arc::clone(&self.download.spool);
        let size = self.size.unwrap_or(self.received_bytes);

        // Hashing has a thread of its own, so that the digest can be verified even if a write never returns.
        let hashing = offload(move || {
            hash(&mut verifier, &batch);
            verifier
        });
        self.job = Some(tokio::spawn(async move {
            if let Some(pieces) = unwritten {
                files.write(&spool, pieces, size).await;
            }
            Ok(HashWorker { verifier: hashing.await?, files })
        }));
        Ok(())
    }

    /// Waits until the previous batch is hashed and written, and returns the worker for the next batch.
    async fn take_idle_worker(&mut self) -> Result<HashWorker, FetchError> {
        if let Some(job) = &mut self.job {
            // Await the job by reference instead of taking it out of `self`, so that it is not lost if this future is
            // dropped.
            let done = job.await.flatten().map_err(|error| failed("writing the download's file")(error.into()));
            self.job = None;
            self.worker = Some(done.map_err(FetchError::Spool)?);
        }
        self.worker.take().ok_or(FetchError::Abandoned)
    }
}

fn hash(verifier: &mut Verifier, pieces: &[Bytes]) {
    for piece in pieces {
        verifier.update(piece);
    }
}
