//! Tests that an index gives the answers of the files, with few reads, whatever happens to either.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::TryStreamExt as _;
use proptest::prelude::*;
use roadstead_api::{AuditEvent, EventKind};
use roadstead_base::secrets::encryption::Keyring;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::day::Day;
use roadstead_proto::image::filter::{FilterHost, ImageFilter};
use roadstead_proto::limits;
use roadstead_proto::time::Timestamp;
use roadstead_storage::object::{IndexName, IndexPart, IndexSpan, SegmentKind, SegmentName, StoredIndex};
use roadstead_storage::testing::faulty::{FaultKind, Op, When};
use roadstead_storage::testing::gate::Gate;

use super::AuditIndexer;
use super::build::Sizes;
use super::format::{self, Directory};
use super::sample::{Files, Pull};
use crate::audit::StoredDays;
use crate::audit::events::{EventSearch, Events};
use crate::audit::filter::AuditFilter;
use crate::audit::gaps::{Gap, GapCause};
use crate::audit::retention::AUDIT_KEPT_DAYS;
use crate::audit::segment::SegmentFormat;
use crate::audit::tests::{Fixture, NOON, fixture};

const APP: &str = "hub.example/team/app:1";
const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);

fn days_ago(days: u32) -> Timestamp {
    NOON.before(days * DAY)
}

async fn store(fixture: &Fixture, pulls: &[Pull]) -> Vec<SegmentName> {
    let mut files = Files::default();
    for pull in pulls {
        files.add(pull);
    }
    store_files(fixture, files).await
}

/// Puts files into the store as a person would, so that no index is deleted.
async fn store_files(fixture: &Fixture, files: Files) -> Vec<SegmentName> {
    let mut names = Vec::new();
    for (name, content) in files.encode(&fixture.reader.files.format) {
        fixture.segments.put(&name, content.into()).await.unwrap();
        names.push(name);
    }
    names
}

/// An indexer whose blocks hold two pulls, and whose runs hold a few blocks.
fn indexer(fixture: &Fixture) -> AuditIndexer {
    let mut indexer = fixture.reader.indexer(Arc::clone(&fixture.retention.clock));
    indexer.sizes = Sizes { block: 2000, run: 8000, ..Sizes::default() };
    indexer
}

async fn catch_up(indexer: &mut AuditIndexer) {
    while indexer.step().await.unwrap() {}
}

async fn indexes(fixture: &Fixture) -> Vec<StoredIndex> {
    let mut indexes = fixture.segments.indexes().all().await.unwrap();
    indexes.retain(StoredIndex::is_complete);
    indexes
}

async fn spans(fixture: &Fixture) -> Vec<IndexSpan> {
    indexes(fixture).await.iter().map(|index| index.name.span).collect()
}

fn search_for(image: &str) -> EventSearch {
    let filter = AuditFilter { image: Some(image.parse().unwrap()), ..AuditFilter::default() };
    EventSearch { period: days_ago(30)..NOON.after(30 * DAY), filter, ..EventSearch::default() }
}

async fn found(fixture: &Fixture, search: EventSearch) -> Vec<AuditEvent> {
    fixture.reader.export(GroupId(1), search).await.unwrap().try_concat().await.unwrap()
}

async fn found_in_pages(fixture: &Fixture, mut search: EventSearch, size: usize) -> Vec<AuditEvent> {
    let mut events = Vec::new();
    loop {
        let page = fixture.reader.events(GroupId(1), search.clone(), size).await.unwrap();
        events.extend(page.events);
        search.cursor = page.next;
        if page.next.is_none() {
            return events;
        }
    }
}

async fn found_in_files(fixture: &Fixture, search: EventSearch) -> Vec<AuditEvent> {
    let mut files = Events::open(Arc::clone(&fixture.reader.files), search).await.unwrap();
    let mut events = Vec::new();
    while !files.is_finished() {
        events.extend(files.step().await.unwrap().into_iter().map(|(_, event)| event));
    }
    events
}

/// Forty images are pulled on each of the last `days` days, one of them being `APP`.
async fn with_busy_days(days: u32) -> Fixture {
    let fixture = fixture().await;
    let mut pulls = Vec::new();
    for day in 1..=days {
        pulls.push(Pull::of(APP, days_ago(day)));
        for other in 1..40 {
            let at = days_ago(day).after(Duration::from_mins(other));
            pulls.push(Pull::of(&format!("hub.example/team/other-{other}:1"), at));
        }
    }
    store(&fixture, &pulls).await;
    catch_up(&mut indexer(&fixture)).await;
    fixture
}

