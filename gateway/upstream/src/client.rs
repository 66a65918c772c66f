//! What the requests to upstreams share: the transport, limits, and remembered answers.

use std::sync::Arc;
use std::time::Duration;

use http::header::AUTHORIZATION;
use http::{HeaderMap, Method, StatusCode};
use roadstead_base::config::Timeouts;
use roadstead_base::http_exchange::{ForbiddenAddress, HttpExchange, HttpRequest, HttpResponse, ReferredBy};
use roadstead_base::limits::buffer_memory::{Buffer, BufferBudget, BufferOwner};
use roadstead_base::limits::concurrency::{Requester, SourceLimits};
use roadstead_base::memory::bounded_cache::Cache;
use roadstead_base::memory::ttl_cache::Remembered;
use roadstead_base::metadata::snapshot::UpstreamView;
use roadstead_base::metrics::UpstreamMetrics;
use roadstead_base::telemetry::steps;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::configuration::upstream::{Origin, SourceId, UpstreamUrl};
use roadstead_proto::error::ErrorCode;
use roadstead_proto::image::name::{RepositoryName, Tag};
use roadstead_proto::metadata::fleet::{SourceFailure, SourceStatus};
use roadstead_proto::records::statistics::Counts;
use roadstead_proto::time::{Monotonic, Timestamp};
use roadstead_proto::{limits, trace};
use roadstead_storage::parallel_ranges::{Host, SpeedUp};
use tokio::sync::mpsc;
use url::Url;

use crate::authentication::bearer_token::{Authorization, UpstreamTokens};
use crate::authentication::challenge::SentChallenge;
use crate::authentication::refused_password_backoff::{CredentialGuard, RefusedCredentials, UpstreamAccount};
use crate::error::UpstreamFault;
use crate::health::by_source::{Circuit, CircuitBreakers, REPORTED_SOURCES_MAX};
use crate::health::rate_budget::RateLimitStatus;
use crate::passwords::Passwords;
use crate::requests::classify_response::retry_after;
use crate::requests::concurrency_limits::request_slots;
use crate::requests::deadline::Deadline;
use crate::requests::named_host;
use crate::requests::statistics::{RequestCounter, StatisticsSink};

/// How long a source gets no ranges after it has ignored or refused one, or has damaged a layer; and a busy host fewer.
pub(super) const RANGES_PAUSE: Duration = Duration::from_secs(10 * 60);

/// How long a request that was refused beside speed-ups waits for their connections to close. It doubles.
const FIRST_PAUSE_AFTER_REFUSAL: Duration = Duration::from_millis(100);
const REFUSALS_MAX: u32 = 5;
/// The only pause if the refusal has `Retry-After`. If the next one has it too, the speed-ups were not the cause.
const PAUSE_BEFORE_RETRY_AFTER: Duration = Duration::from_secs(1);

pub(super) type ChallengeKey = (UpstreamId, SourceId, RepositoryName);

/// One request in a chain of redirects. The fields are those of [`HttpRequest`].
#[derive(Clone)]
pub(super) struct Hop<'a> {
    pub(super) method: Method,
    pub(super) url: &'a Url,
    pub(super) headers: HeaderMap,
    pub(super) bulk: bool,
    pub(super) referred_by: Option<ReferredBy>,
}

pub struct UpstreamClient {
    /// Limits requests that wait for response headers.
    requests: Arc<SourceLimits>,
    pub(super) exchange: Arc<dyn HttpExchange>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) tokens: Arc<UpstreamTokens>,
    /// The last challenge of each repository.
    pub(super) challenges: Remembered<ChallengeKey, SentChallenge>,
    /// The last challenge of each source without an account, if it has asked for nothing but the pull of its repository.
    pub(super) anonymous_challenges: Cache<(UpstreamId, SourceId), SentChallenge>,
    /// Sources that have ignored or refused ranges, with the length of their pause.
    pub(super) without_ranges: Remembered<SourceId, Duration>,
    hosts: Cache<Origin, Arc<Host>>,
    /// Where each source has last sent a blob from: its own origin, or the target of its redirect.
    pub(super) blob_origins: Cache<SourceId, Origin>,
    pub(super) guard: Arc<CredentialGuard>,
    pub(super) breakers: CircuitBreakers,
    pub(super) metrics: UpstreamMetrics,
    buffers: Arc<BufferBudget>,
    statistics: StatisticsSink,
}

