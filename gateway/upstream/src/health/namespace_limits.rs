//! The namespaces of an upstream that have got 429, and when each may be asked again. This module does no I/O, and takes
//! the current time as an argument.
//!
//! Real limits are narrower than a registry. Docker Hub exempts verified publishers from its pull limit, and GHCR limits
//! single namespaces. A 429 therefore pauses only its namespace, and a namespace that has not been refused is always
//! asked. After the pause, one *trial* request finds out whether the limit has ended.
//!
//! Hundreds of namespaces can be under the same limit, so their trials share one ration. The longer the upstream has
//! been refusing trials, the longer the gap between them. A namespace whose own refusals began recently waits for a
//! shorter gap, so that a passing 429 does not put it behind the others. A trial that succeeds ends the rationing.
//!
//! ```text
//!   namespace a    429 ── trial ─────────── trial ────────────────────────────── …
//!   namespace b       429 ──────── trial ────────────────────── trial ────────── …
//!                           ├─ gap ─┤├─ gap ─┤├─ longer gap ────┤
//! ```

use std::collections::BTreeMap;
use std::time::Duration;

use roadstead_base::memory::ttl_cache::Timed;
use roadstead_proto::limits;
use roadstead_proto::time::Monotonic;

use crate::error::UpstreamFault;

/// The shortest pause of a namespace, and the shortest gap between trials. A limit by the second has ended by then.
const TRIAL_GAP_MIN: Duration = Duration::from_secs(1);
/// The longest gap between trials. The gateway notices within this time that a limit has ended.
const TRIAL_GAP_MAX: Duration = Duration::from_secs(30);
/// The longest gap before the first trials of a namespace.
const FIRST_TRIAL_GAP_MAX: Duration = Duration::from_secs(5);
/// A limit is forgotten this long after its pause has ended. This bounds the wait of a rarely pulled namespace, whose
/// trials always lose against those of busy ones.
const LIMIT_FORGOTTEN_AFTER: Duration = Duration::from_mins(15);
/// If this many namespaces are limited, the next 429 is probably not a passing one either.
const MANY_NAMESPACES: usize = 8;
/// How many limited namespaces, and how many served ones, are remembered.
const NAMESPACES_MAX: usize = 1000;
/// How long a namespace counts as recently served.
const SERVED_REMEMBERED_FOR: Duration = Duration::from_hours(1);

/// A hash of a repository's name without its last segment, such as `library` for `library/ubuntu`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct NamespaceKey(pub(super) u64);

/// How a request was let through.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Admission {
    /// The namespace is not limited, so a 429 is probably over in a moment.
    Normal,
    /// The namespace is not limited, but many others are.
    Doubtful,
    /// The request finds out whether its namespace's limit has ended.
    Trial,
}

/// What the result of a request shows about the limit of its namespace.
#[derive(Debug, Clone)]
pub(super) enum Evidence {
    Served,
    /// The fault for a 429.
    Refused(UpstreamFault),
    /// The request failed, was dropped, or asked for missing content, which registries do not count.
    Inconclusive,
}

#[derive(Debug)]
struct Limit {
    /// When the namespace was first refused.
    since: Monotonic,
    pause: Timed<UpstreamFault>,
    is_on_trial: bool,
}

impl Limit {
    /// The longest gap that this namespace waits for. It grows with the time for which the namespace has been refused.
    fn gap_max(&self) -> Duration {
        (self.pause.at.since(self.since) / 2).max(FIRST_TRIAL_GAP_MAX)
    }

    fn is_forgotten(&self, now: Monotonic) -> bool {
        now >= self.pause.until().after(LIMIT_FORGOTTEN_AFTER)
    }
}

/// Spaces out the trials while the upstream keeps refusing them.
#[derive(Debug)]
struct Ration {
    /// When the first of the consecutive trials was refused.
    since: Monotonic,
    /// The latest refusal, which lasts until the next trial is due.
    gap: Timed<UpstreamFault>,
}

impl Ration {
    /// The gap grows by half with each refused trial. It is computed from the time, so that trials that are refused at
    /// the same moment count once.
    fn next_gap(&self, now: Monotonic) -> Duration {
        (now.since(self.since) / 2).clamp(TRIAL_GAP_MIN, TRIAL_GAP_MAX)
    }

    fn start_gap(&mut self, now: Monotonic) {
        self.gap.ttl = self.next_gap(now);
        self.gap.at = now;
    }

    /// Whether no trial has been refused for so long that a new refusal probably belongs to another limit.
    fn is_outdated(&self, now: Monotonic) -> bool {
        now >= self.gap.until().after(TRIAL_GAP_MAX * 4)
    }
}

/// The rate limits that one kind of request has met at an upstream.
#[derive(Debug, Default)]
pub(super) struct NamespaceLimits {
    limited: BTreeMap<NamespaceKey, Limit>,
    /// When each namespace was last served. A refused trial removes the entry.
    served: BTreeMap<NamespaceKey, Monotonic>,
    ration: Option<Ration>,
}

impl NamespaceLimits {
    /// The fault with which a request for the namespace would be refused now, if there is one.
    pub(super) fn refusal(&self, namespace: NamespaceKey, now: Monotonic) -> Option<UpstreamFault> {
        let limit = self.limit(namespace, now);
        let pause = limit.map(|limit| &limit.pause);
        let gap = self.ration.as_ref().map(|ration| &ration.gap).filter(|_| self.is_rationed(namespace, now));

        let gap_max = limit.map_or(TRIAL_GAP_MAX, Limit::gap_max);
        let gap_end = gap.map(|gap| gap.at.after(gap.ttl.min(gap_max)));
        let until = pause.map(Timed::until).max(gap_end)?;
        if now >= until && !self.is_on_trial(namespace, now) {
            return None;
        }

        // The fault of another namespace is used only if this one has none, because its explanation may name it.
        let fault = &pause.or(gap)?.answer;
        Some(fault.clone().paused(until.since(now).max(TRIAL_GAP_MIN)))
    }

