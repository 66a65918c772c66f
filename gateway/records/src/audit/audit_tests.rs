//! Tests of the audit log without a gateway: each test records, writes, uploads and reads step by step.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use axum::body::Body;
use bytes::Bytes;
use futures::future::join_all;
use futures::{FutureExt as _, StreamExt as _};
use http::{HeaderValue, Method};
use http_body_util::BodyExt as _;
use roadstead_access::authentication::{AuthenticatedPrincipal, Principal};
use roadstead_api::{ChangeLine, ObjectLine, PrincipalLine, Record, RecordBody, RecordKind};
use roadstead_base::secrets::encryption::Keyring;
use roadstead_base::telemetry::Telemetry;
use roadstead_metadata::configuration_watch::Snapshots;
use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::clock::ManualClock;
use roadstead_proto::configuration::registry::{GroupId, RegistryId, TokenId, UpstreamId};
use roadstead_proto::configuration::token::{Role, Token, TokenHash};
use roadstead_proto::configuration::upstream::UpstreamSettings;
use roadstead_proto::day::Day;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::Reference;
use roadstead_proto::limits;
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::command::{Bootstrap, Command};
use roadstead_proto::time::Timestamp;
use roadstead_state::memory::InMemoryMeta;
use roadstead_storage::local_files::disk::LocalDisk;
use roadstead_storage::local_files::free_space::FreeSpaceFloor;
use roadstead_storage::object::{ObjectTier, ObjectTierOptions, SegmentFolder, SegmentKind, SegmentName, Segments};
use roadstead_storage::testing::faulty::{FaultKind, FaultyStore, Op, When};
use roadstead_storage::testing::gate::Gate;
use roadstead_storage::testing::sample::checksum_keys;
use tempfile::TempDir;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::audited_requests::is_audited;
use super::body::AuditedBody;
use super::events::{EventPage, EventSearch};
use super::queue::{AUDIT_QUEUE, AuditLog};
use super::read::{AUDIT_QUERIES_PER_GROUP_MAX, AuditError, AuditFilter, AuditReader};
use super::record::{AuditedPull, ChangeRecord, PullOutcome, PullRecord, ResolvedNames};
use super::retention::AUDIT_KEPT_DAYS;
use super::segment::SegmentFormat;
use super::{AuditRetention, AuditSpace, AuditStorage, AuditTasks, RequestObserver, StoredDays, open, spool};
use crate::metrics::RecordMetrics;

const KEY: &str = "00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff";
/// Noon of 2026-11-27.
pub(crate) const NOON: Timestamp = Timestamp(1_795_780_800_000);
const TODAY: Day = Day(20_784);

/// The audit log of a gateway, with an object store that fails on demand.
pub(super) struct Fixture {
    pub(super) log: Arc<AuditLog>,
    pub(super) tasks: AuditTasks,
    pub(super) reader: AuditReader,
    pub(super) retention: AuditRetention,
    /// The number of requests that the observer has seen.
    observed: Arc<AtomicU64>,
    pub(super) clock: Arc<ManualClock>,
    meta: Arc<InMemoryMeta>,
    pub(super) store: Arc<FaultyStore>,
    pub(super) segments: Segments,
    telemetry: Telemetry,
    dir: Arc<TempDir>,
}

impl RequestObserver for Arc<AtomicU64> {
    fn observe(&mut self, records: &mut [&mut PullRecord], _: &Snapshot) {
        self.fetch_add(records.len() as u64, Ordering::Relaxed);
    }
}

/// Starts with registry 1 of group 1 and its upstream 1, `hub`.
pub(super) async fn fixture() -> Fixture {
    let clock = Arc::new(ManualClock::at(NOON));
    let meta = Arc::new(InMemoryMeta::new(Arc::clone(&clock) as Arc<_>));
    let hub = UpstreamSettings::new("hub", "https://hub.example".parse().unwrap());
    let group_path = "default".to_owned();
    let registry_name = "default".to_owned();
    meta.propose(Command::Bootstrap(Bootstrap {
        group_path,
        registry_name,
        upstreams: vec![hub],
        auto_upstreams: false,
    }))
    .await
    .unwrap();
    fixture_with(clock, meta, FaultyStore::in_memory(), Arc::new(TempDir::new().unwrap()), "gw").await
}

