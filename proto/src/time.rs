//! Points in time as data. [`crate::clock`] provides the current time.

use std::fmt;
use std::time::Duration;

use jiff::civil::DateTime;

pub const MINUTE: Duration = Duration::from_mins(1);
pub const HOUR: Duration = Duration::from_hours(1);
pub const DAY: Duration = Duration::from_hours(24);

/// Calendar arithmetic starts here, and avoids `jiff::Timestamp`, whose range ends a day before the year 9999 does.
const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// How far the clocks of nodes and gateways may differ. A measured difference also includes the transit time of the
/// message that carried the timestamp.
pub const CLOCK_TOLERANCE: Duration = Duration::from_secs(5);

/// Milliseconds since 1970-01-01T00:00:00Z, for times that are stored or sent. It comes from a wall clock, which may be
/// wrong and may jump.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Timestamp(pub u64);

/// Milliseconds on a clock that never jumps, for pauses and for the expiry of in-memory caches. The value has a meaning
/// only within one process. It is a separate type, so that mixing it with a [`Timestamp`] does not compile.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Monotonic(pub u64);

/// The whole milliseconds of `duration`, saturating.
pub fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

macro_rules! arithmetic {
    ($time:ty) => {
        impl $time {
            /// `self + duration`, saturating.
            pub fn after(self, duration: Duration) -> Self {
                Self(self.0.saturating_add(millis(duration)))
            }

            /// `self - duration`, saturating.
            pub fn before(self, duration: Duration) -> Self {
                Self(self.0.saturating_sub(millis(duration)))
            }

            /// Time passed since `earlier`; zero if `earlier` is later.
            pub fn since(self, earlier: Self) -> Duration {
                Duration::from_millis(self.0.saturating_sub(earlier.0))
            }
        }
    };
}

arithmetic!(Timestamp);
arithmetic!(Monotonic);

impl Timestamp {
    /// The time at which it is `utc` in UTC. `None` if that is before 1970.
    pub fn from_utc(utc: DateTime) -> Option<Self> {
        Duration::try_from(utc.duration_since(EPOCH)).ok().map(|since_epoch| Self(millis(since_epoch)))
    }

    /// The date and the time of day in UTC. A time after the year 9999 becomes the end of that year.
    pub fn to_utc(self) -> DateTime {
        EPOCH.saturating_add(Duration::from_millis(self.0))
    }

    /// The age of a recorded time. `None` if it lies in the future: a clock was wrong, and the age is unknown.
    pub fn age_of(self, recorded: Self) -> Option<Duration> {
        (recorded <= self.after(CLOCK_TOLERANCE)).then(|| self.since(recorded))
    }

    /// Whole days from this time until `end`; negative once `end` has passed.
    pub fn days_until(self, end: Self) -> i64 {
        (end.0.cast_signed() - self.0.cast_signed()).div_euclid(24 * 3600 * 1000)
    }

    /// The difference between two times, in either order.
    pub fn distance(self, other: Self) -> Duration {
        Duration::from_millis(self.0.abs_diff(other.0))
    }
}

impl Monotonic {
    /// The initial value of a process's monotonic clock. It is large, so that any age can be subtracted from it without
    /// reaching zero.
    pub const START: Self = Self(1 << 48);
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}ms", self.0)
    }
}

/// A clock that differs from another one. Either may be the wrong one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WrongClock {
    /// The node or gateway whose clock differs, such as `node 2` or `gateway eu-1`.
    pub owner: String,
    /// The owner of the reference clock: the raft leader, the bucket or an upstream.
    pub compared_with: String,
    /// How many milliseconds this clock is ahead of the other one. Negative if it is behind.
    pub ahead_ms: i64,
}

impl WrongClock {
    /// Computes the difference between two clocks. Each argument is the name of a clock's owner and that clock's
    /// reading, both taken at the same moment.
    pub fn new((owner, shown): (String, Timestamp), (compared_with, other): (String, Timestamp)) -> Self {
        Self { owner, compared_with, ahead_ms: shown.0.wrapping_sub(other.0).cast_signed() }
    }
}

impl fmt::Display for WrongClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.ahead_ms.unsigned_abs() / 1000;
        let units = [("days", 24 * 3600), ("hours", 3600), ("minutes", 60)];
        let (unit, size) = units.into_iter().find(|(_, size)| seconds >= 2 * size).unwrap_or(("seconds", 1));
        let direction = if self.ahead_ms < 0 { "behind" } else { "ahead of" };
        write!(
            f,
            "the clock of {} is {} {unit} {direction} that of {}",
            self.owner,
            (seconds + size / 2) / size,
            self.compared_with
        )
    }
}
