//! The remaining rate limit and the circuit breakers of each account at an upstream registry.
//!
//! A *source* is a registry together with the account that the gateway uses there. Each group (tenant) has its own
//! state for a source, so that a rate limit reached by one group does not stop another. Each source has one breaker for
//! blobs and one for everything else. A broken blob store thus does not block manifests, and a rate limit on manifests
//! does not block blobs.
//!
//! Once a second, gateways exchange the rate limits and waits that they have received from upstreams
//! (`CircuitBreakers::report`, `CircuitBreakers::apply`). A gateway applies such a report like a response of its own.
//! It does not forward the report, which would otherwise circulate for ever. It ignores the report if the registry
//! limits by IP address and the reporting gateway has another address.

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, StatusCode};
use parking_lot::Mutex;
use roadstead_base::memory::bounded_cache::Cache;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::label::Label;
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::configuration::upstream::SourceId;
use roadstead_proto::limits;
use roadstead_proto::metadata::fleet::{RetryAfter, SourceStatus};
use roadstead_proto::time::Monotonic;
use tokio::sync::Notify;
use tokio::sync::futures::OwnedNotified;
use tokio::time::{Instant, timeout_at};
use tracing::{info, warn};

use super::circuit_breaker::{
    Attempt, BREAKER_PROBE_WAIT, BreakerPermit, CircuitBreaker, RequestResult, counts_as_failure,
};
use super::last_failure::LastFailure;
use super::rate_budget::RateLimitStatus;
use crate::error::{Result, UpstreamAnswer, UpstreamFault};
use crate::metrics::UpstreamMetrics;

/// Most upstream accounts in the status report that a gateway sends to the others each second. That is about 100 KiB.
pub(crate) const REPORTED_SOURCES_MAX: usize = 1000;

/// The kind of content that a request is for; each kind has its own breaker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Circuit {
    Blobs,
    /// Manifests, tags, referrers, and the tokens for them.
    Manifests,
}

impl Circuit {
    /// Label in metrics and logs.
    pub fn label(self) -> &'static str {
        match self {
            Self::Blobs => "blobs",
            Self::Manifests => "manifests",
        }
    }
}

#[derive(Debug, Default)]
struct SourceHealth {
    budget: Option<RateLimitStatus>,
    /// Whether the rate limit in `budget` was read from a response to this gateway, and not reported by another
    /// gateway.
    is_local: bool,
    /// The account or IP address to which the upstream attributes this gateway's requests, according to its last
    /// response.
    identity: Option<String>,
    /// The configured upstreams that share this state, so that their gauges can be updated. They are few, because they
    /// all have the same URL and account.
    upstreams: Vec<UpstreamId>,
    /// When the upstream was last found to work again: a connection test succeeded, or a response closed one of its
    /// circuit breakers.
    recovered_at: Option<Monotonic>,
    blobs: CircuitBreaker,
    manifests: CircuitBreaker,
    last_failure: LastFailure,
    blob_probe_ended: Arc<Notify>,
}

impl SourceHealth {
    fn apply_recovery(&mut self, at: Monotonic) {
        self.blobs.apply_recovery(at);
        self.manifests.apply_recovery(at);
        self.last_failure.apply_recovery(at);
    }

    fn breaker(&mut self, circuit: Circuit) -> &mut CircuitBreaker {
        match circuit {
            Circuit::Blobs => &mut self.blobs,
            Circuit::Manifests => &mut self.manifests,
        }
    }
}

type SharedHealth = Arc<Mutex<SourceHealth>>;

fn key(view: &UpstreamView) -> (GroupId, SourceId) {
    (view.pulling_group(), view.source.clone())
}

/// The remaining rate limit and the two circuit breakers (blobs, manifests) of each account at an upstream registry.
/// Each group has its own.
pub(crate) struct CircuitBreakers {
    sources: Cache<(GroupId, SourceId), SharedHealth>,
    /// If another gateway reports an upstream's `Retry-After`, this gateway waits that long plus `stagger`, so that the
    /// gateways do not all retry at once.
    stagger: Duration,
    metrics: UpstreamMetrics,
}

