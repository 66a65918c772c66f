//! Lists and reads the files of the audit log, on the local disk and in the object store. Caches the last lines of each
//! file, so that a query for the newest records does not decompress and parse whole files again.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use roadstead_base::memory::bounded_cache::Cache;
use roadstead_base::telemetry::log_limit::LogLimit;
use roadstead_proto::day::Day;
use roadstead_proto::limits;
use roadstead_proto::offload::offload;
use roadstead_proto::time::Timestamp;
use roadstead_storage::error::StorageError;
use roadstead_storage::local_files::disk::LocalDisk;
use roadstead_storage::object::{SegmentError, SegmentName, Segments};
use tracing::{debug, warn};

use super::repeated_events::MERGE_FOR;
use super::segment::{SEGMENT_READ_MAX, SegmentFormat};
use super::spool;
use super::tail::SegmentTail;
use crate::metrics::RecordMetrics;

/// Memory budget, in bytes, for caching the last lines of audit log files.
const TAILS_MEMORY: u64 = 8 * 1024 * 1024;
/// Bytes of memory that the cached end of a file takes besides its lines.
const TAIL_OVERHEAD: usize = 300;

/// The cache key of an audit log file: its name, and its size if it is in the object store. The size is included so
/// that a file that was replaced in the bucket is read and verified again.
type TailKey = (SegmentName, Option<u64>);

