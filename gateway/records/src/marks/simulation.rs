//! Runs the recording half of several gateways on a paused clock, with real files, and makes them fail. Each pull must be
//! in an answer exactly once, or in a gap that the answer names, or later than the answer says it reaches.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use futures::TryStreamExt as _;
use http::{HeaderValue, Method};
use proptest::prelude::*;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::{Config, RngSeed, TestRunner};
use roadstead_api::{AuditEvent, EventKind};
use roadstead_base::secrets::encryption::Keyring;
use roadstead_base::telemetry::Telemetry;
use roadstead_metadata::configuration_watch::Snapshots;
use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::cache::lease::{GatewayId, SessionId};
use roadstead_proto::clock::{Clock, RuntimeClock};
use roadstead_proto::configuration::registry::{GroupId, RegionId};
use roadstead_proto::configuration::upstream::UpstreamSettings;
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::metadata::command::{Bootstrap, Command};
use roadstead_proto::metadata::fleet::Registration;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{AnyAnswer, AnyQuery, MetaError, MetaStore, MetaStoreExt as _, Watch};
use roadstead_proto::records::coverage::Coverage;
use roadstead_proto::records::marks::{GapCause, MARK_EVERY, ONGOING};
use roadstead_proto::records::statistics::PullersQuery;
use roadstead_proto::time::Timestamp;
use roadstead_state::memory::InMemoryMeta;
use roadstead_storage::local_files::disk::LocalDisk;
use roadstead_storage::local_files::free_space::FreeSpaceFloor;
use roadstead_storage::object::{ObjectTier, ObjectTierOptions, Segments};
use roadstead_storage::testing::faulty::{FaultKind, FaultyStore, Op, When};
use roadstead_storage::testing::sample::checksum_keys;
use tempfile::TempDir;
use tokio::task::JoinHandle;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{Completeness, Reporter, ReporterServices, with_gap_events};
use crate::audit::events::EventSearch;
use crate::audit::queue::AuditLog;
use crate::audit::read::AuditReader;
use crate::audit::record::{PullOutcome, PullRecord};
use crate::audit::segment::SegmentFormat;
use crate::audit::tests::{NOON, audited_pull, outcome};
use crate::audit::{self, AuditStorage, RequestObserver};
use crate::metrics::RecordMetrics;
use crate::statistics::Statistics;
use crate::statistics::client_requests::RowCounter;

const GATEWAYS: usize = 3;
/// How long a command takes to reach the metadata, and its response to come back.
const LATENCY: Duration = Duration::from_millis(20);
const SECOND: Duration = Duration::from_secs(1);
/// So many different pulls take several commands to report.
const BURST: usize = 520;

/// The connection of one gateway to the metadata.
struct Link {
    meta: Arc<InMemoryMeta>,
    is_cut: AtomicBool,
    loses_responses: AtomicBool,
    writes: AtomicU64,
}

/// In memory if possible, because syncing would take most of the time.
fn new_disk() -> TempDir {
    TempDir::new_in("/dev/shm").or_else(|_| TempDir::new()).unwrap()
}

fn unless(fault: &AtomicBool) -> Result<(), MetaError> {
    if fault.load(Ordering::Relaxed) { Err(MetaError::Unavailable("a fault".to_owned())) } else { Ok(()) }
}

#[async_trait]
impl MetaStore for Link {
    async fn read(&self, query: AnyQuery, consistency: Consistency) -> Result<AnyAnswer, MetaError> {
        // A node without a quorum still answers.
        if consistency == Consistency::Linearizable {
            unless(&self.is_cut)?;
        }
        self.meta.read(query, consistency).await
    }

    async fn propose(&self, command: Command) -> Result<Outcome, MetaError> {
        unless(&self.is_cut)?;
        self.writes.fetch_add(1, Ordering::Relaxed);

        // A command that has been sent is applied even if its gateway is killed.
        let meta = Arc::clone(&self.meta);
        let applied = tokio::spawn(async move {
            sleep(LATENCY).await;
            meta.propose(command).await
        });
        let outcome = applied.await.unwrap();
        sleep(LATENCY).await;
        unless(&self.loses_responses).and(outcome)
    }

