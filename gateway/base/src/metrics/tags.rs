//! The metrics of tags whose validity ends.

use opentelemetry::KeyValue;
use opentelemetry::metrics::{Counter, Meter};

use super::counters::{COMMON_FAULTS, counter_by};

const REFRESH_OUTCOMES: &[&str] = &["same", "moved", "gone", "elsewhere", "failed"];

#[derive(Debug, Clone)]
pub struct TagMetrics {
    stale: Counter<u64>,
    refreshes: Counter<u64>,
}

impl TagMetrics {
    pub fn new(meter: &Meter) -> Self {
        Self {
            stale: counter_by(
                meter,
                "roadstead_stale_answers",
                "Tags served past their validity, by reason",
                "reason",
                COMMON_FAULTS,
            ),
            refreshes: counter_by(
                meter,
                "roadstead_refreshes",
                "Tags revalidated before the end of their validity, by outcome",
                "outcome",
                REFRESH_OUTCOMES,
            ),
        }
    }

    /// Counts a tag that was revalidated before a client requested it.
    pub fn refreshed(&self, outcome: &'static str) {
        self.refreshes.add(1, &[KeyValue::new("outcome", outcome)]);
    }

    /// Counts a tag that was served past its validity.
    pub fn served_stale(&self, reason: &'static str) {
        self.stale.add(1, &[KeyValue::new("reason", reason)]);
    }
}
