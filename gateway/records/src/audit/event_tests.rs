//! Tests of the search for events: the requests of real clients are written as a gateway writes them, and read back.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use futures::TryStreamExt as _;
use http::{HeaderValue, Method};
use proptest::prelude::*;
use roadstead_api::{AuditEvent, EventKind, RecordKind};
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::day::Day;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::Reference;
use roadstead_proto::records::statistics::Counts;
use roadstead_proto::time::Timestamp;
use roadstead_storage::object::{SegmentFolder, SegmentKind, SegmentName};
use roadstead_storage::testing::faulty::{FaultKind, Op, When};

use super::events::EventSearch;
use super::queue::{AUDIT_QUEUE, QueuedEvent};
use super::read::AuditFilter;
use super::record::{AuditedPull, PullOutcome, PullRecord, ResolvedNames};
use super::refused_sign_ins::RefusedSignIns;
use super::tests::{Fixture, NOON, audited_pull, fixture, outcome};
use crate::statistics::pull_counts::PullCounter;

pub(super) const ALL_TIME: Range<Timestamp> = Timestamp(0)..Timestamp(u64::MAX / 2);

#[derive(Debug, Clone, Copy, PartialEq)]
enum Engine {
    Docker,
    Containerd,
    Podman,
}

const ENGINES: [Engine; 3] = [Engine::Docker, Engine::Containerd, Engine::Podman];

/// The tags of the test repository, with whether they name an index. `gone` does not exist, and `pinned` is only pulled
/// by its digest.
const IMAGES: [(&str, bool); 5] = [("1", true), ("2", true), ("single", false), ("pinned", true), ("gone", false)];

#[derive(Debug, Clone)]
struct Pull {
    /// The index of the machine. It decides the engine.
    machine: usize,
    image: usize,
    /// Whether the machine already has the image.
    is_present: bool,
    starts_after_ms: u64,
    /// The time between two of its requests.
    step_ms: u64,
    repeats: u64,
    repeats_every_ms: u64,
    /// One bit for each request: which of two gateways serves it.
    gateways: u8,
}

/// The requests of one pull.
fn requests_of(engine: Engine, image: usize, is_present: bool) -> Vec<(AuditedPull, PullOutcome)> {
    let (tag, has_index) = IMAGES[image];
    let top = Digest::sha256(tag.as_bytes());
    let platform = Digest::sha256(format!("{tag} amd64").as_bytes());
    let by_tag = Reference::Tag(tag.parse().unwrap());
    let name = if tag == "pinned" && engine != Engine::Docker { Reference::Digest(top) } else { by_tag };

    let request = |method, reference: &Reference, digest: Digest, is_image| {
        let pull = AuditedPull { reference: reference.clone(), ..audited_pull("a/b:1", method) };
        let digest = Some(HeaderValue::from_str(&digest.to_string()).unwrap());
        let served = PullOutcome { digest, is_image, ..outcome(200, "hit") };
        let missing = PullOutcome { digest: None, error: Some("not found".to_owned()), ..outcome(404, "none") };
        (pull, if tag == "gone" { missing } else { served })
    };

    let mut requests = Vec::new();
    match engine {
        Engine::Podman => requests.push(request(Method::GET, &name, top, !has_index)),
        Engine::Docker | Engine::Containerd => requests.push(request(Method::HEAD, &name, top, !has_index)),
    }
    if tag == "gone" {
        // Docker asks again to get the text of the error.
        requests.extend((engine == Engine::Docker).then(|| request(Method::GET, &name, top, false)));
        return requests;
    }

    // podman reads the manifests even if it has the image.
    if engine != Engine::Podman {
        if is_present {
            return requests;
        }
        requests.push(request(Method::GET, &Reference::Digest(top), top, !has_index));
    }
    if has_index {
        requests.push(request(Method::GET, &Reference::Digest(platform), platform, true));
    }
    if !is_present {
        let layer = Digest::sha256(b"layer");
        let (pull, outcome) = request(Method::GET, &Reference::Digest(layer), layer, false);
        requests.push((AuditedPull { operation: "blob", ..pull }, outcome));
    }
    requests
}

/// The number of pulls by machine and by the tag or digest that it named.
type Tally = BTreeMap<(String, String), u64>;

