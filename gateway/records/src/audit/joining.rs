//! Joins the stored requests into pulls, while they are read from the newest to the oldest.
//!
//! A request takes the nearest later request that [continues](PullRequest::continues) it, as an opening bracket takes its
//! closing one. Whether a request is taken thus depends only on the requests around it. A search that starts [`REACH`]
//! early finds the same pulls as one that reads the whole log.
//!
//! A merged record stands for several equal requests. It can be taken that many times from its last request on, and takes
//! that many others from its first request on. It takes the farthest first: while a client's pulls keep overlapping, the
//! last requests would otherwise wait for the first ones, until these are too far away.
//!
//! The strongest evidence comes first. A HEAD takes the manifest that it has named at once. A minute later, an index takes
//! a platform among those that are left, and after another minute, weaker evidence counts. After a third minute nothing
//! can change, and each request that was not taken becomes an event.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::hash::BuildHasher as _;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_api::{AuditEvent, EventKind, PullLine, Record, RecordKind, iso8601};
use roadstead_base::memory::hasher::SeededHasher;
use roadstead_proto::limits::SAME_PULL;
use roadstead_proto::time::Timestamp;

use super::lines::Position;
use super::record::SEVERAL;
use crate::pull_request::{Content, Continuation, Likeness, PullRequest};

/// How far from a pull's first request the records can be that decide about it: a pull has two steps after that request,
/// and each of its three records may be merged from the requests of a minute.
pub(super) const REACH: Duration = Duration::from_mins(5);
/// Most records that wait for each of the three minutes. This bounds the memory, however busy the gateways were. The
/// requests of a pull follow each other too quickly for that many others to come between them.
const WAITING_MAX: usize = 6000;
/// How many requests of the same client for the same repository are examined to find a continuation.
const CANDIDATES_MAX: usize = 256;
/// How much the clocks of two gateways may differ before Roadstead reports it.
const CLOCK_SKEW: Duration = Duration::from_secs(5);
/// How quickly the requests of a pull usually follow each other. If a record does not say whether a digest is an index,
/// only a request that follows this quickly is for its platform.
const AT_ONCE: Duration = Duration::from_secs(5);

/// A record on its way to becoming an event, or a part of one.
struct Entry {
    record: Record,
    /// The place of its first request.
    position: Position,
    last_at: Timestamp,
    /// `None` if the record cannot be joined with others.
    request: Option<PullRequest>,
    /// A hash of the client and the repository.
    client: u64,
    links: Mutex<Links>,
}

struct Links {
    /// How many of the record's requests continue no other request.
    untaken: u64,
    /// How many of them are not continued by another.
    spare: u64,
    /// Whether a request just before it could have taken it, but took a nearer one. Their pulls have then overlapped, and
    /// the request that owns the nearer one needs this one instead.
    is_passed_over: bool,
    continuations: Vec<Arc<Entry>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Evidence {
    /// Both requests are for the same manifest.
    Strong,
    /// An image follows an index.
    Platform,
    Weak,
}

#[derive(Default)]
pub(super) struct Joiner {
    /// The requests that may continue an earlier one, by client. The oldest is at the back.
    candidates: HashMap<u64, VecDeque<Arc<Entry>>, SeededHasher>,
    /// The merged records whose first request has not been reached.
    merged: BTreeMap<Position, Arc<Entry>>,
    /// The records in their first, second and third minute. The newest are in front.
    waiting: [VecDeque<Arc<Entry>>; 3],
    /// The finished events, newest first.
    pub(super) events: Vec<(Position, AuditEvent)>,
    /// All events from this place on are finished.
    pub(super) finished_from: Option<Position>,
}

impl Joiner {
    /// Adds a record that is older than all records before it.
    pub(super) fn add(&mut self, position: Position, record: Record) {
        self.advance(position.at.after(Duration::from_millis(1)));

        let entry = Arc::new(Entry::new(position, record));
        if entry.position.is_single {
            self.begin(&entry);
        } else {
            self.merged.insert(entry.position, Arc::clone(&entry));
        }

        // Nothing comes before the HEAD of a tag.
        if entry.request.is_some_and(|request| !(request.is_head && request.is_by_tag)) {
            self.candidates.entry(entry.client).or_default().push_back(entry);
        }
    }

    /// Notes that all further records are older than `end`.
    pub(super) fn advance(&mut self, end: Timestamp) {
        while let Some(newest) = self.merged.last_entry().filter(|newest| newest.key().at >= end) {
            let entry = newest.remove();
            self.expire(entry.position.at.after(Duration::from_millis(1)));
            self.begin(&entry);
        }
        self.expire(end);
    }

    /// Notes that there are no further records.
    pub(super) fn finish(&mut self) {
        self.advance(Timestamp(0));
        self.run_due(Timestamp(0));
    }

    fn begin(&mut self, entry: &Arc<Entry>) {
        self.take_continuations(entry, Evidence::Strong);
        self.waiting[0].push_back(Arc::clone(entry));
    }

    fn expire(&mut self, end: Timestamp) {
        let release_from = end.after(3 * SAME_PULL);
        self.run_due(release_from);
        if self.finished_from.is_none_or(|position| position.at > release_from) {
            self.finished_from = Some(Position::start_of(release_from));
        }
    }

