//! The raft log file, together with the queued changes that are not on disk yet.
//!
//! Queued changes are kept in memory, so that an appended entry is readable at once. The file can lag in two ways.
//! Entries in [`PendingLog::pending`] may not be written yet. Removed entries, those outside `(purged, last]`, may not
//! be deleted yet; reads ignore them.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};

use openraft::LogIdOptionExt as _;
use parking_lot::{Mutex, MutexGuard};
use redb::{ReadTransaction, ReadableDatabase, ReadableTable, WriteTransaction};

use super::codec::StoredValue;
use super::compaction::Compactor;
use super::{Entry, LogId, Vote};
use crate::config::Compaction;
use crate::store::files::{Closed, OpenDatabase, damaged, failed, open_database};
use crate::store::full_disk::Disk;
use crate::store::layout::{COMMITTED, ENTRIES, FACTS, LOG_CACHE_BYTES, LOG_FILE, PURGED, VOTE};

/// The log file, together with changes that are not written yet.
pub(crate) struct LogFile {
    pub(super) database: OpenDatabase,
    compactor: Arc<Compactor>,
    tail: Mutex<PendingLog>,
    /// The index after the last entry that is durable in the file.
    pub(crate) synced_end: Arc<AtomicU64>,
    /// The first write error. After it, the file cannot be written.
    write_error: OnceLock<String>,
}

/// The current state of the raft log in memory, including changes that are not on disk yet.
#[derive(Default)]
pub(super) struct PendingLog {
    pub(super) vote: Option<Vote>,
    pub(super) committed: Option<LogId>,
    /// The commit index as last saved in the log file. It may lag behind `committed`.
    saved_committed: Option<LogId>,
    pub(super) purged: Option<LogId>,
    /// The last entry that the log file marks as discarded by compaction. It may lag behind `purged`. Only entries up
    /// to this one may be physically deleted.
    saved_purged: Option<LogId>,
    pub(super) last: Option<LogId>,
    /// Entries that are appended and not yet synced. They are always the end of the log.
    pub(super) pending: BTreeMap<u64, Arc<Entry>>,
}

impl PendingLog {
    /// Marks these entries and this commit index as written to disk.
    pub(super) fn mark_synced<'a>(&mut self, entries: impl Iterator<Item = &'a Arc<Entry>>, committed: Option<LogId>) {
        for entry in entries {
            // The entry is removed from `pending` only if it is the very one that was written. Raft may have truncated
            // the log and appended another entry at the same index meanwhile.
            if self.pending.get(&entry.log_id.index).is_some_and(|pending| Arc::ptr_eq(pending, entry)) {
                self.pending.remove(&entry.log_id.index);
            }
        }
        self.saved_committed = committed.or(self.saved_committed);
    }

    /// The index up to which the log file marks entries as discarded by compaction. The value in memory may be ahead of
    /// it.
    pub(super) fn purged_on_disk(&self) -> Option<u64> {
        self.saved_purged.index()
    }

    /// Estimates the size of the log entries after the index `covered`. It assumes that all entries have the same size
    /// and together fill the file of `bytes` bytes. The estimate tends to be too high, because the file also contains
    /// free space.
    fn estimate_bytes_after(&self, covered: Option<u64>, bytes: u64) -> u64 {
        let first = self.purged.next_index();
        let end = self.last.next_index();
        let first_uncovered = first.max(covered.map_or(0, |index| index + 1));
        let uncovered = end.saturating_sub(first_uncovered);
        if uncovered == 0 {
            return 0;
        }
        (u128::from(bytes) * u128::from(uncovered) / u128::from(end - first)) as u64
    }

    /// Records that the log file now marks the entries up to `upto` as discarded by compaction.
    pub(super) fn mark_purge_saved(&mut self, upto: LogId) {
        self.saved_purged = self.saved_purged.max(Some(upto));
    }

    /// Whether the commit index should be saved. That is so if it differs from the one in the log file, and the log
    /// contains the committed entry.
    pub(super) fn committed_is_unsaved(&self) -> bool {
        self.committed != self.saved_committed && self.committed.index() <= self.last.index()
    }
}

impl LogFile {
    /// Opens the log of a directory, or creates it. `covered` is the last index that the current snapshot contains.
    pub(crate) fn open(
        disk: &Arc<Disk>,
        directory: &Path,
        compaction: &Compaction,
        covered: Option<u64>,
    ) -> io::Result<(Self, Closed)> {
        let create_tables = |write: &WriteTransaction| write.open_table(ENTRIES).map(drop);
        let path = directory.join(LOG_FILE);
        let (database, closed) = open_database(disk, &path, LOG_CACHE_BYTES, create_tables)?;

        let tail = load_tail(&database.begin_read().map_err(failed)?)?;
        let growth = tail.estimate_bytes_after(covered, std::fs::metadata(&path)?.len());
        let compactor = Arc::new(Compactor::new(compaction.clone(), growth));
        let synced_end = Arc::new(AtomicU64::new(tail.last.next_index()));
        Ok((Self { database, compactor, tail: Mutex::new(tail), synced_end, write_error: OnceLock::new() }, closed))
    }

    pub(crate) fn compactor(&self) -> &Arc<Compactor> {
        &self.compactor
    }

