//! The metrics of copies from other regions.

use opentelemetry::KeyValue;
use opentelemetry::metrics::{Counter, Meter};
use roadstead_proto::configuration::registry::RegionId;

#[derive(Debug, Clone)]
pub struct RegionMetrics {
    region_copies: Counter<u64>,
    region_bytes: Counter<u64>,
}

impl RegionMetrics {
    pub fn new(meter: &Meter) -> Self {
        Self {
            region_copies: meter
                .u64_counter("roadstead_region_copies")
                .with_description("Requests for copies from other regions, by region and outcome")
                .build(),
            region_bytes: meter
                .u64_counter("roadstead_region_bytes")
                .with_description("Bytes received from other regions, by region")
                .build(),
        }
    }

    /// Starts the series of another region at zero.
    pub fn add_region(&self, region: &RegionId) {
        self.copied_bytes(region, 0);
        let region = KeyValue::new("region", region.as_str().to_owned());
        for outcome in ["opened", "lost", "away"] {
            self.region_copies.add(0, &[region.clone(), KeyValue::new("outcome", outcome)]);
        }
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
}
