//! Replaces the blocking thread pool in deterministic simulation tests. Each piece of work becomes an async task that
//! sleeps for a random time and then runs the work. If the runtime ends first, as in a simulated crash, the work never
//! runs.

use std::cell::Cell;
use std::time::Duration;

use tokio::task::JoinHandle;

/// Longest delay: about the time of an fsync, so that other tasks run in between.
const MAX_DELAY_MS: u64 = 4;

thread_local! {
    /// The state of the random generator; `None` outside a simulation.
    static RANDOM_STATE: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Switches this thread to simulation: offloaded work then runs on this thread, after delays generated from `seed`.
pub fn simulate(seed: u64) {
    // Sets one bit, because a xorshift generator whose state is zero only ever returns zero.
    RANDOM_STATE.set(Some(seed | 1 << 63));
}

/// The delay of the next piece of work; `None` outside a simulation.
pub(super) fn next_delay() -> Option<Duration> {
    let mut state = RANDOM_STATE.get()?;
    state ^= state << 13;
    state ^= state >> 7;
    state ^= state << 17;
    RANDOM_STATE.set(Some(state));
    Some(Duration::from_millis(state % MAX_DELAY_MS))
}

pub(super) fn run<T: Send + 'static>(delay: Duration, work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(async move {
        tokio::time::sleep(delay).await;
        work()
    })
}
