//! The metrics of each upstream, with the labels `group` and `upstream`.
//!
//! They are no OpenTelemetry instruments, which have a fixed number of series and cannot remove any. Values are kept by the ID of
//! the upstream, and get its name when they are exported. So a renamed upstream keeps its counts, and one that no registry uses
//! has no series and takes no memory.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};

use prometheus::core::{Collector, Desc};
use prometheus::proto::{Counter, Gauge, LabelPair, Metric, MetricFamily, MetricType};
use roadstead_proto::domain::label::Label;
use roadstead_proto::domain::registry::UpstreamId;
use roadstead_proto::domain::upstream::SourceId;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Family {
    Requests,
    Bytes,
    NotSent,
    RateLimit,
    RateRemaining,
    Breaker,
    CredentialsRefused,
}

impl Family {
    const ALL: [Self; 7] = [
        Self::Requests,
        Self::Bytes,
        Self::NotSent,
        Self::RateLimit,
        Self::RateRemaining,
        Self::Breaker,
        Self::CredentialsRefused,
    ];

    fn is_counter(self) -> bool {
        matches!(self, Self::Requests | Self::Bytes | Self::NotSent)
    }

    /// Its name, its help text, and its labels besides `group` and `upstream`.
    fn description(self) -> (&'static str, &'static str, &'static [&'static str]) {
        match self {
            Self::Requests => (
                "roadstead_upstream_requests_total",
                "Requests to upstreams, by kind and outcome",
                &["kind", "outcome"],
            ),
            Self::Bytes => ("roadstead_upstream_bytes_total", "Body bytes received from upstreams", &[]),
            Self::NotSent => (
                "roadstead_upstream_left_alone_total",
                "Requests that were not sent because the circuit breaker was open, by reason",
                &["circuit", "reason"],
            ),
            Self::RateLimit => (
                "roadstead_upstream_rate_limit",
                "Requests that an upstream allows per window, from its last response",
                &[],
            ),
            Self::RateRemaining => (
                "roadstead_upstream_rate_remaining",
                "Remaining requests in the window, from the last response of the upstream",
                &[],
            ),
            Self::Breaker => (
                "roadstead_upstream_breaker",
                "State of the circuit breaker of an upstream: 0 closed, 1 half-open, 2 open",
                &["circuit"],
            ),
            Self::CredentialsRefused => (
                "roadstead_upstream_credentials_refused",
                "Whether an upstream refuses its stored credentials: 1 until it accepts credentials again",
                &[],
            ),
        }
    }

    fn desc(self) -> Desc {
        let (name, help, labels) = self.description();
        let labels = ["group", "upstream"].iter().chain(labels).map(|label| (*label).to_owned()).collect();
        Desc::new(name.to_owned(), help.to_owned(), labels, HashMap::new()).expect("the names are valid constants")
    }

    #[allow(clippy::cast_precision_loss, reason = "Prometheus has no other type of value")]
    fn metric(self, upstream: &Label, values: LabelValues, value: u64) -> Metric {
        let (_, _, names) = self.description();
        let of_upstream = [("group", upstream.group.as_str()), ("upstream", upstream.name.as_str())];
        let pair = |(name, value): (&str, &str)| {
            let mut pair = LabelPair::default();
            pair.set_name(name.to_owned());
            pair.set_value(value.to_owned());
            pair
        };
        let mut metric =
            Metric::from_label(of_upstream.into_iter().chain(names.iter().copied().zip(values)).map(pair).collect());
        if self.is_counter() {
            let mut counter = Counter::default();
            counter.set_value(value as f64);
            metric.set_counter(counter);
        } else {
            let mut gauge = Gauge::default();
            gauge.set_value(value as f64);
            metric.set_gauge(gauge);
        }
        metric
    }
}

