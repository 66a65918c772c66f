//! The rate budget that an upstream reports, and its effect on validity. Pure.
//!
//! Docker Hub sends `ratelimit-limit: 100;w=21600`, `ratelimit-remaining: 20;w=21600` and `docker-ratelimit-source`
//! with responses to GET and HEAD of manifests. Without these headers no limit is assumed: paid accounts have none.
//!
//! ```text
//!   validity ×
//!     until the window ends ─┤ (nothing left)
//!                          4 ┤\
//!                            │ \         a straight line
//!                          1 ┤  \─────────────────────────
//!                            0  25 %  of the budget is left
//! ```

use std::cmp::Reverse;
use std::time::Duration;

use http::HeaderMap;
use roadstead_proto::limits;
use roadstead_proto::metadata::fleet::RateReading;
use roadstead_proto::time::Monotonic;

/// Validity stretches when less than this part of the budget is left. Of Docker Hub's 100 requests in six hours, that
/// leaves 25 for the cold pulls of a fleet.
const BUDGET_LOW_PERCENT: u64 = 25;
/// Largest factor while some budget is left: a day becomes four.
const BUDGET_STRETCH_MAX: u32 = 4;
/// The window of a budget without one: that of Docker Hub.
const BUDGET_WINDOW_DEFAULT: Duration = Duration::from_secs(6 * 3600);
/// Longest accepted window, because a used-up budget stretches validity until the window ends.
const BUDGET_WINDOW_MAX: Duration = Duration::from_secs(24 * 3600);

/// The rate budget that a response reports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RateBudget {
    /// Requests per window, if the response has it.
    pub limit: Option<u64>,
    /// Requests left.
    pub remaining: u64,
    /// The identity that the upstream counts by: an account or an address.
    pub identity: Option<String>,
}

/// A budget is valid for the window in which requests are counted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RateLimitStatus {
    pub answer: RateBudget,
    /// When the upstream reported it.
    pub at: Monotonic,
    pub validity: Duration,
}

impl RateLimitStatus {
    pub fn until(&self) -> Monotonic {
        self.at.after(self.validity)
    }

    pub fn is_valid(&self, now: Monotonic) -> bool {
        now < self.until()
    }

    /// Reads the headers. `None` if they report no budget.
    pub fn from_headers(headers: &HeaderMap, now: Monotonic) -> Option<Self> {
        let text = |name: &str| headers.get(name)?.to_str().ok();
        let (remaining, window) = parse_quota(text("ratelimit-remaining")?)?;
        let limit = text("ratelimit-limit").and_then(parse_quota);
        let window = window.or(limit.and_then(|(_, window)| window)).unwrap_or(BUDGET_WINDOW_DEFAULT);
        let identity = text("docker-ratelimit-source").filter(|identity| identity.len() <= limits::NAME_MAX);
        let answer =
            RateBudget { limit: limit.map(|(limit, _)| limit), remaining, identity: identity.map(str::to_owned) };
        Some(Self { answer, at: now, validity: window.min(BUDGET_WINDOW_MAX) })
    }

    /// Converts a reading of another gateway, whose age is relative to `now`. `None` if its window has ended.
    pub fn from_reading(reading: &RateReading, identity: Option<String>, now: Monotonic) -> Option<Self> {
        let answer = RateBudget { limit: reading.limit, remaining: reading.remaining, identity };
        let validity = reading.window.min(BUDGET_WINDOW_MAX);
        (reading.age < validity).then_some(Self { answer, at: now.before(reading.age), validity })
    }

    /// Converts the reading for other gateways. `None` if its window has ended.
    pub fn to_reading(&self, now: Monotonic) -> Option<RateReading> {
        let RateBudget { limit, remaining, .. } = self.answer;
        self.is_valid(now).then(|| RateReading { limit, remaining, window: self.validity, age: now.since(self.at) })
    }

