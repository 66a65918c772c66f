//! Which members answer too late for raft, so that the reason for a group without writes can be reported.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Consecutive late answers after which a member counts as slow. A single one may have waited for its connection.
const LATE_ANSWERS: u32 = 3;
/// A member is no longer reported if it was not called for this long: only a leader and a candidate call others.
const REPORTED_FOR: Duration = Duration::from_secs(5);

/// The late answers of each member since its last timely one.
#[derive(Debug, Default)]
pub(crate) struct SlowMembers(Mutex<BTreeMap<u64, LateAnswers>>);

#[derive(Debug)]
struct LateAnswers {
    count: u32,
    round_trip: Duration,
    at: Instant,
}

impl SlowMembers {
    /// Records an answer that counts within `limit`. Only changes are logged.
    pub(super) fn record(&self, node: u64, round_trip: Duration, limit: Duration) {
        let mut late = self.0.lock();
        let before = late.remove(&node).map_or(0, |late| late.count);
        if round_trip <= limit {
            if before >= LATE_ANSWERS {
                tracing::info!(node, ?round_trip, "node answers in time again");
            }
            return;
        }
        let count = before.saturating_add(1);
        late.insert(node, LateAnswers { count, round_trip, at: Instant::now() });
        if count == LATE_ANSWERS {
            tracing::warn!(
                node,
                ?round_trip,
                ?limit,
                "node answers too slowly to count for the quorum; writes need a majority of voters within the limit: check the network to it"
            );
        }
    }

    /// Those of `nodes` that are slow now, with their last round trip.
    pub(crate) fn among(&self, nodes: impl Iterator<Item = u64>) -> Vec<(u64, Duration)> {
        let late = self.0.lock();
        let is_slow = |late: &&LateAnswers| late.count >= LATE_ANSWERS && late.at.elapsed() < REPORTED_FOR;
        nodes.filter_map(|node| Some((node, late.get(&node).filter(is_slow)?.round_trip))).collect()
    }
}
