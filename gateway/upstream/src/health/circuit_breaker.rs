//! Decides whether a repository, a namespace or a whole upstream is *failing*. This module does no I/O, and takes the
//! current time as an argument.
//!
//! A scope is failing once five attempts in a row have failed in it. An attempt at a revalidation also counts as failed
//! while it is overdue. One repository or namespace contributes at most three attempts to the scope around it, so it
//! cannot make its neighbours fail.
//!
//! ```text
//!              five failures in a row
//!   healthy ──────────────────────────► failing ──► every 5 s, or after Retry-After, one request is a probe
//!      ▲                                   │
//!      └── a prompt answer, or no request ─┘
//!          for 5 s after a probe was due
//! ```
//!
//! What is sent to a failing scope besides the probes depends on how it fails:
//!
//! | The scope | Revalidations | Other requests |
//! |---|---|---|
//! | answers late | sent, although no pull waits for them | sent |
//! | is silent so far, or gives unusable answers | refused | sent |
//! | is down: five attempts in a row ended in [an outage](is_outage) | refused | refused |
//!
//! Gateways share only the waits that an upstream has requested, because any other fault may lie in the gateway's own
//! network. A gateway that learns of a wait from another one waits longer, by an offset of its own. One gateway then
//! probes, and the others learn the result before their own wait ends.

use std::collections::BTreeMap;
use std::time::Duration;

use http::StatusCode;
use roadstead_base::memory::ttl_cache::Timed;
use roadstead_proto::limits;
use roadstead_proto::time::Monotonic;

use super::subject::{Place, Scope, Subject};
use super::tally::Tally;
use crate::error::UpstreamFault;
use crate::request_kind::Purpose;

/// The attempts of a request that keeps failing.
pub(crate) const ATTEMPTS: usize = 3;
/// The time between the probes of a failing scope.
pub(super) const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// How long a request for a blob waits for the result of a running probe.
pub(super) const PROBE_WAIT: Duration = Duration::from_secs(1);
/// How long failures are remembered, and shown by `status`, if no answer follows.
const FAILURES_KEPT_FOR: Duration = Duration::from_mins(15);
/// Most scopes whose failures are remembered. The whole upstream always is.
pub(super) const SCOPES_MAX: usize = 1000;
const SUSPECTS_MAX: usize = 16;
/// A slow upstream gets no more revalidations while this many requests are running. That leaves most of a group's
/// concurrent requests to the pulls that have nothing to fall back on.
const RUNNING_WHILE_SLOW_MAX: usize = 64;

type Failures = Tally<{ limits::BREAKER_FAULTS as usize }, ATTEMPTS>;

/// Whether a fault shows that the upstream is down.
pub(crate) fn is_outage(fault: &UpstreamFault) -> bool {
    match fault {
        // A forbidden address counts just as an unknown host does. Otherwise users could tell from the breaker's state
        // which names exist in the internal network.
        UpstreamFault::Connection(_) | UpstreamFault::ForbiddenAddress(_) | UpstreamFault::Timeout(_) => true,
        // A healthy registry answers 501 to requests that it does not support.
        UpstreamFault::Status { status, .. } => status.is_server_error() && *status != StatusCode::NOT_IMPLEMENTED,
        _ => false,
    }
}

/// Whether a fault cannot have been caused by the requested content.
fn concerns_all(fault: &UpstreamFault) -> bool {
    match fault {
        UpstreamFault::Connection(_) => !fault.is_broken_connection(),
        UpstreamFault::ForbiddenAddress(_) => true,
        _ => false,
    }
}

/// Identifies a running request. Later requests have greater numbers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RequestId(u64);

#[derive(Debug)]
struct Running {
    subject: Subject,
    attempts: usize,
    /// The attempts that have been counted as failures because they were overdue.
    overdue: usize,
    is_answer_late: bool,
    /// For each of the subject's scopes, whether a later request has been answered promptly in it. A failure of this
    /// one is then not in a row with those that follow.
    is_overtaken: [bool; 3],
}

/// The failures in a scope since its last prompt answer.
#[derive(Debug)]
struct Streak {
    /// Where the streak began.
    place: Place,
    latest: Timed<UpstreamFault>,
    failures: Failures,
    /// The attempts that have ended in an outage since the last answer, however late that was.
    outages: Failures,
    /// Whether the last request that ended got a late answer.
    is_slow: bool,
    /// When the next probe is due. `None` until the scope is failing.
    probe_at: Option<Monotonic>,
    probe: Option<RequestId>,
    /// The content that has been probed, or that all the failures were for.
    suspects: Vec<u64>,
    /// Whether the suspects alone may explain the state, so that any other content may probe at once. Otherwise a
    /// popular but broken image could take every probe, and the state would never end.
    blames_suspects: bool,
}