/// The values of a family's own labels. They are constants, which limits the series of an upstream.
type LabelValues = [&'static str; 2];
const NO_LABELS: LabelValues = [""; 2];

#[derive(Debug, Clone)]
struct UpstreamSeries {
    label: Arc<Label>,
    source: SourceId,
    values: HashMap<(Family, LabelValues), u64>,
}

/// See the module documentation. Clones share the values.
#[derive(Debug, Clone, Default)]
pub struct UpstreamMetrics(Arc<Mutex<HashMap<UpstreamId, UpstreamSeries>>>);

impl UpstreamMetrics {
    fn lock(&self) -> MutexGuard<'_, HashMap<UpstreamId, UpstreamSeries>> {
        // Each critical section leaves a consistent value, so a poisoned lock can be used.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the upstreams that have metrics, and removes the series of all others.
    pub fn set_upstreams<'a>(&self, upstreams: impl Iterator<Item = (UpstreamId, &'a Arc<Label>, &'a SourceId)>) {
        let mut all = self.lock();
        let mut before = std::mem::take(&mut *all);
        for (id, label, source) in upstreams {
            all.entry(id).or_insert_with(|| {
                let values = before.remove(&id).map(|mut series| {
                    // The gauges describe an address and an account.
                    series.values.retain(|(family, _), _| family.is_counter() || series.source == *source);
                    series.values
                });
                UpstreamSeries { label: Arc::clone(label), source: source.clone(), values: values.unwrap_or_default() }
            });
        }
    }

    /// Adds to a counter, or sets a gauge.
    fn record(&self, upstream: UpstreamId, family: Family, labels: LabelValues, value: u64) {
        if let Some(series) = self.lock().get_mut(&upstream) {
            let current = series.values.entry((family, labels)).or_default();
            *current = if family.is_counter() { current.saturating_add(value) } else { value };
        }
    }

    /// Counts a finished request.
    pub fn request(&self, upstream: UpstreamId, kind: &'static str, outcome: &'static str) {
        self.record(upstream, Family::Requests, [kind, outcome], 1);
    }

    /// Counts received body bytes.
    pub fn received(&self, upstream: UpstreamId, bytes: u64) {
        self.record(upstream, Family::Bytes, NO_LABELS, bytes);
    }

    /// Counts a request that was not sent because of an open circuit breaker.
    pub fn request_not_sent(&self, upstream: UpstreamId, circuit: &'static str, reason: &'static str) {
        self.record(upstream, Family::NotSent, [circuit, reason], 1);
    }

    /// Sets the rate budget that an upstream reported.
    pub fn rate_budget(&self, upstream: UpstreamId, limit: Option<u64>, remaining: u64) {
        if let Some(limit) = limit {
            self.record(upstream, Family::RateLimit, NO_LABELS, limit);
        }
        self.record(upstream, Family::RateRemaining, NO_LABELS, remaining);
    }

    /// Sets the state of a circuit breaker.
    pub fn breaker(&self, upstream: UpstreamId, circuit: &'static str, level: u64) {
        self.record(upstream, Family::Breaker, [circuit, ""], level);
    }

    /// Sets whether an upstream refuses its stored credentials.
    pub fn credentials_refused(&self, upstream: UpstreamId, refused: bool) {
        self.record(upstream, Family::CredentialsRefused, NO_LABELS, refused.into());
    }
}

impl Collector for UpstreamMetrics {
    fn desc(&self) -> Vec<&Desc> {
        static ALL: LazyLock<[Desc; 7]> = LazyLock::new(|| Family::ALL.map(Family::desc));
        ALL.iter().collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        // A copy, so that requests do not wait for the export.
        let upstreams: Vec<_> = self.lock().values().filter(|series| !series.values.is_empty()).cloned().collect();
        let mut families: HashMap<Family, Vec<Metric>> = HashMap::new();
        for UpstreamSeries { label, values, .. } in upstreams {
            for ((family, labels), value) in values {
                families.entry(family).or_default().push(family.metric(&label, labels, value));
            }
        }
        let export = |(family, metrics): (Family, Vec<Metric>)| {
            let (name, help, _) = family.description();
            let mut exported = MetricFamily::default();
            exported.set_name(name.to_owned());
            exported.set_help(help.to_owned());
            exported.set_field_type(if family.is_counter() { MetricType::COUNTER } else { MetricType::GAUGE });
            exported.set_metric(metrics);
            exported
        };
        families.into_iter().map(export).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use roadstead_proto::domain::upstream::{Base, CredentialId};

    use super::*;

    /// Sets upstreams of one group, which are named by `prefix` and their ID.
    fn set(metrics: &UpstreamMetrics, ids: Range<u64>, prefix: &str, address: &str) {
        let source = SourceId { base: Base::from_stored(address.to_owned()), credential: CredentialId([0; 16]) };
        let label = |id| Arc::new(Label { group: "team".into(), name: format!("{prefix}{id}"), needs_group: false });
        let labels: Vec<_> = ids.map(|id| (UpstreamId(id), label(id))).collect();
        metrics.set_upstreams(labels.iter().map(|(id, label)| (*id, label, &source)));
    }

    fn exported(metrics: &UpstreamMetrics) -> Vec<String> {
        let text = prometheus::TextEncoder::new().encode_to_string(&metrics.collect()).unwrap();
        text.lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect()
    }

    #[test]
    fn ten_thousand_upstreams_have_their_own_series_until_they_are_deleted() {
        let metrics = UpstreamMetrics::default();
        let request_all = || {
            for outcome in ["here", "not_found", "timeout"] {
                (0..10_000).for_each(|id| metrics.request(UpstreamId(id), "manifest_get", outcome));
            }
        };
        set(&metrics, 0..10_000, "hub", "https://a.example");
        request_all();
        let lines = exported(&metrics);
        assert_eq!(lines.len(), 30_000);
        assert!(lines.iter().all(|line| line.contains("upstream=\"hub") && line.ends_with("} 1")));

        set(&metrics, 0..1, "hub", "https://a.example");
        request_all();
        assert_eq!(exported(&metrics).len(), 3);
        assert_eq!(metrics.lock().len(), 1);
    }

    #[test]
    fn counts_follow_a_new_name_and_gauges_end_with_a_new_address() {
        let metrics = UpstreamMetrics::default();
        set(&metrics, 1..2, "old", "https://a.example");
        metrics.received(UpstreamId(1), 7);
        metrics.breaker(UpstreamId(1), "blobs", 2);
        set(&metrics, 1..2, "new", "https://a.example");
        assert_eq!(exported(&metrics).len(), 2);
        set(&metrics, 1..2, "new", "https://b.example");
        assert_eq!(exported(&metrics), [r#"roadstead_upstream_bytes_total{group="team",upstream="new1"} 7"#]);
    }
}
