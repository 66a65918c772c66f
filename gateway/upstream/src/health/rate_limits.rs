//! The requests that have recently met an upstream's rate limit. This module does no I/O, and takes the current time as
//! an argument.
//!
//! Real limits are narrower than a registry. Docker Hub exempts verified publishers and does not count `HEAD`s, and GHCR
//! limits single namespaces. A refusal therefore affects only its kind of request in its namespace.
//!
//! New images come first, because their pulls have nothing to fall back on:
//!
//! - *Revalidations* pause after three refusals in a row, for `Retry-After` or a second, and while a pull is waiting for
//!   its turn. Refusals in three namespaces pause those of the whole upstream.
//! - *Other requests* take turns to try again, until one of them is served. If waiting is pointless, they are refused.
//!
//! The limit of a token service pauses only the requests for new tokens.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use roadstead_base::memory::ttl_cache::Timed;
use roadstead_proto::time::Monotonic;
use tokio::sync::Notify;
use tokio::sync::futures::OwnedNotified;
use tokio::time::Instant;

use super::subject::{Place, SCOPES_MAX, Scope};
use crate::error::{LimitScope, UpstreamFault};
use crate::request_kind::RequestKind;

/// How long a request without a fallback keeps trying at a rate limit.
pub(crate) const LIMIT_PATIENCE: Duration = Duration::from_secs(5);
/// The longest pause, even if the upstream's `Retry-After` is longer. One request an hour does no harm, and notices if
/// the limit was lifted early.
pub(crate) const RETRY_AFTER_MAX: Duration = Duration::from_hours(1);
/// The refusals in a row that pause revalidations, or requests for tokens.
const REFUSALS: usize = 3;
/// The pause of revalidations without `Retry-After`. A limit by the second has ended by then.
const REVALIDATION_PAUSE: Duration = Duration::from_secs(1);
/// The time between the turns of the requests that are waiting in a namespace.
const TURN_GAP: Duration = Duration::from_millis(200);

/// The latest refusal in a scope.
#[derive(Debug)]
struct Limit {
    /// It is valid for as long as nothing is sent.
    pause: Timed<UpstreamFault>,
    /// Whether the pause is too long to wait for.
    is_lasting: bool,
    /// The namespaces of the revalidations that were refused in a row. For the whole upstream, each counts once.
    refusals: Vec<u64>,
    next_turn: Option<Instant>,
    ended: Arc<Notify>,
}

impl Limit {
    fn is_recent(&self, now: Monotonic) -> bool {
        now < self.pause.until().after(LIMIT_PATIENCE)
    }

    fn is_refused_in_a_row(&self) -> bool {
        self.refusals.len() == REFUSALS
    }

    fn pause_for(&mut self, fault: &UpstreamFault, ttl: Duration, now: Monotonic) {
        let ttl = ttl.min(RETRY_AFTER_MAX).max(self.pause.until().since(now));
        self.pause = Timed { answer: fault.clone(), at: now, ttl };
    }

    fn refusal(&self, now: Monotonic) -> UpstreamFault {
        self.pause.answer.clone().paused(self.pause.until().since(now).max(REVALIDATION_PAUSE))
    }
}

/// When a refused request may be sent again.
pub(crate) struct Turn {
    pub(crate) at: Instant,
    /// Resolves if another request is served, which makes the turns unnecessary.
    pub(crate) limit_ended: OwnedNotified,
}

#[derive(Debug, Default)]
pub(super) struct RateLimits {
    limits: BTreeMap<(RequestKind, Scope), Limit>,
    /// The pulls of uncached content that have been refused, and are still trying.
    pub(super) waiting_pulls: usize,
    /// When revalidations were last paused.
    pub(super) paused_revalidations_at: Option<Monotonic>,
}

impl RateLimits {
    fn get(&self, kind: RequestKind, scope: Scope, now: Monotonic) -> Option<&Limit> {
        self.limits.get(&(kind, scope)).filter(|limit| limit.is_recent(now))
    }

    /// `None` if too many scopes are limited to remember another one.
    fn entry(&mut self, kind: RequestKind, scope: Scope, fault: &UpstreamFault, now: Monotonic) -> Option<&mut Limit> {
        self.limits.retain(|_, limit| limit.is_recent(now));
        if self.limits.len() >= SCOPES_MAX && scope != Scope::Upstream {
            return self.limits.get_mut(&(kind, scope));
        }

        Some(self.limits.entry((kind, scope)).or_insert_with(|| Limit {
            pause: Timed { answer: fault.clone(), at: now, ttl: Duration::ZERO },
            is_lasting: false,
            refusals: Vec::new(),
            next_turn: None,
            ended: Arc::default(),
        }))
    }

    fn around(&self, kind: RequestKind, place: Place, now: Monotonic) -> impl Iterator<Item = &Limit> {
        scopes(place).into_iter().filter_map(move |scope| self.get(kind, scope, now))
    }

    /// The error with which a request would be refused now, if there is one.
    pub(super) fn refusal(&self, kind: RequestKind, place: Place, now: Monotonic) -> Option<UpstreamFault> {
        let refuses = |limit: &&Limit| {
            if kind.is_revalidation() {
                limit.pause.is_valid(now) || (limit.is_refused_in_a_row() && self.waiting_pulls > 0)
            } else {
                limit.pause.is_valid(now) && limit.is_lasting
            }
        };
        self.around(kind, place, now).find(refuses).map(|limit| limit.refusal(now))
    }

