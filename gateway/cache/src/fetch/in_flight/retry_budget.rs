//! Limits how often a download is resumed: progress earns further attempts.

use std::time::Duration;

use roadstead_base::config::Timeouts;

/// Maximum number of attempts left to resume a body. Each attempt starts where the last one ended.
const RESUMES_MAX: u32 = 10;
/// Received bytes that earn one attempt back. A blob of 2 GB may break off 500 times, while a connection that drops
/// after every few KiB is given up.
const RESUME_EARNED_BY: u64 = 4 * 1024 * 1024;
/// Maximum `Retry-After` that is respected in the middle of a body: clients give up on a stalled body after 30 s or
/// more.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(15);

/// The number of attempts left. Each resumption costs one, and received bytes earn them back. A large blob over a bad
/// connection may take hundreds. An upstream that sends nothing gets [`RESUMES_MAX`].
#[derive(Debug)]
pub(crate) struct RetryBudget {
    /// The first pause and the longest one.
    pauses: (Duration, Duration),
    left: u32,
    /// Number of bytes for which attempts were already earned.
    earned_to: u64,
    /// Consecutive attempts without progress.
    without_progress: u32,
    /// Number of bytes received at the last attempt.
    last: u64,
    /// The upstream ignores ranges: each attempt restarts the download, and none is earned back.
    restarts: bool,
}

impl RetryBudget {
    pub(crate) fn new(timeouts: &Timeouts) -> Self {
        let pauses = (timeouts.resume_pause, timeouts.resume_pause_max);
        Self { pauses, left: RESUMES_MAX, earned_to: 0, without_progress: 0, last: 0, restarts: false }
    }

    /// Notes that the upstream ignores ranges and sends everything again.
    pub(crate) fn restarts(&mut self) {
        self.restarts = true;
    }

    /// Spends an attempt after `taken` received bytes. Returns the pause before it, which grows with each attempt
    /// without progress. `None` if no attempt is left.
    pub(crate) fn spend(&mut self, taken: u64, retry_after: Option<Duration>) -> Option<Duration> {
        if !self.restarts {
            let earned = taken.saturating_sub(self.earned_to) / RESUME_EARNED_BY;
            self.earned_to += earned * RESUME_EARNED_BY;
            let earned = u32::try_from(earned).unwrap_or(u32::MAX);
            self.left = self.left.saturating_add(earned).min(RESUMES_MAX);
        }
        self.left = self.left.checked_sub(1)?;
        self.without_progress = if taken > self.last { 0 } else { self.without_progress + 1 };
        self.last = taken;
        let (first, longest) = self.pauses;
        let pause = first.saturating_mul(1 << self.without_progress.min(16)).min(longest);
        // Readers are waiting and give up at some point, so a longer `Retry-After` is cut short.
        Some(pause.max(retry_after.unwrap_or_default().min(RETRY_AFTER_MAX)))
    }
}

#[cfg(test)]
mod tests {
    use roadstead_proto::limits;

    use super::*;

    const EARNED_BY: u64 = RESUME_EARNED_BY;

    #[test]
    fn attempts_without_progress_are_limited_and_their_pauses_grow() {
        let mut budget = RetryBudget::new(&Timeouts::default());
        let pauses: Vec<_> = std::iter::from_fn(|| budget.spend(5, None)).collect();
        assert_eq!(pauses.len(), RESUMES_MAX as usize);
        assert!(pauses.is_sorted() && pauses[0] == limits::RESUME_BACKOFF, "{pauses:?}");
        assert!(*pauses.last().unwrap() <= limits::RESUME_BACKOFF_MAX, "{pauses:?}");
    }

    #[test]
    fn progress_earns_attempts_and_shortens_the_pause() {
        let mut budget = RetryBudget::new(&Timeouts::default());
        for attempt in 1..1000 {
            assert_eq!(budget.spend(attempt * EARNED_BY, None), Some(limits::RESUME_BACKOFF), "{attempt}");
        }
        let mut budget = RetryBudget::new(&Timeouts::default());
        let drops = std::iter::from_fn(|| budget.spend(1, None)).count();
        assert_eq!(drops, RESUMES_MAX as usize, "a byte is no progress");
        let mut budget = RetryBudget::new(&Timeouts::default());
        let banked = (0..100).map_while(|_| budget.spend(1000 * EARNED_BY, None)).count();
        assert_eq!(banked, RESUMES_MAX as usize, "earned attempts do not exceed the budget");
    }

    #[test]
    fn an_upstream_that_ignores_ranges_earns_no_attempts() {
        let mut budget = RetryBudget::new(&Timeouts::default());
        budget.restarts();
        let attempts = (1..).map_while(|attempt| budget.spend(attempt * EARNED_BY, None)).count();
        assert_eq!(attempts, RESUMES_MAX as usize);
    }

    #[test]
    fn retry_after_is_respected_up_to_a_limit() {
        let mut budget = RetryBudget::new(&Timeouts::default());
        assert_eq!(budget.spend(0, Some(Duration::from_secs(2))), Some(Duration::from_secs(2)));
        assert_eq!(budget.spend(0, Some(Duration::from_secs(3600))), Some(RETRY_AFTER_MAX));
    }
}
