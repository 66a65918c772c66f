//! Circuit breaker of an upstream. It opens after consecutive faults, and after a 429 that concerns the whole
//! upstream. Any other 429 pauses [only its namespace](super::namespace_limits). The breaker does no I/O, and takes the
//! current time as an argument. The diagram shows its three states, and the arrows say what changes the state.
//!
//! ```text
//!            faults in a row, or 429                 pause over: one request probes
//!   closed ───────────────────────────► open ──────────────────────────────────────► half-open
//!      ▲                                 ▲ └───── other requests fail immediately ─────┘ │ │
//!      │                                 └──────── a fault: twice as long ───────────────┘ │
//!      └──────────────────────────────────────── any other answer ─────────────────────────┘
//! ```
//!
//! Only faults of the upstream itself count ([`counts_as_failure`]). A miss, a refusal or an invalid body shows that
//! the upstream is reachable. The subject of a request is the content that it asks for. If a probe fails for the same
//! subject as an earlier probe, the next pause applies only to the subjects of failed probes. Otherwise every probe
//! could be for the same popular but broken image, and the breaker would never close. Likewise, if all the faults
//! were in one repository and the upstream was reachable, the breaker pauses only that repository.
//!
//! Gateways share only the waits that an upstream requested, by a 429 or by a `Retry-After` that opened the breaker of
//! one gateway. Such a wait opens the breakers of all gateways ([`CircuitBreaker::apply_report`]). Fault counts stay
//! local, because the fault may lie in the gateway's own network. A gateway reports only the waits that an upstream
//! requested from itself ([`CircuitBreaker::requested_wait`]), so that old waits do not circulate for ever. A gateway
//! that learns of a wait from another one waits longer, by an offset of its own. One gateway then probes, and the
//! others learn the result before their own wait ends. In this diagram, time runs from left to right:
//!
//! ```text
//!   wait requested by the upstream   ├── Retry-After ──┤ probe ─► 429: reported to all gateways, no other one probes
//!   wait reported by a gateway       ├─────────────────┼─ 2 s + own share of 3 s ─┤ probe, unless reported again
//! ```

use std::time::Duration;

use http::StatusCode;
use roadstead_base::memory::ttl_cache::Timed;
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::limits;
use roadstead_proto::time::Monotonic;

use super::subject::Subject;
use crate::error::{LimitScope, UpstreamFault};

/// Longest time for which the breaker stays open after failed requests. A registry that recovers is used again within a
/// minute.
const BREAKER_PAUSE_MAX: Duration = Duration::from_mins(1);
/// Longest pause of a whole upstream after a 429 without `Retry-After`.
const BREAKER_RATE_LIMITED_MAX: Duration = Duration::from_mins(5);
/// How long other requests wait for the result of a half-open breaker's trial request.
pub(super) const BREAKER_PROBE_WAIT: Duration = Duration::from_secs(1);
/// The breaker remembers which content its failed trial requests (probes) asked for. This is the size limit of that
/// list.
const FAILED_PROBES_MAX: usize = 16;

/// Whether a fault shows that the upstream is down or requests a pause.
pub fn counts_as_failure(fault: &UpstreamFault) -> bool {
    match fault {
        // A forbidden address opens the breaker just as an unknown host does. Otherwise users could tell from the
        // breaker's state which names exist in the internal network.
        UpstreamFault::Connection(_)
        | UpstreamFault::ForbiddenAddress(_)
        | UpstreamFault::Timeout(_)
        | UpstreamFault::RateLimited { scope: LimitScope::Upstream, .. } => true,
        // A healthy registry answers 501 to requests that it does not support.
        UpstreamFault::Status { status, .. } => status.is_server_error() && *status != StatusCode::NOT_IMPLEMENTED,
        _ => false,
    }
}

/// The outcome of a request that the circuit breaker has let through.
#[derive(Debug, Clone)]
pub enum RequestResult {
    /// The upstream responded, or the request failed in a way that does not indicate an outage.
    Answered,
    /// An error that indicates an outage or a rate limit of the upstream ([`counts_as_failure`]).
    Fault(UpstreamFault),
    /// The request was dropped before it ended.
    Abandoned,
}

/// Whether a request is a new one, or resumes an interrupted download.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Attempt {
    First,
    /// The request continues a running download, which has a retry budget of its own. The circuit breaker never refuses
    /// it, and closes if it succeeds.
    Resume,
}

