//! Creates the parts that the handlers and the background tasks of a gateway share.

use std::sync::Arc;

use roadstead_access::authentication::Authenticator;
use roadstead_access::authentication::identity_providers::IdentityProviders;
use roadstead_access::authentication::identity_providers::code_flow::CodeFlow;
use roadstead_access::authentication::outdated_secrets::OutdatedSecrets;
use roadstead_api_server::has_own_secret;
use roadstead_base::config::Config;
use roadstead_base::http_exchange::HttpExchange;
use roadstead_base::reference_clock::ReferenceClock;
use roadstead_base::secrets::encryption::Keyring;
use roadstead_base::telemetry::expiry_warnings::Expiries;
use roadstead_cache::admission::Admission;
use roadstead_cache::cluster::clock_check::ClockCheck;
use roadstead_cache::cluster::session::Session;
use roadstead_cache::fetch::blobs::Blobs;
use roadstead_cache::fetch::manifests::ManifestMemory;
use roadstead_cache::fetch::other_regions::Regions;
use roadstead_cache::fetch::record::Recorder;
use roadstead_cache::fetch::spool::SpoolSpace;
use roadstead_cache::first_use::FirstUses;
use roadstead_cache::metadata_cache::MetadataCache;
use roadstead_cache::resolve::Resolver;
use roadstead_cache::stored_objects::StoredObjects;
use roadstead_cache::warm_up::WarmUp;
use roadstead_metadata::GrpcMeta;
use roadstead_metadata::configuration_watch::Snapshots;
use roadstead_proto::clock::Clock;
use roadstead_proto::metadata::MetaStore;
use roadstead_proto::metadata::fleet::Registration;
use roadstead_records::audit::queue::AuditLog;
use roadstead_records::audit::read::AuditReader;
use roadstead_records::audit::refused_sign_ins::RefusedSignIns;
use roadstead_records::audit::segment::SegmentFormat;
use roadstead_records::audit::{self, AuditRetention, AuditSpace, AuditStorage, AuditTasks};
use roadstead_records::marks::{Completeness, Reporter, ReporterServices};
use roadstead_records::pull_health::PullHealth;
use roadstead_records::statistics::{ClientRequestCounter, Statistics, UsageLog};
use roadstead_records::story::StoryLog;
use roadstead_storage::local_files::disk::LocalDisk;
use roadstead_storage::local_files::free_space::FreeSpaceFloor;
use roadstead_storage::object::Segments;
use roadstead_upkeep::backups::Backups;
use roadstead_upkeep::store_space::{BucketOwner, Scrubber, StoreCheck};
use roadstead_upkeep::webhook_client::WebhookClient;
use roadstead_upstream::UpstreamClient;
use roadstead_upstream::authentication::credential_guard::RefusedCredentials;
use roadstead_upstream::health::cluster_failures::ClusterFailures;
use roadstead_upstream::metrics::UpstreamMetrics;
use roadstead_upstream::parallel_ranges::ParallelRanges;
use roadstead_upstream::passwords::Passwords;
use roadstead_upstream::transport::observed_exchange::ObservedExchange;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio_util::task::TaskTracker;

use super::components::{Components, StartError};
use super::fetch_services::{FetchServices, Metrics};
use crate::health::Health;

/// Memory budget, in bytes, for the buffers of all running downloads together. It includes the recent bytes that stay
/// in memory when a large download is buffered in a file.
const SPOOL_MEMORY_TOTAL: u64 = 64 * 1024 * 1024;

/// The parts that the handlers and the background tasks share.
pub(super) struct Services {
    pub(super) config: Config,
    /// The store, the metadata in memory, the client for upstreams, and the clock.
    pub(super) fetch: FetchServices,
    pub(super) meta: Arc<dyn MetaStore>,
    pub(super) nodes: Option<GrpcMeta>,
    pub(super) keyring: Arc<Keyring>,
    pub(super) clock_check: Arc<ClockCheck>,
    pub(super) health: Arc<Health>,
    pub(super) expiries: Expiries,
    pub(super) audit: Arc<AuditLog>,
    pub(super) audit_reader: Arc<AuditReader>,
    pub(super) stories: Arc<StoryLog>,
    pub(super) pull_health: Arc<PullHealth>,
    pub(super) failures: Arc<ClusterFailures>,
    pub(super) authenticator: Arc<Authenticator>,
    pub(super) outdated_secrets: Arc<OutdatedSecrets>,
    pub(super) code_flow: Option<Arc<CodeFlow>>,
    pub(super) refused_sign_ins: Arc<RefusedSignIns>,
    pub(super) resolver: Arc<Resolver>,
    pub(super) blobs: Arc<Blobs>,
    pub(super) usage: Arc<UsageLog>,
    pub(super) statistics: Arc<Statistics>,
    pub(super) completeness: Arc<Completeness>,
    pub(super) warm_up: Arc<WarmUp>,
    pub(super) scrubber: Arc<Scrubber>,
    pub(super) backups: Arc<Backups>,
    pub(super) webhooks: Arc<WebhookClient>,
}

