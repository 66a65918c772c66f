//! Limits how often a download is resumed: progress earns further attempts.

use std::time::Duration;

use roadstead_base::config::Timeouts;

/// Maximum number of attempts that a download can have in reserve for resuming a broken transfer.
const RESUMES_MAX: u32 = 10;
/// A download earns one more attempt to resume each time it receives this many bytes. So a blob of 2 GB may break off
/// 500 times, while a download whose connection drops after every few KiB is given up.
const RESUME_EARNED_BY: u64 = 4 * 1024 * 1024;
/// In the middle of a body, an upstream's `Retry-After` is capped at this value. Clients give up on a stalled body
/// after 30 s or more.
const MID_BODY_WAIT_MAX: Duration = Duration::from_secs(15);

/// Counts the attempts that are left to resume a broken download. Each attempt costs one, and received bytes earn new
/// ones. So a large blob over a bad connection may get hundreds, while an upstream that sends nothing gets
/// [`RESUMES_MAX`].
#[derive(Debug)]
pub(crate) struct RetryBudget {
    /// The initial and the maximum pause between attempts to resume the download.
    pauses: (Duration, Duration),
    left: u32,
    /// A download earns another attempt for every `RESUME_EARNED_BY` bytes that it receives. This is the offset up to
    /// which bytes have already been counted for that.
    earned_to: u64,
    /// Consecutive attempts without progress.
    without_progress: u32,
    /// Number of bytes received at the last attempt.
    last: u64,
    /// Set if the upstream ignores ranges. Each attempt then restarts the download, and received bytes grant no further
    /// attempts.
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

    /// Uses up one attempt to resume a download that has received `taken` bytes. Returns how long to wait before the
    /// attempt, or `None` if no attempt is left. The wait grows with each attempt that makes no progress.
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
        // The upstream's `Retry-After` is capped, because clients are waiting for the body and would time out.
        let requested = retry_after.unwrap_or_default().min(MID_BODY_WAIT_MAX);
        Some(pause.max(requested))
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
        assert_eq!(budget.spend(0, Some(Duration::from_secs(3600))), Some(MID_BODY_WAIT_MAX));
    }
}