impl Streak {
    fn new(place: Place, fault: &UpstreamFault, now: Monotonic) -> Self {
        Self {
            place,
            latest: Timed { answer: fault.clone(), at: now, ttl: FAILURES_KEPT_FOR },
            failures: Failures::default(),
            outages: Failures::default(),
            is_slow: false,
            probe_at: None,
            probe: None,
            suspects: Vec::new(),
            blames_suspects: false,
        }
    }

    fn is_failing(&self, now: Monotonic) -> bool {
        self.probe_at.is_some_and(|at| now < at.after(PROBE_INTERVAL))
    }

    fn is_probe_due(&self, now: Monotonic) -> bool {
        self.probe_at.is_none_or(|at| now >= at)
    }

    fn may_probe(&self, subject: &Subject, now: Monotonic) -> bool {
        let is_unsuspected = self.blames_suspects && !self.suspects.contains(&subject.content);
        // Registries may not support such requests, so their failure would show nothing.
        subject.purpose != Purpose::Probe && (self.is_probe_due(now) || is_unsuspected)
    }

    fn begin_probe(&mut self, id: RequestId, content: u64, now: Monotonic) {
        self.probe = Some(id);
        self.probe_at = Some(now.after(PROBE_INTERVAL));
        self.blames_suspects = self.suspects.contains(&content);
        if !self.blames_suspects {
            self.suspects.insert(0, content);
            self.suspects.truncate(SUSPECTS_MAX);
        }
    }

    /// Updates the state after the tallies have got a failure for `content`.
    fn note(&mut self, content: u64, fault: &UpstreamFault, now: Monotonic) {
        self.latest = Timed { answer: fault.clone(), at: now, ttl: FAILURES_KEPT_FOR };
        if self.suspects.is_empty() {
            self.suspects.push(content);
            self.blames_suspects = true;
        }
        self.blames_suspects &=
            self.suspects.contains(&content) && !concerns_all(fault) && fault.retry_after().is_none();

        if !self.failures.is_full() {
            return;
        }
        if let Some(wait) = fault.retry_after().filter(|_| is_outage(fault)) {
            self.probe_at = self.probe_at.max(Some(now.after(bounded(wait))));
        } else if !self.is_failing(now) {
            self.probe_at = Some(now.after(PROBE_INTERVAL));
        }
    }
}

/// The pause for a `Retry-After`.
fn bounded(wait: Duration) -> Duration {
    wait.clamp(PROBE_WAIT, limits::BREAKER_RETRY_AFTER_MAX)
}

/// The failures of one circuit of an upstream, and the requests that are running in it.
#[derive(Debug, Default)]
pub(super) struct CircuitBreaker {
    streaks: BTreeMap<Scope, Streak>,
    running: BTreeMap<RequestId, Running>,
    last_id: RequestId,
    /// The error of the last request that ended, of whatever kind. It pauses nothing, and is only shown.
    last_error: Option<Timed<UpstreamFault>>,
    /// The end of the wait that the upstream has requested from this gateway, and the status of that response.
    requested_wait: Option<(Monotonic, StatusCode)>,
    /// The end of the latest wait that the upstream has requested from any gateway. Nothing shortens that wait.
    waits_until: Monotonic,
}

impl CircuitBreaker {
    fn failing(&self, place: Place, now: Monotonic) -> impl Iterator<Item = &Streak> {
        let streaks = place.scopes().into_iter().filter_map(|scope| self.streaks.get(&scope));
        streaks.filter(move |streak| streak.is_failing(now))
    }

    fn all_failing(&self, now: Monotonic) -> impl Iterator<Item = &Streak> {
        self.streaks.values().filter(move |streak| streak.is_failing(now))
    }

    fn has_probe(&self, streak: &Streak) -> bool {
        streak.probe.is_some_and(|id| self.running.contains_key(&id))
    }

    /// The error for a request that is not sent. It is told to retry soon if a probe is about to decide the state.
    fn pause(&self, streak: &Streak, now: Monotonic) -> UpstreamFault {
        let probe_at = streak.probe_at.filter(|_| !self.has_probe(streak)).unwrap_or(now);
        streak.latest.answer.clone().paused(probe_at.since(now).max(PROBE_WAIT))
    }

    /// The latest failure, while the repository, its namespace or the upstream is failing.
    pub(super) fn failure(&self, place: Place, now: Monotonic) -> Option<UpstreamFault> {
        self.failing(place, now).last().map(|streak| self.pause(streak, now))
    }

    /// The error with which every request for the repository would be refused now, if there is one.
    pub(super) fn refusal(&self, place: Place, now: Monotonic) -> Option<UpstreamFault> {
        let refuses_all =
            |streak: &&Streak| streak.outages.is_full() && !streak.is_probe_due(now) && !streak.blames_suspects;
        self.failing(place, now).find(refuses_all).map(|streak| self.pause(streak, now))
    }

