//! Counts pulls, their times and their bytes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hdrhistogram::Histogram;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// The number of distinct failure reasons that are kept. Reasons may contain offsets and digests, so there could be any
/// number of them.
const REASONS_MAX: usize = 20;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Tally {
    /// The durations of the completed pulls.
    pub latencies: Latencies,
    /// Failed pulls by reason.
    pub failures: BTreeMap<String, u64>,
    /// Completed pulls that got an image which their tag had left before they began.
    pub outdated: u64,
    /// Bytes of bodies, including incomplete ones.
    pub bytes: u64,
    /// Requests that were sent again: after an interruption, or to another address.
    pub retries: u64,
    /// Responses whose `Cache-Status` header (RFC 9211) says `hit`. `cache_answers` counts all responses with that
    /// header.
    pub hits: u64,
    pub cache_answers: u64,
    /// When the last pull ended, in seconds since the start of the load.
    pub seconds: f64,
}

impl Tally {
    pub fn fail(&mut self, reason: String, count: u64) {
        let is_listed = self.failures.len() < REASONS_MAX || self.failures.contains_key(&reason);
        *self.failures.entry(if is_listed { reason } else { "other reasons".to_owned() }).or_default() += count;
    }

    pub fn failed(&self) -> u64 {
        self.failures.values().sum()
    }

    pub fn add(&mut self, other: &Self) {
        self.latencies.0.add(&other.latencies.0).expect("a histogram grows as needed");
        for (reason, count) in &other.failures {
            self.fail(reason.clone(), *count);
        }

        self.outdated += other.outdated;
        self.bytes += other.bytes;
        self.retries += other.retries;
        self.hits += other.hits;
        self.cache_answers += other.cache_answers;
        self.seconds = self.seconds.max(other.seconds);
    }
}

/// The pull counts and latencies of one group of simulated clients. All clients of the group update them.
pub type SharedTally = Arc<Mutex<Tally>>;

/// A histogram of pull latencies in microseconds, accurate to three significant digits. It is serialised as a list of
/// `(value, count)` pairs.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(from = "Vec<(u64, u64)>", into = "Vec<(u64, u64)>")]
pub struct Latencies(Histogram<u64>);

/// Latencies in milliseconds. `p99` and `p999` are `None` with fewer than 100 and 1,000 values, because they would then
/// only repeat the maximum.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Quantiles {
    pub p50: f64,
    pub p99: Option<f64>,
    pub p999: Option<f64>,
    pub max: f64,
}

impl Latencies {
    pub fn record(&mut self, latency: Duration) {
        // The histogram refuses only values near `u64::MAX`, so the error is ignored.
        let _ = self.0.record(latency.as_micros() as u64);
    }

    pub fn count(&self) -> u64 {
        self.0.len()
    }

    /// The sum of all recorded latencies, in seconds.
    pub fn seconds(&self) -> f64 {
        self.0.mean() * self.count() as f64 / 1e6
    }

    pub fn quantiles(&self) -> Quantiles {
        let at = |quantile| self.0.value_at_quantile(quantile) as f64 / 1000.0;
        let upper = |quantile, needed| (self.count() >= needed).then(|| at(quantile));
        Quantiles { p50: at(0.5), p99: upper(0.99, 100), p999: upper(0.999, 1000), max: at(1.0) }
    }
}

impl Default for Latencies {
    fn default() -> Self {
        Self(Histogram::new(3).expect("three digits are supported"))
    }
}

impl From<Vec<(u64, u64)>> for Latencies {
    fn from(counts: Vec<(u64, u64)>) -> Self {
        let mut latencies = Self::default();
        for (micros, count) in counts {
            let _ = latencies.0.record_n(micros, count);
        }
        latencies
    }
}

impl From<Latencies> for Vec<(u64, u64)> {
    fn from(latencies: Latencies) -> Self {
        latencies.0.iter_recorded().map(|value| (value.value_iterated_to(), value.count_at_value())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_cover_the_tallies_of_all_drivers() {
        let mut own = Tally::default();
        let mut sent = Tally::default();
        for millis in 1..=500 {
            own.latencies.record(Duration::from_millis(millis));
        }
        for millis in 501..=1000 {
            sent.latencies.record(Duration::from_millis(millis));
        }
        own.add(&serde_json::from_value(serde_json::to_value(sent).unwrap()).unwrap());
        let Quantiles { p50, p99, max, .. } = own.latencies.quantiles();
        assert_eq!([p50, p99.unwrap(), max].map(f64::floor), [500.0, 990.0, 1000.0]);
    }
}