    /// Whether the namespace has been refused, and not served since.
    pub(super) fn is_limited(&self, namespace: NamespaceKey, now: Monotonic) -> bool {
        self.limit(namespace, now).is_some()
    }

    /// Whether a trial request for the namespace is running.
    pub(super) fn is_on_trial(&self, namespace: NamespaceKey, now: Monotonic) -> bool {
        self.limit(namespace, now).is_some_and(|limit| limit.is_on_trial)
    }

    /// Whether any namespace is paused.
    pub(super) fn has_pause(&self, now: Monotonic) -> bool {
        self.limited.values().any(|limit| limit.pause.is_valid(now))
    }

    /// Notes that a request is sent, for which there is no [refusal](Self::refusal).
    pub(super) fn admit(&mut self, namespace: NamespaceKey, now: Monotonic) -> Admission {
        self.limited.retain(|_, limit| !limit.is_forgotten(now));
        self.ration.take_if(|ration| ration.is_outdated(now));

        let is_rationed = self.is_rationed(namespace, now);
        if is_rationed && let Some(ration) = &mut self.ration {
            ration.start_gap(now);
        }

        if let Some(limit) = self.limited.get_mut(&namespace) {
            limit.is_on_trial = true;
            Admission::Trial
        } else if is_rationed {
            Admission::Trial
        } else if self.has_many() && !self.was_served(namespace, now) {
            Admission::Doubtful
        } else {
            Admission::Normal
        }
    }

    /// Records how a request has ended.
    pub(super) fn record(&mut self, namespace: NamespaceKey, admission: Admission, evidence: Evidence, now: Monotonic) {
        match evidence {
            Evidence::Served => self.record_served(namespace, admission, now),
            Evidence::Refused(fault) => self.record_refused(namespace, admission, fault, now),
            // The next request takes the trial's place.
            Evidence::Inconclusive if admission == Admission::Trial => {
                if let Some(limit) = self.limited.get_mut(&namespace) {
                    limit.is_on_trial = false;
                }
                if let Some(ration) = &mut self.ration {
                    ration.gap.ttl = Duration::ZERO;
                }
            }
            Evidence::Inconclusive => {}
        }
    }

    fn record_served(&mut self, namespace: NamespaceKey, admission: Admission, now: Monotonic) {
        self.limited.remove(&namespace);
        if admission == Admission::Trial {
            self.ration = None;
        }

        self.served.insert(namespace, now);
        if self.served.len() > NAMESPACES_MAX
            && let Some((&oldest, _)) = self.served.iter().min_by_key(|(_, at)| **at)
        {
            self.served.remove(&oldest);
        }
    }

    fn record_refused(&mut self, namespace: NamespaceKey, admission: Admission, fault: UpstreamFault, now: Monotonic) {
        let mut backoff = TRIAL_GAP_MIN;
        if admission == Admission::Trial {
            let since = self.ration.as_ref().map_or(now, |ration| ration.since);
            let mut ration = Ration { since, gap: Timed { answer: fault.clone(), at: now, ttl: Duration::ZERO } };
            ration.start_gap(now);

            // The namespace waits for up to two gaps, so that another one gets the next trial.
            let limited_for = self.limited.get(&namespace).map_or(Duration::ZERO, |limit| now.since(limit.since));
            backoff = limited_for.min(ration.gap.ttl * 2);
            self.ration = Some(ration);
            self.served.remove(&namespace);
        }

        let ttl = fault.retry_after().unwrap_or(backoff).clamp(TRIAL_GAP_MIN, limits::BREAKER_RETRY_AFTER_MAX);
        let pause = Timed { answer: fault, at: now, ttl };
        if let Some(limit) = self.limited.get_mut(&namespace) {
            // The refusal of a request that began earlier neither shortens the pause nor ends a running trial.
            if pause.until() > limit.pause.until() {
                limit.pause = pause;
            }
            limit.is_on_trial &= admission != Admission::Trial;
        } else if self.limited.len() < NAMESPACES_MAX {
            self.limited.insert(namespace, Limit { since: now, pause, is_on_trial: false });
        }
    }

    /// Whether a request for the namespace has to wait for the ration's gap.
    fn is_rationed(&self, namespace: NamespaceKey, now: Monotonic) -> bool {
        if self.was_served(namespace, now) {
            return false;
        }

        match self.limit(namespace, now) {
            // While few namespaces are limited, each is asked again exactly when the upstream has said.
            Some(limit) => limit.pause.answer.retry_after().is_none() || self.has_many(),
            // The namespace may have been refused without being remembered.
            None => self.limited.len() >= NAMESPACES_MAX,
        }
    }

    fn limit(&self, namespace: NamespaceKey, now: Monotonic) -> Option<&Limit> {
        self.limited.get(&namespace).filter(|limit| !limit.is_forgotten(now))
    }

    fn has_many(&self) -> bool {
        self.limited.len() >= MANY_NAMESPACES
    }

    fn was_served(&self, namespace: NamespaceKey, now: Monotonic) -> bool {
        self.served.get(&namespace).is_some_and(|at| now.since(*at) < SERVED_REMEMBERED_FOR)
    }
}

#[cfg(test)]
#[path = "namespace_limits_tests.rs"]
mod tests;
