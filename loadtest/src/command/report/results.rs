//! Aggregates the measurements of all load-generating machines, for each load and each tested server.

use std::collections::BTreeMap;

use roadstead_loadtest::driver::Sample;
use roadstead_loadtest::driver::scenario::Load;
use roadstead_loadtest::puller::{Quantiles, Tally};
use serde::Serialize;

use crate::command::servers::Server;

/// The CPU utilisation (0 to 1) from which the load generator counts as overloaded. It may then be the bottleneck,
/// instead of the server under test.
const DRIVER_BUSY: f64 = 0.8;
const MACHINE_BUSY: f64 = 0.95;

#[derive(Debug, Serialize)]
pub struct LoadResult {
    #[serde(flatten)]
    pub(super) load: Load,
    pub servers: Vec<Measurement>,
}

/// The results of one load (a group of simulated clients) against one server, summed over all repetitions.
#[derive(Debug, Default, Serialize)]
pub struct Measurement {
    pub(super) server: String,
    /// Whether this is the baseline: the same pulls sent directly to the synthetic upstream, without a cache.
    pub(super) is_baseline: bool,
    pub(super) completed: u64,
    pub(super) failed: u64,
    pub(super) failures: BTreeMap<String, u64>,
    /// Completed pulls that got an image which their tag had left before they began.
    pub(super) outdated: u64,
    pub(super) retries: u64,
    pub(super) bytes: u64,
    pub(super) seconds: f64,
    /// Completed pulls per second.
    pub(super) rate: f64,
    /// The mean number of pulls in progress or waiting to start, computed by Little's law. Failed pulls do not count.
    pub(super) concurrency: f64,
    pub(super) latency_ms: Option<Quantiles>,
    pub(super) hit_percent: Option<f64>,
    pub(super) rate_by_round: Vec<f64>,
    pub(super) median_ms_by_round: Vec<f64>,
    /// The processor time, memory and upstream traffic used while these simulated clients ran. If several groups of
    /// clients (loads) ran at the same time, the first has the total and the others have `None`.
    pub cost: Option<Cost>,
    /// One point for each second of the test. If the test is repeated in several rounds, their points are concatenated.
    pub(super) timeline: Vec<Point>,
    #[serde(skip)]
    rounds: Vec<Tally>,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Point {
    pub(super) completed: u64,
    pub(super) failed: u64,
    pub(super) p50_ms: f64,
    pub(super) max_ms: f64,
}

#[derive(Debug, Default, Serialize)]
pub struct Cost {
    pub pulls: u64,
    pub seconds: f64,
    pub upstream_bytes: Option<u64>,
    pub upstream_requests: Option<u64>,
    /// The requests that Docker Hub counts towards its pull limit.
    pub upstream_manifest_gets: Option<u64>,
    pub server_processor_seconds: Option<f64>,
    /// The peak resident memory of all monitored processes together.
    pub server_memory_bytes: Option<u64>,
    pub(super) driver_processor_seconds: f64,
    /// The number of seconds during which a load generator (driver) used nearly all of its CPU capacity.
    pub(super) driver_busy_seconds: u64,
    pub(super) machine_busy_seconds: u64,
}

impl LoadResult {
    pub fn new(load: &Load, servers: &[Server]) -> Self {
        let servers = servers.iter().map(|server| Measurement {
            server: server.name.clone(),
            is_baseline: server.is_baseline,
            ..Measurement::default()
        });
        Self { load: load.clone(), servers: servers.collect() }
    }

    pub fn has_begun(&self) -> bool {
        !self.servers[0].rounds.is_empty()
    }

    /// The plural noun for what this load counts: "pulls" or "requests".
    pub(super) fn unit(&self) -> &'static str {
        if self.load.client.pulls_images() { "pulls" } else { "requests" }
    }

