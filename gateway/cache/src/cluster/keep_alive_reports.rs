//! Reports that gateways exchange with each keep-alive, through the raft leader: their load, the circuit breaker
//! state of upstreams, the sign-ins that worked, what fails, and images that upstreams have deleted.
//!
//! No pull waits for these reports. Without them, each gateway relies on its own observations.
//!
//! The leader keeps them in memory only, so a change of leader loses one second of them. They contain ages and durations instead of
//! timestamps, counted from when the request was sent, so that a gateway's own report returns unchanged.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use roadstead_base::metrics::ClusterMetrics;
use roadstead_base::metrics::load::Load;
use roadstead_proto::cache::lease::GatewayId;
use roadstead_proto::clock::Clock;
use roadstead_proto::metadata::fleet::{Fleet, Report};
use roadstead_proto::time::Monotonic;
use roadstead_rpc::Identity;
use roadstead_storage::disk_tier::DiskTier;
use roadstead_upstream::UpstreamClient;
use roadstead_upstream::health::cluster_failures::ClusterFailures;
use tokio_util::sync::CancellationToken;

use crate::metadata_cache::MetadataCache;
use crate::stored_objects::StoredObjects;

/// Minimum extra wait of a gateway that learned from another one that an upstream requested a pause. It spans two
/// exchanges of the fleet, so that the gateway learns the result of the other's probe first.
const BREAKER_STAGGER: Duration = Duration::from_secs(2);
/// Range of a further wait that differs between gateways: a fleet of ten then probes at most three times a second.
const BREAKER_STAGGER_SPREAD: Duration = Duration::from_secs(3);

/// Creates this gateway's reports and applies the fleet's responses.
pub struct FleetReporter {
    /// The circuit breakers of upstreams.
    pub client: Arc<UpstreamClient>,
    pub metadata: Arc<MetadataCache>,
    /// The current load.
    pub metrics: ClusterMetrics,
    pub load: Load,
    pub clock: Arc<dyn Clock>,
    /// Cancelled when the gateway begins to drain.
    pub draining: CancellationToken,
    /// The stored objects that this gateway reads.
    pub objects: Arc<StoredObjects>,
    pub disk: Option<Arc<DiskTier>>,
    /// The certificates of this gateway for the cluster.
    pub identity: Option<Identity>,
    pub failures: Arc<ClusterFailures>,
}

impl FleetReporter {
    /// Returns the current report and its time.
    pub fn report(&self) -> (Report, Monotonic) {
        let at = self.clock.monotonic();
        let load = &self.load;
        let (released, read_objects) = self.objects.released();
        let (disk_bytes, disk_limit_bytes) = self.disk.as_ref().map(|disk| disk.usage()).unzip();
        let mut report = Report {
            disk_bytes: disk_bytes.unwrap_or_default(),
            disk_limit_bytes,
            draining: self.draining.is_cancelled(),
            downloads: load.downloads(),
            requests: load.requests(),
            circuits: self.client.source_statuses(),
            released,
            read_objects,
            certificate_expires_at: self.identity.as_ref().map(Identity::renew_before),
            deleted_content: self.metadata.failures.deleted_content(),
            time: self.clock.now(),
        };
        self.failures.add_to(&mut report);
        (report, at)
    }

    /// Applies the response to the report of `reported_at`.
    pub(crate) fn apply_response(&self, fleet: &Fleet, reported_at: Monotonic) {
        self.client.apply_source_statuses(&fleet.circuits, reported_at);
        self.failures.apply(fleet, reported_at);
        let reports = fleet.gateways.iter().filter_map(|member| member.report.as_ref());
        reports
            .flat_map(|report| &report.deleted_content)
            .for_each(|content| self.metadata.failures.image_deleted(content));
        self.metrics.fleet(Some(fleet.gateways.len()));
    }

    /// Records that a keep-alive got no response.
    pub(crate) fn record_no_response(&self) {
        self.metrics.fleet(None);
    }
}

/// How much longer this gateway waits than one from which an upstream requested a pause: [`BREAKER_STAGGER`] plus its
/// own share of [`BREAKER_STAGGER_SPREAD`].
pub fn stagger(gateway: &GatewayId) -> Duration {
    let mut hasher = DefaultHasher::new();
    gateway.hash(&mut hasher);
    let share = u32::try_from(hasher.finish() % 1000).unwrap_or_default();
    BREAKER_STAGGER + BREAKER_STAGGER_SPREAD * share / 1000
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_offsets_of_a_fleet_are_spread_evenly() {
        let shares: Vec<_> = (0..1000).map(|n| stagger(&GatewayId(format!("gateway-{n}")))).collect();
        let tenth = BREAKER_STAGGER_SPREAD / 10;
        for n in 0..10 {
            let from = BREAKER_STAGGER + tenth * n;
            let count = shares.iter().filter(|share| (from..from + tenth).contains(*share)).count();
            assert!((60..140).contains(&count), "{count} of 1000 in tenth {n}");
        }
        assert_eq!(
            stagger(&GatewayId("a".into())),
            stagger(&GatewayId("a".into())),
            "a gateway always has the same offset"
        );
    }
}
