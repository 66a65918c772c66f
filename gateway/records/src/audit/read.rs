//! Reads audit records, newest first, from this gateway's local files and from the files that all gateways of its
//! region have uploaded.
//!
//! Records that another gateway has not uploaded yet are missing: about its last minute. A query reads a bounded amount
//! of data. If it reaches that bound or takes too long, the page says how far back it looked, and the client can
//! continue with a query for earlier records. A query lists only the hours and the kinds of record that it needs, and
//! every page covers some part of its period, so a client that continues reaches the end.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::PathBuf;
use std::sync::Arc;

use futures::StreamExt as _;
use roadstead_api::{Record, RecordBody, RecordKind};
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::team::Teams;
use roadstead_proto::image::filter::ImageFilter;
use roadstead_proto::limits;
use roadstead_proto::offload::offload;
use roadstead_proto::time::Timestamp;
use roadstead_storage::local_files::disk::LocalDisk;
use roadstead_storage::object::{SegmentFolder, SegmentKind, Segments};
use tokio::time::timeout;

pub use super::files::AuditError;
use super::files::{AuditFiles, SegmentSource};
use super::record::SEVERAL;
use super::segment::SegmentFormat;
use super::tail::{SegmentTail, time_of};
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

/// Number of audit log files that one query reads concurrently and holds in memory.
const CONCURRENT_READS: usize = 2;
/// Number of concurrent requests of one query for small things: compressed files, and listings of changes.
const CONCURRENT_REQUESTS: usize = 16;
/// How many bytes at the end of an audit log file are cached in memory. This is about 200 records, enough for two pages
/// of search results.
const TAIL_BYTES: usize = 128 * 1024;
/// A query caches the last lines of only this many audit log files, beginning with the newest. For each older file it
/// caches just the time of the newest record, so that later queries can tell whether to read the file.
const TAILS_PER_QUERY: usize = 32;

pub struct AuditReader {
    files: AuditFiles,
    /// Limits concurrent queries by the group of the caller.
    slots: ConcurrencyLimits<GroupId>,
    /// The number of files after which a query stops.
    pub(super) files_max: usize,
}

#[derive(Debug, Clone, Default)]
pub struct AuditSearch {
    /// Start of the time range to search (inclusive).
    pub from: Timestamp,
    /// End of the time range to search (exclusive).
    pub to: Timestamp,
    pub filter: AuditFilter,
    /// Number of newest matching records to leave out: those of earlier pages.
    pub skip: usize,
    /// Page size.
    pub take: usize,
    /// Keeps only the newest pull of each token at each address, so that a busy machine does not fill the page.
    pub is_one_per_machine: bool,
}

/// Conditions on a record. `None` matches everything.
#[derive(Debug, Clone, Default)]
pub struct AuditFilter {
    pub kind: Option<RecordKind>,
    pub group: Option<u64>,
    pub registry: Option<u64>,
    pub upstream: Option<u64>,
    /// Filter by image. Only records of pulls can match.
    pub image: Option<ImageFilter>,
    /// Filter by principal. The text matches a part of the principal's name, or a person's whole subject identifier.
    /// `team:NAME` matches a team.
    pub principal: Option<String>,
    /// The teams of each group, by its ID.
    pub teams: BTreeMap<u64, Teams>,
    /// Matches only pulls whose error contains this text. If `kind` is another one, it matches refused changes or
    /// sign-ins whose outcome contains the text.
    pub error: Option<String>,
    /// Matches only the records of this token.
    pub token: Option<u64>,
    /// Matches only successful pulls of these digests, and merged records that may include one.
    pub served: Option<BTreeSet<String>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AuditPage {
    /// Newest first.
    pub records: Vec<Record>,
    pub has_next: bool,
    /// Set if the query stopped early, because it read too much or took too long: no record before this time was read.
    /// It is always earlier than the end of the searched period.
    pub looked_back_to: Option<Timestamp>,
}

impl AuditSearch {
    /// Only the last lines of a log file are cached (`tail`). This returns the time of the newest record in the rest of
    /// the file, or `None` if the rest cannot contain a match for this search.
    fn newest_before(&self, tail: &SegmentTail) -> Option<Timestamp> {
        tail.earlier_record.filter(|at| *at >= self.from)
    }

