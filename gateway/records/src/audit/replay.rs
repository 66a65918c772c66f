//! Turns the stored records into events, while they are read from the newest to the oldest.
//!
//! [`OpenPulls`] works forward in time. So the log is cut into the minutes of the clock, and each minute is replayed with
//! the requests of [`PULL_SPAN`] before and after it. Only the pulls that begin in that minute are kept. Every search
//! replays a minute with the same requests, so it finds the same pulls, wherever its period or its page begins.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::hash::BuildHasher as _;
use std::time::Duration;

use roadstead_api::{AuditEvent, EventKind, PullLine, Record, RecordKind, iso8601};
use roadstead_base::memory::hasher::SeededHasher;
use roadstead_proto::time::{MINUTE, Timestamp};

use super::lines::Position;
use super::record::{SEVERAL, start_of_minute};
use crate::pulls::open_pulls::{OpenPulls, PULL_SPAN, State};
use crate::pulls::request::{Content, Outcome, Request, client_key};

/// How far from an event the records can be that decide about it: the rest of its minute, the span of a pull, and the
/// minute of a merged record.
pub(super) const REACH: Duration = PULL_SPAN.saturating_add(Duration::from_mins(2));
/// A replay sees at least this many records before and after its own, even if they cover less than the span of a pull.
/// This bounds the memory, however busy the gateways were.
const MARGIN_RECORDS: usize = 6000;
/// The most served layers that are remembered, 50 bytes each.
const SERVED_LAYERS_MAX: usize = 200_000;
/// How much the clocks of two gateways may differ before Roadstead reports it.
const CLOCK_SKEW: Duration = Duration::from_secs(5);
/// How many of the next requests are examined to find one that should have come first.
const LOOK_AHEAD: usize = 256;

struct Entry {
    record: Record,
    /// The place of its first request.
    position: Position,
    /// The [`client_key`] and the requests. `None` if the record cannot belong to a pull.
    request: Option<(u64, Request)>,
    /// If it is a failed layer, the place at which the client next got that layer.
    served_at: Option<Position>,
}

#[derive(Default)]
pub(super) struct Replay {
    /// The records that have not been replayed.
    waiting: BTreeMap<Position, Entry>,
    /// Those that have, as far as an earlier pull can reach. The newest first.
    replayed: VecDeque<Entry>,
    /// The earliest place at which a client got a layer, by [`layer_key`].
    served_layers: HashMap<u64, Position, SeededHasher>,
    /// How many records have been added, and the place of the last one that completed a margin.
    added: usize,
    margin_end: Option<Position>,
    /// The finished events, newest first.
    pub(super) events: Vec<(Position, AuditEvent)>,
    /// All events from this place on are finished.
    pub(super) finished_from: Option<Position>,
}

impl Replay {
    /// Adds a record that is older than all records before it.
    pub(super) fn add(&mut self, position: Position, record: Record) {
        self.advance(position.at.after(Duration::from_millis(1)));

        let mut entry = Entry::new(position, record);
        if let Some(line) = entry.record.pull().filter(|line| line.operation == "blob") {
            let key = layer_key(line.client.as_deref().unwrap_or_default(), &line.reference);
            entry.served_at = self.served_layers.get(&key).copied();
        }
        self.waiting.insert(entry.position, entry);

        self.added += 1;
        if self.added.is_multiple_of(MARGIN_RECORDS)
            && let Some(margin_end) = self.margin_end.replace(position)
        {
            self.finish_from(margin_end);
        }
    }

    /// Like [`Self::add`], for a layer that was served. Its record is not kept, but shows whether a retry has succeeded.
    pub(super) fn add_served_layer(&mut self, position: Position, client: &str, digest: &str) {
        if self.served_layers.len() >= SERVED_LAYERS_MAX {
            self.served_layers.retain(|_, place| place.at.since(position.at) <= MINUTE);
            if self.served_layers.len() >= SERVED_LAYERS_MAX / 2 {
                self.served_layers.clear();
            }
        }
        self.served_layers.insert(layer_key(client, digest), position);
    }

