//! The metrics of the responses to clients that pull images.

use std::time::Duration;

use opentelemetry::KeyValue;
use opentelemetry::metrics::{BoundCounter, BoundHistogram, Counter, Histogram, Meter};
use roadstead_base::headers::cache_status::CacheStatus;

#[derive(Debug, Clone)]
pub struct PullMetrics {
    pulls: Counter<u64>,
    pull_bytes: Counter<u64>,
    first_byte: Histogram<f64>,
    manifest_hits: HitMetrics,
    blob_hits: HitMetrics,
    hit_bytes: BoundCounter<u64>,
}

/// Metric instruments with pre-bound labels, for cache hits with status 200. Nearly all requests are such hits, so this
/// saves a label lookup on almost every request.
#[derive(Debug, Clone)]
struct HitMetrics {
    pulls: BoundCounter<u64>,
    first_byte: BoundHistogram<f64>,
}

const HIT: &str = CacheStatus::Hit.label();

fn first_byte_labels(operation: &'static str, cache: &'static str) -> [KeyValue; 2] {
    [KeyValue::new("operation", operation), KeyValue::new("cache", cache)]
}

fn pull_labels(operation: &'static str, status: u16, cache: &'static str) -> [KeyValue; 3] {
    let [operation, cache] = first_byte_labels(operation, cache);
    [operation, KeyValue::new("status", i64::from(status)), cache]
}

impl PullMetrics {
    pub fn new(meter: &Meter) -> Self {
        let counter = |name: &'static str, help: &'static str| meter.u64_counter(name).with_description(help).build();
        let pulls = counter(
            "roadstead_pulls",
            "Requests from clients, by operation, HTTP status and cache result. One image pull makes several \
         requests",
        );
        let pull_bytes = counter("roadstead_pull_bytes", "Bytes sent to clients in response bodies, by cache result");
        let first_byte = meter
            .f64_histogram("roadstead_pull_headers_seconds")
            .with_description(
                "Time from receiving a client's request to sending the response headers, by operation and cache result",
            )
            .with_boundaries(vec![
                0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0, 30.0,
            ])
            .build();

        let hits = |operation| HitMetrics {
            pulls: pulls.bind(&pull_labels(operation, 200, HIT)),
            first_byte: first_byte.bind(&first_byte_labels(operation, HIT)),
        };
        Self {
            manifest_hits: hits("manifest"),
            blob_hits: hits("blob"),
            hit_bytes: pull_bytes.bind(&[KeyValue::new("cache", HIT)]),
            pulls,
            pull_bytes,
            first_byte,
        }
    }

    /// Counts an answered request of a client, and records the time until its response headers.
    pub fn answered(&self, operation: &'static str, status: u16, cache: &'static str, headers_after: Duration) {
        let hits = match (operation, status, cache) {
            ("manifest", 200, HIT) => &self.manifest_hits,
            ("blob", 200, HIT) => &self.blob_hits,
            _ => {
                self.first_byte.record(headers_after.as_secs_f64(), &first_byte_labels(operation, cache));
                self.pulls.add(1, &pull_labels(operation, status, cache));
                return;
            }
        };
        hits.first_byte.record(headers_after.as_secs_f64());
        hits.pulls.add(1);
    }

    /// Counts body bytes sent to a client.
    pub fn sent(&self, bytes: u64, cache: &'static str) {
        match cache {
            HIT => self.hit_bytes.add(bytes),
            cache => self.pull_bytes.add(bytes, &[KeyValue::new("cache", cache)]),
        }
    }
}
