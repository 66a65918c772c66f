//! Tests beyond openraft's suite: the order of changes in memory and on disk.

use openraft::alias::OneshotReceiverOf;
use openraft::entry::RaftEntry;
use openraft::impls::leader_id_adv::LeaderId;
use openraft::type_config::TypeConfigExt;
use tempfile::TempDir;

use redb::{ReadableDatabase as _, ReadableTable as _};

use super::*;
use crate::config::Compaction;
use crate::raft::codec::StoredValue as _;
use crate::store::files::Closed;
use crate::store::full_disk::Disk;
use crate::store::layout::ENTRIES;
use crate::testing::power::Power;

/// The result of an append.
type Flushed = OneshotReceiverOf<Types, io::Result<()>>;

struct Fixture {
    directory: TempDir,
    power: Power,
    store: LogStore,
    closed: Closed,
}

fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(LeaderId { term, node_id: 1 }, index)
}

fn entries(term: u64, indexes: std::ops::Range<u64>) -> Vec<Entry> {
    indexes.map(|index| Entry::new_blank(log_id(term, index))).collect()
}

impl Fixture {
    fn new() -> Self {
        Self::open(TempDir::new().expect("a temporary directory"))
    }

    fn open(directory: TempDir) -> Self {
        let power = Power::on(0);
        let disk = Disk::new(Arc::new(power.clone()));
        let (file, closed) = LogFile::open(&disk, directory.path(), &Compaction::default(), None).expect("a log");
        let state = StateFile::open(disk, directory.path()).expect("a state");
        let file = Arc::new(file);
        Self {
            directory,
            power,
            store: LogStore::new(Arc::clone(&file), LogWriter::start(file), Arc::new(state)),
            closed,
        }
    }

    /// Cuts the power and starts the member again.
    async fn crash(self) -> Self {
        self.power.cut();
        drop(self.store);
        self.closed.wait().await;
        Self::open(self.directory)
    }

    /// Appends entries. The receiver resolves when they are durable.
    async fn append(&mut self, entries: Vec<Entry>) -> Flushed {
        let (sender, receiver) = Types::oneshot();
        self.store.append(entries, IOFlushed::signal(sender)).await.expect("the writer runs");
        receiver
    }

    async fn read(&self, from: u64, to: u64) -> Vec<u64> {
        let entries =
            LogReader(Arc::clone(&self.store.file)).try_get_log_entries(from..to).await.expect("a readable log");
        entries.iter().map(|entry| entry.log_id.index).collect()
    }
}

async fn expect_durable(receiver: Flushed) {
    receiver.await.expect("a result").expect("it is durable");
}

#[tokio::test]
async fn an_appended_entry_is_readable_at_once_and_durable_once_acknowledged() {
    let mut log = Fixture::new();
    let first = log.append(entries(1, 0..3)).await;
    // On this single thread the writer has not run yet.
    assert_eq!(log.read(0, 10).await, [0, 1, 2]);
    expect_durable(first).await;
    let _unacknowledged = log.append(entries(1, 3..5)).await;
    assert_eq!(log.read(1, 10).await, [1, 2, 3, 4]);
    let log = log.crash().await;
    assert_eq!(log.read(0, 10).await, [0, 1, 2]);
}

#[tokio::test]
async fn queued_appends_share_a_sync() {
    let mut log = Fixture::new();
    let before = log.power.syncs();
    let mut appended = Vec::new();
    for index in 0..100 {
        appended.push(log.append(entries(1, index..index + 1)).await);
    }
    for receiver in appended {
        expect_durable(receiver).await;
    }
    let syncs = log.power.syncs() - before;
    assert!(syncs <= 2, "{syncs} syncs for 100 appends");
}

#[tokio::test]
async fn a_truncated_entry_stays_deleted_after_a_crash() {
    let mut log = Fixture::new();
    expect_durable(log.append(entries(1, 0..10)).await).await;
    let in_flight = log.append(entries(1, 10..12)).await;
    log.store.truncate_after(Some(log_id(1, 4))).await.expect("it truncates");
    expect_durable(in_flight).await;
    assert_eq!(log.read(0, 100).await, [0, 1, 2, 3, 4]);
    expect_durable(log.append(entries(2, 5..7)).await).await;
    let mut log = log.crash().await;
    assert_eq!(log.read(0, 100).await, [0, 1, 2, 3, 4, 5, 6]);
    assert_eq!(log.store.get_log_state().await.expect("a state").last_log_id, Some(log_id(2, 6)));
}

#[tokio::test]
async fn a_saved_vote_is_durable() {
    let mut log = Fixture::new();
    log.store.save_vote(&Vote::new(7, 1)).await.expect("it is saved");
    let log = log.crash().await;
    let vote = LogReader(Arc::clone(&log.store.file)).read_vote().await.expect("a readable log");
    assert_eq!(vote, Some(Vote::new(7, 1)));
}

