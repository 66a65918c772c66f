//! Compares the clock of this machine with that of the bucket, so that a wrong clock deletes nothing by age.
//!
//! A directory has no clock of its own. The `Date` of the last response of an upstream is used in its place. The other clock never
//! sets the time, because any maintainer can add an upstream: it can only delay a deletion.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_proto::clock::{Clock, ClockReading};
use roadstead_proto::time::{Timestamp, WrongClock};

/// How far the other clock may differ and still confirm the time.
const TOLERANCE: Duration = Duration::from_secs(60);

/// The kinds of server that tell their time. A reading replaces the last one unless that came from a later kind in this list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TimeSource {
    UpstreamOfAnotherGroup,
    /// The operator has chosen these upstreams.
    UpstreamOfFirstGroup,
    Bucket,
}

/// The clock of this machine, and the last reading of the clock that it is compared with.
pub struct ReferenceClock {
    own: Arc<dyn Clock>,
    /// With the name of the server.
    last: Mutex<Option<(TimeSource, String, ClockReading)>>,
}

impl ReferenceClock {
    pub fn new(own: Arc<dyn Clock>) -> Self {
        Self { own, last: Mutex::default() }
    }

    /// What the clock of this machine shows.
    pub fn now(&self) -> Timestamp {
        self.own.now()
    }

    /// Records the time that a server has just sent. A confirmation by one upstream is kept if another one disagrees, because then that
    /// upstream's clock is wrong. After a jump of the own clock, the kept reading disagrees too.
    pub fn record(&self, source: TimeSource, server: String, shown: Timestamp) {
        let mut last = self.last.lock();
        let at = self.own.monotonic();
        let agrees = |shown: Timestamp| shown.distance(self.now()) <= TOLERANCE;
        let is_kept = last.as_ref().is_some_and(|(known, other, reading)| {
            *known > source || (*known == source && *other != server && agrees(reading.continued(at)) && !agrees(shown))
        });
        if !is_kept {
            *last = Some((source, server, ClockReading { shown, at }));
        }
    }

    /// The current time, or how far it differs from the other clock. `None` until a server has told its time.
    pub fn compare(&self) -> Option<Result<Timestamp, WrongClock>> {
        let (_, server, reading) = self.last.lock().clone()?;
        let now = self.now();
        let shown = reading.continued(self.own.monotonic());
        let agrees = shown.distance(now) <= TOLERANCE;
        Some(if agrees { Ok(now) } else { Err(WrongClock::new(("this gateway".to_owned(), now), (server, shown))) })
    }

    /// The current time, if the other clock agrees with it.
    pub fn confirmed(&self) -> Option<Timestamp> {
        self.compare()?.ok()
    }
}

#[cfg(test)]
mod tests {
    use roadstead_proto::clock::ManualClock;

    use super::*;

    const NOW: Timestamp = Timestamp(1_000_000_000);
    const HOUR: Duration = Duration::from_secs(3600);

    #[test]
    fn the_time_is_confirmed_while_the_other_clock_agrees() {
        let own = Arc::new(ManualClock::at(NOW));
        let clock = ReferenceClock::new(Arc::clone(&own) as _);
        assert_eq!(clock.confirmed(), None);
        clock.record(TimeSource::Bucket, "the bucket".to_owned(), NOW);
        own.advance(HOUR);
        let right = own.right_time();
        for (shown, confirmed) in [(right, Some(right)), (right.after(HOUR), None), (NOW, None), (right, Some(right))] {
            own.set(shown);
            assert_eq!(clock.confirmed(), confirmed, "{shown}");
        }
    }

    #[test]
    fn one_upstream_with_a_wrong_clock_does_not_undo_the_confirmation_of_another() {
        let own = Arc::new(ManualClock::at(NOW));
        let clock = ReferenceClock::new(Arc::clone(&own) as _);
        let is_confirmed_after = |server: &str, shown| {
            clock.record(TimeSource::UpstreamOfFirstGroup, server.to_owned(), shown);
            clock.confirmed().is_some()
        };
        assert!(!is_confirmed_after("ahead", NOW.after(HOUR)));
        assert!(is_confirmed_after("right", NOW));
        assert!(is_confirmed_after("ahead", NOW.after(HOUR)));
        own.set(NOW.after(HOUR * 24));
        assert!(!is_confirmed_after("ahead", NOW.after(HOUR)), "a jump of the own clock is still noticed");
    }

    #[test]
    fn the_bucket_comes_before_the_upstreams_and_the_first_group_before_the_others() {
        use TimeSource::{Bucket, UpstreamOfAnotherGroup, UpstreamOfFirstGroup};
        let clock = ReferenceClock::new(Arc::new(ManualClock::at(NOW)));
        for (source, shown, is_confirmed) in [
            (UpstreamOfAnotherGroup, Timestamp(0), false),
            (UpstreamOfFirstGroup, NOW, true),
            (UpstreamOfAnotherGroup, Timestamp(0), true),
            (Bucket, Timestamp(0), false),
            (UpstreamOfFirstGroup, NOW, false),
            (Bucket, NOW, true),
        ] {
            clock.record(source, String::new(), shown);
            assert_eq!(clock.confirmed().is_some(), is_confirmed, "after {source:?} at {shown}");
        }
    }
}
