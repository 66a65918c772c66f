//! Rate limits whose remaining budget decreases with each request.

use std::time::{Duration, Instant};

use http::StatusCode;
use http::header::{HeaderName, RETRY_AFTER};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::answer::Answer;
use crate::registry::requests::caller::Caller;

/// Allows a number of requests within a time window and answers 429 beyond it. A window begins with the first request
/// that is counted in it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RateLimit {
    /// Which requests are counted.
    pub counts: Counted,
    /// Requests per window without authentication; `None` is no limit, and no headers.
    pub anonymous: Option<u64>,
    /// Requests per window with authentication; `None` is no limit, and no headers. Unused when all requests are
    /// counted, because that limit is per address.
    pub signed_in: Option<u64>,
    /// Length of the window, in seconds.
    pub window_seconds: u64,
    /// How much of the first window is already used at the start.
    pub spent: u64,
    /// Whether manifest answers state the remaining budget: `ratelimit-limit`, `ratelimit-remaining`,
    /// `docker-ratelimit-source`.
    pub headers: bool,
    /// Whether the 429 states when the window ends.
    pub retry_after: bool,
    /// The code of the 429's error body; `None` sends a bare text.
    pub code: Option<String>,
    /// The message of the error body, or the bare text.
    pub message: String,
}

/// The requests that a rate limit counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Counted {
    /// `GET`s of manifests that exist; `HEAD` does not count as a pull.
    #[default]
    Pulls,
    /// Every request to the registry, including `HEAD` and the token endpoint.
    Requests,
}

impl Default for RateLimit {
    /// Docker Hub's limits for anonymous clients and free accounts.
    fn default() -> Self {
        Self {
            counts: Counted::Pulls,
            anonymous: Some(100),
            signed_in: Some(200),
            window_seconds: 6 * 60 * 60,
            spent: 0,
            headers: true,
            retry_after: false,
            code: Some("TOOMANYREQUESTS".into()),
            message:
                "You have reached your pull rate limit. You may increase the limit by authenticating and upgrading: \
                      https://www.docker.com/increase-rate-limit"
                    .into(),
        }
    }
}

impl RateLimit {
    /// Docker Hub's limit against abuse: every request from one address is counted, and the 429 has no error body.
    pub fn abuse(requests: u64, window_seconds: u64) -> Self {
        Self {
            counts: Counted::Requests,
            anonymous: Some(requests),
            signed_in: None,
            window_seconds,
            headers: false,
            code: None,
            message: "Too Many Requests".into(),
            ..Self::default()
        }
    }

    /// A limit on pulls per second, as at Amazon ECR Public.
    pub fn per_second(anonymous: u64, signed_in: u64) -> Self {
        Self {
            anonymous: Some(anonymous),
            signed_in: Some(signed_in),
            window_seconds: 1,
            headers: false,
            message: "Rate exceeded".into(),
            ..Self::default()
        }
    }

    fn of(&self, caller: Caller) -> Option<u64> {
        match (self.counts, caller) {
            (Counted::Pulls, Caller::SignedIn) => self.signed_in,
            _ => self.anonymous,
        }
    }
}

/// A rate limit and what is left of it in the current window.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RateState {
    pub limit: RateLimit,
    /// What is left without authentication.
    pub anonymous_remaining: Option<u64>,
    /// What is left with authentication.
    pub signed_in_remaining: Option<u64>,
}

/// One limit and what is used of it, without and with authentication.
#[derive(Debug)]
struct Budget {
    limit: RateLimit,
    spent: [u64; 2],
    ends: [Option<Instant>; 2],
}

impl Budget {
    fn new(limit: RateLimit) -> Self {
        Self { spent: [limit.spent; 2], ends: [None; 2], limit }
    }

    /// What is left, after starting a new window if the last one has ended; `None` without a limit.
    fn remaining(&mut self, caller: Caller, now: Instant) -> Option<u64> {
        let index = self.index(caller);
        if self.ends[index].is_some_and(|end| end <= now) {
            self.spent[index] = 0;
            self.ends[index] = None;
        }
        self.limit.of(caller).map(|limit| limit.saturating_sub(self.spent[index]))
    }

    /// Uses one request of the budget. Returns false if none was left.
    fn spend(&mut self, caller: Caller, now: Instant) -> bool {
        let Some(remaining) = self.remaining(caller, now) else {
            return true;
        };
        let index = self.index(caller);
        self.ends[index].get_or_insert(now + Duration::from_secs(self.limit.window_seconds));
        self.spent[index] += u64::from(remaining > 0);
        remaining > 0
    }

    /// A limit per address has a single budget for all callers.
    fn index(&self, caller: Caller) -> usize {
        usize::from(self.limit.counts == Counted::Pulls && caller == Caller::SignedIn)
    }

