//! Circuit breaker of an upstream. It opens after a 429 and after consecutive faults. Pure: the time is an argument.
//!
//! ```text
//!            faults in a row, or 429                 pause over: one request probes
//!   closed ───────────────────────────► open ──────────────────────────────────────► half-open
//!      ▲                                 ▲ └───── other requests fail immediately ─────┘ │ │
//!      │                                 └──────── a fault: twice as long ───────────────┘ │
//!      └──────────────────────────────────────── any other answer ─────────────────────────┘
//! ```
//!
//! Only faults of the upstream itself count ([`counts_as_failure`]). "Not here", a refusal or an invalid body show that
//! it is reachable.
//!
//! Gateways share only the waits that an upstream requested, by a 429 or by a `Retry-After` that opened the breaker of
//! one gateway. Such a wait opens the breakers of all gateways ([`CircuitBreaker::apply_report`]). Fault counts stay
//! local, because the fault may lie in the gateway's own network. A gateway reports only the waits that an upstream
//! requested from itself ([`CircuitBreaker::requested_wait`]), so that old waits do not circulate for ever. A gateway
//! that learns of a wait from another one waits longer, by an offset of its own. One gateway then probes, and the
//! others learn the result before their own wait ends:
//!
//! ```text
//!   wait requested by the upstream   ├── Retry-After ──┤ probe ─► 429: reported to all gateways, no other one probes
//!   wait reported by a gateway       ├─────────────────┼─ 2 s + own share of 3 s ─┤ probe, unless reported again
//! ```

use std::time::Duration;

use http::StatusCode;
use roadstead_proto::domain::limits;
use roadstead_proto::domain::time::Monotonic;

use super::error::UpstreamFault;
use crate::remembered::Timed;

/// First pause after the breaker opens; it doubles each time. Also the default `Retry-After` for clients.
const BREAKER_PAUSE: Duration = limits::RETRY_AFTER_DEFAULT;
/// Longest pause after faults. A registry that recovers is used again within a minute.
const BREAKER_PAUSE_MAX: Duration = Duration::from_secs(60);
/// Longest pause after a 429 without `Retry-After`.
const BREAKER_RATE_LIMITED_MAX: Duration = Duration::from_secs(5 * 60);
/// When to retry while another request probes.
const BREAKER_PROBE_WAIT: Duration = Duration::from_secs(1);

/// Whether a fault shows that the upstream is down or requests a pause.
pub fn counts_as_failure(fault: &UpstreamFault) -> bool {
    match fault {
        // A closed address counts like an unknown host. The pauses would otherwise show which names the internal network has.
        UpstreamFault::Connection(_)
        | UpstreamFault::ForbiddenAddress(_)
        | UpstreamFault::Timeout(_)
        | UpstreamFault::RateLimited { .. } => true,
        // A healthy registry answers 501 to requests that it does not support.
        UpstreamFault::Status { status, .. } => status.is_server_error() && *status != StatusCode::NOT_IMPLEMENTED,
        _ => false,
    }
}

/// How an admitted request ended.
#[derive(Debug, Clone)]
pub enum RequestResult {
    /// Any result that does not count as a fault of the upstream.
    Answered,
    /// A fault that counts ([`counts_as_failure`]).
    Fault(UpstreamFault),
    /// The request was dropped before it ended.
    Abandoned,
}

/// Permission to send one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BreakerPermit {
    generation: u64,
    probe: bool,
    /// Hash of the requested content. Errors and timeouts for a single subject are no outage.
    subject: u64,
}

/// A circuit breaker; see the module documentation.
#[derive(Debug, Clone, Default)]
pub struct CircuitBreaker {
    state: BreakerState,
    /// Incremented each time the breaker opens or closes. Results of requests from an earlier generation are ignored.
    generation: u64,
    /// Number of times it opened since it last closed.
    openings: u32,
    /// The end of the wait that the upstream requested from this gateway, and the status of that response.
    requested_wait: Option<(Monotonic, StatusCode)>,
    /// End of the latest wait that was applied, from the upstream or from another gateway. A repeated report of it
    /// changes nothing.
    applied_until: Monotonic,
}

#[derive(Debug, Clone)]
enum BreakerState {
    Closed {
        faults: u32,
        /// Subject of the first fault.
        first_subject: u64,
        /// Whether the faults had different subjects.
        subjects_differ: bool,
    },
    Open {
        pause: Timed<UpstreamFault>,
        probing: bool,
    },
}

impl Default for BreakerState {
    fn default() -> Self {
        Self::Closed { faults: 0, first_subject: 0, subjects_differ: false }
    }
}