    async fn watch(&self, after: Revision) -> Result<Watch, MetaError> {
        self.meta.watch(after).await
    }
}

struct Counter(RowCounter, Arc<Statistics>);

impl RequestObserver for Counter {
    fn observe(&mut self, records: &mut [&mut PullRecord], snapshot: &Snapshot) {
        self.0.count(records, snapshot).rows(snapshot, |row| self.1.add(row));
    }
}

struct Process {
    log: Arc<AuditLog>,
    statistics: Arc<Statistics>,
    reader: AuditReader,
    completeness: Arc<Completeness>,
    session: SessionId,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

struct Gateway {
    name: String,
    disk: TempDir,
    link: Arc<Link>,
    is_upload_blocked: bool,
    process: Option<Process>,
}

/// A pull that was made. Its repository identifies it, together with its repeats.
struct Pull {
    repository: String,
    gateway: String,
    at: Timestamp,
}

struct Cluster {
    clock: Arc<dyn Clock>,
    meta: Arc<InMemoryMeta>,
    store: Arc<FaultyStore>,
    segments: Segments,
    keyring: Arc<Keyring>,
    metrics: RecordMetrics,
    gateways: Vec<Gateway>,
    runs: u64,
    pulls: Vec<Pull>,
}

/// How many pulls of each repository an answer has, and what it says about itself.
struct Answer {
    pulls: BTreeMap<String, u64>,
    coverage: Coverage,
}

impl Cluster {
    async fn start() -> Self {
        let clock: Arc<dyn Clock> = Arc::new(RuntimeClock::at(NOON));
        let meta = Arc::new(InMemoryMeta::new(Arc::clone(&clock)));
        let upstreams = vec![UpstreamSettings::new("hub", "https://hub.example".parse().unwrap())];
        let bootstrap = Bootstrap {
            group_path: "default".to_owned(),
            registry_name: "default".to_owned(),
            upstreams,
            auto_upstreams: false,
        };
        meta.propose(Command::Bootstrap(bootstrap)).await.unwrap();
        meta.propose(Command::MigrateRecords).await.unwrap();

        let store = FaultyStore::in_memory();
        let options = ObjectTierOptions::local(8 << 20, 1 << 20);
        let tier = ObjectTier::open(Arc::clone(&store) as _, None, &checksum_keys(), options).await.unwrap();
        let gateway = |number| Gateway {
            name: format!("gw{number}"),
            disk: new_disk(),
            link: Arc::new(Link {
                meta: Arc::clone(&meta),
                is_cut: false.into(),
                loses_responses: false.into(),
                writes: 0.into(),
            }),
            is_upload_blocked: false,
            process: None,
        };

        let mut cluster = Self {
            gateways: (0..GATEWAYS).map(gateway).collect(),
            clock,
            meta,
            store,
            segments: tier.segments(),
            keyring: Arc::new(Keyring::generate().unwrap()),
            metrics: RecordMetrics::new(&Telemetry::new().unwrap().meter()),
            runs: 0,
            pulls: Vec::new(),
        };
        for index in 0..GATEWAYS {
            cluster.start_gateway(index).await;
        }
        cluster
    }