impl UpstreamClient {
    /// Creates a client over a transport. `stagger` is how much longer this gateway waits than one from which an
    /// upstream requested a wait. The receiver gets a message whenever an upstream refuses its stored credentials.
    pub fn new(
        exchange: Arc<dyn HttpExchange>,
        clock: Arc<dyn Clock>,
        metrics: UpstreamMetrics,
        statistics: StatisticsSink,
        timeouts: Timeouts,
        stagger: Duration,
        passwords: Arc<Passwords>,
    ) -> (Self, mpsc::UnboundedReceiver<RefusedCredentials>) {
        let (guard, refusals) = CredentialGuard::new(Arc::clone(&clock), metrics.clone());
        let guard = Arc::new(guard);
        let buffers = Arc::new(BufferBudget::default());
        let requests = Arc::new(request_slots());
        let tokens = UpstreamTokens::new(
            Arc::clone(&requests),
            Arc::clone(&exchange),
            Arc::clone(&clock),
            timeouts.answer,
            Arc::clone(&guard),
            Arc::clone(&buffers),
            passwords,
        );
        let challenges = Remembered::new(limits::TOKENS_IN_MEMORY, Arc::clone(&clock));
        let without_ranges = Remembered::new(limits::TOKENS_IN_MEMORY, Arc::clone(&clock));
        let breakers = CircuitBreakers::new(stagger, metrics.clone());
        let client = Self {
            requests,
            exchange,
            clock,
            tokens,
            challenges,
            anonymous_challenges: Cache::new(limits::TOKENS_IN_MEMORY),
            without_ranges,
            hosts: Cache::new(limits::TOKENS_IN_MEMORY),
            blob_origins: Cache::new(limits::TOKENS_IN_MEMORY),
            guard,
            breakers,
            metrics,
            buffers,
            statistics,
        };
        (client, refusals)
    }

    /// Checks whether an upstream may have this address.
    ///
    /// # Errors
    /// If the address is not open to upstreams.
    pub async fn check_address(&self, url: &UpstreamUrl) -> Result<(), ForbiddenAddress> {
        self.exchange.check_address(url).await
    }

    /// Whether the connection error for this address would reveal something about a network that is open to upstreams.
    pub async fn reveals_network(&self, url: &UpstreamUrl) -> bool {
        self.exchange.reveals_network(url).await
    }

    /// The fault with which the circuit breaker refuses requests now, if it does. Counts as a request that was not
    /// sent.
    pub fn open_fault(&self, view: &UpstreamView, circuit: Circuit, requester: &Requester) -> Option<UpstreamFault> {
        let fault = self.breakers.refusal(view, circuit, self.clock.monotonic())?;
        self.metrics.request_not_sent(view.upstream.id, circuit.label(), fault.exact_reason());
        // The same steps as for a request that is sent: a pause would show that the host exists.
        trace::step(|| steps::asked(&view.upstream.settings.name));
        trace::step(|| fault.step(&view.upstream.settings.name));
        self.counter(view, requester).paused();
        Some(fault)
    }

    /// Whether the circuit breaker is closed, so that no other upstream has to be asked instead.
    pub fn is_available(&self, view: &UpstreamView, circuit: Circuit) -> bool {
        self.breakers.is_closed(view, circuit)
    }

    /// The last rate budget that the upstream has reported, unless its window has ended.
    pub fn rate_budget(&self, view: &UpstreamView) -> Option<RateLimitStatus> {
        self.breakers.rate_budget(view).filter(|budget| budget.is_valid(self.clock.monotonic()))
    }

    /// Whether the rest of the upstream's rate budget is for clients.
    pub fn is_rate_budget_low(&self, view: &UpstreamView) -> bool {
        self.breakers.rate_budget(view).is_some_and(|budget| budget.is_low(self.clock.monotonic()))
    }

    /// Whether nothing is left of it.
    pub fn is_rate_budget_used_up(&self, view: &UpstreamView) -> bool {
        self.rate_budget(view).is_some_and(|budget| budget.answer.remaining == 0)
    }

