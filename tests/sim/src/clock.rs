//! A wall clock for each host, which a scenario can set wrong.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use roadstead_proto::clock::Clock;
use roadstead_proto::time::{Monotonic, Timestamp};

/// The start time of every run, in milliseconds since 1970.
pub(crate) const BEGINNING_MS: i64 = 1_790_000_000_000;

/// The time of the run plus the error of this host.
#[derive(Debug, Clone, Default)]
pub(crate) struct SkewedClock(Arc<AtomicI64>);

impl SkewedClock {
    /// Sets the error of the clock.
    pub(crate) fn set(&self, wrong_by_ms: i64) {
        self.0.store(wrong_by_ms, Ordering::Relaxed);
    }
}

impl Clock for SkewedClock {
    fn now(&self) -> Timestamp {
        let elapsed = turmoil::sim_elapsed().unwrap_or_default().as_millis();
        let elapsed = i64::try_from(elapsed).unwrap_or(i64::MAX);
        let now = BEGINNING_MS + elapsed + self.0.load(Ordering::Relaxed);
        Timestamp(u64::try_from(now).unwrap_or_default())
    }

    fn monotonic(&self) -> Monotonic {
        Monotonic::START.after(turmoil::sim_elapsed().unwrap_or_default())
    }
}
