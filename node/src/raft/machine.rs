//! The raft state machine: applies committed log entries to the state file, returns their results, and publishes the
//! changes to watchers.
//!
//! Each batch is one transaction without fsync. It updates the rows, the applied index and the membership together.
//! After a crash raft applies again from the index in the state file. See [`StateFile`] for when that index becomes
//! durable.
//!
//! A node that cannot read an entry stops, and says why. If it skipped the entry, its rows would diverge from those of the other
//! nodes. After its upgrade it continues from the same position.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt};
use openraft::entry::RaftEntry;
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use roadstead_proto::epoch::Revision;
use roadstead_proto::metadata::ChangeFeed;
use roadstead_proto::offload::offload;
use roadstead_state::apply;

use super::codec::StoredValue;
use super::compaction::Compactor;
use super::snapshot::{SnapshotFile, Snapshots, meta_of};
use super::{ApplyAnswer, Entry, LogId, Snapshot, SnapshotMeta, StoredMembership, Types, Write};
use crate::blocking::blocking;
use crate::store::files::{damaged, failed};
use crate::store::full_disk::is_disk_full;
use crate::store::rows::WriteRows;
use crate::store::state::{AppliedState, StateFile, StateView};

/// The most log entries that are applied in one transaction. This limits the memory of the transaction, and how long
/// the first entry waits for its result.
const BATCH_MAX: usize = 1024;

/// Number of applied entries after which the state file is synced (a checkpoint). Each entry changes two or three
/// pages, so a checkpoint writes some ten megabytes. No entry is applied meanwhile.
const CHECKPOINT_EVERY: u64 = 1024;

/// Pause before another attempt to write a snapshot that did not fit on the disk.
const RETRY_PAUSE: Duration = Duration::from_secs(30);

/// The state machine that openraft drives.
pub(crate) struct Machine {
    state: Arc<StateFile>,
    snapshots: Arc<Snapshots>,
    feed: Arc<ChangeFeed>,
    compactor: Arc<Compactor>,
    applied: Option<LogId>,
    membership: StoredMembership,
}

impl Machine {
    pub(crate) fn new(
        state: Arc<StateFile>,
        snapshots: Arc<Snapshots>,
        feed: Arc<ChangeFeed>,
        compactor: Arc<Compactor>,
    ) -> io::Result<Self> {
        let meta = meta_of(&state.read()?.applied_state()?)?;
        Ok(Self { state, snapshots, feed, compactor, applied: meta.last_log_id, membership: meta.last_membership })
    }

    async fn apply_batch(&mut self, batch: Vec<EntryResponder<Types>>) -> io::Result<()> {
        let (entries, responders): (Vec<Entry>, Vec<Option<ApplyResponder<Types>>>) = batch.into_iter().unzip();
        let mut applied = self.applied;
        let mut membership = self.membership.clone();
        for entry in &entries {
            applied = Some(entry.log_id);
            if let Some(changed) = entry.get_membership() {
                membership = StoredMembership::new(applied, changed);
            }
        }

        let applied_state =
            AppliedState { applied: applied.map(|id| id.to_message()), membership: Some(membership.to_message()) };
        let state = Arc::clone(&self.state);
        // Offloaded from the runtime's worker threads, because the transaction may have to wait for a checkpoint's
        // fsync.
        let answers = blocking(move || state.write(|rows| Ok((apply_entries(rows, &entries)?, applied_state))));
        let answers = answers.await?;
        self.applied = applied;
        self.membership = membership;

        // The changes are sent to the watching gateways only after the transaction has committed, so that a gateway can
        // read a change as soon as it learns of it.
        let changes =
            answers.iter().filter_map(|ApplyAnswer(result)| result.as_ref()).flat_map(|result| &result.changes);
        for change in changes {
            self.feed.publish(change.clone());
        }
        self.feed.reached(Revision(applied.map_or(0, |id| id.index)));

        for (responder, answer) in responders.into_iter().zip(answers) {
            if let Some(responder) = responder {
                responder.send(answer);
            }
        }

        Ok(())
    }

