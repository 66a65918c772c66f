//! Applies committed entries: updates the rows and returns outcomes and changes.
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
use roadstead_proto::offload::offload;
use roadstead_state::apply;

use super::codec::StoredValue;
use super::compaction::Compactor;
use super::snapshot::{SnapshotFile, Snapshots};
use super::{ApplyAnswer, Entry, LogId, Snapshot, SnapshotMeta, StoredMembership, Types, Write};
use crate::store::files::{damaged, failed};
use crate::store::full_disk::is_disk_full;
use crate::store::rows::WriteRows;
use crate::store::state::{AppliedState, StateFile, View};
use crate::watch::Publisher;

/// Most entries in one transaction. Limits its memory, and how long the first entry waits for its result.
const BATCH_MAX: usize = 1024;

/// Number of entries after which a checkpoint is due. Each entry changes two or three pages, and apply waits until all
/// of them are on disk: some ten megabytes.
const CHECKPOINT_EVERY: u64 = 1024;

/// Pause before another attempt to write a snapshot that did not fit on the disk.
const RETRY_PAUSE: Duration = Duration::from_secs(30);

/// The state machine that openraft drives.
pub(crate) struct Machine {
    state: Arc<StateFile>,
    snapshots: Arc<Snapshots>,
    publisher: Arc<Publisher>,
    compactor: Arc<Compactor>,
    applied: Option<LogId>,
    membership: StoredMembership,
}

impl Machine {
    pub(crate) fn new(
        state: Arc<StateFile>,
        snapshots: Arc<Snapshots>,
        publisher: Arc<Publisher>,
        compactor: Arc<Compactor>,
    ) -> io::Result<Self> {
        let (applied, membership) = decode_applied_state(state.read()?.applied_state()?)?;
        Ok(Self { state, snapshots, publisher, compactor, applied, membership })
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
        let answers = offload(move || state.write(|rows| Ok((apply_entries(rows, &entries)?, applied_state))));
        let answers = answers.await.map_err(failed)??;
        self.applied = applied;
        self.membership = membership;
        // Published after the commit, so that a watcher that learns of a change can read it.
        let changes = answers.iter().filter_map(|answer| answer.0.as_ref()).flat_map(|answer| &answer.changes);
        self.publisher.publish(changes, Revision(applied.map_or(0, |id| id.index)));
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
        offload(move || state.checkpoint()).await.map_err(failed)?
    }
}

fn decode_applied_state(applied_state: AppliedState) -> io::Result<(Option<LogId>, StoredMembership)> {
    let applied = applied_state.applied.map(LogId::from_message).transpose()?;
    Ok((applied, applied_state.membership.map(StoredMembership::from_message).transpose()?.unwrap_or_default()))
}

fn apply_entries(rows: &mut WriteRows<'_>, entries: &[Entry]) -> io::Result<Vec<ApplyAnswer>> {
    let answer = |entry: &Entry| match &entry.payload {
        EntryPayload::Blank | EntryPayload::Membership(_) => Ok(ApplyAnswer(None)),
        EntryPayload::Normal(Write(proposal)) => {
            let applied = apply(rows, proposal, Revision(entry.log_id.index)).map_err(failed)?;
            Ok(ApplyAnswer(Some(applied)))
        }
    };
    entries.iter().map(answer).collect()
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = Builder;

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

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Builder> {
        if force || self.compactor.is_due(self.snapshots.current_bytes()) {
            return Some(self.get_snapshot_builder().await);
        }
        None
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        self.compactor.reset();
        // The view is taken here, between two batches. The builder reads it while further batches are applied.
        Builder {
            view: Some(self.state.read()),
            state: Arc::clone(&self.state),
            snapshots: Arc::clone(&self.snapshots),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotFile) -> io::Result<()> {
        let state = Arc::clone(&self.state);
        let snapshots = Arc::clone(&self.snapshots);
        let meta = meta.clone();
        let installed = offload(move || install(&state, &snapshots, meta, snapshot));
        (self.applied, self.membership) = decode_applied_state(installed.await.map_err(failed)??)?;
        self.publisher.compact(Revision(self.applied.map_or(0, |id| id.index)));
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        self.snapshots.current()
    }
}

/// Replaces the snapshot file before the state. After a crash in between, a restart installs the new snapshot again. In
/// the other order, a crash would leave an old snapshot file, from which other members could not catch up.
fn install(
    state: &StateFile,
    snapshots: &Snapshots,
    meta: SnapshotMeta,
    snapshot: SnapshotFile,
) -> io::Result<AppliedState> {
    let mut reader = snapshot.reader()?;
    let applied_state = reader.applied_state();
    if reader.meta()? != meta {
        return Err(damaged("the content of the snapshot does not match its metadata"));
    }
    snapshots.offer(snapshot, meta)?;
    state.replace(|rows| {
        while let Some((key, value)) = reader.next_row()? {
            rows.put_whole(&key, &value)?;
        }
        Ok(applied_state.clone())
    })?;
    Ok(applied_state)
}

/// Writes one snapshot in the background.
pub(crate) struct Builder {
    view: Option<io::Result<View>>,
    state: Arc<StateFile>,
    snapshots: Arc<Snapshots>,
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let mut view = self.view.take().ok_or_else(|| failed("the snapshot builder was used twice"))??;
        loop {
            let state = Arc::clone(&self.state);
            let snapshots = Arc::clone(&self.snapshots);
            // Once a snapshot is offered, raft purges the log up to it. So the state has to be durable first.
            let build = move || snapshots.build(&view, || state.checkpoint());
            match offload(build).await.map_err(failed)? {
                // Any error would end raft. The incomplete file was removed.
                Err(error) if is_disk_full(&error) => {
                    tracing::warn!(%error, retry_in = ?RETRY_PAUSE, "the disk has no space for a snapshot of the metadata");
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                result => return result,
            }
            // An old view would keep redb from reusing space.
            view = self.state.read()?;
        }
    }
}

#[cfg(test)]
#[path = "machine_tests.rs"]
mod tests;