    /// Whether the circuit breaker refuses requests now.
    pub fn is_paused(&self, view: &UpstreamView, circuit: Circuit) -> bool {
        self.breakers.refusal(view, circuit, self.clock.monotonic()).is_some()
    }

    /// Notes a repository that an upstream has delivered before the start, to check its password with.
    pub fn add_known_repository(&self, view: &UpstreamView, repository: &RepositoryName) {
        if let Ok(repository) = view.upstream.settings.url.repository(repository) {
            self.guard.record_repository(&UpstreamAccount::of(view), &repository);
        }
    }

    /// Whether downloads are paused because of the upstream's rate limit.
    pub fn is_rate_limited(&self, view: &UpstreamView) -> bool {
        let fault = self.breakers.refusal(view, Circuit::Blobs, self.clock.monotonic());
        fault.is_some_and(|fault| fault.code() == ErrorCode::ResourceExhausted)
    }

    /// Whether requests of a group to an upstream wait for their turn.
    pub fn has_queue(&self, group: GroupId, view: &UpstreamView) -> bool {
        self.guard.has_queue(&view.source) || self.requests.has_queue(group, &view.source)
    }

    /// How long a tag that was confirmed at `checked_at` counts as fresh: its upstream's validity, stretched as the
    /// rate budget shrinks.
    pub fn validity(&self, view: &UpstreamView, tag: &Tag, checked_at: Timestamp, now: Timestamp) -> Duration {
        self.stretched(view, view.upstream.settings.lifetime(tag).0, checked_at, now)
    }

    /// The interval after `since` until an upstream is asked again, stretched in the same way.
    pub fn stretched(&self, view: &UpstreamView, pause: Duration, since: Timestamp, now: Timestamp) -> Duration {
        let monotonic = self.clock.monotonic();
        self.breakers.stretched(view, pause, monotonic.before(now.since(since)), monotonic)
    }

    /// Rate budgets, waits, recoveries and sign-ins, for the other gateways.
    pub fn source_statuses(&self) -> Vec<SourceStatus> {
        let now = self.clock.monotonic();
        self.breakers.report(now).into_iter().chain(self.guard.report(now)).take(REPORTED_SOURCES_MAX).collect()
    }

    /// The sources whose last request or sign-in failed at this gateway, which has the name `gateway`.
    pub fn failing_sources(&self, gateway: &str) -> Vec<SourceStatus> {
        let now = self.clock.monotonic();
        let status = |(group, source, at, fault): (GroupId, SourceId, Monotonic, UpstreamFault)| {
            let refuses_credentials = matches!(fault, UpstreamFault::CredentialsRefused(_));
            let failure = SourceFailure {
                gateway: gateway.to_owned(),
                age: now.since(at),
                cause: fault.to_string(),
                refuses_credentials,
            };
            SourceStatus { failure: Some(failure), ..SourceStatus::new(group, source) }
        };
        // Two limits, so that refusals, which last for days, do not hide an outage.
        let refusals = self.guard.failures(now).chain(self.tokens.passwords.failures()).take(REPORTED_SOURCES_MAX / 2);
        refusals.chain(self.breakers.failures(now)).take(REPORTED_SOURCES_MAX).map(status).collect()
    }

    /// Applies the reports of other gateways, which were requested at `requested_at`.
    pub fn apply_source_statuses(&self, statuses: &[SourceStatus], requested_at: Monotonic) {
        statuses.iter().for_each(|status| self.guard.apply(status, requested_at));
        self.breakers.apply(statuses, requested_at, self.clock.monotonic());
    }

    /// The memory budget for responses that are read whole.
    pub fn buffers(&self) -> &Arc<BufferBudget> {
        &self.buffers
    }

    pub(super) fn buffer(&self, view: &UpstreamView) -> Buffer {
        Buffer::new(&self.buffers, BufferOwner::Group(view.pulling_group()))
    }

    pub(super) fn counter(&self, view: &UpstreamView, requester: &Requester) -> RequestCounter {
        RequestCounter::new(Arc::clone(&self.statistics), Arc::clone(&self.clock), view.upstream.id, requester)
    }

    /// Counts a fault for content that turned out to be damaged after its request had succeeded.
    pub fn count_damage(&self, view: &UpstreamView, requester: &Requester) {
        self.counter(view, requester).add_total(Counts { upstream_faults: 1, ..Counts::default() });
        // Its ranges may be what is wrong.
        self.avoid_ranges(view, RANGES_PAUSE);
    }

