//! Lists and reads the files of the audit log, on the local disk and in the object store. Caches small files, because each
//! page of a search reads those around its start again.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use roadstead_base::memory::bounded_cache::Cache;
use roadstead_base::telemetry::log_limit::LogLimit;
use roadstead_proto::day::Day;
use roadstead_proto::limits;
use roadstead_proto::offload::offload;
use roadstead_proto::time::Timestamp;
use roadstead_storage::error::StorageError;
use roadstead_storage::local_files::disk::LocalDisk;
use roadstead_storage::object::{SegmentError, SegmentFolder, SegmentName, Segments};
use tracing::{debug, warn};

use super::file_content::FileContent;
use super::segment::{SEGMENT_READ_MAX, SegmentFormat};
use super::spool;
use crate::metrics::RecordMetrics;

/// Number of concurrent requests of one query for small things: compressed files, and listings.
pub(super) const CONCURRENT_REQUESTS: usize = 16;
/// The largest file that is cached in memory: about 200 records.
const CACHED_FILE_MAX: usize = 128 * 1024;
/// Memory budget, in bytes, for cached files.
const CACHE_BYTES: u64 = 8 * 1024 * 1024;
/// Bytes of memory that a cached file takes besides its lines.
const CACHED_FILE_OVERHEAD: usize = 300;
/// The largest compressed file that is downloaded before a query needs it.
const PREFETCH_BYTES_MAX: u64 = 256 * 1024;

/// The name and the size of a file in the object store. The size is included so that a file that was replaced in the
/// bucket is read and verified again.
type CacheKey = (SegmentName, u64);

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
    /// The query timed out before it had covered any part of its period.
    #[error("the object store that holds the audit log responds too slowly")]
    Slow,
    /// The runtime is shutting down.
    #[error("the process is shutting down")]
    ShuttingDown(#[from] tokio::task::JoinError),
}

/// One file of the audit log, on the local disk or in the object store.
#[derive(Debug, Clone)]
pub(super) struct SegmentSource {
    pub(super) name: SegmentName,
    first_record_at: Timestamp,
    /// Set if the file is still on the local disk. It may be uploaded and removed before it is read.
    path: Option<PathBuf>,
    /// The size of the file in bytes, when it was listed.
    size: u64,
    /// The compressed file, if it has already been downloaded.
    prefetched: Option<Bytes>,
}

impl SegmentSource {
    /// `None` if no gateway would give a file this name.
    fn new(name: SegmentName, path: Option<PathBuf>, size: u64) -> Option<Self> {
        Some(Self { first_record_at: spool::first_record_at(&name)?, name, path, size, prefetched: None })
    }

    fn key(&self) -> CacheKey {
        (self.name.clone(), self.size)
    }

    /// All records in this file are older than the returned time.
    pub(super) fn end(&self) -> Timestamp {
        self.first_record_at.after(limits::AUDIT_SEGMENT_AGE + Duration::from_millis(1))
    }

    /// A lower bound for the times of all records in this file. It lies two minutes before the file's first record,
    /// because later lines can be older: a summary of repeated events is written up to a minute after its timestamp.
    fn start(&self) -> Timestamp {
        self.first_record_at.before(spool::LATE_LINES)
    }
}

pub(super) struct AuditFiles {
    dir: PathBuf,
    disk: LocalDisk,
    pub(super) segments: Segments,
    pub(super) format: SegmentFormat,
    metrics: RecordMetrics,
    cache: Cache<CacheKey, Arc<FileContent>>,
}

impl AuditFiles {
    pub(super) fn new(
        dir: PathBuf,
        disk: LocalDisk,
        segments: Segments,
        format: SegmentFormat,
        metrics: RecordMetrics,
    ) -> Self {
        let weigh = |_: &CacheKey, content: &Arc<FileContent>| {
            u32::try_from(CACHED_FILE_OVERHEAD + content.lines.capacity()).unwrap_or(u32::MAX)
        };
        Self { dir, disk, segments, format, metrics, cache: Cache::weighed(CACHE_BYTES, weigh) }
    }

    /// The files that have not been uploaded yet. A query lists them before the object store, so that it does not miss
    /// a file that is uploaded in between.
    pub(super) async fn local(&self) -> Result<Vec<SegmentSource>, AuditError> {
        let dir = self.dir.clone();
        let files = self.disk.read(move || spool::files(&dir)).await??;
        Ok(files.into_iter().filter_map(|file| SegmentSource::new(file.name, Some(file.path), file.size)).collect())
    }

    /// The days that have records, in the object store or in the `local` files.
    pub(super) async fn days(&self, local: &[SegmentSource]) -> Result<BTreeSet<Day>, AuditError> {
        let stored = self.segments.days().await?;
        Ok(local.iter().map(|source| source.name.folder().day()).chain(stored).collect())
    }

