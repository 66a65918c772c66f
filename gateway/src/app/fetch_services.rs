//! Builds the parts that fetch manifests and blobs. Each gets only the services that it uses.

use std::sync::Arc;

use roadstead_api_server::metrics::AttentionMetrics;
use roadstead_base::config::Timeouts;
use roadstead_base::metrics::{Meter, Running};
use roadstead_cache::cluster::session::Session;
use roadstead_cache::fetch::blobs::{BlobReader, Blobs, FarRanges};
use roadstead_cache::fetch::content_access::ContentAccessChecker;
use roadstead_cache::fetch::coordinator::{Coordinator, Follower, Leader, LeaseAcquirer};
use roadstead_cache::fetch::downloads::RunningDownloads;
use roadstead_cache::fetch::manifests::{ManifestMemory, Manifests};
use roadstead_cache::fetch::other_regions::Regions;
use roadstead_cache::fetch::record::Recorder;
use roadstead_cache::fetch::spool::SpoolSpace;
use roadstead_cache::metadata_cache::MetadataCache;
use roadstead_cache::metrics::CacheMetrics;
use roadstead_cache::resolve::Resolver;
use roadstead_cache::stored_objects::StoredObjects;
use roadstead_metadata::configuration_watch::Snapshots;
use roadstead_proto::clock::Clock;
use roadstead_proto::metadata::MetaStore;
use roadstead_records::metrics::{RecordMetrics, RegistryMetrics};
use roadstead_rpc::Dialer;
use roadstead_storage::blob::BlobStore;
use roadstead_storage::disk_tier::DiskTier;
use roadstead_upkeep::metrics::UpkeepMetrics;
use roadstead_upstream::UpstreamClient;
use roadstead_upstream::metrics::UpstreamMetrics;
use roadstead_upstream::parallel_ranges::ParallelRanges;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::pull::metrics::PullMetrics;

/// The metrics of all crates of a gateway.
#[derive(Clone)]
pub(super) struct Metrics {
    pub(super) attention: AttentionMetrics,
    pub(super) cache: CacheMetrics,
    pub(super) pulls: PullMetrics,
    pub(super) records: RecordMetrics,
    pub(super) registries: RegistryMetrics,
    pub(super) upkeep: UpkeepMetrics,
    pub(super) upstreams: UpstreamMetrics,
    /// Counts the running client requests. The gateway reports this number to the cluster.
    pub(super) requests: Running,
}

impl Metrics {
    pub(super) fn new(meter: &Meter) -> Self {
        Self {
            attention: AttentionMetrics::new(meter),
            cache: CacheMetrics::new(meter),
            pulls: PullMetrics::new(meter),
            records: RecordMetrics::new(meter),
            registries: RegistryMetrics::default(),
            upkeep: UpkeepMetrics::new(meter),
            upstreams: UpstreamMetrics::default(),
            requests: Running::default(),
        }
    }
}

/// The services from which the resolver and the download components are built. Only the code that assembles the gateway
/// holds all of them; each component gets those that it uses.
#[derive(Clone)]
pub(super) struct FetchServices {
    pub(super) client: Arc<UpstreamClient>,
    pub(super) store: Arc<dyn BlobStore>,
    pub(super) disk: Option<Arc<DiskTier>>,
    pub(super) regions: Arc<Regions>,
    pub(super) objects: Arc<StoredObjects>,
    pub(super) metadata: Arc<MetadataCache>,
    pub(super) session: Arc<Session>,
    pub(super) timeouts: Timeouts,
    pub(super) dialer: Dialer,
    pub(super) snapshots: Arc<Snapshots>,
    pub(super) recorder: Arc<Recorder>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) metrics: Metrics,
    /// Tasks that outlive their request. The process waits for them before it exits.
    pub(super) tasks: TaskTracker,
}

impl FetchServices {
    pub(super) fn resolver(&self, memory: ManifestMemory, sources_max: u64) -> Resolver {
        let Self { client, store, regions, metadata, session, snapshots, recorder, clock, .. } = self.clone();
        let takeover = self.timeouts.takeover;
        let manifests =
            Manifests { client, store, regions, metadata, session, snapshots, recorder, clock, takeover, memory };
        Resolver::new(Arc::new(manifests), self.metrics.cache.clone(), self.timeouts, sources_max, self.tasks.clone())
    }

    pub(super) fn blobs(&self, meta: Arc<dyn MetaStore>, space: SpoolSpace, ranges: Option<ParallelRanges>) -> Blobs {
        let Self { client, metadata, objects, snapshots, .. } = self.clone();
        let far_ranges = ranges.is_some().then(|| FarRanges::new(Arc::clone(&client), Arc::clone(&metadata)));
        let region = self.session.region().clone();
        let answer_timeout = self.timeouts.answer;
        let access =
            Arc::new(ContentAccessChecker { client, metadata, meta, snapshots, region, objects, answer_timeout });

        let Self { client, metadata, tasks, .. } = self.clone();
        let downloads =
            Arc::new(RunningDownloads::new(self.coordinator(&access, ranges), space, client, metadata, tasks));

        let Self { client, metadata, store, regions, objects, timeouts, .. } = self.clone();
        let reader = BlobReader { store, metadata: Arc::clone(&metadata), objects: Arc::clone(&objects) };
        let metrics = self.metrics.cache.clone();
        Blobs { reader, far_ranges, downloads, access, metadata, client, regions, objects, timeouts, metrics }
    }

    fn coordinator(&self, access: &Arc<ContentAccessChecker>, ranges: Option<ParallelRanges>) -> Coordinator {
        let Self { session, metadata, snapshots, .. } = self.clone();
        let acquirer = LeaseAcquirer { session, metadata, snapshots, access: Arc::clone(access) };

        let draining = CancellationToken::new();
        let Self { dialer, session, snapshots, .. } = self.clone();
        let metrics = self.metrics.cache.clone();
        let follower =
            Follower { dialer, session, snapshots, access: Arc::clone(access), metrics, draining: draining.clone() };

        let Self { client, regions, metadata, store, recorder, session, objects, timeouts, .. } = self.clone();
        let access = Arc::clone(access);
        let metrics = self.metrics.cache.clone();
        let leader = Leader {
            client,
            ranges,
            regions,
            metadata,
            store,
            disk: self.disk.clone(),
            recorder,
            access,
            session,
            objects,
            timeouts,
            metrics,
            draining,
        };
        Coordinator::new(acquirer, leader, follower)
    }
}
