//! The metrics of the space in the object store: its use, its owner, backups, evictions and cleanups.

use std::time::Duration;

use opentelemetry::KeyValue;
use opentelemetry::metrics::{Counter, Gauge, Meter};
use roadstead_proto::cache::object::StoreUsage;

use super::counters::{counter, counter_by};

#[derive(Debug, Clone)]
pub struct SpaceMetrics {
    store_bytes: Gauge<u64>,
    store_objects: Gauge<u64>,
    store_limit: Gauge<u64>,
    other_owner: Gauge<u64>,
    backup_age: Gauge<u64>,
    backup_interval: Gauge<u64>,
    evicted_until: Gauge<u64>,
    evicted_objects: Counter<u64>,
    evicted_bytes: Counter<u64>,
    cleanups: Counter<u64>,
    cleanup_entries: Counter<u64>,
    cleanup_bytes: Counter<u64>,
}

impl SpaceMetrics {
    pub fn new(meter: &Meter) -> Self {
        let counter = |name, help| counter(meter, name, help);
        let gauge = |name: &'static str, help: &'static str| meter.u64_gauge(name).with_description(help).build();
        Self {
            store_bytes: gauge(
                "roadstead_store_bytes",
                "Bytes in the object store of the region: live, or retired and about to be deleted",
            ),
            store_objects: gauge("roadstead_store_objects", "Objects in the object store of the region, by state"),
            store_limit: gauge(
                "roadstead_store_limit_bytes",
                "What the object store may take. Above 95 % of it, no more layers are stored",
            ),
            other_owner: gauge(
                "roadstead_store_other_owner",
                "1 if the object store belongs to another cluster or region, so that nothing is stored",
            ),
            backup_age: gauge(
                "roadstead_backup_age_seconds",
                "Age of the newest backup of the metadata in the object store; without one, the time since the start",
            ),
            backup_interval: gauge("roadstead_backup_interval_seconds", "The configured time between two backups"),
            evicted_until: gauge(
                "roadstead_evicted_until_timestamp_seconds",
                "No image that was used after this time was evicted; in seconds since 1970",
            ),
            evicted_objects: counter(
                "roadstead_evicted_objects",
                "Objects that this gateway evicted from the full store",
            ),
            evicted_bytes: counter("roadstead_evicted_bytes", "Size of the objects that this gateway evicted"),
            cleanups: counter_by(
                meter,
                "roadstead_cleanups",
                "Finished cleanups of groups by this gateway, by outcome",
                "outcome",
                &["done", "failed", "given_up"],
            ),
            cleanup_entries: counter("roadstead_cleanup_entries", "Cache entries removed by cleanups"),
            cleanup_bytes: counter("roadstead_cleanup_bytes", "Size of the cache entries removed by cleanups"),
        }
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
        self.evicted_until.record(usage.evicted_until.map_or(0, |until| until.0 / 1000), &[]);
    }

    pub fn has_other_owner(&self, has_other_owner: bool) {
        self.other_owner.record(has_other_owner.into(), &[]);
    }

    pub fn backup_age(&self, age: Duration, interval: Duration) {
        self.backup_age.record(age.as_secs(), &[]);
        self.backup_interval.record(interval.as_secs(), &[]);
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
}
