//! Writes a run together with all that follows from it: its index rows, and the passes in the facts of its digest.

use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::records::checks::{CheckPriority, CheckRun, CheckState, Findings};
use roadstead_proto::records::facts::{DigestRecord, FactsKey};
use roadstead_proto::wire::Record as _;

use crate::Context;
use crate::records::facts;
use crate::rows::{Rows, RowsError, RowsMut, load, store};
use crate::table::{self, TableId};

/// A run with its key.
pub(super) struct Entry {
    pub(super) key: Vec<u8>,
    pub(super) digest: Digest,
    pub(super) run: CheckRun,
}

impl Entry {
    pub(super) fn from_run(run: CheckRun) -> Option<Self> {
        let digest = run.digest.parse().ok()?;
        Some(Self { key: table::check_key(run.group, &digest, &run.name, &run.check), digest, run })
    }

    pub(super) fn load(rows: &dyn Rows, key: &[u8]) -> Result<Option<Self>, RowsError> {
        Ok(load(rows, TableId::Checks, key)?.and_then(Self::from_run))
    }

    /// Stores a change, and updates all that follows from the run: its places in the queue and in the list, and the
    /// passes of its digest.
    pub(super) fn change(
        &mut self,
        context: &mut Context<'_>,
        change: impl FnOnce(&mut CheckRun),
    ) -> Result<(), RowsError> {
        let passes_before = self.run.passes();
        remove_from_indexes(context.rows, &self.run, &self.key)?;

        change(&mut self.run);
        self.run.is_ready = self.run.priority() != CheckPriority::Repeat && self.run.due_at <= context.counters.now.0;
        store_run(context.rows, &self.run, &self.key)?;

        let passes = self.run.passes();
        if passes != passes_before {
            facts::replace_passes(context, self.facts_key(), &self.run.check, passes)?;
        }
        Ok(())
    }

    pub(super) fn facts_key(&self) -> FactsKey {
        FactsKey {
            group: GroupId(self.run.group),
            name: FullName::from_stored(self.run.name.as_str()),
            digest: self.digest,
        }
    }

    pub(super) fn findings(&self, rows: &dyn Rows) -> Result<Option<Findings>, RowsError> {
        load(rows, TableId::Findings, &self.key)
    }
}

/// Writes a run and its index rows. `key` is its [`table::check_key`].
///
/// # Errors
/// If the rows cannot be written.
pub fn store_run(rows: &mut dyn RowsMut, run: &CheckRun, key: &[u8]) -> Result<(), RowsError> {
    for queue_key in table::queue_keys(run, key) {
        rows.put(TableId::CheckQueue, &queue_key, &[run.priority() as u8])?;
    }
    rows.put(TableId::CheckList, &table::check_list_key(run, key), &[])?;
    store(rows, TableId::Checks, key, run)
}

fn remove_from_indexes(rows: &mut dyn RowsMut, run: &CheckRun, key: &[u8]) -> Result<(), RowsError> {
    for queue_key in table::queue_keys(run, key) {
        rows.delete(TableId::CheckQueue, &queue_key)?;
    }
    rows.delete(TableId::CheckList, &table::check_list_key(run, key))
}

pub(super) fn store_state(
    context: &mut Context<'_>,
    group: u64,
    check: &str,
    state: &CheckState,
) -> Result<(), RowsError> {
    store(context.rows, TableId::CheckStates, &table::check_state_key(group, check), state)
}

/// Removes the runs of a digest, and its facts, whose row is `record`.
pub(crate) fn remove_with_facts(
    context: &mut Context<'_>,
    key: FactsKey,
    record: &DigestRecord,
) -> Result<(), RowsError> {
    let prefix = table::named_checks_prefix(key.group.0, &key.digest, &key.name);
    for (key, value) in context.rows.scan(TableId::Checks, &prefix, None, usize::MAX)? {
        remove_from_indexes(context.rows, &CheckRun::decode(&value)?, &key)?;
        context.rows.delete(TableId::Findings, &key)?;
        context.rows.delete(TableId::Checks, &key)?;
    }
    facts::remove(context, key, record)
}
