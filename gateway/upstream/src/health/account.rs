//! The one record of the health of each account at an upstream registry. The waits of pulls, the pauses of requests and
//! `status` all read it.
//!
//! Each group (tenant) has its own record for an account, so that a rate limit reached by one group does not stop
//! another. The record has the [failures](super::failures) of blobs and of everything else, the recent
//! [refusals by a rate limit](super::rate_limits), and what is left of that limit.
//!
//! Once a second, gateways exchange the rate limits and the pauses of token services that they have received
//! (`HealthRecords::report`, `HealthRecords::apply`). A gateway applies such a report like a response of its own.
//! It does not forward the report, which would otherwise circulate for ever. It ignores the report if the registry
//! limits by IP address and the reporting gateway has another address. Failures are not shared, because they may lie in
//! a gateway's own network.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use http::{HeaderMap, StatusCode};
use parking_lot::Mutex;
use roadstead_base::limits::concurrency::Requesters;
use roadstead_base::memory::bounded_cache::Cache;
use roadstead_base::memory::ttl_cache::Timed;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::configuration::upstream::SourceId;
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::limits;
use roadstead_proto::metadata::fleet::SourceStatus;
use roadstead_proto::time::Monotonic;
use tokio::time::Instant;
use tracing::{info, warn};

use super::failures::Failures;
use super::rate_budget::RateLimitStatus;
use super::rate_limits::{RETRY_AFTER_MAX, RateLimits, TokenLimit, Turn};
use super::subject::{Place, Subject};
use super::unattended::Unattended;
use crate::error::{Result, UpstreamAnswer, UpstreamFault};
use crate::metrics::UpstreamMetrics;
use crate::request_kind::{Purpose, RequestKind};

/// How long `status` shows the error of the last request, if no other request follows.
const ERROR_SHOWN_FOR: Duration = Duration::from_mins(15);
/// How long `status` says that revalidations give way to a rate limit, after they last did.
const LIMIT_SHOWN_FOR: Duration = Duration::from_mins(1);
/// Most upstream accounts in the status report that a gateway sends to the others each second. That is about 100 KiB.
pub(crate) const REPORTED_SOURCES_MAX: usize = 1000;

/// The kind of content that a request is for. Each is judged separately, because they often come from different hosts.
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
struct CircuitHealth {
    failures: Failures,
    /// When any request last got a prompt answer.
    answered_at: Monotonic,
    /// Whether the metrics say that some part is failing.
    is_shown_failing: bool,
    /// The error of the last request that ended, of whatever kind. It is only shown.
    last_error: Option<Timed<UpstreamFault>>,
}

#[derive(Debug, Default)]
struct AccountHealth {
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
    /// When the upstream was last found to work again: a connection test succeeded, or an answer ended an outage.
    recovered_at: Option<Monotonic>,
    circuits: [CircuitHealth; 2],
    limits: RateLimits,
    token_limit: TokenLimit,
    unattended: Unattended,
    /// Each revalidation holds a clone during its first attempt.
    first_attempts: Arc<()>,
}

impl AccountHealth {
    fn circuit(&mut self, circuit: Circuit) -> &mut CircuitHealth {
        &mut self.circuits[circuit as usize]
    }

    /// Stops showing the errors up to `at`, because a connection test or another gateway reached the upstream then.
    fn apply_recovery(&mut self, at: Monotonic) {
        for circuit in &mut self.circuits {
            circuit.last_error.take_if(|error| error.at <= at);
        }
    }

    /// Brings the gauges of a circuit up to date.
    fn publish(&mut self, circuit: Circuit, metrics: &UpstreamMetrics, now: Monotonic) {
        let is_failing = self.circuit(circuit).failures.latest(now).is_some();
        if std::mem::replace(&mut self.circuit(circuit).is_shown_failing, is_failing) != is_failing {
            for upstream in &self.upstreams {
                metrics.failing(*upstream, circuit.label(), is_failing);
            }
        }
    }

