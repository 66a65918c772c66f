//! Limits how many requests one client can make this gateway send to hosts that have no upstream.
//!
//! A client has a budget of time, which refills as time passes. Each attempt takes from it according to how it ends.
//! An attempt that several clients wait for counts for only one of them.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_base::limits::concurrency::{ClientKey, ConcurrencyLimits, Requester, Requesters, Slot};
use roadstead_base::memory::bounded_cache::Cache;
use roadstead_proto::clock::Clock;
use roadstead_proto::time::Monotonic;

/// A client can name 60 wrong hosts at once, and then one per second.
const BUDGET: Duration = Duration::from_mins(1);
pub(super) const WRONG_HOST: Duration = Duration::from_secs(1);
/// Any response of a registry costs less, because a machine may start hundreds of private images at once, and clients
/// keep trying during an outage.
pub(super) const REAL_HOST: Duration = Duration::from_millis(100);

/// Limits on concurrent attempts. A few clients that name silent hosts leave room for the others.
const RUNNING_MAX: usize = 128;
const RUNNING_OF_A_CLIENT_MAX: usize = 8;
/// How long an attempt waits for its turn.
const TURN_WAIT: Duration = Duration::from_secs(5);
const CLIENTS_IN_MEMORY: u64 = 10_000;

/// When a client's budget is full again.
type Debt = Arc<Mutex<Monotonic>>;

pub(super) struct Attempts {
    clock: Arc<dyn Clock>,
    debts: Cache<ClientKey, Debt>,
    running: ConcurrencyLimits<ClientKey>,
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

    pub(super) fn has_budget(&self, client: &ClientKey) -> bool {
        self.with_attempt(*self.debts.get_or_default(client).lock()).is_some()
    }

    /// Waits until it is the turn of any of the clients. `None` if each has too many attempts running, or no budget left.
    pub(super) async fn begin(&self, clients: &Requesters) -> Option<Attempt> {
        let turn = clients.first(|Requester { client, .. }| async move {
            match self.take_turn(&client).await {
                Some(attempt) => attempt,
                // One client's empty budget must not fail the others.
                None => std::future::pending().await,
            }
        });
        tokio::time::timeout(TURN_WAIT, turn).await.ok()
    }

    async fn take_turn(&self, client: &ClientKey) -> Option<Attempt> {
        let slot = self.running.take(client).await;

        let debt = self.debts.get_or_default(client);
        let mut full_at = debt.lock();
        *full_at = self.with_attempt(*full_at)?;
        drop(full_at);
        Some(Attempt { debt, _slot: slot })
    }

    /// When a budget is full again after one more attempt. `None` if it has no room for one.
    fn with_attempt(&self, full_at: Monotonic) -> Option<Monotonic> {
        let now = self.clock.monotonic();
        Some(full_at.max(now).after(WRONG_HOST)).filter(|full_at| full_at.since(now) <= BUDGET)
    }
}

impl Attempt {
    /// Ends the attempt, and lowers its cost to `cost`.
    pub(super) fn end(self, cost: Duration) {
        let mut full_at = self.debt.lock();
        *full_at = full_at.before(WRONG_HOST.saturating_sub(cost));
    }
}
