//! The metrics of each upstream, with the labels `group` and `upstream`.

use std::sync::Arc;
use std::time::Duration;

use roadstead_base::metrics::object_series::Instrument::{Counter, Gauge, Histogram};
use roadstead_base::metrics::object_series::{Family, NO_LABELS, SeriesByObject};
use roadstead_proto::configuration::label::Label;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::configuration::upstream::SourceId;

static REQUESTS: Family = Family::new(
    Counter,
    "roadstead_upstream_requests_total",
    "Requests sent to an upstream, by kind of request and outcome",
)
.by(&["kind", "outcome"], &[]);
static BYTES: Family =
    Family::new(Counter, "roadstead_upstream_bytes_total", "Bytes received from an upstream in response bodies")
        .starting_at_zero();
static HEADERS: Family = Family::new(
    Histogram(&[0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0]),
    "roadstead_upstream_headers_seconds",
    "Time from sending a request to an upstream until the response headers arrive or the request times out",
);
static DOWNLOADS: Family = Family::new(
    Histogram(&[0.1, 0.3, 1.0, 3.0, 10.0, 30.0, 100.0, 300.0, 1000.0]),
    "roadstead_upstream_download_seconds",
    "Time taken to download a blob from an upstream, from the response headers to the last byte. Incomplete \
         downloads are not counted",
);
static NOT_SENT: Family = Family::new(
    Counter,
    "roadstead_upstream_left_alone_total",
    "Requests that Roadstead did not send to an upstream because it had asked for a pause, by reason",
)
.by(&["circuit", "reason"], &[]);
static RATE_LIMIT: Family = Family::new(
    Gauge,
    "roadstead_upstream_rate_limit",
    "Number of requests that an upstream allows in each rate limit window, as last reported by the upstream",
);
static RATE_REMAINING: Family = Family::new(
    Gauge,
    "roadstead_upstream_rate_remaining",
    "Number of requests left in the current rate limit window, as last reported by the upstream",
);
static FAILING: Family = Family::new(
    Gauge,
    "roadstead_upstream_breaker",
    "2 while an upstream or some of its repositories are failing, otherwise 0. The label `circuit` tells manifests \
         from blobs",
)
.by(&["circuit"], &[["manifests", ""], ["blobs", ""]]);
static CREDENTIALS_REFUSED: Family = Family::new(
    Gauge,
    "roadstead_upstream_credentials_refused",
    "1 if an upstream has rejected its stored credentials, otherwise 0. The value returns to 0 when the \
         upstream accepts credentials again",
)
.starting_at_zero();
static RENEWAL_FAILS: Family = Family::new(
    Gauge,
    "roadstead_upstream_renewal_failing",
    "1 if the latest attempt to renew an upstream's password from a cloud provider or a file failed, \
         otherwise 0",
)
.starting_at_zero();
static FAMILIES: &[&Family] = &[
    &REQUESTS,
    &BYTES,
    &HEADERS,
    &DOWNLOADS,
    &NOT_SENT,
    &RATE_LIMIT,
    &RATE_REMAINING,
    &FAILING,
    &CREDENTIALS_REFUSED,
    &RENEWAL_FAILS,
];

/// The metrics of all upstreams. Clones update the same values.
#[derive(Debug, Clone)]
pub struct UpstreamMetrics(SeriesByObject);

impl Default for UpstreamMetrics {
    fn default() -> Self {
        Self(SeriesByObject::new("upstream", FAMILIES))
    }
}

impl UpstreamMetrics {
    pub fn collector(&self) -> SeriesByObject {
        self.0.clone()
    }

