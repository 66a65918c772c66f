//! Decides which pulls and configuration changes get their own audit record, and which are summed up in a merged
//! record. A client that repeats a pull without end, or that invents names, can therefore neither fill the log nor push
//! out what others did.
//!
//! A change that affects access always gets its own record. [`super::queue::AuditLog::has_room_for_change`] limits the
//! number of such changes.

use std::collections::HashMap;
use std::hash::BuildHasher as _;
use std::net::IpAddr;

use roadstead_api::{Record, RecordBody, UNKNOWN_PRINCIPAL, iso8601};
use roadstead_base::headers::client_address::ClientNetwork;
use roadstead_base::memory::hasher::SeededHasher;
use roadstead_proto::day::Day;
use roadstead_proto::time::Timestamp;

use super::queue::QueuedEvent;
use super::record::{SEVERAL, start_of_minute};
use super::spool_line::SpoolLine;

/// This many equal pulls or configuration changes get their own audit record; further ones are only counted. CI jobs
/// that start together thus remain visible one by one.
const EQUAL_RECORDS: u32 = 10;
/// Maximum number of distinct events (pulls and configuration changes) that are remembered in order to detect repeats.
/// Repeats of an event can share one audit record. In the worst case, the remembered events take about 12 MiB.
const MERGE_MAX: usize = 16_384;
/// Maximum number of clients whose daily bytes of audit records are tracked. Further clients are limited only by what
/// is left of the gateway's daily total.
const CLIENTS_MAX: usize = 100_000;

/// How much detail an audit record keeps. A client with many records gets less detail, so that more of its requests
/// look equal and can share one record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Detail {
    Full,
    /// The record keeps only the repository of a pull, or the action of a configuration change.
    Subject,
    Client,
}

/// Repeated events that are counted in memory and later written as one merged audit record.
#[derive(Debug)]
struct MergedEvents {
    /// The latest of the events. It is encoded only when the merged record is written.
    last: QueuedEvent,
    count: u64,
    bytes: u64,
    first_at: Timestamp,
    client: u64,
    detail: Detail,
}

/// Tracks the repeats of one pull or change: how many got their own audit record, and how many were only counted.
#[derive(Debug, Default)]
struct EqualEvents {
    /// How many of the events got a record of their own.
    recorded: u32,
    merged: Option<Box<MergedEvents>>,
}

/// Bytes of today's records by client, before compression.
#[derive(Debug, Default)]
struct DailyBytes {
    by_client: HashMap<u64, u64, SeededHasher>,
    total: u64,
}

/// Sums up repeated audit events in merged records. Clients that exceed their share of the log get less detailed
/// records, so that more of their events are merged.
#[derive(Debug, Default)]
pub(super) struct EventMerger {
    /// By their minute and their hash.
    events: HashMap<(Timestamp, u64), EqualEvents, SeededHasher>,
    /// When the first event in `events` was added.
    began: Timestamp,
    day: Day,
    /// The bytes of audit records written today, indexed as `[is_configuration_change][is_signed_in]`. Records get less
    /// detailed as their count nears the daily limit. With four separate counts, a flood of anonymous pulls, for
    /// example, does not affect the other kinds of record.
    bytes: [[DailyBytes; 2]; 2],
}

impl DailyBytes {
    /// Decides how detailed a client's next audit record is. `most` is the daily limit in bytes for all clients
    /// together.
    ///
    /// A client gets full records as long as the unused part of that limit is more than twice what the client has used
    /// today. One client therefore cannot use up the space of the others.
    fn detail(&self, client: u64, most: u64) -> Detail {
        let used = self.by_client.get(&client).copied().unwrap_or_default();
        let free = most.saturating_sub(self.total);
        if used.saturating_mul(2) < free {
            Detail::Full
        } else if used < free {
            Detail::Subject
        } else {
            Detail::Client
        }
    }

    fn add(&mut self, client: u64, bytes: usize) {
        self.total += bytes as u64;
        if self.by_client.len() < CLIENTS_MAX || self.by_client.contains_key(&client) {
            *self.by_client.entry(client).or_default() += bytes as u64;
        }
    }
}

