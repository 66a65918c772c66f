//! A gateway with upstreams, for tests.

use std::collections::HashMap;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use reqwest::Method;
use roadstead_base::config::{
    AnonymousPull, Config, Limits, Prefetch, Redirects, SpaceSettings, StorageLimit, Timeouts,
};
use roadstead_base::http_exchange::HttpExchange;
use roadstead_base::secrets::encryption::Keyring;
use roadstead_base::telemetry::Telemetry;
use roadstead_gateway::{Components, Gateway};
use roadstead_proto::cache::lease::GatewayId;
use roadstead_proto::clock::ManualClock;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::RegistryId;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::configuration::upstream::{Credentials, OnNotFound, UpstreamSettings};
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::command::{Bootstrap, Command, UpdateRegistry};
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::time::Timestamp;
use roadstead_state::memory::InMemoryMeta;
use roadstead_storage::blob::BlobStore;
use roadstead_storage::config::DiskConfig;
use roadstead_storage::object::Segments;
use roadstead_storage::testing::failing_writes::{FailingWrites, WriteFailure};
use roadstead_storage::testing::faulty::FaultyStore;
use roadstead_storage::testing::sample::checksum_keys;
use roadstead_storage::testing::signing::SigningStore;
use roadstead_synthetic::registry::{self, Upstream};
use roadstead_upstream::ReqwestExchange;
use roadstead_upstream::transport::connection_settings::Transport;
use roadstead_upstream::transport::private_addresses::{NameResolver, NetworkPolicy};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::pulls::docker_hub::RedirectToUpstream;
pub(crate) use crate::support::answer::{Answer, blob, manifest, read};
use crate::support::internet::{LocalNames, PublicHosts, WithPublicHosts};
use crate::support::lease_connection::LeaseConnection;
use crate::tags::clocks::CorrectDate;

pub(crate) const KEY: &str = "00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff";

/// The time limit for events. It only ends tests that would hang.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How long a gateway with a stale copy waits for an upstream. On a busy machine a healthy upstream may need more than
/// the 2 s of production.
const STALE: Duration = Duration::from_secs(10);

/// A gateway with upstreams. Tests choose the names of upstreams and images; the registry has the id 1.
pub(crate) struct GatewayFixture {
    pub(crate) upstreams: Vec<Upstream>,
    pub(crate) meta: Arc<InMemoryMeta>,
    pub(crate) clock: Arc<ManualClock>,
    pub(crate) folder: TempDir,
    settings: Vec<UpstreamSettings>,
    pub(crate) anonymous: bool,
    redirects: Option<Redirects>,
    /// Where redirects lead. Takes effect at the next start.
    pub(crate) bucket_url: &'static str,
    /// Takes effect at the next start.
    pub(crate) public_url: Option<&'static str>,
    trusted_proxies: Vec<IpNet>,
    /// The kind of store.
    store_kind: StoreKind,
    /// Off by default, so that upstreams only receive the requests of clients.
    prefetch: Option<Prefetch>,
    pub(crate) mirror: Option<RegistryId>,
    transport: Transport,
    /// Resolves the host names of upstreams.
    names: Arc<dyn NameResolver>,
    /// Take effect at the next start.
    pub(crate) public_hosts: Option<Arc<PublicHosts>>,
    /// Take effect at the next start.
    pub(crate) timeouts: Timeouts,
    /// The content of the key file.
    keys: String,
    /// Whether requests to Docker Hub go to the first upstream instead.
    as_hub: bool,
    store: Option<Arc<dyn BlobStore>>,
    /// Separate from the store, and without faults.
    pub(crate) segments: Option<Segments>,
    pub(crate) disk: Option<Arc<roadstead_storage::disk_tier::DiskTier>>,
    cluster_objects: Option<roadstead_storage::object::ClusterObjects>,
    min_free_bytes: u64,
    pub(crate) storage: SpaceSettings,
    /// Takes effect at the next start.
    pub(crate) limits: Limits,
    client: reqwest::Client,
    running: Option<Running>,
}

/// The kind of store.
#[derive(Clone)]
pub(crate) enum StoreKind {
    Directory,
    /// A store with presigned URLs.
    Signing,
    /// A directory on a disk that fails.
    FailingWrites(WriteFailure),
    /// An object store with injected faults.
    Bucket(Arc<FaultyStore>),
    /// An object store with injected faults, and a disk tier in the folder `cache`.
    BucketAndDisk(Arc<FaultyStore>),
    /// An object store with injected faults that also holds the audit log, is searched for backups, and begins
    /// write-protected.
    WholeBucket(Arc<FaultyStore>),
}

