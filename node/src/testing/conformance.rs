//! Runs openraft's own test suite on the log and the state machine of this crate.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use roadstead_proto::epoch::Revision;
use roadstead_proto::metadata::ChangeFeed;

use crate::Compaction;
use crate::raft::Types;
use crate::raft::log::LogStore;
use crate::raft::log_file::LogFile;
use crate::raft::log_writer::LogWriter;
use crate::raft::machine::Machine;
use crate::raft::snapshot::Snapshots;
use crate::store::full_disk::Disk;
use crate::store::state::StateFile;

/// Runs the suite. Each check uses its own directory below `root`.
///
/// # Panics
/// Panics if a check fails.
pub async fn run(root: PathBuf) {
    Suite::test_all(Builder { root, store_count: AtomicU64::new(0) }).await.expect("openraft's suite passes");
}

struct Builder {
    root: PathBuf,
    store_count: AtomicU64,
}

impl StoreBuilder<Types, LogStore, Machine> for Builder {
    async fn build(&self) -> Result<((), LogStore, Machine), StorageError<Types>> {
        let directory = self.root.join(self.store_count.fetch_add(1, Ordering::Relaxed).to_string());
        std::fs::create_dir_all(&directory).expect("a directory below the root");
        let (log, _) = LogFile::open(&Disk::plain(), &directory, &Compaction::default(), None).expect("a new log");
        let state = Arc::new(StateFile::open(Disk::plain(), &directory).expect("a new state"));
        let snapshots = Arc::new(Snapshots::open(&directory).expect("no snapshot"));
        let log = Arc::new(log);
        let compactor = Arc::clone(log.compactor());
        let store = LogStore::new(Arc::clone(&log), LogWriter::start(log), Arc::clone(&state));
        let feed = Arc::new(ChangeFeed::new(16, Revision(0)));
        Ok(((), store, Machine::new(state, snapshots, feed, compactor).expect("a new machine")))
    }
}