impl EventMerger {
    /// Returns the encoded record of an event, or `None` if the event is only counted for a merged record. `daily_max`
    /// is the most bytes that the records of a day may take.
    pub(super) fn add(
        &mut self,
        event: QueuedEvent,
        daily_max: u64,
        record_of: impl Fn(&QueuedEvent) -> Record,
    ) -> Option<SpoolLine> {
        let at = event.at();
        let kind = event.kind();
        if matches!(event, QueuedEvent::AccessChange(_)) {
            return Some(SpoolLine { kind, at, bytes: record_of(&event).encode(), is_vital: true });
        }

        if Day::of(at) != self.day {
            self.day = Day::of(at);
            self.bytes = Default::default();
        }
        if self.events.is_empty() {
            self.began = at;
        }

        let client = client_hash(&event);
        let detail = self.bytes_of(&event).detail(client, daily_max);
        let equal = self.events.entry((start_of_minute(at), event_hash(&event, client, detail))).or_default();
        let is_refused_sign_in = matches!(event, QueuedEvent::Change(_)) && !event.is_signed_in();
        let own_records = if detail == Detail::Full && !is_refused_sign_in { EQUAL_RECORDS } else { 1 };
        if equal.recorded >= own_records {
            match &mut equal.merged {
                Some(merged) => merged.add(event),
                none => *none = Some(Box::new(MergedEvents::new(event, client, detail))),
            }
            return None;
        }

        equal.recorded += 1;
        let bytes = match detail {
            Detail::Full => record_of(&event).encode(),
            _ => MergedEvents::new(event.clone(), client, detail).line(record_of),
        };
        self.bytes_of(&event).add(client, bytes.len());
        Some(SpoolLine { kind, at, bytes, is_vital: false })
    }

    /// Whether it is time to write the merged records for the repeated events counted so far.
    pub(super) fn is_due(&self, now: Timestamp) -> bool {
        let is_old = start_of_minute(now) != start_of_minute(self.began);
        !self.events.is_empty() && (is_old || self.events.len() >= MERGE_MAX)
    }

    /// Returns the merged records of all counted events, and starts counting afresh.
    pub(super) fn take(&mut self, record_of: impl Fn(&QueuedEvent) -> Record) -> Vec<SpoolLine> {
        let lines = self.take_counts(record_of);
        self.events = HashMap::default();
        lines
    }

    /// The time of the oldest event that has been counted without being written.
    pub(super) fn counting_since(&self) -> Option<Timestamp> {
        self.events.values().filter_map(|equal| Some(equal.merged.as_ref()?.first_at)).min()
    }

    /// Returns the merged records of the events counted so far. Further repeats are still only counted.
    pub(super) fn take_counts(&mut self, record_of: impl Fn(&QueuedEvent) -> Record) -> Vec<SpoolLine> {
        let merged: Vec<_> = self.events.values_mut().filter_map(|equal| equal.merged.take()).collect();
        let mut lines = Vec::new();
        for merged in merged {
            let bytes = merged.line(&record_of);
            self.bytes_of(&merged.last).add(merged.client, bytes.len());
            lines.push(SpoolLine { kind: merged.last.kind(), at: merged.last.at(), bytes, is_vital: false });
        }

        lines.sort_unstable_by_key(|line| line.at);
        lines
    }

    fn bytes_of(&mut self, event: &QueuedEvent) -> &mut DailyBytes {
        let is_change = matches!(event, QueuedEvent::Change(_));
        &mut self.bytes[usize::from(is_change)][usize::from(event.is_signed_in())]
    }
}

impl MergedEvents {
    fn new(event: QueuedEvent, client: u64, detail: Detail) -> Self {
        Self { count: 1, bytes: event.bytes(), first_at: event.at(), last: event, client, detail }
    }

    fn add(&mut self, mut event: QueuedEvent) {
        self.count += 1;
        self.bytes += event.bytes();
        if let (QueuedEvent::Pull(new), QueuedEvent::Pull(earlier)) = (&mut event, &self.last) {
            new.retries += earlier.retries;
        }
        self.last = event;
    }

