//! Reads the lines of all audit log files as one sequence, newest first. Only the files that overlap in time are in memory
//! together, however long the period is.

use std::collections::{BinaryHeap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all, try_join_all};
use roadstead_proto::day::Day;
use roadstead_proto::limits;
use roadstead_proto::offload::offload;
use roadstead_proto::time::Timestamp;
use roadstead_storage::object::{SegmentFolder, SegmentKind, SegmentName};

use super::file_content::{FileContent, time_of};
use super::files::{AuditError, AuditFiles, CONCURRENT_REQUESTS, SegmentSource};
use super::gaps::{Gap, GapCause};
use super::spool;

/// Most lines that one step returns.
const LINES_OF_A_STEP: usize = 1000;
/// A file of this size is read a second time, rather than kept in memory while newer files are read.
const LARGE_FILE: usize = 1024 * 1024;

/// A place in the order of the log. It stays the same when a file is uploaded, and is the same at every gateway.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    pub(super) at: Timestamp,
    /// False for the start of a merged record, which comes before the other records of its millisecond.
    pub(super) is_single: bool,
    /// See [`spool::file_number`].
    pub(super) file: u64,
    pub(super) offset: u64,
}

impl Position {
    /// The place before all records of this millisecond.
    pub(super) fn start_of(at: Timestamp) -> Self {
        Self { at, is_single: false, file: 0, offset: 0 }
    }
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Line {
    pub(super) position: Position,
    pub(super) bytes: Box<[u8]>,
    pub(super) is_verified: bool,
}

pub(super) struct Lines {
    files: Arc<AuditFiles>,
    period: Range<Timestamp>,
    kind: Option<SegmentKind>,
    local: Vec<SegmentSource>,
    /// The days and the hours that have not been listed, oldest first.
    days: Vec<Day>,
    hours: Vec<Vec<SegmentFolder>>,
    /// How many hours are listed at once. It grows, because the first hour is often enough for a page.
    hours_at_once: usize,
    /// The listed files that have not been read, the one that may have the newest line first.
    unread: VecDeque<UnreadFile>,
    ready: BinaryHeap<Line>,
    pub(super) files_read: usize,
    pub(super) bytes_read: usize,
}

struct UnreadFile {
    source: SegmentSource,
    /// All lines of the file are older than this.
    end: Timestamp,
    is_prefetched: bool,
}

impl Lines {
    pub(super) async fn open(
        files: Arc<AuditFiles>,
        period: Range<Timestamp>,
        kind: Option<SegmentKind>,
    ) -> Result<Self, AuditError> {
        let local = files.local().await?;
        let mut days = Vec::from_iter(files.days(&local).await?);
        days.retain(|day| day.start() < period.end && day.after(1).start() > period.start);

        Ok(Self {
            files,
            period,
            kind,
            local,
            days,
            hours: Vec::new(),
            hours_at_once: 1,
            unread: VecDeque::new(),
            ready: BinaryHeap::new(),
            files_read: 0,
            bytes_read: 0,
        })
    }

    /// All lines that have not been returned are older than this. `None` once there are no more.
    pub(super) fn end(&self) -> Option<Timestamp> {
        let of_ready = self.ready.peek().map(|line| line.position.at.after(Duration::from_millis(1)));
        of_ready.max(self.end_of_unread())
    }

    fn end_of_unread(&self) -> Option<Timestamp> {
        let of_files = self.unread.front().map(|file| file.end);
        let of_hours = self.hours.last().map(|hour| hour[0].end());
        let of_days = self.days.last().map(|day| day.after(1).start());
        of_files.or(of_hours).or(of_days)
    }

    /// Returns the next lines. If it has to list or read a file first, it does only that, and returns none.
    pub(super) fn step(&mut self) -> BoxFuture<'_, Result<Vec<Line>, AuditError>> {
        // Boxed, so that it is compiled with this crate. A release build does not optimise those that search the log.
        Box::pin(self.advance())
    }

    async fn advance(&mut self) -> Result<Vec<Line>, AuditError> {
        let unread_end = self.end_of_unread();
        let mut lines = Vec::new();
        while lines.len() < LINES_OF_A_STEP
            && self.ready.peek().is_some_and(|line| Some(line.position.at) >= unread_end)
        {
            lines.extend(self.ready.pop());
        }
        if !lines.is_empty() {
            return Ok(lines);
        }

        if !self.unread.is_empty() {
            self.read_file().await?;
        } else if !self.hours.is_empty() {
            self.list_hours().await?;
        } else if let Some(day) = self.days.pop() {
            self.list_day(day).await?;
        }
        Ok(lines)
    }

