//! Simulates a pull rate limit like that of Docker Hub.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use http::StatusCode;
use http::header::{CONTENT_TYPE, HeaderName, RETRY_AFTER};

use super::Profile;
use super::answer::Answer;
use super::requests::caller::Caller;
use super::requests::route::namespace_of;
use crate::image::Form;

/// Allows a number of pulls within a time window and answers 429 beyond it. A pull is a `GET` of a manifest that
/// exists. An index and its image count as one pull: the index uses up nothing, but is refused like the image once the
/// limit is reached. A window begins with its first pull.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RateLimit {
    /// Pulls per window without authentication.
    pub anonymous: u64,
    /// Pulls per window with authentication.
    pub signed_in: u64,
    /// Length of the window, in seconds.
    pub window_seconds: u64,
    /// The number of pulls that count as already used when the server starts.
    pub spent: u64,
    /// The namespaces to which the limit does not apply, such as those of Docker Hub's verified publishers.
    pub exempt: BTreeSet<String>,
    /// Whether manifest answers state the remaining budget: `ratelimit-limit`, `ratelimit-remaining`,
    /// `docker-ratelimit-source`.
    pub headers: bool,
    /// Whether the 429 states when the window ends.
    pub retry_after: bool,
    /// The message of the 429's error body.
    pub message: &'static str,
}

impl Default for RateLimit {
    /// Docker Hub's limits for anonymous clients and free accounts.
    fn default() -> Self {
        Self {
            anonymous: 100,
            signed_in: 200,
            window_seconds: 60 * 60,
            spent: 0,
            exempt: [Profile::EXEMPT_NAMESPACE.to_owned()].into(),
            headers: true,
            retry_after: false,
            message: "You have reached your pull rate limit. You may increase the limit by authenticating and \
                      upgrading: https://www.docker.com/increase-rate-limit",
        }
    }
}

impl RateLimit {
    /// Docker Hub's limits, with no pulls left in the first window.
    pub fn used_up() -> Self {
        Self { spent: u64::MAX, ..Self::default() }
    }

    /// A limit on pulls per second, as at Amazon ECR Public.
    pub fn per_second(anonymous: u64, signed_in: u64) -> Self {
        Self {
            anonymous,
            signed_in,
            window_seconds: 1,
            exempt: BTreeSet::new(),
            headers: false,
            message: "Rate exceeded",
            ..Self::default()
        }
    }
}

/// Enforces a [`RateLimit`], with separate budgets for pulls without and with authentication.
#[derive(Debug)]
pub(super) struct RateLimiter {
    limit: RateLimit,
    anonymous: Budget,
    signed_in: Budget,
}

#[derive(Clone, Copy, Debug)]
struct Budget {
    per_window: u64,
    remaining: u64,
    /// `None` until the first pull of the window.
    window_end: Option<Instant>,
}

impl RateLimiter {
    pub(super) fn new(limit: RateLimit) -> Self {
        let budget = |per_window: u64| Budget {
            per_window,
            remaining: per_window.saturating_sub(limit.spent),
            window_end: None,
        };
        let (anonymous, signed_in) = (budget(limit.anonymous), budget(limit.signed_in));
        Self { limit, anonymous, signed_in }
    }

    pub(super) fn applies_to(&self, repository: &str) -> bool {
        !self.limit.exempt.contains(namespace_of(repository))
    }

    /// Counts a pull against the caller's rate limit. Returns `answer`, or a 429 response if the limit is used up.
    pub(super) fn pull(&mut self, mut answer: Answer, caller: Caller, now: Instant) -> Answer {
        let window = Duration::from_secs(self.limit.window_seconds);
        let budget = self.budget(caller, now);
        let window_end = *budget.window_end.get_or_insert(now + window);

        if budget.remaining > 0 {
            budget.remaining -= u64::from(!is_index(&answer));
        } else {
            answer = Answer::error(StatusCode::TOO_MANY_REQUESTS, "TOOMANYREQUESTS", self.limit.message);
            if self.limit.retry_after {
                // Rounded up, so that a client that waits this long reaches the next window.
                let wait = window_end.saturating_duration_since(now).as_millis().div_ceil(1000).max(1);
                answer = answer.with(RETRY_AFTER, &wait.to_string());
            }
        }

        self.add_headers(answer, caller, now)
    }

    /// Adds the remaining budget to an answer, if this registry states it.
    pub(super) fn add_headers(&mut self, answer: Answer, caller: Caller, now: Instant) -> Answer {
        if !self.limit.headers {
            return answer;
        }

        let Budget { per_window, remaining, .. } = *self.budget(caller, now);
        let window = self.limit.window_seconds;
        let source = if caller == Caller::SignedIn { "signed-in" } else { "127.0.0.1" };
        answer
            .with(HeaderName::from_static("ratelimit-limit"), &format!("{per_window};w={window}"))
            .with(HeaderName::from_static("ratelimit-remaining"), &format!("{remaining};w={window}"))
            .with(HeaderName::from_static("docker-ratelimit-source"), source)
    }

    /// The budget of the caller, refilled if its window has ended.
    fn budget(&mut self, caller: Caller, now: Instant) -> &mut Budget {
        let budget = match caller {
            Caller::Anonymous => &mut self.anonymous,
            Caller::SignedIn => &mut self.signed_in,
        };

        if budget.window_end.is_some_and(|end| end <= now) {
            budget.remaining = budget.per_window;
            budget.window_end = None;
        }
        budget
    }
}

fn is_index(answer: &Answer) -> bool {
    let media_type = answer.headers.get(CONTENT_TYPE);
    media_type.is_some_and(|media_type| media_type == Form::Oci.index() || media_type == Form::Docker.index())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pull(limiter: &mut RateLimiter, now: Instant) -> Answer {
        limiter.pull(Answer::empty(StatusCode::OK), Caller::Anonymous, now)
    }

    #[test]
    fn a_budget_is_reset_in_the_next_window() {
        let mut limiter = RateLimiter::new(RateLimit { anonymous: 2, window_seconds: 10, ..RateLimit::default() });
        let start = Instant::now();
        let at = |seconds: u64| start + Duration::from_secs(seconds);
        let statuses = [0, 3, 9, 10, 19, 20].map(|second| pull(&mut limiter, at(second)).status.as_u16());
        assert_eq!(statuses, [200, 200, 429, 200, 200, 200]);
        assert_eq!(limiter.budget(Caller::SignedIn, at(20)).remaining, 200);
    }

    #[test]
    fn the_429_states_when_the_window_ends() {
        let limit = RateLimit { anonymous: 0, window_seconds: 10, retry_after: true, ..RateLimit::default() };
        let mut limiter = RateLimiter::new(limit);
        let start = Instant::now();
        assert_eq!(pull(&mut limiter, start).status, StatusCode::TOO_MANY_REQUESTS);
        let answer = pull(&mut limiter, start + Duration::from_millis(8500));
        assert_eq!(answer.headers.get(RETRY_AFTER).unwrap(), "2");
        assert_eq!(answer.headers.get("ratelimit-remaining").unwrap(), "0;w=10");
    }
}
