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
//! it is reachable. If a probe fails for the same subject as an earlier one, the next pause is only for such subjects: a broken
//! image that is requested often would otherwise win every probe.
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
use roadstead_base::memory::ttl_cache::Timed;
use roadstead_proto::limits;
use roadstead_proto::time::Monotonic;

use crate::error::UpstreamFault;

/// First pause after the breaker opens; it doubles each time. Also the default `Retry-After` for clients.
const BREAKER_PAUSE: Duration = limits::RETRY_AFTER_DEFAULT;
/// Longest pause after faults. A registry that recovers is used again within a minute.
const BREAKER_PAUSE_MAX: Duration = Duration::from_secs(60);
/// Longest pause after a 429 without `Retry-After`.
const BREAKER_RATE_LIMITED_MAX: Duration = Duration::from_secs(5 * 60);
/// How long to wait while another request probes.
pub(super) const BREAKER_PROBE_WAIT: Duration = Duration::from_secs(1);
/// Most subjects of failed probes that are remembered.
const FAILED_PROBES_MAX: usize = 16;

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
pub struct Admission {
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
    /// The subjects whose probes have failed since then.
    failed_probes: Vec<u64>,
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
        /// Whether the pause is only for the subjects of failed probes, so that any other one may probe at once.
        admits_others: bool,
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

    /// Whether it is half-open.
    pub fn is_probing(&self) -> bool {
        matches!(self.state, BreakerState::Open { probing: true, .. })
    }

    /// Whether every request would be refused now.
    pub fn refusal(&self, now: Monotonic) -> Option<UpstreamFault> {
        self.refusal_of(false, now)
    }

    fn refusal_of(&self, has_failed_before: bool, now: Monotonic) -> Option<UpstreamFault> {
        match &self.state {
            BreakerState::Open { pause, probing, admits_others }
                if *probing || (pause.is_valid(now) && (has_failed_before || !admits_others)) =>
            {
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
    pub fn admit(&mut self, subject: u64, is_resume: bool, now: Monotonic) -> Result<Admission, UpstreamFault> {
        let mut probe = false;
        if !is_resume {
            if let Some(refused) = self.refusal_of(self.failed_probes.contains(&subject), now) {
                return Err(refused);
            }
            if let BreakerState::Open { probing, .. } = &mut self.state {
                *probing = true;
                probe = true;
            }
        }
        Ok(Admission { generation: self.generation, probe, subject })
    }

    /// Records how a request ended.
    pub fn record(&mut self, admission: Admission, result: RequestResult, now: Monotonic) {
        if admission.generation != self.generation {
            return;
        }
        match (result, &mut self.state) {
            (RequestResult::Answered, BreakerState::Closed { faults: 0, .. }) => {}
            (RequestResult::Answered, BreakerState::Closed { .. }) => self.state = BreakerState::default(),
            (RequestResult::Answered, BreakerState::Open { .. }) => {
                *self = Self { generation: self.generation + 1, applied_until: self.applied_until, ..Self::default() };
            }
            // The next request may probe.
            (RequestResult::Abandoned, BreakerState::Open { probing, .. }) if admission.probe => *probing = false,
            (RequestResult::Abandoned, _) => {}
            (RequestResult::Fault(fault), BreakerState::Open { .. }) if admission.probe => {
                let is_of_subject = fault.retry_after().is_none()
                    && matches!(fault, UpstreamFault::Status { .. } | UpstreamFault::Timeout(_));
                let has_failed_before = self.failed_probes.contains(&admission.subject);
                if !has_failed_before && self.failed_probes.len() < FAILED_PROBES_MAX {
                    self.failed_probes.push(admission.subject);
                }
                self.open(fault, is_of_subject && has_failed_before, now);
            }
            // The failure of a `is_resume` request is expected while the breaker is open.
            (RequestResult::Fault(_), BreakerState::Open { .. }) => {}
            (RequestResult::Fault(fault), BreakerState::Closed { faults, first_subject, subjects_differ }) => {
                if *faults == 0 {
                    *first_subject = admission.subject;
                }
                *faults += 1;
                *subjects_differ |= *first_subject != admission.subject;
                let is_threshold_reached = *faults >= limits::BREAKER_FAULTS
                    && (*subjects_differ
                        || matches!(fault, UpstreamFault::Connection(_) | UpstreamFault::ForbiddenAddress(_)));
                if is_threshold_reached || matches!(fault, UpstreamFault::RateLimited { .. }) {
                    self.open(fault, false, now);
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
            BreakerState::Open { pause, admits_others, .. } => {
                pause.validity = pause.validity.max(delayed_until.since(pause.at));
                *admits_others = false;
            }
            // A response closed the breaker although this wait was known. The end of a wait is only accurate to about a
            // second.
            BreakerState::Closed { .. } if until <= self.applied_until.after(BREAKER_PROBE_WAIT) => return,
            BreakerState::Closed { .. } => {
                let answer = UpstreamFault::of_status(status, None);
                let pause = Timed { answer, at: now, validity: delayed_until.since(now) };
                self.state = BreakerState::Open { pause, probing: false, admits_others: false };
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

    fn open(&mut self, fault: UpstreamFault, admits_others: bool, now: Monotonic) {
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
        // A wait that the upstream has requested is for all subjects.
        let admits_others = admits_others && self.applied_until <= now;
        self.state = BreakerState::Open { pause, probing: false, admits_others };
        self.generation += 1;
        // The next probe may come at once, so its pause must not be longer.
        self.openings += u32::from(!admits_others);
    }
}

#[cfg(test)]
#[path = "circuit_breaker_tests.rs"]
mod tests;
