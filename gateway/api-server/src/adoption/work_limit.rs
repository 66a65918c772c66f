//! Limits the processor time of a report. The cost is the product of the numbers of images, rules and tags, and a group
//! can make each of them large.

use std::time::{Duration, Instant};

/// The processor time that one report may use. Reports on real fleets take a fraction of a second.
const WORK_MAX: Duration = Duration::from_secs(5);

/// The processing time that a report has left.
pub struct WorkLimit(Duration);

impl Default for WorkLimit {
    fn default() -> Self {
        Self(WORK_MAX)
    }
}

impl WorkLimit {
    /// Runs `step` and subtracts its duration from the remaining time. Returns `None` if no time is left. Yields to the
    /// runtime after each millisecond of work, because pulls are served on the same thread.
    pub async fn run<T>(&mut self, step: impl FnOnce() -> T) -> Option<T> {
        let before = self.0;
        if before.is_zero() {
            return None;
        }

        let began = Instant::now();
        let result = step();
        self.0 = before.saturating_sub(began.elapsed());

        if self.0.as_millis() != before.as_millis() {
            tokio::task::yield_now().await;
        }
        Some(result)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn other_tasks_run_between_the_steps_and_no_step_runs_after_the_limit() {
        let mut limit = WorkLimit(Duration::from_millis(1));
        let other = tokio::spawn(async {});
        assert_eq!(limit.run(|| std::thread::sleep(Duration::from_millis(1))).await, Some(()));
        assert!(other.is_finished());
        assert_eq!(limit.run(|| ()).await, None);
    }
}
