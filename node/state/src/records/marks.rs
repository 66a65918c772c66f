//! Stores how far each run of a gateway has counted and uploaded.
//!
//! Each start of a gateway adds a row, and is also when old rows are removed. What they had to say is kept in the
//! history, which merges its oldest gaps instead of forgetting them. Both are thus bounded, whatever any clock says.

use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::records::marks::{
    FormerRegion, Gap, GapCause, LOST_GATEWAY_SERVES, MARK_LAG_MAX, Marks, MarksHistory, MarksView, Period,
    RecordMarks, RecordSet,
};
use roadstead_proto::time::Timestamp;

use crate::rows::{Rows, RowsError};
use crate::table::{LOST_GATEWAYS, MARKS, MARKS_HISTORY, SESSIONS, Unterminated};
use crate::{ApplyError, Context, read};

/// The most rows of runs that are not connected any more.
const FORMER_RUNS_MAX: usize = 500;
/// The most gaps in the history, for the counts and for the audit log each.
const FORMER_GAPS_MAX: usize = 250;
/// How far the sequence number of an adopted run jumps. No run makes that many writes.
const ADOPTION_STEP: u64 = 1 << 32;

const RECORD_SETS: [RecordSet; 2] = [RecordSet::Counts, RecordSet::AuditLog];

pub(crate) fn view(rows: &dyn Rows) -> Result<MarksView, RowsError> {
    let runs = MARKS.values(rows, ())?;
    Ok(MarksView {
        history: history(rows, &runs)?,
        runs,
        sessions: SESSIONS.values(rows, ())?,
        lost_gateways: LOST_GATEWAYS.values(rows, ())?,
    })
}

pub(crate) fn record(context: &mut Context<'_>, command: &RecordMarks) -> Result<Outcome, ApplyError> {
    let RecordMarks { marks, adopts, rows } = command;
    match MARKS.get(context.rows, (&marks.gateway, marks.run))? {
        Some(stored) if stored.sequence >= marks.sequence => return Ok(Outcome::Done),
        Some(stored) if stored.reported_at < context.counters.restored_at => {
            let mut history = history(context.rows, &MARKS.values(context.rows, ())?)?;
            widen_restore(&mut history, stored.counted, marks, context.counters.now);
            MARKS_HISTORY.put(context.rows, (), &history)?;
        }
        Some(_) => {}
        None => begin_run(context, marks, adopts)?,
    }

    store(context, &Marks { reported_at: context.counters.now, ..marks.clone() })?;
    super::statistics::record(context, rows)
}

/// Ends the runs of gateways that an admin has declared to be gone.
pub(crate) fn end_runs(context: &mut Context<'_>, gateways: &[String]) -> Result<(), RowsError> {
    for gateway in gateways {
        for run in MARKS.values(context.rows, (gateway,))? {
            store(context, &Marks { ended_at: run.ended_at.or(Some(context.counters.now)), ..run })?;
        }
    }
    Ok(())
}

fn store(context: &mut Context<'_>, run: &Marks) -> Result<(), RowsError> {
    MARKS.put(context.rows, (&run.gateway, run.run), run)
}

/// The stored history, with the gaps that have arisen outside of this module since it was written.
fn history(rows: &dyn Rows, runs: &[Marks]) -> Result<MarksHistory, RowsError> {
    let mut history = match MARKS_HISTORY.get(rows, ())? {
        Some(history) => history,
        None => history_without_marks(rows)?,
    };

    let restored_at = read::counters(rows)?.restored_at;
    if restored_at > history.restored_at {
        // The first write after a restore stores the history, so these are still the marks of the backup.
        let backed_up_at = runs.iter().map(|run| run.reported_at).max();
        let from = backed_up_at.unwrap_or_default().before(MARK_LAG_MAX);

        // The audit log is not in the backup, but the marks that would tell whether it is complete are lost.
        let affected = if backed_up_at.is_some() { &RECORD_SETS[..] } else { &[RecordSet::Counts] };
        let gap = |records: &RecordSet| Gap::everywhere(*records, GapCause::Restore, from, restored_at);
        history.gaps.extend(affected.iter().map(gap));
        history.restored_at = restored_at;
    }
    Ok(history)
}

/// Versions 0.1 and 0.2 recorded only when the end of a gateway was noticed, which may have been at its next start.
fn history_without_marks(rows: &dyn Rows) -> Result<MarksHistory, RowsError> {
    let mut history = MarksHistory::default();
    // A restore ends every session, and has a gap of its own.
    for lost in LOST_GATEWAYS.values(rows, ())?.into_iter().filter(|lost| !lost.is_from_before_restore) {
        let crash = Gap::everywhere(RecordSet::Counts, GapCause::Crash, Timestamp(0), lost.at);
        history.gaps.push(Gap { gateway: Some(lost.gateway), region: Some(lost.region), ..crash });
    }
    Ok(history)
}

