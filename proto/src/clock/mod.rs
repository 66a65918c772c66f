//! Time as a value: code that needs the current time is given a [`Clock`].

#[cfg(any(test, feature = "test-util"))]
mod testing;

use std::sync::{Arc, LazyLock};
use std::time::Instant;

#[cfg(any(test, feature = "test-util"))]
pub use self::testing::{ManualClock, RuntimeClock};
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
        let since_epoch = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
        Timestamp(0).after(since_epoch)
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

/// A time that was received from another machine. The local monotonic clock advances it, so that a jump of the local
/// wall clock does not affect it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockReading {
    pub shown: Timestamp,
    /// When the reading was received.
    pub at: Monotonic,
}

impl ClockReading {
    /// The estimated time on the other machine's clock at `now`.
    pub fn continued(&self, now: Monotonic) -> Timestamp {
        self.shown.after(now.since(self.at))
    }
}
