//! Creates the parts that the handlers and the background tasks of a gateway share.

use std::sync::Arc;

use roadstead_proto::clock::Clock;
use roadstead_proto::domain::fleet::Registration;
use roadstead_proto::meta::MetaStore;
use roadstead_storage::floor::FreeSpaceFloor;
use roadstead_storage::object::Segments;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio_util::task::TaskTracker;

use super::components::{Components, StartError};
use crate::audit::daily::DailyUsage;
use crate::audit::log::AuditLog;
use crate::audit::read::AuditReader;
use crate::audit::recent::RecentPulls;
use crate::audit::segment::SegmentFormat;
use crate::audit::{self, AuditRetention, AuditRoom, AuditStorage, AuditTasks};
use crate::auth::Authenticator;
use crate::auth::jobs::Jobs;
use crate::auth::jobs::code_flow::CodeFlow;
use crate::clock::GatewayClock;
use crate::clock_check::ClockCheck;
use crate::cluster_failures::ClusterFailures;
use crate::config::Config;
use crate::expiry::Expiries;
use crate::fetch::FetchContext;
use crate::fetch::blobs::Blobs;
use crate::fetch::fill::spool::SpoolSpace;
use crate::fetch::record::Recorder;
use crate::fetch::region::Regions;
use crate::fleet::stagger;
use crate::health::Health;
use crate::lease::Session;
use crate::meta::GrpcMeta;
use crate::meta::configuration_watch::Snapshots;
use crate::metadata_cache::MetadataCache;
use crate::metrics::Metrics;
use crate::refused_sign_ins::RefusedSignIns;
use crate::resolve::Resolver;
use crate::seal::Keyring;
use crate::space::Scrubber;
use crate::stored_objects::StoredObjects;
use crate::story::StoryLog;
use crate::upstream::credential_guard::RefusedCredentials;
use crate::upstream::named_exchange::NamedExchange;
use crate::upstream::observed_exchange::ObservedExchange;
use crate::upstream::{HttpExchange, UpstreamClient};
use crate::usage::UsageLog;
use crate::warm_up::WarmUp;

/// Memory for all spools together, including the windows and batches of large ones.
const SPOOL_MEMORY_TOTAL: u64 = 64 * 1024 * 1024;

/// The parts that the handlers and the background tasks share.
pub(super) struct Services {
    pub(super) config: Config,
    /// The store, the metadata in memory, the client for upstreams, and the clock.
    pub(super) fetch: FetchContext,
    pub(super) meta: Arc<dyn MetaStore>,
    pub(super) nodes: Option<GrpcMeta>,
    pub(super) keyring: Arc<Keyring>,
    pub(super) clock_check: Arc<ClockCheck>,
    pub(super) health: Arc<Health>,
    pub(super) expiries: Expiries,
    pub(super) audit: Arc<AuditLog>,
    pub(super) audit_reader: Arc<AuditReader>,
    pub(super) stories: Arc<StoryLog>,
    pub(super) failures: Arc<ClusterFailures>,
    pub(super) authenticator: Arc<Authenticator>,
    pub(super) code_flow: Option<Arc<CodeFlow>>,
    pub(super) refused_sign_ins: Arc<RefusedSignIns>,
    pub(super) resolver: Arc<Resolver>,
    pub(super) blobs: Arc<Blobs>,
    pub(super) usage: Arc<UsageLog>,
    pub(super) daily_usage: Arc<DailyUsage>,
    pub(super) recent_pulls: Arc<RecentPulls>,
    pub(super) warm_up: Arc<WarmUp>,
    pub(super) scrubber: Arc<Scrubber>,
}

/// The parts that one background task each takes for itself.
pub(super) struct TaskInputs {
    pub(super) audit_tasks: AuditTasks,
    pub(super) audit_retention: AuditRetention,
    pub(super) refusals: Refusals,
}

/// Receives an event when an upstream refuses its stored credentials.
type Refusals = UnboundedReceiver<RefusedCredentials>;

