//! Decides when the log is compacted into a snapshot.
//!
//! A snapshot writes the whole state, so it is taken only when the log has grown enough since the last one. By default
//! that is half the size of the last snapshot, and at least 16 MiB (see [`Compaction`]). Snapshots then write about two
//! bytes for each byte of log, and the log stays smaller than half of the state. Raft asks this module after a fixed
//! number of entries whether a snapshot is due.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::config::Compaction;

#[derive(Debug)]
pub(crate) struct Compactor {
    compaction: Compaction,
    /// Bytes by which the log has grown since the last snapshot began.
    growth: AtomicU64,
}

impl Compactor {
    /// Creates the tracker that decides when a raft snapshot is due. `growth` is the number of bytes by which the log
    /// has already grown since the last snapshot.
    pub(crate) fn new(compaction: Compaction, growth: u64) -> Self {
        Self { compaction, growth: AtomicU64::new(growth) }
    }

    pub(crate) fn add_growth(&self, bytes: u64) {
        self.growth.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Whether a snapshot is due, given the size of the last one.
    pub(super) fn is_due(&self, snapshot_bytes: u64) -> bool {
        let share = snapshot_bytes / 100 * self.compaction.log_percent_min;
        self.growth.load(Ordering::Relaxed) >= self.compaction.log_bytes_min.max(share)
    }

    /// Called when a snapshot begins. Resets the count of log growth.
    pub(super) fn reset(&self) {
        self.growth.store(0, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compactor() -> Compactor {
        Compactor::new(Compaction { log_bytes_min: 100, ..Compaction::default() }, 0)
    }

    #[test]
    fn a_snapshot_is_due_after_the_minimum_growth_and_half_the_last_snapshot() {
        let compactor = compactor();
        compactor.add_growth(99);
        assert!(!compactor.is_due(10));
        compactor.add_growth(1);
        assert!(compactor.is_due(10) && compactor.is_due(200));
        assert!(!compactor.is_due(300));
        compactor.reset();
        assert!(!compactor.is_due(0));
    }
}
