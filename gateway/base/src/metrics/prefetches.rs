//! The metrics of prefetches.

use opentelemetry::KeyValue;
use opentelemetry::metrics::{Counter, Meter, UpDownCounter};

use super::counters::{GaugeGuard, counter, counter_by, up_down_counter};

#[derive(Debug, Clone)]
pub struct PrefetchMetrics {
    ended: Counter<u64>,
    running: UpDownCounter<i64>,
    used: Counter<u64>,
    bytes: Counter<u64>,
}

impl PrefetchMetrics {
    pub fn new(meter: &Meter) -> Self {
        Self {
            ended: counter_by(
                meter,
                "roadstead_prefetches",
                "Prefetches of blobs of served manifests, by outcome",
                "outcome",
                &["fetched", "promoted", "stored", "shared", "running", "failed"],
            ),
            running: up_down_counter(
                meter,
                "roadstead_prefetches_running",
                "Running downloads that no client has requested yet",
            ),
            used: counter(
                meter,
                "roadstead_prefetches_used",
                "Prefetched blobs that a client requested during or after the download",
            ),
            bytes: counter(
                meter,
                "roadstead_prefetch_bytes",
                "Bytes of blobs that were downloaded completely before a client requested them",
            ),
        }
    }

    /// Counts a finished prefetch.
    pub fn ended(&self, outcome: &'static str) {
        self.ended.add(1, &[KeyValue::new("outcome", outcome)]);
    }

    /// Counts a running prefetch.
    pub fn running(&self) -> GaugeGuard {
        GaugeGuard::by(&self.running)
    }

    /// Counts the bytes of a completed prefetch.
    pub fn fetched(&self, bytes: u64) {
        self.bytes.add(bytes, &[]);
    }

    /// Counts a prefetched blob that a client requested.
    pub fn used(&self) {
        self.used.add(1, &[]);
    }
}
