//! Runs blocking work outside the async threads: files, fsync, hashing.
//!
//! All blocking work of Roadstead goes through this module, so that a simulation can replace the thread pool. Real
//! threads finish in an unpredictable order, which would make simulated runs irreproducible.

#[cfg(feature = "simulation")]
mod testing;

use tokio::task::JoinHandle;

#[cfg(feature = "simulation")]
pub use testing::simulate;

/// Runs `work` outside the async threads. It runs to completion, even if the handle is dropped.
pub fn offload<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    #[cfg(feature = "simulation")]
    if let Some(delay) = testing::next_delay() {
        return testing::run(delay, work);
    }
    tokio::task::spawn_blocking(work)
}