    async fn start_gateway(&mut self, index: usize) {
        let Gateway { name, disk, link, process: None, .. } = &self.gateways[index] else { return };
        let (clock, region) = (Arc::clone(&self.clock), RegionId::default_region());
        let meta = Arc::clone(link) as Arc<dyn MetaStore>;
        let snapshots = Snapshots::load(Arc::clone(&self.meta) as _, Arc::clone(&self.keyring), Arc::clone(&clock));
        let snapshots = Arc::new(snapshots.await.unwrap());

        self.runs += 1;
        let storage = AuditStorage {
            dir: disk.path().join("audit"),
            disk: LocalDisk::new(disk.path()),
            gateway: name.clone(),
            segments: self.segments.clone(),
            format: SegmentFormat::new(&self.keyring),
            space: Arc::default(),
            sequence: self.runs << 40,
            floor: FreeSpaceFloor(0),
        };
        let statistics = Arc::new(Statistics::new(Arc::clone(&meta), self.metrics.clone()));
        let counter = Box::new(Counter(RowCounter::default(), Arc::clone(&statistics)));
        let (log, tasks, reader) =
            audit::open(storage, counter, Arc::clone(&snapshots), Arc::clone(&clock), self.metrics.clone()).unwrap();

        let gateway = GatewayId(name.clone());
        let registration =
            Registration { gateway, region: region.clone(), address: String::new(), version: String::new() };
        let Ok(Outcome::SessionOpened(session)) = self.meta.propose(Command::OpenSession(registration)).await else {
            panic!("a session can always be opened")
        };

        let services = ReporterServices {
            meta,
            statistics: Arc::clone(&statistics),
            log: Arc::clone(&log),
            snapshots,
            clock,
            region,
        };
        let reporter = Reporter::new(services, &tasks);
        let completeness = reporter.completeness();
        let stop = CancellationToken::new();
        let task = tokio::spawn(reporter.run(tasks, stop.clone()));
        self.gateways[index].process = Some(Process { log, statistics, reader, completeness, session, stop, task });
        sleep(Duration::from_millis(1)).await;
    }

    async fn kill(&mut self, index: usize) {
        let Some(process) = self.gateways[index].process.take() else { return };
        process.task.abort();
        let _ = process.task.await;

        // The paused clock advances only once the file operations that were running have ended.
        sleep(Duration::from_millis(1)).await;
        self.meta.propose(Command::ExpireSessions(vec![process.session])).await.unwrap();
    }

    async fn stop(&mut self, index: usize) {
        let Some(process) = self.gateways[index].process.take() else { return };
        process.stop.cancel();
        process.task.await.unwrap();
        self.meta.propose(Command::EndSessions(vec![process.session])).await.unwrap();
    }

    fn block_uploads(&mut self, index: usize, is_blocked: bool) {
        self.gateways[index].is_upload_blocked = is_blocked;
        self.store.heal();
        for gateway in self.gateways.iter().filter(|gateway| gateway.is_upload_blocked) {
            self.store.fail_at(Op::Put, &format!("/{}-", gateway.name), When::Always, FaultKind::Unavailable);
        }
    }

    /// Pulls a new image `times` times. More than ten pulls share an audit record.
    fn pull(&mut self, index: usize, times: usize) {
        let Gateway { name, process: Some(process), .. } = &self.gateways[index] else { return };
        let repository = format!("image-{}", self.pulls.len());
        let digest = HeaderValue::from_str(&Digest::sha256(repository.as_bytes()).to_string()).ok();

        for _ in 0..times {
            let served = PullOutcome { digest: digest.clone(), ..outcome(200, "hit") };
            process.log.pull(audited_pull(&format!("{repository}:1"), Method::GET), served, 1);
            self.pulls.push(Pull { repository: repository.clone(), gateway: name.clone(), at: self.clock.now() });
        }
    }

    fn process(&self, index: usize) -> &Process {
        self.gateways[index].process.as_ref().unwrap()
    }

    async fn who_pulled(&self, index: usize) -> Answer {
        let coverage = self.process(index).completeness.of_counts(NOON..ONGOING).await;
        let query = PullersQuery { to: ONGOING, limit: Some(1000), ..PullersQuery::default() };

        let mut pulls = BTreeMap::new();
        let mut next = Some(query);
        while let Some(query) = next {
            let page = self.meta.query(&query, Consistency::Local).await.unwrap();
            for row in page.rows {
                *pulls.entry(row.key.repository.to_string()).or_default() += row.counts.distinct_pulls();
            }
            next = page.next.map(|after| PullersQuery { after: Some(after), ..query });
        }
        Answer { pulls, coverage }
    }