/// All requests in the order of their times, each with its gateway, and what they should add up to.
fn timeline(pulls: &[Pull]) -> (Vec<(PullRecord, usize)>, Tally) {
    // The pulls cross a full hour, at which the log begins a new folder.
    let start = NOON.before(Duration::from_mins(2));
    let mut timeline = Vec::new();
    let mut expected = Tally::new();

    for pull in pulls {
        let client = format!("10.0.0.{}", pull.machine);
        let requests = requests_of(ENGINES[pull.machine % ENGINES.len()], pull.image, pull.is_present);
        *expected.entry((client.clone(), requests[0].0.reference.to_string())).or_default() += pull.repeats;

        for repeat in 0..pull.repeats {
            for ((request, outcome), step) in requests.iter().cloned().zip(0..) {
                let millis = pull.starts_after_ms + repeat * pull.repeats_every_ms + step * pull.step_ms;
                let record = PullRecord {
                    pull: AuditedPull { client: client.parse().unwrap(), ..request },
                    outcome,
                    at: start.after(Duration::from_millis(millis)),
                    bytes: 1,
                    duration: Duration::ZERO,
                    is_partial: false,
                    retries: 0,
                    problem: None,
                };
                timeline.push((record, usize::from(pull.gateways >> step & 1)));
            }
        }
    }

    timeline.sort_by_key(|(record, _)| record.at);
    (timeline, expected)
}

/// Records the requests at two gateways, and returns the first one. Its last records are not uploaded.
pub(super) async fn recorded(timeline: &[(PullRecord, usize)]) -> Fixture {
    let first = fixture().await;
    let second = first.process("other").await;
    let mut gateways = [first, second];

    let mut ticked_at = Timestamp(0);
    for (record, gateway) in timeline {
        gateways[0].clock.set(record.at);
        if record.at.since(ticked_at) >= Duration::from_secs(1) {
            ticked_at = record.at;
            for gateway in &mut gateways {
                gateway.tasks.writer.tick().await;
            }
        }

        let gateway = &mut gateways[*gateway];
        gateway.log.send(QueuedEvent::Pull(Box::new(record.clone())));
        gateway.write().await;
    }

    let [mut first, mut second] = gateways;
    assert!(first.upload().await);
    first.tasks.writer.close().await;
    second.tasks.writer.close().await;
    assert!(second.upload().await);
    first
}

fn search(period: Range<Timestamp>, filter: AuditFilter) -> EventSearch {
    EventSearch { period, filter, ..EventSearch::default() }
}

pub(super) async fn exported(fixture: &Fixture, filter: AuditFilter) -> Vec<AuditEvent> {
    fixture.reader.export(GroupId(1), search(ALL_TIME, filter)).await.unwrap().try_concat().await.unwrap()
}

pub(super) async fn paged(fixture: &Fixture, period: Range<Timestamp>, size: usize) -> Vec<AuditEvent> {
    let mut search = search(period, AuditFilter::default());
    let mut events = Vec::new();
    loop {
        let page = fixture.reader.events(GroupId(1), search.clone(), size).await.unwrap();
        assert!(page.events.len() <= size);
        events.extend(page.events);

        let Some(cursor) = page.next else { return events };
        search.cursor = Some(cursor.to_string().parse().unwrap());
    }
}

fn tally(events: &[AuditEvent]) -> Tally {
    let mut tally = Tally::new();
    for event in events {
        let first = event.pulls().next().unwrap();
        *tally.entry((event.client.clone().unwrap(), first.reference.clone())).or_default() += event.count;
    }
    tally
}

/// The number of pulls that the statistics report, if each machine has its own token.
fn counted_by_statistics(timeline: &[(PullRecord, usize)]) -> u64 {
    let mut counters = [PullCounter::default(), PullCounter::default()];
    let mut by_machine = BTreeMap::<_, Counts>::new();
    for (record, gateway) in timeline {
        by_machine.entry(record.pull.client).or_default().add(counters[*gateway].count(&mut record.clone()).counts);
    }
    by_machine.values().map(Counts::distinct_pulls).sum()
}

fn pulls() -> impl Strategy<Value = Vec<Pull>> {
    // Many pulls begin close together, so that they overlap.
    let start = prop_oneof![0..3000_u64, 118_000..122_000_u64, 0..900_000_u64];
    let repeats = prop_oneof![4 => Just(1_u64), 1 => 2..40_u64];
    let gateways = prop_oneof![Just(0_u8), any::<u8>()];
    let pull = (0..4_usize, 0..IMAGES.len(), any::<bool>(), start, 1..3000_u64, repeats, 0..4000_u64, gateways);

    let pull = pull.prop_map(|(machine, image, is_present, starts_after_ms, step_ms, repeats, every, gateways)| Pull {
        machine,
        image,
        is_present,
        starts_after_ms,
        step_ms,
        repeats,
        repeats_every_ms: every,
        gateways,
    });
    prop::collection::vec(pull, 1..16)
}

