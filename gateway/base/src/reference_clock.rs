//! Compares this machine's clock with the clock of the object store's bucket, so that a wrong local clock cannot cause
//! data to be deleted as expired.
//!
//! If the object store is a local directory, the `Date` header of upstream responses is used instead. A remote time
//! never replaces the local time, because an upstream could lie about it. If the two disagree, deletions are only
//! postponed.

use std::sync::Arc;

use parking_lot::Mutex;
use roadstead_proto::clock::{Clock, ClockReading};
use roadstead_proto::limits;
use roadstead_proto::time::{Timestamp, WrongClock};

/// The kinds of server whose `Date` header serves as a reference clock, from the least to the most trusted. A reading
/// never replaces one from a more trusted kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TimeSource {
    UpstreamOfAnotherGroup,
    /// An upstream of the group with ID 1. The operator normally configures that group, so its upstreams are trusted
    /// more than those of other groups.
    UpstreamOfFirstGroup,
    Bucket,
}

/// This machine's clock, together with the time that a remote server last reported. The two are compared to detect a
/// wrong local clock.
pub struct ReferenceClock {
    own: Arc<dyn Clock>,
    /// The last reading, with the kind and the name of the server that sent it.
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

    /// Records the time `shown` that a server has just reported, for later comparison with the local clock.
    ///
    /// The report is ignored if the previous one came from a more trusted kind of server. It is also ignored if it
    /// disagrees with the local clock while the previous one, from another server of the same kind, still agrees. The
    /// new server is then assumed to be wrong.
    pub fn record(&self, source: TimeSource, server: String, shown: Timestamp) {
        let mut last = self.last.lock();
        let at = self.own.monotonic();
        let agrees = |shown: Timestamp| shown.distance(self.now()) <= limits::CLOCK_LEEWAY;
        let is_kept = last.as_ref().is_some_and(|(known, other, reading)| {
            *known > source || (*known == source && *other != server && agrees(reading.continued(at)) && !agrees(shown))
        });
        if !is_kept {
            *last = Some((source, server, ClockReading { shown, at }));
        }
    }

    /// Returns the local time, or an error if it differs too much from the time that the bucket or an upstream
    /// reported. `None` until a server has reported its time.
    pub fn compare(&self) -> Option<Result<Timestamp, WrongClock>> {
        let (_, server, reading) = self.last.lock().clone()?;
        let now = self.now();
        let shown = reading.continued(self.own.monotonic());
        if shown.distance(now) > limits::CLOCK_LEEWAY {
            return Some(Err(WrongClock::new(("this gateway".to_owned(), now), (server, shown))));
        }
        Some(Ok(now))
    }

    /// Returns the local time, but only if it agrees with the time that the bucket or an upstream reported.
    pub fn confirmed(&self) -> Option<Timestamp> {
        self.compare()?.ok()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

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