    /// Whether the period overlaps the time from `start` up to, but not including, `end`.
    fn overlaps(&self, start: Timestamp, end: Timestamp) -> bool {
        start.max(self.from) < end.min(self.to)
    }

    fn may_match_in(&self, folder: SegmentFolder) -> bool {
        self.filter.segment_kind().is_none_or(|kind| kind == folder.kind())
            && self.overlaps(folder.start(), folder.end())
    }
}

impl AuditFilter {
    /// The kind of file that holds all matching records, if there is only one.
    fn segment_kind(&self) -> Option<SegmentKind> {
        Some(match self.kind? {
            RecordKind::Pull => SegmentKind::Pulls,
            RecordKind::Change | RecordKind::SignIn => SegmentKind::Changes,
        })
    }

    pub fn matches(&self, record: &Record) -> bool {
        let (registry, upstream) = match &record.body {
            RecordBody::Pull(pull) => (Some(pull.registry_id), pull.upstream_id),
            RecordBody::Change(change) => {
                let id_of =
                    |kind: &str| change.related.iter().chain([&change.object]).find(|object| object.kind == kind)?.id;
                (id_of("registry"), id_of("upstream"))
            }
        };

        let matches = |expected: Option<u64>, actual: Option<u64>| expected.is_none() || expected == actual;
        self.kind.is_none_or(|expected| expected == record.kind())
            && matches(self.group, record.group_id)
            && matches(self.registry, registry)
            && matches(self.upstream, upstream)
            && self.image.as_ref().is_none_or(|image| matches_image(image, record))
            && self.error.as_ref().is_none_or(|text| has_error(record, self.kind, text))
            && matches(self.token, record.principal.id)
            && self.served.as_ref().is_none_or(|digests| may_have_served(record, digests))
            && self.principal.as_ref().is_none_or(|text| self.matches_principal(text, record))
    }