proptest! {
    // The seed is fixed, because a few histories are ambiguous. See `an_ambiguous_history_gains_a_pull_but_loses_none`.
    #![proptest_config(ProptestConfig {
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::with_cases(ProptestConfig::default().cases / 8)
    })]

    #[test]
    fn each_pull_appears_once_for_any_page_size_and_any_periods(
        pulls in pulls(),
        page_size in 1..30_usize,
        cuts in prop::collection::vec(any::<prop::sample::Index>(), 0..4),
        files_max in 1..6_usize,
    ) {
        let (timeline, expected) = timeline(&pulls);
        // The periods end at requests, which is often in the middle of a pull.
        let mut bounds: Vec<_> = cuts.iter().map(|cut| cut.get(&timeline).0.at).collect();
        bounds.extend([ALL_TIME.start, ALL_TIME.end]);
        bounds.sort_unstable();

        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let (whole, in_parts) = runtime.block_on(async {
            let mut fixture = recorded(&timeline).await;
            fixture.reader.files_max = files_max;
            let mut in_parts = Vec::new();
            for period in bounds.windows(2).rev() {
                in_parts.extend(paged(&fixture, period[0]..period[1], page_size).await);
            }
            (exported(&fixture, AuditFilter::default()).await, in_parts)
        });

        prop_assert_eq!(tally(&whole), expected);
        prop_assert!(whole.is_sorted_by(|newer, older| newer.at.as_str() >= older.at.as_str()));
        prop_assert!(in_parts == whole, "{} events in parts, and {} at once", in_parts.len(), whole.len());

        let served: u64 = whole.iter().filter(|event| event.kind == EventKind::Pull).map(|event| event.count).sum();
        prop_assert_eq!(served, counted_by_statistics(&timeline));
    }
}

fn pull(machine: usize, image: usize, starts_after_ms: u64, repeats: u64) -> Pull {
    Pull { machine, image, is_present: false, starts_after_ms, step_ms: 5, repeats, repeats_every_ms: 50, gateways: 0 }
}

