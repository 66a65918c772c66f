//! Tracks the gateway's contact with the metadata nodes, and decides how long it accepts tokens without it.
//!
//! A gateway that receives no changes does not learn of revocations. What it does about that depends on whether it
//! still reaches a node:
//!
//! | The gateway reaches | Tokens for pulls and diagnosis | Tokens for other management |
//! |---|---|---|
//! | a node that receives changes | accepted | accepted |
//! | only nodes without a quorum, such as the learner of a cut-off region | accepted | until the grace period ends |
//! | no node | until the grace period ends | until the grace period ends |
//!
//! Pulls outlive the quorum because they would otherwise stop at every gateway at once. A gateway without any node is
//! more likely to be alone with its problem, so it eventually makes way for the others.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use roadstead_base::config::TOKEN_GRACE_PERIOD;
use roadstead_proto::clock::Clock;
use roadstead_proto::time::{Monotonic, Timestamp};

/// The value of `Contact::last_answer` for as long as a node without a quorum keeps answering.
const ONGOING: u64 = u64::MAX;

/// When the gateway last heard from the nodes.
pub struct Contact {
    clock: Arc<dyn Clock>,
    grace_period: Duration,
    /// When the gateway was last known to have every change, as a [`Monotonic`] time.
    last_current: AtomicU64,
    /// The same moment, as a [`Timestamp`].
    last_current_at: AtomicU64,
    /// When any node last answered, as a [`Monotonic`] time, or [`ONGOING`].
    last_answer: AtomicU64,
}

impl Contact {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        let now = clock.monotonic().0;
        Self {
            grace_period: TOKEN_GRACE_PERIOD,
            last_current: AtomicU64::new(now),
            last_current_at: AtomicU64::new(clock.now().0),
            last_answer: AtomicU64::new(now),
            clock,
        }
    }

    pub(crate) fn with_grace_period(self, grace_period: Duration) -> Self {
        Self { grace_period, ..self }
    }

    /// How long tokens are accepted without the contact that they need.
    pub fn grace_period(&self) -> Duration {
        self.grace_period
    }

    /// Whether tokens are accepted for pulls, and for the requests that diagnose an outage.
    pub fn accepts_tokens_for_pulls(&self) -> bool {
        self.without_node_for() <= self.grace_period
    }

    /// The time since any node last answered.
    pub fn without_node_for(&self) -> Duration {
        self.elapsed(&self.last_answer)
    }

    /// Whether tokens are accepted for the whole management API.
    pub fn accepts_tokens_for_management(&self) -> bool {
        self.stale_for() <= self.grace_period
    }

    /// The time since the gateway was last known to have every change, or since it started.
    pub fn stale_for(&self) -> Duration {
        self.elapsed(&self.last_current)
    }

    /// When the gateway was last known to have every change, or when it started.
    pub fn last_current_at(&self) -> Timestamp {
        Timestamp(self.last_current_at.load(Ordering::Relaxed))
    }

    /// Whether the gateway reaches a node, but none that receives changes.
    pub fn is_without_quorum(&self) -> bool {
        self.last_answer.load(Ordering::Relaxed) == ONGOING
    }

    /// Records that the gateway has applied every change that a node with a quorum has announced.
    pub(crate) fn record_current(&self) {
        let now = self.clock.monotonic().0;
        self.last_current.store(now, Ordering::Relaxed);
        self.last_current_at.store(self.clock.now().0, Ordering::Relaxed);
        self.last_answer.store(now, Ordering::Relaxed);
    }

    /// Records that only nodes without a quorum have answered.
    pub(crate) fn record_no_quorum(&self) {
        self.last_answer.store(ONGOING, Ordering::Relaxed);
    }

    /// Records that no node has given a usable answer.
    pub(crate) fn record_failure(&self) {
        if self.is_without_quorum() {
            self.last_answer.store(self.clock.monotonic().0, Ordering::Relaxed);
        }
    }

    fn elapsed(&self, since: &AtomicU64) -> Duration {
        self.clock.monotonic().since(Monotonic(since.load(Ordering::Relaxed)))
    }
}

#[cfg(test)]
mod tests {
    use roadstead_proto::clock::ManualClock;
    use roadstead_proto::time::DAY;

    use super::*;

    const MINUTE: Duration = Duration::from_mins(1);

    fn contact() -> (Contact, Arc<ManualClock>) {
        let clock = Arc::new(ManualClock::at(Timestamp(0)));
        (Contact::new(Arc::clone(&clock) as Arc<_>).with_grace_period(10 * MINUTE), clock)
    }

    fn accepted(contact: &Contact) -> (bool, bool) {
        (contact.accepts_tokens_for_pulls(), contact.accepts_tokens_for_management())
    }

    #[test]
    fn a_node_without_a_quorum_keeps_pulls_working_but_not_management() {
        let (contact, clock) = contact();
        contact.record_no_quorum();
        clock.advance(9 * MINUTE);
        assert_eq!(accepted(&contact), (true, true));

        clock.advance(7 * DAY);
        assert_eq!(accepted(&contact), (true, false));

        contact.record_current();
        assert_eq!(accepted(&contact), (true, true));
    }

    #[test]
    fn the_grace_period_for_pulls_begins_when_the_last_node_is_lost() {
        let (contact, clock) = contact();
        contact.record_no_quorum();
        clock.advance(7 * DAY);

        contact.record_failure();
        clock.advance(9 * MINUTE);
        contact.record_failure();
        assert!(contact.accepts_tokens_for_pulls());

        clock.advance(2 * MINUTE);
        assert!(!contact.accepts_tokens_for_pulls(), "later failures do not restart the grace period");

        contact.record_no_quorum();
        assert!(contact.accepts_tokens_for_pulls(), "one node is enough");
    }
}
