//! Counters that are exported from the start. `rate()` misses the first increment of a series that does not start at zero.

use opentelemetry::KeyValue;
use opentelemetry::metrics::{Counter, Meter, UpDownCounter};

/// The reasons whose series start at zero.
pub(super) const COMMON_FAULTS: &[&str] = &["connection", "timeout", "rate_limited", "server_error"];

/// A counter without labels.
pub(super) fn counter(meter: &Meter, name: &'static str, help: &'static str) -> Counter<u64> {
    let counter = meter.u64_counter(name).with_description(help).build();
    counter.add(0, &[]);
    counter
}

/// A counter with one label. Series with other values than `initial` begin with their first increment.
pub(super) fn counter_by(
    meter: &Meter,
    name: &'static str,
    help: &'static str,
    label: &'static str,
    initial: &[&'static str],
) -> Counter<u64> {
    let counter = meter.u64_counter(name).with_description(help).build();
    for value in initial {
        counter.add(0, &[KeyValue::new(label, *value)]);
    }
    counter
}

/// A gauge that counts what is running.
pub(super) fn up_down_counter(meter: &Meter, name: &'static str, help: &'static str) -> UpDownCounter<i64> {
    let counter = meter.i64_up_down_counter(name).with_description(help).build();
    counter.add(0, &[]);
    counter
}

/// Increments a gauge until dropped.
#[derive(Debug)]
pub struct GaugeGuard(UpDownCounter<i64>);

impl GaugeGuard {
    pub(super) fn by(gauge: &UpDownCounter<i64>) -> Self {
        gauge.add(1, &[]);
        Self(gauge.clone())
    }
}

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        self.0.add(-1, &[]);
    }
}