/// Which requests an open circuit breaker refuses.
#[derive(Debug, Clone, PartialEq, Eq)]
enum PauseScope {
    All,
    /// Only this repository has failed. Requests for others are sent as usual, and the first result shows whether the
    /// upstream works.
    Repository(RepositoryName),
    /// The breaker refuses only the manifests and blobs that have already failed as its trial request (probe). A
    /// request for any other content may be sent at once, as the next probe.
    FailedProbes,
}

impl PauseScope {
    fn excludes(&self, repository: &RepositoryName) -> bool {
        matches!(self, Self::Repository(paused) if paused != repository)
    }
}

/// The circuit breaker's permission to send one request. It is handed back with the request's result.
#[derive(Debug, Clone)]
pub struct BreakerPermit {
    generation: u64,
    /// The breaker's count of broken connections when the request began.
    breaks: u64,
    probe: bool,
    subject: Subject,
}

/// The circuit breaker of an upstream. It stops requests for a while after a 429, or after consecutive failures.
#[derive(Debug, Clone, Default)]
pub struct CircuitBreaker {
    state: BreakerState,
    /// Incremented each time the breaker opens or closes. Results of requests from an earlier generation are ignored.
    generation: u64,
    /// How many broken connections have been counted as faults.
    breaks: u64,
    /// How often the breaker has opened since it was last closed. The pause grows with this number.
    openings: u32,
    /// Hashes of the content for which a trial request (probe) has failed since the breaker was last closed.
    failed_probes: Vec<u64>,
    /// Set if the upstream has told this gateway to wait (429 or `Retry-After`). Holds the end of the wait, and the
    /// status of that response.
    requested_wait: Option<(Monotonic, StatusCode)>,
    /// The end of the latest `Retry-After` wait that this breaker has applied, whether it came from the upstream or
    /// from another gateway. It is kept so that a repeated report of the same wait is ignored.
    applied_until: Monotonic,
}

#[derive(Debug, Clone)]
enum BreakerState {
    Closed(Option<Streak>),
    Open { pause: Timed<UpstreamFault>, probing: bool, scope: PauseScope },
}

impl Default for BreakerState {
    fn default() -> Self {
        Self::Closed(None)
    }
}

/// Consecutive failed requests, and what they have in common.
#[derive(Debug, Clone)]
struct Streak {
    faults: u32,
    first: Subject,
    contents_differ: bool,
    repositories_differ: bool,
}

impl Streak {
    fn new(first: Subject) -> Self {
        Self { faults: 0, first, contents_differ: false, repositories_differ: false }
    }

    /// Adds a fault, and returns the requests to pause, if any. One broken manifest or blob pauses nothing.
    fn add(&mut self, subject: &Subject, fault: &UpstreamFault) -> Option<PauseScope> {
        self.faults += 1;
        self.contents_differ |= subject.content != self.first.content;
        self.repositories_differ |= subject.repository != self.first.repository;

        if matches!(fault, UpstreamFault::RateLimited { .. }) {
            Some(PauseScope::All)
        } else if self.faults < limits::BREAKER_FAULTS {
            None
        } else if self.repositories_differ || concerns_all(fault) {
            Some(PauseScope::All)
        } else {
            self.contents_differ.then(|| PauseScope::Repository(subject.repository.clone()))
        }
    }
}

/// Whether a fault cannot have been caused by the requested content.
fn concerns_all(fault: &UpstreamFault) -> bool {
    match fault {
        UpstreamFault::Connection(_) => !fault.is_broken_connection(),
        UpstreamFault::ForbiddenAddress(_) | UpstreamFault::RateLimited { .. } => true,
        _ => false,
    }
}

impl CircuitBreaker {
    /// The breaker's state as a number for the metrics: 0 closed, 1 half-open, 2 open.
    pub fn level(&self) -> u64 {
        match self.state {
            BreakerState::Closed(_) => 0,
            BreakerState::Open { probing: true, .. } => 1,
            BreakerState::Open { probing: false, .. } => 2,
        }
    }

    /// Whether no recent fault suggests that a request for the repository will fail.
    pub fn expects_success(&self, repository: &RepositoryName) -> bool {
        match &self.state {
            BreakerState::Closed(None) => true,
            BreakerState::Closed(Some(streak)) => !streak.repositories_differ && streak.first.repository != *repository,
            BreakerState::Open { scope, .. } => scope.excludes(repository),
        }
    }

