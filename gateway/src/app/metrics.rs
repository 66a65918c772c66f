//! Creates all metrics of a gateway.

use opentelemetry::metrics::Meter;
use roadstead_base::metrics::load::Load;
use roadstead_base::metrics::{
    AuditMetrics, ClusterMetrics, DownloadMetrics, PrefetchMetrics, PullMetrics, RegionMetrics, RegistryMetrics,
    SpaceMetrics, StoryMetrics, TagMetrics, UpstreamMetrics,
};

#[derive(Clone)]
pub(super) struct Metrics {
    pub(super) audit: AuditMetrics,
    pub(super) cluster: ClusterMetrics,
    pub(super) downloads: DownloadMetrics,
    pub(super) prefetches: PrefetchMetrics,
    pub(super) pulls: PullMetrics,
    pub(super) regions: RegionMetrics,
    pub(super) registries: RegistryMetrics,
    pub(super) space: SpaceMetrics,
    pub(super) stories: StoryMetrics,
    pub(super) tags: TagMetrics,
    pub(super) upstreams: UpstreamMetrics,
    pub(super) load: Load,
}

impl Metrics {
    pub(super) fn new(meter: &Meter) -> Self {
        let load = Load::default();
        Self {
            audit: AuditMetrics::new(meter),
            cluster: ClusterMetrics::new(meter),
            downloads: DownloadMetrics::new(meter, load.clone()),
            prefetches: PrefetchMetrics::new(meter),
            pulls: PullMetrics::new(meter),
            regions: RegionMetrics::new(meter),
            registries: RegistryMetrics::default(),
            space: SpaceMetrics::new(meter),
            stories: StoryMetrics::new(meter),
            tags: TagMetrics::new(meter),
            upstreams: UpstreamMetrics::default(),
            load,
        }
    }
}
