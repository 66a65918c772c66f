//! The one record of the health of each account at an upstream registry. The pauses of requests, `status` and the
//! decision whether a pull waits for its revalidation all read it.
//!
//! A *source* is a registry together with the account that the gateway uses there. Each group (tenant) has its own
//! record for a source, so that a rate limit reached by one group does not stop another. The record has one
//! [circuit breaker](super::circuit_breaker) for blobs and one for everything else, so that a broken blob store does not
//! block manifests. It also has the recent [refusals by a rate limit](super::rate_limits), and what is left of that limit.
//!
//! Once a second, gateways exchange the rate limits and waits that they have received from upstreams
//! (`HealthRecords::report`, `HealthRecords::apply`). A gateway applies such a report like a response of its own.
//! It does not forward the report, which would otherwise circulate for ever. It ignores the report if the registry
//! limits by IP address and the reporting gateway has another address.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use http::{HeaderMap, StatusCode};
use parking_lot::Mutex;
use roadstead_base::memory::bounded_cache::Cache;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::label::Label;
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::configuration::upstream::SourceId;
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::limits;
use roadstead_proto::metadata::fleet::{RetryAfter, SourceStatus};
use roadstead_proto::time::Monotonic;
use tokio::sync::Notify;
use tokio::sync::futures::OwnedNotified;
use tokio::time::{Instant, timeout_at};
use tracing::{info, warn};

use super::circuit_breaker::{CircuitBreaker, PROBE_WAIT, RequestId, is_outage};
use super::rate_budget::RateLimitStatus;
use super::rate_limits::{RateLimits, Turn};
use super::subject::{Place, Subject};
use crate::error::{LimitScope, Result, UpstreamAnswer, UpstreamFault};
use crate::metrics::UpstreamMetrics;
use crate::request_kind::{Purpose, RequestKind};

/// How long `status` says that revalidations give way to a rate limit, after they last did.
const LIMIT_SHOWN_FOR: Duration = Duration::from_mins(1);
const LIMITS_RATE: &str = "limits the rate of requests";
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
    pub(crate) fn of(kind: RequestKind) -> Self {
        if kind.is_for_blob() { Self::Blobs } else { Self::Manifests }
    }

    /// The kind of request that fetches the content.
    fn download(self) -> RequestKind {
        match self {
            Self::Blobs => RequestKind::BlobGet,
            Self::Manifests => RequestKind::ManifestGet,
        }
    }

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
    limits: RateLimits,
    /// The levels of the two breakers, as the metrics and the log last showed them.
    levels: [u64; 2],
    request_ended: Arc<Notify>,
}

impl SourceHealth {
    fn apply_recovery(&mut self, at: Monotonic) {
        self.blobs.apply_recovery(at);
        self.manifests.apply_recovery(at);
    }

    fn breaker(&mut self, circuit: Circuit) -> &mut CircuitBreaker {
        match circuit {
            Circuit::Blobs => &mut self.blobs,
            Circuit::Manifests => &mut self.manifests,
        }
    }

    /// Whether a request waits for the result of a running probe instead of being refused. A client asks for several
    /// layers at once, so without this wait the first pull after a pause would fail.
    fn waits_for_probe(&self, circuit: Circuit, place: Place, now: Monotonic) -> bool {
        circuit == Circuit::Blobs && self.blobs.is_probing(place, now)
    }

    /// Brings the gauges of a circuit up to date. Returns its earlier and its present level.
    fn publish(&mut self, circuit: Circuit, metrics: &UpstreamMetrics, now: Monotonic) -> (u64, u64) {
        let level = self.breaker(circuit).level(now);
        let before = std::mem::replace(&mut self.levels[circuit as usize], level);
        if before != level {
            for upstream in &self.upstreams {
                metrics.breaker(*upstream, circuit.label(), level);
            }
        }
        (before, level)
    }
}

type SharedHealth = Arc<Mutex<SourceHealth>>;

fn key(view: &UpstreamView) -> (GroupId, SourceId) {
    (view.pulling_group(), view.source.clone())
}

/// The health of each account at an upstream registry. Each group has its own.
pub(crate) struct HealthRecords {
    sources: Cache<(GroupId, SourceId), SharedHealth>,
    /// If another gateway reports an upstream's `Retry-After`, this gateway waits that long plus `stagger`, so that the
    /// gateways do not all retry at once.
    stagger: Duration,
    metrics: UpstreamMetrics,
}