    /// Whether the breaker is half-open: one request is testing the upstream.
    pub fn is_probing(&self) -> bool {
        matches!(self.state, BreakerState::Open { probing: true, .. })
    }

    /// Whether the breaker refuses any requests now.
    pub fn is_paused(&self, now: Monotonic) -> bool {
        matches!(&self.state, BreakerState::Open { pause, probing, .. } if *probing || pause.is_valid(now))
    }

    /// The fault with which every request for a repository would be refused now, if there is one.
    pub fn refusal(&self, repository: &RepositoryName, now: Monotonic) -> Option<UpstreamFault> {
        self.refusal_of(repository, None, now)
    }

    fn refusal_of(&self, repository: &RepositoryName, content: Option<u64>, now: Monotonic) -> Option<UpstreamFault> {
        let BreakerState::Open { pause, probing, scope } = &self.state else { return None };
        if scope.excludes(repository) {
            return None;
        }

        let has_failed_before = content.is_some_and(|content| self.failed_probes.contains(&content));
        let is_paused = pause.is_valid(now) && (has_failed_before || *scope != PauseScope::FailedProbes);
        if !*probing && !is_paused {
            return None;
        }

        // Refused requests are told to retry when the pause ends. While a trial request runs, they get a short wait,
        // because its result is known soon.
        let retry_in = pause.until().since(now).max(BREAKER_PROBE_WAIT);
        Some(pause.answer.clone().paused(retry_in))
    }

    /// Decides whether a request may be sent.
    ///
    /// # Errors
    /// While the breaker is open, and while another request probes.
    pub fn admit(
        &mut self,
        subject: &Subject,
        attempt: Attempt,
        now: Monotonic,
    ) -> Result<BreakerPermit, UpstreamFault> {
        let mut probe = false;
        if attempt == Attempt::First {
            if let Some(refused) = self.refusal_of(&subject.repository, Some(subject.content), now) {
                return Err(refused);
            }
            if let BreakerState::Open { probing, scope, .. } = &mut self.state
                && !scope.excludes(&subject.repository)
            {
                *probing = true;
                probe = true;
            }
        }

        Ok(BreakerPermit { generation: self.generation, breaks: self.breaks, probe, subject: subject.clone() })
    }

    /// Records how a request ended.
    pub fn record(&mut self, admission: BreakerPermit, result: RequestResult, now: Monotonic) {
        if admission.generation != self.generation {
            return;
        }

        match (result, &mut self.state) {
            (RequestResult::Answered, BreakerState::Closed(streak)) => *streak = None,
            (RequestResult::Answered, BreakerState::Open { .. }) => {
                *self = Self { generation: self.generation + 1, applied_until: self.applied_until, ..Self::default() };
            }
            // The trial request of the half-open breaker was cancelled, so the next request takes its place.
            (RequestResult::Abandoned, BreakerState::Open { probing, .. }) if admission.probe => *probing = false,
            (RequestResult::Abandoned, _) => {}
            (RequestResult::Fault(fault), BreakerState::Open { .. }) if admission.probe => {
                self.record_failed_probe(&admission.subject, fault, now);
            }
            (RequestResult::Fault(fault), BreakerState::Open { scope, .. })
                if scope.excludes(&admission.subject.repository) =>
            {
                self.open(fault, PauseScope::All, now);
            }
            // While the breaker is open, a request is sent only to resume a download. The failure of such a request is
            // expected, and does not change the breaker's state.
            (RequestResult::Fault(_), BreakerState::Open { .. }) => {}
            (RequestResult::Fault(fault), BreakerState::Closed(streak)) => {
                // Over HTTP/2, one connection carries all requests. Those that were running when it broke fail together,
                // and count as one fault.
                if fault.is_broken_connection() {
                    if admission.breaks != self.breaks {
                        return;
                    }
                    self.breaks += 1;
                }

                let streak = streak.get_or_insert_with(|| Streak::new(admission.subject.clone()));
                if let Some(scope) = streak.add(&admission.subject, &fault) {
                    self.open(fault, scope, now);
                }
            }
        }
    }

