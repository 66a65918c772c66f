//! The client that all requests to upstreams share. It holds the HTTP transport, the concurrency limits, the health of
//! the upstreams, and cached tokens and challenges.

use std::sync::Arc;
use std::time::Duration;

use crate::metrics::UpstreamMetrics;
use crate::parallel_ranges::{BlobHost, SpeedUpPermit};
use http::header::AUTHORIZATION;
use http::{HeaderMap, Method, StatusCode};
use roadstead_base::config::Timeouts;
use roadstead_base::http_exchange::{ForbiddenAddress, HttpExchange, HttpRequest, HttpResponse, ReferredBy};
use roadstead_base::limits::buffer_memory::{Buffer, BufferBudget, BufferOwner};
use roadstead_base::limits::concurrency::{Requester, SourceLimits};
use roadstead_base::memory::bounded_cache::Cache;
use roadstead_base::memory::ttl_cache::TtlCache;
use roadstead_base::telemetry::steps;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::configuration::upstream::{Origin, SourceId, UpstreamUrl};
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::metadata::fleet::{SourceFailure, SourceStatus};
use roadstead_proto::records::statistics::Counts;
use roadstead_proto::time::Monotonic;
use roadstead_proto::{limits, trace};
use tokio::sync::mpsc;
use url::Url;

use crate::authentication::credential_guard::{CredentialGuard, RefusedCredentials, UpstreamAccount};
use crate::authentication::token::{Authorization, UpstreamTokens};
use crate::error::{Result, UpstreamFault};
use crate::health::account::{Circuit, HealthRecords, REPORTED_SOURCES_MAX};
use crate::health::rate_budget::RateLimitStatus;
use crate::passwords::Passwords;
use crate::protocol::accounting::{RequestCounter, StatisticsSink};
use crate::protocol::challenge::SentChallenge;
use crate::protocol::concurrency_limits::request_slots;
use crate::protocol::deadline::Deadline;
use crate::protocol::error_context;
use crate::protocol::status::retry_after;
use crate::request_kind::RequestKind;
use crate::requests::pacing::{Pacing, RequestHash};

/// How long a pull waits for a failing upstream if it can do without the answer.
pub const FAILING_WAIT: Duration = Duration::from_secs(1);

/// How long the gateway avoids parallel range requests to an upstream that has ignored or refused one, or has sent a
/// damaged layer. After a 429 or 503, a host also gets fewer parallel ranges and prefetches for this long.
pub(super) const RANGES_PAUSE: Duration = Duration::from_mins(10);

/// The first pause before a request is repeated after a 429 or 503. The gateway's own parallel range requests and
/// prefetches may have overloaded the host, and the pause gives them time to close. It doubles with each repeat.
const FIRST_PAUSE_AFTER_REFUSAL: Duration = Duration::from_millis(100);
const REFUSALS_MAX: u32 = 5;
/// The pause before the single retry of a request that got 429 or 503 with `Retry-After`. During the pause, the gateway
/// closes its parallel range requests and prefetches to the host, in case they caused the overload.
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
    /// Limits how many upstream requests may wait for their response headers at once.
    requests: Arc<SourceLimits>,
    pub(super) exchange: Arc<dyn HttpExchange>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) tokens: Arc<UpstreamTokens>,
    /// The last `WWW-Authenticate` challenge of each repository, so that later requests can authenticate without a 401
    /// first.
    pub(super) challenges: TtlCache<ChallengeKey, SentChallenge>,
    /// For each anonymous upstream, its last `WWW-Authenticate` challenge, which is reused for its other repositories.
    /// A challenge is stored here only if it asks for a plain `pull` scope.
    pub(super) anonymous_challenges: Cache<(UpstreamId, SourceId), SentChallenge>,
    /// The upstreams that get no parallel range requests for now, because they have ignored or refused one. The value
    /// is how long this lasts.
    pub(super) without_ranges: TtlCache<SourceId, Duration>,
    hosts: Cache<Origin, Arc<BlobHost>>,
    /// For each upstream, the origin that served its last blob: the registry itself, or the target of its redirect.
    pub(super) blob_origins: Cache<SourceId, Origin>,
    pub(super) guard: Arc<CredentialGuard>,
    pub(super) health: Arc<HealthRecords>,
    pub(super) pacing: Pacing,
    pub(super) metrics: UpstreamMetrics,
    /// How long a revalidation waits before it sends another attempt.
    pub(super) stale_timeout: Duration,
    buffers: Arc<BufferBudget>,
    statistics: StatisticsSink,
}

