//! The status reports that gateways exchange through the raft leader with each keep-alive. A report contains the
//! gateway's load and what it knows about upstreams: rate limits, successful sign-ins, current failures, and
//! deleted images. It also names the tokens whose outdated secrets clients have presented.
//!
//! No pull waits for these reports. Without them, each gateway relies on its own observations.
//!
//! The leader keeps the reports only in memory, so a change of leader loses one second of reports. Times in a report
//! are relative to when it was sent. A gateway can therefore restore the exact times when its own report comes back.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use roadstead_access::authentication::outdated_secrets::OutdatedSecrets;
use roadstead_base::metrics::Running;
use roadstead_metadata::configuration_watch::Snapshots;
use roadstead_proto::clock::Clock;
use roadstead_proto::metadata::fleet::{Fleet, Report};
use roadstead_proto::time::Monotonic;
use roadstead_records::statistics::Statistics;
use roadstead_rpc::Identity;
use roadstead_storage::disk_tier::DiskTier;
use roadstead_upstream::UpstreamClient;
use roadstead_upstream::health::cluster_failures::ClusterFailures;
use tokio_util::sync::CancellationToken;

use crate::metadata_cache::MetadataCache;
use crate::metrics::CacheMetrics;
use crate::stored_objects::StoredObjects;

/// Builds this gateway's status report for each keep-alive, and applies the other gateways' reports from the response.
pub struct FleetReporter {
    /// The client for upstreams. What it knows of their rate limits is exchanged with the other gateways.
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