/// A request that the circuit breaker has let through. It counts as abandoned if it is dropped without
/// [`RequestGuard::finish`].
pub(crate) struct RequestGuard {
    health: SharedHealth,
    circuit: Circuit,
    admission: Option<BreakerPermit>,
    upstream: UpstreamId,
    label: Arc<Label>,
    metrics: UpstreamMetrics,
}

impl CircuitBreakers {
    pub(crate) fn new(stagger: Duration, metrics: UpstreamMetrics) -> Self {
        Self { sources: Cache::new(limits::SOURCES_IN_MEMORY), stagger, metrics }
    }

    /// Asks the upstream's circuit breaker whether a request may be sent. The returned guard records how the request
    /// ends.
    pub(crate) fn admit(
        &self,
        view: &UpstreamView,
        circuit: Circuit,
        subject: u64,
        attempt: Attempt,
        now: Monotonic,
    ) -> Result<RequestGuard> {
        let health = self.sources.get_or_default(&key(view));
        let admission = {
            let mut locked = health.lock();
            if !locked.upstreams.contains(&view.upstream.id) {
                locked.upstreams.push(view.upstream.id);
            }

            let breaker = locked.breaker(circuit);
            let before = breaker.level();
            let admission = breaker.admit(subject, attempt, now);
            if breaker.level() != before {
                self.metrics.breaker(view.upstream.id, circuit.label(), breaker.level());
            }
            admission
        };

        Ok(RequestGuard {
            health,
            circuit,
            admission: Some(admission?),
            upstream: view.upstream.id,
            label: Arc::clone(&view.label),
            metrics: self.metrics.clone(),
        })
    }

    /// Asks the circuit breaker whether a request may be sent. While another request probes the half-open breaker, a
    /// request for a blob waits up to [`BREAKER_PROBE_WAIT`] for the result. A client asks for several layers at once,
    /// so without this wait the first pull after an outage would fail.
    pub(crate) async fn admit_after_probe(
        &self,
        view: &UpstreamView,
        circuit: Circuit,
        subject: u64,
        attempt: Attempt,
        clock: &dyn Clock,
    ) -> Result<RequestGuard> {
        let admit = || self.admit(view, circuit, subject, attempt, clock.monotonic());
        let until = Instant::now() + BREAKER_PROBE_WAIT;
        loop {
            let admitted = admit();
            if admitted.is_ok() || circuit != Circuit::Blobs {
                return admitted;
            }

            // If the half-open breaker's trial request has just ended, the breaker may have closed, so it is asked
            // again.
            let Some(ended) = self.blob_probe(view) else { return admit() };
            if timeout_at(until, ended).await.is_err() {
                return admitted;
            }
        }
    }

    /// If the circuit breaker for blobs is half-open, returns a future that resolves when its trial request ends.
    fn blob_probe(&self, view: &UpstreamView) -> Option<OwnedNotified> {
        let health = self.sources.get(&key(view))?;
        let locked = health.lock();
        locked.blobs.is_probing().then(|| Arc::clone(&locked.blob_probe_ended).notified_owned())
    }

    /// Whether the circuit breaker is closed.
    pub(crate) fn is_closed(&self, view: &UpstreamView, circuit: Circuit) -> bool {
        self.sources.get(&key(view)).is_none_or(|health| health.lock().breaker(circuit).level() == 0)
    }

    /// The error with which the circuit breaker would refuse a request now, if any. This call does not change the
    /// breaker's state.
    pub(crate) fn refusal(&self, view: &UpstreamView, circuit: Circuit, now: Monotonic) -> Option<UpstreamFault> {
        let health = self.sources.get(&key(view))?;
        let mut locked = health.lock();
        let would_wait = circuit == Circuit::Blobs && locked.blobs.is_probing();
        if would_wait {
            return None;
        }

        locked.breaker(circuit).refusal(now)
    }

