//! The metrics of what a gateway learns about its cluster.

use opentelemetry::metrics::{Gauge, Meter};

#[derive(Debug, Clone)]
pub struct ClusterMetrics {
    fleet_gateways: Gauge<u64>,
    fleet_present: Gauge<u64>,
    wrong_clocks: Gauge<u64>,
}

impl ClusterMetrics {
    pub fn new(meter: &Meter) -> Self {
        let gauge = |name: &'static str, help: &'static str| meter.u64_gauge(name).with_description(help).build();
        Self {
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
        }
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
}
