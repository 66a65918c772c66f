//! Writes a run together with all that follows from it: its index rows, the passes in the facts of its digest, and the
//! coverage of the scans.

use roadstead_proto::records::checks::{CheckPriority, CheckRun};
use roadstead_proto::records::facts::{DigestRecord, FactsKey};

use super::findings;
use crate::Context;
use crate::records::{facts, scan_coverage};
use crate::rows::{RowsError, RowsMut};
use crate::table::{
    CHECK_LIST, CHECK_QUEUE, CHECK_SCHEDULE, CHECKS, CheckListKey, Empty, Lane, QueuedPriority, ScheduleKey, TurnKey,
};

/// Changes a run, and stores it with all that follows from it. The change must leave the run's key as it is.
pub(super) fn change(
    context: &mut Context<'_>,
    run: &mut CheckRun,
    change: impl FnOnce(&mut CheckRun),
) -> Result<(), RowsError> {
    let passes_before = run.passes();
    let scan_before = (run.scan.clone(), run.platforms.clone());
    remove_from_indexes(context.rows, run)?;

    change(run);
    run.is_ready = run.priority != CheckPriority::Repeat && run.due_at <= context.counters.now;
    store_run(context.rows, run)?;

    if (&run.scan, &run.platforms) != (&scan_before.0, &scan_before.1) {
        scan_coverage::update(context, &run.facts_key())?;
    }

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
    let priority = QueuedPriority(run.priority);
    if Lane::of(run).has_turns() {
        for client in run.waiting_clients() {
            CHECK_QUEUE.put(rows, TurnKey::of(run, *client), &priority)?;
        }
    } else {
        CHECK_SCHEDULE.put(rows, ScheduleKey::of(run), &priority)?;
    }

    CHECK_LIST.put(rows, CheckListKey::of(run), &Empty)?;
    CHECKS.put(rows, run.key(), run)
}

fn remove_from_indexes(rows: &mut dyn RowsMut, run: &CheckRun) -> Result<(), RowsError> {
    if Lane::of(run).has_turns() {
        for client in run.waiting_clients() {
            CHECK_QUEUE.delete(rows, TurnKey::of(run, *client))?;
        }
    } else {
        CHECK_SCHEDULE.delete(rows, ScheduleKey::of(run))?;
    }

    CHECK_LIST.delete(rows, CheckListKey::of(run))
}

/// Removes the runs of a digest, and its facts, whose row is `record`.
pub(crate) fn remove_with_facts(
    context: &mut Context<'_>,
    key: FactsKey,
    record: &DigestRecord,
) -> Result<(), RowsError> {
    for run in CHECKS.values(context.rows, (key.group, key.digest, &key.name))? {
        remove_from_indexes(context.rows, &run)?;
        findings::set(context, &run.key(), None)?;
        CHECKS.delete(context.rows, run.key())?;
    }
    facts::remove(context, key, record)
}
