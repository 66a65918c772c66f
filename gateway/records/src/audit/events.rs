//! Searches the audit log for events: whole pulls, changes, sign-ins and gaps. A page and an export read the same
//! sequence, so they cannot disagree.

use std::fmt;
use std::ops::Range;
use std::str::FromStr;
use std::sync::Arc;

use roadstead_api::{AuditEvent, Record};
use roadstead_proto::offload::offload;
use roadstead_proto::time::Timestamp;

use super::files::{AuditError, AuditFiles};
use super::filter::AuditFilter;
use super::lines::{Line, Lines, Position};
use super::record::SEVERAL;
use super::replay::{REACH, Replay};

#[derive(Debug, Clone, Default)]
pub struct EventSearch {
    /// An event belongs to the time of its first request.
    pub period: Range<Timestamp>,
    pub filter: AuditFilter,
    /// Whether the reader may see details of the internal network.
    pub is_for_admin: bool,
    /// When the server was set up. If the log begins on a later day, a search of the time between them ends with a gap.
    pub set_up_at: Option<Timestamp>,
    /// Where an earlier page of the same search has ended.
    pub cursor: Option<Cursor>,
}

impl EventSearch {
    /// The place before which the events that are left lie.
    pub(super) fn end(&self) -> Position {
        let end_of_period = Position::start_of(self.period.end);
        self.cursor.map_or(end_of_period, |cursor| cursor.before.min(end_of_period))
    }

    /// Whether the event at `position` is one of those that are left to find.
    pub(super) fn includes(&self, position: &Position, event: &AuditEvent) -> bool {
        // The lost records might have matched any filter. A gap that began earlier may also reach into the period.
        if event.first().is_gap() {
            return *position < self.end() && event.first().time() >= Some(self.period.start);
        }
        (Position::start_of(self.period.start)..self.end()).contains(position) && self.filter.matches_event(event)
    }
}

/// The part of a search that is left. Clients treat its text as opaque.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cursor {
    /// The start of the period. If it was relative to the time of the request, it must not move between pages.
    pub from: Timestamp,
    pub(super) before: Position,
}

impl Cursor {
    /// How far back the search has got.
    pub fn reached(self) -> Timestamp {
        self.before.at
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Position { at, is_single, file, offset } = self.before;
        write!(f, "{:x}.{:x}.{}.{file:x}.{offset:x}", self.from.0, at.0, u8::from(is_single))
    }
}

impl FromStr for Cursor {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let numbers: Result<Vec<_>, _> = text.split('.').map(|part| u64::from_str_radix(part, 16)).collect();
        let [from, at, is_single @ (0 | 1), file, offset] = numbers.map_err(drop)?[..] else { return Err(()) };
        let before = Position { at: Timestamp(at), is_single: is_single == 1, file, offset };
        Ok(Self { from: Timestamp(from), before })
    }
}

#[derive(Debug, Clone, Default)]
pub struct EventPage {
    /// Newest first.
    pub events: Vec<AuditEvent>,
    /// Where the search continues. `None` once the period is covered.
    pub next: Option<Cursor>,
}

/// The events of one search in the files, newest first.
pub(super) struct Events {
    pub(super) lines: Lines,
    /// `None` while it is lent to another thread, and after the end.
    replay: Option<Replay>,
    selection: Arc<Selection>,
    /// All events from this place on have been returned.
    pub(super) reached: Position,
}

struct Selection {
    search: EventSearch,
    /// The conditions of the filter in which all requests of a pull agree, so that they can be applied to each record.
    of_client: AuditFilter,
}

impl Events {
    pub(super) async fn open(files: Arc<AuditFiles>, search: EventSearch) -> Result<Self, AuditError> {
        let EventSearch { period, filter, .. } = &search;
        let end = search.end();
        let with_margins = period.start.before(REACH)..end.at.after(REACH);
        let lines = Lines::open(files, with_margins, filter.segment_kind()).await?;

        let of_client = AuditFilter { image: None, upstream: None, served: None, ..filter.clone() };
        let selection = Selection { search, of_client };
        Ok(Self { lines, replay: Some(Replay::default()), selection: Arc::new(selection), reached: end })
    }

    pub(super) fn is_finished(&self) -> bool {
        self.replay.is_none()
    }

    /// Does a bounded amount of work, and returns the events that it has finished. Not cancel safe: only `reached` stays
    /// valid.
    pub(super) async fn step(&mut self) -> Result<Vec<(Position, AuditEvent)>, AuditError> {
        let lines = self.lines.step().await?;
        let end = self.lines.end();
        let Some(mut replay) = self.replay.take() else { return Ok(Vec::new()) };

        let selection = Arc::clone(&self.selection);
        let replaying = offload(move || {
            let events = selection.replay(&mut replay, lines, end);
            (replay, events)
        });
        let (replay, events) = replaying.await?;

        if let Some(finished_from) = replay.finished_from.filter(|position| *position < self.reached) {
            self.reached = finished_from;
        }
        if end.is_some() {
            self.replay = Some(replay);
        }
        Ok(events)
    }
}

impl Selection {
    /// `end` is [`Lines::end`] after `lines`.
    fn replay(&self, replay: &mut Replay, lines: Vec<Line>, end: Option<Timestamp>) -> Vec<(Position, AuditEvent)> {
        for Line { position, bytes, is_verified } in lines {
            if let Some((client, digest)) = served_layer(&bytes) {
                replay.add_served_layer(position, client, digest);
                continue;
            }

            // A line that does not parse is the incomplete last line of a file whose process was killed.
            let Ok(record) = serde_json::from_slice::<Record>(&bytes) else { continue };
            let is_interim = record.pull().is_some_and(|pull| pull.is_partial);
            if record.is_gap() || (!is_interim && self.of_client.matches(&record)) {
                replay.add(position, Record { is_unverified: !is_verified, ..record });
            }
        }

        match end {
            Some(end) => replay.advance(end),
            None => replay.finish(),
        }

        let mut events = std::mem::take(&mut replay.events);
        events.retain(|(position, event)| self.search.includes(position, event));
        for record in events.iter_mut().flat_map(|(_, event)| &mut event.records) {
            record.prepare_for_reader(self.search.is_for_admin);
        }
        events
    }
}

/// The client and the digest, if the line is about a layer that was served. These are most of the log, so they are
/// recognised without parsing. Quotes in values are escaped, so no client can make another record look like one.
fn served_layer(line: &[u8]) -> Option<(&str, &str)> {
    let text = std::str::from_utf8(line).ok().filter(|text| text.contains(r#""operation":"blob""#))?;
    let is_served = text.contains(r#""status":2"#) || text.contains(r#""status":3"#);
    if !is_served || text.contains(r#""error":"#) || text.contains(r#""is_partial":"#) {
        return None;
    }

    let value_after = |name: &str| text.split_once(name)?.1.split('"').next();
    let digest = value_after(r#""reference":""#).filter(|digest| *digest != SEVERAL)?;
    Some((value_after(r#""client":""#).unwrap_or_default(), digest))
}