    /// What is left of the wait that the upstream has asked for. `None` unless it has just refused such requests.
    pub(super) fn wait(&self, kind: RequestKind, place: Place, now: Monotonic) -> Option<Duration> {
        self.get(kind, Scope::Namespace(place.namespace), now).map(|limit| limit.pause.until().since(now))
    }

    /// Whether the upstream has just refused requests of this kind in any namespace.
    pub(super) fn has_any(&self, kind: RequestKind, now: Monotonic) -> bool {
        self.limits.iter().any(|((limited, _), limit)| *limited == kind && limit.is_recent(now))
    }

    pub(super) fn record_refused_revalidation(
        &mut self,
        kind: RequestKind,
        place: Place,
        fault: &UpstreamFault,
        now: Monotonic,
    ) {
        for scope in scopes(place) {
            let Some(limit) = self.entry(kind, scope, fault, now) else { continue };
            if !limit.is_refused_in_a_row() && (scope != Scope::Upstream || !limit.refusals.contains(&place.namespace))
            {
                limit.refusals.push(place.namespace);
            }

            if limit.is_refused_in_a_row() {
                limit.pause_for(fault, fault.retry_after().unwrap_or_default().max(REVALIDATION_PAUSE), now);
                self.paused_revalidations_at = Some(now);
            } else {
                limit.pause_for(fault, Duration::ZERO, now);
            }
        }
    }

    /// Records the refusal of a request without a fallback, and gives it a turn that is not before `earliest`. Returns
    /// `None` if it should give up, because the upstream asks for a long wait or `is_used_up` its pull limit.
    pub(super) fn take_turn(
        &mut self,
        (kind, place): (RequestKind, Place),
        fault: &UpstreamFault,
        is_used_up: bool,
        earliest: Instant,
        now: Monotonic,
    ) -> Option<Turn> {
        let is_lasting = is_used_up || fault.retry_after().is_some_and(|wait| wait >= LIMIT_PATIENCE);
        let Some(limit) = self.entry(kind, Scope::Namespace(place.namespace), fault, now) else {
            return (!is_lasting).then(|| Turn { at: earliest, limit_ended: Arc::new(Notify::new()).notified_owned() });
        };

        limit.is_lasting = is_lasting || (limit.is_lasting && limit.pause.is_valid(now));
        let without_header = if is_lasting { LIMIT_PATIENCE } else { Duration::ZERO };
        limit.pause_for(fault, fault.retry_after().unwrap_or(without_header), now);
        if limit.is_lasting {
            return None;
        }

        // A turn that comes too late for its request is not reserved, so that a crowd does not delay later requests.
        let at = limit.next_turn.map_or(earliest, |next| next.max(earliest));
        if at < Instant::now() + LIMIT_PATIENCE {
            limit.next_turn = Some(at + TURN_GAP);
        }
        Some(Turn { at, limit_ended: Arc::clone(&limit.ended).notified_owned() })
    }

    /// Records that a request has got past the limit. That does not affect a running pause of revalidations, because the
    /// request began before it.
    pub(super) fn record_served(&mut self, kind: RequestKind, place: Place, now: Monotonic) {
        for scope in scopes(place) {
            if !kind.is_revalidation() {
                if let Some(limit) = self.limits.remove(&(kind, scope)) {
                    limit.ended.notify_waiters();
                }
            } else if let Some(limit) = self.limits.get_mut(&(kind, scope))
                && !limit.pause.is_valid(now)
            {
                limit.refusals.clear();
            }
        }
    }
}

fn scopes(place: Place) -> [Scope; 2] {
    [Scope::Namespace(place.namespace), Scope::Upstream]
}

/// The refusals of an account's token service.
#[derive(Debug, Default)]
pub(super) struct TokenLimit {
    refusals: usize,
    pause: Option<Timed<UpstreamFault>>,
    /// The end of the pause that the service has requested from this gateway.
    requested_until: Monotonic,
}

impl TokenLimit {
    /// Records the outcome of a request for a token.
    pub(super) fn record(&mut self, fault: Option<&UpstreamFault>, now: Monotonic) {
        let Some(fault) = fault.filter(|fault| fault.limit() == Some(LimitScope::Tokens)) else {
            self.refusals = 0;
            return;
        };

        self.refusals += 1;
        if let Some(wait) = fault.retry_after().map(|wait| wait.min(RETRY_AFTER_MAX)) {
            self.requested_until = now.after(wait);
            self.pause_for(fault, wait, now);
        } else if self.refusals >= REFUSALS {
            self.pause_for(fault, REVALIDATION_PAUSE, now);
        }
    }

    pub(super) fn pause_for(&mut self, fault: &UpstreamFault, ttl: Duration, at: Monotonic) {
        if self.pause.as_ref().is_none_or(|pause| pause.until() < at.after(ttl)) {
            self.pause = Some(Timed { answer: fault.clone(), at, ttl });
        }
    }

    fn running_pause(&self, now: Monotonic) -> Option<&Timed<UpstreamFault>> {
        self.pause.as_ref().filter(|pause| pause.is_valid(now))
    }

    /// The error with which a request for a token would be refused now, if there is one.
    pub(super) fn refusal(&self, now: Monotonic) -> Option<UpstreamFault> {
        self.running_pause(now).map(|pause| pause.answer.clone().paused(pause.until().since(now)))
    }

    pub(super) fn paused_since(&self, now: Monotonic) -> Option<Monotonic> {
        self.running_pause(now).map(|pause| pause.at)
    }

    pub(super) fn requested_wait(&self, now: Monotonic) -> Option<Duration> {
        (now < self.requested_until).then(|| self.requested_until.since(now))
    }
}