    /// Records the remaining rate limit from the `ratelimit-*` headers of a response.
    pub(crate) fn record_rate_budget(&self, view: &UpstreamView, headers: &HeaderMap, now: Monotonic) {
        let Some(reading) = RateLimitStatus::from_headers(headers, now) else { return };
        self.metrics.rate_budget(view.upstream.id, reading.answer.limit, reading.answer.remaining);

        let health = self.sources.get_or_default(&key(view));
        let mut locked = health.lock();
        if reading.answer.remaining == 0 && locked.budget.as_ref().is_none_or(|before| before.answer.remaining > 0) {
            warn!(
                upstream = %view.label, limit = ?reading.answer.limit, window = ?reading.validity,
                counted_as = reading.answer.identity.as_deref().unwrap_or_default(),
                "an upstream's rate budget is used up: cached tags stay fresh until the rate limit resets"
            );
        }

        locked.identity.clone_from(&reading.answer.identity);
        if locked.budget.as_ref().is_none_or(|before| reading.supersedes(before)) {
            locked.budget = Some(reading);
            locked.is_local = true;
        }
    }

    /// Records that a connection test worked.
    pub(crate) fn record_recovery(&self, view: &UpstreamView, now: Monotonic) {
        let health = self.sources.get_or_default(&key(view));
        let mut locked = health.lock();
        locked.recovered_at = Some(now);
        locked.apply_recovery(now);
    }

    /// Records that a connection test failed.
    pub(crate) fn record_failed_test(&self, view: &UpstreamView, fault: &UpstreamFault, now: Monotonic) {
        let health = self.sources.get_or_default(&key(view));
        health.lock().last_failure.record(Circuit::Manifests.label(), Some(fault), now);
    }

    /// The upstream accounts whose last request failed, each with the time and the error.
    pub(crate) fn failures(
        &self,
        now: Monotonic,
    ) -> impl Iterator<Item = (GroupId, SourceId, Monotonic, UpstreamFault)> {
        self.sources.iter().filter_map(move |entry| {
            let ((group, source), health) = &*entry;
            let locked = health.lock();
            let is_paused = locked.blobs.refusal(now).is_some() || locked.manifests.refusal(now).is_some();
            let failure = locked.last_failure.latest().filter(|failure| is_paused || failure.is_valid(now))?;
            Some((*group, source.clone(), failure.at, failure.answer.clone()))
        })
    }

    /// The current rate limits and `Retry-After` waits that this gateway has received directly from upstreams. They are
    /// passed on to the other gateways.
    pub(crate) fn report(&self, now: Monotonic) -> Vec<SourceStatus> {
        let statuses = self.sources.iter().map(|entry| {
            let ((group, source), health) = &*entry;
            let locked = health.lock();
            let wait = |breaker: &CircuitBreaker| {
                breaker.requested_wait(now).map(|(left, status)| RetryAfter { left, status: status.as_u16() })
            };

            SourceStatus {
                counted: locked.identity.clone(),
                rate: match &locked.budget {
                    Some(reading) if locked.is_local => reading.to_reading(now),
                    _ => None,
                },
                blobs: wait(&locked.blobs),
                manifests: wait(&locked.manifests),
                recovered: locked.recovered_at.map(|at| now.since(at)),
                ..SourceStatus::new(*group, source.clone())
            }
        });
        statuses.filter(SourceStatus::is_news).take(REPORTED_SOURCES_MAX).collect()
    }

    /// Adopts the rate limits, waits and recoveries that other gateways report. A report gives each event's age, which
    /// is subtracted from `requested_at`, the time at which this gateway asked for the reports. Using that time instead
    /// of `now` ensures that no event looks newer than it is.
    pub(crate) fn apply(&self, statuses: &[SourceStatus], requested_at: Monotonic, now: Monotonic) {
        for status in statuses {
            let reading = status.rate.as_ref();
            let reading =
                reading.and_then(|rate| RateLimitStatus::from_reading(rate, status.counted.clone(), requested_at));

            let health = self.sources.get_or_default(&(status.group, status.source.clone()));
            let mut locked = health.lock();
            if let Some(age) = status.recovered {
                locked.apply_recovery(requested_at.before(age));
            }

            let is_counted_separately =
                locked.identity.is_some() && status.counted.is_some() && locked.identity != status.counted;
            if is_counted_separately {
                continue;
            }

            if let Some(reading) = reading
                && locked.budget.as_ref().is_none_or(|current| reading.supersedes(current))
            {
                for upstream in &locked.upstreams {
                    self.metrics.rate_budget(*upstream, reading.answer.limit, reading.answer.remaining);
                }
                locked.budget = Some(reading);
                locked.is_local = false;
            }

            for (circuit, wait) in [(Circuit::Blobs, status.blobs), (Circuit::Manifests, status.manifests)] {
                if let Some(wait) = wait {
                    self.apply_wait(&mut locked, &status.source, circuit, wait, requested_at, now);
                }
            }
        }
    }