    fn matches_principal(&self, text: &str, record: &Record) -> bool {
        let name = record.principal.short();
        let Some(wanted) = text.strip_prefix("team:") else {
            return record.principal.subject.as_deref() == Some(text)
                || name.to_lowercase().contains(&text.to_lowercase());
        };

        // The name of a CI job is its account, a space and the job's number.
        let account: &str =
            if record.principal.kind == "job" { name.split(' ').next().unwrap_or(&name) } else { &name };
        match record.group_id.and_then(|group| self.teams.get(&group)) {
            Some(teams) => teams.of(account) == wanted,
            None => Teams::default().of(account) == wanted,
        }
    }
}

fn has_error(record: &Record, wanted: Option<RecordKind>, text: &str) -> bool {
    match &record.body {
        RecordBody::Pull(pull) => pull.error.as_ref().is_some_and(|error| error.contains(text)),
        RecordBody::Change(change) => wanted.is_some() && change.outcome != "ok" && change.outcome.contains(text),
    }
}

fn may_have_served(record: &Record, digests: &BTreeSet<String>) -> bool {
    let RecordBody::Pull(pull) = &record.body else { return false };
    pull.reference == SEVERAL
        || (pull.status < 400 && pull.digest.as_ref().is_some_and(|digest| digests.contains(digest)))
}

fn matches_image(image: &ImageFilter, record: &Record) -> bool {
    let RecordBody::Pull(pull) = &record.body else { return false };
    // The image is `*` in a record that sums up pulls of several images. Such a record matches every image filter.
    if pull.image == SEVERAL {
        return true;
    }

    let separator = if pull.reference.contains(':') { '@' } else { ':' };
    let suffix = format!("{separator}{}", pull.reference);
    let matches_with_suffix = |suffix: &str| match &pull.name {
        Some(name) => image.matches_full_name(name, suffix),
        None => image.matches(&pull.image, suffix),
    };
    if matches_with_suffix(&suffix) {
        return true;
    }

    let filters_by_digest = image.as_str().contains("sha256:") || image.as_str().contains("sha512:");
    if filters_by_digest
        && let Some(digest) = &pull.digest
        && matches_with_suffix(&format!("@{digest}"))
    {
        return true;
    }

    // If a rule replaced the image, the filter also matches the image that the client asked for.
    let requested = pull.requested.as_deref().and_then(split_off_reference);
    requested.is_some_and(|(name, suffix)| image.matches_full_name(name, suffix))
}

/// Splits `host/path:tag` or `host/path@digest` before the `:` or `@`. The colon of a port is skipped.
fn split_off_reference(image: &str) -> Option<(&str, &str)> {
    let path_start = image.find('/')?;
    let path_length = image[path_start..].find([':', '@'])?;
    image.split_at_checked(path_start + path_length)
}

/// Searches the lines of one audit log file, and adds the newest matching records to `found`. A line is parsed only if
/// its time is new enough to make the result.
async fn scan_lines(
    tail: Arc<SegmentTail>,
    source: usize,
    query: &AuditSearch,
    found: &mut NewestRecords,
) -> Result<(), AuditError> {
    if tail.lines.is_empty() {
        return Ok(());
    }

    let AuditSearch { from, to, filter, .. } = query.clone();
    let mut newest = NewestRecords::new(found.max_records, query);
    let floor = found.floor();
    let scan = offload(move || {
        for (position, line) in tail.lines_backwards() {
            let Some(at) = time_of(line).filter(|at| (from..to).contains(at)) else { continue };
            if Some(at) <= floor.max(newest.floor()) {
                continue;
            }

            // A line that does not parse is skipped. It is the incomplete last line of a file whose process was killed.
            let Ok(mut record) = serde_json::from_slice::<Record>(line) else { continue };
            record.is_unverified = !tail.is_verified;
            if filter.matches(&record) {
                newest.add(at, source, position, record);
            }
        }
        newest
    });

    found.merge(scan.await?);
    Ok(())
}

/// The newest matching records found so far, at most `max_records`.
struct NewestRecords {
    max_records: usize,
    records: BTreeMap<RecordOrder, Record>,
    /// The newest record of each machine, if only that one is kept.
    by_machine: Option<HashMap<Machine, RecordOrder>>,
}

/// The time of a record, the inverted number of its file, and its position in that file.
type RecordOrder = (Timestamp, usize, usize);
/// The ID of a token and the address of its client.
type Machine = (Option<u64>, Option<String>);

impl NewestRecords {
    fn new(max_records: usize, query: &AuditSearch) -> Self {
        Self { max_records, records: BTreeMap::new(), by_machine: query.is_one_per_machine.then(HashMap::new) }
    }

    fn add(&mut self, at: Timestamp, source: usize, position: usize, record: Record) {
        // Among records of the same time, the one written later counts as newer. The order between gateways is
        // arbitrary.
        self.insert((at, usize::MAX - source, position), record);
    }

    fn insert(&mut self, order: RecordOrder, record: Record) {
        if let (Some(by_machine), RecordBody::Pull(pull)) = (&mut self.by_machine, &record.body) {
            let newest = by_machine.entry((record.principal.id, pull.client.clone())).or_insert(order);
            if *newest > order {
                return;
            }
            self.records.remove(&std::mem::replace(newest, order));
        }

        self.records.insert(order, record);
        if self.records.len() > self.max_records {
            self.records.pop_first();
        }
    }

    /// The time of the oldest collected record, once `max_records` are collected. From then on, only newer records can
    /// make the result.
    fn floor(&self) -> Option<Timestamp> {
        if self.records.len() != self.max_records {
            return None;
        }
        self.records.keys().next().map(|(oldest, _, _)| *oldest)
    }

    /// Whether records older than `at` can no longer make the result, because enough newer ones are collected.
    fn excludes_before(&self, at: Timestamp) -> bool {
        Some(at) <= self.floor()
    }