    /// Creates an empty raft log that continues after the entry `last`. The directory's snapshot must contain all
    /// entries up to `last`.
    pub(crate) fn create_after(disk: &Arc<Disk>, directory: &Path, last: LogId) -> io::Result<()> {
        let (log, _) = Self::open(disk, directory, &Compaction::default(), Some(last.index))?;
        let write = log.database.begin_write().map_err(failed)?;
        {
            let mut facts = write.open_table(FACTS).map_err(failed)?;
            facts.insert(PURGED, last.encode().as_slice()).map_err(failed)?;
            // Raft takes its current term from the stored vote. So a vote with the term of `last` is stored. Otherwise
            // raft would start again at term 1, and reuse terms from before the snapshot.
            let vote = Vote { leader_id: last.leader_id, committed: true };
            facts.insert(VOTE, vote.encode().as_slice()).map_err(failed)?;
        }
        write.commit().map_err(failed)
    }

    /// Returns `error` with the message of the first error that occurred when writing the log file. After one failure,
    /// redb rejects all writes with a generic message, which would hide the real cause.
    pub(super) fn first_error(&self, error: io::Error) -> io::Error {
        let kind = error.kind();
        let reason = self.write_error.get_or_init(|| error.to_string());
        io::Error::new(kind, reason.clone())
    }

    pub(crate) fn last_index(&self) -> Option<u64> {
        self.tail().last.index()
    }

    /// The index of the last entry that compaction has discarded.
    pub(crate) fn purged_index(&self) -> Option<u64> {
        self.tail().purged.index()
    }

    /// Number of entries in the log.
    pub(crate) fn length(&self) -> u64 {
        let tail = self.tail();
        tail.last.next_index() - tail.purged.next_index()
    }

    /// Whether the log holds neither a vote nor an entry.
    pub(crate) fn is_pristine(&self) -> bool {
        let tail = self.tail();
        tail.vote.is_none() && tail.last.is_none()
    }

    pub(super) fn tail(&self) -> MutexGuard<'_, PendingLog> {
        // Code that holds this lock only moves values, so a panic cannot leave the state inconsistent.
        self.tail.lock()
    }

    /// Reads the existing entries of `[from, to)`: at most `bytes` bytes, but at least one entry.
    pub(super) fn read(&self, from: u64, to: u64, bytes: usize) -> io::Result<Vec<Entry>> {
        let (from, on_disk_until, transaction, pending) = {
            let tail = self.tail();
            let from = from.max(tail.purged.next_index());
            let to = to.min(tail.last.next_index());
            if from >= to {
                return Ok(Vec::new());
            }

            let first_pending = tail.pending.keys().next().copied().unwrap_or(to);
            let on_disk_until = first_pending.clamp(from, to);
            let pending: Vec<_> = tail.pending.range(on_disk_until..to).map(|(_, entry)| Arc::clone(entry)).collect();

            // The read transaction begins while the lock on the in-memory entries is held, so that no entry is missed.
            // Entries that are already on disk are visible to the transaction. All others were copied from `pending`.
            let transaction =
                if from < on_disk_until { Some(self.database.begin_read().map_err(failed)?) } else { None };
            (from, on_disk_until, transaction, pending)
        };

        let mut entries = Vec::new();
        let mut remaining = bytes;
        if let Some(transaction) = transaction {
            remaining = read_disk(&transaction, from, on_disk_until, remaining, &mut entries)?;
        }

        for entry in pending {
            if remaining == 0 {
                break;
            }
            if bytes != usize::MAX {
                remaining = remaining.saturating_sub(entry.encoded_len());
            }
            entries.push((*entry).clone());
        }

        Ok(entries)
    }
}

/// Reads `[from, to)` until `remaining` bytes are used up. Returns the bytes that are left, or 0 if it stopped early.
fn read_disk(
    transaction: &ReadTransaction,
    from: u64,
    to: u64,
    mut remaining: usize,
    into: &mut Vec<Entry>,
) -> io::Result<usize> {
    let table = transaction.open_table(ENTRIES).map_err(failed)?;

    // The first index may be greater than 0: after a snapshot was installed, the log begins after the snapshot's last
    // entry.
    let first = table.first().map_err(failed)?.map_or(from, |(first, _)| first.value());
    let mut expected = from.max(first.min(to));
    for row in table.range(from..to).map_err(failed)? {
        let (index, value) = row.map_err(failed)?;
        if index.value() != expected {
            break;
        }

        let entry = Entry::decode(value.value()).map_err(|error| {
            damaged(format!(
                "entry {expected} of the raft log cannot be decoded ({error}): it is damaged or from a newer version"
            ))
        })?;
        into.push(entry);

        expected += 1;
        remaining = remaining.saturating_sub(value.value().len());
        if remaining == 0 && expected < to {
            return Ok(0);
        }
    }

    if expected == to {
        return Ok(remaining.max(1));
    }
    Err(damaged(format!("entry {expected} is missing from the raft log, which has later entries")))
}

fn load_tail(transaction: &ReadTransaction) -> io::Result<PendingLog> {
    let facts = transaction.open_table(FACTS).map_err(failed)?;
    let fact = |key: &str| facts.get(key).map_err(failed).map(|value| value.map(|value| value.value().to_vec()));
    let log_id = |key: &str| fact(key)?.map(|bytes| LogId::decode(&bytes)).transpose();

    let purged = log_id(PURGED)?;
    let entries = transaction.open_table(ENTRIES).map_err(failed)?;
    let last = match entries.last().map_err(failed)? {
        Some((_, value)) => Some(Entry::decode(value.value())?.log_id),
        None => None,
    };
    let committed = log_id(COMMITTED)?;

    Ok(PendingLog {
        vote: fact(VOTE)?.map(|bytes| Vote::decode(&bytes)).transpose()?,
        committed,
        saved_committed: committed,
        purged,
        saved_purged: purged,
        last: last.max(purged),
        pending: BTreeMap::new(),
    })
}
