//! Uploads the finished local files of the audit log to the object store. A local file is removed only after its upload
//! has succeeded.

use std::error::Error;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use roadstead_proto::limits;
use roadstead_proto::offload::offload;
use roadstead_storage::local_files::disk::LocalDisk;
use roadstead_storage::local_files::free_space::volume_of;
use roadstead_storage::object::Segments;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::files::AuditError;
use super::index;
use super::run_files;
use super::segment::SegmentFormat;
use super::space_limit::{AuditSpace, stored_size};
use super::spool::{self, ActiveSegments};
use crate::metrics::RecordMetrics;

/// Maximum size of the local audit log files that wait for upload while the object store is unavailable: a million
/// records, or a day at ten pulls a second.
const AUDIT_SPOOL_MAX: u64 = 512 * 1024 * 1024;
/// On a small disk, the audit records that wait for upload take at most the disk's size divided by this.
const AUDIT_SPOOL_PART: u64 = 20;

pub(super) struct Uploader {
    pub(super) dir: PathBuf,
    pub(super) disk: LocalDisk,
    pub(super) gateway: String,
    pub(super) active: ActiveSegments,
    pub(super) segments: Segments,
    pub(super) format: SegmentFormat,
    pub(super) space: Arc<AuditSpace>,
    pub(super) metrics: RecordMetrics,
    /// Notified when a local audit log file is finished and ready for upload.
    pub(super) segment_closed: Arc<Notify>,
    /// Notified whenever all closed files have been uploaded.
    pub(super) uploaded: Arc<Notify>,
    /// How long uploads may continue after the stop.
    pub(super) last_upload_timeout: Duration,
}

impl Uploader {
    /// Uploads the finished local audit log files, oldest first. If the remaining files then exceed their size limit,
    /// the records of the oldest are replaced with a gap.
    pub(super) async fn upload_closed_files(&self) -> Result<(), AuditError> {
        let result = self.ship_all().await;

        let dir = self.dir.clone();
        let active = self.active.clone();
        let space = self.space.limit();
        let gateway = self.gateway.clone();
        let limited = self.disk.sync(0, move || {
            let files = spool::closed_files(&dir, &active).unwrap_or_default();
            let volume = volume_of(&dir).map_or(u64::MAX, |volume| volume.total);
            let max_bytes = AUDIT_SPOOL_MAX.min(volume / AUDIT_SPOOL_PART).min(space);

            // Uploaded files get the room that is left. Nothing is lost with them, unless this process is killed.
            let room = max_bytes.saturating_sub(files.iter().map(|file| file.size).sum());
            spool::limit_size(&run_files::uncounted(&dir).unwrap_or_default(), room, &gateway);
            spool::limit_size(&files, max_bytes, &gateway)
        });
        if let Ok(lost) = limited.await
            && lost > 0
        {
            warn!(lost, "audit records were dropped: the object store is unavailable, and the spool is full");
            self.metrics.audit_dropped.add("spool_full", lost);
        }

        result
    }

    async fn ship_all(&self) -> Result<(), AuditError> {
        let dir = self.dir.clone();
        let active = self.active.clone();
        // This counts as a write, so that no file is uploaded that could not be removed afterwards.
        let files = self.disk.write(move || spool::closed_files(&dir, &active)).await??;

        for file in files {
            let path = file.path.clone();
            let name = file.name.clone();
            let format = self.format.clone();
            let lines = self.disk.read(move || std::fs::read(path)).await??;
            let encoded = offload(move || format.encode(&name, &lines));
            let bytes = Bytes::from(encoded.await??);
            let size = stored_size(bytes.len() as u64);

            let put = self.segments.put(&file.name, bytes).await;
            let outcome = if put.is_ok() { "shipped" } else { "failed" };
            self.metrics.audit_segments.add(outcome, 1);
            put?;
            index::invalidate(&self.segments, &file.name).await?;

            self.space.add_stored(size);
            let dir = self.dir.clone();
            self.disk.write(move || run_files::set_aside(&dir, &file)).await??;
        }

        self.uploaded.notify_one();
        Ok(())
    }

    /// Uploads finished audit log files until `stop` is cancelled, and then one last time. Files that an earlier
    /// process left behind are uploaded too.
    pub(super) async fn run(self, stop: CancellationToken) {
        // The time limit also covers an upload that was already hanging at the stop.
        let expired = async {
            stop.cancelled().await;
            tokio::time::sleep(self.last_upload_timeout).await;
        };
        tokio::select! {
            () = self.upload_until(&stop) => {}
            () = expired => {
                warn!("audit records could not be uploaded in time: they stay on this machine until the next start");
            }
        }
    }

    async fn upload_until(&self, stop: &CancellationToken) {
        let mut pause = limits::WORK_RETRY_PAUSE;
        loop {
            let wait = match self.upload_closed_files().await {
                Ok(()) => {
                    pause = limits::WORK_RETRY_PAUSE;
                    Duration::MAX
                }
                Err(error) => {
                    warn!(error = &error as &dyn Error, retry_in = ?pause, "audit records could not be uploaded; \
                         keeping them on this machine for a retry");
                    let wait = pause;
                    pause = (pause * 2).min(limits::WORK_RETRY_PAUSE_MAX);
                    wait
                }
            };

            let has_succeeded = wait == Duration::MAX;
            tokio::select! {
                () = stop.cancelled() => break,
                // A newly finished file wakes the loop only if the last upload succeeded. Otherwise each new file would
                // cut the backoff short.
                () = self.segment_closed.notified(), if has_succeeded => {}
                () = tokio::time::sleep(wait), if !has_succeeded => {}
            }
        }

        if let Err(error) = self.upload_closed_files().await {
            warn!(
                error = &error as &dyn Error,
                "audit records could not be uploaded: they stay on this machine until the next start"
            );
        }
    }
}
