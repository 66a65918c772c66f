//! Reads the events of the audit log, newest first, from this gateway's local files and from the files that all gateways
//! of its region have uploaded.
//!
//! A page reads a bounded amount of data. If it reaches that bound or takes too long, its cursor says where the search
//! continues. A search lists only the hours and the kinds of record that it needs, and every page covers some part of its
//! period, so a client that continues reaches the end.

use std::path::PathBuf;
use std::sync::Arc;

use futures::StreamExt as _;
use futures::stream::BoxStream;
use roadstead_api::AuditEvent;
use roadstead_base::reference_clock::ReferenceClock;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::limits;
use roadstead_proto::time::Timestamp;
use roadstead_storage::local_files::disk::LocalDisk;
use roadstead_storage::object::Segments;
use tokio::time::{Instant, timeout, timeout_at};

use super::events::{Cursor, EventPage, EventSearch};
pub use super::files::AuditError;
use super::files::AuditFiles;
pub use super::filter::AuditFilter;
use super::index::AuditIndexer;
use super::search::Search;
use super::segment::SegmentFormat;
use crate::metrics::RecordMetrics;
use roadstead_base::limits::concurrency::ConcurrencyLimits;

/// The number of files after which an audit query stops. Each gateway writes about one a minute.
const AUDIT_READ_FILES_MAX: usize = 2000;
/// Maximum number of concurrent audit queries of one group (tenant), so that its long queries do not block other
/// groups.
pub(super) const AUDIT_QUERIES_PER_GROUP_MAX: usize = 2;

/// The number of bytes after which a query stops.
const AUDIT_READ_BYTES_MAX: usize = 128 * 1024 * 1024;
/// Maximum number of concurrent audit queries. Each holds up to three log files in memory, and a few MiB of prefetched
/// ones.
const AUDIT_QUERIES_MAX: usize = 4;

/// All events of a search, newest first, in batches.
pub type EventStream = BoxStream<'static, Result<Vec<AuditEvent>, AuditError>>;

pub struct AuditReader {
    pub(super) files: Arc<AuditFiles>,
    /// Limits concurrent queries by the group of the caller.
    slots: ConcurrencyLimits<GroupId>,
    /// Exports have their own limit, because a slow client can make one last for hours.
    export_slots: ConcurrencyLimits<GroupId>,
    /// The number of files after which a query stops.
    pub(super) files_max: usize,
}

impl AuditReader {
    pub(super) fn new(
        dir: PathBuf,
        disk: LocalDisk,
        segments: Segments,
        format: SegmentFormat,
        metrics: RecordMetrics,
    ) -> Self {
        Self {
            files: Arc::new(AuditFiles::new(dir, disk, segments, format, metrics)),
            slots: ConcurrencyLimits::new(AUDIT_QUERIES_MAX, AUDIT_QUERIES_PER_GROUP_MAX),
            export_slots: ConcurrencyLimits::new(AUDIT_QUERIES_MAX, AUDIT_QUERIES_PER_GROUP_MAX),
            files_max: AUDIT_READ_FILES_MAX,
        }
    }

    /// Creates the task that builds the indexes, which searches of all gateways in the region use.
    pub fn indexer(&self, clock: Arc<ReferenceClock>) -> AuditIndexer {
        AuditIndexer::new(Arc::clone(&self.files), clock)
    }

    /// Returns the next `size` events of a search, or fewer if it has read too much or taken too long.
    ///
    /// # Errors
    /// If the local files or the object store cannot be read in time, or too many other queries are running.
    pub async fn events(&self, group: GroupId, search: EventSearch, size: usize) -> Result<EventPage, AuditError> {
        let slot = timeout(limits::SCAN_TIMEOUT, self.slots.take(&group));
        let _slot = slot.await.map_err(|_| AuditError::Busy)?;

        let from = search.period.start;
        let opening = timeout(limits::SCAN_TIMEOUT, Search::open(Arc::clone(&self.files), search));
        let mut events = opening.await.map_err(|_| AuditError::Slow)??;
        let start = events.reached;

        // Every page reads its margin again. If that counted towards the budget, a page of a busy log would hardly advance.
        let mut found = Vec::new();
        while events.reached == start && !events.is_finished() {
            let step = timeout(limits::SCAN_TIMEOUT, events.step());
            found.extend(step.await.map_err(|_| AuditError::Slow)??);
        }
        events.files_read = 0;
        events.bytes_read = 0;
        let deadline = Instant::now() + limits::SCAN_TIMEOUT;

        // One event more than the page needs is collected, to find out whether another page follows.
        let mut next = None;
        while found.len() <= size && !events.is_finished() {
            let has_budget = events.files_read < self.files_max && events.bytes_read < AUDIT_READ_BYTES_MAX;
            let step = if has_budget { timeout_at(deadline, events.step()).await.ok() } else { None };
            let Some(step) = step else {
                next = Some(events.reached);
                break;
            };
            found.extend(step?);
        }

        if found.len() > size {
            found.truncate(size);
            next = found.last().map(|(position, _)| *position);
        }
        let next = next.map(|before| Cursor { from, before });
        Ok(EventPage { events: found.into_iter().map(|(_, event)| event).collect(), next })
    }

    /// Returns all events of a search in batches, some of which may be empty. They are read as they are taken.
    ///
    /// # Errors
    /// Like [`Self::events`].
    pub async fn export(&self, group: GroupId, search: EventSearch) -> Result<EventStream, AuditError> {
        let slot = timeout(limits::SCAN_TIMEOUT, self.export_slots.take(&group));
        let slot = slot.await.map_err(|_| AuditError::Busy)?;
        let events = Search::open(Arc::clone(&self.files), search).await?;

        let batches = futures::stream::try_unfold((events, slot), |(mut events, slot)| async move {
            if events.is_finished() {
                return Ok::<_, AuditError>(None);
            }
            let batch: Vec<_> = events.step().await?.into_iter().map(|(_, event)| event).collect();
            Ok(Some((batch, (events, slot))))
        });
        Ok(batches.boxed())
    }

    /// Whether the log still has the records from this time on.
    ///
    /// # Errors
    /// If the local files or the object store cannot be listed.
    pub async fn reaches_back_to(&self, from: Timestamp) -> Result<bool, AuditError> {
        Ok(self.files.kept_since(from).await?.is_some_and(|start| start <= from))
    }
}