    /// Records the error of a request for `status`.
    fn show(&mut self, circuit: Circuit, fault: &UpstreamFault, now: Monotonic) {
        self.circuit(circuit).last_error = match fault {
            // The upstream was not asked.
            UpstreamFault::Full(_) | UpstreamFault::QueueFull | UpstreamFault::Paused { .. } => return,
            // The denial of one image is no outage, and `CredentialGuard` and `Passwords` report problems with credentials.
            UpstreamFault::Denied(_) | UpstreamFault::CredentialsRefused(..) | UpstreamFault::NotRenewed(_) => None,
            _ => Some(Timed { answer: fault.clone(), at: now, ttl: ERROR_SHOWN_FOR }),
        };
    }
}

type SharedHealth = Arc<Mutex<AccountHealth>>;

/// The health of each account at an upstream registry. Each group has its own.
pub(crate) struct HealthRecords {
    accounts: Cache<(GroupId, SourceId), SharedHealth>,
    metrics: UpstreamMetrics,
    pub(crate) clock: Arc<dyn Clock>,
}

/// A running request, which records what it shows about its upstream.
pub(crate) struct RequestGuard<'a> {
    records: &'a HealthRecords,
    health: SharedHealth,
    view: &'a UpstreamView,
    subject: Subject<'a>,
    place: Place,
    began: Monotonic,
    began_while_failing: bool,
    /// Set if such requests have just met a rate limit: what is left of the wait that the upstream has asked for.
    pub(crate) limit_wait: Option<Duration>,
    is_waiting: AtomicBool,
}

impl HealthRecords {
    pub(crate) fn new(metrics: UpstreamMetrics, clock: Arc<dyn Clock>) -> Self {
        Self { accounts: Cache::new(limits::SOURCES_IN_MEMORY), metrics, clock }
    }

    fn of(&self, view: &UpstreamView) -> SharedHealth {
        self.accounts.get_or_default(&(view.pulling_group(), view.source.clone()))
    }

    /// Reads the record of an upstream, if it has one.
    fn read<T: Default>(&self, view: &UpstreamView, read: impl FnOnce(&mut AccountHealth, Monotonic) -> T) -> T {
        let health = self.accounts.get(&(view.pulling_group(), view.source.clone()));
        health.map(|health| read(&mut health.lock(), self.clock.monotonic())).unwrap_or_default()
    }

