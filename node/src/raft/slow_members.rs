//! Tracks the members whose responses arrive too late to count for the quorum. The status reports them, to explain why
//! a group accepts no writes.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Number of consecutive late responses after which a member counts as slow. A single response may be late only because
/// a connection had to be opened.
const LATE_ANSWERS: u32 = 3;
/// A slow raft member is dropped from the status report after this long without a response. This node may simply have
/// stopped calling it, because only leaders and candidates call other members.
const REPORTED_FOR: Duration = Duration::from_secs(5);

/// For each raft member, the responses that came too late to count for the quorum, since its last timely response.
#[derive(Debug, Default)]
pub(crate) struct SlowMembers(Mutex<BTreeMap<u64, LateAnswers>>);

#[derive(Debug)]
struct LateAnswers {
    count: u32,
    round_trip: Duration,
    at: Instant,
}

impl SlowMembers {
    /// Records a response of `node`, which is late if `round_trip` exceeds `limit`. Logs when the member becomes slow
    /// or recovers.
    pub(super) fn record(&self, node: u64, round_trip: Duration, limit: Duration) {
        let mut late = self.0.lock();
        let before = late.remove(&node).map_or(0, |late| late.count);
        if round_trip <= limit {
            if before >= LATE_ANSWERS {
                tracing::info!(node, ?round_trip, "node is responding in time again");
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
                "node responds too slowly to count towards the quorum; writes need a majority of voters within the \
                 limit: check the network to it"
            );
        }
    }

    /// Returns the raft members among `nodes` that currently respond too slowly, each with its last round-trip time.
    pub(crate) fn among(&self, nodes: impl Iterator<Item = u64>) -> Vec<(u64, Duration)> {
        let late = self.0.lock();
        let mut slow = Vec::new();
        for node in nodes {
            if let Some(answers) = late.get(&node)
                && answers.count >= LATE_ANSWERS
                && answers.at.elapsed() < REPORTED_FOR
            {
                slow.push((node, answers.round_trip));
            }
        }
        slow
    }
}