/// The values that are created at startup and then moved into the background tasks.
pub(super) struct TaskInputs {
    pub(super) audit_tasks: AuditTasks,
    pub(super) reporter: Reporter,
    pub(super) audit_retention: AuditRetention,
    pub(super) refusals: Refusals,
    pub(super) store_check: StoreCheck,
}

/// Receives an event when an upstream refuses its stored credentials.
type Refusals = UnboundedReceiver<RefusedCredentials>;

impl Services {
    pub(super) async fn load(config: Config, components: Components) -> Result<(Self, TaskInputs), StartError> {
        // Load the configuration, and create the components that fetch content.
        let clock = Arc::new(ReferenceClock::new(Arc::clone(&components.clock)));
        let metrics = Metrics::new(&components.telemetry.meter());
        let statistics = Arc::new(Statistics::new(Arc::clone(&components.meta), metrics.records.clone()));
        let outdated_secrets = Arc::new(OutdatedSecrets::new(Arc::clone(&components.clock)));
        let (fetch, refusals) = fetch_services(&config, &components, &clock, metrics, Arc::clone(&statistics)).await?;
        let Components { meta, nodes, segments, cluster_objects, exchange, identities, keyring, telemetry, .. } =
            components;

        let resolver = Arc::new(
            fetch.resolver(ManifestMemory::new(config.limits.manifest_memory), config.limits.entries_per_group),
        );
        let space = spool_space(&config, fetch.objects.disk())?;
        let ranges = config.limits.smallest_range.map(ParallelRanges::new);
        let blobs = Arc::new(fetch.blobs(Arc::clone(&meta), space, ranges));

        // Create the audit log, and the components that work without a client.
        let Metrics { records, registries, .. } = fetch.metrics.clone();
        let pull_health = Arc::new(PullHealth::new(Arc::clone(&statistics), Arc::clone(&fetch.clock), records));
        let counter = ClientRequestCounter::new(Arc::clone(&statistics), Arc::clone(&pull_health), registries);
        let (audit_tasks, audit_reader, audit_retention) =
            open_audit(&config, &fetch, counter, segments, &keyring, &clock)?;
        let audit = Arc::clone(&audit_retention.log);
        let reporter_services = ReporterServices {
            meta: Arc::clone(&meta),
            statistics: Arc::clone(&statistics),
            log: Arc::clone(&audit),
            snapshots: Arc::clone(&fetch.snapshots),
            clock: Arc::clone(&fetch.clock),
            region: config.region.clone(),
        };
        let reporter = Reporter::new(reporter_services, &audit_tasks);

        let usage = Arc::new(UsageLog::new(&meta, Arc::clone(&fetch.clock), config.region.clone()));
        let first_uses = Arc::new(FirstUses::new(
            first_use_client(&config, &fetch, &exchange, &keyring, &clock),
            Arc::clone(&meta),
            Arc::clone(&fetch.snapshots),
            Arc::clone(&audit),
            Arc::clone(&fetch.clock),
        ));
        let warm_up = Arc::new(WarmUp {
            first_uses,
            admission: Arc::new(Admission::new(
                Arc::clone(&resolver),
                Arc::clone(&blobs),
                Arc::clone(&meta),
                config.timeouts.stale,
            )),
            clock: Arc::clone(&fetch.clock),
            resolver: Arc::clone(&resolver),
            blobs: Arc::clone(&blobs),
            metadata: Arc::clone(&fetch.metadata),
            snapshots: Arc::clone(&fetch.snapshots),
            objects: Arc::clone(&fetch.objects),
            client: Arc::clone(&fetch.client),
            usage: Arc::clone(&usage),
            meta: Arc::clone(&meta),
        });

        let owner = BucketOwner {
            meta: Arc::clone(&meta),
            store: cluster_objects,
            objects: Arc::clone(&fetch.objects),
            region: config.region.clone(),
        };
        let store_check = StoreCheck::new(owner.clone(), Arc::clone(&fetch.store));
        let backups = Arc::new(backups(&config, &fetch, owner.clone(), &keyring));
        let scrubber = Arc::new(Scrubber {
            owner,
            meta: Arc::clone(&meta),
            store: Arc::clone(&fetch.store),
            clock: Arc::clone(&clock),
            region: config.region.clone(),
            unknown_after: config.space.unknown_after,
            warm_up: Arc::clone(&warm_up),
        });

        // Create the records of failed pulls and the health checks.
        let name = config.gateway.0.clone();
        let failures = ClusterFailures::new(name, Arc::clone(&fetch.client), Arc::clone(&fetch.clock));
        let stories = Arc::new(StoryLog::new(
            config.gateway.0.clone(),
            Arc::clone(&meta),
            Arc::clone(&fetch.snapshots),
            Arc::clone(&fetch.clock),
            Arc::clone(&pull_health),
            Arc::clone(&audit),
        ));

        let clock_check = Arc::new(clock_check(&fetch, Arc::clone(&clock)));
        let expiries = telemetry.expiries().clone();
        let health = Health::new(
            Arc::clone(&fetch.objects),
            Arc::clone(&fetch.session),
            telemetry,
            Arc::clone(&fetch.snapshots),
            Arc::clone(&clock_check),
        );

        // Create the components that authenticate clients.
        let identities = Arc::new(ObservedExchange { inner: identities, names: keyring.cluster_names(), clock });
        let (authenticator, code_flow) = sign_in(&config, identities, Arc::clone(&outdated_secrets), &fetch.clock);
        let refused_sign_ins = RefusedSignIns::new(Arc::clone(&audit), Arc::clone(&fetch.clock));

        let webhooks =
            Arc::new(WebhookClient { exchange, keyring: Arc::clone(&keyring), clock: Arc::clone(&fetch.clock) });
        let services = Self {
            webhooks,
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
            pull_health,
            failures: Arc::new(failures),
            authenticator: Arc::new(authenticator),
            outdated_secrets,
            code_flow,
            refused_sign_ins: Arc::new(refused_sign_ins),
            resolver,
            blobs,
            usage,
            statistics,
            completeness: reporter.completeness(),
            warm_up,
            scrubber,
            backups,
        };
        Ok((services, TaskInputs { audit_tasks, reporter, audit_retention, refusals, store_check }))
    }
}