    /// Encodes one audit record for all the counted repeats. It is the record of the last repeat, plus their number.
    /// Fields that may differ between the repeats are left out.
    fn line(&self, record_of: impl Fn(&QueuedEvent) -> Record) -> Vec<u8> {
        let mut record = record_of(&self.last);
        record.count = Some(self.count);
        record.first_at = Some(iso8601::format(self.first_at));

        if let RecordBody::Pull(pull) = &mut record.body {
            pull.bytes = self.bytes;
            pull.is_partial = false;
        }

        reduce_detail(&mut record.body, self.detail);
        record.encode()
    }
}

/// Removes the fields that a record with this level of detail does not keep.
fn reduce_detail(body: &mut RecordBody, detail: Detail) {
    if detail == Detail::Full {
        return;
    }

    let several = || SEVERAL.to_owned();
    match body {
        RecordBody::Pull(pull) => {
            pull.reference = several();
            pull.digest = None;
            pull.requested = None;
            pull.warning = None;
            if detail == Detail::Client {
                pull.image = several();
                pull.name = None;
            }
        }
        RecordBody::Change(change) => {
            change.object.id = None;
            change.object.name = Some(several());
            change.rules = None;
            change.related.clear();
            change.changes.clear();
            if detail == Detail::Client {
                change.action = several();
                change.object.kind = several();
            }
        }
    }
}

/// Identifies the client of an event by its principal and its network. Neither suffices alone: tokens are often shared,
/// and so are the addresses of proxies.
fn client_hash(event: &QueuedEvent) -> u64 {
    let seeded = SeededHasher::default();
    match event {
        QueuedEvent::Pull(record) => {
            let principal = record.pull.principal.name();
            let network = ClientNetwork::from(record.pull.client);
            seeded.hash_one((principal.kind, principal.token, principal.account, network))
        }
        // The name in a refused sign-in is the client's address.
        QueuedEvent::Change(record) if record.principal.kind == UNKNOWN_PRINCIPAL => {
            seeded.hash_one(record.principal.name.parse::<IpAddr>().ok().map(ClientNetwork::from))
        }
        QueuedEvent::Change(record) | QueuedEvent::AccessChange(record) => seeded.hash_one((
            // Each client has a limited share of the audit log. The system principal records changes for all groups
            // (tenants), so it counts as a separate client for each group. Otherwise one group's changes could use up
            // the share for all groups.
            record.group,
            &record.principal.kind,
            record.principal.id,
            record.principal.subject.as_ref().unwrap_or(&record.principal.name),
        )),
    }
}