    pub(super) fn is_probing(&self, place: Place, now: Monotonic) -> bool {
        self.failing(place, now).any(|streak| self.has_probe(streak))
    }

    /// The latest failure in any scope that is failing now.
    pub(super) fn latest_failure(&self, now: Monotonic) -> Option<&Timed<UpstreamFault>> {
        self.all_failing(now).map(|streak| &streak.latest).max_by_key(|failure| failure.at)
    }

    /// The state as a number for the metrics: 0 closed, 1 half-open, 2 open.
    pub(super) fn level(&self, now: Monotonic) -> u64 {
        self.all_failing(now).map(|streak| if self.has_probe(streak) { 1 } else { 2 }).max().unwrap_or(0)
    }

    /// Decides whether a request may be sent. If so, it is running until [`end`](Self::end).
    ///
    /// # Errors
    /// If the request is paused, and cannot be a probe.
    pub(super) fn admit(&mut self, subject: &Subject, now: Monotonic) -> Result<RequestId, UpstreamFault> {
        let has_room = self.running.len() < RUNNING_WHILE_SLOW_MAX;
        for streak in self.failing(subject.place, now) {
            let gives_way = subject.kind.is_revalidation() && !(streak.is_slow && has_room);
            let is_paused = (streak.outages.is_full() || gives_way) && !subject.is_resume;
            if is_paused && !streak.may_probe(subject, now) {
                return Err(self.pause(streak, now));
            }
        }

        self.last_id.0 += 1;
        let id = self.last_id;
        for scope in subject.place.scopes() {
            if let Some(streak) = self.streaks.get_mut(&scope)
                && streak.is_failing(now)
                && streak.may_probe(subject, now)
                && !subject.is_resume
            {
                streak.begin_probe(id, subject.content, now);
            }
        }

        let request =
            Running { subject: *subject, attempts: 1, overdue: 0, is_answer_late: false, is_overtaken: [false; 3] };
        self.running.insert(id, request);
        Ok(id)
    }

    /// Whether this is the request's first attempt, and the one that was sent just before it has no response yet. Errors
    /// tend to arrive before answers, so in a burst they would seem to be in a row although they are not.
    pub(super) fn follows_open_request(&self, id: RequestId) -> bool {
        let is_first_attempt = |id| self.running.get(&id).is_some_and(|request: &Running| request.attempts == 1);
        is_first_attempt(id) && is_first_attempt(RequestId(id.0 - 1))
    }

    pub(super) fn record_repeat(&mut self, id: RequestId) {
        if let Some(request) = self.running.get_mut(&id) {
            request.attempts += 1;
        }
    }

    /// Notes that the request's answer does not count as prompt.
    pub(super) fn record_late_answer(&mut self, id: RequestId) {
        if let Some(request) = self.running.get_mut(&id) {
            request.is_answer_late = true;
        }
    }

    /// Counts an attempt that is still unanswered as a failure.
    pub(super) fn record_overdue(&mut self, id: RequestId, fault: &UpstreamFault, now: Monotonic) {
        let Some(request) = self.running.get_mut(&id) else { return };
        request.overdue += 1;
        self.update_streaks(id, fault, now, |streak, part| streak.failures.add(part, 1));
    }

    /// Counts the attempts of a request that has failed for good.
    pub(super) fn record_failure(&mut self, id: RequestId, fault: &UpstreamFault, now: Monotonic) {
        let Some(request) = self.running.get(&id) else { return };
        let attempts = request.attempts.min(ATTEMPTS);
        let outages = if is_outage(fault) { attempts } else { 0 };
        // A client gives up after a few pulls, so two failed downloads are enough, even if they were not repeated.
        let failures =
            if request.subject.kind.is_for_blob() { ATTEMPTS } else { attempts.saturating_sub(request.overdue) };

        self.update_streaks(id, fault, now, |streak, part| {
            streak.failures.add(part, failures);
            streak.outages.add(part, outages);
            streak.is_slow = false;
        });

        if let UpstreamFault::Status { status, retry_after: Some(wait), .. } = fault
            && self.streaks.get(&Scope::Upstream).is_some_and(|streak| streak.outages.is_full())
        {
            self.requested_wait = Some((now.after(bounded(*wait)), *status));
            self.waits_until = self.waits_until.max(now.after(bounded(*wait)));
        }
    }

