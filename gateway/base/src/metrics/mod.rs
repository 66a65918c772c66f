//! The metrics of a gateway, with their names, units and help texts. A component gets the one group that it writes.
//!
//! They are OpenTelemetry instruments; the Prometheus exporter adds `_total` to counters. Names are stable, and a test compares them
//! with `docs/reference/metrics.md`.

mod audit;
mod cluster;
mod counters;
mod downloads;
pub mod load;
mod prefetches;
mod pulls;
mod regions;
mod registries;
mod series;
mod space;
mod stories;
mod tags;
mod upstreams;

pub use self::audit::AuditMetrics;
pub use self::cluster::ClusterMetrics;
pub use self::counters::GaugeGuard;
pub use self::downloads::DownloadMetrics;
pub use self::prefetches::PrefetchMetrics;
pub use self::pulls::PullMetrics;
pub use self::regions::RegionMetrics;
pub use self::registries::RegistryMetrics;
pub use self::space::SpaceMetrics;
pub use self::stories::StoryMetrics;
pub use self::tags::TagMetrics;
pub use self::upstreams::UpstreamMetrics;