    fn add_headers(&mut self, answer: Answer, caller: Caller, now: Instant) -> Answer {
        let Some((limit, remaining)) =
            self.limit.of(caller).zip(self.remaining(caller, now)).filter(|_| self.limit.headers)
        else {
            return answer;
        };
        let window = self.limit.window_seconds;
        let source = if caller == Caller::SignedIn { "signed-in" } else { "127.0.0.1" };
        answer
            .with(HeaderName::from_static("ratelimit-limit"), &format!("{limit};w={window}"))
            .with(HeaderName::from_static("ratelimit-remaining"), &format!("{remaining};w={window}"))
            .with(HeaderName::from_static("docker-ratelimit-source"), source)
    }

    fn refusal(&mut self, caller: Caller, now: Instant) -> Answer {
        let answer = match &self.limit.code {
            Some(code) => Answer::error(StatusCode::TOO_MANY_REQUESTS, code, &self.limit.message),
            None => Answer::text(StatusCode::TOO_MANY_REQUESTS, &self.limit.message),
        };
        let answer = self.add_headers(answer, caller, now);
        match self.ends[self.index(caller)].filter(|_| self.limit.retry_after) {
            Some(end) => {
                // Rounded up, so that a client that waits this long reaches the next window.
                let wait = end.saturating_duration_since(now).as_millis().div_ceil(1000).max(1);
                answer.with(RETRY_AFTER, &wait.to_string())
            }
            None => answer,
        }
    }
}

#[derive(Debug)]
pub(super) struct ActiveRateLimits {
    budgets: Mutex<Vec<Budget>>,
}

impl ActiveRateLimits {
    pub(super) fn new(limits: Vec<RateLimit>) -> Self {
        Self { budgets: Mutex::new(limits.into_iter().map(Budget::new).collect()) }
    }

    /// Replaces all limits. Only the `spent` part of each new limit counts as used.
    pub(super) fn set(&self, limits: Vec<RateLimit>) {
        *self.budgets.lock() = limits.into_iter().map(Budget::new).collect();
    }

    pub(super) fn list(&self, now: Instant) -> Vec<RateState> {
        let state = |budget: &mut Budget| RateState {
            anonymous_remaining: budget.remaining(Caller::Anonymous, now),
            signed_in_remaining: budget.remaining(Caller::SignedIn, now),
            limit: budget.limit.clone(),
        };
        self.budgets.lock().iter_mut().map(state).collect()
    }

    /// Counts a request of any kind. Returns the 429 if the limit is exceeded.
    pub(super) fn request(&self, now: Instant) -> Option<Answer> {
        let mut budgets = self.budgets.lock();
        let mut counting = budgets.iter_mut().filter(|budget| budget.limit.counts == Counted::Requests);
        counting
            .find_map(|budget| (!budget.spend(Caller::Anonymous, now)).then(|| budget.refusal(Caller::Anonymous, now)))
    }

    /// Counts a `GET` of a manifest, and adds the remaining budget to the answer to a `HEAD`.
    pub(super) fn manifest(&self, answer: Answer, head: bool, caller: Caller, now: Instant) -> Answer {
        let mut answer = answer;
        for budget in self.budgets.lock().iter_mut().filter(|budget| budget.limit.counts == Counted::Pulls) {
            if !head && !budget.spend(caller, now) {
                return budget.refusal(caller, now);
            }
            answer = budget.add_headers(answer, caller, now);
        }
        answer
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_budget_is_reset_in_the_next_window() {
        let limit = RateLimit { anonymous: Some(2), window_seconds: 10, ..RateLimit::default() };
        let mut budget = Budget::new(limit);
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let spent: Vec<bool> =
            [0, 3, 9, 10, 19, 20].into_iter().map(|second| budget.spend(Caller::Anonymous, at(second))).collect();
        assert_eq!(spent, [true, true, false, true, true, true]);
        assert_eq!(budget.remaining(Caller::SignedIn, at(20)), Some(200));
    }

    #[test]
    fn the_429_states_when_the_window_ends() {
        let limit = RateLimit { anonymous: Some(0), window_seconds: 10, retry_after: true, ..RateLimit::default() };
        let mut budget = Budget::new(limit);
        let start = Instant::now();
        assert!(!budget.spend(Caller::Anonymous, start));
        let answer = budget.refusal(Caller::Anonymous, start + Duration::from_millis(8500));
        assert_eq!(answer.headers.get(RETRY_AFTER).unwrap(), "2");
        assert_eq!(answer.headers.get("ratelimit-remaining").unwrap(), "0;w=10");
    }

    #[test]
    fn callers_without_a_limit_get_no_headers() {
        let limit = RateLimit { signed_in: None, ..RateLimit::default() };
        let limits = ActiveRateLimits::new(vec![limit]);
        let answer = limits.manifest(Answer::empty(StatusCode::OK), false, Caller::SignedIn, Instant::now());
        assert!(answer.headers.is_empty());
    }
}