    /// Calls `count` for each streak that a failure of the request belongs to, with the part that it is attributed to.
    fn update_streaks(
        &mut self,
        id: RequestId,
        fault: &UpstreamFault,
        now: Monotonic,
        count: impl Fn(&mut Streak, Option<u64>),
    ) {
        let Some(&Running { subject, is_overtaken, .. }) = self.running.get(&id) else { return };
        self.streaks.retain(|_, streak| streak.latest.is_valid(now) || streak.is_failing(now));

        for (scope, is_overtaken) in subject.place.scopes().into_iter().zip(is_overtaken) {
            let has_room =
                self.streaks.len() < SCOPES_MAX || scope == Scope::Upstream || self.streaks.contains_key(&scope);
            if is_overtaken || !has_room {
                continue;
            }

            let streak = self.streaks.entry(scope).or_insert_with(|| Streak::new(subject.place, fault, now));
            count(streak, scope.part(subject.place).filter(|_| !concerns_all(fault)));
            streak.note(subject.content, fault, now);
        }
    }

    /// Records that the upstream has answered the request.
    pub(super) fn record_answer(&mut self, id: RequestId, now: Monotonic) {
        let Some(&Running { subject, is_answer_late, .. }) = self.running.get(&id) else { return };
        let scopes = subject.place.scopes();

        if !is_answer_late {
            for (_, earlier) in self.running.range_mut(..id) {
                let place = earlier.subject.place;
                for (is_overtaken, scope) in earlier.is_overtaken.iter_mut().zip(scopes) {
                    *is_overtaken |= place.is_in(scope);
                }
            }
        }

        if now < self.waits_until {
            return;
        }
        for scope in scopes {
            let Some(streak) = self.streaks.get_mut(&scope) else { continue };
            if is_answer_late {
                streak.outages.clear();
                streak.is_slow = true;
            } else if streak.failures.is_full() {
                // The failure of the whole scope explains those of its parts.
                self.streaks.retain(|other, streak| *other != scope && !(*other < scope && streak.place.is_in(scope)));
            } else {
                self.streaks.remove(&scope);
            }
        }
    }

    /// Forgets a request. Returns whether it was running.
    pub(super) fn end(&mut self, id: RequestId) -> bool {
        self.running.remove(&id).is_some()
    }

    /// Records the error of the last request for `status`, or that it had none.
    pub(super) fn show(&mut self, error: Option<&UpstreamFault>, now: Monotonic) {
        self.last_error = error.map(|fault| Timed { answer: fault.clone(), at: now, ttl: FAILURES_KEPT_FOR });
    }

    /// The error of the last request, unless that is long ago.
    pub(super) fn last_error(&self, now: Monotonic) -> Option<&Timed<UpstreamFault>> {
        self.last_error.as_ref().filter(|error| error.is_valid(now) || self.level(now) > 0)
    }

    /// Pauses the whole upstream, because its token endpoint or `/v2/` keeps answering with the limit `fault`.
    pub(super) fn pause_for_limit(&mut self, fault: &UpstreamFault, now: Monotonic) {
        let until = now.after(fault.retry_after().map_or(PROBE_INTERVAL, bounded));
        self.requested_wait = Some((until, StatusCode::TOO_MANY_REQUESTS));
        self.pause_all(fault, until, Duration::ZERO, now);
    }

    /// If the upstream has told this gateway to wait, returns the remaining time and the status of that response.
    pub(super) fn requested_wait(&self, now: Monotonic) -> Option<(Duration, StatusCode)> {
        let (until, status) = self.requested_wait.filter(|(until, _)| now < *until)?;
        Some((until.since(now), status))
    }

    /// Pauses the whole upstream, because it has told another gateway to wait until `until`. This gateway adds `stagger`
    /// to the wait, so that the gateways do not all retry at once.
    pub(super) fn apply_report(&mut self, until: Monotonic, status: StatusCode, stagger: Duration, now: Monotonic) {
        if until > now && until > self.waits_until {
            self.pause_all(&UpstreamFault::of_status(status, None).for_whole_upstream(), until, stagger, now);
        }
    }

    fn pause_all(&mut self, fault: &UpstreamFault, until: Monotonic, stagger: Duration, now: Monotonic) {
        self.waits_until = self.waits_until.max(until);

        let mut streak = Streak::new(Place::default(), fault, now);
        streak.failures.fill();
        streak.outages.fill();
        streak.probe_at = Some(self.waits_until.after(stagger));
        self.streaks.insert(Scope::Upstream, streak);
    }

    /// Lets the failures up to `at` lapse, because a connection test or another gateway reached the upstream then.
    pub(super) fn apply_recovery(&mut self, at: Monotonic) {
        self.last_error.take_if(|error| error.at <= at);
        if at < self.waits_until {
            return;
        }
        for streak in self.streaks.values_mut().filter(|streak| streak.latest.at < at) {
            streak.probe_at = None;
        }
    }
}

#[cfg(test)]
#[path = "circuit_breaker_tests.rs"]
mod tests;