impl CircuitBreaker {
    /// Value of the gauge: 0 closed, 1 half-open, 2 open.
    pub fn level(&self) -> u64 {
        match self.state {
            BreakerState::Closed { .. } => 0,
            BreakerState::Open { probing: true, .. } => 1,
            BreakerState::Open { probing: false, .. } => 2,
        }
    }

    /// Whether a request would be refused now.
    pub fn refusal(&self, now: Monotonic) -> Option<UpstreamFault> {
        match &self.state {
            BreakerState::Open { pause, probing } if *probing || pause.is_valid(now) => {
                // The result of the probe is known soon, so the other requests get a short retry time.
                Some(pause.answer.clone().paused(pause.until().since(now).max(BREAKER_PROBE_WAIT)))
            }
            _ => None,
        }
    }

    /// Admits a request. `is_resume` marks a request that continues a running download, which has a retry budget of its
    /// own. It is never refused, and its success closes the breaker like that of a probe.
    ///
    /// # Errors
    /// While the breaker is open, and while another request probes.
    pub fn admit(&mut self, subject: u64, is_resume: bool, now: Monotonic) -> Result<BreakerPermit, UpstreamFault> {
        let mut probe = false;
        if !is_resume {
            if let Some(refused) = self.refusal(now) {
                return Err(refused);
            }
            if let BreakerState::Open { probing, .. } = &mut self.state {
                (*probing, probe) = (true, true);
            }
        }
        Ok(BreakerPermit { generation: self.generation, probe, subject })
    }

    /// Records how a request ended.
    pub fn record(&mut self, permit: BreakerPermit, result: RequestResult, now: Monotonic) {
        if permit.generation != self.generation {
            return;
        }
        match (result, &mut self.state) {
            (RequestResult::Answered, BreakerState::Closed { faults: 0, .. }) => {}
            (RequestResult::Answered, BreakerState::Closed { .. }) => self.state = BreakerState::default(),
            (RequestResult::Answered, BreakerState::Open { .. }) => {
                *self = Self { generation: self.generation + 1, applied_until: self.applied_until, ..Self::default() };
            }
            // The next request may probe.
            (RequestResult::Abandoned, BreakerState::Open { probing, .. }) if permit.probe => *probing = false,
            (RequestResult::Abandoned, _) => {}
            (RequestResult::Fault(fault), BreakerState::Open { .. }) if permit.probe => self.open(fault, now),
            // The failure of a `is_resume` request is expected while the breaker is open.
            (RequestResult::Fault(_), BreakerState::Open { .. }) => {}
            (RequestResult::Fault(fault), BreakerState::Closed { faults, first_subject, subjects_differ }) => {
                if *faults == 0 {
                    *first_subject = permit.subject;
                }
                *faults += 1;
                *subjects_differ |= *first_subject != permit.subject;
                let is_threshold_reached = *faults >= limits::BREAKER_FAULTS
                    && (*subjects_differ || matches!(fault, UpstreamFault::Connection(_)));
                if is_threshold_reached || matches!(fault, UpstreamFault::RateLimited { .. }) {
                    self.open(fault, now);
                }
            }
        }
    }

    /// The remaining wait that the upstream requested from this gateway, and the status of that response.
    pub fn requested_wait(&self, now: Monotonic) -> Option<(Duration, StatusCode)> {
        let (until, status) = self.requested_wait.filter(|(until, _)| now < *until)?;
        Some((until.since(now), status))
    }

    /// Applies a wait that the upstream requested from another gateway. This gateway waits longer by `stagger`.
    pub fn apply_report(&mut self, until: Monotonic, status: StatusCode, stagger: Duration, now: Monotonic) {
        if until <= now || until <= self.applied_until {
            return;
        }
        let delayed_until = until.after(stagger);
        match &mut self.state {
            // The result of a probe in progress decides whether the breaker closes.
            BreakerState::Open { pause, .. } => pause.validity = pause.validity.max(delayed_until.since(pause.at)),
            // A response closed the breaker although this wait was known. The end of a wait is only accurate to about a
            // second.
            BreakerState::Closed { .. } if until <= self.applied_until.after(BREAKER_PROBE_WAIT) => return,
            BreakerState::Closed { .. } => {
                let answer = UpstreamFault::of_status(status, None);
                let pause = Timed { answer, at: now, validity: delayed_until.since(now) };
                self.state = BreakerState::Open { pause, probing: false };
                self.generation += 1;
            }
        }
        self.applied_until = until;
    }