/// A request that has been let through. If it is dropped without [`RequestGuard::finish`], it shows nothing about the
/// upstream.
pub(crate) struct RequestGuard {
    health: SharedHealth,
    id: RequestId,
    subject: Subject,
    repository: RepositoryName,
    /// Whether the upstream was not failing when the request began. A failure is then probably a passing one.
    pub(crate) may_repeat: bool,
    /// Set if such requests have just met a rate limit: what is left of the wait that the upstream has asked for.
    pub(crate) limit_wait: Option<Duration>,
    is_waiting: AtomicBool,
    label: Arc<Label>,
    metrics: UpstreamMetrics,
    clock: Arc<dyn Clock>,
}

/// How a request has ended, as far as the upstream's health is concerned.
#[derive(Clone, Copy)]
pub(crate) enum Outcome<'a> {
    /// The upstream has sent the content.
    Served,
    /// The upstream does not have the content.
    Missing,
    /// The request has failed, but only an outage or a rate limit says something about other requests.
    Failed(&'a UpstreamFault),
    /// The upstream gave no usable response for content that it is known to have.
    Unusable(&'a UpstreamFault),
}

impl<'a> Outcome<'a> {
    pub(crate) fn of<T>(answer: &'a Result<UpstreamAnswer<T>>) -> Self {
        match answer {
            Ok(UpstreamAnswer::Here(_)) => Self::Served,
            Ok(UpstreamAnswer::NotHere(_)) => Self::Missing,
            Err(fault) => Self::Failed(fault),
        }
    }
}

impl HealthRecords {
    pub(crate) fn new(stagger: Duration, metrics: UpstreamMetrics) -> Self {
        Self { sources: Cache::new(limits::SOURCES_IN_MEMORY), stagger, metrics }
    }

    /// Decides whether a request may be sent. The returned guard records how the request ends.
    ///
    /// # Errors
    /// If such requests are paused.
    fn admit_now(
        &self,
        view: &UpstreamView,
        repository: &RepositoryName,
        subject: &Subject,
        clock: &Arc<dyn Clock>,
    ) -> Result<RequestGuard> {
        let now = clock.monotonic();
        let circuit = Circuit::of(subject.kind);
        let health = self.sources.get_or_default(&key(view));
        let mut locked = health.lock();
        if !locked.upstreams.contains(&view.upstream.id) {
            locked.upstreams.push(view.upstream.id);
            let level = locked.levels[circuit as usize];
            if level > 0 {
                self.metrics.breaker(view.upstream.id, circuit.label(), level);
            }
        }

        let mut limit_wait = None;
        if !subject.is_resume {
            if let Some(fault) = locked.limits.refusal(subject.kind, subject.place, now) {
                return Err(fault);
            }
            limit_wait = locked.limits.wait(subject.kind, subject.place, now);
        }

        let breaker = locked.breaker(circuit);
        let is_failing = breaker.failure(subject.place, now).is_some();
        let id = breaker.admit(subject, now)?;
        if is_failing {
            locked.publish(circuit, &self.metrics, now);
        }
        drop(locked);

        Ok(RequestGuard {
            health,
            id,
            subject: *subject,
            repository: repository.clone(),
            may_repeat: !is_failing && !subject.is_resume,
            limit_wait,
            is_waiting: AtomicBool::new(false),
            label: Arc::clone(&view.label),
            metrics: self.metrics.clone(),
            clock: Arc::clone(clock),
        })
    }

    /// Decides whether a request may be sent. If a running probe is about to decide that for a blob, this waits up to
    /// [`PROBE_WAIT`] for its result.
    pub(crate) async fn admit(
        &self,
        view: &UpstreamView,
        repository: &RepositoryName,
        subject: &Subject,
        clock: &Arc<dyn Clock>,
    ) -> Result<RequestGuard> {
        let admit = || self.admit_now(view, repository, subject, clock);
        let until = Instant::now() + PROBE_WAIT;
        loop {
            let admitted = admit();
            if admitted.is_ok() {
                return admitted;
            }

            // A probe may have just ended the pause, so the request is considered again.
            let Some(ended) = self.running_probe(view, subject, clock.monotonic()) else { return admit() };
            if timeout_at(until, ended).await.is_err() {
                return admitted;
            }
        }
    }

    /// If a request should wait for a running probe, returns a future that resolves when that may have ended.
    fn running_probe(&self, view: &UpstreamView, subject: &Subject, now: Monotonic) -> Option<OwnedNotified> {
        let health = self.sources.get(&key(view))?;
        let locked = health.lock();
        let waits = locked.waits_for_probe(Circuit::of(subject.kind), subject.place, now);
        waits.then(|| Arc::clone(&locked.request_ended).notified_owned())
    }

    /// The latest failure while the circuit is failing for the repository, or the rate limit that pauses its
    /// revalidations or its blobs.
    pub(crate) fn failure(
        &self,
        view: &UpstreamView,
        circuit: Circuit,
        repository: &RepositoryName,
        now: Monotonic,
    ) -> Option<UpstreamFault> {
        let place = Place::of(repository);
        let kind = match circuit {
            Circuit::Blobs => RequestKind::BlobGet,
            Circuit::Manifests => RequestKind::Revalidation,
        };

        let health = self.sources.get(&key(view))?;
        let mut locked = health.lock();
        locked.breaker(circuit).failure(place, now).or_else(|| locked.limits.refusal(kind, place, now))
    }

    /// Whether the repository is not failing, and its downloads have not just met a rate limit.
    pub(crate) fn is_available(
        &self,
        view: &UpstreamView,
        circuit: Circuit,
        repository: &RepositoryName,
        now: Monotonic,
    ) -> bool {
        let place = Place::of(repository);
        let Some(health) = self.sources.get(&key(view)) else { return true };
        let mut locked = health.lock();
        locked.breaker(circuit).failure(place, now).is_none()
            && locked.limits.wait(circuit.download(), place, now).is_none()
    }

    /// Whether any part of the upstream is failing, or has just met a rate limit.
    pub(crate) fn has_pause(&self, view: &UpstreamView, circuit: Circuit, now: Monotonic) -> bool {
        let Some(health) = self.sources.get(&key(view)) else { return false };
        let mut locked = health.lock();
        locked.breaker(circuit).level(now) > 0 || locked.limits.has_any(circuit.download(), now)
    }

    /// The error with which every request of the circuit for the repository would be refused now, because of an outage.
    pub(crate) fn outage(
        &self,
        view: &UpstreamView,
        circuit: Circuit,
        repository: &RepositoryName,
        now: Monotonic,
    ) -> Option<UpstreamFault> {
        let place = Place::of(repository);
        let health = self.sources.get(&key(view))?;
        let mut locked = health.lock();
        if locked.waits_for_probe(circuit, place, now) {
            return None;
        }
        locked.breaker(circuit).refusal(place, now)
    }

    /// The error with which a download from the repository would be refused now, because of an outage or a rate limit.
    pub(crate) fn refusal(
        &self,
        view: &UpstreamView,
        circuit: Circuit,
        repository: &RepositoryName,
        now: Monotonic,
    ) -> Option<UpstreamFault> {
        let health = self.sources.get(&key(view))?;
        let limit = health.lock().limits.refusal(circuit.download(), Place::of(repository), now);
        limit.or_else(|| self.outage(view, circuit, repository, now))
    }

    /// Records the remaining rate limit from the `ratelimit-*` headers of a response.
    pub(crate) fn record_rate_budget(&self, view: &UpstreamView, headers: &HeaderMap, now: Monotonic) {
        let Some(reading) = RateLimitStatus::from_headers(headers, now) else { return };
        self.metrics.rate_budget(view.upstream.id, reading.answer.limit, reading.answer.remaining);

        let health = self.sources.get_or_default(&key(view));
        let mut locked = health.lock();
        if reading.answer.remaining == 0 && locked.budget.as_ref().is_none_or(|before| before.answer.remaining > 0) {
            warn!(
                upstream = %view.label, limit = ?reading.answer.limit, window = ?reading.ttl,
                counted_as = reading.answer.identity.as_deref().unwrap_or_default(),
                "an upstream's rate budget is used up: images that are not cached fail until the rate limit resets"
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
        show(&mut health.lock().manifests, fault, now);
    }

    /// The upstream accounts whose last request failed, each with the time and the error.
    pub(crate) fn failures(
        &self,
        now: Monotonic,
    ) -> impl Iterator<Item = (GroupId, SourceId, Monotonic, UpstreamFault)> {
        self.sources.iter().filter_map(move |((group, source), health)| {
            let locked = health.lock();
            let errors = [&locked.blobs, &locked.manifests].into_iter().filter_map(|breaker| breaker.last_error(now));
            let failure = errors.max_by_key(|error| error.at)?;
            Some((group, source, failure.at, failure.answer.clone()))
        })
    }

    /// The current rate limits and `Retry-After` waits that this gateway has received directly from upstreams. They are
    /// passed on to the other gateways.
    pub(crate) fn report(&self, now: Monotonic) -> Vec<SourceStatus> {
        let statuses = self.sources.iter().map(|((group, source), health)| {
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
                ..SourceStatus::new(group, source)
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

        health.breaker(circuit).apply_report(until, status, self.stagger, now);
        if let (0, 1..) = health.publish(circuit, &self.metrics, now) {
            info!(at = source.base.as_str(), circuit = circuit.label(), %status, "the upstream requested a pause from another gateway: this gateway pauses its requests too");
        }
    }

    /// What the upstream last reported about its rate limit.
    pub(crate) fn rate_budget(&self, view: &UpstreamView) -> Option<RateLimitStatus> {
        let health = self.sources.get(&key(view))?;
        health.lock().budget.clone()
    }

    /// The upstream accounts whose tags are being served unconfirmed, each with the time and the reason.
    pub(crate) fn delays(&self, now: Monotonic) -> impl Iterator<Item = (GroupId, SourceId, Monotonic, &'static str)> {
        self.sources.iter().filter_map(move |((group, source), health)| {
            let locked = health.lock();
            let (at, reason) = match locked.manifests.latest_failure(now).map(|failure| (failure.at, &failure.answer)) {
                Some((at, UpstreamFault::Timeout(_))) => (at, "is slow"),
                Some((at, UpstreamFault::RateLimited { .. })) => (at, LIMITS_RATE),
                Some((at, _)) => (at, "fails for some repositories"),
                None => {
                    let paused_at = locked.limits.paused_revalidations_at;
                    (paused_at.filter(|at| now.since(*at) < LIMIT_SHOWN_FOR)?, LIMITS_RATE)
                }
            };
            Some((group, source, at, reason))
        })
    }
}

/// Records the error of a request for `status`.
fn show(breaker: &mut CircuitBreaker, fault: &UpstreamFault, now: Monotonic) {
    match fault {
        // An error that arises in this gateway says nothing about the upstream.
        UpstreamFault::Full(_) | UpstreamFault::QueueFull | UpstreamFault::Paused { .. } => {}
        // The denial of one image is no outage, and `CredentialGuard` and `Passwords` report problems with credentials.
        UpstreamFault::Denied(_) | UpstreamFault::CredentialsRefused(..) | UpstreamFault::NotRenewed(_) => {
            breaker.show(None, now);
        }
        _ => breaker.show(Some(fault), now),
    }
}

impl RequestGuard {
    fn circuit(&self) -> Circuit {
        Circuit::of(self.subject.kind)
    }

    /// Records that another attempt follows.
    pub(crate) fn record_repeat(&self) {
        self.health.lock().breaker(self.circuit()).record_repeat(self.id);
    }

    /// Records that the answer has taken too long to count as prompt.
    pub(crate) fn record_late_answer(&self) {
        self.health.lock().breaker(self.circuit()).record_late_answer(self.id);
    }

    /// Counts an attempt that is still unanswered as the failure `fault`.
    pub(crate) fn record_overdue(&self, fault: &UpstreamFault) {
        let now = self.clock.monotonic();
        let mut health = self.health.lock();
        health.breaker(self.circuit()).record_overdue(self.id, fault, now);
        self.publish(&mut health, Some(fault), now);
    }

    /// Records that a revalidation has met a rate limit. Returns whether revalidations are paused now.
    pub(crate) fn record_refused_revalidation(&self, fault: &UpstreamFault) -> bool {
        let Subject { kind, place, .. } = self.subject;
        let now = self.clock.monotonic();
        let mut health = self.health.lock();
        if !health.manifests.follows_open_request(self.id) {
            health.limits.record_refused_revalidation(kind, place, fault, now);
        }
        health.limits.refusal(kind, place, now).is_some()
    }

    /// Records that a request without a fallback has met a rate limit. Returns its turn, which is not before `earliest`,
    /// or `None` if waiting is pointless.
    pub(crate) fn take_turn(&self, fault: &UpstreamFault, is_used_up: bool, earliest: Instant) -> Option<Turn> {
        let Subject { kind, place, .. } = self.subject;
        let now = self.clock.monotonic();
        let limits = &mut self.health.lock().limits;
        if limits.wait(kind, place, now).is_none() {
            warn!(
                upstream = %self.label, repository = %self.repository, request = kind.label(), fault = fault.detail(),
                "rate limit reached: requests for this namespace have to wait"
            );
        }
        limits.take_turn((kind, place), fault, is_used_up, earliest, now)
    }

    /// Records that the request is waiting at a rate limit. If it is a pull's, revalidations give way until it ends.
    pub(crate) fn record_waiting(&self) {
        if self.subject.purpose == Purpose::Pull && !self.is_waiting.swap(true, Ordering::Relaxed) {
            self.health.lock().limits.waiting_pulls += 1;
        }
    }

    /// Records how the request has ended. Later calls have no effect on the circuit breaker.
    pub(crate) fn finish(&self, outcome: Outcome<'_>) {
        let Subject { kind, place, .. } = self.subject;
        let now = self.clock.monotonic();
        let mut health = self.health.lock();

        // Registries do not count a download of missing content against their limit, so that says nothing about it.
        if matches!(outcome, Outcome::Served) || (matches!(outcome, Outcome::Missing) && kind.is_revalidation()) {
            health.limits.record_served(kind, place, now);
        }

        let breaker = health.breaker(self.circuit());
        let fault = match outcome {
            Outcome::Served | Outcome::Missing => {
                breaker.show(None, now);
                breaker.record_answer(self.id, now);
                None
            }
            Outcome::Unusable(fault) => {
                show(breaker, fault, now);
                breaker.record_failure(self.id, fault, now);
                Some(fault)
            }
            Outcome::Failed(fault) => {
                self.record_fault(breaker, fault, now);
                Some(fault)
            }
        };
        self.end(&mut health, fault, now);
    }

    fn record_fault(&self, breaker: &mut CircuitBreaker, fault: &UpstreamFault, now: Monotonic) {
        let kind = self.subject.kind;
        let is_limit = matches!(fault, UpstreamFault::RateLimited { .. });
        // A limit that only revalidations meet is shown as a delay.
        if !(is_limit && kind.is_revalidation()) {
            show(breaker, fault, now);
        }

        match fault {
            UpstreamFault::RateLimited { scope: LimitScope::Upstream, .. } if !kind.is_revalidation() => {
                breaker.pause_for_limit(fault, now);
            }
            // The upstream was not asked.
            UpstreamFault::Paused { .. } | UpstreamFault::NotRenewed(_) | UpstreamFault::CredentialsSealed(_) => {}
            _ if is_outage(fault) || (is_limit && kind.is_for_blob()) => breaker.record_failure(self.id, fault, now),
            _ => breaker.record_answer(self.id, now),
        }
    }

    fn end(&self, health: &mut SourceHealth, fault: Option<&UpstreamFault>, now: Monotonic) {
        if self.is_waiting.swap(false, Ordering::Relaxed) {
            health.limits.waiting_pulls -= 1;
        }
        if health.breaker(self.circuit()).end(self.id) {
            self.publish(health, fault, now);
            health.request_ended.notify_waiters();
        }
    }

    /// Shows a change of the breaker's state in the metrics and the log.
    fn publish(&self, health: &mut SourceHealth, fault: Option<&UpstreamFault>, now: Monotonic) {
        let upstream = &self.label;
        let circuit = self.circuit().label();
        match (health.publish(self.circuit(), &self.metrics, now), fault) {
            ((0, 1..), Some(fault)) => {
                let fault = fault.detail();
                let repository = &self.repository;
                warn!(%upstream, circuit, %repository, fault, "circuit breaker opened: the upstream is failing");
            }
            ((1.., 0), None) if health.breaker(self.circuit()).last_error(now).is_none() => {
                health.recovered_at = Some(now);
                info!(%upstream, circuit, "circuit breaker closed: the upstream responds again");
            }
            _ => {}
        }
    }
}

impl Drop for RequestGuard {
    fn drop(&mut self) {
        self.end(&mut self.health.lock(), None, self.clock.monotonic());
    }
}

#[cfg(test)]
#[path = "source_tests.rs"]
mod tests;
