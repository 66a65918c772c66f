//! Test harness for this crate and for crates that use it. Requires the feature `test-util`.

pub mod cluster;
pub mod conformance;
pub mod fill;
pub mod full_disk;
pub mod pipes;
pub mod power;

use crate::{Compaction, Node, Stopped};

impl Node {
    /// Closes the files without transferring the raft leadership. To simulate a crash, a test first simulates a power
    /// loss and then calls this.
    pub async fn crash(&self) {
        // Write errors are expected here, because the test has simulated a power loss.
        let _ = self.close().await;
    }

    /// Takes a snapshot now, however little the log has grown. Returns once the snapshot has begun, or with an error if
    /// the member has stopped.
    pub async fn compact(&self) -> Result<(), Stopped> {
        const MORE_THAN_ANY_THRESHOLD: u64 = 1 << 50;
        if let Some(log) = self.log.lock().as_ref() {
            log.file.compactor().add_growth(MORE_THAN_ANY_THRESHOLD);
        }
        self.group().trigger().snapshot().await.map_err(|error| Stopped { reason: error.to_string() })
    }
}

impl Compaction {
    /// A snapshot after every `entries` entries, whatever their size.
    pub fn every(entries: u64, keep: u64) -> Self {
        Self { snapshot_every: entries, log_bytes_min: 0, log_percent_min: 0, keep }
    }
}