const NAMES: [&str; 3] = ["hub.example/team/app", "hub.example/team/app-db", "other.example/team/app"];
const SERVED: &str = r#""status":200"#;
const TAGS: [&str; 2] = ["1", "0123456789ab"];

#[derive(Debug, Clone, Copy)]
enum Entry {
    Pull,
    /// Only the first request, which has failed before a host was chosen.
    Failure,
    FailedLayer,
    /// Only the first request, which was redirected to the origin and has no digest.
    Direct,
    /// A merged record of several tags.
    Merged,
    Gap,
}

/// Times around two midnights and two full hours of today, where spans begin, and in the hour that has no index.
fn times() -> impl Strategy<Value = Timestamp> {
    let today = Day::of(NOON);
    let edges = vec![today.before(1).start(), today.start(), today.start().after(HOUR), NOON.before(HOUR)];
    let offsets = prop_oneof![0..1_200_000_u64, 598_000..602_000_u64];
    (prop::sample::select(edges), offsets).prop_map(|(edge, offset)| Timestamp(edge.0 + offset - 600_000))
}

fn entries() -> impl Strategy<Value = (Entry, Pull)> {
    let others = vec![Entry::Failure, Entry::FailedLayer, Entry::Direct, Entry::Merged, Entry::Gap];
    let entry = prop_oneof![2 => Just(Entry::Pull), 1 => prop::sample::select(others)];
    let image = (0..NAMES.len(), 0..TAGS.len(), 0..2_u64);
    let step_ms = prop_oneof![Just(0_u64), 1..1500_u64, 10_000..25_000_u64];
    (entry, image, times(), 0..2_u64, 0..2_u64, step_ms).prop_map(
        |(entry, (name, tag, version), at, machine, gateway, step_ms)| {
            let pull = Pull::of(&format!("{}:{}", NAMES[name], TAGS[tag]), at);
            (entry, Pull { version, machine, gateway, step_ms, ..pull })
        },
    )
}