    async fn export(&self, index: usize) -> (Vec<AuditEvent>, Coverage) {
        let Process { completeness, reader, .. } = self.process(index);
        let period = NOON..self.clock.now().after(SECOND);
        let coverage = completeness.of_log(period.clone()).await;

        let events = reader.export(GroupId(1), EventSearch { period, ..EventSearch::default() }).await.unwrap();
        (with_gap_events(events, coverage.clone(), NOON).try_concat().await.unwrap(), coverage)
    }

    async fn audit_log(&self, index: usize) -> Answer {
        let (events, coverage) = self.export(index).await;
        let mut pulls = BTreeMap::new();
        for event in events.iter().filter(|event| event.kind == EventKind::Pull) {
            *pulls.entry(event.first().pull().unwrap().image.clone()).or_default() += event.count;
        }

        let has_gap_event = events.iter().any(|event| event.kind == EventKind::Gap);
        assert!(has_gap_event || coverage.gaps.is_empty(), "the export hides {:?}", coverage.gaps);
        Answer { pulls, coverage }
    }

    /// Asks a gateway both questions. Returns how many pulls each answer lacks.
    async fn check(&self, index: usize) -> [u64; 2] {
        [self.lacking(&self.who_pulled(index).await), self.lacking(&self.audit_log(index).await)]
    }

    fn lacking(&self, Answer { pulls, coverage }: &Answer) -> u64 {
        let mut lacking = 0;
        for same in self.pulls.chunk_by(|left, right| left.repository == right.repository) {
            let Pull { repository, gateway, at } = &same[0];
            let (found, made) = (pulls.get(repository).copied().unwrap_or_default(), same.len() as u64);
            assert!(found <= made, "{repository} was pulled {made} times, and is listed {found} times: {coverage:?}");

            let is_pending = *at >= coverage.until && coverage.pending.contains(gateway);
            let mut own_gaps =
                coverage.gaps.iter().filter(|gap| gap.gateway.as_ref().is_none_or(|name| name == gateway));
            let is_named = is_pending || own_gaps.any(|gap| (gap.from..gap.to).contains(at));
            let is_beyond_reach = *at > coverage.until && !coverage.pending.is_empty();
            assert!(
                found == made || is_named || is_beyond_reach,
                "{repository} at {gateway} is silently missing at {at}: {coverage:?}"
            );
            lacking += made - found;
        }
        lacking
    }

    /// Ends all faults, and lets every gateway catch up.
    async fn heal(&mut self) {
        for index in 0..GATEWAYS {
            self.block_uploads(index, false);
            self.gateways[index].link.is_cut.store(false, Ordering::Relaxed);
            self.gateways[index].link.loses_responses.store(false, Ordering::Relaxed);
            self.start_gateway(index).await;
        }
        sleep(2 * MARK_EVERY + 10 * SECOND).await;
    }

