//! Searches a period of the audit log: in its indexes where that is possible, and in its files elsewhere.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use futures::future::join_all;
use roadstead_api::{AuditEvent, EventKind};
use roadstead_proto::time::Timestamp;
use roadstead_storage::object::{IndexSpan, StoredIndex};
use tracing::debug;

use super::events::{Cursor, EventSearch, Events};
use super::files::{AuditError, AuditFiles};
use super::gaps;
use super::index::{IndexedEvents, Lookup};
use super::lines::Position;

/// The most indexes that are opened together, because a bucket takes much longer to respond than an index to search.
const INDEXES_AT_ONCE: usize = 8;

/// The events of one search, newest first.
pub(super) struct Search {
    files: Arc<AuditFiles>,
    search: EventSearch,
    lookup: Option<Arc<Lookup>>,
    /// The indexes of the rest of the period, newest first. The opened ones come before the others. One that has failed
    /// to open is `None`.
    opened: VecDeque<(IndexSpan, Option<IndexedEvents>)>,
    unopened: VecDeque<StoredIndex>,
    /// It grows, because the first index is often enough for a page.
    indexes_at_once: usize,
    stretch: Option<Stretch>,
    is_finished: bool,
    /// All events from this place on have been returned.
    pub(super) reached: Position,
    /// How much has been read from the files of the log.
    pub(super) files_read: usize,
    pub(super) bytes_read: usize,
}

/// The part of the period that is being searched.
struct Stretch {
    start: Timestamp,
    source: Source,
}

enum Source {
    Files(Box<Events>),
    Index(IndexedEvents),
}

impl Search {
    pub(super) async fn open(files: Arc<AuditFiles>, search: EventSearch) -> Result<Self, AuditError> {
        let reached = search.end();
        let lookup = Lookup::new(&files, &search);
        let unopened = match &lookup {
            Some(lookup) => lookup.indexes(reached).await?,
            None => VecDeque::new(),
        };

        Ok(Self {
            files,
            search,
            lookup,
            opened: VecDeque::new(),
            unopened,
            indexes_at_once: 1,
            stretch: None,
            is_finished: false,
            reached,
            files_read: 0,
            bytes_read: 0,
        })
    }

    pub(super) fn is_finished(&self) -> bool {
        self.is_finished
    }

    /// Does a bounded amount of work, and returns the events that it has finished. Not cancel safe: only `reached` stays
    /// valid.
    pub(super) async fn step(&mut self) -> Result<Vec<(Position, AuditEvent)>, AuditError> {
        let mut stretch = match self.stretch.take() {
            Some(stretch) => stretch,
            None if self.is_finished => return Ok(Vec::new()),
            None => self.next_stretch().await?,
        };

        let (mut events, reached, has_ended) = match &mut stretch.source {
            Source::Files(files) => {
                let events = files.step().await?;
                self.files_read += std::mem::take(&mut files.lines.files_read);
                self.bytes_read += std::mem::take(&mut files.lines.bytes_read);
                (events, files.reached, files.is_finished())
            }
            Source::Index(index) => match index.step().await {
                Ok(events) => (events, index.reached, index.is_finished()),
                Err(error) => {
                    debug!(%error, "a search of the audit log continues without an index");
                    self.stretch = Some(self.in_files(stretch.start).await?);
                    return Ok(Vec::new());
                }
            },
        };

        // A gap that begins before this stretch and reaches into it belongs to the next one, if there is any.
        let start = Position::start_of(stretch.start);
        let is_last = stretch.start <= self.search.period.start;
        events.retain(|(position, _)| is_last || *position >= start);
        let reached = match (has_ended, is_last) {
            (true, _) => start,
            (false, true) => reached,
            (false, false) => reached.max(start),
        };

        if has_ended
            && is_last
            && let Some(set_up_at) = self.search.set_up_at
        {
            let period = &self.search.period;
            events.extend(deleted_part(&self.files, period.start.max(set_up_at)..period.end).await?);
        }

        self.reached = self.reached.min(reached);
        if !has_ended {
            self.stretch = Some(stretch);
        }
        self.is_finished = has_ended && is_last;
        Ok(events)
    }

    async fn next_stretch(&mut self) -> Result<Stretch, AuditError> {
        let from = self.search.period.start;
        let opened = self.opened.front().map(|(span, _)| *span);
        let Some(span) = opened.or(self.unopened.front().map(|index| index.name.span)) else {
            return self.in_files(from).await;
        };
        if Position::start_of(span.end()) < self.reached {
            return self.in_files(span.end()).await;
        }

        if self.opened.is_empty() {
            self.open_indexes().await;
        }
        let start = span.start().max(from);
        match self.opened.pop_front() {
            Some((_, Some(index))) => Ok(Stretch { start, source: Source::Index(index) }),
            _ => self.in_files(start).await,
        }
    }

    async fn open_indexes(&mut self) {
        let Some(lookup) = &self.lookup else { return };
        let count = self.indexes_at_once.min(self.unopened.len());
        self.indexes_at_once = (2 * self.indexes_at_once).min(INDEXES_AT_ONCE);

        let (mut spans, mut openings) = (Vec::new(), Vec::new());
        for index in self.unopened.drain(..count) {
            spans.push(index.name.span);
            openings.push(Arc::clone(lookup).open(index));
        }
        self.opened.extend(spans.into_iter().zip(join_all(openings).await));
    }

    /// Continues in the files, from where the search has got back to `start`.
    async fn in_files(&mut self, start: Timestamp) -> Result<Stretch, AuditError> {
        let cursor = Some(Cursor { from: start, before: self.reached });
        let search = EventSearch { period: start..self.search.period.end, cursor, ..self.search.clone() };
        let events = Events::open(Arc::clone(&self.files), search).await?;
        Ok(Stretch { start, source: Source::Files(Box::new(events)) })
    }
}

/// The gap for the start of `period`, if its records have been deleted.
async fn deleted_part(
    files: &AuditFiles,
    period: Range<Timestamp>,
) -> Result<Option<(Position, AuditEvent)>, AuditError> {
    let from = period.start;
    let Some(kept_since) = files.kept_since(from).await? else { return Ok(None) };
    if period.is_empty() || kept_since <= from {
        return Ok(None);
    }

    let gap = AuditEvent::new(from.into(), EventKind::Gap, 1, vec![gaps::before_the_log(period, kept_since)]);
    Ok(Some((Position::start_of(from), gap)))
}