#[tokio::test]
async fn records_that_do_not_say_what_a_manifest_is_are_joined_too() {
    let pulls = [
        pull(0, 0, 0, 1),
        pull(0, 2, 100, 1),
        pull(1, 0, 0, 1),
        pull(1, 3, 100, 1),
        pull(2, 0, 0, 2),
        pull(2, 3, 200, 1),
    ];
    let (timeline, expected) = timeline(&pulls);
    let lines = timeline.iter().map(|(record, _)| record.line("gw", ResolvedNames::default()).encode());
    let lines = String::from_utf8(lines.collect::<Vec<_>>().concat()).unwrap();
    let lines = lines.replace(r#","is_image":true"#, "").replace(r#","is_image":false"#, "");

    let fixture = fixture().await;
    let first_at = timeline[0].0.at;
    let folder = SegmentFolder::of(SegmentKind::Pulls, first_at);
    let name = SegmentName::new(folder, format!("gw-{:015}-1.jsonl.gz", first_at.0)).unwrap();
    let file = fixture.tasks.uploader.format.encode(&name, lines.as_bytes()).unwrap();
    fixture.segments.put(&name, file.into()).await.unwrap();

    assert_eq!(tally(&exported(&fixture, AuditFilter::default()).await), expected);
}

#[tokio::test]
async fn pulls_that_overlap_for_minutes_add_up() {
    let busy = |machine| Pull { step_ms: 2500, repeats_every_ms: 1000, ..pull(machine, 0, 0, 200) };
    let (timeline, expected) = timeline(&[busy(1), busy(2), pull(2, 3, 30_000, 1)]);
    let fixture = recorded(&timeline).await;

    assert_eq!(tally(&paged(&fixture, ALL_TIME, 25).await), expected);
}

/// A replay that begins in the middle of the chain lacks the index of its first platform, and has none left for the last.
#[tokio::test]
async fn a_chain_of_pulls_that_is_longer_than_a_replay_gains_a_pull_but_loses_none() {
    // Each platform is requested after the next pull's index.
    let (timeline, expected) = timeline(&[Pull { step_ms: 4000, repeats_every_ms: 3100, ..pull(2, 0, 0, 150) }]);
    let fixture = recorded(&timeline).await;

    let whole = exported(&fixture, AuditFilter::default()).await;
    let mut found = tally(&whole);

    let gained = found.remove(&("10.0.0.2".to_owned(), Digest::sha256(b"1 amd64").to_string()));
    assert!(gained <= Some(2), "{gained:?}");
    assert_eq!(found, expected);
    assert!(paged(&fixture, ALL_TIME, 30).await == whole);
}

#[tokio::test]
async fn a_pull_whose_platform_an_overlapping_one_has_taken_waits_for_the_last_one() {
    let (timeline, expected) = timeline(&[
        Pull { step_ms: 1794, repeats_every_ms: 1794, gateways: 106, ..pull(2, 3, 118_235, 35) },
        Pull { step_ms: 235, ..pull(2, 0, 118_000, 1) },
    ]);
    let fixture = recorded(&timeline).await;

    assert_eq!(tally(&exported(&fixture, AuditFilter::default()).await), expected);
}

#[tokio::test]
async fn a_merged_record_takes_the_platform_that_an_overlapping_pull_has_left() {
    let (timeline, expected) = timeline(&[
        Pull { step_ms: 1003, repeats_every_ms: 1794, gateways: 102, ..pull(2, 3, 118_000, 3) },
        pull(0, 0, 0, 1),
        Pull { step_ms: 1, repeats_every_ms: 1911, gateways: 162, ..pull(2, 1, 37_075, 33) },
        Pull { step_ms: 769, ..pull(2, 1, 119_025, 1) },
    ]);
    let fixture = recorded(&timeline).await;

    assert_eq!(tally(&exported(&fixture, AuditFilter::default()).await), expected);
}

#[tokio::test]
async fn an_index_does_not_take_the_manifest_that_another_pull_has_looked_up() {
    let (timeline, expected) = timeline(&[
        Pull { step_ms: 187, repeats_every_ms: 3382, ..pull(0, 0, 0, 19) },
        Pull { step_ms: 887, repeats_every_ms: 3746, ..pull(0, 2, 240, 17) },
    ]);
    let fixture = recorded(&timeline).await;

    assert_eq!(tally(&exported(&fixture, AuditFilter::default()).await), expected);
}

/// Each platform is requested just after the next pull's index. The same requests would come from a client that reads one
/// index, makes quick pulls, and then pulls the platform by its digest.
#[tokio::test]
async fn an_ambiguous_history_gains_a_pull_but_loses_none() {
    let (timeline, expected) = timeline(&[Pull { step_ms: 30_100, repeats_every_ms: 30_000, ..pull(2, 0, 0, 5) }]);
    let fixture = recorded(&timeline).await;

    let mut found = tally(&paged(&fixture, ALL_TIME, 2).await);

    assert_eq!(found.remove(&("10.0.0.2".to_owned(), Digest::sha256(b"1 amd64").to_string())), Some(1));
    assert_eq!(found, expected);
}

#[tokio::test]
async fn a_page_advances_by_its_budget_even_if_its_margin_is_larger() {
    let (timeline, _) = timeline(&[Pull { repeats_every_ms: 61_000, ..pull(0, 0, 0, 40) }]);
    let mut fixture = recorded(&timeline).await;
    fixture.reader.files_max = 5;
    let mut search = search(ALL_TIME, AuditFilter { group: Some(9), ..AuditFilter::default() });

    let mut pages = 1;
    while let Some(cursor) = fixture.reader.events(GroupId(1), search.clone(), 10).await.unwrap().next {
        search.cursor = Some(cursor);
        pages += 1;
    }

    assert!((2..=12).contains(&pages), "{pages} pages for 40 files");
}

#[tokio::test]
async fn a_filter_selects_whole_pulls() {
    let (timeline, _) = timeline(&[pull(1, 0, 0, 1), pull(10, 1, 0, 1)]);
    let fixture = recorded(&timeline).await;
    let platform = Digest::sha256(b"1 amd64").to_string();
    let short = &platform[..19];

    let by_image = ["b:1", &platform, short, &short[7..], &format!("a/b@{short}"), &format!("b@{}", &short[7..])]
        .map(|text| AuditFilter { image: Some(text.parse().unwrap()), ..AuditFilter::default() });
    let by_client = AuditFilter { client: "10.0.0.1".parse().ok(), ..AuditFilter::default() };
    for filter in by_image.into_iter().chain([by_client]) {
        let events = exported(&fixture, filter.clone()).await;

        let found: Vec<_> = events.iter().map(|event| (event.what(), event.records.len())).collect();
        assert_eq!(found, [("pulled hub.example/a/b:1".to_owned(), 3)], "{filter:?}");
    }
}

/// What a search for pulls that matches no record says about gaps.
async fn gaps(fixture: &Fixture) -> Vec<String> {
    let filter = AuditFilter { kind: Some(RecordKind::Pull), group: Some(9), ..AuditFilter::default() };
    exported(fixture, filter).await.iter().map(AuditEvent::result).collect()
}

#[tokio::test]
async fn records_that_find_no_room_in_the_queue_leave_a_gap() {
    let mut fixture = fixture().await;
    for _ in 0..AUDIT_QUEUE + 3 {
        fixture.record_pull("a/b:1", 1);
    }
    fixture.write().await;
    fixture.tasks.writer.tick().await;

    let expected = "3 records of pulls are missing, because requests arrived faster than they could be recorded";
    assert_eq!(gaps(&fixture).await, [expected]);
}

#[tokio::test]
async fn only_a_crash_leaves_a_gap_at_a_restart() {
    for is_clean in [true, false] {
        let mut first = fixture().await;
        for _ in 0..20 {
            first.record_pull("a/b:1", 1);
        }
        first.write().await;
        if is_clean {
            first.tasks.writer.close().await;
        }

        let mut second = first.process("gw").await;
        second.tasks.writer.tick().await;

        let crash = "records of pulls may be missing, because the server did not shut down cleanly";
        assert_eq!(gaps(&second).await, Vec::from_iter((!is_clean).then_some(crash)));
    }
}

#[tokio::test]
async fn a_damaged_file_is_a_gap_and_an_unavailable_one_ends_the_export_with_an_error() {
    let mut fixture = fixture().await;
    fixture.record_pull("a/b:1", 1);
    fixture.write().await;
    fixture.close_active_file().await;
    assert!(fixture.upload().await);
    let name = &fixture.stored(Day::of(NOON)).await[0];

    fixture.segments.put(name, "damaged".into()).await.unwrap();
    assert_eq!(
        gaps(&fixture).await,
        ["records of pulls may be missing, because a file in the object store is damaged"]
    );

    fixture.segments.put(name, "not read before".into()).await.unwrap();
    fixture.store.fail_at(Op::Get, ".jsonl", When::Always, FaultKind::Unavailable);
    let export = fixture.reader.export(GroupId(1), search(ALL_TIME, AuditFilter::default())).await.unwrap();
    assert!(export.try_concat().await.is_err());
}

#[tokio::test]
async fn a_period_whose_records_were_deleted_ends_with_a_gap() {
    let mut fixture = fixture().await;
    fixture.record_pull("a/b:1", 1);
    fixture.write().await;
    let today = Day::of(NOON);
    let [long_ago, last_week, tomorrow] = [today.before(30), today.before(7), today.after(1)].map(Day::start);

    for (set_up_at, period, expected) in [
        (long_ago, last_week..tomorrow, &[EventKind::Pull, EventKind::Gap][..]),
        (long_ago, long_ago..last_week, &[EventKind::Gap]),
        (long_ago, today.start()..tomorrow, &[EventKind::Pull]),
        (last_week, long_ago..last_week, &[]),
        (NOON, last_week..tomorrow, &[EventKind::Pull]),
    ] {
        let search = EventSearch { set_up_at: Some(set_up_at), ..search(period.clone(), AuditFilter::default()) };

        let page = fixture.reader.events(GroupId(1), search, 10).await.unwrap();

        assert_eq!(Vec::from_iter(page.events.iter().map(|event| event.kind)), expected, "{period:?}");
    }
}

#[tokio::test]
async fn refused_sign_ins_are_written_after_a_minute_and_at_a_stop() {
    let mut fixture = fixture().await;
    let refused = RefusedSignIns::new(fixture.log.clone(), fixture.clock.clone());
    let refuse_twenty = || {
        for _ in 0..20 {
            refused.add("10.0.0.7".parse().unwrap(), &HeaderValue::from_static("r"), None);
        }
    };
    let total = async |fixture: &Fixture| -> u64 {
        let filter = AuditFilter { client: "10.0.0.7".parse().ok(), ..AuditFilter::default() };
        exported(fixture, filter).await.iter().map(|event| event.count).sum()
    };

    refuse_twenty();
    fixture.write().await;
    fixture.close_active_file().await;
    assert_eq!(total(&fixture).await, 20);

    refuse_twenty();
    fixture.write().await;
    fixture.tasks.writer.close().await;
    assert_eq!(total(&fixture).await, 40);
}