    /// Lets the next request probe, because the upstream answered elsewhere at `at`. A wait that it requested stays.
    pub fn apply_recovery(&mut self, at: Monotonic) {
        if let BreakerState::Open { pause, .. } = &mut self.state
            && self.applied_until <= at
        {
            pause.disprove(at);
        }
    }

    fn open(&mut self, fault: UpstreamFault, now: Monotonic) {
        let max_backoff = match fault {
            UpstreamFault::RateLimited { .. } => BREAKER_RATE_LIMITED_MAX,
            _ => BREAKER_PAUSE_MAX,
        };
        let backoff = BREAKER_PAUSE.saturating_mul(1 << self.openings.min(16)).min(max_backoff);
        let pause = fault.retry_after().map_or(backoff, |requested_wait| {
            requested_wait.clamp(BREAKER_PROBE_WAIT, limits::BREAKER_RETRY_AFTER_MAX)
        });
        let mut until = now.after(pause);
        self.requested_wait = match &fault {
            UpstreamFault::RateLimited { .. } => Some((until, StatusCode::TOO_MANY_REQUESTS)),
            UpstreamFault::Status { status, retry_after: Some(_) } => Some((until, *status)),
            _ => None,
        };
        if self.requested_wait.is_some() {
            self.applied_until = self.applied_until.max(until);
        }
        if let BreakerState::Open { pause, .. } = &self.state {
            until = until.max(pause.until());
        }
        let pause = Timed { answer: fault, at: now, validity: until.since(now) };
        self.state = BreakerState::Open { pause, probing: false };
        self.generation += 1;
        self.openings += 1;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const START: Monotonic = Monotonic(1_000_000);

    fn down() -> UpstreamFault {
        UpstreamFault::Connection("refused".into())
    }

    fn limited(retry_after: Option<u64>) -> UpstreamFault {
        UpstreamFault::RateLimited { retry_after: retry_after.map(Duration::from_secs) }
    }

    fn status(code: u16) -> UpstreamFault {
        UpstreamFault::Status { status: StatusCode::from_u16(code).unwrap(), retry_after: None }
    }

    fn at(seconds: u64) -> Monotonic {
        START.after(Duration::from_secs(seconds))
    }

    impl CircuitBreaker {
        fn request(&mut self, subject: u64, result: RequestResult, now: Monotonic) {
            let permit = self.admit(subject, false, now).unwrap();
            self.record(permit, result, now);
        }

        fn opened_by(fault: &UpstreamFault) -> Self {
            let mut breaker = Self::default();
            for subject in 0..u64::from(limits::BREAKER_FAULTS) {
                if breaker.level() == 0 {
                    breaker.request(subject, RequestResult::Fault(fault.clone()), START);
                }
            }
            assert_eq!(breaker.level(), 2, "{fault}");
            breaker
        }
    }

    #[test]
    fn which_faults_count() {
        for (fault, counts) in [
            (down(), true),
            (UpstreamFault::Timeout(Duration::from_secs(2)), true),
            (limited(None), true),
            (status(500), true),
            (status(503), true),
            (status(501), false),
            (status(403), false),
            (status(418), false),
            (UpstreamFault::CredentialsRefused(StatusCode::UNAUTHORIZED), false),
            (UpstreamFault::RedirectTarget(StatusCode::FORBIDDEN), false),
            (UpstreamFault::BadAnswer("x".into()), false),
        ] {
            assert_eq!(counts_as_failure(&fault), counts, "{fault}");
        }
    }

    #[test]
    fn consecutive_faults_open_the_breaker_and_an_answer_resets_the_count() {
        let mut breaker = CircuitBreaker::default();
        for round in 0..20 {
            for subject in 1..u64::from(limits::BREAKER_FAULTS) {
                breaker.request(subject, RequestResult::Fault(down()), START);
            }
            assert_eq!(breaker.level(), 0, "{round}");
            breaker.request(0, RequestResult::Answered, START);
        }
        assert_eq!(CircuitBreaker::opened_by(&status(502)).level(), 2);
    }

    #[test]
    fn faults_of_one_subject_open_the_breaker_only_if_the_connection_failed() {
        for (fault, opens) in
            [(status(500), false), (UpstreamFault::Timeout(Duration::from_secs(20)), false), (down(), true)]
        {
            let mut breaker = CircuitBreaker::default();
            for _ in 0..limits::BREAKER_FAULTS {
                breaker.request(7, RequestResult::Fault(fault.clone()), START);
            }
            assert_eq!(breaker.level() == 2, opens, "{fault}");
        }
    }

    #[test]
    fn an_open_breaker_returns_the_fault_and_the_remaining_time() {
        let mut breaker = CircuitBreaker::opened_by(&limited(Some(30)));
        let refused = breaker.admit(1, false, at(12)).unwrap_err();
        assert_eq!(refused, limited(Some(30)).paused(Duration::from_secs(18)));
    }

    #[test]
    fn the_pause_follows_retry_after_or_doubles_up_to_a_limit() {
        for (fault, seconds) in [
            (limited(Some(30)), [30, 30, 30, 30, 30, 30, 30, 30]),
            (limited(Some(0)), [1; 8]),
            (limited(Some(999_999_999)), [3600; 8]),
            (limited(None), [5, 10, 20, 40, 80, 160, 300, 300]),
            (down(), [5, 10, 20, 40, 60, 60, 60, 60]),
            (
                UpstreamFault::Status {
                    status: StatusCode::SERVICE_UNAVAILABLE,
                    retry_after: Some(Duration::from_secs(7)),
                },
                [7; 8],
            ),
        ] {
            let mut breaker = CircuitBreaker::opened_by(&fault);
            let mut now = START;
            for seconds in seconds {
                let pause = Duration::from_secs(seconds);
                assert!(breaker.refusal(Monotonic(now.after(pause).0 - 1)).is_some(), "{fault}: before {seconds}");
                now = now.after(pause);
                assert!(breaker.refusal(now).is_none(), "{fault}: after {seconds}");
                breaker.request(1, RequestResult::Fault(fault.clone()), now);
            }
        }
    }

    #[test]
    fn a_half_open_breaker_admits_one_probe() {
        let mut breaker = CircuitBreaker::opened_by(&down());
        let probe = breaker.admit(1, false, at(5)).unwrap();
        assert_eq!(breaker.level(), 1);
        let refused = breaker.admit(2, false, at(5)).unwrap_err();
        assert_eq!(refused.retry_after(), Some(BREAKER_PROBE_WAIT), "the probe ends soon");
        breaker.record(probe, RequestResult::Abandoned, at(5));
        let probe = breaker.admit(2, false, at(5)).unwrap();
        breaker.record(probe, RequestResult::Answered, at(6));
        assert_eq!(breaker.level(), 0);
        breaker.request(3, RequestResult::Fault(down()), at(6));
        assert_eq!(breaker.level(), 0, "the count starts again");
    }

    #[test]
    fn results_of_requests_from_before_the_opening_are_ignored() {
        let mut breaker = CircuitBreaker::default();
        let early = breaker.admit(1, false, START).unwrap();
        breaker.request(2, RequestResult::Fault(limited(Some(60))), START);
        breaker.record(early, RequestResult::Answered, at(1));
        assert_eq!(breaker.level(), 2);
    }

    #[test]
    fn resumed_downloads_are_never_refused_and_their_success_closes_the_breaker() {
        let mut breaker = CircuitBreaker::opened_by(&down());
        let resumed = breaker.admit(1, true, at(1)).unwrap();
        breaker.record(resumed, RequestResult::Fault(down()), at(1));
        assert!(breaker.refusal(at(5)).is_none(), "its failure does not extend the pause");
        let resumed = breaker.admit(1, true, at(2)).unwrap();
        breaker.record(resumed, RequestResult::Answered, at(2));
        assert_eq!(breaker.level(), 0);
    }

    #[test]
    fn a_recovery_ends_only_an_earlier_pause_that_the_upstream_did_not_request() {
        for (fault, recovered_at, ends) in [(down(), 1, true), (down(), 0, false), (limited(Some(30)), 1, false)] {
            let mut breaker = CircuitBreaker::opened_by(&fault);
            breaker.apply_recovery(at(recovered_at));
            assert_eq!(breaker.refusal(at(2)).is_none(), ends, "{fault}");
        }
    }

    proptest! {
        /// After any sequence of results, the breaker admits a request again within the longest pause.
        #[test]
        fn the_breaker_never_stays_open_for_ever(steps in proptest::collection::vec((0u8..6, 0u64..4, 0u64..90), 0..80)) {
            let (mut breaker, mut now) = (CircuitBreaker::default(), START);
            for (action, subject, seconds) in steps {
                now = now.after(Duration::from_secs(seconds));
                let Ok(permit) = breaker.admit(subject, action == 5, now) else { continue };
                let result = match action {
                    0 => RequestResult::Answered,
                    1 => RequestResult::Abandoned,
                    2 => RequestResult::Fault(limited(Some(seconds * 100))),
                    _ => RequestResult::Fault(down()),
                };
                breaker.record(permit, result, now);
                prop_assert!(breaker.refusal(now.after(limits::BREAKER_RETRY_AFTER_MAX)).is_none());
            }
        }
    }
}