    /// Moves records on until all from `release_from` on are released.
    fn run_due(&mut self, release_from: Timestamp) {
        while let Some(minute) = self.next_due(release_from)
            && let Some(entry) = self.waiting[minute].pop_front()
        {
            match minute {
                0 => self.take_continuations(&entry, Evidence::Platform),
                1 => self.take_continuations(&entry, Evidence::Weak),
                _ => self.release(&entry),
            }
            if let Some(next) = self.waiting.get_mut(minute + 1) {
                next.push_back(entry);
            }
        }
    }

    /// The minute whose newest record moves on next. The order does not depend on how many records are due at once.
    fn next_due(&self, release_from: Timestamp) -> Option<usize> {
        if let Some(full) = self.waiting.iter().position(|entries| entries.len() > WAITING_MAX) {
            return Some(full);
        }

        let mut next: Option<(Timestamp, usize)> = None;
        for (minute, lead) in [2 * SAME_PULL, SAME_PULL, Duration::ZERO].into_iter().enumerate() {
            next = next.max(self.waiting[minute].front().map(|entry| (entry.position.at.after(lead), minute)));
        }
        next.filter(|(at, _)| *at >= release_from).map(|(_, minute)| minute)
    }

    fn take_continuations(&mut self, entry: &Arc<Entry>, evidence: Evidence) {
        let Some(request) = entry.request else { return };
        let may_be_continued = request.is_head || request.is_index() || request.has_failed;
        let Some(candidates) = self.candidates.get_mut(&entry.client).filter(|_| may_be_continued) else { return };

        let skew = if evidence == Evidence::Weak { CLOCK_SKEW } else { Duration::ZERO };
        let earliest = entry.position.at.before(skew);
        let nearest = |candidates: &VecDeque<Arc<Entry>>| {
            let end = candidates.partition_point(|later| later.last_at >= earliest);
            end.saturating_sub(CANDIDATES_MAX)..end
        };

        if !entry.position.is_single {
            let nearby = candidates.range(nearest(candidates));
            for later in nearby.clone().filter(|later| !Arc::ptr_eq(later, entry)) {
                let is_passed_over = later.links.lock().is_passed_over;
                if is_passed_over {
                    entry.take(later, evidence);
                }
            }
            for later in entry.equal_continuations(nearby, evidence) {
                entry.take(later, evidence);
            }
            candidates.retain(|later| later.links.lock().untaken > 0);
        }

        for index in nearest(candidates).rev() {
            let later = &candidates[index];
            let is_satisfied = entry.links.lock().spare == 0 && !request.has_failed;
            if is_satisfied {
                if evidence == Evidence::Weak || later.last_at.since(entry.last_at) > AT_ONCE {
                    break;
                }
                if entry.position.is_single
                    && entry.is_close_before(later, evidence)
                    && entry.is_continued_by(later, evidence)
                {
                    later.links.lock().is_passed_over = true;
                }
                continue;
            }

            if !Arc::ptr_eq(later, entry) && entry.take(later, evidence) && later.links.lock().untaken == 0 {
                candidates.remove(index);
            }
        }
        if candidates.is_empty() {
            self.candidates.remove(&entry.client);
        }
    }

    fn release(&mut self, entry: &Arc<Entry>) {
        self.finished_from = Some(entry.position);
        let count = entry.links.lock().untaken;
        if count == 0 {
            return;
        }

        if let Some(candidates) = self.candidates.get_mut(&entry.client)
            && entry.request.is_some_and(|request| !(request.is_head && request.is_by_tag))
        {
            if let Some(index) = candidates.iter().position(|other| Arc::ptr_eq(other, entry)) {
                candidates.remove(index);
            }
            if candidates.is_empty() {
                self.candidates.remove(&entry.client);
            }
        }
        self.events.push((entry.position, entry.event(count)));
    }
}

impl Entry {
    fn new(mut position: Position, record: Record) -> Self {
        let last_at = position.at;
        if let Some(first_at) = record.first_at.as_deref().and_then(iso8601::parse) {
            position.at = first_at.clamp(last_at.before(REACH), last_at);
            position.is_single = false;
        }

        // A summary of different requests does not say which ones they were.
        let line = record.pull().filter(|line| line.reference != SEVERAL);
        let client = line.map_or(0, |line| {
            let principal = &record.principal;
            let who = (&principal.kind, principal.id, &principal.name, &principal.subject, &line.client);
            SeededHasher::default().hash_one((who, line.registry_id, &line.image))
        });
        let request = line.map(PullRequest::of_line);

        let count = record.count.unwrap_or(1);
        let links =
            Mutex::new(Links { untaken: count, spare: count, is_passed_over: false, continuations: Vec::new() });
        Self { record, position, last_at, request, client, links }
    }

    fn parts(&self) -> Option<(PullRequest, &PullLine)> {
        self.request.zip(self.record.pull())
    }

