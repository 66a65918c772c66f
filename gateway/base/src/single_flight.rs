//! Single flight within one process: of several concurrent calls with the same key, one does the work and all get its
//! result.
//!
//! The work runs in its own task, so a caller that is cancelled does not cancel it.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::trace;
use tokio::time::Instant;

use crate::headers::loop_detection::{self, PassedClusters};
use crate::limits::concurrency::{ClientKey, Requester, Requesters, Waiting};
use crate::telemetry::steps;

/// The work ended without a result: it panicked, or the runtime is shutting down.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the task that produces the result was aborted")]
pub struct Abandoned;

/// The role of a caller in a single flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FlightRole {
    /// This caller started the work, because none was running for its key.
    Led,
    /// This caller waited for work that another caller had started.
    Joined,
}

struct Flight<V> {
    result: Shared<BoxFuture<'static, Result<V, Abandoned>>>,
    requesters: Requesters,
    began: Instant,
}

/// The key under which concurrent calls share work. It includes the request's `CDN-Loop` entries. An upstream may
/// refuse one request as a proxy loop because of those entries, and requests with other entries must not share that
/// error.
type FlightKey<K> = (K, Option<PassedClusters>);

type Flights<K, V> = HashMap<FlightKey<K>, Flight<V>>;

/// Deduplicates concurrent work: calls with the same key share one execution and its result.
pub struct SingleFlight<K, V> {
    running: Arc<Mutex<Flights<K, V>>>,
    shared_for: Duration,
}

impl<K, V> SingleFlight<K, V> {
    /// Calls join only work that has begun within `time`. Older work, which may be stuck, goes on beside the new one.
    pub fn shared_for(time: Duration) -> Self {
        Self { running: Arc::default(), shared_for: time }
    }
}

impl<K, V> Default for SingleFlight<K, V> {
    fn default() -> Self {
        Self::shared_for(Duration::MAX)
    }
}

/// Removes the key from the map on drop, even if the work panics.
struct FlightGuard<K: Eq + Hash, V> {
    key: FlightKey<K>,
    began: Instant,
    running: Arc<Mutex<Flights<K, V>>>,
}

impl<K: Eq + Hash, V> Drop for FlightGuard<K, V> {
    fn drop(&mut self) {
        let mut running = self.running.lock();
        if running.get(&self.key).is_some_and(|flight| flight.began == self.began) {
            running.remove(&self.key);
        }
    }
}