struct Running {
    base: String,
    admin: String,
    stop: CancellationToken,
    served: JoinHandle<()>,
}

impl GatewayFixture {
    /// One upstream with a TTL of a day, without authentication on either side.
    pub(crate) async fn start() -> Self {
        Self::with(vec![registry::Config::default()], |_| {}).await
    }

    /// One upstream that follows its origin, as a new one does unless it is created through the GitLab-compatible API.
    pub(crate) async fn with_defaults(config: registry::Config) -> Self {
        Self::with(vec![config], follow_origin).await
    }

    /// Starts a gateway with one upstream, whose object store may hold at most `bytes`.
    pub(crate) async fn with_budget(bytes: u64) -> Self {
        let mut gateway = Self::start().await;
        gateway.storage.limit = StorageLimit::Budget(bytes);
        gateway.restart().await;
        gateway
    }

    /// Several upstreams in order; `adjust` can change their settings.
    pub(crate) async fn with(configs: Vec<registry::Config>, adjust: impl FnOnce(&mut [UpstreamSettings])) -> Self {
        let mut gateway = Self::prepare(configs).await;
        adjust(&mut gateway.settings);
        gateway.bootstrapped().await
    }

    async fn prepare(configs: Vec<registry::Config>) -> Self {
        raise_open_files();
        let mut upstreams = Vec::new();
        for config in configs {
            upstreams.push(Upstream::start(config).await.unwrap());
        }
        let settings = upstreams
            .iter()
            .zip(["first", "second", "third"])
            .map(|(upstream, name)| UpstreamSettings::new(name, upstream.url().parse().unwrap()))
            .collect();
        let clock = Arc::new(ManualClock::at(Timestamp(1_000_000)));
        Self {
            upstreams,
            meta: Arc::new(InMemoryMeta::new(Arc::clone(&clock) as Arc<_>)),
            clock,
            folder: TempDir::new().unwrap(),
            settings,
            anonymous: true,
            redirects: None,
            bucket_url: "https://bucket.example",
            public_url: None,
            trusted_proxies: Vec::new(),
            store_kind: StoreKind::Directory,
            prefetch: None,
            mirror: Some(RegistryId(1)),
            transport: to_loopback(),
            names: Arc::new(LocalNames),
            public_hosts: None,
            timeouts: Timeouts { stale: STALE, takeover: TIMEOUT, slow_download: TIMEOUT, ..Timeouts::default() },
            keys: KEY.to_owned(),
            as_hub: false,
            store: None,
            segments: None,
            disk: None,
            cluster_objects: None,
            min_free_bytes: 0,
            storage: SpaceSettings::default(),
            // A busy machine looks like a slow upstream, and most tests count requests.
            limits: Limits { manifest_memory: 1 << 20, smallest_range: None, ..Limits::default() },
            client: client(),
            running: None,
        }
    }

    /// Several upstreams with these timeouts and settings.
    pub(crate) async fn with_timeouts_and_settings(
        configs: Vec<registry::Config>,
        timeouts: Timeouts,
        adjust: impl FnOnce(&mut [UpstreamSettings]),
    ) -> Self {
        let mut gateway = Self::prepare(configs).await;
        gateway.timeouts = timeouts;
        gateway.transport.idle_timeout = timeouts.answer;
        adjust(&mut gateway.settings);
        gateway.bootstrapped().await
    }

    /// One upstream with the name of Docker Hub.
    pub(crate) async fn as_docker_hub() -> Self {
        let mut gateway = Self::prepare(vec![registry::Config::default()]).await;
        gateway.settings = vec![UpstreamSettings::new("hub", "https://docker.io".parse().unwrap())];
        gateway.as_hub = true;
        gateway.bootstrapped().await
    }

    /// Starts a gateway with one upstream. Pulls require a token.
    pub(crate) async fn closed() -> Self {
        let mut gateway = Self::prepare(vec![registry::Config::default()]).await;
        gateway.anonymous = false;
        gateway.bootstrapped().await
    }