    /// Sets the upstreams that have metrics, and removes the series of all others.
    pub fn set_upstreams<'a>(&self, upstreams: impl Iterator<Item = (UpstreamId, &'a Arc<Label>, &'a SourceId)>) {
        self.0.set_objects(upstreams.map(|(id, label, source)| (id.0, label, Some(source))));
    }

    /// Counts a finished request.
    pub fn request(&self, upstream: UpstreamId, kind: &'static str, outcome: &'static str) {
        self.0.add(upstream.0, &REQUESTS, [kind, outcome], 1);
    }

    /// Records how long a request waited for its response headers.
    pub fn waited_for_headers(&self, upstream: UpstreamId, duration: Duration) {
        self.0.observe(upstream.0, &HEADERS, duration);
    }

    /// Records how long the body of a whole blob took.
    pub fn downloaded(&self, upstream: UpstreamId, duration: Duration) {
        self.0.observe(upstream.0, &DOWNLOADS, duration);
    }

    /// Counts received body bytes.
    pub fn received(&self, upstream: UpstreamId, bytes: u64) {
        self.0.add(upstream.0, &BYTES, NO_LABELS, bytes);
    }

    /// Counts a request that was not sent because the upstream has asked for a pause.
    pub fn request_not_sent(&self, upstream: UpstreamId, circuit: &'static str, reason: &'static str) {
        self.0.add(upstream.0, &NOT_SENT, [circuit, reason], 1);
    }

    /// Sets the gauges for an upstream's rate limit and for the requests that are left of it.
    pub fn rate_budget(&self, upstream: UpstreamId, limit: Option<u64>, remaining: u64) {
        if let Some(limit) = limit {
            self.0.set(upstream.0, &RATE_LIMIT, NO_LABELS, limit);
        }
        self.0.set(upstream.0, &RATE_REMAINING, NO_LABELS, remaining);
    }

    /// Sets whether any part of an upstream is failing.
    pub fn failing(&self, upstream: UpstreamId, circuit: &'static str, is_failing: bool) {
        self.0.set(upstream.0, &FAILING, [circuit, ""], if is_failing { 2 } else { 0 });
    }

    pub fn renewal_fails(&self, upstream: UpstreamId, fails: bool) {
        self.0.set(upstream.0, &RENEWAL_FAILS, NO_LABELS, fails.into());
    }

    /// Sets whether an upstream refuses its stored credentials.
    pub fn credentials_refused(&self, upstream: UpstreamId, refused: bool) {
        self.0.set(upstream.0, &CREDENTIALS_REFUSED, NO_LABELS, refused.into());
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use roadstead_proto::configuration::upstream::{CredentialId, RegistryBaseUrl};

    use roadstead_base::telemetry::Telemetry;

    use super::*;

    fn samples(collector: SeriesByObject, prefix: &str) -> Vec<String> {
        let telemetry = Telemetry::new().unwrap();
        telemetry.register(collector).unwrap();
        let text = String::from_utf8(telemetry.render().unwrap()).unwrap();
        text.lines().filter(|line| line.starts_with(prefix)).map(str::to_owned).collect()
    }

    /// Sets upstreams of one group, which are named by `prefix` and their ID.
    fn set(metrics: &UpstreamMetrics, ids: Range<u64>, prefix: &str, address: &str) {
        let source =
            SourceId { base: RegistryBaseUrl::from_stored(address.to_owned()), credential: CredentialId([0; 16]) };
        let label = |id| Arc::new(Label { group: "team".into(), name: format!("{prefix}{id}"), needs_group: false });
        let labels: Vec<_> = ids.map(|id| (UpstreamId(id), label(id))).collect();
        metrics.set_upstreams(labels.iter().map(|(id, label)| (*id, label, &source)));
    }

    #[test]
    fn ten_thousand_upstreams_have_their_own_series_until_they_are_deleted() {
        let metrics = UpstreamMetrics::default();
        let request_all = || {
            for outcome in ["here", "not_found", "timeout"] {
                for id in 0..10_000 {
                    metrics.request(UpstreamId(id), "manifest_get", outcome);
                }
            }
        };
        set(&metrics, 0..10_000, "hub", "https://a.example");
        request_all();
        let lines = samples(metrics.collector(), REQUESTS.name);
        assert_eq!(lines.len(), 30_000);
        assert!(lines.iter().all(|line| line.contains("upstream=\"hub") && line.ends_with("} 1")));

        set(&metrics, 0..1, "hub", "https://a.example");
        request_all();
        assert_eq!(samples(metrics.collector(), REQUESTS.name).len(), 3);
    }

    #[test]
    fn counts_follow_a_new_name_and_gauges_end_with_a_new_address() {
        let metrics = UpstreamMetrics::default();
        set(&metrics, 1..2, "old", "https://a.example");
        metrics.received(UpstreamId(1), 7);
        metrics.rate_budget(UpstreamId(1), None, 5);
        set(&metrics, 1..2, "new", "https://a.example");
        assert_eq!(samples(metrics.collector(), RATE_REMAINING.name).len(), 1);
        set(&metrics, 1..2, "new", "https://b.example");
        assert!(samples(metrics.collector(), RATE_REMAINING.name).is_empty());
        assert_eq!(
            samples(metrics.collector(), BYTES.name),
            [r#"roadstead_upstream_bytes_total{group="team",upstream="new1"} 7"#]
        );
    }

    #[test]
    fn a_duration_is_in_every_bucket_that_is_not_below_it() {
        let metrics = UpstreamMetrics::default();
        set(&metrics, 1..2, "hub", "https://a.example");
        for millis in [1000, 1500, 2_000_000] {
            metrics.downloaded(UpstreamId(1), Duration::from_millis(millis));
        }
        let lines = samples(metrics.collector(), DOWNLOADS.name);
        let values: Vec<_> = lines.iter().map(|line| line.rsplit(' ').next().unwrap()).collect();
        // Nine buckets, `+Inf`, the sum and the count.
        assert_eq!(values, ["0", "0", "1", "2", "2", "2", "2", "2", "2", "3", "2002.5", "3"]);
    }
}