impl<K, V> SingleFlight<K, V>
where
    K: Clone + Eq + Hash + Send + 'static,
    V: Clone + Send + Sync + 'static,
{
    /// Whether a call of [`Self::run`] would join running work.
    pub fn is_running(&self, key: K) -> bool {
        self.running.lock().contains_key(&(key, loop_detection::passed_clusters()))
    }

    /// Waits for the running work of `key`, or starts `work`.
    ///
    /// # Errors
    /// [`Abandoned`] if the work panicked.
    pub async fn run<F>(&self, key: K, work: impl FnOnce() -> F) -> Result<(V, FlightRole), Abandoned>
    where
        F: Future<Output = V> + Send + 'static,
    {
        self.run_for(Requester::background(GroupId(0)), key, |_| work()).await
    }

    /// Waits for the running work of `key`, or starts `work`, on behalf of a client. `work` gets the list of all
    /// waiting clients, so that it can proceed as soon as the concurrency limit admits any of them.
    ///
    /// # Errors
    /// [`Abandoned`] if the work panicked.
    pub async fn run_for<F>(
        &self,
        requester: Requester,
        key: K,
        work: impl FnOnce(Requesters) -> F,
    ) -> Result<(V, FlightRole), Abandoned>
    where
        F: Future<Output = V> + Send + 'static,
    {
        let key = (key, loop_detection::passed_clusters());
        let (result, role, _waiting) = {
            let mut running = self.running.lock();
            if let Some(flight) = running.get(&key).filter(|flight| flight.began.elapsed() <= self.shared_for) {
                flight.requesters.add(&requester);
                // Adds a step to the pull's trace, which says that the pull is waiting for another request's work. No
                // step is added for background work, such as a metadata read or a sign-in.
                if requester.client != ClientKey::Background {
                    trace::step(steps::joined);
                }
                (flight.result.clone(), FlightRole::Joined, Waiting(flight.requesters.clone()))
            } else {
                let began = Instant::now();
                let guard = FlightGuard { key: key.clone(), began, running: Arc::clone(&self.running) };
                let requesters = Requesters::new(requester);

                // Boxed, because the `async` block would otherwise reserve space for the future twice. Thousands of
                // requests may wait.
                let work = Box::pin(trace::carried(loop_detection::carried(work(requesters.clone()))));
                let task = tokio::spawn(async move {
                    // The key is removed when the work ends. Later callers start new work, which sees what this work
                    // has recorded.
                    let _guard = guard;
                    work.await
                });

                let result = task.map(|result| result.map_err(|_| Abandoned)).boxed().shared();
                running.insert(key, Flight { result: result.clone(), requesters: requesters.clone(), began });
                (result, FlightRole::Led, Waiting(requesters))
            }
        };

        result.await.map(|value| (value, role))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::sync::Notify;

    use super::*;

    #[tokio::test]
    async fn one_caller_works_and_all_get_the_result() {
        let flights = Arc::new(SingleFlight::<u8, usize>::default());
        let calls = Arc::new(AtomicUsize::new(0));
        let proceed = Arc::new(Notify::new());

        let mut waiting = Vec::new();
        for _ in 0..10 {
            let flights = Arc::clone(&flights);
            let calls = Arc::clone(&calls);
            let proceed = Arc::clone(&proceed);
            waiting.push(tokio::spawn(async move {
                let work = || async move {
                    proceed.notified().await;
                    calls.fetch_add(1, Ordering::SeqCst) + 1
                };
                flights.run(7, work).await
            }));
        }

        tokio::task::yield_now().await;
        proceed.notify_one();

        let mut led = 0;
        for task in waiting {
            let (value, role) = task.await.unwrap().unwrap();
            assert_eq!(value, 1);
            led += usize::from(role == FlightRole::Led);
        }
        assert_eq!(led, 1);
    }

    #[tokio::test]
    async fn requests_on_different_ways_share_no_result() {
        let flights = SingleFlight::<u8, &str>::default();
        let direct = flights.run(1, || async { "served" });
        let forged = PassedClusters { names: "roadstead-00000000000000aa".parse().unwrap(), has_returned: false };
        let forged = loop_detection::with_passed_clusters(forged, flights.run(1, || async { "a loop" }));
        let (forged, direct) = tokio::join!(forged, direct);
        assert_eq!((forged.unwrap().0, direct.unwrap().0), ("a loop", "served"));
    }

    #[tokio::test]
    async fn a_cancelled_caller_does_not_cancel_the_work() {
        let flights = Arc::new(SingleFlight::<u8, u8>::default());
        let started = Arc::new(Notify::new());
        let proceed = Arc::new(Notify::new());
        let leader = {
            let flights = Arc::clone(&flights);
            let started = Arc::clone(&started);
            let proceed = Arc::clone(&proceed);
            tokio::spawn(async move {
                let work = || async move {
                    started.notify_one();
                    proceed.notified().await;
                    5
                };
                flights.run(1, work).await
            })
        };

        started.notified().await;
        leader.abort();
        let follower = flights.run(1, || async { 9 });
        proceed.notify_one();

        assert_eq!(follower.await, Ok((5, FlightRole::Joined)));
    }

    #[tokio::test]
    async fn a_panic_blocks_no_other_call() {
        let flights = SingleFlight::<u8, u8>::default();
        let work = || async { panic!("expected by the test") };
        assert_eq!(flights.run(1, work).await, Err(Abandoned));
        assert_eq!(flights.run(1, || async { 3 }).await, Ok((3, FlightRole::Led)));
    }
}