    /// Whether this reading replaces `other`, because it is newer. Of two readings with the same time, every gateway
    /// takes the one with less left. If the budget is used up, its first reading counts: with each later one, the end of its
    /// window would move, and no tag would be checked any more.
    pub fn supersedes(&self, other: &Self) -> bool {
        if self.answer.remaining == 0 && other.answer.remaining == 0 && self.at < other.at.after(other.validity * 2) {
            return false;
        }
        let rank =
            |reading: &Self| (reading.at, Reverse(reading.answer.remaining), reading.answer.limit, reading.validity);
        rank(self) > rank(other)
    }

    /// Whether the rest of the budget is for clients.
    pub fn is_low(&self, now: Monotonic) -> bool {
        let limit = self.answer.limit.unwrap_or(0);
        self.is_valid(now)
            && (self.answer.remaining == 0
                || u128::from(self.answer.remaining) * 100 < u128::from(limit) * u128::from(BUDGET_LOW_PERCENT))
    }

    /// How long a tag that was confirmed at `checked_at` counts as fresh, if its upstream's own validity is `validity`.
    /// The result is never shorter than `validity`. A reading from a window that has ended has no effect.
    pub fn stretched(&self, validity: Duration, checked_at: Monotonic, now: Monotonic) -> Duration {
        if !self.is_valid(now) {
            return validity;
        }
        if self.answer.remaining == 0 {
            return validity.max(self.until().since(checked_at));
        }
        let Some(limit) = self.answer.limit.filter(|limit| *limit > 0) else { return validity };
        let low = u128::from(limit) * u128::from(BUDGET_LOW_PERCENT);
        let shortfall = low.saturating_sub(u128::from(self.answer.remaining) * 100);
        let extension = validity.as_millis() * u128::from(BUDGET_STRETCH_MAX - 1) * shortfall / low;
        validity.saturating_add(Duration::from_millis(u64::try_from(extension).unwrap_or(u64::MAX)))
    }
}