    async fn checkpoint_if_due(&self) -> io::Result<()> {
        if self.state.unsynced() < CHECKPOINT_EVERY {
            return Ok(());
        }
        let state = Arc::clone(&self.state);
        blocking(move || state.checkpoint()).await
    }
}

fn apply_entries(rows: &mut WriteRows<'_>, entries: &[Entry]) -> io::Result<Vec<ApplyAnswer>> {
    let mut answers = Vec::with_capacity(entries.len());
    for entry in entries {
        let applied = match &entry.payload {
            EntryPayload::Blank | EntryPayload::Membership(_) => None,
            EntryPayload::Normal(Write(proposal)) => {
                Some(apply(rows, proposal, Revision(entry.log_id.index)).map_err(failed)?)
            }
        };
        answers.push(ApplyAnswer(applied));
    }
    Ok(answers)
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        let mut batches = entries.ready_chunks(BATCH_MAX);
        while let Some(batch) = batches.next().await {
            self.apply_batch(batch.into_iter().collect::<io::Result<_>>()?).await?;
        }
        self.checkpoint_if_due().await
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        if force || self.compactor.is_due(self.snapshots.current_bytes()) {
            return Some(self.get_snapshot_builder().await);
        }
        None
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        self.compactor.reset();
        // The read transaction for the snapshot is opened here, between two batches of log entries, so that it sees a
        // consistent state. Further entries are applied while the snapshot is written.
        SnapshotBuilder {
            view: Some(self.state.read()),
            state: Arc::clone(&self.state),
            snapshots: Arc::clone(&self.snapshots),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotFile) -> io::Result<()> {
        let state = Arc::clone(&self.state);
        let snapshots = Arc::clone(&self.snapshots);
        let expected = meta.clone();
        blocking(move || install(&state, &snapshots, expected, snapshot)).await?;

        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.feed.compact(Revision(self.applied.map_or(0, |id| id.index)));
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        self.snapshots.current()
    }
}

/// Installs a raft snapshot: replaces the snapshot file first, and then rebuilds the state file from it. If the process
/// crashes in between, the next start completes the installation. With the opposite order, a crash would leave a
/// snapshot that is too old for other members to catch up from.
fn install(state: &StateFile, snapshots: &Snapshots, meta: SnapshotMeta, snapshot: SnapshotFile) -> io::Result<()> {
    let mut reader = snapshot.reader()?;
    if reader.meta()? != meta {
        return Err(damaged("the content of the snapshot does not match its metadata"));
    }

    snapshots.offer(snapshot, meta)?;
    state.replace(|rows| {
        while let Some((key, value)) = reader.next_row()? {
            rows.put_whole(&key, &value)?;
        }
        Ok(reader.applied_state())
    })
}

/// Writes one snapshot in the background.
pub(crate) struct SnapshotBuilder {
    view: Option<io::Result<StateView>>,
    state: Arc<StateFile>,
    snapshots: Arc<Snapshots>,
}

impl RaftSnapshotBuilder<Types> for SnapshotBuilder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let mut view = self.view.take().ok_or_else(|| failed("the snapshot builder was used twice"))??;
        loop {
            let state = Arc::clone(&self.state);
            let snapshots = Arc::clone(&self.snapshots);
            // The state file is synced before the new snapshot is published, because raft then deletes the log entries
            // that the snapshot covers.
            let build = move || snapshots.build(&view, || state.checkpoint());
            match offload(build).await.map_err(failed)? {
                // If the disk is full, the snapshot is retried after a pause, because returning an error would stop
                // raft. The incomplete snapshot file has already been removed.
                Err(error) if is_disk_full(&error) => {
                    tracing::warn!(%error, retry_in = ?RETRY_PAUSE, "the disk has no space for a snapshot of the metadata");
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                result => return result,
            }

            // The next attempt to write the snapshot uses a new read transaction, because keeping the old one open
            // would stop redb from reusing space.
            view = self.state.read()?;
        }
    }
}

#[cfg(test)]
#[path = "machine_tests.rs"]
mod tests;
