//! The metrics of the audit log, of failed or slow requests, and of each virtual registry.

use std::sync::Arc;

use roadstead_base::metrics::object_series::Instrument::Counter;
use roadstead_base::metrics::object_series::{Family, NO_LABELS, SeriesByObject};
use roadstead_proto::configuration::label::Label;
use roadstead_proto::configuration::registry::RegistryId;
use roadstead_proto::image::namespace::Namespace;
use roadstead_proto::records::story::Cause;

roadstead_base::metrics_table!(RecordMetrics {
    audit_dropped: CounterBy(
        "roadstead_audit_dropped",
        "Records that were dropped from the audit log or the statistics. `reason` is `queue` (the in-memory \
         queue was full), `disk` (a local write failed), `spool_full` (too many records were waiting for \
         upload) or `statistics` (too many statistics were waiting to be saved)",
        "reason",
        &["queue", "disk", "spool_full", "statistics"],
    ),
    audit_segments: CounterBy(
        "roadstead_audit_segments",
        "Attempts to upload an audit log file to the object store. The outcome is `shipped` (success) or \
         `failed`",
        "outcome",
        &["shipped", "failed"],
    ),
    audit_unverified: Counter(
        "roadstead_audit_unverified",
        "Audit log files that failed their integrity check when Roadstead read them. Such files may have been \
         modified or forged"
    ),
    failed_pulls: CounterBy(
        "roadstead_failed_pulls",
        "Pulls that failed, by cause. `roadstead why` explains individual pulls",
        "cause",
        &server_causes().map(Cause::name).collect::<Vec<_>>()
    ),
    recent_pulls: Gauge(
        "roadstead_recent_pulls",
        "Pulls in the last 5 minutes. `outcome` is `served`, or the cause of a failure. Failures that are no sign of \
         an outage are left out, such as the retries of one image",
    ),
});

/// The causes that a gateway can see. The others are only recognised in a client's error message.
pub(crate) fn server_causes() -> impl Iterator<Item = Cause> {
    Cause::NAMES.into_iter().map(|(cause, _)| cause).filter(|cause| *cause <= Cause::Slow)
}

// The following metrics are per registry, and have the labels `group` and `registry`.
static PULLS: Family = Family::new(
    Counter,
    "roadstead_registry_pulls_total",
    "Pulls for which a virtual registry has served a manifest, even if they fail later. If a pull's requests reach several gateways, each of them \
         may count the pull",
)
.starting_at_zero();
static HITS: Family = Family::new(
    Counter,
    "roadstead_registry_hits_total",
    "Pulls that a virtual registry has served from the cache, including those whose tag was revalidated or stale",
)
.starting_at_zero();
static BYTES: Family = Family::new(
    Counter,
    "roadstead_registry_served_bytes_total",
    "Bytes of manifests and blobs that a virtual registry has served",
)
.starting_at_zero();
static WARM_UPS: Family = Family::new(
    Counter,
    "roadstead_scheduled_warm_ups_total",
    "Images that scheduled warm-ups have tried to cache. The outcome is `stored` or `failed`",
)
.by(&["outcome"], &[["stored", ""], ["failed", ""]]);
// The label is called `ns` and not `namespace`, because Prometheus overwrites `namespace` with the Kubernetes
// namespace.
static REFUSED_MIRROR_REQUESTS: Family = Family::new(
    Counter,
    "roadstead_mirror_requests_refused_total",
    "Requests that were refused because the client used Roadstead as a mirror for a host that none of the \
         virtual registry's upstreams serves. The `ns` label is `docker.io` if that host was Docker Hub, and \
         `other` for any other host",
)
.by(&["ns"], &[["docker.io", ""], ["other", ""]]);
static FAMILIES: &[&Family] = &[&PULLS, &HITS, &BYTES, &WARM_UPS, &REFUSED_MIRROR_REQUESTS];

/// The metrics that are kept for each virtual registry. Clones share the values.
#[derive(Debug, Clone)]
pub struct RegistryMetrics(SeriesByObject);

impl Default for RegistryMetrics {
    fn default() -> Self {
        Self(SeriesByObject::new("registry", FAMILIES))
    }
}

impl RegistryMetrics {
    pub fn collector(&self) -> SeriesByObject {
        self.0.clone()
    }

    /// Sets the registries that have metrics, and removes the series of all others.
    pub fn set_registries<'a>(&self, registries: impl Iterator<Item = (RegistryId, &'a Arc<Label>)>) {
        self.0.set_objects(registries.map(|(id, label)| (id.0, label, None)));
    }

    /// Adds to a registry's counters of served content. This takes a lock, so it is called from a background task and
    /// not while a pull is answered.
    pub fn served(&self, registry: RegistryId, pulls: u64, hits: u64, bytes: u64) {
        for (counter, value) in [(&PULLS, pulls), (&HITS, hits), (&BYTES, bytes)] {
            self.0.add(registry.0, counter, NO_LABELS, value);
        }
    }

    /// Counts an image that was downloaded ahead on a schedule. `outcome` is `stored` or `failed`.
    pub fn warmed_up(&self, registry: RegistryId, outcome: &'static str) {
        self.0.add(registry.0, &WARM_UPS, [outcome, ""], 1);
    }

    /// Counts a mirror request that was refused because no upstream serves the registry in its `ns` parameter. Clients
    /// can send any value, so all except Docker Hub share the label `other`.
    pub fn mirror_request_refused(&self, registry: RegistryId, namespace: &Namespace) {
        let namespace = if namespace.is_docker_hub() { "docker.io" } else { "other" };
        self.0.add(registry.0, &REFUSED_MIRROR_REQUESTS, [namespace, ""], 1);
    }
}

#[cfg(test)]
mod tests {
    use roadstead_base::telemetry::Telemetry;

    use super::*;

    fn samples(collector: SeriesByObject, prefix: &str) -> Vec<String> {
        let telemetry = Telemetry::new().unwrap();
        telemetry.register(collector).unwrap();
        let text = String::from_utf8(telemetry.render().unwrap()).unwrap();
        text.lines().filter(|line| line.starts_with(prefix)).map(str::to_owned).collect()
    }

    #[test]
    fn a_registry_has_series_from_its_first_use_to_its_deletion() {
        let metrics = RegistryMetrics::default();
        let label = Arc::new(Label { group: "team".into(), name: "ci".into(), needs_group: false });
        let exported = || samples(metrics.collector(), "roadstead_");
        metrics.set_registries([(RegistryId(1), &label)].into_iter());
        metrics.served(RegistryId(2), 1, 1, 1);
        assert!(exported().is_empty());

        metrics.served(RegistryId(1), 3, 2, 700);
        metrics.warmed_up(RegistryId(1), "stored");
        assert_eq!(
            exported(),
            [
                r#"roadstead_mirror_requests_refused_total{group="team",registry="ci",ns="docker.io"} 0"#,
                r#"roadstead_mirror_requests_refused_total{group="team",registry="ci",ns="other"} 0"#,
                r#"roadstead_registry_hits_total{group="team",registry="ci"} 2"#,
                r#"roadstead_registry_pulls_total{group="team",registry="ci"} 3"#,
                r#"roadstead_registry_served_bytes_total{group="team",registry="ci"} 700"#,
                r#"roadstead_scheduled_warm_ups_total{group="team",registry="ci",outcome="failed"} 0"#,
                r#"roadstead_scheduled_warm_ups_total{group="team",registry="ci",outcome="stored"} 1"#,
            ]
        );

        metrics.set_registries(std::iter::empty());
        assert!(exported().is_empty());
    }
}
