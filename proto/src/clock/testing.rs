//! Clocks that tests control.

use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicI64, AtomicU64};
use std::time::Duration;

use super::{Clock, Monotonic, Timestamp};

/// A clock that follows tokio's time, which a test can pause and advance. [`super::SystemClock`] ignores such a
/// pause.
#[derive(Debug)]
pub struct RuntimeClock {
    start: Timestamp,
    started: tokio::time::Instant,
}

impl RuntimeClock {
    pub fn at(start: Timestamp) -> Self {
        Self { start, started: tokio::time::Instant::now() }
    }
}

impl Clock for RuntimeClock {
    fn now(&self) -> Timestamp {
        self.start.after(self.started.elapsed())
    }

    fn monotonic(&self) -> Monotonic {
        Monotonic::START.after(self.started.elapsed())
    }
}

/// A clock that tests advance manually. Its wall-clock time can also be made to jump.
#[derive(Debug)]
pub struct ManualClock {
    start: Timestamp,
    elapsed_ms: AtomicU64,
    ahead_ms: AtomicI64,
}

impl ManualClock {
    pub fn at(start: Timestamp) -> Self {
        Self { start, elapsed_ms: AtomicU64::new(0), ahead_ms: AtomicI64::new(0) }
    }

    /// Lets time pass.
    pub fn advance(&self, by: Duration) {
        self.elapsed_ms.fetch_add(crate::time::millis(by), SeqCst);
    }

    /// Makes the wall clock jump to `shown`. No time passes.
    pub fn set(&self, shown: Timestamp) {
        self.ahead_ms.store(shown.0.wrapping_sub(self.right_time().0).cast_signed(), SeqCst);
    }

    /// The correct time, as other machines have it: jumps made by `set` do not affect it.
    pub fn right_time(&self) -> Timestamp {
        Timestamp(self.start.0.saturating_add(self.elapsed_ms.load(SeqCst)))
    }
}

impl Clock for ManualClock {
    fn now(&self) -> Timestamp {
        Timestamp(self.right_time().0.saturating_add_signed(self.ahead_ms.load(SeqCst)))
    }

    fn monotonic(&self) -> Monotonic {
        Monotonic(Monotonic::START.0.saturating_add(self.elapsed_ms.load(SeqCst)))
    }
}