    /// Begins a request.
    ///
    /// # Errors
    /// If the upstream has asked for a pause of such requests.
    pub(crate) fn begin<'a>(&'a self, view: &'a UpstreamView, subject: Subject<'a>) -> Result<RequestGuard<'a>> {
        let now = self.clock.monotonic();
        let place = Place::of(subject.repository);
        let circuit = Circuit::of(subject.kind);
        let health = self.of(view);
        let mut locked = health.lock();
        if !locked.upstreams.contains(&view.upstream.id) {
            locked.upstreams.push(view.upstream.id);
            self.metrics.failing(view.upstream.id, circuit.label(), locked.circuit(circuit).is_shown_failing);
        }

        let mut limit_wait = None;
        if !subject.is_resume {
            if let Some(fault) = locked.limits.refusal(subject.kind, place, now) {
                return Err(fault);
            }
            limit_wait = locked.limits.wait(subject.kind, place, now);
        }

        let began_while_failing = locked.circuit(circuit).failures.is_failing(place, now);
        drop(locked);
        let is_waiting = AtomicBool::new(false);
        Ok(RequestGuard {
            records: self,
            health,
            view,
            subject,
            place,
            began: now,
            began_while_failing,
            limit_wait,
            is_waiting,
        })
    }

    pub(crate) fn is_failing(&self, view: &UpstreamView, circuit: Circuit, repository: &RepositoryName) -> bool {
        self.read(view, |health, now| health.circuit(circuit).failures.is_failing(Place::of(repository), now))
    }

    /// The error of a request for the repository, if a rate limit pauses such requests.
    pub(crate) fn pause(
        &self,
        view: &UpstreamView,
        kind: RequestKind,
        repository: &RepositoryName,
    ) -> Option<UpstreamFault> {
        self.read(view, |health, now| health.limits.refusal(kind, Place::of(repository), now))
    }

    /// Whether downloads have just met a rate limit: those from the namespace of `repository`, or else any.
    pub(crate) fn has_limit(&self, view: &UpstreamView, circuit: Circuit, repository: Option<&RepositoryName>) -> bool {
        self.read(view, |health, now| match repository {
            Some(repository) => health.limits.wait(circuit.download(), Place::of(repository), now).is_some(),
            None => health.limits.has_any(circuit.download(), now),
        })
    }

    /// The error of a request for a new token, if the token service has asked for a pause.
    pub(crate) fn token_pause(&self, view: &UpstreamView) -> Option<UpstreamFault> {
        self.read(view, |health, now| health.token_limit.refusal(now))
    }

    /// Returns the function that records the outcome of a request for a token. The request may outlive `view`.
    pub(crate) fn token_recorder(&self, view: &UpstreamView) -> impl FnOnce(Option<&UpstreamFault>) + use<> {
        let health = self.of(view);
        let clock = Arc::clone(&self.clock);
        move |fault| health.lock().token_limit.record(fault, clock.monotonic())
    }

    /// Records the remaining rate limit from the `ratelimit-*` headers of a response.
    pub(crate) fn record_rate_budget(&self, view: &UpstreamView, headers: &HeaderMap) {
        let Some(reading) = RateLimitStatus::from_headers(headers, self.clock.monotonic()) else { return };
        self.metrics.rate_budget(view.upstream.id, reading.answer.limit, reading.answer.remaining);

        let health = self.of(view);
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

    /// What the upstream last reported about its rate limit. `None` if the time window of that report has ended.
    pub(crate) fn rate_budget(&self, view: &UpstreamView) -> Option<RateLimitStatus> {
        self.read(view, |health, now| health.budget.clone().filter(|budget| budget.is_valid(now)))
    }

    /// Records that a connection test worked.
    pub(crate) fn record_recovery(&self, view: &UpstreamView) {
        let now = self.clock.monotonic();
        let health = self.of(view);
        let mut locked = health.lock();
        locked.recovered_at = Some(now);
        locked.apply_recovery(now);
    }

    /// Records that a connection test, or the body of a manifest, has failed.
    pub(crate) fn record_error(&self, view: &UpstreamView, fault: &UpstreamFault) {
        self.of(view).lock().show(Circuit::Manifests, fault, self.clock.monotonic());
    }

    /// The upstream accounts whose last request failed, each with the time and the error.
    pub(crate) fn failures(
        &self,
        now: Monotonic,
    ) -> impl Iterator<Item = (GroupId, SourceId, Monotonic, UpstreamFault)> {
        self.accounts.iter().filter_map(move |((group, source), health)| {
            let locked = health.lock();
            let errors = locked.circuits.iter().filter_map(|circuit| circuit.last_error.as_ref());
            let failure = errors.filter(|error| error.is_valid(now)).max_by_key(|error| error.at)?;
            Some((group, source, failure.at, failure.answer.clone()))
        })
    }

    /// The upstream accounts whose tags are being served unconfirmed, each with the time and the reason.
    pub(crate) fn delays(&self, now: Monotonic) -> impl Iterator<Item = (GroupId, SourceId, Monotonic, &'static str)> {
        self.accounts.iter().filter_map(move |((group, source), health)| {
            let mut locked = health.lock();
            let (at, reason) = match locked.circuit(Circuit::Manifests).failures.latest(now) {
                Some(Timed { answer: UpstreamFault::Timeout(_), at, .. }) => (*at, "is slow"),
                Some(failure) => (failure.at, "fails for some repositories"),
                None => {
                    let paused_at = locked.limits.paused_revalidations_at;
                    let recent = paused_at.filter(|at| now.since(*at) < LIMIT_SHOWN_FOR);
                    (recent.or(locked.token_limit.paused_since(now))?, "limits the rate of requests")
                }
            };
            Some((group, source, at, reason))
        })
    }

    /// The current rate limits and pauses that this gateway has received directly from upstreams. They are passed on to
    /// the other gateways. This also resets the gauges of the upstreams whose failures have lapsed.
    pub(crate) fn report(&self, now: Monotonic) -> Vec<SourceStatus> {
        let statuses = self.accounts.iter().map(|((group, source), health)| {
            let mut locked = health.lock();
            for circuit in [Circuit::Blobs, Circuit::Manifests] {
                locked.publish(circuit, &self.metrics, now);
            }

            SourceStatus {
                counted: locked.identity.clone(),
                rate: match &locked.budget {
                    Some(reading) if locked.is_local => reading.to_reading(now),
                    _ => None,
                },
                token_pause: locked.token_limit.requested_wait(now),
                recovered: locked.recovered_at.map(|at| now.since(at)),
                ..SourceStatus::new(group, source)
            }
        });
        statuses.filter(SourceStatus::is_news).take(REPORTED_SOURCES_MAX).collect()
    }

    /// Adopts the rate limits, pauses and recoveries that other gateways report. A report gives each event's age, which
    /// is subtracted from `requested_at`, the time at which this gateway asked for the reports. Using that time instead
    /// of the current one ensures that no event looks newer than it is.
    pub(crate) fn apply(&self, statuses: &[SourceStatus], requested_at: Monotonic) {
        for status in statuses {
            let reading = status.rate.as_ref();
            let reading =
                reading.and_then(|rate| RateLimitStatus::from_reading(rate, status.counted.clone(), requested_at));

            let health = self.accounts.get_or_default(&(status.group, status.source.clone()));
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

            if let Some(wait) = status.token_pause {
                let fault = UpstreamFault::of_status(StatusCode::TOO_MANY_REQUESTS, None).of_token_service();
                locked.token_limit.pause_for(&fault, wait.min(RETRY_AFTER_MAX), requested_at);
            }
        }
    }
}

