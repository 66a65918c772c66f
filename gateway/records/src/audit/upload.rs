//! Uploads closed spool files as segments. A file is removed only after the object store has it.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use roadstead_base::metrics::AuditMetrics;
use roadstead_proto::offload::offload;
use roadstead_storage::error::StorageError;
use roadstead_storage::free_space::volume_of;
use roadstead_storage::object::Segments;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::segment::SegmentFormat;
use super::space_limit::{AuditSpace, stored_size};
use super::spool::{self, ActiveSegment};

/// Most bytes in the spool while the object store is unavailable: a million records, or a day at ten pulls a second.
const AUDIT_SPOOL_MAX: u64 = 512 * 1024 * 1024;
/// On a small disk, they take at most this part of it.
const AUDIT_SPOOL_PART: u64 = 20;
/// First pause after a failed upload; doubles each time.
const AUDIT_RETRY: Duration = Duration::from_secs(5);
const AUDIT_RETRY_MAX: Duration = Duration::from_secs(60);
/// How long a stopping gateway waits for the upload of its last records. If it fails, they stay on the disk until the
/// next start.
const AUDIT_END_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Uploader {
    pub(super) dir: PathBuf,
    pub(super) active: ActiveSegment,
    pub(super) segments: Segments,
    pub(super) format: SegmentFormat,
    pub(super) space: Arc<AuditSpace>,
    pub(super) metrics: AuditMetrics,
    /// Notified when a spool file was closed.
    pub(super) segment_closed: Arc<Notify>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum UploadError {
    #[error("the spool cannot be read: {0}")]
    Spool(#[from] std::io::Error),
    #[error("a segment could not be uploaded: {0}")]
    Store(#[from] StorageError),
    #[error("the process is shutting down")]
    ShuttingDown,
}

impl Uploader {
    /// Uploads the closed files, oldest first. If the spool exceeds its limit after that, the oldest files are dropped.
    pub(super) async fn upload_closed_files(&self) -> Result<(), UploadError> {
        let result = self.ship_all().await;
        let dir = self.dir.clone();
        let active = self.active.clone();
        let space = self.space.limit();
        let limited = offload(move || {
            let mut files = spool::closed_files(&dir, &active).unwrap_or_default();
            let volume = volume_of(&dir).map_or(u64::MAX, |volume| volume.total);
            let lost = spool::limit_size(&mut files, AUDIT_SPOOL_MAX.min(volume / AUDIT_SPOOL_PART).min(space));
            (lost, files.iter().map(|file| file.size).sum())
        });
        if let Ok((lost, bytes)) = limited.await {
            if lost > 0 {
                warn!(lost, "audit records were dropped: the object store is unavailable, and the spool is full");
                self.metrics.dropped("spool_full", lost);
            }
            self.metrics.waiting(bytes);
        }
        result
    }

    async fn ship_all(&self) -> Result<(), UploadError> {
        let dir = self.dir.clone();
        let active = self.active.clone();
        let files =
            offload(move || spool::closed_files(&dir, &active)).await.map_err(|_| UploadError::ShuttingDown)??;
        for file in files {
            let path = file.path.clone();
            let name = file.name.clone();
            let format = self.format.clone();
            let encoded = offload(move || format.encode(&name, &std::fs::read(path)?));
            let bytes = Bytes::from(encoded.await.map_err(|_| UploadError::ShuttingDown)??);
            let size = stored_size(bytes.len() as u64);
            let put = self.segments.put(&file.name, bytes).await;
            self.metrics.segment(if put.is_ok() { "shipped" } else { "failed" });
            put?;
            self.space.add_stored(size);
            offload(move || std::fs::remove_file(file.path)).await.map_err(|_| UploadError::ShuttingDown)??;
        }
        Ok(())
    }

    /// Uploads until `stop`, and once more after it. The first upload includes the files of an earlier process.
    pub(super) async fn run(self, stop: CancellationToken) {
        let mut pause = AUDIT_RETRY;
        loop {
            let wait = match self.upload_closed_files().await {
                Ok(()) => {
                    pause = AUDIT_RETRY;
                    Duration::MAX
                }
                Err(error) => {
                    warn!(%error, retry_in = ?pause, "audit records could not be uploaded: they wait on this machine");
                    let wait = pause;
                    pause = (pause * 2).min(AUDIT_RETRY_MAX);
                    wait
                }
            };
            tokio::select! {
                () = stop.cancelled() => break,
                // After a failure, closed files wait for the end of the pause: otherwise each would cause another
                // attempt.
                () = self.segment_closed.notified(), if wait == Duration::MAX => {}
                () = tokio::time::sleep(wait), if wait != Duration::MAX => {}
            }
        }
        match tokio::time::timeout(AUDIT_END_TIMEOUT, self.upload_closed_files()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                warn!(%error, "audit records could not be uploaded: they stay on this machine until the next start")
            }
            Err(_) => {
                warn!("audit records could not be uploaded in time: they stay on this machine until the next start")
            }
        }
    }
}