fn files_of(entries: &[(Entry, Pull)]) -> Files {
    let mut files = Files::default();
    for (entry, pull) in entries {
        let (at, head) = pull.lines().swap_remove(0);
        let head = head.replace(&format!(r#""digest":"{}""#, pull.digest(0)), r#""digest":null"#);
        let line = match entry {
            Entry::Pull => {
                files.add(pull);
                continue;
            }
            Entry::FailedLayer => {
                for (at, line) in pull.lines() {
                    let status = if line.contains("blob") { r#""status":502,"error":"broken""# } else { SERVED };
                    files.add_line(pull.gateway, at, &line.replace(SERVED, status));
                }
                continue;
            }
            Entry::Direct => head.replace(SERVED, r#""status":307"#).replace(r#""hit""#, r#""direct""#),
            Entry::Failure => head
                .replace(&format!(r#""name":"{}","#, pull.name), "")
                .replace(SERVED, r#""status":404,"error":"not found""#),
            Entry::Merged => head.replace(&format!(r#""reference":"{}""#, pull.tag), r#""reference":"*""#),
            Entry::Gap => {
                let first_at = at.before(Duration::from_millis(20 * pull.step_ms));
                let gap = Gap { kind: SegmentKind::Pulls, cause: GapCause::Queue, first_at, last_at: at, records: 1 };
                String::from_utf8(gap.line("gw").bytes).unwrap()
            }
        };
        files.add_line(pull.gateway, at, &line);
    }
    files
}

/// Each way to ask for the image of a pull.
fn filters(pull: &Pull) -> Vec<AuditFilter> {
    let (index, platform) = (pull.digest(0), pull.digest(1));
    let texts = ["app", "db", "app:1", "team/*:0*", TAGS[1], &index, &platform[7..19], &format!("app:1@{platform}")];
    let mut images: Vec<ImageFilter> = texts.iter().map(|text| text.parse().unwrap()).collect();
    images.push(images[0].clone().at_host(Some(FilterHost::Upstream("hub.example".to_owned()))));
    images.push(images[1].clone().or(Some(images[2].clone().at_host(Some(FilterHost::Other("other.example".into()))))));

    let mut filters: Vec<_> =
        images.into_iter().map(|image| AuditFilter { image: Some(image), ..AuditFilter::default() }).collect();
    filters.push(AuditFilter { client: "10.0.0.1".parse().ok(), ..filters[0].clone() });
    filters.push(AuditFilter { served: Some(BTreeSet::from([index, platform])), ..AuditFilter::default() });
    filters
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::with_cases(ProptestConfig::default().cases / 16)
    })]

    #[test]
    fn an_answer_from_the_indexes_equals_the_answer_from_the_files(
        entries in prop::collection::vec(entries(), 1..40),
        damaged in prop::collection::vec((any::<prop::sample::Index>(), any::<bool>()), 0..3),
        missing in prop::option::of(any::<prop::sample::Index>()),
        cuts in (times(), times()),
        page_size in 3..20_usize,
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let fixture = fixture().await;
            let names = store_files(&fixture, files_of(&entries)).await;
            for (file, is_cut) in damaged {
                let name = file.get(&names);
                let content = fixture.segments.get(name, u64::MAX).await.unwrap();
                let changed = if is_cut { content[..content.len() / 2].to_vec() } else { [&content[..], b"x"].concat() };
                fixture.segments.put(name, changed.into()).await.unwrap();
            }

            catch_up(&mut indexer(&fixture)).await;
            let built = indexes(&fixture).await;
            if let Some(index) = missing.filter(|_| !built.is_empty()) {
                fixture.segments.indexes().delete(index.get(&built).name).await.unwrap();
            }

            let periods = [days_ago(3)..NOON, cuts.0.min(cuts.1)..cuts.0.max(cuts.1)];
            for (number, filter) in filters(&entries[0].1).into_iter().enumerate() {
                let period = periods[(number + page_size) % 2].clone();
                let search = EventSearch { period, filter, ..EventSearch::default() };
                let expected = found_in_files(&fixture, search.clone()).await;
                prop_assert_eq!(found_in_pages(&fixture, search.clone(), page_size).await, expected, "{:?}", search);
            }
            Ok(())
        })?;
    }
}

#[tokio::test]
async fn a_search_reads_one_block_a_day_and_no_file() {
    let fixture = with_busy_days(4).await;
    let pull = Pull::of(APP, NOON);
    fixture.store.fail_at(Op::Get, "audit/", When::Always, FaultKind::Unavailable);

    // Besides the block, a search reads the directory and, for a name, the names.
    for (image, reads_of_a_day) in [(pull.digest(0), 2), (pull.digest(1), 2), ("team/app:1".to_owned(), 3)] {
        let reader = fixture.process("reader").await;
        fixture.store.take_requests();

        assert_eq!(found(&reader, search_for(&image)).await.len(), 4, "{image}");
        assert_eq!(fixture.store.take_requests()[&Op::Get], 4 * reads_of_a_day, "{image}");
    }
}

#[tokio::test]
async fn the_hours_of_a_day_are_indexed_until_the_day_is() {
    let fixture = fixture().await;
    let today = Day::of(NOON);
    let hour = |number| IndexSpan::hours_of(today).nth(number).unwrap();
    store(&fixture, &[hour(3), hour(11)].map(|span| Pull::of(APP, span.start().after(HOUR / 2)))).await;
    let mut indexer = indexer(&fixture);

    catch_up(&mut indexer).await;
    assert_eq!(spans(&fixture).await, [hour(3)], "the files of the last hour may still be uploaded");

    fixture.clock.advance(DAY);
    catch_up(&mut indexer).await;
    assert_eq!(spans(&fixture).await, [IndexSpan::of_day(today)]);
}

#[tokio::test]
async fn a_day_with_too_many_pulls_is_indexed_by_the_hour() {
    let fixture = fixture().await;
    let pulls =
        (0..40).map(|number| Pull { version: number.into(), ..Pull::of(APP, days_ago(1).after(number * HOUR / 4)) });
    store(&fixture, &Vec::from_iter(pulls)).await;
    let mut indexer = indexer(&fixture);
    indexer.sizes.index_max = 3000;

    catch_up(&mut indexer).await;

    assert_eq!(spans(&fixture).await.iter().filter(|span| !span.is_day()).count(), 10);
    assert_eq!(found(&fixture, search_for("app")).await.len(), 40);
}

/// Another gateway, which has recorded a pull of `a/late:1` at this time and not uploaded it.
async fn with_waiting_file(fixture: &Fixture, at: Timestamp) -> Fixture {
    fixture.clock.set(at);
    let mut late = fixture.process("late").await;
    late.record_pull("a/late:1", 0);
    late.write().await;
    late.close_active_file().await;
    fixture.clock.set(NOON);
    late
}

#[tokio::test]
async fn a_late_upload_deletes_the_indexes_that_lack_it() {
    let fixture = with_busy_days(4).await;
    let day = |ago| IndexSpan::of_day(Day::of(days_ago(ago)));
    let late = with_waiting_file(&fixture, day(2).start()).await;
    assert_eq!(found(&late, search_for("late")).await.len(), 1, "a gateway finds its own files before the upload");

    fixture.store.fail_at(Op::Delete, "audit-index/", When::Once, FaultKind::Unavailable);
    assert!(!late.upload().await, "the file is kept until the indexes are gone");
    assert!(late.upload().await);

    assert_eq!(spans(&fixture).await, [day(4), day(1)], "the file may continue a pull of the day before");
    assert_eq!(found(&fixture, search_for("late")).await.len(), 1);
}

#[tokio::test]
async fn the_log_works_in_a_bucket_that_refuses_indexes() {
    let fixture = fixture().await;
    store(&fixture, &[Pull::of(APP, days_ago(AUDIT_KEPT_DAYS + 1))]).await;
    fixture.store.fail_at(Op::List, "audit-index", When::Always, FaultKind::Refused);

    assert!(with_waiting_file(&fixture, days_ago(1)).await.upload().await);
    assert_eq!(found(&fixture, search_for("late")).await.len(), 1);

    fixture.retention.apply(&mut StoredDays::default()).await.unwrap();
    assert_eq!(fixture.segments.days().await.unwrap(), [Day::of(days_ago(1))]);
}

#[tokio::test]
async fn a_late_upload_invalidates_an_index_that_cannot_be_deleted() {
    let fixture = with_busy_days(2).await;
    let late = with_waiting_file(&fixture, days_ago(1)).await;
    fixture.store.fail_at(Op::Delete, "audit-index/", When::Always, FaultKind::Refused);

    assert!(late.upload().await);

    assert_eq!(spans(&fixture).await, [IndexSpan::of_day(Day::of(days_ago(2)))]);
    assert_eq!(found(&fixture, search_for("late")).await.len(), 1);
}

#[tokio::test]
async fn indexes_that_are_read_only_stop_neither_uploads_nor_retention() {
    let fixture = fixture().await;
    store(&fixture, &[AUDIT_KEPT_DAYS + 1, 1].map(|age| Pull::of(APP, days_ago(age)))).await;
    catch_up(&mut indexer(&fixture)).await;
    let late = with_waiting_file(&fixture, days_ago(1)).await;
    for operation in [Op::Delete, Op::Put] {
        fixture.store.fail_at(operation, "audit-index/", When::Always, FaultKind::Refused);
    }

    assert!(late.upload().await);
    assert_eq!(found(&fixture, search_for("late")).await.len(), 1);

    fixture.retention.apply(&mut StoredDays::default()).await.unwrap();
    assert_eq!(fixture.segments.days().await.unwrap(), [Day::of(days_ago(1))]);
}

#[tokio::test]
async fn an_upload_during_a_build_leaves_no_index_that_lacks_it() {
    let fixture = fixture().await;
    store(&fixture, &[Pull::of(APP, days_ago(1))]).await;
    let late = with_waiting_file(&fixture, days_ago(1)).await;
    let gate = Gate::default();
    fixture.store.fail_at(Op::Put, ".blocks", When::Once, FaultKind::Held(gate.clone()));
    let mut indexer = indexer(&fixture);

    let upload = async {
        gate.arrival().await;
        assert!(late.upload().await);
        gate.open();
    };
    tokio::join!(catch_up(&mut indexer), upload);
    assert!(spans(&fixture).await.is_empty());

    fixture.clock.advance(limits::SLOW_CHECK_EVERY);
    catch_up(&mut indexer).await;
    fixture.store.fail_at(Op::Get, "audit/", When::Always, FaultKind::Unavailable);
    assert_eq!(found(&fixture.process("reader").await, search_for("late")).await.len(), 1);
}

#[tokio::test]
async fn files_that_are_copied_or_changed_by_hand_are_noticed_and_indexed() {
    let fixture = fixture().await;
    let names =
        store(&fixture, &[Pull::of(APP, days_ago(2)), Pull::of(APP, days_ago(3)), Pull::of(APP, days_ago(4))]).await;
    let mut indexer = indexer(&fixture);
    catch_up(&mut indexer).await;

    store(&fixture, &[Pull::of(APP, days_ago(2).after(HOUR))]).await;
    let content = fixture.segments.get(&names[1], u64::MAX).await.unwrap();
    fixture.segments.put(&names[1], [&content[..], b"x"].concat().into()).await.unwrap();
    fixture.segments.put(&names[0], content.slice(..20)).await.unwrap();
    let marks = |events: Vec<AuditEvent>| {
        Vec::from_iter(events.iter().map(|event| (event.kind, event.kind == EventKind::Pull && event.is_unverified())))
    };
    let expected =
        [(EventKind::Pull, false), (EventKind::Pull, false), (EventKind::Pull, true), (EventKind::Gap, false)];
    assert_eq!(marks(found(&fixture, search_for("app")).await), expected);

    fixture.clock.advance(DAY);
    catch_up(&mut indexer).await;
    fixture.store.fail_at(Op::Get, "audit/", When::Always, FaultKind::Unavailable);
    assert_eq!(marks(found(&fixture.process("reader").await, search_for("app")).await), expected);
}

#[tokio::test]
async fn a_damaged_or_forged_index_hides_no_pull_and_is_replaced() {
    let fixture = with_busy_days(2).await;
    let stored = fixture.segments.indexes();
    let [other_day, index] = indexes(&fixture).await.try_into().unwrap();
    let read = async |index, part| format::download(&stored, index, part).await.unwrap().to_vec();
    let (directory, blocks) = (read(&index, IndexPart::Directory).await, read(&index, IndexPart::Blocks).await);

    let key = &fixture.reader.files.format.index_key;
    let emptied = Directory { blocks: Vec::new(), ..Directory::decode(key, index.name, &directory).unwrap() };
    let other_key = SegmentFormat::new(&Keyring::generate().unwrap()).index_key;
    let other_build = IndexName { build: 1, ..index.name };
    let flipped = |bytes: &[u8], at: usize| [&bytes[..at], &[!bytes[at]], &bytes[at + 1..]].concat();

    // The search reads several blocks, so some damage is met after it has returned pulls.
    let search = search_for("team/");
    let expected = found_in_files(&fixture, search.clone()).await;
    for (case, directory, blocks) in [
        ("another key", emptied.encode(&other_key, index.name).unwrap(), blocks.clone()),
        ("another build", emptied.encode(key, other_build).unwrap(), blocks.clone()),
        ("another day", read(&other_day, IndexPart::Directory).await, read(&other_day, IndexPart::Blocks).await),
        ("a changed directory", flipped(&directory, directory.len() / 2), blocks.clone()),
        ("an empty directory", Vec::new(), blocks.clone()),
        ("cut blocks", directory.clone(), blocks[..blocks.len() / 2].to_vec()),
        ("a changed middle block", directory.clone(), flipped(&blocks, blocks.len() / 3)),
        ("a changed first block", directory.clone(), flipped(&blocks, 5)),
    ] {
        stored.put(index.name, IndexPart::Directory, directory.into()).await.unwrap();
        stored.put(index.name, IndexPart::Blocks, blocks.into()).await.unwrap();
        assert_eq!(found(&fixture, search.clone()).await, expected, "{case}");
    }

    fixture.clock.advance(HOUR);
    catch_up(&mut indexer(&fixture)).await;
    fixture.store.fail_at(Op::Get, "audit/", When::Always, FaultKind::Unavailable);
    assert_eq!(found(&fixture.process("reader").await, search).await, expected);
}

#[tokio::test]
async fn an_index_is_deleted_with_its_day() {
    let fixture = fixture().await;
    let ages = [AUDIT_KEPT_DAYS + 1, 2, 1];
    let names = store(&fixture, &ages.map(|age| Pull::of(APP, days_ago(age)))).await;
    let [_, second, third] = ages.map(|age| IndexSpan::of_day(Day::of(days_ago(age))));
    let mut indexer = indexer(&fixture);
    catch_up(&mut indexer).await;
    assert_eq!(spans(&fixture).await.len(), 3);

    fixture.retention.apply(&mut StoredDays::default()).await.unwrap();
    assert_eq!(spans(&fixture).await, [second, third]);

    // A lifecycle rule of the bucket deletes only the files.
    fixture.segments.delete(&names[1]).await.unwrap();
    catch_up(&mut indexer).await;
    assert_eq!(fixture.segments.indexes().all().await.unwrap().len(), 1);
}