    /// Notes that all further records are older than `end`.
    pub(super) fn advance(&mut self, end: Timestamp) {
        let first_complete_minute = start_of_minute(end.after(PULL_SPAN + MINUTE - Duration::from_millis(1)));
        self.finish_from(Position::start_of(first_complete_minute));
    }

    /// Notes that there are no further records.
    pub(super) fn finish(&mut self) {
        self.finish_from(Position::start_of(Timestamp(0)));
    }

    fn finish_from(&mut self, from: Position) {
        while let Some((newest, _)) = self.waiting.last_key_value().filter(|(newest, _)| **newest >= from) {
            let minute = start_of_minute(newest.at);
            let own = self.waiting.split_off(&from.max(Position::start_of(minute)));
            self.replay(minute, own.into_values().collect());
        }
        self.finished_from = Some(self.finished_from.map_or(from, |known| known.min(from)));
    }

    /// Finishes the events that begin with the `own` records of a minute. The oldest record comes first.
    fn replay(&mut self, minute: Timestamp, own: Vec<Entry>) {
        let span = minute.before(PULL_SPAN)..minute.after(MINUTE + PULL_SPAN);
        let mut by_client: HashMap<u64, Vec<&Entry>, SeededHasher> = HashMap::default();
        for (client, _) in own.iter().filter_map(|entry| entry.request.as_ref()) {
            by_client.entry(*client).or_default();
        }
        for entry in self.waiting.values().chain(&own).chain(self.replayed.iter().rev()) {
            if let Some((client, request)) = &entry.request
                && request.last_at >= span.start
                && request.first_at < span.end
                && let Some(entries) = by_client.get_mut(client)
            {
                entries.push(entry);
            }
        }

        let mut pulls = BTreeMap::new();
        for entries in by_client.values() {
            find_pulls(entries, span.end, &mut pulls);
        }
        for entry in own.iter().rev() {
            match pulls.get(&entry.position) {
                Some(pulls) => self.events.extend(pulls.events(entry)),
                None => self.events.push((entry.position, entry.event())),
            }
        }

        self.replayed.extend(own.into_iter().rev());
        while self.replayed.len() > MARGIN_RECORDS
            || self.replayed.front().is_some_and(|entry| entry.position.at >= span.end)
        {
            self.replayed.pop_front();
        }
    }
}

fn layer_key(client: &str, digest: &str) -> u64 {
    SeededHasher::default().hash_one((client, digest))
}

impl Entry {
    fn new(mut position: Position, record: Record) -> Self {
        let last_at = position.at;
        if let Some(first_at) = record.first_at.as_deref().and_then(iso8601::parse) {
            position.at = first_at.clamp(last_at.before(PULL_SPAN), last_at);
            position.is_single = false;
        }

        // A summary of different requests does not say which ones they were.
        let request = record.pull().filter(|line| line.reference != SEVERAL).map(|line| {
            let principal = &record.principal;
            let who = (&principal.kind, principal.id, &principal.name, &line.client);
            let request = Request::of_line(line, record.count.unwrap_or(1), position.at, last_at);
            (client_key(who, line.registry_id, &line.image), request)
        });
        Self { record, position, request, served_at: None }
    }

    /// The event of a record that belongs to no pull.
    fn event(&self) -> AuditEvent {
        let kind = match self.record.kind() {
            _ if self.record.is_gap() => EventKind::Gap,
            RecordKind::Change => EventKind::Change,
            RecordKind::SignIn => EventKind::SignIn,
            RecordKind::Pull => EventKind::Request,
        };
        AuditEvent::new(self.position.at.into(), kind, self.record.count.unwrap_or(1), vec![self.record.clone()])
    }
}

/// The pulls that a record begins. There are none if all its requests continue others.
#[derive(Default)]
struct Pulls<'a> {
    counts: BTreeMap<State, u64>,
    /// The records of their further requests.
    further: Vec<&'a Entry>,
}