/// Pulls or changes with the same hash can share one audit record. The hash is seeded, so that no client can cause a
/// collision.
fn event_hash(event: &QueuedEvent, client: u64, detail: Detail) -> u64 {
    let seeded = SeededHasher::default();
    let is_full = detail == Detail::Full;
    // At the lowest level of detail, the events of all anonymous clients are merged together. Otherwise a client could
    // add records by changing its address.
    let client = (detail != Detail::Client || event.is_signed_in()).then_some(client);

    match event {
        QueuedEvent::Pull(record) => {
            let pull = &record.pull;
            let outcome = &record.outcome;
            let repository = (detail != Detail::Client).then_some((&pull.repository, &pull.name, outcome.upstream));
            let request = (pull.principal.name().name, pull.client, &pull.reference, pull.operation, &pull.method);
            let response = (outcome.status, outcome.cache, &outcome.digest, &outcome.error);
            // The request id is included for the interim records of a long download, so that those of different
            // requests are not merged.
            let part = record.is_partial.then_some(&pull.request);
            let by_rules = (&pull.requested, &outcome.warning);
            let all = is_full.then_some((request, response, part, by_rules));
            seeded.hash_one((client, detail, pull.registry, repository, all))
        }
        QueuedEvent::Change(record) | QueuedEvent::AccessChange(record) => {
            let action = (detail != Detail::Client).then_some(&record.change.action);
            let all = is_full.then_some(&record.change);
            seeded.hash_one((client, detail, record.group, action, all))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use http::Method;
    use roadstead_proto::image::full_name::FullName;

    use super::*;
    use crate::audit::record::{AuditedPull, MERGE_FOR, PullRecord, ResolvedNames};
    use crate::audit::tests::{NOON, audited_pull, change, outcome};

    const DAILY_MAX: u64 = 1_000_000;

    /// A pull that ends `at` milliseconds after noon.
    fn pull(image: &str, client: &str, at: u64) -> QueuedEvent {
        let pull = AuditedPull { client: client.parse().unwrap(), ..audited_pull(image, Method::GET) };
        let at = NOON.after(Duration::from_millis(at));
        let outcome = outcome(200, "hit");
        QueuedEvent::Pull(Box::new(PullRecord {
            pull,
            outcome,
            at,
            bytes: 5,
            duration: Duration::ZERO,
            is_partial: false,
            retries: 0,
            problem: None,
        }))
    }

    fn record_of(event: &QueuedEvent) -> Record {
        match event {
            QueuedEvent::Pull(pull) => pull.line("gw", ResolvedNames::default()),
            QueuedEvent::Change(change) | QueuedEvent::AccessChange(change) => change.clone().line("gw"),
        }
    }

    /// The image and the count of each record.
    fn images(lines: &[SpoolLine]) -> Vec<(String, u64)> {
        let record = |line: &SpoolLine| serde_json::from_slice::<Record>(&line.bytes).unwrap();
        let image = |record: Record| match record.body {
            RecordBody::Pull(pull) => (format!("{}:{}", pull.image, pull.reference), record.count.unwrap_or(1)),
            RecordBody::Change(change) => (change.action, record.count.unwrap_or(1)),
        };
        lines.iter().map(record).map(image).collect()
    }

    #[test]
    fn counted_events_are_due_after_a_minute() {
        let mut merger = EventMerger::default();
        let written =
            (0..30_000).filter(|at| merger.add(pull("a/b:1", "10.0.0.1", *at), DAILY_MAX, record_of).is_some());
        assert_eq!(written.count(), EQUAL_RECORDS as usize);
        assert!(!merger.is_due(NOON.after(Duration::from_millis(59_999))) && merger.is_due(NOON.after(MERGE_FOR)));
        let lines = merger.take(record_of);
        let record: Record = serde_json::from_slice(&lines[0].bytes).unwrap();
        assert_eq!(images(&lines), [("a/b:1".to_owned(), 29_990)]);
        assert_eq!(
            (&*record.at, record.first_at.as_deref()),
            ("2026-11-27T12:00:29.999Z", Some("2026-11-27T12:00:00.010Z"))
        );
        assert!(!merger.is_due(NOON.after(MERGE_FOR)), "nothing is left");
        assert!(merger.add(pull("a/b:1", "10.0.0.1", 60_000), DAILY_MAX, record_of).is_some());
    }

    #[test]
    fn a_client_that_invents_names_leaves_room_for_others() {
        let mut merger = EventMerger::default();
        let mut lines = Vec::new();

        for number in 0..100_000 {
            // A host can use any address of its network.
            let client = format!("2001:db8::{:x}", number % 1000);
            lines.extend(merger.add(pull(&format!("a/b:{number}"), &client, 0), DAILY_MAX, record_of));
        }
        assert_eq!(images(&lines[lines.len() - 1..]), [("a/b:*".to_owned(), 1)]);

        for number in 0..100_000 {
            lines.extend(merger.add(pull(&format!("a/b{number}:1"), "2001:db8::1", 0), DAILY_MAX, record_of));
        }
        assert_eq!(images(&lines[lines.len() - 1..]), [("*:*".to_owned(), 1)]);

        let other = merger.add(pull("secret/app:1", "10.0.0.1", 0), DAILY_MAX, record_of);
        assert_eq!(images(&[other.expect("another client has its own record")]), [("secret/app:1".to_owned(), 1)]);
        let changed = merger.add(QueuedEvent::Change(Box::new(change(NOON, "x", ("x", 1), 1))), DAILY_MAX, record_of);
        assert_eq!(images(&[changed.expect("changes have their own limit")]), [("x".to_owned(), 1)]);

        lines.extend(merger.take(record_of));
        let all: u64 = images(&lines).iter().map(|(_, count)| count).sum();
        assert_eq!(all, 200_000, "each pull is counted");
        assert!(lines.iter().map(|line| line.bytes.len() as u64).sum::<u64>() < DAILY_MAX / 2 + 2000);

        let tomorrow = merger.add(pull("a/b:1", "2001:db8::1", 24 * 3_600_000), DAILY_MAX, record_of);
        assert_eq!(images(&[tomorrow.expect("a new day has space")]), [("a/b:1".to_owned(), 1)]);
    }

    #[test]
    fn a_merged_record_never_has_the_name_of_another_host() {
        let at_host = |host: &str| {
            let mut event = pull("a/b:1", "10.0.0.1", 0);
            if let QueuedEvent::Pull(record) = &mut event {
                record.pull.name = Some(FullName::from_stored(format!("{host}/a/b")));
            }
            event
        };

        // The client has used this many bytes today, which decides the level of detail.
        for (used, expected) in [
            (0, &[("one.example/a/b", 30), ("two.example/a/b", 20)][..]),
            (400_000, &[("one.example/a/b", 30), ("two.example/a/b", 20)]),
            (600_000, &[("", 50)]),
        ] {
            let mut merger = EventMerger { day: Day::of(NOON), ..EventMerger::default() };
            let event = at_host("one.example");
            merger.bytes_of(&event).add(client_hash(&event), used);

            let hosts = ["one.example"; 30].into_iter().chain(["two.example"; 20]);
            let mut lines: Vec<_> = hosts.filter_map(|host| merger.add(at_host(host), DAILY_MAX, record_of)).collect();
            lines.extend(merger.take(record_of));

            let mut pulls = std::collections::BTreeMap::new();
            for line in lines {
                let record: serde_json::Value = serde_json::from_slice(&line.bytes).unwrap();
                let name = record["name"].as_str().unwrap_or_default().to_owned();
                *pulls.entry(name).or_insert(0) += record["count"].as_u64().unwrap_or(1);
            }
            assert_eq!(Vec::from_iter(pulls.iter().map(|(name, count)| (&**name, *count))), expected, "{used}");
        }
    }

    #[test]
    fn repeated_changes_are_counted_too() {
        let mut merger = EventMerger::default();
        let change = |object| QueuedEvent::Change(Box::new(change(NOON, "upstream.update", ("upstream", object), 1)));
        let written = (0..1000).filter(|_| merger.add(change(1), DAILY_MAX, record_of).is_some()).count();
        assert_eq!(written, EQUAL_RECORDS as usize);
        assert!(merger.add(change(2), DAILY_MAX, record_of).is_some());
        assert_eq!(images(&merger.take(record_of)), [("upstream.update".to_owned(), 990)]);
    }

    #[test]
    fn the_records_of_the_system_about_one_group_leave_room_for_those_about_others() {
        let mut merger = EventMerger::default();
        let mut object_of_record = |group, upstream| {
            let mut record = change(NOON, "upstream.sign_in", ("upstream", upstream), 255);
            record.principal = roadstead_api::PrincipalLine::system();
            record.group = Some(roadstead_proto::configuration::registry::GroupId(group));
            let line = merger.add(QueuedEvent::Change(Box::new(record)), DAILY_MAX, record_of)?;
            serde_json::from_slice::<serde_json::Value>(&line.bytes).unwrap()["object"]["id"].as_u64()
        };
        assert!((0..2000).filter_map(|upstream| object_of_record(1, upstream)).count() < 1000);
        assert_eq!(object_of_record(2, 5000), Some(5000));
    }

    #[test]
    fn anonymous_pulls_from_many_addresses_take_few_records_and_leave_those_of_tokens_exact() {
        let mut merger = EventMerger::default();
        let anonymous = |number: u32| {
            let mut event = pull("a/b:1", &std::net::Ipv4Addr::from(number).to_string(), 0);
            if let QueuedEvent::Pull(record) = &mut event {
                record.pull.principal = roadstead_access::authentication::Principal::Anonymous;
            }
            event
        };
        let written = (0..10_000).filter_map(|number| merger.add(anonymous(number), DAILY_MAX, record_of)).count();
        let of_token = merger.add(pull("a/b:1", "10.0.0.1", 0), DAILY_MAX, record_of);
        assert_eq!(images(of_token.as_slice()), [("a/b:1".to_owned(), 1)]);
        assert!(written < 5000, "{written}");
    }
}