    /// Restarts the gateway with these timeouts for upstreams and idle clients.
    pub(crate) async fn with_timeouts(mut self, timeouts: Timeouts, idle: Duration) -> Self {
        self.timeouts = timeouts;
        self.transport.idle_timeout = idle;
        self.restart().await;
        self
    }

    /// Restarts the gateway with this resolver for the host names of upstreams.
    pub(crate) async fn resolving(mut self, names: Arc<dyn NameResolver>) -> Self {
        self.names = names;
        self.restart().await;
        self
    }

    /// Restarts the gateway with these secret keys.
    pub(crate) async fn with_keys(mut self, keys: &str) -> Self {
        self.keys = keys.to_owned();
        self.restart().await;
        self
    }

    /// Restarts the gateway with another kind of blob store.
    pub(crate) async fn with_store(mut self, store_kind: StoreKind) -> Self {
        self.store_kind = store_kind;
        self.restart().await;
        self
    }

    /// Restarts the gateway so that it regards its disk as full.
    pub(crate) async fn with_full_disk(mut self) -> Self {
        self.min_free_bytes = u64::MAX;
        self.restart().await;
        self
    }

    /// Starts a stopped gateway again, without storage faults and with free space.
    pub(crate) async fn start_again_without_faults(&mut self) {
        self.min_free_bytes = 0;
        match &self.store_kind {
            StoreKind::FailingWrites(_) => self.store_kind = StoreKind::FailingWrites(WriteFailure::Nowhere),
            StoreKind::Bucket(bucket) | StoreKind::BucketAndDisk(bucket) | StoreKind::WholeBucket(bucket) => {
                bucket.heal()
            }
            StoreKind::Directory | StoreKind::Signing => {}
        }
        self.start_gateway().await;
    }

    /// The files in the store and the spool folder, except for the marker and the lock of the store.
    pub(crate) fn files(&self) -> Vec<String> {
        let names = |folder: &str| {
            let entries = std::fs::read_dir(self.folder.path().join(folder)).into_iter().flatten();
            entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect::<Vec<_>>()
        };
        ["blobs/sha256", "blobs/sha512", "spool"].into_iter().flat_map(names).collect()
    }

    /// One upstream with this transport.
    pub(crate) async fn with_transport(
        config: registry::Config,
        transport: impl FnOnce(&Upstream) -> Transport,
    ) -> Self {
        let mut gateway = Self::prepare(vec![config]).await;
        gateway.transport = transport(&gateway.upstreams[0]);
        gateway.bootstrapped().await
    }

    /// One upstream on this machine with this host name.
    pub(crate) async fn with_host_name(name: &str, transport: Transport) -> Self {
        let mut gateway = Self::prepare(vec![registry::Config::default()]).await;
        let url = format!("http://{name}:{}", gateway.upstreams[0].addr().port());
        gateway.settings[0].url = url.parse().unwrap();
        gateway.transport = transport;
        gateway.bootstrapped().await
    }

    async fn bootstrapped(mut self) -> Self {
        let bootstrap = Bootstrap {
            group_path: "default".into(),
            registry_name: "default".into(),
            upstreams: self.settings.clone(),
            auto_upstreams: false,
        };
        self.meta.propose(Command::Bootstrap(bootstrap)).await.unwrap();
        // Tests count the requests for names of one word.
        let exact = UpdateRegistry { official_images: Some(false), ..UpdateRegistry::of(RegistryId(1)) };
        self.meta.propose(Command::UpdateRegistry(exact)).await.unwrap();
        self.start_gateway().await;
        self
    }

