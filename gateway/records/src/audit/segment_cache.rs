//! Lists and reads the files of the audit log, in the spool and in the object store. Keeps their tails in memory, so that a
//! query for the newest records neither decompresses nor parses whole files again.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use roadstead_base::memory::bounded_cache::Cache;
use roadstead_base::metrics::AuditMetrics;
use roadstead_base::telemetry::log_limit::LogLimit;
use roadstead_proto::day::Day;
use roadstead_proto::limits;
use roadstead_proto::offload::offload;
use roadstead_proto::time::Timestamp;
use roadstead_storage::error::StorageError;
use roadstead_storage::object::{SegmentError, SegmentName, Segments};
use tracing::{debug, warn};

use super::repeated_events::MERGE_FOR;
use super::segment::{SEGMENT_READ_MAX, SegmentFormat};
use super::spool;
use super::tail::SegmentTail;

/// Bytes of all tails in memory.
const TAILS_MEMORY: u64 = 8 * 1024 * 1024;
/// What a tail takes besides its lines.
const TAIL_OVERHEAD: usize = 300;

/// The name of a file, and its size if it is stored: a file that was replaced in the bucket is read and verified again.
type TailKey = (SegmentName, Option<u64>);

#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("the spool of the audit log cannot be read")]
    Spool(#[source] std::io::Error),
    #[error("the object store of the audit log is unavailable")]
    Store(#[from] StorageError),
    /// Too many other queries are running.
    #[error("too many queries of the audit log are running: try again later")]
    Busy,
    /// The runtime is shutting down.
    #[error("the process is shutting down")]
    ShuttingDown,
}

/// A segment of a day, in the spool or in the object store.
#[derive(Debug, Clone)]
pub(super) struct SegmentSource {
    name: SegmentName,
    first: Timestamp,
    /// Set for a spool file. It may be uploaded and removed before it is read.
    path: Option<PathBuf>,
    /// In bytes, when it was listed.
    size: u64,
}

impl SegmentSource {
    fn key(&self) -> TailKey {
        (self.name.clone(), self.path.is_none().then_some(self.size))
    }

    /// All records of the segment are before this time.
    pub(super) fn end(&self) -> Timestamp {
        self.first.after(limits::AUDIT_SEGMENT_AGE + Duration::from_millis(1))
    }

    /// All records of the segment are after this time. Those of counted events are written up to a minute after the last event.
    fn start(&self) -> Timestamp {
        self.first.before(2 * MERGE_FOR)
    }
}

pub(super) struct AuditFiles {
    dir: PathBuf,
    segments: Segments,
    format: SegmentFormat,
    metrics: AuditMetrics,
    tails: Cache<TailKey, Arc<SegmentTail>>,
}

impl fmt::Debug for AuditFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AuditFiles").field("dir", &self.dir).finish_non_exhaustive()
    }
}

impl AuditFiles {
    pub(super) fn new(dir: PathBuf, segments: Segments, format: SegmentFormat, metrics: AuditMetrics) -> Self {
        let weigh =
            |_: &TailKey, tail: &Arc<SegmentTail>| u32::try_from(TAIL_OVERHEAD + tail.lines.len()).unwrap_or(u32::MAX);
        Self { dir, segments, format, metrics, tails: Cache::weighed(TAILS_MEMORY, weigh) }
    }

    /// The days within a time range that have records, newest first.
    pub(super) async fn days(&self, from: Timestamp, to: Timestamp) -> Result<Vec<Day>, ReadError> {
        if to <= from {
            return Ok(Vec::new());
        }
        let mut days = self.segments.days().await?;
        days.extend(self.spooled().await?.iter().map(|file| file.name.day()));
        let first = Day::of(from);
        let last = Day::of(Timestamp(to.0 - 1));
        days.retain(|day| (first..=last).contains(day));
        days.sort_unstable_by(|one, other| other.cmp(one));
        days.dedup();
        Ok(days)
    }

    async fn spooled(&self) -> Result<Vec<spool::SpoolFile>, ReadError> {
        let dir = self.dir.clone();
        offload(move || spool::files(&dir)).await.map_err(|_| ReadError::ShuttingDown)?.map_err(ReadError::Spool)
    }