    /// The requests of a merged record were equal, so they were continued by requests for one manifest. Returns the
    /// `candidates` for the manifest whose number of requests fits best.
    fn equal_continuations<'a>(
        &self,
        candidates: impl Iterator<Item = &'a Arc<Self>>,
        evidence: Evidence,
    ) -> Vec<&'a Arc<Self>> {
        let mut by_reference = BTreeMap::<_, Vec<_>>::new();
        for later in candidates.filter(|later| !std::ptr::eq(self, &***later)) {
            if self.is_close_before(later, evidence) && self.is_continued_by(later, evidence) {
                by_reference.entry(later.record.pull().map(|line| &line.reference)).or_default().push(later);
            }
        }

        let spare = self.links.lock().spare;
        let requests = |equal: &[&Arc<Self>]| equal.iter().map(|later| later.links.lock().untaken).sum::<u64>();
        by_reference.into_values().min_by_key(|equal| requests(equal).abs_diff(spare)).unwrap_or_default()
    }

    /// Takes as many of `later`'s requests as continue this record's. Returns whether there were any.
    fn take(&self, later: &Arc<Self>, evidence: Evidence) -> bool {
        let is_aftermath = self.has_aftermath(later);
        if !self.is_close_before(later, evidence) || !(is_aftermath || self.is_continued_by(later, evidence)) {
            return false;
        }

        let mut own = self.links.lock();
        let mut other = later.links.lock();
        let count = if is_aftermath { other.untaken } else { own.spare.min(other.untaken) };
        if count == 0 {
            return false;
        }

        other.untaken -= count;
        if !is_aftermath {
            own.spare -= count;
        }
        own.continuations.push(Arc::clone(later));
        true
    }

    fn is_close_before(&self, later: &Self, evidence: Evidence) -> bool {
        // The place of the last request decides within one millisecond.
        let is_later = later.last_at > self.position.at
            || (later.last_at == self.position.at && (!later.position.is_single || later.position > self.position));
        let may_be_later = evidence == Evidence::Weak
            && later.record.gateway != self.record.gateway
            && self.position.at.since(later.last_at) <= CLOCK_SKEW;

        (is_later || may_be_later) && later.position.at.since(self.last_at) <= SAME_PULL
    }

    fn is_continued_by(&self, later: &Self, evidence: Evidence) -> bool {
        let (Some((request, line)), Some((next, next_line))) = (self.parts(), later.parts()) else { return false };
        let likeness = Likeness {
            has_same_reference: line.reference == next_line.reference,
            has_same_digest: line.digest == next_line.digest,
        };

        match next.continues(request, likeness) {
            None => false,
            Some(Continuation::SameManifest) => true,
            Some(Continuation::Presumed) => evidence == Evidence::Weak,
            Some(Continuation::Platform) if evidence == Evidence::Strong => false,
            Some(Continuation::Platform) if likeness.has_same_digest && !next.is_head => false,
            Some(Continuation::Platform) if request.content == Content::Index => true,
            // This may be an image instead, and the later request the start of another pull.
            Some(Continuation::Platform) => {
                let began = later.position.at.before(Duration::from_millis(next_line.duration_ms));
                let is_prompt = later.last_at >= self.last_at && began.since(self.last_at) <= AT_ONCE;
                let is_index = !next.is_head && !later.links.lock().continuations.is_empty();
                evidence == Evidence::Platform && !is_index && (request.is_by_tag || is_prompt)
            }
        }
    }

    /// A client that falls back to the origin after a failure still asks for each manifest and layer.
    fn has_aftermath(&self, later: &Self) -> bool {
        let (Some((request, line)), Some((next, next_line))) = (self.parts(), later.parts()) else { return false };
        let is_failed_lookup = request.has_failed && request.is_lookup();
        is_failed_lookup && !next.is_lookup() && next.has_failed && line.status == next_line.status
    }

    /// The event for `count` of this record's requests.
    fn event(&self, count: u64) -> AuditEvent {
        let mut continuations = Vec::new();
        self.collect_continuations(&mut continuations);
        let is_pull = self.request.is_some_and(PullRequest::is_pull)
            || continuations.iter().any(|entry| entry.request.is_some_and(PullRequest::is_download));

        let kind = match (self.record.kind(), self.request) {
            _ if self.record.is_gap() => EventKind::Gap,
            (RecordKind::Change, _) => EventKind::Change,
            (RecordKind::SignIn, _) => EventKind::SignIn,
            (RecordKind::Pull, Some(request)) if request.has_failed => EventKind::FailedPull,
            (RecordKind::Pull, Some(request)) if is_pull && request.content != Content::Signature => EventKind::Pull,
            (RecordKind::Pull, _) => EventKind::Request,
        };

        let mut records = vec![self.record.clone()];
        records.extend(continuations.iter().map(|entry| entry.record.clone()));
        AuditEvent::new(self.position.at.into(), kind, count, records)
    }

    fn collect_continuations(&self, all: &mut Vec<Arc<Self>>) {
        let continuations = self.links.lock().continuations.clone();
        for entry in continuations {
            if !all.iter().any(|known| Arc::ptr_eq(known, &entry)) {
                all.push(Arc::clone(&entry));
                entry.collect_continuations(all);
            }
        }
    }
}