    async fn start_gateway(&mut self) {
        assert!(
            self.running.as_ref().is_none_or(|running| running.stop.is_cancelled()),
            "the gateway is running: stop it first"
        );
        let telemetry = Telemetry::new().unwrap();
        let mut storage = roadstead_storage::config::Config::local(self.folder.path().join("blobs"));
        storage.min_free_bytes = self.min_free_bytes;
        let opened = roadstead_storage::testing::open(&storage, &checksum_keys(), &telemetry.meter()).await.unwrap();
        self.segments = Some(opened.segments);
        self.cluster_objects = Some(match &self.store_kind {
            StoreKind::Bucket(bucket) | StoreKind::BucketAndDisk(bucket) => bucket.cluster_objects(),
            _ => opened.cluster_objects,
        });
        let directory = async || opened.store;
        self.store = Some(match &self.store_kind {
            StoreKind::Directory => directory().await,
            StoreKind::Signing => SigningStore::new(directory().await, self.bucket_url),
            StoreKind::FailingWrites(failure) => FailingWrites::new(directory().await, *failure),
            StoreKind::BucketAndDisk(bucket) => {
                storage.disk = Some(DiskConfig { path: self.folder.path().join("cache"), max_bytes: None });
                let opened = bucket.stack(&storage, &telemetry.meter()).await;
                self.disk = opened.disk;
                opened.store
            }
            StoreKind::Bucket(bucket) => bucket.stack(&storage, &telemetry.meter()).await.store,
            StoreKind::WholeBucket(bucket) => {
                let opened = bucket.stack(&storage, &telemetry.meter()).await;
                opened.cluster_objects.refuse_writes();
                self.segments = Some(opened.segments);
                self.cluster_objects = Some(opened.cluster_objects);
                opened.store
            }
        });
        let (config, components) = self.parts("test", telemetry);
        self.running = Some(launch(config, components).await);
    }

    /// Starts a second gateway in the same cluster.
    pub(crate) async fn second_gateway(&self) -> OtherGateway {
        self.peer_named("second").await
    }

    /// Starts another gateway in the same cluster. It has its own runtime, so that a test can kill it.
    pub(crate) async fn peer_named(&self, name: &str) -> OtherGateway {
        let (config, components) = self.parts(name, Telemetry::new().unwrap());
        OtherGateway::start(name, config, components).await
    }

    /// Starts another gateway in the same cluster, whose connection to the leases the test controls.
    pub(crate) async fn peer_over(&self, line: &Arc<LeaseConnection>, name: &str) -> OtherGateway {
        let (config, mut components) = self.parts(name, Telemetry::new().unwrap());
        components.leases = Arc::clone(line) as Arc<_>;
        OtherGateway::start(name, config, components).await
    }

    /// Starts another gateway that its peers cannot reach: it announces an address without a listener.
    pub(crate) async fn unreachable_gateway(&self, name: &str) -> OtherGateway {
        let (mut config, components) = self.parts(name, Telemetry::new().unwrap());
        let unused = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        config.peer_address = Some(unused.to_string());
        OtherGateway::start(name, config, components).await
    }

    /// Starts a gateway in another region with its own bucket. It reads the bucket of this region through `reading`.
    pub(crate) async fn peer_in(
        &self,
        region: &str,
        reading: impl FnOnce(Arc<dyn BlobStore>) -> Arc<dyn BlobStore>,
    ) -> OtherGateway {
        let telemetry = Telemetry::new().unwrap();
        let storage = roadstead_storage::config::Config::local(self.folder.path().join(region));
        let opened = roadstead_storage::open(&storage, &checksum_keys(), &telemetry.meter()).await.unwrap();
        let (mut config, mut components) = self.parts(region, telemetry);
        components.cluster_objects = opened.cluster_objects;
        let here = reading(std::mem::replace(&mut components.store, opened.store));
        components.regions = HashMap::from([(std::mem::replace(&mut config.region, region.parse().unwrap()), here)]);
        // It runs on the test's runtime, so that `pause_time` also holds for the speeds that it measures.
        OtherGateway { name: region.to_owned(), running: launch(config, components).await, runtime: None }
    }