    /// Merges two sets and keeps the newest records of both.
    fn merge(&mut self, others: Self) {
        for (order, record) in others.records {
            self.insert(order, record);
        }
    }
}

/// The progress of a query.
struct ScanState {
    newest: NewestRecords,
    /// All records from this time onwards have been read.
    back_to: Timestamp,
    /// The number of files that have been searched.
    files: usize,
    /// The number of bytes that have been searched.
    bytes: usize,
}

impl ScanState {
    /// Notes that all unread records are older than `at`. Returns `true` if they cannot make the result.
    fn advance_to(&mut self, at: Timestamp) -> bool {
        self.back_to = self.back_to.min(at);
        self.newest.excludes_before(at)
    }
}

/// Why the search through the audit log files ended.
enum ScanEnd {
    /// No unread file can contribute to the result.
    Complete,
    /// The query reached its limit on files or bytes.
    LimitReached,
}

impl AuditReader {
    pub(super) fn new(
        dir: PathBuf,
        disk: LocalDisk,
        segments: Segments,
        format: SegmentFormat,
        metrics: RecordMetrics,
    ) -> Self {
        let slots = ConcurrencyLimits::new(AUDIT_QUERIES_MAX, AUDIT_QUERIES_PER_GROUP_MAX);
        Self { files: AuditFiles::new(dir, disk, segments, format, metrics), slots, files_max: AUDIT_READ_FILES_MAX }
    }

    /// Returns a page of the records that match `query`. `group` is the caller's tenant, whose concurrent queries are
    /// limited. A query that takes too long returns what it found until then.
    ///
    /// # Errors
    /// If the local files or the object store cannot be read in time, or too many other queries are running.
    pub async fn read(&self, group: GroupId, query: &AuditSearch) -> Result<AuditPage, AuditError> {
        let slot = timeout(limits::SCAN_TIMEOUT, self.slots.take(&group));
        let _slot = slot.await.map_err(|_| AuditError::Busy)?;

        // One record more than the page needs is collected, to find out whether another page follows.
        let max_records = query.skip.saturating_add(query.take).saturating_add(1).min(limits::AUDIT_RECORDS_MAX + 1);
        let newest = NewestRecords::new(max_records, query);
        let mut state = ScanState { newest, back_to: query.to, files: 0, bytes: 0 };
        let is_complete = match timeout(limits::SCAN_TIMEOUT, self.scan_files(query, &mut state)).await {
            Ok(scanned) => matches!(scanned?, ScanEnd::Complete),
            Err(_) if state.back_to == query.to => return Err(AuditError::Slow),
            Err(_) => false,
        };

        let ScanState { newest: NewestRecords { mut records, .. }, back_to, .. } = state;
        if !is_complete {
            // The query stopped early. Records older than `back_to` are dropped, because files that were not read may
            // hold more records of that period.
            records.retain(|(at, _, _), _| *at >= back_to);
        }

        let has_next = records.len() > query.skip.saturating_add(query.take);
        let records = records.into_values().rev().skip(query.skip).take(query.take).collect();
        Ok(AuditPage { records, has_next, looked_back_to: (!is_complete).then_some(back_to) })
    }

    /// Searches the audit log files, newest first. Cancel safe: the progress is kept in `state`.
    async fn scan_files(&self, query: &AuditSearch, state: &mut ScanState) -> Result<ScanEnd, AuditError> {
        let local = self.files.local().await?;
        let mut days = self.files.days(&local).await?;
        days.retain(|day| query.overlaps(day.start(), day.after(1).start()));
        // An hour of pulls has many files, and often enough matches. An hour of changes has few, so many are needed.
        let is_of_changes = query.filter.segment_kind() == Some(SegmentKind::Changes);
        let concurrent_hours = if is_of_changes { CONCURRENT_REQUESTS } else { 1 };

        for day in days.into_iter().rev() {
            if state.advance_to(day.after(1).start()) {
                return Ok(ScanEnd::Complete);
            }

            let folders = self.files.folders(day, &local).await?;
            let folders: Vec<_> = folders.into_iter().rev().filter(|folder| query.may_match_in(*folder)).collect();
            let hours: Vec<_> = folders.chunk_by(|left, right| left.start() == right.start()).collect();
            let listings: Vec<_> =
                hours.iter().map(|hour| self.files.sources(hour, &local, query.from, query.to)).collect();
            let mut listings = futures::stream::iter(listings).buffered(concurrent_hours);

            for hour in &hours {
                if state.advance_to(hour[0].end()) {
                    return Ok(ScanEnd::Complete);
                }

                let Some(sources) = listings.next().await else { break };
                let sources = sources?;
                if let Some(end) = self.scan_hour(&sources, query, state).await? {
                    return Ok(end);
                }
            }
        }
        Ok(ScanEnd::Complete)
    }

