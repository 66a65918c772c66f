//! Writes a run together with all that follows from it: its index rows, and the passes in the facts of its digest.

use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::rule::CheckName;
use roadstead_proto::records::checks::{CheckPriority, CheckRun, CheckState};
use roadstead_proto::records::facts::{DigestRecord, FactsKey};
use roadstead_proto::wire::Record as _;

use crate::Context;
use crate::records::facts;
use crate::rows::{RowsError, RowsMut, store};
use crate::table::{self, TableId};

/// Changes a run, and stores it with all that follows from it. The change must leave the run's key as it is.
pub(super) fn change(
    context: &mut Context<'_>,
    run: &mut CheckRun,
    change: impl FnOnce(&mut CheckRun),
) -> Result<(), RowsError> {
    let passes_before = run.passes();
    remove_from_indexes(context.rows, run)?;

    change(run);
    run.is_ready = run.priority != CheckPriority::Repeat && run.due_at <= context.counters.now;
    store_run(context.rows, run)?;

    let passes = run.passes();
    if passes != passes_before {
        facts::replace_passes(context, run.facts_key(), &run.check, passes)?;
    }
    Ok(())
}

/// Writes a run and its index rows.
///
/// # Errors
/// If the rows cannot be written.
pub fn store_run(rows: &mut dyn RowsMut, run: &CheckRun) -> Result<(), RowsError> {
    let key = &table::check_key(&run.key());
    for queue_key in table::queue_keys(run, key) {
        rows.put(TableId::CheckQueue, &queue_key, &[run.priority as u8])?;
    }
    rows.put(TableId::CheckList, &table::check_list_key(run, key), &[])?;
    store(rows, TableId::Checks, key, run)
}

fn remove_from_indexes(rows: &mut dyn RowsMut, run: &CheckRun) -> Result<(), RowsError> {
    let key = &table::check_key(&run.key());
    for queue_key in table::queue_keys(run, key) {
        rows.delete(TableId::CheckQueue, &queue_key)?;
    }
    rows.delete(TableId::CheckList, &table::check_list_key(run, key))
}

pub(super) fn store_state(
    context: &mut Context<'_>,
    group: GroupId,
    check: &CheckName,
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
    let prefix = table::named_checks_prefix(key.group, &key.digest, &key.name);
    for (key, value) in context.rows.scan(TableId::Checks, &prefix, None, usize::MAX)? {
        remove_from_indexes(context.rows, &CheckRun::decode(&value)?)?;
        context.rows.delete(TableId::Findings, &key)?;
        context.rows.delete(TableId::Checks, &key)?;
    }
    facts::remove(context, key, record)
}