    /// The configuration and the components of a gateway in this cluster.
    pub(crate) fn parts(&self, name: &str, telemetry: Telemetry) -> (Config, Components) {
        let store = Arc::clone(self.store.as_ref().unwrap());
        let segments = self.segments.clone().unwrap();
        let exchange = ReqwestExchange::resolving(&self.transport, Arc::clone(&self.names)).unwrap();
        let exchange: Arc<dyn HttpExchange> = if self.as_hub {
            Arc::new(RedirectToUpstream(exchange, self.upstream().addr()))
        } else {
            Arc::new(exchange)
        };
        let exchange = match &self.public_hosts {
            Some(hosts) => Arc::new(WithPublicHosts(exchange, Arc::clone(hosts))),
            None => exchange,
        };
        let components = Components {
            nodes: None,
            meta: Arc::clone(&self.meta) as Arc<_>,
            leases: Arc::clone(&self.meta) as Arc<_>,
            store,
            disk: self.disk.clone(),
            segments,
            cluster_objects: self.cluster_objects.clone().unwrap(),
            regions: HashMap::new(),
            exchange: Arc::new(CorrectDate(exchange, Arc::clone(&self.clock))),
            identities: Arc::new(ReqwestExchange::new(&Transport::default().to_any_address()).unwrap()),
            clock: Arc::clone(&self.clock) as Arc<_>,
            keyring: Arc::new(Keyring::from_hex(&self.keys).unwrap()),
            telemetry,
            dialer: roadstead_rpc::Dialer::new(None),
            certificate: None,
        };
        let config = Config {
            anonymous_pull: if self.anonymous { AnonymousPull::On } else { AnonymousPull::Off },
            trusted_proxies: self.trusted_proxies.clone(),
            limits: self.limits,
            own_secrets: vec![Secret::new("the-key-of-the-bucket")],
            auth_file_dir: Some(self.folder.path().join("passwords")),
            mirror_registry: self.mirror,
            audit_dir: self.folder.path().join("audit").join(name),
            min_free_bytes: self.min_free_bytes,
            space: self.storage.clone(),
            redirects: self.redirects.clone(),
            public_url: self.public_url.map(|url| url.parse().unwrap()),
            prefetch: self.prefetch,
            backup_interval: matches!(self.store_kind, StoreKind::WholeBucket(_)).then_some(Duration::from_hours(4)),
            drain_timeout: TIMEOUT,
            timeouts: self.timeouts,
            ..Config::new(GatewayId(name.into()), self.folder.path())
        };
        (config, components)
    }

    /// Drains the gateway. When this returns, all work is finished and recorded.
    pub(crate) async fn stop(&mut self) {
        // The drain would only wait for our idle connections.
        self.client = client();
        self.store = None;
        self.segments = None;
        self.cluster_objects = None;
        let running = self.running.take().unwrap();
        running.stop.cancel();
        tokio::time::timeout(TIMEOUT, running.served).await.expect("the gateway drains").unwrap();
    }

    /// Restarts the gateway: memory is lost, metadata and storage remain.
    pub(crate) async fn restart(&mut self) {
        self.stop().await;
        self.start_gateway().await;
    }

    /// The text of the audit files that are still on the gateway's disk, whether or not they have been uploaded.
    pub(crate) fn spooled_audit_lines(&self) -> String {
        let dir = self.folder.path().join("audit/test");
        let files = [dir.join("uncounted"), dir].into_iter().filter_map(|dir| std::fs::read_dir(dir).ok()).flatten();
        let paths = files.map(|file| file.unwrap().path()).filter(|path| path.to_string_lossy().contains(".jsonl"));
        paths.filter_map(|path| std::fs::read_to_string(path).ok()).collect()
    }

    /// Restarts the gateway with these redirect settings, over a store with presigned URLs.
    pub(crate) async fn redirecting(mut self, redirects: Option<Redirects>) -> Self {
        self.redirects = redirects;
        self.store_kind = StoreKind::Signing;
        self.restart().await;
        self
    }

    /// Restarts the gateway with trusted proxies in these networks.
    pub(crate) async fn behind(mut self, proxies: &[&str]) -> Self {
        self.trusted_proxies = proxies.iter().map(|network| network.parse().unwrap()).collect();
        self.restart().await;
        self
    }

    /// Restarts the gateway with this many parallel prefetches.
    pub(crate) async fn prefetching(mut self, at_once: usize) -> Self {
        self.prefetch = NonZeroUsize::new(at_once).map(|at_once| Prefetch { at_once });
        self.restart().await;
        self
    }

    /// Restarts the gateway over a store without presigned URLs.
    pub(crate) async fn unsigned(mut self) -> Self {
        self.store_kind = StoreKind::Directory;
        self.restart().await;
        self
    }

    /// Starts a stopped gateway again.
    pub(crate) async fn start_again(&mut self) {
        self.start_gateway().await;
    }

    /// Starts to drain the gateway. The handle completes when the gateway has ended.
    pub(crate) fn begin_stop(&mut self) -> JoinHandle<()> {
        let running = self.running.as_mut().unwrap();
        running.stop.cancel();
        std::mem::replace(&mut running.served, tokio::spawn(async {}))
    }