    /// The start of the first day from which the log covers a period that begins at `from`. It is later than `from` if the
    /// log has no records that old. `None` if the log is empty.
    pub(super) async fn kept_since(&self, from: Timestamp) -> Result<Option<Timestamp>, AuditError> {
        let local = self.local().await?;
        let days = self.days(&local).await?;
        let first = days.range(..=Day::of(from)).next_back().copied().unwrap_or(Day::of(from));

        // On a file system, the folders of a deleted day remain.
        for day in days.range(first..) {
            for folder in self.folders(*day, &local).await? {
                let is_local = local.iter().any(|source| source.name.folder() == folder);
                if is_local || !self.segments.in_folder(folder).await?.is_empty() {
                    return Ok(Some(day.start()));
                }
            }
        }
        Ok(None)
    }

    /// The folders of a day that have records, in the object store or in the `local` files.
    pub(super) async fn folders(
        &self,
        day: Day,
        local: &[SegmentSource],
    ) -> Result<BTreeSet<SegmentFolder>, AuditError> {
        let stored = self.segments.folders(day).await?;
        let local = local.iter().map(|source| source.name.folder()).filter(|folder| folder.day() == day);
        Ok(local.chain(stored).collect())
    }

    /// The files in `folders` that may contain records between `from` and `to`, newest first.
    pub(super) async fn sources(
        &self,
        folders: &[SegmentFolder],
        local: &[SegmentSource],
        from: Timestamp,
        to: Timestamp,
    ) -> Result<Vec<SegmentSource>, AuditError> {
        let mut sources = BTreeMap::new();
        for folder in folders {
            for segment in self.segments.in_folder(*folder).await? {
                sources.insert(segment.name.clone(), SegmentSource::new(segment.name, None, segment.size));
            }
        }
        for source in local.iter().filter(|source| folders.contains(&source.name.folder())) {
            sources.insert(source.name.clone(), Some(source.clone()));
        }

        let mut sources: Vec<SegmentSource> = sources.into_values().flatten().collect();
        sources.retain(|source| source.start() < to && source.end() > from);
        sources.sort_unstable_by(|a, b| (b.first_record_at, &b.name).cmp(&(a.first_record_at, &a.name)));
        Ok(sources)
    }

    /// Downloads a small file without decompressing it, so that many downloads can overlap in little memory. A failure
    /// is ignored here, and reported when the file is read.
    pub(super) async fn prefetch(&self, source: &mut SegmentSource) {
        if source.path.is_none() && source.size <= PREFETCH_BYTES_MAX && !self.cache.contains_key(&source.key()) {
            source.prefetched = self.segments.get(&source.name, PREFETCH_BYTES_MAX).await.ok();
        }
    }

    /// Reads an audit log file. `None` if it was removed.
    pub(super) async fn read(&self, source: &SegmentSource) -> Result<Option<Arc<FileContent>>, AuditError> {
        let Some(path) = source.path.clone() else {
            return match self.cache.get(&source.key()) {
                Some(content) => Ok(Some(content)),
                None => self.download(source).await,
            };
        };

        match self.disk.read(move || std::fs::read(path)).await? {
            // Local files count as verified without an HMAC. An attacker who can write to the data directory could also
            // read the HMAC key.
            Ok(lines) => Ok(Some(Arc::new(FileContent { lines, is_verified: true }))),
            // The file may have been uploaded and removed since it was listed.
            Err(error) if error.kind() == io::ErrorKind::NotFound => self.download(source).await,
            Err(error) => Err(AuditError::Spool(error)),
        }
    }

    /// Downloads and decodes a file from the object store. `None` if it was deleted. One that is too large to read has no
    /// lines, and is not verified.
    async fn download(&self, source: &SegmentSource) -> Result<Option<Arc<FileContent>>, AuditError> {
        let downloaded = match &source.prefetched {
            Some(file) => Ok(file.clone()),
            None => self.segments.get(&source.name, SEGMENT_READ_MAX).await,
        };
        let file = match downloaded {
            Ok(file) => file,
            Err(SegmentError::Missing(name)) => {
                debug!(%name, "a segment of the audit log was deleted before it was read");
                return Ok(None);
            }
            Err(error @ SegmentError::Large { .. }) => {
                warn!(%error, "skipping an audit log segment");
                return Ok(Some(Arc::default()));
            }
            Err(SegmentError::Store(error)) => return Err(error.into()),
        };

        let format = self.format.clone();
        let metrics = self.metrics.clone();
        let cache = self.cache.clone();
        let key = (source.name.clone(), file.len() as u64);
        let decoding = offload(move || {
            let (name, _) = &key;
            let content = Arc::new(format.decode(name, &file));
            if !content.is_verified {
                report_unverified(&metrics, name);
            }
            if content.lines.len() <= CACHED_FILE_MAX {
                cache.insert(key, Arc::clone(&content));
            }
            content
        });
        Ok(Some(decoding.await?))
    }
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