    async fn causes_of_gaps(&self) -> BTreeSet<GapCause> {
        let answers = [self.who_pulled(0).await, self.audit_log(0).await];
        answers.iter().flat_map(|answer| &answer.coverage.gaps).map(|gap| gap.cause).collect()
    }
}

#[derive(Debug, Clone, Copy)]
enum Step {
    Pull { times: usize },
    Wait { millis: u64 },
    Ask,
    Start,
    Stop,
    BlockUploads(bool),
    CutLink(bool),
    LoseResponses(bool),
    Kill,
    KillWhileReporting { after_millis: u64 },
    LoseDisk { keeps_name: bool },
}

fn steps(has_crashes: bool) -> impl Strategy<Value = Vec<(usize, Step)>> {
    let crash = prop_oneof![
        3 => Just(Step::Kill),
        2 => (0..50_u64).prop_map(|after_millis| Step::KillWhileReporting { after_millis }),
        1 => any::<bool>().prop_map(|keeps_name| Step::LoseDisk { keeps_name }),
    ];
    let step = prop_oneof![
        14 => prop_oneof![4 => Just(1), 1 => Just(14)].prop_map(|times| Step::Pull { times }),
        10 => prop_oneof![0..50_u64, 0..3000_u64, 0..70_000_u64].prop_map(|millis| Step::Wait { millis }),
        2 => Just(Step::Ask),
        6 => Just(Step::Start),
        1 => Just(Step::Stop),
        2 => any::<bool>().prop_map(Step::BlockUploads),
        2 => proptest::bool::weighted(0.3).prop_map(Step::CutLink),
        1 => proptest::bool::weighted(0.3).prop_map(Step::LoseResponses),
        3 => crash.prop_map(move |crash| if has_crashes { crash } else { Step::Stop }),
    ];
    proptest::collection::vec((0..GATEWAYS, step), 120)
}

fn seeds(usual: u64) -> Range<u64> {
    0..if std::env::var_os("ROADSTEAD_TEST_LONG").is_some() { 20 * usual } else { usual }
}

/// Returns the healed cluster.
async fn simulate(seed: u64, has_crashes: bool) -> Cluster {
    println!("seed {seed}");
    let mut runner = TestRunner::new(Config { rng_seed: RngSeed::Fixed(seed), ..Config::default() });
    let mut cluster = Cluster::start().await;

    for (index, step) in steps(has_crashes).new_tree(&mut runner).unwrap().current() {
        let gateway = &cluster.gateways[index];
        match step {
            Step::Pull { times } => cluster.pull(index, times),
            Step::Wait { millis } => sleep(Duration::from_millis(millis)).await,
            Step::Ask if gateway.process.is_none() => {}
            Step::Ask => drop(cluster.check(index).await),
            // A gateway that has never reached the leader is unknown to the cluster, so no answer can name it.
            Step::Start if gateway.link.is_cut.load(Ordering::Relaxed) => {}
            Step::Start => cluster.start_gateway(index).await,
            Step::Stop => cluster.stop(index).await,
            Step::BlockUploads(is_blocked) => cluster.block_uploads(index, is_blocked),
            Step::CutLink(is_cut) => gateway.link.is_cut.store(is_cut, Ordering::Relaxed),
            Step::LoseResponses(loses) => gateway.link.loses_responses.store(loses, Ordering::Relaxed),
            Step::Kill => cluster.kill(index).await,
            Step::KillWhileReporting { after_millis } => {
                if let Some(process) = &gateway.process {
                    process.statistics.send_soon();
                }
                sleep(Duration::from_millis(after_millis)).await;
                cluster.kill(index).await;
            }
            Step::LoseDisk { keeps_name } => {
                cluster.kill(index).await;
                cluster.gateways[index].disk = new_disk();
                if !keeps_name {
                    cluster.gateways[index].name.push('x');
                }
            }
        }
    }

    cluster.heal().await;
    cluster
}

#[tokio::test(start_paused = true)]
async fn with_crashes_each_pull_is_listed_once_or_lies_in_a_named_gap() {
    let (mut made, mut lacking) = (0, 0);
    for seed in seeds(6) {
        let mut cluster = simulate(seed, true).await;
        made += cluster.pulls.len() as u64;
        lacking += cluster.check(0).await.into_iter().max().unwrap();
        for index in 0..GATEWAYS {
            cluster.stop(index).await;
        }
    }

    println!("{lacking} of {made} pulls were lost");
    assert!(lacking > 0 && lacking < made / 3, "{lacking} of {made} pulls were lost");
}

#[tokio::test(start_paused = true)]
async fn without_crashes_every_gap_closes_after_the_outages() {
    for seed in seeds(3) {
        let mut cluster = simulate(seed, false).await;
        assert_eq!((cluster.check(0).await, cluster.causes_of_gaps().await), ([0, 0], BTreeSet::new()));
        for index in 0..GATEWAYS {
            cluster.stop(index).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_crash_the_unreported_pulls_are_counted_from_uploaded_and_local_files() {
    let mut cluster = Cluster::start().await;
    cluster.pull(1, 14);
    assert_eq!(cluster.check(1).await, [0, 0]);

    cluster.gateways[1].link.is_cut.store(true, Ordering::Relaxed);
    for _ in 0..3 {
        cluster.pull(1, 14);
        sleep(MARK_EVERY).await;
    }
    cluster.pull(1, 1);
    sleep(SECOND).await;
    cluster.kill(1).await;
    assert_eq!(cluster.check(0).await, [3 * 14 + 1, 1]);

    cluster.heal().await;
    assert_eq!((cluster.check(0).await, cluster.causes_of_gaps().await), ([0, 0], [GapCause::Crash].into()));
    let leftovers = std::fs::read_dir(cluster.gateways[1].disk.path().join("audit/uncounted")).unwrap();
    assert_eq!(leftovers.count(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_run_that_never_reached_the_metadata_is_a_gap_from_the_first_write_of_the_next_one() {
    let mut cluster = Cluster::start().await;
    cluster.stop(1).await;
    cluster.gateways[1].link.is_cut.store(true, Ordering::Relaxed);
    cluster.start_gateway(1).await;
    cluster.pull(1, 1);
    sleep(3 * MARK_EVERY).await;
    cluster.stop(1).await;

    cluster.gateways[1].link.is_cut.store(false, Ordering::Relaxed);
    cluster.gateways[1].link.loses_responses.store(true, Ordering::Relaxed);
    cluster.start_gateway(1).await;
    sleep(SECOND).await;
    assert_eq!([cluster.check(0).await, cluster.check(1).await], [[1, 0]; 2]);

    cluster.heal().await;
    assert_eq!((cluster.check(0).await, cluster.causes_of_gaps().await), ([0, 0], BTreeSet::new()));
}

#[tokio::test(start_paused = true)]
async fn a_crash_between_the_commands_of_one_report_counts_nothing_twice() {
    let mut cluster = Cluster::start().await;
    for _ in 0..BURST {
        cluster.pull(1, 1);
    }
    sleep(10 * SECOND).await;
    cluster.process(1).statistics.send_soon();
    sleep(LATENCY * 3 / 2).await;
    cluster.kill(1).await;
    cluster.heal().await;

    let [uncounted, unlogged] = cluster.check(0).await;
    assert!(uncounted < BURST as u64 && unlogged == 0, "{uncounted} are not counted, {unlogged} are not logged");
    assert!(cluster.causes_of_gaps().await.contains(&GapCause::Dropped));
}

#[tokio::test(start_paused = true)]
async fn a_change_that_is_under_way_lies_in_the_gap_of_a_crash() {
    for keeps_disk in [true, false] {
        let mut cluster = Cluster::start().await;
        sleep(MARK_EVERY - 5 * SECOND).await;
        let began_at = cluster.clock.now();
        let _under_way = cluster.process(1).log.begin_change();
        sleep(10 * SECOND).await;
        cluster.kill(1).await;
        if !keeps_disk {
            cluster.gateways[1].disk = new_disk();
        }
        cluster.heal().await;

        let (events, coverage) = cluster.export(0).await;
        assert_eq!(Vec::from_iter(coverage.gaps.iter().map(|gap| gap.from)), [began_at]);
        assert!(!events.is_empty() && events.iter().all(|event| event.kind == EventKind::Gap));
    }
}

#[tokio::test(start_paused = true)]
async fn a_gateway_writes_once_a_minute_and_a_question_adds_no_write() {
    let mut cluster = Cluster::start().await;
    sleep(10 * SECOND).await;

    for is_busy in [true, false] {
        let writes_before = cluster.gateways[0].link.writes.load(Ordering::Relaxed);
        for _ in 0..10 {
            if is_busy {
                cluster.pull(0, 14);
            }
            sleep(MARK_EVERY).await;
            assert_eq!((cluster.check(0).await, cluster.causes_of_gaps().await), ([0, 0], BTreeSet::new()));
        }
        assert_eq!(cluster.gateways[0].link.writes.load(Ordering::Relaxed) - writes_before, 10);
    }
}
