//! Limits how many requests one client can make this gateway send to hosts that have no upstream.
//!
//! A client has a budget of time, which refills as time passes. Each attempt takes from it according to how it ends.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_base::limits::concurrency::{ConcurrencyLimits, Slot};
use roadstead_base::memory::bounded_cache::Cache;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::time::Monotonic;

/// A client can name 60 wrong hosts at once, and then one per second.
const BUDGET: Duration = Duration::from_mins(1);
pub(super) const WRONG_HOST: Duration = Duration::from_secs(1);
/// A registry that refuses or lacks an image costs less, because a machine may start hundreds of private images at once.
pub(super) const WRONG_IMAGE: Duration = Duration::from_millis(100);

/// Limits on concurrent attempts. A few clients that name silent hosts leave room for the others.
const RUNNING_MAX: usize = 128;
const RUNNING_OF_A_CLIENT_MAX: usize = 8;
/// How long an attempt waits for its turn.
const TURN_WAIT: Duration = Duration::from_secs(5);
const CLIENTS_IN_MEMORY: u64 = 10_000;

/// An account in a group, at one address. A fleet often shares a token, and one machine must not stop the others.
pub(super) type Client = (GroupId, String, Option<IpAddr>);

/// When a client's budget is full again.
type Debt = Arc<Mutex<Monotonic>>;

pub(super) struct Attempts {
    clock: Arc<dyn Clock>,
    debts: Cache<Client, Debt>,
    running: ConcurrencyLimits<Client>,
}

/// A running attempt, which has cost [`WRONG_HOST`].
pub(super) struct Attempt {
    debt: Debt,
    _slot: Slot,
}

impl Attempts {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Self {
        let running = ConcurrencyLimits::new(RUNNING_MAX, RUNNING_OF_A_CLIENT_MAX);
        Self { clock, debts: Cache::new(CLIENTS_IN_MEMORY), running }
    }

    /// Waits for the client's turn. `None` if its budget is used up, or too many attempts are running.
    pub(super) async fn begin(&self, client: &Client) -> Option<Attempt> {
        let debt = self.debts.get_or_default(client);
        let after_attempt = |full_at: Monotonic| {
            let now = self.clock.monotonic();
            Some(full_at.max(now).after(WRONG_HOST)).filter(|full_at| full_at.since(now) <= BUDGET)
        };

        after_attempt(*debt.lock())?;
        let slot = tokio::time::timeout(TURN_WAIT, self.running.take(client)).await.ok()?;

        let mut full_at = debt.lock();
        *full_at = after_attempt(*full_at)?;
        drop(full_at);
        Some(Attempt { debt, _slot: slot })
    }
}

impl Attempt {
    /// Ends the attempt, and lowers its cost to `cost`.
    pub(super) fn end(self, cost: Duration) {
        let mut full_at = self.debt.lock();
        *full_at = full_at.before(WRONG_HOST.saturating_sub(cost));
    }
}