impl Services {
    pub(super) async fn load(config: Config, components: Components) -> Result<(Self, TaskInputs), StartError> {
        // The configuration, and all that fetches content.
        let clock = Arc::new(GatewayClock::new(Arc::clone(&components.clock)));
        let (fetch, refusals) = fetch_context(&config, &components, &clock).await?;
        let Components { meta, nodes, segments, identities, keyring, telemetry, .. } = components;
        let resolver = Arc::new(Resolver::new(&fetch));
        let blobs = Arc::new(Blobs::new(&fetch, Arc::clone(&meta), spool_space(&config)?));
        let usage = Arc::new(UsageLog::new(Arc::clone(&fetch.clock), config.region.clone()));
        let warm_up = Arc::new(WarmUp {
            resolver: Arc::clone(&resolver),
            blobs: Arc::clone(&blobs),
            metadata: Arc::clone(&fetch.metadata),
            snapshots: Arc::clone(&fetch.snapshots),
            objects: Arc::clone(&fetch.objects),
            client: Arc::clone(&fetch.client),
            usage: Arc::clone(&usage),
        });
        let scrubber = Arc::new(Scrubber {
            meta: Arc::clone(&meta),
            store: Arc::clone(&fetch.store),
            clock: Arc::clone(&clock),
            region: config.region.clone(),
            unknown_after: config.space.unknown_after,
            warm_up: Arc::clone(&warm_up),
        });

        // What the gateway records and reports.
        let (audit_tasks, audit_reader, audit_retention) = open_audit(&config, &fetch, segments, &keyring, &clock)?;
        let audit = Arc::clone(&audit_retention.log);
        let name = config.gateway.0.clone();
        let failures = ClusterFailures::new(name, Arc::clone(&fetch.client), Arc::clone(&fetch.clock));
        let stories = Arc::new(story_log(&config, &fetch, &meta));
        let clock_check = Arc::new(clock_check(&fetch, &meta, clock));
        let expiries = telemetry.expiries().clone();
        let identity = fetch.dialer.identity().cloned();
        let health = Health::new(
            Arc::clone(&fetch.store),
            Arc::clone(&fetch.session),
            telemetry,
            identity,
            Arc::clone(&clock_check),
        );

        // Sign-in.
        let identities = Arc::new(NamedExchange::new(identities, keyring.cluster_names()));
        let (authenticator, code_flow) = sign_in(&config, identities, &fetch.clock);
        let refused_sign_ins = RefusedSignIns::new(Arc::clone(&audit), Arc::clone(&fetch.clock));

        let services = Self {
            config,
            fetch,
            meta,
            nodes,
            keyring,
            clock_check,
            health: Arc::new(health),
            expiries,
            audit,
            audit_reader: Arc::new(audit_reader),
            stories,
            failures: Arc::new(failures),
            authenticator: Arc::new(authenticator),
            code_flow,
            refused_sign_ins: Arc::new(refused_sign_ins),
            resolver,
            blobs,
            usage,
            daily_usage: audit_tasks.daily_usage(),
            recent_pulls: audit_tasks.recent_pulls(),
            warm_up,
            scrubber,
        };
        Ok((services, TaskInputs { audit_tasks, audit_retention, refusals }))
    }
}

fn sign_in(
    config: &Config,
    identities: Arc<dyn HttpExchange>,
    clock: &Arc<dyn Clock>,
) -> (Authenticator, Option<Arc<CodeFlow>>) {
    let client = config.oidc_client.clone();
    let jobs = Jobs::new(Arc::clone(&identities), Arc::clone(clock)).with_web_client(client.clone());
    (Authenticator::new(jobs), client.map(|client| Arc::new(CodeFlow::new(client, identities, Arc::clone(clock)))))
}