    /// The speed-up of the first tested server over `other`: 2.0 means twice as fast. If the simulated clients pull as
    /// fast as they can, this compares pulls per second. Otherwise it compares the median pull times.
    pub(super) fn factor(&self, other: &Measurement) -> Option<f64> {
        let first = &self.servers[0];
        let by_time = other.latency_ms?.p50 / first.latency_ms?.p50;
        Some(if self.is_unpaced() { first.rate / other.rate } else { by_time })
    }

    pub(super) fn factor_of_second(&self) -> Option<f64> {
        self.factor(self.servers.get(1)?)
    }

    pub(super) fn is_unpaced(&self) -> bool {
        self.load.rate.is_none() && self.load.pause.0.is_zero() && self.load.ramp.0.is_zero()
    }
}

impl Measurement {
    pub fn begin_round(&mut self) {
        self.rounds.push(Tally::default());
    }

    /// Records the results of one second, both in the timeline and in the totals of the current round (a repetition of
    /// the test). `tallies` has the pull counts of that second from each load-generating machine.
    pub fn add_second<'a>(&mut self, tallies: impl Iterator<Item = &'a Tally>) {
        let mut second = Tally::default();
        for tally in tallies {
            second.add(tally);
        }

        let Quantiles { p50, max, .. } = second.latencies.quantiles();
        self.timeline.push(Point {
            completed: second.latencies.count(),
            failed: second.failed(),
            p50_ms: p50,
            max_ms: max,
        });

        if let Some(round) = self.rounds.last_mut() {
            round.add(&second);
        }
    }

    pub(super) fn finish(&mut self) {
        let rate =
            |tally: &Tally, seconds: f64| if seconds > 0.0 { tally.latencies.count() as f64 / seconds } else { 0.0 };

        let mut total = Tally::default();
        for round in &self.rounds {
            total.add(round);
            self.seconds += round.seconds;
            self.rate_by_round.push(rate(round, round.seconds));
            self.median_ms_by_round.push(round.latencies.quantiles().p50);
        }

        self.completed = total.latencies.count();
        self.failed = total.failed();
        self.rate = rate(&total, self.seconds);
        self.concurrency = if self.seconds > 0.0 { total.latencies.seconds() / self.seconds } else { 0.0 };
        self.latency_ms = (self.completed > 0).then(|| total.latencies.quantiles());
        self.hit_percent = (total.cache_answers > 0).then(|| 100.0 * total.hits as f64 / total.cache_answers as f64);
        self.failures = total.failures;
        self.outdated = total.outdated;
        self.retries = total.retries;
        self.bytes = total.bytes;
    }
}

impl Cost {
    /// Adds the processor use of one second. `samples` has one sample from each driver.
    pub fn add_second(&mut self, samples: &[Sample]) {
        self.driver_processor_seconds += samples.iter().map(|sample| sample.processor_seconds).sum::<f64>();
        self.driver_busy_seconds += u64::from(samples.iter().any(|sample| sample.driver_busy >= DRIVER_BUSY));
        self.machine_busy_seconds += u64::from(samples.iter().any(|sample| sample.machine_busy >= MACHINE_BUSY));
    }

    pub fn add(&mut self, other: &Self) {
        fn sum<T: std::ops::Add<Output = T>>(left: Option<T>, right: Option<T>) -> Option<T> {
            left.into_iter().chain(right).reduce(T::add)
        }

        self.pulls += other.pulls;
        self.seconds += other.seconds;
        self.upstream_bytes = sum(self.upstream_bytes, other.upstream_bytes);
        self.upstream_requests = sum(self.upstream_requests, other.upstream_requests);
        self.upstream_manifest_gets = sum(self.upstream_manifest_gets, other.upstream_manifest_gets);
        self.server_processor_seconds = sum(self.server_processor_seconds, other.server_processor_seconds);
        self.server_memory_bytes = self.server_memory_bytes.max(other.server_memory_bytes);
        self.driver_processor_seconds += other.driver_processor_seconds;
        self.driver_busy_seconds += other.driver_busy_seconds;
        self.machine_busy_seconds += other.machine_busy_seconds;
    }
}