    fn apply_wait(
        &self,
        health: &mut SourceHealth,
        source: &SourceId,
        circuit: Circuit,
        wait: RetryAfter,
        requested_at: Monotonic,
        now: Monotonic,
    ) {
        let status = StatusCode::from_u16(wait.status).unwrap_or(StatusCode::TOO_MANY_REQUESTS);
        let until = requested_at.after(wait.left.min(limits::BREAKER_RETRY_AFTER_MAX));

        let breaker = health.breaker(circuit);
        let before = breaker.level();
        breaker.apply_report(until, status, self.stagger, now);
        let after = breaker.level();
        if before == after {
            return;
        }

        info!(at = source.base.as_str(), circuit = circuit.label(), %status, "the upstream requested a pause from another gateway: this gateway pauses its requests too");
        for upstream in &health.upstreams {
            self.metrics.breaker(*upstream, circuit.label(), after);
        }
    }

    /// What the upstream last reported about its rate limit.
    pub(crate) fn rate_budget(&self, view: &UpstreamView) -> Option<RateLimitStatus> {
        let health = self.sources.get(&key(view))?;
        health.lock().budget.clone()
    }

    /// How long a cached tag stays fresh after `checked_at`. This is `validity`, extended if the upstream's rate limit
    /// is nearly used up.
    pub(crate) fn stretched(
        &self,
        view: &UpstreamView,
        validity: Duration,
        checked_at: Monotonic,
        now: Monotonic,
    ) -> Duration {
        self.rate_budget(view).map_or(validity, |reading| reading.stretched(validity, checked_at, now))
    }
}

impl RequestGuard {
    /// Records how the request ended.
    pub(crate) fn finish<T>(mut self, answer: &Result<UpstreamAnswer<T>>, now: Monotonic) {
        self.health.lock().last_failure.record(self.circuit.label(), answer.as_ref().err(), now);

        let result = match answer {
            Err(fault) if counts_as_failure(fault) => RequestResult::Fault(fault.clone()),
            _ => RequestResult::Answered,
        };
        self.end(result, now);
    }

    fn end(&mut self, result: RequestResult, now: Monotonic) {
        let Some(admission) = self.admission.take() else { return };

        let upstream = &self.label;
        let circuit = self.circuit.label();
        let (before, after) = {
            let mut locked = self.health.lock();
            let breaker = locked.breaker(self.circuit);
            let before = breaker.level();
            breaker.record(admission, result.clone(), now);
            let after = breaker.level();

            if before != 0 && after == 0 {
                locked.recovered_at = Some(now);
            }
            if !locked.blobs.is_probing() {
                locked.blob_probe_ended.notify_waiters();
            }
            (before, after)
        };

        if before == after {
            return;
        }

        self.metrics.breaker(self.upstream, circuit, after);
        match result {
            RequestResult::Fault(fault) => {
                let fault = fault.detail();
                warn!(%upstream, circuit, fault, "circuit breaker opened: requests to the upstream are paused");
            }
            RequestResult::Answered => info!(%upstream, circuit, "circuit breaker closed: the upstream responds again"),
            RequestResult::Abandoned => info!(%upstream, circuit, "the probe was abandoned: the next request probes"),
        }
    }
}

impl Drop for RequestGuard {
    fn drop(&mut self) {
        // The time is a dummy value, because it is read only for failed requests, and not for abandoned ones.
        self.end(RequestResult::Abandoned, Monotonic(0));
    }
}

#[cfg(test)]
#[path = "source_tests.rs"]
mod tests;