impl RequestGuard<'_> {
    fn circuit(&self) -> Circuit {
        Circuit::of(self.subject.kind)
    }

    fn now(&self) -> Monotonic {
        self.records.clock.monotonic()
    }

    pub(crate) fn is_failing(&self) -> bool {
        self.health.lock().circuit(self.circuit()).failures.is_failing(self.place, self.now())
    }

    /// Whether another attempt is worth while. It is not if the upstream has been failing since before the request.
    pub(crate) fn may_repeat(&self) -> bool {
        !(self.subject.is_resume || (self.began_while_failing && self.is_failing()))
    }

    /// Whether the upstream has answered another request since this one began. Its silence may then be that of a
    /// connection which an earlier outage has left dead.
    pub(crate) fn is_overtaken(&self) -> bool {
        self.health.lock().circuit(self.circuit()).answered_at > self.began
    }

    /// Records that an attempt has failed, or has been silent for too long. The requests of an outage that has ended do
    /// not begin another one.
    pub(crate) fn record_failure(&self, fault: &UpstreamFault) {
        let (circuit, now) = (self.circuit(), self.now());
        let mut health = self.health.lock();
        if health.recovered_at > Some(self.began) {
            return;
        }

        let CircuitHealth { failures, is_shown_failing, .. } = health.circuit(circuit);
        failures.record_failure(self.place, fault, now);

        if !*is_shown_failing && failures.is_failing(self.place, now) {
            health.publish(circuit, &self.records.metrics, now);
            warn!(
                upstream = %self.view.label, content = circuit.label(), repository = %self.subject.repository,
                fault = fault.detail(), "the upstream is failing"
            );
        }
    }

    /// Records that the upstream has answered an attempt promptly.
    pub(crate) fn record_answer(&self) {
        let (circuit, now) = (self.circuit(), self.now());
        let mut health = self.health.lock();
        health.circuit(circuit).answered_at = now;
        if health.circuit(circuit).failures.record_answer(self.place) {
            health.recovered_at = Some(now);
            health.publish(circuit, &self.records.metrics, now);
            info!(upstream = %self.view.label, content = circuit.label(), "the upstream responds again");
        }
    }

    /// Marks the first attempt of a revalidation as running, until the result is dropped.
    pub(crate) fn first_attempt(&self) -> Arc<()> {
        Arc::clone(&self.health.lock().first_attempts)
    }

    /// Records that a revalidation has met a rate limit. Returns whether revalidations are paused now.
    ///
    /// Errors tend to arrive before answers, so in a burst they would seem to be in a row although they are not. The
    /// refusal of a first attempt that will be repeated therefore counts only if no other one is running.
    pub(crate) fn record_refused_revalidation(&self, fault: &UpstreamFault, awaits_first_repeat: bool) -> bool {
        let (kind, now) = (self.subject.kind, self.now());
        let mut health = self.health.lock();
        if !awaits_first_repeat || Arc::strong_count(&health.first_attempts) == 1 {
            health.limits.record_refused_revalidation(kind, self.place, fault, now);
        }
        health.limits.refusal(kind, self.place, now).is_some()
    }

    /// Records that a request without a fallback has met a rate limit. Returns its turn, which is not before `earliest`,
    /// or `None` if waiting is pointless.
    pub(crate) fn take_turn(&self, fault: &UpstreamFault, is_used_up: bool, earliest: Instant) -> Option<Turn> {
        let (kind, now) = (self.subject.kind, self.now());
        let limits = &mut self.health.lock().limits;
        if limits.wait(kind, self.place, now).is_none() {
            warn!(
                upstream = %self.view.label, repository = %self.subject.repository, request = kind.label(),
                fault = fault.detail(), "rate limit reached: requests for this namespace have to wait"
            );
        }
        limits.take_turn((kind, self.place), fault, is_used_up, earliest, now)
    }

    /// Records that the request is waiting at a rate limit. If it is a pull's, revalidations give way until it ends.
    pub(crate) fn record_waiting(&self) {
        if self.subject.purpose == Purpose::Pull && !self.is_waiting.swap(true, Ordering::Relaxed) {
            self.health.lock().limits.waiting_pulls += 1;
        }
    }

    /// Completes when the request has to end, because no pull waits for it, and [too many](super::unattended) such
    /// requests are running. `silence` is how long a response may take and still count as prompt.
    pub(crate) async fn displaced(&self, requesters: &Requesters, silence: Duration) {
        loop {
            requesters.all_left().await;
            let place = self.health.lock().unattended.add(silence);
            let _cancelled = place.await;
            if requesters.have_left() {
                return;
            }
        }
    }

    /// Records how the request has ended.
    pub(crate) fn finish<T>(&self, answer: &Result<UpstreamAnswer<T>>) {
        let (kind, now) = (self.subject.kind, self.now());
        if matches!(answer, Err(UpstreamFault::Timeout(_))) && self.is_overtaken() {
            return;
        }

        let mut health = self.health.lock();
        match answer {
            // A limit that only revalidations meet is shown as a delay.
            Err(UpstreamFault::RateLimited { .. }) if kind.is_revalidation() => {}
            Err(fault) => health.show(self.circuit(), fault, now),
            Ok(answer) => {
                health.circuit(self.circuit()).last_error = None;
                // Registries do not count a download of missing content against their limit, so that says nothing about it.
                if matches!(answer, UpstreamAnswer::Here(_)) || kind.is_revalidation() {
                    health.limits.record_served(kind, self.place, now);
                }
            }
        }
    }
}

impl Drop for RequestGuard<'_> {
    fn drop(&mut self) {
        if *self.is_waiting.get_mut() {
            self.health.lock().limits.waiting_pulls -= 1;
        }
    }
}

#[cfg(test)]
#[path = "account_tests.rs"]
mod tests;
