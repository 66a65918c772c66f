//! The instruments for metrics. Each crate declares its own metrics with them, as one table in its `metrics.rs`.
//!
//! The Prometheus exporter adds `_total` to the names of counters. Names are stable, and a test compares them with
//! `docs/reference/metrics.md`.

mod instruments;
pub mod object_series;

pub use instruments::{Counter, CounterBy, Gauge, Running, RunningGuard};
pub use opentelemetry::KeyValue;
pub use opentelemetry::metrics::Meter;

/// Defines a struct of metrics with a constructor `new(&Meter)`. A row is `field: Instrument(arguments of its constructor),`.
#[macro_export]
macro_rules! metrics_table {
    ($name:ident { $($field:ident: $instrument:ident($($argument:expr),* $(,)?),)* }) => {
        /// A set of metrics. Clones share their values.
        #[derive(Debug, Clone)]
        pub struct $name {
            $(pub $field: $crate::metrics::$instrument,)*
        }

        impl $name {
            pub fn new(meter: &$crate::metrics::Meter) -> Self {
                Self { $($field: $crate::metrics::$instrument::new(meter, $($argument),*),)* }
            }
        }
    };
}