    /// The segments of a day that may contain records of a time range, newest first.
    pub(super) async fn of_day(
        &self,
        day: Day,
        from: Timestamp,
        to: Timestamp,
    ) -> Result<Vec<SegmentSource>, ReadError> {
        // The spool is listed first: a file that is uploaded in between is then found in both, and never in
        // neither.
        let mut sources: BTreeMap<SegmentName, SegmentSource> = BTreeMap::new();
        for file in self.spooled().await? {
            if let Some(first) = spool::first_record_at(&file.name).filter(|_| file.name.day() == day) {
                let source = SegmentSource { first, path: Some(file.path), name: file.name.clone(), size: file.size };
                sources.insert(file.name, source);
            }
        }
        for segment in self.segments.of_day(day).await? {
            let Some(first) = spool::first_record_at(&segment.name) else { continue };
            let source = SegmentSource { first, path: None, name: segment.name.clone(), size: segment.size };
            sources.entry(segment.name).or_insert(source);
        }
        let mut sources: Vec<SegmentSource> = sources.into_values().collect();
        sources.retain(|source| source.start() < to && source.end() > from);
        sources.sort_unstable_by(|one, other| (other.first, &other.name).cmp(&(one.first, &one.name)));
        Ok(sources)
    }

    /// The tail of a segment if it is known, else the whole segment. Of a spool file, only new lines are read.
    pub(super) async fn read_tail(
        &self,
        source: &SegmentSource,
        kept_bytes: usize,
    ) -> Result<Option<Arc<SegmentTail>>, ReadError> {
        match self.tails.get(&source.key()) {
            Some(tail) if source.path.is_none() || tail.end() == source.size => Ok(Some(tail)),
            Some(tail) if tail.end() < source.size => self.read(source, SegmentTail::clone(&tail), kept_bytes).await,
            _ => self.read_whole(source, kept_bytes).await,
        }
    }

    /// The content of a segment; `None` if it was removed or is too large to read. Its last `kept_bytes` stay in memory.
    pub(super) async fn read_whole(
        &self,
        source: &SegmentSource,
        kept_bytes: usize,
    ) -> Result<Option<Arc<SegmentTail>>, ReadError> {
        // Spool files are not authenticated: an attacker who can write to the data directory can also read the key.
        self.read(source, SegmentTail { is_verified: true, ..SegmentTail::default() }, kept_bytes).await
    }

    /// Reads a spool file from the end of `known`, or a stored segment as a whole.
    async fn read(
        &self,
        source: &SegmentSource,
        known: SegmentTail,
        kept_bytes: usize,
    ) -> Result<Option<Arc<SegmentTail>>, ReadError> {
        let tails = self.tails.clone();
        let key = source.key();
        // Runs in the blocking task, so that the work of a cancelled read is not repeated.
        let keep = move |read: SegmentTail| {
            tails.insert(key, Arc::new(read.shortened(kept_bytes)));
            Arc::new(read)
        };
        if let Some(path) = source.path.clone() {
            let keep = keep.clone();
            match offload(move || read_on(&path, known).map(keep)).await.map_err(|_| ReadError::ShuttingDown)? {
                Ok(read) => return Ok(Some(read)),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(ReadError::Spool(error)),
            }
        }
        let file = match self.segments.get(&source.name, SEGMENT_READ_MAX).await {
            Ok(file) => file,
            Err(SegmentError::Missing(name)) => {
                debug!(%name, "a segment of the audit log was deleted before it was read");
                return Ok(None);
            }
            Err(error @ SegmentError::Large { .. }) => {
                warn!(%error, "a segment of the audit log is skipped");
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
            keep(decoded.into())
        });
        decoding.await.map(Some).map_err(|_| ReadError::ShuttingDown)
    }
}

/// Appends the rest of the file to `known`. Blocks.
fn read_on(path: &Path, mut known: SegmentTail) -> io::Result<SegmentTail> {
    let mut file = File::open(path)?;
    file.seek(SeekFrom::Start(known.end()))?;
    file.read_to_end(&mut known.lines)?;
    Ok(known)
}

fn report_unverified(metrics: &AuditMetrics, name: &SegmentName) {
    static UNVERIFIED: LogLimit = LogLimit::new();
    metrics.unverified();
    if UNVERIFIED.allows() {
        warn!(
            %name,
            "a file of the audit log was changed or forged: its records are marked `is_unverified`"
        );
    }
}