    /// Downloads from this source use one connection for `pause`, unless a longer pause has begun.
    pub(super) fn avoid_ranges(&self, view: &UpstreamView, pause: Duration) {
        if self.without_ranges.get(&view.source).is_none_or(|running| running <= pause) {
            self.without_ranges.insert(view.source.clone(), pause, pause);
        }
    }

    pub(super) fn host(&self, url: &Url) -> Arc<Host> {
        self.hosts.get_or_default(&Origin::of(url))
    }

    /// Permits a prefetch, unless the host of the upstream's blobs has refused as many connections.
    pub fn speed_up(&self, view: &UpstreamView) -> Option<SpeedUp> {
        let own = || Origin::of(&view.upstream.settings.url.api(""));
        self.hosts.get_or_default(&self.blob_origins.get(&view.source).unwrap_or_else(own)).speed_up()
    }

    /// Withdraws the speed-ups at the host of `url` if `fault` says that it is busy. If they may be the cause, waits until the
    /// request is worth repeating, and returns `true`. It has been repeated `repeats` times.
    pub(super) async fn gives_way(
        &self,
        view: &UpstreamView,
        url: &Url,
        fault: &UpstreamFault,
        repeats: u32,
        deadline: &Deadline,
    ) -> bool {
        if !matches!(
            fault,
            UpstreamFault::RateLimited { .. } | UpstreamFault::Status { status: StatusCode::SERVICE_UNAVAILABLE, .. }
        ) {
            return false;
        }
        // The first prefetches count at the registry, because the target of its redirects is not known yet.
        let hosts = [url, &view.upstream.settings.url.api("")].map(|url| self.host(url).give_way(RANGES_PAUSE));
        let (pause, most) = match fault.retry_after() {
            Some(_) => (PAUSE_BEFORE_RETRY_AFTER, 1),
            None => (FIRST_PAUSE_AFTER_REFUSAL * 2u32.pow(repeats), REFUSALS_MAX),
        };
        let is_repeated = hosts.contains(&true) && repeats < most && pause < deadline.remaining() / 2;
        if is_repeated {
            tokio::time::sleep(pause).await;
        }
        is_repeated
    }

    pub fn passwords(&self) -> &Arc<Passwords> {
        &self.tokens.passwords
    }

    pub fn metrics(&self) -> &UpstreamMetrics {
        &self.metrics
    }

    /// Sends an HTTP request, and repeats it if the gateway's own ranges or prefetches may have caused its refusal.
    pub(super) async fn send(
        &self,
        view: &UpstreamView,
        hop: Hop<'_>,
        authorization: Option<&Authorization>,
        deadline: &Deadline,
    ) -> Result<HttpResponse, UpstreamFault> {
        let mut repeats = 0;
        loop {
            let response = self.send_once(view, hop.clone(), authorization, deadline).await?;
            let fault = UpstreamFault::of_status(response.status, retry_after(&response.headers, self.clock.now()));
            if !self.gives_way(view, hop.url, &fault, repeats, deadline).await {
                return Ok(response);
            }
            repeats += 1;
        }
    }

    /// Sends one HTTP request when it is its turn.
    pub(super) async fn send_once(
        &self,
        view: &UpstreamView,
        Hop { method, url, mut headers, bulk, referred_by }: Hop<'_>,
        authorization: Option<&Authorization>,
        deadline: &Deadline,
    ) -> Result<HttpResponse, UpstreamFault> {
        // Response headers may take hundreds of KiB until they are complete.
        let _slot = deadline.turn(&self.requests, &view.source).await?;
        headers.extend(authorization.map(|authorization| (AUTHORIZATION, authorization.header.clone())));
        let timeout = deadline.remaining();
        if timeout.is_zero() {
            return Err(deadline.over());
        }
        let group = Some(view.upstream.group);
        let ca = view.upstream.settings.ca.clone();
        let request =
            HttpRequest { method, url: url.clone(), headers, body: None, timeout, bulk, referred_by, group, ca };
        deadline.waits_for(url);
        named_host::send(&*self.exchange, request).await
    }
}

#[cfg(test)]
#[path = "client_tests.rs"]
mod tests;