/// Why the audit log could not be read or uploaded.
#[derive(Debug, thiserror::Error)]
pub enum AuditError {
    #[error("the audit log spool cannot be read")]
    Spool(#[from] io::Error),
    #[error("the object store that holds the audit log is unavailable")]
    Store(#[from] StorageError),
    /// Too many other queries are running.
    #[error("too many audit log queries are running: try again later")]
    Busy,
    /// The runtime is shutting down.
    #[error("the process is shutting down")]
    ShuttingDown(#[from] tokio::task::JoinError),
}

/// One file of the audit log, on the local disk or in the object store.
#[derive(Debug, Clone)]
pub(super) struct SegmentSource {
    name: SegmentName,
    first_record_at: Timestamp,
    /// Set if the file is still on the local disk. It may be uploaded and removed before it is read.
    path: Option<PathBuf>,
    /// The size of the file in bytes, when it was listed.
    size: u64,
}

impl SegmentSource {
    fn key(&self) -> TailKey {
        (self.name.clone(), self.path.is_none().then_some(self.size))
    }

    /// All records in this file are older than the returned time.
    pub(super) fn end(&self) -> Timestamp {
        self.first_record_at.after(limits::AUDIT_SEGMENT_AGE + Duration::from_millis(1))
    }

    /// A lower bound for the times of all records in this file. It lies two minutes before the file's first record,
    /// because later lines can be older: a summary of repeated events is written up to a minute after its timestamp.
    fn start(&self) -> Timestamp {
        self.first_record_at.before(2 * MERGE_FOR)
    }
}

pub(super) struct AuditFiles {
    dir: PathBuf,
    disk: LocalDisk,
    segments: Segments,
    format: SegmentFormat,
    metrics: RecordMetrics,
    tails: Cache<TailKey, Arc<SegmentTail>>,
}

impl AuditFiles {
    pub(super) fn new(
        dir: PathBuf,
        disk: LocalDisk,
        segments: Segments,
        format: SegmentFormat,
        metrics: RecordMetrics,
    ) -> Self {
        let weigh =
            |_: &TailKey, tail: &Arc<SegmentTail>| u32::try_from(TAIL_OVERHEAD + tail.lines.len()).unwrap_or(u32::MAX);
        Self { dir, disk, segments, format, metrics, tails: Cache::weighed(TAILS_MEMORY, weigh) }
    }

    /// The days within a time range that have records, newest first.
    pub(super) async fn days(&self, from: Timestamp, to: Timestamp) -> Result<Vec<Day>, AuditError> {
        if to <= from {
            return Ok(Vec::new());
        }

        let mut days = self.segments.days().await?;
        days.extend(self.local_files().await?.iter().map(|file| file.name.day()));

        let first = Day::of(from);
        let last = Day::of(Timestamp(to.0 - 1));
        days.retain(|day| (first..=last).contains(day));
        days.sort_unstable_by(|a, b| b.cmp(a));
        days.dedup();
        Ok(days)
    }

    async fn local_files(&self) -> Result<Vec<spool::SpoolFile>, AuditError> {
        let dir = self.dir.clone();
        Ok(self.disk.read(move || spool::files(&dir)).await??)
    }

    /// The audit log files of a day that may contain records between `from` and `to`, newest first.
    pub(super) async fn sources_for_day(
        &self,
        day: Day,
        from: Timestamp,
        to: Timestamp,
    ) -> Result<Vec<SegmentSource>, AuditError> {
        // Local files are listed before the object store. A file that is uploaded in between then appears in both
        // lists, and is never missed.
        let mut sources: BTreeMap<SegmentName, SegmentSource> = BTreeMap::new();
        for file in self.local_files().await? {
            if let Some(first_record_at) = spool::first_record_at(&file.name)
                && file.name.day() == day
            {
                let source =
                    SegmentSource { first_record_at, path: Some(file.path), name: file.name.clone(), size: file.size };
                sources.insert(file.name, source);
            }
        }

        for segment in self.segments.of_day(day).await? {
            let Some(first_record_at) = spool::first_record_at(&segment.name) else { continue };
            let source = SegmentSource { first_record_at, path: None, name: segment.name.clone(), size: segment.size };
            sources.entry(segment.name).or_insert(source);
        }

        let mut sources: Vec<SegmentSource> = sources.into_values().collect();
        sources.retain(|source| source.start() < to && source.end() > from);
        sources.sort_unstable_by(|a, b| (b.first_record_at, &b.name).cmp(&(a.first_record_at, &a.name)));
        Ok(sources)
    }

    /// The cached last lines of an audit log file, or the whole file if none are cached. If a local file has grown,
    /// only its new lines are read.
    pub(super) async fn read_tail(
        &self,
        source: &SegmentSource,
        kept_bytes: usize,
    ) -> Result<Option<Arc<SegmentTail>>, AuditError> {
        match self.tails.get(&source.key()) {
            Some(tail) if source.path.is_none() || tail.end() == source.size => Ok(Some(tail)),
            Some(tail) if tail.end() < source.size => self.read(source, SegmentTail::clone(&tail), kept_bytes).await,
            _ => self.read_whole(source, kept_bytes).await,
        }
    }

    /// Reads a whole audit log file, and caches its last `kept_bytes`. `None` if the file was removed or is too large
    /// to read.
    pub(super) async fn read_whole(
        &self,
        source: &SegmentSource,
        kept_bytes: usize,
    ) -> Result<Option<Arc<SegmentTail>>, AuditError> {
        // Local files count as verified without an HMAC. An attacker who can write to the data directory could also
        // read the HMAC key.
        self.read(source, SegmentTail { is_verified: true, ..SegmentTail::default() }, kept_bytes).await
    }

    /// Reads an audit log file. For a local file, only the bytes after `cached` are read. A file in the object store is
    /// always read in full.
    async fn read(
        &self,
        source: &SegmentSource,
        cached: SegmentTail,
        kept_bytes: usize,
    ) -> Result<Option<Arc<SegmentTail>>, AuditError> {
        let tails = self.tails.clone();
        let key = source.key();
        // This closure runs in the blocking task, so that the result is cached even if the query is cancelled.
        let cache_tail = move |tail: SegmentTail| {
            tails.insert(key, Arc::new(tail.shortened(kept_bytes)));
            Arc::new(tail)
        };

        if let Some(path) = source.path.clone() {
            let cache_tail = cache_tail.clone();
            match self.disk.read(move || read_remainder(&path, cached).map(cache_tail)).await? {
                Ok(tail) => return Ok(Some(tail)),
                // The file may have been uploaded and removed since it was listed.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(AuditError::Spool(error)),
            }
        }

        self.download(source, cache_tail).await
    }

    /// Downloads and decodes a whole file from the object store. `None` if it was deleted or is too large to read.
    async fn download(
        &self,
        source: &SegmentSource,
        cache_tail: impl FnOnce(SegmentTail) -> Arc<SegmentTail> + Send + 'static,
    ) -> Result<Option<Arc<SegmentTail>>, AuditError> {
        let file = match self.segments.get(&source.name, SEGMENT_READ_MAX).await {
            Ok(file) => file,
            Err(SegmentError::Missing(name)) => {
                debug!(%name, "a segment of the audit log was deleted before it was read");
                return Ok(None);
            }
            Err(error @ SegmentError::Large { .. }) => {
                warn!(%error, "skipping an audit log segment");
                return Ok(None);
            }
            Err(SegmentError::Store(error)) => return Err(error.into()),
        };

        let format = self.format.clone();
        let metrics = self.metrics.clone();
        let name = source.name.clone();
        let decoding = offload(move || {
            let decoded = format.decode(&name, &file);
            if !decoded.is_verified {
                report_unverified(&metrics, &name);
            }
            cache_tail(decoded)
        });
        Ok(Some(decoding.await?))
    }
}

/// Appends the rest of the file to `cached`. Blocks.
fn read_remainder(path: &Path, mut cached: SegmentTail) -> io::Result<SegmentTail> {
    let mut file = File::open(path)?;
    file.seek(SeekFrom::Start(cached.end()))?;
    file.read_to_end(&mut cached.lines)?;
    Ok(cached)
}

fn report_unverified(metrics: &RecordMetrics, name: &SegmentName) {
    static UNVERIFIED: LogLimit = LogLimit::new();
    metrics.audit_unverified.add(1);
    if UNVERIFIED.allows() {
        warn!(
            %name,
            "an audit log file was modified or forged: its records are marked `is_unverified`"
        );
    }
}