    /// Waits until the gateway accepts no new connections.
    pub(crate) async fn until_refused(&self) {
        let address = self.base().trim_start_matches("http://").to_owned();
        let refused = async || tokio::net::TcpStream::connect(&address).await.is_err();
        eventually("the listener closes", refused).await;
    }

    pub(crate) fn upstream(&self) -> &Upstream {
        &self.upstreams[0]
    }

    pub(crate) fn url(&self, path: &str) -> String {
        format!("{}/v2/virtual_registries/container/1/{path}", self.running.as_ref().unwrap().base)
    }

    pub(crate) fn base(&self) -> String {
        self.running.as_ref().unwrap().base.clone()
    }

    /// The configuration in the metadata.
    pub(crate) async fn configuration(&self) -> Configuration {
        self.meta.configuration(Consistency::Local).await.unwrap()
    }

    pub(crate) async fn metrics(&self) -> String {
        let url = format!("{}/metrics", self.running.as_ref().unwrap().admin);
        self.client.get(url).send().await.unwrap().text().await.unwrap()
    }

    /// See [`has_sample`].
    pub(crate) async fn counted(&self, name: &str, label: &str) -> bool {
        has_sample(&self.metrics().await, name, label)
    }

    /// Sends a request to a URL.
    pub(crate) async fn send(
        &self,
        method: Method,
        url: &str,
        headers: &[(&str, &str)],
    ) -> reqwest::Result<reqwest::Response> {
        let mut request = self.client.request(method, url);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        request.send().await
    }

    /// Sends a request with a body to a URL.
    pub(crate) async fn send_body(
        &self,
        method: Method,
        url: &str,
        headers: &[(&str, &str)],
        body: String,
    ) -> reqwest::Result<reqwest::Response> {
        let mut request = self.client.request(method, url).body(body);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        request.send().await
    }

    /// Credentials of an upstream, encrypted with the gateway's key.
    pub(crate) fn credentials(username: &str, password: &str) -> Credentials {
        Keyring::from_hex(KEY).unwrap().credentials(username, &Secret::new(password)).unwrap()
    }
}

/// Gives upstreams the default TTL and treatment of deleted tags.
pub(crate) fn follow_origin(upstreams: &mut [UpstreamSettings]) {
    for settings in upstreams {
        settings.ttl = roadstead_proto::limits::TAG_TTL_DEFAULT;
        settings.on_not_found = OnNotFound::Gone;
    }
}

async fn launch(mut config: Config, components: Components) -> Running {
    let [listener, admin, peers] =
        [(); 3].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap()).map(|listener| {
            listener.set_nonblocking(true).unwrap();
            TcpListener::from_std(listener).unwrap()
        });
    config.peer_address.get_or_insert(peers.local_addr().unwrap().to_string());
    let gateway = Gateway::start(config, components).await.unwrap().with_peers(peers);
    let base = format!("http://{}", listener.local_addr().unwrap());
    let admin_base = format!("http://{}", admin.local_addr().unwrap());
    let stop = CancellationToken::new();
    let served = tokio::spawn(gateway.serve(listener, admin, stop.clone()));
    Running { base, admin: admin_base, stop, served }
}

/// An additional gateway.
pub(crate) struct OtherGateway {
    name: String,
    running: Running,
    runtime: Option<tokio::runtime::Runtime>,
}

impl OtherGateway {
    pub(crate) async fn start(name: &str, config: Config, components: Components) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let (started, running) = tokio::sync::oneshot::channel();
        runtime.spawn(async move { started.send(launch(config, components).await).ok().unwrap() });
        Self { name: name.to_owned(), running: running.await.unwrap(), runtime: Some(runtime) }
    }

    pub(crate) fn url(&self, path: &str) -> String {
        format!("{}/v2/virtual_registries/container/1/{path}", self.running.base)
    }

    pub(crate) fn base(&self) -> &str {
        &self.running.base
    }

    /// The URL of the admin listener.
    pub(crate) fn admin(&self) -> &str {
        &self.running.admin
    }

    /// Kills the gateway with all its tasks. The cluster has not detected it yet.
    pub(crate) fn kill(mut self) {
        self.runtime.take().unwrap().shutdown_background();
    }

    /// Kills the gateway, and ends its session in the metadata.
    pub(crate) async fn kill_and_end_session(self, gateway: &GatewayFixture) {
        let name = self.name.clone();
        self.kill();
        gateway.meta.lose(&name).await.unwrap();
    }

    /// See [`has_sample`].
    pub(crate) async fn counted(&self, name: &str, part: &str) -> bool {
        let url = format!("{}/metrics", self.running.admin);
        let metrics = client().get(url).send().await.unwrap().text().await.unwrap();
        has_sample(&metrics, name, part)
    }

    /// Starts to drain the gateway.
    pub(crate) fn begin_stop(&self) {
        self.running.stop.cancel();
    }

    /// Drains the gateway. When this returns, all work is finished and recorded.
    pub(crate) async fn stop(mut self) {
        self.begin_stop();
        self.ended().await;
    }

    /// Waits until the gateway has ended.
    pub(crate) async fn ended(&mut self) {
        tokio::time::timeout(TIMEOUT, &mut self.running.served).await.expect("it ends").unwrap();
    }
}

