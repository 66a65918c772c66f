//! Creates the parts of a gateway and connects them.

use std::sync::Arc;
use std::time::Duration;

use roadstead_proto::clock::Clock;
use roadstead_proto::domain::fleet::Registration;
use roadstead_proto::domain::limits;
use roadstead_proto::meta::MetaStore;
use roadstead_proto::rpc::{Guard, Identity};
use roadstead_storage::floor::FreeSpaceFloor;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio_util::task::TaskTracker;

use super::components::{Components, StartError};
use crate::audit;
use crate::audit::segment::SegmentFormat;
use crate::auth::Authenticator;
use crate::auth::challenge::PublicUrl;
use crate::auth::jobs::Jobs;
use crate::clock::GatewayClock;
use crate::clock_check::ClockCheck;
use crate::cluster_failures::ClusterFailures;
use crate::concurrency::ConcurrencyLimits;
use crate::config::Config;
use crate::expiry::Expiries;
use crate::fetch::FetchContext;
use crate::fetch::blobs::Blobs;
use crate::fetch::fill::spool::SpoolSpace;
use crate::fetch::peer_service::PeerService;
use crate::fetch::prefetch::Prefetcher;
use crate::fetch::record::Recorder;
use crate::fetch::region::Regions;
use crate::fleet::{FleetReporter, stagger};
use crate::health::Health;
use crate::lease::Session;
use crate::listing::Lister;
use crate::manage::file_sha1::FileSha1s;
use crate::manage::{Api, Manage};
use crate::meta::configuration_watch::Snapshots;
use crate::metadata_cache::MetadataCache;
use crate::metrics::Metrics;
use crate::pull::{PullAuthorizer, Puller, UnfinishedRequests};
use crate::refused_sign_ins::RefusedSignIns;
use crate::resolve::Resolver;
use crate::seal::Keyring;
use crate::server::ServerCertificate;
use crate::shared_content::SharedContent;
use crate::space::{Scrubber, SpaceManager};
use crate::stored_objects::StoredObjects;
use crate::token_endpoint::TokenEndpoint;
use crate::unread_answers::UnreadAnswers;
use crate::upstream::credential_guard::RefusedCredentials;
use crate::upstream::dated_exchange::DatedExchange;
use crate::upstream::named_exchange::NamedExchange;
use crate::upstream::{HttpExchange, UpstreamClient};
use crate::usage::UsageLog;
use crate::warm_up::WarmUp;
use crate::warm_up_schedule::WarmUpSchedule;

/// Memory for all spools together, including the windows and batches of large ones.
const SPOOL_MEMORY_TOTAL: u64 = 64 * 1024 * 1024;

/// Concurrent counts of the stored objects. Each reads them all, which takes processor time from pulls.
const STORAGE_COUNTS_MAX: usize = 4;
const STORAGE_COUNTS_OF_A_GROUP_MAX: usize = 2;

/// The parts of a gateway, connected with each other.
pub(super) struct Services {
    pub(super) puller: Arc<Puller>,
    pub(super) token_endpoint: Arc<TokenEndpoint>,
    pub(super) api: Api,
    pub(super) snapshots: Arc<Snapshots>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) clock_check: Arc<ClockCheck>,
    pub(super) keyring: Arc<Keyring>,
    pub(super) health: Arc<Health>,
    pub(super) expiries: Expiries,
    pub(super) meta: Arc<dyn MetaStore>,
    pub(super) session: Arc<Session>,
    pub(super) space_manager: Option<SpaceManager>,
    pub(super) warm_up_schedule: Option<WarmUpSchedule>,
    pub(super) fleet_reporter: Arc<FleetReporter>,
    pub(super) metadata_cache: Arc<MetadataCache>,
    pub(super) recorder: Arc<Recorder>,
    pub(super) objects: Arc<StoredObjects>,
    /// Lets other gateways follow downloads.
    pub(super) peer_service: Option<PeerService>,
    pub(super) identity: Option<Identity>,
    pub(super) certificate: Option<ServerCertificate>,
    /// The background tasks of the audit log.
    pub(super) audit_tasks: Option<audit::AuditTasks>,
    /// Receives an event when an upstream refuses its stored credentials.
    pub(super) refusals: Option<UnboundedReceiver<RefusedCredentials>>,
    pub(super) tasks: TaskTracker,
}