    async fn list_day(&mut self, day: Day) -> Result<(), AuditError> {
        let mut folders = Vec::from_iter(self.files.folders(day, &self.local).await?);
        folders.retain(|folder| {
            let is_in_period = folder.start() < self.period.end && folder.end() > self.period.start;
            is_in_period && self.kind.is_none_or(|kind| kind == folder.kind())
        });

        self.hours = folders.chunk_by(|left, right| left.start() == right.start()).map(<[_]>::to_vec).collect();
        Ok(())
    }

    async fn list_hours(&mut self) -> Result<(), AuditError> {
        let hours = self.hours.split_off(self.hours.len().saturating_sub(self.hours_at_once));
        self.hours_at_once = (2 * self.hours_at_once).min(CONCURRENT_REQUESTS);

        let mut listings = Vec::new();
        for hour in hours.iter().rev() {
            listings.push(self.files.sources(hour, &self.local, self.period.start, self.period.end));
        }
        let listings = try_join_all(listings).await?;

        for (hour, sources) in hours.iter().rev().zip(listings) {
            for source in sources {
                self.unread.push_back(UnreadFile {
                    end: source.end().min(hour[0].end()),
                    source,
                    is_prefetched: false,
                });
            }
        }
        Ok(())
    }

    async fn read_file(&mut self) -> Result<(), AuditError> {
        self.prefetch().await;
        let Some(file) = self.unread.pop_front() else { return Ok(()) };

        let Some(content) = self.files.read(&file.source).await? else { return Ok(()) };
        let size = content.lines.len();
        self.files_read += 1;
        self.bytes_read += size;

        let name = file.source.name.clone();
        let period = self.period.clone();
        let lines = offload(move || split(&content, &name, &period)).await?;

        // A name only tells when a file begins. A busy gateway fills dozens of files in a minute, and it is not known
        // which of them has the newest line until all have been read.
        let Some(newest) = lines.iter().map(|line| line.position.at).max() else { return Ok(()) };
        let end = newest.after(Duration::from_millis(1));
        let newer_files = self.unread.partition_point(|other| other.end > end);
        if size >= LARGE_FILE && newer_files > 0 {
            self.unread.insert(newer_files, UnreadFile { end, ..file });
        } else {
            self.ready.extend(lines);
        }
        Ok(())
    }

    /// Downloads the next few small files together, because a request to a bucket takes much longer than their lines.
    async fn prefetch(&mut self) {
        if self.unread.front().is_none_or(|file| file.is_prefetched) {
            return;
        }

        let mut downloads = Vec::new();
        for file in self.unread.iter_mut().take(CONCURRENT_REQUESTS) {
            if !std::mem::replace(&mut file.is_prefetched, true) {
                downloads.push(self.files.prefetch(&mut file.source));
            }
        }
        join_all(downloads).await;
    }
}

fn split(content: &FileContent, name: &SegmentName, period: &Range<Timestamp>) -> Vec<Line> {
    let file = spool::file_number(name);
    let mut lines = Vec::new();
    let mut add = |offset: usize, bytes: &[u8]| {
        if let Some(at) = time_of(bytes).filter(|at| period.contains(at)) {
            let position = Position { at, is_single: true, file, offset: offset as u64 };
            lines.push(Line { position, bytes: bytes.into(), is_verified: content.is_verified });
        }
    };

    for (offset, bytes) in content.numbered_lines() {
        add(offset, bytes);
    }
    if let Some(gap) = unreadable_part(content, name) {
        add(content.lines.len() + 1, &gap.line("-").bytes);
    }
    lines
}

/// The gap for a file that was damaged in the object store, so that some or all of its lines cannot be read.
fn unreadable_part(content: &FileContent, name: &SegmentName) -> Option<Gap> {
    if content.is_verified || content.lines.ends_with(b"\n") {
        return None;
    }

    let first_at = spool::first_record_at(name)?;
    let last_at = first_at.after(limits::AUDIT_SEGMENT_AGE).min(name.folder().end()).before(Duration::from_millis(1));
    Some(Gap { kind: name.folder().kind(), cause: GapCause::Damaged, first_at, last_at, records: 0 })
}