    /// Opens the breaker again after the trial request for `subject` has failed.
    fn record_failed_probe(&mut self, subject: &Subject, fault: UpstreamFault, now: Monotonic) {
        if let BreakerState::Open { scope: scope @ PauseScope::Repository(_), .. } = &self.state
            && !concerns_all(&fault)
        {
            return self.open(fault, scope.clone(), now);
        }

        let may_be_caused_by_subject =
            fault.retry_after().is_none() && matches!(fault, UpstreamFault::Status { .. } | UpstreamFault::Timeout(_));
        let has_failed_before = self.failed_probes.contains(&subject.content);
        if !has_failed_before && self.failed_probes.len() < FAILED_PROBES_MAX {
            self.failed_probes.push(subject.content);
        }

        let scope =
            if may_be_caused_by_subject && has_failed_before { PauseScope::FailedProbes } else { PauseScope::All };
        self.open(fault, scope, now);
    }

    /// If the upstream has told this gateway to wait (429 or `Retry-After`), returns the remaining time and the status
    /// of that response.
    pub fn requested_wait(&self, now: Monotonic) -> Option<(Duration, StatusCode)> {
        let (until, status) = self.requested_wait.filter(|(until, _)| now < *until)?;
        Some((until.since(now), status))
    }

    /// Opens the breaker because the upstream told another gateway to wait until `until`. This gateway adds `stagger`
    /// to the wait, so that the gateways do not all retry at once.
    pub fn apply_report(&mut self, until: Monotonic, status: StatusCode, stagger: Duration, now: Monotonic) {
        if until <= now || until <= self.applied_until {
            return;
        }

        let delayed_until = until.after(stagger);
        match &mut self.state {
            // An open breaker only has its pause extended. If a trial request is running, its result still decides
            // whether the breaker closes.
            BreakerState::Open { pause, scope, .. } => {
                pause.ttl = pause.ttl.max(delayed_until.since(pause.at));
                *scope = PauseScope::All;
            }
            // This is a repeated report of a wait that the breaker has already applied, and the upstream has recovered
            // since. The comparison allows a margin, because reported times are only accurate to about a second.
            BreakerState::Closed(_) if until <= self.applied_until.after(BREAKER_PROBE_WAIT) => return,
            BreakerState::Closed(_) => {
                let answer = UpstreamFault::of_status(status, None).for_whole_upstream();
                let pause = Timed { answer, at: now, ttl: delayed_until.since(now) };
                self.state = BreakerState::Open { pause, probing: false, scope: PauseScope::All };
                self.generation += 1;
            }
        }
        self.applied_until = until;
    }

    /// Ends the pause of an open breaker early, because a connection test or another gateway reached the upstream at
    /// `at`. The next request is then sent as a trial. A wait that the upstream requested is not shortened.
    pub fn apply_recovery(&mut self, at: Monotonic) {
        if let BreakerState::Open { pause, .. } = &mut self.state
            && self.applied_until <= at
        {
            pause.disprove(at);
        }
    }

    fn open(&mut self, fault: UpstreamFault, scope: PauseScope, now: Monotonic) {
        let max_backoff = match fault {
            UpstreamFault::RateLimited { .. } => BREAKER_RATE_LIMITED_MAX,
            _ => BREAKER_PAUSE_MAX,
        };
        let backoff = limits::RETRY_AFTER_DEFAULT.saturating_mul(1 << self.openings.min(16)).min(max_backoff);
        let pause = match fault.retry_after() {
            Some(requested_wait) => requested_wait.clamp(BREAKER_PROBE_WAIT, limits::BREAKER_RETRY_AFTER_MAX),
            None => backoff,
        };
        let mut until = now.after(pause);

        self.requested_wait = match &fault {
            _ if matches!(scope, PauseScope::Repository(_)) => None,
            UpstreamFault::RateLimited { .. } => Some((until, StatusCode::TOO_MANY_REQUESTS)),
            UpstreamFault::Status { status, retry_after: Some(_), .. } => Some((until, *status)),
            _ => None,
        };
        if self.requested_wait.is_some() {
            self.applied_until = self.applied_until.max(until);
        }

        if let BreakerState::Open { pause, .. } = &self.state {
            until = until.max(pause.until());
        }
        let pause = Timed { answer: fault, at: now, ttl: until.since(now) };

        // If the upstream has demanded a wait (429 or `Retry-After`), the breaker refuses requests for all content
        // until that wait ends.
        let scope = if self.applied_until <= now { scope } else { PauseScope::All };
        // The next pause does not get longer if this one blocks only the content of failed probes.
        self.openings += u32::from(scope != PauseScope::FailedProbes);
        self.state = BreakerState::Open { pause, probing: false, scope };
        self.generation += 1;
    }
}

#[cfg(test)]
#[path = "circuit_breaker_tests.rs"]
mod tests;
