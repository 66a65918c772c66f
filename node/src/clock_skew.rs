//! Finds the nodes and gateways whose clock differs from that of this node.
//!
//! Raft members send their time with each response, and gateways with each keep-alive. The raft leader only reports the
//! differences. Nothing has to be corrected, because every command is timestamped by the leader's own clock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use roadstead_proto::clock::{Clock, ClockReading};
use roadstead_proto::time::{CLOCK_TOLERANCE, Timestamp, WrongClock};

/// How long a clock reading from a node or gateway stays valid for detecting clock skew. Each of them reports its time
/// at least every second.
const READING_TTL: Duration = Duration::from_secs(3);

pub(crate) struct ClockSkew {
    node_id: u64,
    clock: Arc<dyn Clock>,
    /// The last reported time of each node or gateway, keyed by a name such as `node 2`.
    readings: Mutex<BTreeMap<String, ClockReading>>,
}

impl ClockSkew {
    pub(crate) fn new(node_id: u64, clock: Arc<dyn Clock>) -> Self {
        Self { node_id, clock, readings: Mutex::default() }
    }

    /// Records the time that another node or a gateway has just sent.
    pub(crate) fn record(&self, owner: String, shown: Timestamp) {
        self.readings().insert(owner, ClockReading { shown, at: self.clock.monotonic() });
    }

    fn readings(&self) -> MutexGuard<'_, BTreeMap<String, ClockReading>> {
        let mut readings = self.readings.lock();
        let now = self.clock.monotonic();
        readings.retain(|_, reading| now.since(reading.at) < READING_TTL);
        readings
    }

    pub(crate) fn wrong_clocks(&self) -> Vec<WrongClock> {
        let own = self.clock.now();
        let mut wrong_clocks = Vec::new();
        for (owner, reading) in self.readings().iter() {
            let shown = reading.continued(self.clock.monotonic());
            if shown.distance(own) > CLOCK_TOLERANCE {
                wrong_clocks.push(WrongClock::new((owner.clone(), shown), (format!("node {}", self.node_id), own)));
            }
        }
        wrong_clocks
    }
}

#[cfg(test)]
mod tests {
    use roadstead_proto::clock::ManualClock;

    use super::*;

    #[test]
    fn a_clock_that_differs_is_reported_while_its_owner_sends_readings() {
        const NOW: Timestamp = Timestamp(1_000_000_000);
        let clock = Arc::new(ManualClock::at(NOW));
        let skew = ClockSkew::new(1, Arc::clone(&clock) as _);
        skew.record("node 2".to_owned(), NOW.after(CLOCK_TOLERANCE));
        skew.record("gateway a".to_owned(), NOW.after(Duration::from_secs(3 * 3600)));
        clock.advance(Duration::from_secs(1));
        let reported: Vec<_> = skew.wrong_clocks().iter().map(ToString::to_string).collect();
        assert_eq!(reported, ["the clock of gateway a is 3 hours ahead of that of node 1"]);
        clock.advance(READING_TTL);
        assert_eq!(skew.wrong_clocks(), []);
    }
}