async fn fixture_with(
    clock: Arc<ManualClock>,
    meta: Arc<InMemoryMeta>,
    store: Arc<FaultyStore>,
    dir: Arc<TempDir>,
    gateway: &str,
) -> Fixture {
    let telemetry = Telemetry::new().unwrap();
    let tier =
        ObjectTier::open(Arc::clone(&store) as _, None, &checksum_keys(), ObjectTierOptions::local(8 << 20, 1 << 20))
            .await
            .unwrap();
    let segments = tier.segments();
    let keyring = Arc::new(Keyring::from_hex(KEY).unwrap());
    let snapshots = Snapshots::load(Arc::clone(&meta) as Arc<_>, keyring, Arc::clone(&clock) as Arc<_>).await.unwrap();
    // Processes begin at distant numbers, as with random ones.
    static PROCESSES: AtomicU64 = AtomicU64::new(1);
    let sequence = PROCESSES.fetch_add(1, Ordering::Relaxed) << 32;
    let spool = dir.path().join(gateway);
    let space = Arc::new(AuditSpace::default());
    let storage = AuditStorage {
        dir: spool,
        disk: LocalDisk::new(dir.path()),
        gateway: gateway.to_owned(),
        segments: segments.clone(),
        format: SegmentFormat::new(&Keyring::from_hex(KEY).unwrap()),
        space: Arc::clone(&space),
        sequence,
        floor: FreeSpaceFloor(0),
    };
    let metrics = RecordMetrics::new(&telemetry.meter());
    let observed = Arc::default();
    let opened =
        open(storage, Box::new(Arc::clone(&observed)), Arc::new(snapshots), Arc::clone(&clock) as Arc<_>, metrics)
            .unwrap();
    let (log, tasks, reader) = opened;
    let retention = AuditRetention {
        segments: segments.clone(),
        space,
        log: Arc::clone(&log),
        clock: Arc::new(roadstead_base::reference_clock::ReferenceClock::new(Arc::clone(&clock) as Arc<_>)),
    };
    retention.clock.record(roadstead_base::reference_clock::TimeSource::Bucket, "the bucket".to_owned(), NOON);
    Fixture { log, tasks, reader, retention, observed, clock, meta, store, segments, telemetry, dir }
}

pub(super) fn ci() -> Principal {
    let token = Token {
        rotation: None,
        check: None,
        all_groups: false,
        id: TokenId(3),
        name: "ci".to_owned(),
        hash: TokenHash::of("rst_x"),
        group: GroupId(1),
        role: Role::Reader,
        created_at: Timestamp(0),
        expires_at: None,
    };
    Principal::Authenticated(AuthenticatedPrincipal::of_token(&Arc::new(token)))
}

pub(crate) fn audited_pull(image: &str, method: Method) -> AuditedPull {
    let (repository, tag) = image.split_once(':').unwrap();
    AuditedPull {
        request: HeaderValue::from_static("r-1"),
        principal: ci(),
        has_access: true,
        registry: RegistryId(1),
        repository: repository.parse().unwrap(),
        reference: Reference::Tag(tag.parse().unwrap()),
        name: None,
        requested: None,
        operation: "manifest",
        method,
        client: "10.0.0.7".parse().unwrap(),
        may_fall_back: false,
        began: Instant::now(),
    }
}

pub(crate) fn outcome(status: u16, cache: &'static str) -> PullOutcome {
    let digest = Some(HeaderValue::from_static("sha256:ab"));
    PullOutcome {
        status,
        cache,
        upstream: Some(UpstreamId(1)),
        digest,
        is_image: true,
        error: None,
        unknown_host: None,
        refusal: None,
        warning: None,
        redirected_bytes: 0,
    }
}

pub(super) fn change(at: Timestamp, action: &str, object: (&str, u64), text: usize) -> ChangeRecord {
    ChangeRecord {
        at,
        request: HeaderValue::from_static("r-2"),
        principal: PrincipalLine { kind: "token".into(), id: Some(3), name: "ci".into(), subject: None },
        group: Some(GroupId(1)),
        change: ChangeLine {
            action: action.to_owned(),
            object: ObjectLine { kind: object.0.to_owned(), id: Some(object.1), name: Some("x".repeat(text)) },
            fields: vec!["url".into(), "password".into()],
            outcome: "ok".to_owned(),
            ..ChangeLine::default()
        },
    }
}

impl Fixture {
    /// Another process on the same disk and the same object store.
    pub(super) async fn process(&self, gateway: &str) -> Self {
        let (clock, meta) = (Arc::clone(&self.clock), Arc::clone(&self.meta));
        fixture_with(clock, meta, Arc::clone(&self.store), Arc::clone(&self.dir), gateway).await
    }

    pub(super) fn record_pull(&self, image: &str, bytes: u64) {
        self.log.pull(audited_pull(image, Method::GET), outcome(200, "hit"), bytes);
    }

    /// Writes the queued records.
    pub(super) async fn write(&mut self) {
        let mut events = Vec::new();
        while let Ok(event) = self.tasks.events.try_recv() {
            events.push(event);
        }
        self.tasks.writer.write(events).await;
    }

    /// Lets the active file reach its maximum age, so that it is closed.
    pub(super) async fn close_active_file(&mut self) {
        self.clock.advance(limits::AUDIT_SEGMENT_AGE);
        self.tasks.writer.tick().await;
    }

    pub(super) async fn upload(&self) -> bool {
        self.tasks.uploader.upload_closed_files().await.is_ok()
    }

    fn spooled(&self) -> usize {
        spool::files(&self.tasks.uploader.dir).unwrap().len()
    }

    pub(super) async fn stored(&self, day: Day) -> Vec<SegmentName> {
        self.segments.of_day(day).await.unwrap().into_iter().map(|segment| segment.name).collect()
    }

    async fn query(&self, search: EventSearch) -> EventPage {
        self.reader.events(GroupId(1), search, 5000).await.unwrap()
    }