/// Makes the gap of the last restore include what a run has counted since `counted`, because it will not count that again.
/// The run may have been far behind in the backup, and may have gone on writing to the old nodes after the restore.
fn widen_restore(history: &mut MarksHistory, counted: Timestamp, run: &Marks, now: Timestamp) {
    let is_restore = |gap: &&mut Gap| gap.cause == GapCause::Restore && gap.records == RecordSet::Counts;
    if let Some(gap) = history.gaps.iter_mut().rfind(is_restore) {
        gap.from = gap.from.min(counted);
        gap.to = gap.to.max(run.partly_counted.unwrap_or(run.counted).min(now));
    }
}

fn begin_run(context: &mut Context<'_>, new: &Marks, adopts: &[u64]) -> Result<(), RowsError> {
    let mut runs = MARKS.values(context.rows, ())?;
    let mut history = history(context.rows, &runs)?;

    // Its first writes went to the nodes from before a restore.
    if new.sequence > 1 && new.ended_at.is_none() {
        widen_restore(&mut history, new.started_at, new, context.counters.now);
    }

    for earlier in runs.iter_mut().filter(|run| run.gateway == new.gateway) {
        if adopts.contains(&earlier.run) {
            earlier.sequence = earlier.sequence.saturating_add(ADOPTION_STEP);
        }
        // Only one process has a name at a time.
        if earlier.ended_at.is_none() && new.ended_at.is_none() {
            earlier.ended_at = Some(Period::including(earlier.counted, new.started_at).to);
        }
        store(context, earlier)?;
    }

    let sessions = SESSIONS.values(context.rows, ())?;
    let is_connected = |run: &Marks| sessions.iter().any(|session| session.gateway == run.gateway);
    runs.retain(|run| run.ended_at.is_some() || !is_connected(run));

    // Runs without a gap go first, then those whose gap is final. The others may still come back and close theirs.
    runs.sort_by_cached_key(|run| (!gaps_of(run, run.reported_at).is_empty(), !run.is_settled, run.reported_at));
    for run in &runs[..runs.len().saturating_sub(FORMER_RUNS_MAX)] {
        move_to_history(context, run, &mut history)?;
    }

    merge_oldest_gaps(&mut history.gaps);
    MARKS_HISTORY.put(context.rows, (), &history)
}

fn gaps_of(run: &Marks, assumed_end: Timestamp) -> Vec<Gap> {
    let at_end = RECORD_SETS.into_iter().filter_map(|records| run.gap_at_end(records, assumed_end));
    at_end.chain(run.dropped()).collect()
}

fn move_to_history(context: &mut Context<'_>, run: &Marks, history: &mut MarksHistory) -> Result<(), RowsError> {
    let lost = LOST_GATEWAYS.get(context.rows, Unterminated(&run.gateway))?;
    let last_contact = lost.map_or(run.reported_at, |lost| lost.at.max(run.reported_at));
    let until = run.ended_at.unwrap_or(last_contact.after(LOST_GATEWAY_SERVES));

    history.gaps.extend(gaps_of(run, until));
    if !run.is_settled {
        history.forgotten_until = history.forgotten_until.max(until);
    }
    match history.regions.iter_mut().find(|former| former.region == run.region) {
        Some(former) => former.until = former.until.max(until),
        None => history.regions.push(FormerRegion { region: run.region.clone(), until }),
    }

    MARKS.delete(context.rows, (&run.gateway, run.run))
}

/// Replaces the oldest gaps with one that includes them all, as far as there are too many.
fn merge_oldest_gaps(gaps: &mut Vec<Gap>) {
    gaps.sort_by_key(|gap| gap.to);
    for records in RECORD_SETS {
        let count = gaps.iter().filter(|gap| gap.records == records).count();
        if count <= FORMER_GAPS_MAX {
            continue;
        }

        let oldest: Vec<Gap> =
            gaps.extract_if(.., |gap| gap.records == records).take(count - FORMER_GAPS_MAX + 1).collect();
        let from = oldest.iter().map(|gap| gap.from).min().unwrap_or_default();
        let to = oldest.iter().map(|gap| gap.to).max().unwrap_or_default();
        gaps.insert(0, Gap::everywhere(records, GapCause::Several, from, to));
    }
}