#[tokio::test]
async fn the_commit_index_is_saved_with_the_next_write_and_never_exceeds_the_entries() {
    let mut log = Fixture::new();
    expect_durable(log.append(entries(1, 0..5)).await).await;
    log.store.save_committed(Some(log_id(1, 3))).await.expect("it is stored in memory");
    expect_durable(log.append(entries(1, 5..6)).await).await;
    // Committed by the group, but not yet durable here.
    log.store.save_committed(Some(log_id(1, 8))).await.expect("it is stored in memory");
    log.store.save_vote(&Vote::new(1, 1)).await.expect("it is saved");
    let mut log = log.crash().await;
    assert_eq!(log.store.read_committed().await.expect("a readable log"), Some(log_id(1, 3)));
}

#[tokio::test(start_paused = true)]
async fn the_commit_index_is_saved_soon_without_other_writes() {
    let mut log = Fixture::new();
    expect_durable(log.append(entries(1, 0..5)).await).await;
    // The clock is paused and advances only when the writer is idle.
    let idle = || tokio::time::sleep(std::time::Duration::from_secs(1));
    idle().await;
    log.store.save_committed(Some(log_id(1, 4))).await.expect("it is stored in memory");
    let before = log.power.syncs();
    idle().await;
    assert_eq!(log.power.syncs() - before, 1, "it is saved once");
    let mut log = log.crash().await;
    assert_eq!(log.store.read_committed().await.expect("a readable log"), Some(log_id(1, 4)));
}

#[tokio::test]
async fn a_purge_is_durable_and_hides_the_purged_entries() {
    let mut log = Fixture::new();
    expect_durable(log.append(entries(1, 0..10)).await).await;
    log.store.purge(log_id(1, 6)).await.expect("it purges");
    assert_eq!(log.read(0, 100).await, [7, 8, 9]);
    log.store.writer.flush().await.expect("it is durable");
    let mut log = log.crash().await;
    assert_eq!(log.read(0, 100).await, [7, 8, 9]);
    let state = log.store.get_log_state().await.expect("a state");
    assert_eq!((state.last_purged_log_id, state.last_log_id), (Some(log_id(1, 6)), Some(log_id(1, 9))));
}

#[tokio::test(start_paused = true)]
async fn purged_entries_are_deleted_from_the_file_between_further_writes() {
    let mut log = Fixture::new();
    expect_durable(log.append(entries(1, 0..3000)).await).await;
    log.store.purge(log_id(1, 2500)).await.expect("it purges");
    let on_disk = |log: &Fixture| {
        let transaction = log.store.file.database.begin_read().expect("a transaction");
        let table = transaction.open_table(ENTRIES).expect("the entries");
        table.first().expect("a readable log").map(|(first, _)| first.value())
    };
    assert!(on_disk(&log) <= Some(2500), "they are deleted in steps");
    expect_durable(log.append(entries(1, 3000..3001)).await).await;
    // The clock is paused and advances only when the writer is idle.
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    assert_eq!(on_disk(&log), Some(2501));
    expect_durable(log.append(entries(1, 3001..3002)).await).await;
    let log = log.crash().await;
    assert_eq!(log.read(0, u64::MAX).await, (2501..3002).collect::<Vec<_>>());
}

#[tokio::test]
async fn a_read_for_replication_is_limited_in_bytes() {
    let mut log = Fixture::new();
    let appended = log.append(entries(1, 0..10)).await;
    let entry_bytes = entries(1, 1..2)[0].encode().len();
    let pending = log.store.file.read(1, 10, 3 * entry_bytes).expect("a readable log").len();
    assert_eq!(pending, 3, "the limit applies to entries that are not on disk yet");
    expect_durable(appended).await;
    let read = |bytes| log.store.file.read(1, 10, bytes).expect("a readable log").len();
    assert_eq!(read(1), 1, "at least one");
    assert_eq!(read(3 * entry_bytes), 3);
    assert_eq!(read(usize::MAX), 9);
}

#[tokio::test]
async fn a_missing_entry_is_an_error() {
    let mut log = Fixture::new();
    expect_durable(log.append(entries(1, 0..4)).await).await;
    expect_durable(log.append(entries(1, 5..8)).await).await;
    let read = |from, to| log.store.file.read(from, to, usize::MAX);
    assert!(read(0, 8).is_err());
    assert!(read(0, 4).is_ok());
}

#[tokio::test]
async fn a_disk_failure_fails_every_waiting_operation() {
    let mut log = Fixture::new();
    log.power.cut();
    let result = log.append(entries(1, 0..1)).await;
    assert!(result.await.expect("a result").is_err());
    assert!(log.store.save_vote(&Vote::new(1, 1)).await.is_err());
}