impl UpstreamClient {
    /// Creates a client that sends its requests over `exchange`. The returned receiver gets a message whenever an
    /// upstream refuses its stored credentials.
    pub fn new(
        exchange: Arc<dyn HttpExchange>,
        clock: Arc<dyn Clock>,
        metrics: UpstreamMetrics,
        statistics: StatisticsSink,
        timeouts: Timeouts,
        passwords: Arc<Passwords>,
    ) -> (Self, mpsc::UnboundedReceiver<RefusedCredentials>) {
        let (guard, refusals) = CredentialGuard::new(Arc::clone(&clock), metrics.clone());
        let guard = Arc::new(guard);
        let buffers = Arc::new(BufferBudget::default());
        let requests = Arc::new(request_slots());
        let health = Arc::new(HealthRecords::new(metrics.clone(), Arc::clone(&clock)));
        let tokens = UpstreamTokens::new(
            Arc::clone(&requests),
            Arc::clone(&exchange),
            Arc::clone(&health),
            timeouts,
            Arc::clone(&guard),
            Arc::clone(&buffers),
            passwords,
        );

        let challenges = TtlCache::new(limits::TOKENS_IN_MEMORY, Arc::clone(&clock));
        let without_ranges = TtlCache::new(limits::TOKENS_IN_MEMORY, Arc::clone(&clock));
        let pacing = Pacing::new(Arc::clone(&clock));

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
            health,
            pacing,
            metrics,
            stale_timeout: timeouts.stale,
            buffers,
            statistics,
        };
        (client, refusals)
    }

    /// Checks whether an upstream may have this address.
    ///
    /// # Errors
    /// If the network policy forbids the address.
    pub async fn check_address(&self, url: &UpstreamUrl) -> Result<(), ForbiddenAddress> {
        self.exchange.check_address(url).await
    }

    /// Whether details of a connection error for this URL could tell a user something about a private network. That is
    /// possible behind a proxy, or if the operator allows upstreams in private networks and the host has no purely
    /// public address.
    pub async fn reveals_network(&self, url: &UpstreamUrl) -> bool {
        self.exchange.reveals_network(url).await
    }

    /// How long a response may take and still count as prompt.
    pub(super) fn patience(&self) -> Duration {
        self.tokens.timeouts.patience()
    }

    /// Whether the repository, its namespace or the whole upstream is [failing](crate::health::failures).
    pub fn is_failing(&self, view: &UpstreamView, circuit: Circuit, repository: &RepositoryName) -> bool {
        self.health.is_failing(view, circuit, repository)
    }

    /// Completes when the upstream is failing, but not before [`FAILING_WAIT`].
    pub async fn until_failing(&self, view: &UpstreamView, circuit: Circuit, repository: &RepositoryName) {
        loop {
            tokio::time::sleep(FAILING_WAIT).await;
            if self.is_failing(view, circuit, repository) {
                return;
            }
        }
    }

    /// Completes when a pull should take what is stored of a tag or list: the upstream is failing now, and still is after
    /// [`FAILING_WAIT`].
    pub async fn keeps_failing(&self, view: &UpstreamView, repository: &RepositoryName) {
        if !self.is_failing(view, Circuit::Manifests, repository) {
            std::future::pending::<()>().await;
        }
        self.until_failing(view, Circuit::Manifests, repository).await;
    }

    /// Whether optional requests are welcome: the repository is not failing, and has not just met a rate limit.
    pub fn is_available(&self, view: &UpstreamView, circuit: Circuit, repository: &RepositoryName) -> bool {
        !self.is_failing(view, circuit, repository) && !self.health.has_limit(view, circuit, Some(repository))
    }

    /// The rate limit that pauses the repository's blobs, or keeps its tags from being revalidated.
    pub fn pause(&self, view: &UpstreamView, circuit: Circuit, repository: &RepositoryName) -> Option<UpstreamFault> {
        match circuit {
            Circuit::Blobs => self.health.pause(view, RequestKind::BlobGet, repository),
            Circuit::Manifests => {
                self.health.pause(view, RequestKind::Revalidation, repository).or_else(|| self.health.token_pause(view))
            }
        }
    }

    /// Records that a request gets `fault` without being sent.
    pub fn note_not_sent(&self, view: &UpstreamView, circuit: Circuit, requester: &Requester, fault: &UpstreamFault) {
        trace::step(|| steps::asked(&view.upstream.settings.name));
        trace::step(|| fault.step(&view.upstream.settings.name));
        if matches!(fault, UpstreamFault::Paused { .. }) {
            self.metrics.request_not_sent(view.upstream.id, circuit.label(), fault.exact_reason());
            self.counter(view, requester).paused();
        }
    }

    /// What the upstream last reported about its rate limit. `None` if the time window of that report has ended.
    pub fn rate_budget(&self, view: &UpstreamView) -> Option<RateLimitStatus> {
        self.health.rate_budget(view)
    }

    /// Whether the upstream's rate limit is nearly reached. Optional requests should then be skipped, to leave the rest
    /// of the limit to the pulls of clients.
    pub fn is_rate_budget_low(&self, view: &UpstreamView) -> bool {
        self.health.rate_budget(view).is_some_and(|budget| budget.is_low(self.clock.monotonic()))
    }

    /// Whether the upstream reports that no request is left in the current window of its rate limit.
    pub fn is_rate_budget_used_up(&self, view: &UpstreamView) -> bool {
        self.rate_budget(view).is_some_and(|budget| budget.answer.remaining == 0)
    }

    /// Notes a repository that the upstream served before this gateway started. It is used to test the upstream's
    /// password.
    pub fn add_known_repository(&self, view: &UpstreamView, repository: &RepositoryName) {
        if let Ok(repository) = view.upstream.settings.url.repository(repository) {
            self.guard.record_repository(&UpstreamAccount::of(view), &repository);
        }
    }

    /// Whether the upstream has accepted its password at this gateway, and has not rejected it since.
    pub fn is_signed_in(&self, view: &UpstreamView) -> bool {
        self.guard.is_accepted(&view.source)
    }

    /// What this gateway tells the other gateways about upstreams: remaining rate limits, pauses of token services,
    /// recoveries from outages, and successful sign-ins.
    pub fn source_statuses(&self) -> Vec<SourceStatus> {
        let now = self.clock.monotonic();
        self.health.report(now).into_iter().chain(self.guard.report(now)).take(REPORTED_SOURCES_MAX).collect()
    }

    /// The upstream accounts whose last request or sign-in failed at this gateway, or whose tags it serves unconfirmed.
    /// `gateway` is this gateway's name, for the report.
    pub fn failing_sources(&self, gateway: &str) -> Vec<SourceStatus> {
        let now = self.clock.monotonic();
        let status = |(group, source, at, fault): (GroupId, SourceId, Monotonic, UpstreamFault)| {
            let refuses_credentials =
                matches!(fault, UpstreamFault::CredentialsRefused(..) | UpstreamFault::CredentialsSealed(_));
            let failure = SourceFailure {
                gateway: gateway.to_owned(),
                age: now.since(at),
                cause: fault.to_string(),
                detail: fault.detail(),
                refuses_credentials,
                renewal_failed: matches!(fault, UpstreamFault::NotRenewed(_)),
                delays_revalidations: false,
            };
            SourceStatus { failure: Some(failure), ..SourceStatus::new(group, source) }
        };

        let delay = |(group, source, at, reason): (GroupId, SourceId, Monotonic, &str)| {
            let failure = SourceFailure {
                gateway: gateway.to_owned(),
                age: now.since(at),
                cause: reason.to_owned(),
                detail: reason.to_owned(),
                refuses_credentials: false,
                renewal_failed: false,
                delays_revalidations: true,
            };
            SourceStatus { failure: Some(failure), ..SourceStatus::new(group, source) }
        };

        // Credential failures are limited to half of the report's entries. They stay listed for days, and could
        // otherwise crowd out a current outage.
        let refusals = self.guard.failures(now).chain(self.tokens.passwords.failures()).take(REPORTED_SOURCES_MAX / 2);
        let failures = refusals.chain(self.health.failures(now)).map(status);
        failures.chain(self.health.delays(now).map(delay)).take(REPORTED_SOURCES_MAX).collect()
    }

    /// Adopts what other gateways have learnt about upstreams, such as rate limits and recoveries. `requested_at` is
    /// when this gateway asked for these reports.
    pub fn apply_source_statuses(&self, statuses: &[SourceStatus], requested_at: Monotonic) {
        for status in statuses {
            self.guard.apply(status, requested_at);
        }
        self.health.apply(statuses, requested_at);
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

    /// Records that a download succeeded, but its content turned out to be damaged.
    pub(super) fn record_damage(
        &self,
        view: &UpstreamView,
        request: RequestHash,
        requester: &Requester,
        fault: &UpstreamFault,
    ) {
        self.pacing.record(request, fault, Duration::ZERO, false);
        self.counter(view, requester).add_total(Counts { upstream_faults: 1, ..Counts::default() });
        // The upstream's range responses may have caused the damage, so ranges are avoided for a while.
        self.avoid_ranges(view, RANGES_PAUSE);
    }

    /// Turns off parallel range requests to this upstream for the duration `pause`, unless a longer pause is in effect.
    pub(super) fn avoid_ranges(&self, view: &UpstreamView, pause: Duration) {
        if self.without_ranges.get(&view.source).is_none_or(|running| running <= pause) {
            self.without_ranges.insert(view.source.clone(), pause, pause);
        }
    }

    pub(super) fn host(&self, url: &Url) -> Arc<BlobHost> {
        self.hosts.get_or_default(&Origin::of(url))
    }

    /// Reserves an extra connection for prefetching a blob. Returns `None` if the host of the upstream's blobs has
    /// recently reported overload, and its reduced limit on extra connections is reached.
    pub fn speed_up(&self, view: &UpstreamView) -> Option<SpeedUpPermit> {
        let registry_origin = || Origin::of(&view.upstream.settings.url.api(""));
        let origin = self.blob_origins.get(&view.source).unwrap_or_else(registry_origin);
        self.hosts.get_or_default(&origin).speed_up()
    }

    /// Handles a 429 or 503 from the host of `url` by closing the gateway's optional connections (ranges and
    /// prefetches) to it. If they may have caused the refusal, waits briefly and returns `true`: the caller should
    /// repeat the request. `repeats` is the number of repeats so far.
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

        // Parallel ranges and prefetches are closed for two hosts: the one that refused the request, and the registry
        // itself. The registry is included because a prefetch is attributed to it until the gateway learns where it
        // redirects blob requests.
        let hosts = [url, &view.upstream.settings.url.api("")].map(|url| self.host(url).give_way(RANGES_PAUSE));
        let (pause, max_repeats) = match fault.retry_after() {
            Some(_) => (PAUSE_BEFORE_RETRY_AFTER, 1),
            None => (FIRST_PAUSE_AFTER_REFUSAL * 2u32.pow(repeats), REFUSALS_MAX),
        };

        let is_repeated = hosts.contains(&true) && repeats < max_repeats && pause < deadline.remaining() / 2;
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
    ) -> Result<HttpResponse> {
        let mut repeats = 0;
        loop {
            let response = self.send_once(view, hop.clone(), authorization, deadline).await?;
            // A pull limit that is used up is not an overload, so closing other connections would not help.
            let budget = RateLimitStatus::from_headers(&response.headers, self.clock.monotonic());
            if budget.is_some_and(|budget| budget.answer.remaining == 0) {
                return Ok(response);
            }

            let fault = UpstreamFault::of_status(response.status, retry_after(&response.headers, self.clock.now()));
            if !self.gives_way(view, hop.url, &fault, repeats, deadline).await {
                return Ok(response);
            }
            repeats += 1;
        }
    }

    /// Waits for a concurrency slot, then sends one HTTP request.
    pub(super) async fn send_once(
        &self,
        view: &UpstreamView,
        Hop { method, url, mut headers, bulk, referred_by }: Hop<'_>,
        authorization: Option<&Authorization>,
        deadline: &Deadline,
    ) -> Result<HttpResponse> {
        // The number of requests that wait for headers is limited to bound memory use: incomplete response headers may
        // take hundreds of KiB for each request.
        let _slot = deadline.turn(&self.requests, &view.source).await?;

        if let Some(authorization) = authorization {
            headers.insert(AUTHORIZATION, authorization.header.clone());
        }

        let timeout = deadline.remaining();
        if timeout.is_zero() {
            return Err(deadline.over());
        }

        let group = Some(view.upstream.group);
        let ca = view.upstream.settings.ca.clone();
        let is_public_only = view.upstream.settings.is_automatic();
        let request = HttpRequest {
            method,
            url: url.clone(),
            headers,
            body: None,
            timeout,
            bulk,
            referred_by,
            group,
            ca,
            is_public_only,
        };
        deadline.waits_for(url);
        error_context::send(&*self.exchange, request).await
    }
}

#[cfg(test)]
#[path = "client_tests.rs"]
mod tests;