impl Drop for OtherGateway {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// A transport that allows upstreams on this machine.
pub(crate) fn to_loopback() -> Transport {
    let loopback = ["127.0.0.0/8", "::1/128"].map(|network| network.parse().unwrap());
    Transport { network: NetworkPolicy::opening(loopback.into()), ..Transport::default() }
}

/// Raises the soft limit on open files, as the program does when it starts. All tests of this process share the limit,
/// and some hold both ends of hundreds of connections. If the limit is too low, this ends the process, because hundreds
/// of unrelated tests would fail.
fn raise_open_files() {
    const NEEDED: u64 = 4096;
    static ONCE: std::sync::Once = std::sync::Once::new();

    ONCE.call_once(|| {
        let limit = getrlimit(Resource::Nofile);
        // macOS has no hard limit, but refuses an unlimited soft one.
        let highest = limit.maximum.or(limit.current.map(|current| current.max(2 * NEEDED)));
        let _ = setrlimit(Resource::Nofile, Rlimit { current: highest, ..limit });

        if let Some(files) = getrlimit(Resource::Nofile).current.filter(|files| *files < NEEDED) {
            let message = format!(
                "\nerror: the gateway's tests need {NEEDED} open files, but the limit is {files}. Raise the hard limit \
                 (`ulimit -Hn`) in /etc/security/limits.conf, or with `--ulimit nofile={NEEDED}` in Docker.\n"
            );
            // The test harness would swallow the output of `eprintln!`.
            let _ = std::io::Write::write_all(&mut std::io::stderr(), message.as_bytes());
            std::process::exit(1);
        }
    });
}

/// The client follows no redirects, because tests check them. It does not read the system's certificate authorities,
/// because it only speaks plain HTTP.
pub(crate) fn client() -> reqwest::Client {
    let builder = reqwest::Client::builder().no_proxy().tls_certs_only([]);
    builder.redirect(reqwest::redirect::Policy::none()).build().unwrap()
}

/// Polls until the condition holds. The pauses grow, so that a long wait takes little processor time.
pub(crate) async fn eventually(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let began = tokio::time::Instant::now();
    let waited = tokio::time::timeout(TIMEOUT, async {
        while !holds().await {
            let pause = (began.elapsed() / 20).clamp(Duration::from_millis(5), Duration::from_millis(200));
            tokio::time::sleep(pause).await;
        }
    });
    assert!(waited.await.is_ok(), "{what}");
}

/// Whether a line starts with this name and contains this text. A value of zero counts only if the text asks for it.
fn has_sample(metrics: &str, name: &str, part: &str) -> bool {
    let mut samples = metrics.lines().filter(|line| part.ends_with(" 0") || !line.ends_with(" 0"));
    samples.any(|line| line.starts_with(name) && line.contains(part))
}

/// From now on, the runtime's time passes only while no task can run, and then about twenty times as fast.
///
/// Tokio would jump to the next timer also while a socket has bytes to read. A timer that is always near limits each jump.
pub(crate) fn pause_time() {
    pause_time_with_step(Duration::from_millis(2));
}

/// Like [`pause_time`], with jumps of at most `step`. Every jump takes CPU time, so longer ones suit a test that waits
/// for minutes. But every exchange on a socket may take a whole step.
pub(crate) fn pause_time_with_step(step: Duration) {
    tokio::time::pause();
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(step).await;
            // The timers of TCP are real. A delayed acknowledgement must not look like a stall.
            std::thread::sleep(step / 40);
        }
    });
}
