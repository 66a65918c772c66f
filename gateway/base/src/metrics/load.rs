//! The load of this gateway as plain numbers, since metric instruments cannot be read.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Debug, Clone, Default)]
pub struct Load(Arc<LoadCounters>);

#[derive(Debug, Default)]
struct LoadCounters {
    downloads: AtomicU64,
    requests: AtomicU64,
}

/// Counts one running download or request until dropped.
#[derive(Debug)]
pub struct InFlightGuard {
    load: Load,
    counter: fn(&LoadCounters) -> &AtomicU64,
}

impl Load {
    /// Running downloads.
    pub fn downloads(&self) -> u64 {
        self.0.downloads.load(Ordering::Relaxed)
    }

    /// Running client requests.
    pub fn requests(&self) -> u64 {
        self.0.requests.load(Ordering::Relaxed)
    }

    /// Counts a download until the guard is dropped.
    pub fn download(&self) -> InFlightGuard {
        self.begin(|counters| &counters.downloads)
    }

    /// Counts a client request until the guard is dropped.
    pub fn request(&self) -> InFlightGuard {
        self.begin(|counters| &counters.requests)
    }

    fn begin(&self, counter: fn(&LoadCounters) -> &AtomicU64) -> InFlightGuard {
        counter(&self.0).fetch_add(1, Ordering::Relaxed);
        InFlightGuard { load: self.clone(), counter }
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        (self.counter)(&self.load.0).fetch_sub(1, Ordering::Relaxed);
    }
}
