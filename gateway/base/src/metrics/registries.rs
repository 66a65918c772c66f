//! The metrics of each virtual registry, with the labels `group` and `registry`.

use std::sync::Arc;

use prometheus::core::Collector;
use roadstead_proto::configuration::label::Label;
use roadstead_proto::configuration::registry::RegistryId;
use roadstead_proto::image::namespace::Namespace;

use super::series::{Family, Instrument, NO_LABELS, SeriesByObject};

static PULLS: Family = Family {
    name: "roadstead_registry_pulls_total",
    help: "Pulls that a registry answered: downloads of the manifest of an image",
    instrument: Instrument::Counter,
    labels: &[],
    initial: &[NO_LABELS],
};
static HITS: Family = Family {
    name: "roadstead_registry_hits_total",
    help: "Pulls that a registry answered without an upstream",
    instrument: Instrument::Counter,
    labels: &[],
    initial: &[NO_LABELS],
};
static BYTES: Family = Family {
    name: "roadstead_registry_served_bytes_total",
    help: "Bytes of manifests and blobs that a registry served",
    instrument: Instrument::Counter,
    labels: &[],
    initial: &[NO_LABELS],
};
static WARM_UPS: Family = Family {
    name: "roadstead_scheduled_warm_ups_total",
    help: "Images of scheduled warm-ups, by outcome",
    instrument: Instrument::Counter,
    labels: &["outcome"],
    initial: &[["stored", ""], ["failed", ""]],
};
// Its label is not `namespace`, which Prometheus replaces with the namespace of Kubernetes.
static REFUSED_MIRROR_REQUESTS: Family = Family {
    name: "roadstead_mirror_requests_refused_total",
    help: "Requests whose `ns` no upstream stands for: docker.io or other",
    instrument: Instrument::Counter,
    labels: &["ns"],
    initial: &[["docker.io", ""], ["other", ""]],
};
static FAMILIES: &[&Family] = &[&PULLS, &HITS, &BYTES, &WARM_UPS, &REFUSED_MIRROR_REQUESTS];

/// Clones share the values.
#[derive(Debug, Clone)]
pub struct RegistryMetrics(SeriesByObject);

impl Default for RegistryMetrics {
    fn default() -> Self {
        Self(SeriesByObject::new("registry", FAMILIES))
    }
}

impl RegistryMetrics {
    pub fn collector(&self) -> impl Collector + use<> {
        self.0.clone()
    }

    /// Sets the registries that have metrics, and removes the series of all others.
    pub fn set_registries<'a>(&self, registries: impl Iterator<Item = (RegistryId, &'a Arc<Label>)>) {
        self.0.set_objects(registries.map(|(id, label)| (id.0, label, None)));
    }

    /// Counts what a registry served. It takes a lock, so pulls do not call it.
    pub fn served(&self, registry: RegistryId, pulls: u64, hits: u64, bytes: u64) {
        for (counter, value) in [(&PULLS, pulls), (&HITS, hits), (&BYTES, bytes)] {
            self.0.add(registry.0, counter, NO_LABELS, value);
        }
    }

    /// Counts an image of a scheduled warm-up.
    pub fn warmed_up(&self, registry: RegistryId, outcome: &'static str) {
        self.0.add(registry.0, &WARM_UPS, [outcome, ""], 1);
    }

    /// Counts a request whose `ns` no upstream serves. Clients choose the namespace, so only Docker Hub has a label of its own.
    pub fn mirror_request_refused(&self, registry: RegistryId, namespace: &Namespace) {
        let namespace = if namespace.is_docker_hub() { "docker.io" } else { "other" };
        self.0.add(registry.0, &REFUSED_MIRROR_REQUESTS, [namespace, ""], 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::series::samples;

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