    /// The records in the local files, oldest first.
    fn spooled_records(&self) -> Vec<Record> {
        let files = spool::files(&self.tasks.uploader.dir).unwrap();
        let text: String = files.iter().map(|file| std::fs::read_to_string(&file.path).unwrap()).collect();
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// The records of all events, newest first.
    async fn records(&self) -> Vec<Record> {
        self.query(all_records()).await.events.into_iter().flat_map(|event| event.records).collect()
    }

    /// The images of all pulls, newest first.
    async fn images(&self) -> Vec<String> {
        images(&self.query(all_records()).await)
    }

    fn has_metric(&self, name: &str, label: &str) -> bool {
        String::from_utf8(self.telemetry.render().unwrap())
            .unwrap()
            .lines()
            .filter(|line| !(name.ends_with("_total") && line.ends_with(" 0")))
            .any(|line| line.starts_with(name) && line.contains(label))
    }
}

fn first_folder(day: Day) -> SegmentFolder {
    SegmentFolder::of(SegmentKind::Pulls, day.start())
}

fn all_records() -> EventSearch {
    during(Timestamp(0)..Timestamp(u64::MAX / 2))
}

fn during(period: std::ops::Range<Timestamp>) -> EventSearch {
    EventSearch { period, ..EventSearch::default() }
}

fn images(page: &EventPage) -> Vec<String> {
    let image = |record: &Record| match &record.body {
        RecordBody::Pull(pull) => format!("{}:{}", pull.image, pull.reference),
        RecordBody::Change(change) => change.action.clone(),
    };
    page.events.iter().map(|event| image(event.first())).collect()
}

#[tokio::test]
async fn records_are_written_as_lines_of_json() {
    let mut fixture = fixture().await;

    fixture.record_pull("library/python:3.11", 42);
    fixture.log.change(change(NOON, "upstream.update", ("upstream", 1), 1)).await;
    fixture.write().await;

    let files = spool::files(&fixture.tasks.uploader.dir).unwrap();
    let folders: Vec<_> = files.iter().map(|file| file.name.folder().to_string()).collect();
    assert_eq!(folders, ["2026-11-27/pulls-12", "2026-11-27/changes-12"]);
    let text: String = files.iter().map(|file| std::fs::read_to_string(&file.path).unwrap()).collect();
    let lines: Vec<serde_json::Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let mut pull = lines[0].clone();
    pull["duration_ms"] = 0.into();

    assert_eq!(
        pull,
        serde_json::json!({
            "at": "2026-11-27T12:00:00.000Z", "kind": "pull", "gateway": "gw", "request_id": "r-1",
            "principal": {"kind": "token", "id": 3, "name": "ci"}, "group_id": 1, "registry_id": 1,
            "operation": "manifest", "method": "GET", "image": "library/python", "reference": "3.11",
            "name": "hub.example/library/python",
            "is_image": true, "digest": "sha256:ab", "upstream_id": 1, "upstream": "hub", "cache": "hit", "status": 200, "bytes": 42,
            "duration_ms": 0, "client": "10.0.0.7",
        })
    );
    assert_eq!(
        lines[1],
        serde_json::json!({
            "at": "2026-11-27T12:00:00.000Z", "kind": "change", "gateway": "gw", "request_id": "r-2",
            "principal": {"kind": "token", "id": 3, "name": "ci"}, "group_id": 1, "action": "upstream.update",
            "object": {"type": "upstream", "id": 1, "name": "x"}, "fields": ["url", "password"], "outcome": "ok",
        })
    );
    assert!(text.ends_with("\n") && text.starts_with("{\"at\":"), "{text}");
}

#[test]
fn special_characters_in_names_are_escaped() {
    const ODD: &str = "a\"b\\c\n\u{1}\u{2028}é";
    let Principal::Authenticated(signed) = ci() else { unreachable!() };
    let token = Token { name: ODD.to_owned(), ..Token::clone(signed.token().unwrap()) };
    let pull = PullRecord {
        pull: AuditedPull {
            principal: Principal::Authenticated(AuthenticatedPrincipal::of_token(&Arc::new(token))),
            ..audited_pull("a/b:1", Method::GET)
        },
        outcome: PullOutcome {
            error: Some(ODD.to_owned()),
            unknown_host: Some("quay.io".into()),
            digest: None,
            ..outcome(502, "none")
        },
        at: NOON,
        bytes: 7,
        duration: Duration::from_millis(1234),
        is_partial: true,
        retries: 0,
        problem: None,
    };

    let line =
        String::from_utf8(pull.line(ODD, ResolvedNames { group: None, upstream: Some(ODD), host: Some(ODD) }).encode())
            .unwrap();

    let record: Record = serde_json::from_str(&line).unwrap();
    let RecordBody::Pull(read) = record.body else { panic!("{line}") };
    assert_eq!([&record.gateway, &record.principal.name, &read.upstream.unwrap(), &read.error.unwrap()], [ODD; 4]);
    assert_eq!((read.bytes, read.duration_ms, read.is_partial, read.digest), (7, 1234, true, None));
    assert_eq!(line.matches('\n').count(), 1);
}

#[test]
fn only_pulls_are_recorded() {
    let blob = |method| AuditedPull {
        reference: Reference::Digest(Digest::sha256(b"x")),
        operation: "blob",
        ..audited_pull("a/b:1", method)
    };
    let by_digest = |method| AuditedPull { operation: "manifest", ..blob(method) };

    for (pull, status, is_recorded) in [
        (audited_pull("a/b:1", Method::GET), 200, true),
        (audited_pull("a/b:1", Method::HEAD), 200, true),
        (audited_pull("a/b:1", Method::GET), 404, true),
        (audited_pull("a/b:1", Method::GET), 401, false),
        (by_digest(Method::GET), 200, true),
        (by_digest(Method::HEAD), 200, true),
        (blob(Method::GET), 206, true),
        (blob(Method::HEAD), 200, false),
    ] {
        assert_eq!(is_audited(&pull, status), is_recorded, "{pull:?} {status}");
    }
}

#[tokio::test]
async fn a_long_download_is_recorded_in_parts() {
    let mut fixture = fixture().await;
    let (pieces, body) = mpsc::unbounded_channel::<Bytes>();
    let body = futures::stream::unfold(body, async |mut body| Some((body.recv().await?, body)));
    let body = Body::from_stream(body.map(Ok::<_, std::io::Error>));
    let blob = AuditedPull { operation: "blob", ..audited_pull("a/b:1", Method::GET) };
    let mut body =
        AuditedBody::new(body, Arc::clone(&fixture.log), Some((blob, outcome(200, "miss"))), |_| "broken".to_owned());

    let mut recorded = Vec::new();
    for seconds in [10, 10, 10, 10, 40] {
        fixture.clock.advance(Duration::from_secs(seconds));
        pieces.send(Bytes::from_static(b"1000 bytes")).unwrap();
        body.frame().await.unwrap().unwrap();
        fixture.write().await;
        recorded.push(fixture.spooled_records().len());
    }
    assert_eq!(recorded, [0, 0, 1, 1, 2], "every half minute");

    pieces.send(Bytes::from_static(b"end")).unwrap();
    body.frame().await.unwrap().unwrap();
    drop(body);
    fixture.write().await;

    let parts = fixture.spooled_records().into_iter().map(|record| match &record.body {
        RecordBody::Pull(pull) => (pull.bytes, pull.is_partial),
        RecordBody::Change(_) => panic!("unexpected record of a change"),
    });
    assert_eq!(parts.collect::<Vec<_>>(), [(30, true), (20, true), (3, false)], "all bytes, each once");
}

#[tokio::test]
async fn a_record_is_read_from_the_spool_at_once_and_from_the_store_a_minute_later() {
    let mut fixture = fixture().await;
    fixture.record_pull("a/b:1", 1);
    fixture.write().await;
    assert!(fixture.upload().await);
    assert_eq!(
        (fixture.images().await, fixture.spooled()),
        (vec!["a/b:1".to_owned()], 1),
        "the active file is not uploaded"
    );
    assert_eq!(fixture.stored(TODAY).await, []);
    fixture.close_active_file().await;
    assert!(fixture.upload().await);
    assert_eq!((fixture.images().await, fixture.spooled()), (vec!["a/b:1".to_owned()], 0));
    let [name] = &fixture.stored(TODAY).await[..] else { panic!("one segment") };
    assert!(name.file().starts_with("gw-001795780800000-"), "{name}");
}

#[tokio::test]
async fn the_size_of_a_file_is_limited() {
    let mut fixture = fixture().await;
    let records = 40;
    for number in 0..records {
        fixture.log.change(change(NOON, &format!("n{number}"), ("upstream", 1), 400_000)).await;
    }
    fixture.write().await;
    let files = spool::files(&fixture.tasks.uploader.dir).unwrap();
    assert_eq!(files.len(), 2, "16 MB");
    assert!(files.iter().all(|file| file.size <= limits::AUDIT_SEGMENT_BYTES));
    fixture.tasks.writer.tick().await;
    assert!(fixture.upload().await);
    assert_eq!((fixture.spooled(), fixture.stored(TODAY).await.len()), (1, 1), "a full file is uploaded early");
    assert_eq!(fixture.images().await.len(), records);
}

#[tokio::test]
async fn a_new_file_begins_every_day_and_every_minute() {
    let mut fixture = fixture().await;
    let last = Timestamp(TODAY.after(1).start().0 - 30_000);
    for (at, action) in [(0, "one"), (59_999, "late"), (60_000, "minute"), (61_000, "same")] {
        fixture
            .log
            .change(change(last.before(Duration::from_secs(600)).after(Duration::from_millis(at)), action, ("x", 1), 1))
            .await;
    }
    fixture.log.change(change(last, "evening", ("x", 1), 1)).await;
    fixture.log.change(change(TODAY.after(1).start(), "morning", ("x", 1), 1)).await;
    fixture.write().await;
    fixture.tasks.writer.close().await;
    assert!(fixture.upload().await);
    assert_eq!((fixture.stored(TODAY).await.len(), fixture.stored(TODAY.after(1)).await.len()), (3, 1));
    assert_eq!(fixture.images().await, ["morning", "evening", "same", "minute", "late", "one"]);
}

#[tokio::test]
async fn files_of_an_earlier_process_are_uploaded_and_torn_lines_are_skipped() {
    let mut first = fixture().await;
    first.record_pull("a/b:1", 1);
    first.write().await;
    let path = spool::files(&first.tasks.uploader.dir).unwrap()[0].path.clone();

    let clock = first.clock;
    let meta = first.meta;
    let store = first.store;
    let dir = first.dir;
    // A killed process runs no destructors.
    std::mem::forget(first.tasks);
    let torn = [std::fs::read(&path).unwrap(), b"{\"at\":\"2026-11-27T12:00:00.0".to_vec()].concat();
    std::fs::write(&path, torn).unwrap();
    std::fs::write(path.with_file_name("notes.txt"), "not ours").unwrap();

    let mut second = fixture_with(clock, meta, store, dir, "gw").await;
    assert!(second.upload().await);
    assert_eq!((second.spooled(), second.images().await), (0, vec!["a/b:1".to_owned()]));

    second.record_pull("a/b:2", 1);
    second.write().await;
    second.tasks.writer.close().await;
    assert!(second.upload().await);
    assert_eq!(second.stored(TODAY).await.len(), 3, "file names are unique, and one has only the crash's gap");
}

#[tokio::test]
async fn a_file_is_deleted_only_after_its_upload() {
    let mut fixture = fixture().await;
    fixture.record_pull("a/b:1", 1);
    fixture.write().await;
    fixture.close_active_file().await;
    fixture.store.fail(Op::Put, When::Once, FaultKind::Unavailable);
    assert!(!fixture.upload().await);
    assert_eq!((fixture.spooled(), fixture.images().await.len()), (1, 1));
    fixture.store.fail(Op::Put, When::Once, FaultKind::ResponseLost);
    assert!(!fixture.upload().await);
    assert_eq!((fixture.spooled(), fixture.stored(TODAY).await.len()), (1, 1));
    assert_eq!(fixture.images().await.len(), 1, "a record in both places is returned once");
    assert!(fixture.has_metric("roadstead_audit_segments_total", "failed"));
    assert!(fixture.upload().await);
    assert_eq!((fixture.spooled(), fixture.stored(TODAY).await.len(), fixture.images().await.len()), (0, 1, 1));
}

#[tokio::test]
async fn the_oldest_files_are_dropped_if_the_spool_is_full() {
    let mut fixture = fixture().await;
    for tag in ["1", "2", "3"] {
        for _ in 0..3 {
            fixture.record_pull(&format!("a/b:{tag}"), 1);
        }
        fixture.write().await;
        fixture.close_active_file().await;
    }
    let files = spool::files(&fixture.tasks.uploader.dir).unwrap();
    let max_bytes = files[1].size + files[2].size;

    assert_eq!(spool::limit_size(&files, max_bytes + 1, "gw"), 3, "the records of the first");

    let files = spool::files(&fixture.tasks.uploader.dir).unwrap();
    assert_eq!(spool::limit_size(&files, max_bytes, "gw"), 0);
    assert_eq!(fixture.images().await, ["a/b:3", "a/b:3", "a/b:3", "a/b:2", "a/b:2", "a/b:2", "audit_log.gap"]);
}

#[tokio::test]
async fn a_full_queue_drops_records_and_delays_no_pull() {
    let fixture = fixture().await;
    for _ in 0..AUDIT_QUEUE + 3 {
        fixture.record_pull("a/b:1", 1);
    }
    assert!(
        fixture.has_metric("roadstead_audit_dropped_total", "reason=\"queue\"} 3")
            || fixture.has_metric("roadstead_audit_dropped_total{", "} 3")
    );
}

#[tokio::test]
async fn anonymous_pulls_leave_room_in_the_queue() {
    let (log, mut events) = AuditLog::new(
        Arc::default(),
        Arc::new(ManualClock::at(NOON)),
        RecordMetrics::new(&Telemetry::new().unwrap().meter()),
    );
    for principal in std::iter::repeat_n(Principal::Anonymous, AUDIT_QUEUE).chain([ci()]) {
        log.pull(AuditedPull { principal, ..audited_pull("a/b:1", Method::GET) }, outcome(200, "hit"), 1);
    }
    assert!(std::iter::from_fn(|| events.try_recv().ok()).any(|event| event.is_signed_in()));
}

#[tokio::test]
async fn remaining_records_are_uploaded_and_counted_at_shutdown() {
    let mut fixture = fixture().await;
    let stop = CancellationToken::new();
    let empty = fixture_with(
        Arc::clone(&fixture.clock),
        Arc::clone(&fixture.meta),
        Arc::clone(&fixture.store),
        Arc::clone(&fixture.dir),
        "other",
    );
    let tasks = std::mem::replace(&mut fixture.tasks, empty.await.tasks);
    let running = tokio::spawn(tasks.run(stop.clone()));

    for tag in 0..100 {
        fixture.record_pull(&format!("a/b:{tag}"), 1);
    }
    stop.cancel();
    running.await.unwrap();

    assert_eq!(
        (fixture.stored(TODAY).await.len(), fixture.images().await.len(), fixture.observed.load(Ordering::Relaxed)),
        (1, 100, 100)
    );
}

#[tokio::test]
async fn segments_past_their_retention_time_are_deleted() {
    let fixture = fixture().await;
    let days = [TODAY.before(AUDIT_KEPT_DAYS + 1), TODAY.before(AUDIT_KEPT_DAYS), TODAY];
    for day in days {
        let name = SegmentName::new(first_folder(day), "gw-000000000000001-1.jsonl").unwrap();
        fixture.segments.put(&name, Bytes::from_static(b"{}\n")).await.unwrap();
    }
    fixture.retention.apply(&mut StoredDays::default()).await.unwrap();
    assert_eq!(fixture.segments.days().await.unwrap(), days[1..]);
}

#[tokio::test]
async fn a_clock_that_is_ahead_deletes_no_segments_and_its_own_go_first() {
    let fixture = fixture().await;
    let days = [TODAY.before(1), TODAY.after(1000)];
    for day in days {
        let name = SegmentName::new(first_folder(day), "gw-000000000000001-1.jsonl").unwrap();
        fixture.segments.put(&name, Bytes::from_static(b"{}\n")).await.unwrap();
    }
    fixture.clock.set(days[1].start());
    fixture.retention.apply(&mut StoredDays::default()).await.unwrap();
    assert_eq!(fixture.segments.days().await.unwrap(), days);
    fixture.clock.set(NOON);
    fixture.retention.space.set_limit(4096, 1);
    fixture.retention.apply(&mut StoredDays::default()).await.unwrap();
    assert_eq!(fixture.segments.days().await.unwrap(), days[..1]);
}

#[tokio::test]
async fn the_oldest_days_of_a_log_that_is_too_large_are_deleted() {
    let mut fixture = fixture().await;
    // Each file takes a block of 4 KiB.
    for day in [TODAY.before(9), TODAY.before(8), TODAY.before(1), TODAY] {
        for minute in 0..3 {
            let name =
                SegmentName::new(first_folder(day), format!("gw-{:015}-{minute}.jsonl.gz", minute * 60_000)).unwrap();
            fixture.segments.put(&name, Bytes::from_static(b"{}\n")).await.unwrap();
        }
    }

    let mut sizes = StoredDays::default();
    fixture.retention.space.set_limit(8 * 4096, 1);
    fixture.retention.apply(&mut sizes).await.unwrap();
    assert_eq!(fixture.segments.days().await.unwrap(), [TODAY.before(1), TODAY], "whole days");
    assert_eq!(fixture.retention.space.stored(), 6 * 4096);
    fixture.write().await;
    let filter = AuditFilter { kind: Some(RecordKind::Change), ..AuditFilter::default() };
    let changes = fixture.query(EventSearch { filter, ..all_records() }).await;
    assert_eq!(images(&changes), ["audit_log.delete_day"; 2], "the log says what it lacks");

    fixture.retention.space.set_limit(2 * 4096, 1);
    fixture.retention.apply(&mut sizes).await.unwrap();
    let names = fixture.stored(TODAY).await;
    assert_eq!(
        names.iter().map(SegmentName::file).collect::<Vec<_>>(),
        ["gw-000000000060000-1.jsonl.gz", "gw-000000000120000-2.jsonl.gz"]
    );
}

#[tokio::test]
async fn repeated_pulls_are_counted_in_one_record() {
    let mut fixture = fixture().await;
    for _ in 0..1000 {
        fixture.record_pull("a/b:loop", 7);
    }
    fixture.record_pull("a/b:other", 1);
    fixture.write().await;
    assert_eq!(fixture.images().await.len(), 11, "the first ten, and the other one");
    fixture.clock.advance(Duration::from_secs(60));
    fixture.tasks.writer.tick().await;
    let records = fixture.records().await;
    let counted: Vec<_> = records.iter().filter(|record| record.count.is_some()).collect();
    let [record] = counted[..] else { panic!("expected one record: {counted:?}") };
    let RecordBody::Pull(pull) = &record.body else { panic!("{record:?}") };
    assert_eq!((record.count, &*pull.image, &*pull.reference, pull.bytes), (Some(990), "a/b", "loop", 990 * 7));
    assert_eq!(record.first_at.as_ref(), Some(&record.at));
    assert_eq!(records.len(), 12);
    assert_eq!(fixture.observed.load(Ordering::Relaxed), 1001, "the statistics count all of them");
}

/// Stores a file of changes as a gateway with another secret key writes it.
pub(super) async fn put_unverified(fixture: &Fixture, gateway: &str, first: Timestamp, number: u64, lines: &[u8]) {
    let folder = SegmentFolder::of(SegmentKind::Changes, first);
    let name = SegmentName::new(folder, format!("{gateway}-{:015}-{number:016x}.jsonl.gz", first.0)).unwrap();
    let file = SegmentFormat::new(&Keyring::generate().unwrap()).encode(&name, lines).unwrap();
    fixture.segments.put(&name, file.into()).await.unwrap();
}

#[tokio::test]
async fn changed_and_forged_files_are_reported() {
    let mut fixture = fixture().await;
    fixture.record_pull("a/b:1", 1);
    fixture.write().await;
    fixture.close_active_file().await;
    assert!(fixture.upload().await);

    let is_unverified = async |fixture: &Fixture| -> Vec<bool> {
        fixture.records().await.iter().map(|record| record.is_unverified).collect()
    };
    assert_eq!(is_unverified(&fixture).await, [false]);
    assert!(!fixture.has_metric("roadstead_audit_unverified_total", ""));

    // Stores a file's content under another name, and a file that was written with another key.
    let name = &fixture.stored(TODAY).await[0];
    let file = fixture.segments.get(name, 1 << 20).await.unwrap();
    let copy = SegmentName::new(name.folder(), name.file().replace("gw-", "gx-")).unwrap();
    fixture.segments.put(&copy, file).await.unwrap();
    let forged = change(NOON, "forged", ("x", 1), 1).line("gw").encode();
    put_unverified(&fixture, "gw", NOON, 1, &forged).await;

    let mut marks = is_unverified(&fixture).await;
    marks.sort_unstable();
    assert_eq!(marks, [false, true, true]);
    assert!(fixture.has_metric("roadstead_audit_unverified_total", " 2"));
}

/// Stores ten minutes of records of three gateways, interleaved: each has a record every 700 ms.
async fn three_gateways(fixture: &Fixture) -> Vec<String> {
    let mut all = Vec::new();
    for (gateway, offset) in [("a", 0), ("b", 200), ("c", 500)] {
        for minute in 0..10_u64 {
            let mut text = Vec::new();
            for number in 0..80_u64 {
                let at = NOON.after(Duration::from_millis(minute * 60_000 + number * 700 + offset));
                let record = change(at, &format!("{gateway}{minute:02}{number:02}"), ("upstream", number % 2), 1);
                all.push((at, record.change.action.clone()));
                text.extend(record.line(gateway).encode());
            }
            let first = NOON.after(Duration::from_millis(minute * 60_000 + offset));
            put_unverified(fixture, gateway, first, minute, &text).await;
        }
    }
    all.sort_unstable_by_key(|entry| std::cmp::Reverse(entry.0));
    all.into_iter().map(|(_, action)| action).collect()
}

#[tokio::test]
async fn records_of_all_gateways_are_paginated_newest_first() {
    let fixture = fixture().await;
    let all = three_gateways(&fixture).await;

    for size in [100, 999, 2400] {
        let events = super::event_tests::paged(&fixture, all_records().period, size).await;
        assert_eq!(images(&EventPage { events, ..EventPage::default() }), all, "{size}");
    }
}

#[tokio::test]
async fn a_query_for_the_newest_records_reads_only_the_newest_segments() {
    let fixture = fixture().await;
    let all = three_gateways(&fixture).await;
    // The segments of the first minutes fail, but the query does not need them.
    fixture.store.fail_at(Op::Get, "-0000000000000000.", When::Always, FaultKind::Unavailable);
    fixture.store.fail_at(Op::Get, "-0000000000000001.", When::Always, FaultKind::Unavailable);

    let page = fixture.reader.events(GroupId(1), all_records(), 20).await.unwrap();
    assert_eq!(images(&page), all[..20]);
    let whole = fixture.reader.events(GroupId(1), all_records(), 2400).await;
    assert!(whole.is_err(), "a segment that cannot be read is an error");
}

#[tokio::test]
async fn the_newest_record_is_found_anywhere_in_a_growing_file() {
    let mut fixture = fixture().await;
    for (millis, action, size, expected) in
        [(9, "first", 1, "first"), (1, "large", 200_000, "first"), (2, "late", 1, "first"), (10, "last", 1, "last")]
    {
        fixture.log.change(change(NOON.after(Duration::from_millis(millis)), action, ("upstream", 1), size)).await;
        fixture.write().await;
        assert_eq!(fixture.images().await[0], expected, "after {action}");
    }
}

#[tokio::test]
async fn records_are_filtered_by_time() {
    let fixture = fixture().await;
    let all = three_gateways(&fixture).await;
    let from = NOON.after(Duration::from_millis(120_000));
    let to = NOON.after(Duration::from_millis(120_700));
    let page = fixture.query(during(from..to)).await;
    assert_eq!(images(&page), ["c0200", "b0200", "a0200"], "`to` is exclusive");
    assert_eq!(images(&fixture.query(during(to..from)).await), [""; 0]);
    let yesterday = during(Timestamp(0)..TODAY.start());
    assert_eq!(images(&fixture.query(yesterday).await), [""; 0]);
    assert_eq!(all.len(), 2400);
}

#[tokio::test]
async fn queries_that_continue_where_the_last_one_stopped_return_every_record_once() {
    let mut fixture = fixture().await;
    // More files cover each moment than a query may read, and they span two hours.
    fixture.reader.files_max = 2;
    let mut expected = Vec::new();
    for minute in 0..12 {
        for gateway in 0..3 {
            let at = NOON.before(Duration::from_mins(3)).after(Duration::from_millis(minute * 60_000 + gateway));
            let action = format!("n{minute}{gateway}");
            let line = change(at, &action, ("x", 1), 1).line("gw").encode();
            put_unverified(&fixture, &format!("gw{gateway}"), at, minute, &line).await;
            expected.insert(0, action);
        }
    }

    let mut query = all_records();
    let mut found = Vec::new();
    loop {
        let page = fixture.query(query.clone()).await;
        found.extend(images(&page));
        let Some(cursor) = page.next else { break };
        assert!(query.cursor.is_none_or(|last| cursor.before < last.before), "the query made no progress");
        query.cursor = Some(cursor);
    }

    assert_eq!(found, expected);
    assert!(query.cursor.is_some(), "one query read everything");
}

#[tokio::test]
async fn a_query_touches_only_the_hours_and_the_kind_that_it_needs() {
    let mut fixture = fixture().await;
    fixture.log.change(change(NOON, "token.create", ("token", 1), 1)).await;
    for tag in ["noon", "later"] {
        fixture.record_pull(&format!("a/b:{tag}"), 1);
        fixture.write().await;
        fixture.clock.advance(Duration::from_mins(70));
    }
    fixture.tasks.writer.close().await;
    assert!(fixture.upload().await);
    let listed_hours = || -> Vec<String> {
        let listed = fixture.store.listed();
        listed.iter().filter_map(|path| Some(path.strip_prefix("audit/2026-11-27/")?.to_owned())).collect()
    };

    let filter = AuditFilter { kind: Some(RecordKind::Change), ..AuditFilter::default() };
    assert_eq!(images(&fixture.query(EventSearch { filter, ..all_records() }).await), ["token.create"]);
    assert_eq!(listed_hours(), ["changes-12"]);

    let later = during(NOON.after(Duration::from_mins(70))..all_records().period.end);
    assert_eq!(images(&fixture.query(later).await), ["a/b:later"]);
    assert_eq!(listed_hours(), ["changes-12", "pulls-13"]);
}

#[tokio::test(start_paused = true)]
async fn a_query_that_times_out_without_progress_fails() {
    let fixture = fixture().await;
    put_unverified(&fixture, "gw", NOON, 1, b"").await;
    fixture.store.fail_at(Op::Get, ".jsonl", When::Always, FaultKind::Held(Gate::default()));

    let query = during(NOON..NOON.after(Duration::from_secs(1)));
    let page = fixture.reader.events(GroupId(1), query, 10).await;

    assert!(matches!(page, Err(AuditError::Slow)), "{page:?}");
}

/// The paused clock advances only when all tasks wait.
#[tokio::test(start_paused = true)]
async fn a_slow_query_reports_how_far_it_got_and_blocks_no_other_group() {
    let fixture = fixture().await;
    let all = three_gateways(&fixture).await;
    let gate = Gate::default();
    let earlier = NOON.before(Duration::from_mins(30));
    put_unverified(&fixture, "slow", earlier, 0, &change(earlier, "oldest", ("x", 1), 1).line("slow").encode()).await;
    fixture.store.fail_at(Op::Get, "slow-", When::Always, FaultKind::Held(gate.clone()));

    // Two queries run. The next two start when those time out, and the last two have waited too long by then.
    let slow = (0..3 * AUDIT_QUERIES_PER_GROUP_MAX).map(|_| fixture.reader.events(GroupId(1), all_records(), 2400));
    let other = async {
        gate.arrival().await;
        images(&fixture.reader.events(GroupId(2), all_records(), 20).await.unwrap())
    };
    let began = tokio::time::Instant::now();
    let ((outcome, at), slow) = tokio::join!(other.map(|page| (page, began.elapsed())), join_all(slow));

    assert_eq!(outcome, all[..20]);
    assert!(at < limits::SCAN_TIMEOUT, "{at:?}");
    assert!(began.elapsed() < 3 * limits::SCAN_TIMEOUT, "{:?}", began.elapsed());
    let page = slow.into_iter().next().unwrap().unwrap();
    assert!(page.next.is_some(), "the query read everything");
    assert!(!page.events.is_empty() && images(&page) == all[..page.events.len()]);

    gate.open();
    let rest = fixture.query(EventSearch { cursor: page.next, ..all_records() }).await;
    assert_eq!((page.events.len() + rest.events.len(), rest.next), (2401, None));
}

#[tokio::test]
async fn a_filter_matches_the_fields_of_a_record() {
    let pull = |principal: Principal, image: &str, upstream: u64| {
        let pull = AuditedPull { principal, ..audited_pull(image, Method::GET) };
        let (log, mut events) = AuditLog::new(
            Arc::default(),
            Arc::new(ManualClock::at(NOON)),
            RecordMetrics::new(&Telemetry::new().unwrap().meter()),
        );
        log.pull(pull, PullOutcome { upstream: Some(UpstreamId(upstream)), ..outcome(200, "hit") }, 1);
        match events.try_recv() {
            Ok(super::queue::QueuedEvent::Pull(pull)) => {
                let names = ResolvedNames { group: Some(GroupId(1)), upstream: None, host: None };
                pull.line("gw", names)
            }
            other => panic!("expected a pull: {other:?}"),
        }
    };

    let pulls = pull(ci(), "library/python:3.11", 1);
    let anonymous = pull(Principal::Anonymous, "library/ruby:3", 2);
    let changes = change(NOON, "upstream.update", ("upstream", 2), 1).line("gw");
    let matches = |filter: AuditFilter| [&pulls, &anonymous, &changes].map(|record| filter.matches(record));
    let any = AuditFilter::default();

    assert_eq!(matches(any.clone()), [true, true, true]);
    assert_eq!(matches(AuditFilter { kind: Some(RecordKind::Pull), ..any.clone() }), [true, true, false]);
    assert_eq!(matches(AuditFilter { kind: Some(RecordKind::Change), ..any.clone() }), [false, false, true]);
    assert_eq!(matches(AuditFilter { group: Some(2), ..any.clone() }), [false, false, false]);
    assert_eq!(matches(AuditFilter { registry: Some(1), ..any.clone() }), [true, true, false]);
    assert_eq!(matches(AuditFilter { upstream: Some(2), ..any.clone() }), [false, true, true]);
    assert_eq!(
        matches(AuditFilter { image: Some("python:3.11".parse().unwrap()), ..any.clone() }),
        [true, false, false]
    );
    assert_eq!(matches(AuditFilter { image: Some("library/*".parse().unwrap()), ..any.clone() }), [true, true, false]);
    assert_eq!(matches(AuditFilter { principal: Some("CI".into()), ..any.clone() }), [true, false, true]);
    assert_eq!(matches(AuditFilter { principal: Some("team:token:ci".into()), ..any.clone() }), [true, false, true]);
    assert_eq!(matches(AuditFilter { principal: Some("team:token:c".into()), ..any.clone() }), [false; 3]);
    assert_eq!(matches(AuditFilter { principal: Some("anonymous".into()), ..any }), [false, true, false]);
}
