//! Counters and gauges. Counters are exported from the start, because `rate()` misses the first increment of a series that does not
//! start at zero.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use opentelemetry::metrics::{self as otel, Meter};
use opentelemetry::{KeyValue, Value};

/// A counter without labels.
#[derive(Debug, Clone)]
pub struct Counter(otel::Counter<u64>);

impl Counter {
    pub fn new(meter: &Meter, name: &'static str, help: &'static str) -> Self {
        let counter = Self(meter.u64_counter(name).with_description(help).build());
        counter.add(0);
        counter
    }

    pub fn add(&self, amount: u64) {
        self.0.add(amount, &[]);
    }
}

/// A counter with one series for each value of a label.
#[derive(Debug, Clone)]
pub struct CounterBy {
    counter: otel::Counter<u64>,
    label: &'static str,
}

impl CounterBy {
    /// Creates the counter. The series for the label values in `initial` are exported as zero from the start. Other
    /// series appear with their first increment.
    pub fn new(
        meter: &Meter,
        name: &'static str,
        help: &'static str,
        label: &'static str,
        initial: &[&'static str],
    ) -> Self {
        let counter = Self { counter: meter.u64_counter(name).with_description(help).build(), label };
        for value in initial {
            counter.add(*value, 0);
        }
        counter
    }

    pub fn add(&self, value: impl Into<Value>, amount: u64) {
        self.counter.add(amount, &[KeyValue::new(self.label, value)]);
    }

    /// Adds to a series that has a second label.
    pub fn add_with(&self, second: KeyValue, value: &'static str, amount: u64) {
        self.counter.add(amount, &[second, KeyValue::new(self.label, value)]);
    }
}

#[derive(Debug, Clone)]
pub struct Gauge(otel::Gauge<u64>);

impl Gauge {
    pub fn new(meter: &Meter, name: &'static str, help: &'static str) -> Self {
        Self(meter.u64_gauge(name).with_description(help).build())
    }

    pub fn set(&self, value: u64) {
        self.0.record(value, &[]);
    }

    /// Sets the series that has this label.
    pub fn set_with(&self, label: KeyValue, value: u64) {
        self.0.record(value, &[label]);
    }
}

/// A gauge for the number of running operations. Unlike an OpenTelemetry instrument, its value can be read back. A
/// value from `Running::default()` counts but is not exported.
#[derive(Debug, Clone, Default)]
pub struct Running(Arc<AtomicU64>);

/// Counts one operation as running until it is dropped.
#[derive(Debug)]
pub struct RunningGuard(Running);

impl Running {
    pub fn new(meter: &Meter, name: &'static str, help: &'static str) -> Self {
        let running = Self::default();
        let observed = running.clone();
        let gauge = meter.u64_observable_gauge(name).with_description(help);
        gauge.with_callback(move |gauge| gauge.observe(observed.count(), &[])).build();
        running
    }

    pub fn begin(&self) -> RunningGuard {
        self.0.fetch_add(1, Ordering::Relaxed);
        RunningGuard(self.clone())
    }

    pub fn count(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

impl Drop for RunningGuard {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::Relaxed);
    }
}
