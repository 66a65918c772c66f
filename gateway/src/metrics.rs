//! The metrics of the gateway, with their names, units and help texts.
//!
//! | file | what it holds |
//! |---|---|
//! | `upstreams.rs` | the metrics with the name of an upstream, and when their series are removed |
//! | `audit.rs` | the metrics of the audit log |
//!
//! OpenTelemetry instruments; the Prometheus exporter adds `_total` to counters.

mod audit;
mod upstreams;

use std::time::Duration;

use opentelemetry::KeyValue;
use opentelemetry::metrics::{BoundCounter, BoundHistogram, Counter, Gauge, Histogram, Meter, UpDownCounter};
use roadstead_proto::domain::label::Label;
use roadstead_proto::domain::namespace::Namespace;
use roadstead_proto::domain::object::StoreUsage;
use roadstead_proto::domain::registry::RegionId;

use self::audit::AuditMetrics;
use self::upstreams::UpstreamMetrics;
use crate::cache_status::CacheStatus;
use crate::load::{InFlightGuard, Load};

#[derive(Debug, Clone)]
pub struct Metrics {
    pub upstreams: UpstreamMetrics,
    pub audit: AuditMetrics,
    pulls: Counter<u64>,
    pull_bytes: Counter<u64>,
    first_byte: Histogram<f64>,
    broken_bodies: Counter<u64>,
    fills: Counter<u64>,
    fills_running: UpDownCounter<i64>,
    prefetches: Counter<u64>,
    prefetches_running: UpDownCounter<i64>,
    prefetches_used: Counter<u64>,
    prefetch_bytes: Counter<u64>,
    fill_resumes: Counter<u64>,
    followed: Counter<u64>,
    stale: Counter<u64>,
    refreshes: Counter<u64>,
    warm_ups: Counter<u64>,
    refused_mirror_requests: Counter<u64>,
    unrecorded: UpDownCounter<i64>,
    store_bytes: Gauge<u64>,
    store_objects: Gauge<u64>,
    store_limit: Gauge<u64>,
    evicted_until: Gauge<u64>,
    evicted_objects: Counter<u64>,
    evicted_bytes: Counter<u64>,
    cleanups: Counter<u64>,
    cleanup_entries: Counter<u64>,
    cleanup_bytes: Counter<u64>,
    region_copies: Counter<u64>,
    region_bytes: Counter<u64>,
    fleet_gateways: Gauge<u64>,
    fleet_present: Gauge<u64>,
    wrong_clocks: Gauge<u64>,
    load: Load,
    manifest_hits: HitMetrics,
    blob_hits: HitMetrics,
    hit_bytes: BoundCounter<u64>,
}

/// Bound instruments for cache hits with status 200. These are nearly all pulls, so their labels are looked up only
/// once.
#[derive(Debug, Clone)]
struct HitMetrics {
    pulls: BoundCounter<u64>,
    first_byte: BoundHistogram<f64>,
}

/// Increments a gauge until dropped.
#[derive(Debug)]
pub struct GaugeGuard(UpDownCounter<i64>);

impl GaugeGuard {
    fn by(gauge: &UpDownCounter<i64>) -> Self {
        gauge.add(1, &[]);
        Self(gauge.clone())
    }
}

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        self.0.add(-1, &[]);
    }
}

/// A running download of a blob. It is counted when it ends, with any outcome.
#[derive(Debug)]
pub struct FillRunning {
    metrics: Metrics,
    _running: InFlightGuard,
    outcome: &'static str,
}

impl FillRunning {
    /// Sets the outcome and ends the download.
    pub fn ended(mut self, outcome: &'static str) {
        self.outcome = outcome;
    }
}

impl Drop for FillRunning {
    fn drop(&mut self) {
        self.metrics.fills_running.add(-1, &[]);
        self.metrics.fills.add(1, &[KeyValue::new("outcome", self.outcome)]);
    }
}

const HIT: &str = CacheStatus::Hit.label();

fn first_byte_labels(operation: &'static str, cache: &'static str) -> [KeyValue; 2] {
    [KeyValue::new("operation", operation), KeyValue::new("cache", cache)]
}

fn pull_labels(operation: &'static str, status: u16, cache: &'static str) -> [KeyValue; 3] {
    let [operation, cache] = first_byte_labels(operation, cache);
    [operation, KeyValue::new("status", i64::from(status)), cache]
}

fn of_registry(registry: &Label, other: KeyValue) -> [KeyValue; 3] {
    [KeyValue::new("group", registry.group.clone()), KeyValue::new("registry", registry.name.clone()), other]
}