fn sign_in(
    config: &Config,
    identities: Arc<dyn HttpExchange>,
    outdated_secrets: Arc<OutdatedSecrets>,
    clock: &Arc<dyn Clock>,
) -> (Authenticator, Option<Arc<CodeFlow>>) {
    let client = config.oidc_client.clone();
    let providers = IdentityProviders::new(Arc::clone(&identities), Arc::clone(clock)).with_web_client(client.clone());
    let code_flow = client.map(|client| Arc::new(CodeFlow::new(client, identities, Arc::clone(clock))));
    (Authenticator::new(providers, outdated_secrets), code_flow)
}

async fn fetch_services(
    config: &Config,
    components: &Components,
    reference_clock: &Arc<ReferenceClock>,
    metrics: Metrics,
    statistics: Arc<Statistics>,
) -> Result<(FetchServices, Refusals), StartError> {
    let clock = Arc::clone(&components.clock);
    let snapshots = load_snapshots(components, &clock, &metrics).await?;
    let snapshots = Arc::new(snapshots.with_grace_period(config.token_grace_period));
    let metadata =
        Arc::new(MetadataCache::new(Arc::clone(&components.meta), config.region.clone(), Arc::clone(&clock)));
    // The disk cache, the spool and the audit log are all in the data directory, so they stall together.
    let disk = match &components.disk {
        Some(tier) => tier.disk().clone(),
        None => LocalDisk::new(&config.spool_dir),
    };
    let objects = Arc::new(StoredObjects::new(Arc::clone(&metadata), disk));

    let registration = Registration {
        gateway: config.gateway.clone(),
        region: config.region.clone(),
        address: config.peer_address.clone().unwrap_or_default(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
    };
    let session = Arc::new(Session::new(Arc::clone(&components.leases), registration, random_number));

    let tasks = TaskTracker::new();
    let recorder = Recorder::new(
        Arc::clone(&components.store),
        Arc::clone(&metadata),
        Arc::clone(&objects),
        Arc::clone(&session),
        Arc::clone(&clock),
        metrics.cache.clone(),
        tasks.clone(),
    );

    let exchange = Arc::new(ObservedExchange {
        inner: Arc::clone(&components.exchange),
        names: components.keyring.cluster_names(),
        clock: Arc::clone(reference_clock),
    });
    let count = Arc::new(move |row| statistics.add(row));
    let known = Arc::clone(&snapshots);
    let keyring = Arc::clone(&components.keyring);
    let secrets = config.own_secrets.clone();
    let is_own_secret = Box::new(move |text: &str| has_own_secret(text, &known.current(), &keyring, &secrets));
    let (client, refusals) = UpstreamClient::new(
        exchange,
        Arc::clone(&clock),
        metrics.upstreams.clone(),
        count,
        config.timeouts,
        Passwords::new(
            Arc::clone(&components.identities),
            Arc::clone(&clock),
            config.auth_file_dir.clone(),
            is_own_secret,
        ),
    );

    let context = FetchServices {
        client: Arc::new(client),
        store: Arc::clone(&components.store),
        disk: components.disk.clone(),
        regions: Arc::new(Regions::new(components.regions.clone(), metrics.cache.clone())),
        objects,
        metadata,
        session,
        timeouts: config.timeouts,
        dialer: components.dialer.clone(),
        snapshots,
        recorder: Arc::new(recorder),
        clock,
        metrics,
        tasks,
    };
    Ok((context, refusals))
}

/// The client for hosts that have no upstream yet. It has no account, and its requests appear in no metric or statistic.
fn first_use_client(
    config: &Config,
    fetch: &FetchServices,
    exchange: &Arc<dyn HttpExchange>,
    keyring: &Keyring,
    clock: &Arc<ReferenceClock>,
) -> UpstreamClient {
    let observed =
        ObservedExchange { inner: Arc::clone(exchange), names: keyring.cluster_names(), clock: Arc::clone(clock) };
    let (client, _refusals) = UpstreamClient::new(
        Arc::new(observed),
        Arc::clone(&fetch.clock),
        UpstreamMetrics::default(),
        Arc::new(drop),
        config.timeouts,
        Arc::clone(fetch.client.passwords()),
    );
    client
}

/// Loads the configuration, and keeps the metric labels of upstreams and registries in step with its changes.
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

fn spool_space(config: &Config, disk: &LocalDisk) -> Result<SpoolSpace, StartError> {
    let path = &config.spool_dir;
    std::fs::create_dir_all(path).map_err(|source| StartError::Spool { path: path.clone(), source })?;
    Ok(SpoolSpace::new(path.clone(), disk.clone(), FreeSpaceFloor(config.min_free_bytes), SPOOL_MEMORY_TOTAL))
}

fn open_audit(
    config: &Config,
    fetch: &FetchServices,
    counter: ClientRequestCounter,
    segments: Segments,
    keyring: &Keyring,
    clock: &Arc<ReferenceClock>,
) -> Result<(AuditTasks, AuditReader, AuditRetention), StartError> {
    let space = Arc::new(AuditSpace::default());
    let storage = AuditStorage {
        dir: config.audit_dir.clone(),
        disk: fetch.objects.disk().clone(),
        gateway: config.gateway.0.clone(),
        segments: segments.clone(),
        format: SegmentFormat::new(keyring),
        space: Arc::clone(&space),
        sequence: random_number(),
        // The audit log may still be written when images have filled the disk: it needs only half of the free space
        // that is required for storing images.
        floor: FreeSpaceFloor(config.min_free_bytes / 2),
    };

    let opened = audit::open(
        storage,
        Box::new(counter),
        Arc::clone(&fetch.snapshots),
        Arc::clone(&fetch.clock),
        fetch.metrics.records.clone(),
    );
    let (log, tasks, reader) = opened.map_err(|source| StartError::Audit { path: config.audit_dir.clone(), source })?;
    Ok((tasks, reader, AuditRetention { segments, space, log, clock: Arc::clone(clock) }))
}

fn backups(config: &Config, fetch: &FetchServices, owner: BucketOwner, keyring: &Arc<Keyring>) -> Backups {
    let FetchServices { session, snapshots, clock, metrics, .. } = fetch.clone();
    Backups::new(owner, session, snapshots, Arc::clone(keyring), clock, metrics.upkeep, config.backup_interval)
}

fn clock_check(fetch: &FetchServices, clock: Arc<ReferenceClock>) -> ClockCheck {
    let FetchServices { session, store, client, snapshots, metrics, .. } = fetch.clone();
    let asked_at = tokio::sync::Mutex::default();
    ClockCheck { clock, session, store, client, snapshots, metrics: metrics.cache, asked_at }
}

/// A random number for names that must be unique. `getrandom` is not expected to fail here, because it has already
/// worked when the process created its secrets.
fn random_number() -> u64 {
    getrandom::u64().unwrap_or_default()
}