/// Parses `100;w=21600`: a number, and the window it is counted in.
fn parse_quota(text: &str) -> Option<(u64, Option<Duration>)> {
    let mut parts = text.split(';').map(str::trim);
    let number = parts.next()?.parse().ok()?;
    let window = parts.find_map(|part| part.strip_prefix("w=")).and_then(|seconds| seconds.parse().ok());
    Some((number, window.filter(|seconds| *seconds > 0).map(Duration::from_secs)))
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;
    use proptest::prelude::*;

    use super::*;

    const NOW: Monotonic = Monotonic(1_000_000_000);
    const HOUR: Duration = Duration::from_secs(3600);

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        pairs.iter().map(|(name, text)| (http::HeaderName::from_static(name), text.parse().unwrap())).collect()
    }

    #[test]
    fn the_headers_of_docker_hub_are_parsed() {
        let hub = headers(&[
            ("ratelimit-limit", "100;w=21600"),
            ("ratelimit-remaining", "20;w=21600"),
            ("docker-ratelimit-source", "203.0.113.7"),
        ]);
        let reading = RateLimitStatus::from_headers(&hub, NOW).unwrap();
        assert_eq!((reading.answer.limit, reading.answer.remaining, reading.validity), (Some(100), 20, 6 * HOUR));
        assert_eq!((reading.answer.identity.as_deref(), reading.at), (Some("203.0.113.7"), NOW));
    }

    #[test]
    fn missing_and_invalid_headers_are_ignored() {
        for (pairs, expected) in [
            (&[][..], None),
            (&[("ratelimit-limit", "100;w=21600")][..], None),
            (&[("ratelimit-remaining", "many")][..], None),
            (&[("ratelimit-remaining", "-1")][..], None),
            (&[("ratelimit-remaining", " 7 ; w=60 ")][..], Some((None, 7, Duration::from_secs(60)))),
            (
                &[("ratelimit-remaining", "7"), ("ratelimit-limit", "9;w=60")][..],
                Some((Some(9), 7, Duration::from_secs(60))),
            ),
            (&[("ratelimit-remaining", "7;w=0")][..], Some((None, 7, BUDGET_WINDOW_DEFAULT))),
            (&[("ratelimit-remaining", "7;w=99999999999")][..], Some((None, 7, BUDGET_WINDOW_MAX))),
            (
                &[("ratelimit-remaining", "7;w=60"), ("ratelimit-limit", "x")][..],
                Some((None, 7, Duration::from_secs(60))),
            ),
        ] {
            let read = RateLimitStatus::from_headers(&headers(pairs), NOW)
                .map(|read| (read.answer.limit, read.answer.remaining, read.validity));
            assert_eq!(read, expected, "{pairs:?}");
        }
    }

    fn reading(limit: Option<u64>, remaining: u64) -> RateLimitStatus {
        RateLimitStatus { answer: RateBudget { limit, remaining, identity: None }, validity: 6 * HOUR, at: NOW }
    }

    #[test]
    fn the_last_quarter_is_for_clients() {
        let is_low = |limit, remaining| reading(limit, remaining).is_low(NOW);
        assert_eq!(
            [is_low(Some(100), 25), is_low(Some(100), 24), is_low(None, 1), is_low(None, 0)],
            [false, true, false, true]
        );
        assert!(!reading(Some(100), 0).is_low(NOW.after(6 * HOUR)), "the window has ended");
    }

    #[test]
    fn the_window_of_a_used_up_budget_is_not_extended() {
        let at = |remaining, at| RateLimitStatus { at, ..reading(Some(100), remaining) };
        assert!(!at(0, NOW.after(HOUR)).supersedes(&at(0, NOW)), "another response says the same");
        assert!(!at(0, NOW.after(7 * HOUR)).supersedes(&at(0, NOW)), "tags are checked now");
        assert!(at(0, NOW.after(12 * HOUR)).supersedes(&at(0, NOW)), "it is used up again");
        assert!(at(1, NOW.after(HOUR)).supersedes(&at(0, NOW)) && at(0, NOW.after(HOUR)).supersedes(&at(1, NOW)));
    }

    #[test]
    fn validity_stretches_as_the_budget_shrinks() {
        for (limit, remaining, hours) in [
            (Some(100), 100, 1.0),
            (Some(100), 25, 1.0),
            (Some(100), 20, 1.6),
            (Some(100), 5, 3.4),
            (Some(1_000_000), 1, 4.0),
            // Nothing is left: validity lasts until the window ends, six hours after the reading.
            (Some(100), 0, 6.0),
            (None, 0, 6.0),
            (None, 5, 1.0),
            (Some(0), 5, 1.0),
        ] {
            let stretched = reading(limit, remaining).stretched(HOUR, NOW, NOW).as_secs_f64() / 3600.0;
            assert!((stretched - hours).abs() < 0.001, "{remaining} of {limit:?}: {stretched}");
        }
        let old = NOW.after(6 * HOUR);
        assert_eq!(reading(Some(100), 0).stretched(HOUR, NOW, old), HOUR, "the window has ended");
    }

    proptest! {
        #[test]
        fn never_panics(text in "[ -~]{0,40}") {
            let mut map = HeaderMap::new();
            if let Ok(value) = HeaderValue::from_str(&text) {
                map.insert("ratelimit-remaining", value.clone());
                map.insert("ratelimit-limit", value);
            }
            let _ = RateLimitStatus::from_headers(&map, NOW);
        }

        #[test]
        fn never_shorter_and_never_longer_with_more_left(limit in any::<u64>(), left in any::<u64>(), more in any::<u64>(), validity in 0u64..10_000_000) {
            let validity = Duration::from_secs(validity);
            let at = |remaining: u64| reading(Some(limit), remaining.max(1)).stretched(validity, NOW, NOW);
            prop_assert!(at(left) >= validity);
            prop_assert!(at(left) <= validity * BUDGET_STRETCH_MAX);
            prop_assert!(at(left.saturating_add(more)) <= at(left));
        }
    }
}