    /// Searches the files of one hour, newest first. Returns `None` if the search goes on with the hour before.
    async fn scan_hour(
        &self,
        sources: &[SegmentSource],
        query: &AuditSearch,
        state: &mut ScanState,
    ) -> Result<Option<ScanEnd>, AuditError> {
        let numbered = sources.iter().cloned().zip(state.files..);
        let prefetches: Vec<_> = numbered.map(|(source, number)| self.prefetch(source, number, query)).collect();
        let mut reads = futures::stream::iter(prefetches)
            .buffered(CONCURRENT_REQUESTS)
            .map(|(source, number)| self.read_ahead(source, number, query))
            .buffered(CONCURRENT_READS)
            .boxed();

        for source in sources {
            if state.advance_to(source.end()) {
                return Ok(Some(ScanEnd::Complete));
            }
            // Files overlap in time. A query that stopped before it had read all files at the end of its period would
            // be repeated forever.
            let has_advanced = state.back_to < query.to;
            if has_advanced && (state.files >= self.files_max || state.bytes >= AUDIT_READ_BYTES_MAX) {
                return Ok(Some(ScanEnd::LimitReached));
            }

            let Some(read) = reads.next().await else { break };
            if let Some(tail) = read? {
                state.bytes += self.scan_segment(source, state.files, tail, query, &mut state.newest).await?;
            }
            state.files += 1;
        }
        Ok(None)
    }

    /// Downloads a small file that [`Self::read_ahead`] will need. Returns `source` and `number` for that call.
    async fn prefetch(&self, mut source: SegmentSource, number: usize, query: &AuditSearch) -> (SegmentSource, usize) {
        if self.files.cached_tail(&source).is_none_or(|tail| needs_whole_file(&tail, number, query)) {
            self.files.prefetch(&mut source).await;
        }
        (source, number)
    }

    /// Loads the lines of an audit log file that the query searches first. `number` counts the files of the query, from
    /// the newest.
    ///
    /// For the first `TAILS_PER_QUERY` files, this normally returns the cached last lines. Older files have no cached
    /// lines, so they are read completely if they may contain a match.
    async fn read_ahead(
        &self,
        source: SegmentSource,
        number: usize,
        query: &AuditSearch,
    ) -> Result<Option<Arc<SegmentTail>>, AuditError> {
        match self.files.read_tail(&source, kept_bytes(number)).await? {
            Some(tail) if needs_whole_file(&tail, number, query) => {
                self.files.read_whole(&source, kept_bytes(number)).await
            }
            tail => Ok(tail),
        }
    }

    /// Searches the cached end of a file, and then the whole file if an earlier line may be among the newest matches.
    /// Returns the number of searched bytes.
    async fn scan_segment(
        &self,
        source: &SegmentSource,
        number: usize,
        tail: Arc<SegmentTail>,
        query: &AuditSearch,
        found: &mut NewestRecords,
    ) -> Result<usize, AuditError> {
        let mut bytes = tail.lines.len();
        let earlier = query.newest_before(&tail);
        scan_lines(tail, number, query, found).await?;

        if earlier.is_some_and(|at| !found.excludes_before(at))
            && let Some(whole) = self.files.read_whole(source, kept_bytes(number)).await?
        {
            bytes = whole.lines.len();
            scan_lines(whole, number, query, found).await?;
        }
        Ok(bytes)
    }
}

fn needs_whole_file(tail: &SegmentTail, number: usize, query: &AuditSearch) -> bool {
    number >= TAILS_PER_QUERY && query.newest_before(tail).is_some()
}

fn kept_bytes(number: usize) -> usize {
    if number < TAILS_PER_QUERY { TAIL_BYTES } else { 0 }
}
