//! Reads the runs of checks, their queues and their findings.

use std::collections::BTreeSet;

use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::rule::CheckName;
use roadstead_proto::records::checks::{
    CheckListQuery, CheckPriority, CheckQueue, CheckQueueQuery, CheckRun, CheckState, ChecksPage, ChecksQuery, DueRuns,
    FindingPage, FindingQuery, Findings,
};
use roadstead_proto::records::facts::DigestRecord;
use roadstead_proto::time::Timestamp;
use roadstead_proto::wire::Record as _;

use crate::rows::{InvalidKey, Rows, RowsError, load, load_all, pages};
use crate::table::{self, Lane, QueuedRun, TableId, id_key};

/// The number of rows that are read at once, and the number of digests that one search for a finding examines.
const BATCH: usize = 500;

pub(crate) fn state(rows: &dyn Rows, group: GroupId, check: &CheckName) -> Result<CheckState, RowsError> {
    Ok(load(rows, TableId::CheckStates, &table::check_state_key(group, check))?.unwrap_or_default())
}

pub(crate) fn of_digests(rows: &dyn Rows, query: &ChecksQuery) -> Result<ChecksPage, RowsError> {
    let mut runs = Vec::new();
    for digest in &query.digests {
        runs.extend(load_all(rows, TableId::Checks, &table::checks_prefix(query.group, digest))?);
    }
    Ok(ChecksPage { runs })
}

pub(crate) fn list(rows: &dyn Rows, query: &CheckListQuery) -> Result<ChecksPage, RowsError> {
    let mut runs = Vec::new();
    let mut skipped = 0;
    let batch_size = query.skip.saturating_add(query.limit).clamp(1, BATCH as u64) as usize;

    for batch in pages(rows, TableId::CheckList, &id_key(query.group.0), None, batch_size) {
        for (key, _) in batch? {
            let key = table::check_of_list_key(&key).ok_or(InvalidKey(TableId::CheckList))?;
            let run = || load::<CheckRun>(rows, TableId::Checks, key);
            if let Some(worker) = &query.worker
                && !run()?.is_some_and(|run| run.passing_workers().contains(worker))
            {
                continue;
            }
            if skipped < query.skip {
                skipped += 1;
                continue;
            }

            runs.extend(run()?.map(|run| CheckRun { output: run.last_line(), ..run }));
            if runs.len() as u64 >= query.limit {
                return Ok(ChecksPage { runs });
            }
        }
    }
    Ok(ChecksPage { runs })
}

/// The first `limit` runs of a lane that is ordered by due time, as far as they are due, each with its priority.
pub(crate) fn due_by_time(
    rows: &dyn Rows,
    group: GroupId,
    check: &CheckName,
    lane: Lane,
    now: Timestamp,
    limit: usize,
) -> Result<Vec<(QueuedRun, CheckPriority)>, RowsError> {
    let prefix = lane.prefix(group, check);
    let mut due = Vec::new();

    // Usually few are due, so the batches are small.
    for batch in pages(rows, TableId::CheckQueue, &prefix, None, limit.clamp(1, 20)) {
        for (key, value) in batch? {
            let queued = lane.parse(&key[prefix.len()..]).ok_or(InvalidKey(TableId::CheckQueue))?;
            if queued.due_at > now {
                return Ok(due);
            }

            due.push((queued, queued_priority(&value)?));
            if due.len() >= limit {
                return Ok(due);
            }
        }
    }
    Ok(due)
}

/// Parses a value of `TableId::CheckQueue`.
pub(crate) fn queued_priority(value: &[u8]) -> Result<CheckPriority, RowsError> {
    let priority = value.first().and_then(|number| CheckPriority::try_from(i32::from(*number)).ok());
    Ok(priority.ok_or(InvalidKey(TableId::CheckQueue))?)
}

pub(crate) fn queue(rows: &dyn Rows, query: &CheckQueueQuery) -> Result<CheckQueue, RowsError> {
    let CheckQueueQuery { group, check, now, limit } = query;
    let limit = usize::try_from(*limit).unwrap_or(usize::MAX);

    let mut runs = Vec::new();
    for lane in [Lane::Delayed, Lane::Repeat] {
        runs.extend(due_by_time(rows, *group, check, lane, *now, limit)?);
    }
    for lane in [Lane::Awaited, Lane::Background] {
        let prefix = lane.prefix(*group, check);
        let mut counted = BTreeSet::new();
        for (key, value) in rows.scan(TableId::CheckQueue, &prefix, None, limit)? {
            let queued = lane.parse(&key[prefix.len()..]).ok_or(InvalidKey(TableId::CheckQueue))?;
            if counted.insert(queued.key.clone()) {
                runs.push((queued, queued_priority(&value)?));
            }
        }
    }

    let due = CheckPriority::ALL.map(|wanted| {
        let times = runs.iter().filter(|(_, priority)| *priority == wanted).map(|(queued, _)| queued.due_at);
        DueRuns { count: times.clone().count() as u64, since: times.min() }
    });
    Ok(CheckQueue { due: due.to_vec(), worker_seen_at: state(rows, *group, check)?.worker_seen_at })
}

pub(crate) fn with_finding(rows: &dyn Rows, query: &FindingQuery) -> Result<FindingPage, RowsError> {
    let of_group = query.group.map(|group| id_key(group.0).to_vec()).unwrap_or_default();
    let mut batch = rows.scan(TableId::DigestFacts, &of_group, query.after.as_deref(), BATCH)?;

    let mut page = FindingPage::default();
    for (key, value) in &batch {
        let Some(key) = table::parse_facts_key(key) else { continue };
        let facts = DigestRecord::decode(value)?;
        if !facts.is_in_use(query.now) {
            continue;
        }

        let mut has_current_scan = false;
        let mut is_truncated = false;
        let prefix = table::named_checks_prefix(key.group, &key.digest, &key.name);
        for (run_key, value) in rows.scan(TableId::Findings, &prefix, None, usize::MAX)? {
            let findings = Findings::decode(&value)?;
            if findings.contains(&query.id) {
                page.digests.push(key.digest);
            }

            let scan = load::<CheckRun>(rows, TableId::Checks, &run_key)?.and_then(|run| run.scan);
            has_current_scan |= scan.is_some_and(|scan| query.now < scan.expires_at);
            is_truncated |= findings.is_truncated;
        }

        // A platform is counted with its index.
        if facts.indexes.is_empty() {
            page.images += 1;
            page.unscanned += u64::from(!has_current_scan);
            page.truncated += u64::from(is_truncated);
        }
    }

    if batch.len() == BATCH {
        page.next = batch.pop().map(|(key, _)| key);
    }
    Ok(page)
}
