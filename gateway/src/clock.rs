//! The clock of a gateway, compared with those of other machines.
//!
//! | question | answered by |
//! |---|---|
//! | how long a pause lasts | the monotonic clock |
//! | what time it is | the clock of this machine, unless most nodes and gateways agree on another time |
//! | whether something is old enough to be deleted | the same, as far as an upstream or the bucket confirms it |
//!
//! Upstreams never set the time, because any maintainer can add one. They can only delay a deletion. [`crate::clock_check`] reports
//! wrong clocks, and repairs the times that they have left.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use arc_swap::ArcSwapOption;
use roadstead_proto::clock::{Clock, ClockReading};
use roadstead_proto::domain::time::{CLOCK_TOLERANCE, Monotonic, SERVER_CLOCK_TOLERANCE, Timestamp};

/// Most servers whose last reading is kept.
const SERVERS_MAX: usize = 16;

/// See the module documentation.
pub struct GatewayClock {
    system: Arc<dyn Clock>,
    /// The time of the cluster, while the clock of this machine differs from it.
    cluster: ArcSwapOption<ClockReading>,
    /// By the name of the server.
    servers: Mutex<BTreeMap<String, ClockReading>>,
}

impl std::fmt::Debug for GatewayClock {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("GatewayClock")
    }
}

impl GatewayClock {
    pub fn new(system: Arc<dyn Clock>) -> Self {
        Self { system, cluster: ArcSwapOption::empty(), servers: Mutex::default() }
    }

    /// What the clock of this machine shows.
    pub fn own_time(&self) -> Timestamp {
        self.system.now()
    }

    /// Applies the response to a keep-alive that was sent at `sent_at`. Without a majority, the time of the last one continues.
    pub fn follow_cluster(&self, majority: Option<Timestamp>, sent_at: Monotonic) {
        let (own, at) = (self.own_time(), self.monotonic());
        let shown = majority.unwrap_or_else(|| self.now());
        let agrees = shown.since(own) <= CLOCK_TOLERANCE && own.since(shown) <= CLOCK_TOLERANCE + at.since(sent_at);
        self.cluster.store((!agrees).then(|| Arc::new(ClockReading { shown, at })));
    }

    fn servers(&self) -> MutexGuard<'_, BTreeMap<String, ClockReading>> {
        self.servers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the time that an upstream or the bucket has just sent.
    pub fn record(&self, server: &str, shown: Timestamp) {
        let (now, at, mut servers) = (self.now(), self.monotonic(), self.servers());
        servers.insert(server.to_owned(), ClockReading { shown, at });
        // The reading that differs most is dropped, so that many servers with a wrong time displace none with the right one.
        if servers.len() > SERVERS_MAX
            && let Some((farthest, _)) = servers.iter().max_by_key(|(_, reading)| reading.continued(at).distance(now))
        {
            let farthest = farthest.clone();
            servers.remove(&farthest);
        }
    }

    /// The server whose clock is nearest to this one, and its time. `None` until a server has answered.
    pub fn nearest_server(&self) -> Option<(String, Timestamp)> {
        let (now, at, servers) = (self.now(), self.monotonic(), self.servers());
        let times = servers.iter().map(|(server, reading)| (server, reading.continued(at)));
        times.min_by_key(|(_, time)| time.distance(now)).map(|(server, time)| (server.clone(), time))
    }

    /// The current time, if a server agrees with it.
    pub fn confirmed_now(&self) -> Option<Timestamp> {
        let now = self.now();
        self.nearest_server().filter(|(_, time)| time.distance(now) <= SERVER_CLOCK_TOLERANCE).map(|_| now)
    }

    /// The latest time that has passed by this clock and by that of a server. Ages count up to it when something is deleted.
    pub fn confirmed(&self) -> Option<Timestamp> {
        let now = self.now();
        let (_, time) = self.nearest_server()?;
        Some(if now.since(time) <= SERVER_CLOCK_TOLERANCE { now } else { time })
    }
}

impl Clock for GatewayClock {
    fn now(&self) -> Timestamp {
        self.cluster.load().as_ref().map_or_else(|| self.own_time(), |cluster| cluster.continued(self.monotonic()))
    }

    fn monotonic(&self) -> Monotonic {
        self.system.monotonic()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use roadstead_proto::clock::ManualClock;

    use super::*;

    const NOW: Timestamp = Timestamp(1_000_000_000);
    const HOUR: Duration = Duration::from_secs(3600);

    fn clocks() -> (Arc<ManualClock>, GatewayClock) {
        let system = Arc::new(ManualClock::at(NOW));
        (Arc::clone(&system), GatewayClock::new(system))
    }

    #[test]
    fn a_gateway_with_a_wrong_clock_uses_the_time_of_the_cluster() {
        let (system, clock) = clocks();
        system.set(NOW.after(HOUR));
        clock.follow_cluster(Some(NOW), clock.monotonic());
        system.advance(HOUR);
        clock.follow_cluster(None, clock.monotonic());
        assert_eq!(clock.now(), system.right_time());
        system.set(system.right_time().after(CLOCK_TOLERANCE));
        clock.follow_cluster(Some(system.right_time()), clock.monotonic());
        assert_eq!(clock.now(), system.now(), "its own clock is right again");
    }

    #[test]
    fn a_slow_response_does_not_make_a_clock_wrong() {
        let (system, clock) = clocks();
        let sent_at = clock.monotonic();
        system.advance(HOUR);
        clock.follow_cluster(Some(NOW), sent_at);
        assert_eq!(clock.now(), system.now());
    }

    #[test]
    fn a_time_is_confirmed_as_far_as_a_server_has_it() {
        let (system, clock) = clocks();
        assert_eq!((clock.confirmed(), clock.confirmed_now()), (None, None));
        clock.record("hub", NOW);
        system.advance(HOUR);
        let right = system.right_time();
        assert_eq!((clock.confirmed(), clock.confirmed_now()), (Some(right), Some(right)));
        system.set(right.after(HOUR));
        assert_eq!((clock.confirmed(), clock.confirmed_now()), (Some(right), None));
        system.set(NOW);
        assert_eq!((clock.confirmed(), clock.confirmed_now()), (Some(NOW), None));
    }

    #[test]
    fn servers_with_a_wrong_time_do_not_outvote_one_with_the_right_time() {
        let (_, clock) = clocks();
        clock.record("hub", NOW);
        (0..1000).for_each(|number| clock.record(&number.to_string(), Timestamp(0)));
        assert_eq!((clock.confirmed_now(), clock.servers().len()), (Some(NOW), SERVERS_MAX));
    }
}
