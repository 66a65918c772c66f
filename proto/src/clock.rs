//! Time as a value: code that needs the current time is given a [`Clock`].

use std::sync::{Arc, LazyLock};
use std::time::Instant;

use crate::time::{Monotonic, Timestamp};

/// A source of the current time.
pub trait Clock: Send + Sync + 'static {
    /// The current wall-clock time. Only for times that are stored or sent, and for comparisons with them.
    fn now(&self) -> Timestamp;

    /// The current time on a clock that never jumps.
    fn monotonic(&self) -> Monotonic;
}

#[derive(Debug, Clone, Copy, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> Timestamp {
        Timestamp(0).after(std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default())
    }

    fn monotonic(&self) -> Monotonic {
        static STARTED: LazyLock<Instant> = LazyLock::new(Instant::now);
        Monotonic::START.after(STARTED.elapsed())
    }
}

impl<C: Clock + ?Sized> Clock for Arc<C> {
    fn now(&self) -> Timestamp {
        (**self).now()
    }

    fn monotonic(&self) -> Monotonic {
        (**self).monotonic()
    }
}

/// What the clock of another machine showed. It is continued with the monotonic clock, so that a jump of the local clock does not change it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockReading {
    pub shown: Timestamp,
    /// When it arrived.
    pub at: Monotonic,
}

impl ClockReading {
    /// What that clock shows at `now`.
    pub fn continued(&self, now: Monotonic) -> Timestamp {
        self.shown.after(now.since(self.at))
    }
}

#[cfg(any(test, feature = "test-util"))]
pub use for_tests::{ManualClock, RuntimeClock};

#[cfg(any(test, feature = "test-util"))]
mod for_tests {
    use std::sync::atomic::Ordering::SeqCst;
    use std::sync::atomic::{AtomicI64, AtomicU64};
    use std::time::Duration;

    use super::{Clock, Monotonic, Timestamp};

    /// Follows the clock of tokio, which a test may pause. [`super::SystemClock`] would keep the real time.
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

    /// A clock that tests advance manually, and can set wrong.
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
            self.elapsed_ms.fetch_add(u64::try_from(by.as_millis()).unwrap_or(u64::MAX), SeqCst);
        }

        /// Makes the wall clock jump to `shown`. No time passes.
        pub fn set(&self, shown: Timestamp) {
            self.ahead_ms.store(shown.0.wrapping_sub(self.right_time().0).cast_signed(), SeqCst);
        }

        /// The time without any jump, as other machines have it.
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
}