/// For names that must be unique. Randomness is available: without it, the process could not have created its secrets.
fn random_number() -> u64 {
    let mut bytes = [0; 8];
    let _ = getrandom::fill(&mut bytes);
    u64::from_ne_bytes(bytes)
}

impl Services {
    pub(super) async fn load(config: &Config, components: Components) -> Result<Self, StartError> {
        std::fs::create_dir_all(&config.spool_dir)
            .map_err(|source| StartError::Spool { path: config.spool_dir.clone(), source })?;
        let Components {
            meta,
            leases,
            store,
            segments,
            regions,
            exchange,
            identities,
            clock,
            keyring,
            telemetry,
            dialer,
            certificate,
        } = components;
        let gateway_clock = Arc::new(GatewayClock::new(clock));
        let clock: Arc<dyn Clock> = Arc::clone(&gateway_clock) as _;
        let exchange = Arc::new(DatedExchange { inner: exchange, clock: Arc::clone(&gateway_clock) });
        let cluster_names = keyring.cluster_names();
        let named = |exchange| Arc::new(NamedExchange::new(exchange, cluster_names.clone()));
        let (exchange, identities) = (named(exchange as Arc<dyn HttpExchange>), named(identities));
        let identity = dialer.identity().cloned();
        let metrics = Metrics::new(&telemetry.meter());
        let expiries = telemetry.expiries().clone();
        let keyring = Arc::new(keyring);
        let snapshots = Snapshots::load(Arc::clone(&meta), Arc::clone(&keyring), Arc::clone(&clock)).await?;
        let upstream_metrics = metrics.upstreams.clone();
        telemetry.register(upstream_metrics.clone())?;
        let snapshots = Arc::new(snapshots.observed_by(move |snapshot| {
            upstream_metrics
                .set_upstreams(snapshot.upstreams().map(|view| (view.upstream.id, &view.label, &view.source)));
        }));
        let metadata_cache = Arc::new(MetadataCache::new(Arc::clone(&meta), config.region.clone(), Arc::clone(&clock)));
        let objects = Arc::new(StoredObjects::new(Arc::clone(&metadata_cache)));
        let registration = Registration {
            gateway: config.gateway.clone(),
            region: config.region.clone(),
            address: config.peer_address.clone().unwrap_or_default(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
        };
        let session = Arc::new(Session::new(leases, registration));
        let tasks = TaskTracker::new();
        let recorder = Arc::new(Recorder::new(
            Arc::clone(&store),
            Arc::clone(&metadata_cache),
            Arc::clone(&objects),
            Arc::clone(&session),
            Arc::clone(&clock),
            metrics.clone(),
            tasks.clone(),
        ));
        let stagger = stagger(&config.gateway);
        let (client, refusals) =
            UpstreamClient::new(exchange, Arc::clone(&clock), metrics.clone(), config.timeouts, stagger);
        let client = Arc::new(client);
        let clock_check = Arc::new(ClockCheck {
            clock: Arc::clone(&gateway_clock),
            session: Arc::clone(&session),
            meta: Arc::clone(&meta),
            metadata: Arc::clone(&metadata_cache),
            store: Arc::clone(&store),
            client: Arc::clone(&client),
            snapshots: Arc::clone(&snapshots),
            metrics: metrics.clone(),
            asked_at: tokio::sync::Mutex::default(),
        });
        let health = Arc::new(Health::new(
            Arc::clone(&store),
            Arc::clone(&session),
            telemetry,
            identity.clone(),
            Arc::clone(&clock_check),
        ));
        let context = FetchContext {
            client,
            store: Arc::clone(&store),
            regions: Arc::new(Regions::new(regions, metrics.clone())),
            objects: Arc::clone(&objects),
            metadata: Arc::clone(&metadata_cache),
            session: Arc::clone(&session),
            timeouts: config.timeouts,
            dialer,
            snapshots: Arc::clone(&snapshots),
            recorder: Arc::clone(&recorder),
            random: random_number,
            clock: Arc::clone(&clock),
            metrics: metrics.clone(),
            tasks: tasks.clone(),
        };
        let space =
            SpoolSpace::new(config.spool_dir.clone(), FreeSpaceFloor(config.min_free_bytes), SPOOL_MEMORY_TOTAL);
        let resolver = Arc::new(Resolver::new(&context, config.manifest_memory));
        let blobs = Arc::new(Blobs::new(&context, Arc::clone(&meta), space));
        let prefetcher = config.prefetch.map(|settings| Prefetcher::new(&context, Arc::clone(blobs.fills()), settings));
        let usage = Arc::new(UsageLog::new(Arc::clone(&clock), config.region.clone()));
        let authenticator = Arc::new(Authenticator::new(Jobs::new(identities, Arc::clone(&clock))));
        let public_url = PublicUrl::new(config.public_url.clone());
        let audit_room = Arc::new(audit::AuditRoom::default());
        let audit_storage = audit::AuditStorage {
            dir: config.audit_dir.clone(),
            gateway: config.gateway.0.clone(),
            segments: segments.clone(),
            format: SegmentFormat::new(&keyring),
            room: Arc::clone(&audit_room),
            sequence: random_number(),
            // Images leave more free, so that they never end the log.
            floor: FreeSpaceFloor(config.min_free_bytes / 2),
        };
        let opened = audit::open(audit_storage, Arc::clone(&snapshots), Arc::clone(&clock), metrics.clone());
        let (audit_log, audit_tasks, audit_reader) =
            opened.map_err(|source| StartError::Audit { path: config.audit_dir.clone(), source })?;
        let failures = Arc::new(ClusterFailures::new(
            config.gateway.0.clone(),
            Arc::clone(&context.client),
            Arc::clone(&audit_log),
            Arc::clone(&clock),
        ));
        let fleet_reporter = Arc::new(FleetReporter {
            metadata: Arc::clone(&metadata_cache),
            client: Arc::clone(&context.client),
            metrics: metrics.clone(),
            clock: Arc::clone(&gateway_clock),
            draining: health.draining().clone(),
            objects: Arc::clone(&objects),
            identity: identity.clone(),
            failures: Arc::clone(&failures),
        });
        let refused_sign_ins = Arc::new(RefusedSignIns::new(Arc::clone(&audit_log), Arc::clone(&clock)));
        let warm_up = Arc::new(WarmUp {
            resolver: Arc::clone(&resolver),
            blobs: Arc::clone(&blobs),
            metadata: Arc::clone(&metadata_cache),
            snapshots: Arc::clone(&snapshots),
            objects: Arc::clone(&objects),
            client: Arc::clone(&context.client),
            usage: Arc::clone(&usage),
        });
        let scrubber = Arc::new(Scrubber {
            meta: Arc::clone(&meta),
            store: Arc::clone(&store),
            clock: Arc::clone(&gateway_clock),
            region: config.region.clone(),
            unknown_after: config.storage.unknown_after,
            warm_up: Arc::clone(&warm_up),
        });
        let unread = UnreadAnswers::default();
        let manage = Arc::new(Manage {
            scrubber: Arc::clone(&scrubber),
            expiries: expiries.clone(),
            protected_images: config.storage.protected_images.clone(),
            warm_up: Arc::clone(&warm_up),
            draining: health.draining().clone(),
            refused_sign_ins: Arc::clone(&refused_sign_ins),
            audit: Arc::clone(&audit_log),
            audit_reader,
            failures,
            session: Arc::clone(&session),
            meta: Arc::clone(&meta),
            snapshots: Arc::clone(&snapshots),
            authenticator: Arc::clone(&authenticator),
            usage: Arc::clone(&usage),
            clock: Arc::clone(&clock),
            keyring: Arc::clone(&keyring),
            client: Arc::clone(&context.client),
            unread: unread.clone(),
            resolver: Arc::clone(&resolver),
            anonymous_pull: config.anonymous_pull,
            mirror_registry: config.mirror_registry,
            public_url: public_url.clone(),
            quotas: config.quotas,
            own_secrets: config.own_secrets.clone(),
            region: config.region.clone(),
            objects: Arc::clone(&objects),
            file_sha1s: FileSha1s::new(Arc::clone(&meta), Arc::clone(&store), config.region.clone()),
            storage_counts: ConcurrencyLimits::new(STORAGE_COUNTS_MAX, STORAGE_COUNTS_OF_A_GROUP_MAX),
            connection_tests: ConcurrencyLimits::new(
                limits::CONNECTION_TESTS_MAX,
                limits::CONNECTION_TESTS_OF_A_GROUP_MAX,
            ),
        });
        let api = Api::new(Arc::clone(&manage));
        let token_endpoint = Arc::new(TokenEndpoint {
            buffers: Arc::clone(context.client.buffers()),
            refused_sign_ins: Arc::clone(&refused_sign_ins),
            snapshots: Arc::clone(&snapshots),
            authenticator: Arc::clone(&authenticator),
            usage: Arc::clone(&usage),
            clock: Arc::clone(&clock),
            anonymous_pull: config.anonymous_pull,
            mirror_registry: config.mirror_registry,
        });
        let peer_service = PeerService::new(&context, Arc::clone(blobs.fills()), Guard::of(identity.as_ref()));
        let lister = Arc::new(Lister::new(
            Arc::clone(&context.client),
            Arc::clone(&metadata_cache),
            Arc::clone(&clock),
            Arc::clone(&resolver),
        ));
        let puller = Arc::new(Puller {
            refused_sign_ins,
            audit: audit_log,
            authorizer: PullAuthorizer {
                unfinished: UnfinishedRequests::new(config.quotas.requests_per_client),
                snapshots: Arc::clone(&snapshots),
                authenticator,
                usage: Arc::clone(&usage),
                clock: Arc::clone(&clock),
                public_url,
                anonymous_pull: config.anonymous_pull,
                mirror_registry: config.mirror_registry,
            },
            lister,
            resolver,
            blobs,
            prefetcher,
            shared: SharedContent::new(Arc::clone(&warm_up), Arc::clone(&clock)),
            usage,
            metrics,
            redirects: config.redirects.clone(),
            unread,
        });
        let audit_retention = audit::AuditRetention {
            segments,
            room: audit_room,
            log: Arc::clone(&puller.audit),
            clock: gateway_clock,
            metrics: puller.metrics.clone(),
        };
        let space_manager = SpaceManager {
            audit: audit_retention,
            meta: Arc::clone(&meta),
            store,
            objects: Arc::clone(&objects),
            session: Arc::clone(&session),
            snapshots: Arc::clone(&snapshots),
            metrics: puller.metrics.clone(),
            scrubber,
            settings: config.storage.clone(),
            url_expiry: config.redirects.as_ref().map_or(Duration::ZERO, |redirects| redirects.expiry),
        };
        let warm_up_schedule = WarmUpSchedule {
            warm_up,
            session: Arc::clone(&session),
            snapshots: Arc::clone(&snapshots),
            metrics: puller.metrics.clone(),
        };
        Ok(Self {
            puller,
            token_endpoint,
            api,
            snapshots,
            clock,
            clock_check,
            keyring,
            health,
            expiries,
            meta,
            session,
            space_manager: Some(space_manager),
            warm_up_schedule: Some(warm_up_schedule),
            fleet_reporter,
            metadata_cache,
            recorder,
            objects,
            peer_service: Some(peer_service),
            identity,
            certificate,
            audit_tasks: Some(audit_tasks),
            refusals: Some(refusals),
            tasks,
        })
    }
}