impl Pulls<'_> {
    /// One event for each way in which the pulls have ended, in the order of the log.
    fn events(&self, first: &Entry) -> Vec<(Position, AuditEvent)> {
        let have_some_failed = self.counts.get(&State::Failed).is_some_and(|count| *count > 0);
        let mut events = Vec::new();
        for (state, count) in self.counts.iter().filter(|(_, count)| **count > 0) {
            let kind = match state {
                State::NoPull => EventKind::Request,
                State::Served | State::Direct => EventKind::Pull,
                State::Failed => EventKind::FailedPull,
            };

            let is_of_others = |entry: &Entry| {
                have_some_failed && *state != State::Failed && entry.record.pull().is_some_and(PullLine::has_failed)
            };
            let mut seen = BTreeSet::new();
            let entries = [first].into_iter().chain(self.further.iter().copied().filter(|entry| !is_of_others(entry)));
            let records = entries.filter(|entry| seen.insert(entry.position)).map(|entry| entry.record.clone());

            // A cursor needs a place for each event. No line begins within the first bytes of another.
            let position = Position { offset: first.position.offset + events.len() as u64, ..first.position };
            events.push((position, AuditEvent::new(position.at.into(), kind, *count, records.collect())));
        }
        events.reverse();
        events
    }
}

/// Requests of one record, in the order in which they are replayed.
struct Queued<'a> {
    position: Position,
    entry: &'a Entry,
    request: Request,
}

impl Queued<'_> {
    /// Whether this request may have followed `other`, although the log has it first.
    fn may_follow(&self, other: &Self) -> bool {
        if other.request.stage() >= self.request.stage() {
            return false;
        }

        let is_at_same_gateway = self.entry.record.gateway == other.entry.record.gateway;
        if is_at_same_gateway && !self.request.is_merged && !other.request.is_merged {
            // The order of the log is exact, but `other` may have been put back.
            return other.position < self.position;
        }
        let skew = if is_at_same_gateway { Duration::ZERO } else { CLOCK_SKEW };
        other.request.first_at <= self.request.last_at.after(skew)
    }
}

/// Replays the `entries` of one client up to `end`. Adds to `pulls` each one that belongs to any, by its position.
fn find_pulls<'a>(entries: &[&'a Entry], end: Timestamp, pulls: &mut BTreeMap<Position, Pulls<'a>>) {
    let mut queue = queue(entries, end);
    // The requests of a merged record are spread over a minute, and the clocks of gateways differ.
    let is_order_exact =
        entries.iter().all(|entry| entry.position.is_single && entry.record.gateway == entries[0].record.gateway);

    let mut open = OpenPulls::default();
    while let Some(next) = queue.pop_front() {
        let may_be_early = !is_order_exact && next.request.stage() > 0;
        if may_be_early && (next.request.is_merged || !open.expects(&next.request)) {
            let mut ahead = queue.iter().take(LOOK_AHEAD);
            if let Some(index) = ahead.rposition(|other| next.may_follow(other)) {
                queue.insert(index + 1, next);
                continue;
            }
        }

        let Queued { entry, request, .. } = next;
        open.add(
            &request,
            || entry.position,
            |first, step| {
                pulls.entry(entry.position).or_default();
                let pulls = pulls.entry(*first).or_default();
                if let Some(before) = step.before {
                    *pulls.counts.entry(before).or_default() -= step.count;
                    pulls.further.push(entry);
                }
                *pulls.counts.entry(step.after).or_default() += step.count;
            },
        );
    }
}

fn queue<'a>(entries: &[&'a Entry], end: Timestamp) -> VecDeque<Queued<'a>> {
    let mut queue = Vec::new();
    for entry in entries {
        let (Some((_, request)), Some(line)) = (entry.request, entry.record.pull()) else { continue };
        let retries = line.retries.unwrap_or_default().min(request.count);
        for (count, is_known_retry) in [(request.count - retries, false), (retries, true)] {
            if count > 0 {
                let request = Request { count, is_known_retry, ..request };
                queue.push(Queued { position: entry.position, entry, request });
            }
        }

        let has_failed_layer = request.content == Content::Blob && request.outcome != Outcome::Served;
        if let Some(position) = entry.served_at.filter(|position| has_failed_layer && position.at < end) {
            queue.push(Queued { position, entry, request: request.served_at(position.at) });
        }
    }

    queue.sort_by_key(|queued| queued.position);
    queue.into()
}
