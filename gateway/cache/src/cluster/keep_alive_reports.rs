//! The status reports that gateways exchange through the raft leader with each keep-alive. A report contains the
//! gateway's load and what it knows about upstreams: circuit breaker states, successful sign-ins, current failures, and
//! deleted images. It also names the tokens whose outdated secrets clients have presented.
//!
//! No pull waits for these reports. Without them, each gateway relies on its own observations.
//!
//! The leader keeps the reports only in memory, so a change of leader loses one second of reports. Times in a report
//! are relative to when it was sent. A gateway can therefore restore the exact times when its own report comes back.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use roadstead_access::authentication::outdated_secrets::OutdatedSecrets;
use roadstead_base::metrics::Running;
use roadstead_metadata::configuration_watch::Snapshots;
use roadstead_proto::cache::lease::GatewayId;
use roadstead_proto::clock::Clock;
use roadstead_proto::metadata::fleet::{Fleet, Report};
use roadstead_proto::time::Monotonic;
use roadstead_records::statistics::Statistics;
use roadstead_rpc::Identity;
use roadstead_storage::disk_tier::DiskTier;
use roadstead_upstream::UpstreamClient;
use roadstead_upstream::health::cluster_failures::ClusterFailures;
use tokio_util::sync::CancellationToken;

use crate::cluster::jitter::jitter;
use crate::metadata_cache::MetadataCache;
use crate::metrics::CacheMetrics;
use crate::stored_objects::StoredObjects;

/// If an upstream tells one gateway to back off, the other gateways back off too, for at least this much longer. The
/// first gateway thus retries alone. This time covers two keep-alives, which is enough for the result of that retry to
/// reach the others.
const BREAKER_STAGGER: Duration = Duration::from_secs(2);
/// After an upstream has asked for a pause, each gateway waits for a different extra time of up to this length, so that
/// they do not all retry at once. Ten gateways then send about three retries a second.
const BREAKER_STAGGER_SPREAD: Duration = Duration::from_secs(3);

/// Builds this gateway's status report for each keep-alive, and applies the other gateways' reports from the response.
pub struct FleetReporter {
    /// The client for upstreams. The states of its circuit breakers are exchanged with the other gateways.
    pub client: Arc<UpstreamClient>,
    pub metadata: Arc<MetadataCache>,
    /// The metrics from which this gateway's current load is reported.
    pub metrics: CacheMetrics,
    pub requests: Running,
    pub clock: Arc<dyn Clock>,
    /// Cancelled when the gateway begins to drain.
    pub draining: CancellationToken,
    /// Tracks which stored objects this gateway is reading. They are reported, so that no other gateway deletes them.
    pub objects: Arc<StoredObjects>,
    pub disk: Option<Arc<DiskTier>>,
    /// The TLS certificates with which this gateway authenticates within the cluster.
    pub identity: Option<Identity>,
    pub failures: Arc<ClusterFailures>,
    pub outdated_secrets: Arc<OutdatedSecrets>,
    pub snapshots: Arc<Snapshots>,
    pub statistics: Arc<Statistics>,
    /// The revision of the configuration in the last report.
    pub reported: AtomicU64,
}

impl FleetReporter {
    /// Returns the current report and its time.
    pub fn report(&self) -> (Report, Monotonic) {
        let at = self.clock.monotonic();
        let (released, read_objects) = self.objects.released();
        let (disk_bytes, disk_limit_bytes) = self.disk.as_ref().map(|disk| disk.usage()).unzip();
        let configuration = self.snapshots.current().revision;

        // After a recall, its author wants to know at once who has got the digest, and that nobody is missing.
        let reported = self.reported.swap(configuration.0, Ordering::Relaxed);
        if (1..self.snapshots.current().last_recall.0).contains(&reported) {
            self.statistics.report_until(self.clock.now());
        } else if reported != configuration.0 && self.statistics.unsent_since().is_some() {
            self.statistics.send_soon();
        }

        let mut report = Report {
            configuration: self.snapshots.applied_revision().max(configuration),
            unsent_since: self.statistics.unsent_since(),
            disk_bytes: disk_bytes.unwrap_or_default(),
            disk_limit_bytes,
            draining: self.draining.is_cancelled(),
            downloads: self.metrics.downloads_running.count(),
            requests: self.requests.count(),
            circuits: self.client.source_statuses(),
            released,
            read_objects,
            certificate_expires_at: self.identity.as_ref().map(Identity::renew_before),
            deleted_content: self.metadata.failures.deleted_content(),
            time: self.clock.now(),
            outdated_secrets: self.outdated_secrets.own_uses(),
        };
        self.failures.add_to(&mut report);
        (report, at)
    }

    /// Applies the status reports of all gateways from a keep-alive response. `reported_at` is when this gateway made
    /// the report that it sent with that keep-alive.
    pub(crate) fn apply_response(&self, fleet: &Fleet, reported_at: Monotonic) {
        self.client.apply_source_statuses(&fleet.circuits, reported_at);
        self.failures.apply(fleet, reported_at);
        self.outdated_secrets.apply(&fleet.outdated_secrets, reported_at);

        let reports = fleet.gateways.iter().filter_map(|member| member.report.as_ref());
        for content in reports.flat_map(|report| &report.deleted_content) {
            self.metadata.failures.image_deleted(content);
        }

        self.metrics.fleet_gateways.set(fleet.gateways.len() as u64);
        self.metrics.fleet_present.set(1);
    }

    /// Records that a keep-alive got no response.
    pub(crate) fn record_no_response(&self) {
        self.metrics.fleet_present.set(0);
    }
}

/// If an upstream asks one gateway to pause, the other gateways pause for longer. Returns that extra time for
/// `gateway`: [`BREAKER_STAGGER`] plus a part of [`BREAKER_STAGGER_SPREAD`] that is derived from its id.
pub fn stagger(gateway: &GatewayId) -> Duration {
    BREAKER_STAGGER + BREAKER_STAGGER_SPREAD * jitter(gateway) / 1000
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