impl Metrics {
    pub fn new(meter: &Meter) -> Self {
        let counter = |name: &'static str, help: &'static str| meter.u64_counter(name).with_description(help).build();
        let gauge = |name: &'static str, help: &'static str| meter.u64_gauge(name).with_description(help).build();
        let pulls = counter("roadstead_pulls", "Pull requests answered, by operation, status and cache result");
        let pull_bytes = counter("roadstead_pull_bytes", "Body bytes sent to clients, by cache result");
        let first_byte = meter
            .f64_histogram("roadstead_pull_headers_seconds")
            .with_description("From the request to the response headers, by operation and cache result")
            .with_boundaries(vec![
                0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0, 30.0,
            ])
            .build();
        let hits = |operation| HitMetrics {
            pulls: pulls.bind(&pull_labels(operation, 200, HIT)),
            first_byte: first_byte.bind(&first_byte_labels(operation, HIT)),
        };
        Self {
            upstreams: UpstreamMetrics::default(),
            audit: AuditMetrics::new(meter),
            manifest_hits: hits("manifest"),
            blob_hits: hits("blob"),
            hit_bytes: pull_bytes.bind(&[KeyValue::new("cache", HIT)]),
            pulls,
            pull_bytes,
            first_byte,
            broken_bodies: counter("roadstead_pull_bodies_broken", "Response bodies that failed before their end"),
            fills: counter("roadstead_fills", "Finished downloads of blobs, by outcome"),
            followed: counter(
                "roadstead_fills_followed",
                "Downloads that followed another gateway, by event: the start and each outcome",
            ),
            fill_resumes: counter(
                "roadstead_fill_resumes",
                "Interrupted downloads of blobs that were resumed, by reason",
            ),
            fills_running: meter
                .i64_up_down_counter("roadstead_fills_running")
                .with_description("Running downloads of blobs")
                .build(),
            unrecorded: meter
                .i64_up_down_counter("roadstead_unrecorded")
                .with_description(
                    "Results that are not recorded in the metadata yet: running downloads and pending records",
                )
                .build(),
            store_bytes: gauge(
                "roadstead_store_bytes",
                "Bytes in the object store of the region: live, or retired and about to be deleted",
            ),
            store_objects: gauge("roadstead_store_objects", "Objects in the object store of the region, by state"),
            store_limit: gauge(
                "roadstead_store_limit_bytes",
                "What the object store may take. Above 95 % of it, no more layers are stored",
            ),
            evicted_until: gauge(
                "roadstead_evicted_until_timestamp_seconds",
                "No image that was used after this time was evicted; in seconds since 1970",
            ),
            evicted_objects: counter(
                "roadstead_evicted_objects",
                "Objects that this gateway evicted from the full store",
            ),
            evicted_bytes: counter("roadstead_evicted_bytes", "Size of the objects that this gateway evicted"),
            cleanups: counter("roadstead_cleanups", "Finished cleanups of groups by this gateway, by outcome"),
            cleanup_entries: counter("roadstead_cleanup_entries", "Cache entries removed by cleanups"),
            cleanup_bytes: counter("roadstead_cleanup_bytes", "Size of the cache entries removed by cleanups"),
            prefetches: counter("roadstead_prefetches", "Prefetches of blobs of served manifests, by outcome"),
            prefetches_running: meter
                .i64_up_down_counter("roadstead_prefetches_running")
                .with_description("Running downloads that no client has requested yet")
                .build(),
            prefetches_used: counter(
                "roadstead_prefetches_used",
                "Prefetched blobs that a client requested during or after the download",
            ),
            prefetch_bytes: counter(
                "roadstead_prefetch_bytes",
                "Bytes of blobs that were downloaded completely before a client requested them",
            ),
            stale: counter("roadstead_stale_answers", "Tags served past their validity, by reason"),
            refreshes: counter("roadstead_refreshes", "Tags revalidated before the end of their validity, by outcome"),
            warm_ups: counter("roadstead_scheduled_warm_ups", "Images of scheduled warm-ups, by registry and outcome"),
            refused_mirror_requests: counter(
                "roadstead_mirror_requests_refused",
                "Requests whose `ns` no upstream stands for, by registry and namespace (docker.io or other)",
            ),
            region_copies: counter(
                "roadstead_region_copies",
                "Requests for copies from other regions, by region and outcome",
            ),
            region_bytes: counter("roadstead_region_bytes", "Bytes received from other regions, by region"),
            fleet_gateways: gauge(
                "roadstead_fleet_gateways",
                "Gateways with an open session, from the last keep-alive response",
            ),
            fleet_present: gauge(
                "roadstead_fleet_present",
                "Whether the metadata answered the last keep-alive: 1 yes, 0 no",
            ),
            wrong_clocks: gauge(
                "roadstead_wrong_clocks",
                "Clocks that differ from those of the other nodes and gateways, or from those of the upstreams and the bucket",
            ),
            load: Load::default(),
        }
    }

