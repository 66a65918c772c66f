//! The runs of checks: one for each check of each digest under each full name.
//!
//! A run stays in the [`queue`] of its check for as long as the digest has facts. Workers claim runs and report their
//! [`results`]. A scan that fails is compared with its [`baseline`], so that it blocks only regressions.

pub(crate) mod baseline;
pub(crate) mod queue;
pub(crate) mod results;

use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::records::checks::{CheckPriority, CheckRun, CheckState, Findings};
use roadstead_proto::records::facts::FactsKey;
use roadstead_proto::wire::Record as _;

use super::facts;
use crate::Context;
use crate::rows::{Rows, RowsError, RowsMut, load, store};
use crate::table::{self, TableId};

/// A run with its key.
struct Entry {
    key: Vec<u8>,
    digest: Digest,
    run: CheckRun,
}

impl Entry {
    fn from_run(run: CheckRun) -> Option<Self> {
        let digest = run.digest.parse().ok()?;
        Some(Self { key: table::check_key(run.group, &digest, &run.name, &run.check), digest, run })
    }

    fn load(rows: &dyn Rows, key: &[u8]) -> Result<Option<Self>, RowsError> {
        Ok(load(rows, TableId::Checks, key)?.and_then(Self::from_run))
    }

    /// Stores a change, and updates all that follows from the run: its places in the queue and in the list, and the
    /// passes of its digest.
    fn change(&mut self, context: &mut Context<'_>, change: impl FnOnce(&mut CheckRun)) -> Result<(), RowsError> {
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

    fn facts_key(&self) -> FactsKey {
        FactsKey {
            group: GroupId(self.run.group),
            name: FullName::from_stored(self.run.name.as_str()),
            digest: self.digest,
        }
    }

    fn findings(&self, rows: &dyn Rows) -> Result<Option<Findings>, RowsError> {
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

pub(crate) fn state(rows: &dyn Rows, group: u64, check: &str) -> Result<CheckState, RowsError> {
    Ok(load(rows, TableId::CheckStates, &table::check_state_key(group, check))?.unwrap_or_default())
}

fn store_state(context: &mut Context<'_>, group: u64, check: &str, state: &CheckState) -> Result<(), RowsError> {
    store(context.rows, TableId::CheckStates, &table::check_state_key(group, check), state)
}

/// Removes the runs of a digest whose facts are removed.
pub(super) fn remove_runs(context: &mut Context<'_>, key: &FactsKey) -> Result<(), RowsError> {
    let prefix = table::named_checks_prefix(key.group.0, &key.digest, &key.name);
    for (key, value) in context.rows.scan(TableId::Checks, &prefix, None, usize::MAX)? {
        remove_from_indexes(context.rows, &CheckRun::decode(&value)?, &key)?;
        context.rows.delete(TableId::Findings, &key)?;
        context.rows.delete(TableId::Checks, &key)?;
    }
    Ok(())
}