async fn fetch_context(
    config: &Config,
    components: &Components,
    gateway_clock: &Arc<GatewayClock>,
) -> Result<(FetchContext, Refusals), StartError> {
    let clock: Arc<dyn Clock> = Arc::clone(gateway_clock) as _;
    let metrics = Metrics::new(&components.telemetry.meter());
    let snapshots = load_snapshots(components, &clock, &metrics).await?;
    let metadata =
        Arc::new(MetadataCache::new(Arc::clone(&components.meta), config.region.clone(), Arc::clone(&clock)));
    let objects = Arc::new(StoredObjects::new(Arc::clone(&metadata)));
    let registration = Registration {
        gateway: config.gateway.clone(),
        region: config.region.clone(),
        address: config.peer_address.clone().unwrap_or_default(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
    };
    let session = Arc::new(Session::new(Arc::clone(&components.leases), registration));
    let tasks = TaskTracker::new();
    let recorder = Recorder::new(
        Arc::clone(&components.store),
        Arc::clone(&metadata),
        Arc::clone(&objects),
        Arc::clone(&session),
        Arc::clone(&clock),
        metrics.clone(),
        tasks.clone(),
    );
    let inner = Arc::new(NamedExchange::new(Arc::clone(&components.exchange), components.keyring.cluster_names()));
    let exchange = Arc::new(ObservedExchange { inner, clock: Arc::clone(gateway_clock) });
    let (client, refusals) =
        UpstreamClient::new(exchange, Arc::clone(&clock), metrics.clone(), config.timeouts, stagger(&config.gateway));
    let context = FetchContext {
        client: Arc::new(client),
        store: Arc::clone(&components.store),
        regions: Arc::new(Regions::new(components.regions.clone(), metrics.clone())),
        objects,
        metadata,
        session,
        timeouts: config.timeouts,
        limits: config.limits,
        dialer: components.dialer.clone(),
        snapshots: Arc::new(snapshots),
        recorder: Arc::new(recorder),
        random: random_number,
        clock,
        metrics,
        tasks,
    };
    Ok((context, refusals))
}

/// Loads the configuration. The labels of the metrics of upstreams and registries change with it.
async fn load_snapshots(
    components: &Components,
    clock: &Arc<dyn Clock>,
    metrics: &Metrics,
) -> Result<Snapshots, StartError> {
    let snapshots =
        Snapshots::load(Arc::clone(&components.meta), Arc::clone(&components.keyring), Arc::clone(clock)).await?;
    let Metrics { upstreams, registries, .. } = metrics.clone();
    components.telemetry.register(upstreams.collector())?;
    components.telemetry.register(registries.collector())?;
    Ok(snapshots.observed_by(move |snapshot| {
        upstreams.set_upstreams(snapshot.upstreams().map(|view| (view.upstream.id, &view.label, &view.source)));
        registries.set_registries(snapshot.registries.iter().map(|(id, view)| (*id, &view.label)));
    }))
}

fn spool_space(config: &Config) -> Result<SpoolSpace, StartError> {
    let path = &config.spool_dir;
    std::fs::create_dir_all(path).map_err(|source| StartError::Spool { path: path.clone(), source })?;
    Ok(SpoolSpace::new(path.clone(), FreeSpaceFloor(config.min_free_bytes), SPOOL_MEMORY_TOTAL))
}

fn open_audit(
    config: &Config,
    fetch: &FetchContext,
    segments: Segments,
    keyring: &Keyring,
    clock: &Arc<GatewayClock>,
) -> Result<(AuditTasks, AuditReader, AuditRetention), StartError> {
    let room = Arc::new(AuditRoom::default());
    let storage = AuditStorage {
        dir: config.audit_dir.clone(),
        gateway: config.gateway.0.clone(),
        segments: segments.clone(),
        format: SegmentFormat::new(keyring),
        room: Arc::clone(&room),
        sequence: random_number(),
        // Images leave more free, so that they never end the log.
        floor: FreeSpaceFloor(config.min_free_bytes / 2),
    };
    let traffic = Arc::clone(fetch.client.traffic());
    let opened =
        audit::open(storage, traffic, Arc::clone(&fetch.snapshots), Arc::clone(&fetch.clock), fetch.metrics.clone());
    let (log, tasks, reader) = opened.map_err(|source| StartError::Audit { path: config.audit_dir.clone(), source })?;
    Ok((
        tasks,
        reader,
        AuditRetention { segments, room, log, clock: Arc::clone(clock), metrics: fetch.metrics.clone() },
    ))
}

fn story_log(config: &Config, fetch: &FetchContext, meta: &Arc<dyn MetaStore>) -> StoryLog {
    let FetchContext { snapshots, clock, metrics, .. } = fetch.clone();
    StoryLog::new(config.gateway.0.clone(), Arc::clone(meta), snapshots, clock, metrics)
}

fn clock_check(fetch: &FetchContext, meta: &Arc<dyn MetaStore>, clock: Arc<GatewayClock>) -> ClockCheck {
    let FetchContext { session, metadata, store, client, snapshots, metrics, .. } = fetch.clone();
    let asked_at = tokio::sync::Mutex::default();
    ClockCheck { clock, session, meta: Arc::clone(meta), metadata, store, client, snapshots, metrics, asked_at }
}

/// For names that must be unique. Randomness is available: without it, the process could not have created its secrets.
fn random_number() -> u64 {
    let mut bytes = [0; 8];
    let _ = getrandom::fill(&mut bytes);
    u64::from_ne_bytes(bytes)
}