    /// Counts an answered pull request.
    pub fn pulled(&self, operation: &'static str, status: u16, cache: &'static str, headers_after: Duration) {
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

    /// Counts a body that failed. The client's connection is aborted.
    pub fn body_broke(&self) {
        self.broken_bodies.add(1, &[]);
    }

    /// Counts a download or pending record until it is recorded in the metadata. A killed process would lose it.
    pub fn unrecorded(&self) -> GaugeGuard {
        GaugeGuard::by(&self.unrecorded)
    }

    /// The space in use in the object store, and the limit if there is one.
    pub fn store_usage(&self, usage: StoreUsage, limit: Option<u64>) {
        for (state, objects, bytes) in
            [("live", usage.live_objects, usage.live_bytes), ("retired", usage.retired_objects, usage.retired_bytes)]
        {
            self.store_objects.record(objects, &[KeyValue::new("state", state)]);
            self.store_bytes.record(bytes, &[KeyValue::new("state", state)]);
        }
        if let Some(limit) = limit {
            self.store_limit.record(limit, &[]);
        }
        if let Some(until) = usage.evicted_until {
            self.evicted_until.record(until.0 / 1000, &[]);
        }
    }

    /// Counts objects that were evicted.
    pub fn evicted(&self, objects: u64, bytes: u64) {
        self.evicted_objects.add(objects, &[]);
        self.evicted_bytes.add(bytes, &[]);
    }

    /// Counts a finished cleanup.
    pub fn cleaned(&self, outcome: &'static str, entries: u64, bytes: u64) {
        self.cleanups.add(1, &[KeyValue::new("outcome", outcome)]);
        self.cleanup_entries.add(entries, &[]);
        self.cleanup_bytes.add(bytes, &[]);
    }

    /// Counts a download of a blob until it ends.
    pub fn fill_began(&self) -> FillRunning {
        self.fills_running.add(1, &[]);
        FillRunning { metrics: self.clone(), _running: self.load.fill(), outcome: "abandoned" }
    }

    /// Counts an event of following another gateway's download: its begin, or its outcome.
    pub fn followed(&self, outcome: &'static str) {
        self.followed.add(1, &[KeyValue::new("outcome", outcome)]);
    }

    /// Counts a download that broke off and is resumed.
    pub fn fill_resumed(&self, reason: &'static str) {
        self.fill_resumes.add(1, &[KeyValue::new("reason", reason)]);
    }

    /// Counts a finished prefetch.
    pub fn prefetch_ended(&self, outcome: &'static str) {
        self.prefetches.add(1, &[KeyValue::new("outcome", outcome)]);
    }

    /// Counts a running prefetch.
    pub fn prefetching(&self) -> GaugeGuard {
        GaugeGuard::by(&self.prefetches_running)
    }

    /// Counts the bytes of a completed prefetch.
    pub fn prefetched(&self, bytes: u64) {
        self.prefetch_bytes.add(bytes, &[]);
    }

    /// Counts a prefetched blob that a client requested.
    pub fn prefetch_used(&self) {
        self.prefetches_used.add(1, &[]);
    }

    /// Counts a tag that was revalidated before a client requested it.
    pub fn refreshed(&self, outcome: &'static str) {
        self.refreshes.add(1, &[KeyValue::new("outcome", outcome)]);
    }

    /// Counts an image of a scheduled warm-up.
    pub fn warmed_up(&self, registry: &Label, outcome: &'static str) {
        self.warm_ups.add(1, &of_registry(registry, KeyValue::new("outcome", outcome)));
    }

    /// Counts a request whose `ns` no upstream serves. Clients choose the namespace, so only Docker Hub has a label of its own.
    pub fn mirror_request_refused(&self, registry: &Label, namespace: &Namespace) {
        let namespace = KeyValue::new("namespace", if namespace.is_docker_hub() { "docker.io" } else { "other" });
        self.refused_mirror_requests.add(1, &of_registry(registry, namespace));
    }

    /// Counts a request for a copy from another region.
    pub fn copied(&self, region: &RegionId, outcome: &'static str) {
        let region = KeyValue::new("region", region.as_str().to_owned());
        self.region_copies.add(1, &[region, KeyValue::new("outcome", outcome)]);
    }

    /// Counts bytes copied from another region.
    pub fn copied_bytes(&self, region: &RegionId, bytes: u64) {
        self.region_bytes.add(bytes, &[KeyValue::new("region", region.as_str().to_owned())]);
    }

    pub fn load(&self) -> &Load {
        &self.load
    }

    /// Sets the number of gateways in the last keep-alive response; `None` if there was no response.
    pub fn fleet(&self, gateways: Option<usize>) {
        if let Some(gateways) = gateways {
            self.fleet_gateways.record(gateways as u64, &[]);
        }
        self.fleet_present.record(gateways.is_some().into(), &[]);
    }

    /// Sets the number of clocks that differ from the others.
    pub fn wrong_clocks(&self, clocks: usize) {
        self.wrong_clocks.record(clocks as u64, &[]);
    }

    /// Counts a tag that was served past its validity.
    pub fn served_stale(&self, reason: &'static str) {
        self.stale.add(1, &[KeyValue::new("reason", reason)]);
    }
}
