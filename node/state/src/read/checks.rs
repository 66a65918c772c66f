//! Reads the runs of checks and their queues.

use std::collections::BTreeSet;

use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::configuration::decision::DecisionKind;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::rule::CheckName;
use roadstead_proto::image::name::Reference;
use roadstead_proto::records::checks::{
    CheckKey, CheckListQuery, CheckPriority, CheckQueue, CheckQueueQuery, CheckRun, CheckState, ChecksPage,
    ChecksQuery, DueRuns,
};
use roadstead_proto::time::Timestamp;

use super::facts::is_tag_of;
use crate::configuration::decisions;
use crate::rows::{Rows, RowsError};
use crate::table::{
    CHECK_LIST, CHECK_QUEUE, CHECK_SCHEDULE, CHECK_STATES, CHECKS, GROUPS, Lane, LaneKey, QueuedPriority, ScheduleKey,
    TAGS, TOKENS, TurnKey,
};

/// The number of rows that are read at once.
const BATCH: usize = 500;

pub(crate) fn state(rows: &dyn Rows, group: GroupId, check: &CheckName) -> Result<CheckState, RowsError> {
    Ok(CHECK_STATES.get(rows, (group, check))?.unwrap_or_default())
}

/// The decision that makes a run unnecessary: any recall, or else a release by the group that requires the check.
pub(crate) fn decision_on(rows: &dyn Rows, key: &CheckKey) -> Result<Option<DecisionKind>, RowsError> {
    decisions::kind_under(rows, key.group, &key.name, &key.digest, key.check.is_inherited())
}

/// A scan is accepted for all tags of its digest, so that it is ready when the group first pulls one. At a shared
/// upstream, the group must not learn those that only other groups have requested.
fn with_own_tags(rows: &dyn Rows, mut run: CheckRun) -> Result<CheckRun, RowsError> {
    let Some(acceptance) = &mut run.acceptance else { return Ok(run) };
    for tag in std::mem::take(&mut acceptance.tags) {
        let reference = Reference::Tag(tag.clone());
        let entry = EntryRef { upstream: run.upstream, repository: run.repository.clone(), reference };
        if run.tag.as_ref() == Some(&tag) || is_tag_of(rows, run.group, &entry)? {
            acceptance.tags.push(tag);
        }
    }
    Ok(run)
}

pub(crate) fn of_digests(rows: &dyn Rows, query: &ChecksQuery) -> Result<ChecksPage, RowsError> {
    let mut runs = Vec::new();
    for digest in &query.digests {
        for run in CHECKS.values(rows, (query.group, digest))? {
            runs.push(with_own_tags(rows, run)?);
        }
    }
    Ok(ChecksPage { runs })
}

pub(crate) fn list(rows: &dyn Rows, query: &CheckListQuery) -> Result<ChecksPage, RowsError> {
    let mut runs = Vec::new();
    let mut skipped = 0;
    let batch_size = query.skip.saturating_add(query.limit).clamp(1, BATCH as u64) as usize;

    for batch in CHECK_LIST.pages(rows, (query.group,), None, batch_size) {
        for row in batch? {
            let run = || CHECKS.get(rows, row.key()?.run);
            if let Some(worker) = &query.worker
                && !run()?.is_some_and(|run| run.passing_workers().contains(worker))
            {
                continue;
            }
            if skipped < query.skip {
                skipped += 1;
                continue;
            }

            if let Some(run) = run()? {
                runs.push(with_own_tags(rows, CheckRun { output: run.last_line(), ..run })?);
            }
            if runs.len() as u64 >= query.limit {
                return Ok(ChecksPage { runs });
            }
        }
    }
    Ok(ChecksPage { runs })
}

/// What the queue says about a run that is due.
pub(crate) struct DueRun {
    pub(crate) key: CheckKey,
    priority: CheckPriority,
    due_at: Timestamp,
}

/// The first `limit` runs of a lane that is ordered by due time, as far as they are due.
pub(crate) fn due_by_time(
    rows: &dyn Rows,
    lane: &LaneKey,
    now: Timestamp,
    limit: usize,
) -> Result<Vec<DueRun>, RowsError> {
    let mut due = Vec::new();

    // Usually few are due, so the batches are small.
    for batch in CHECK_SCHEDULE.pages(rows, (lane,), None, limit.clamp(1, 20)) {
        for row in batch? {
            let ScheduleKey { due_at, run: key, .. } = row.key()?;
            if due_at > now {
                return Ok(due);
            }

            let QueuedPriority(priority) = row.value()?;
            due.push(DueRun { key, priority, due_at });
            if due.len() >= limit {
                return Ok(due);
            }
        }
    }
    Ok(due)
}

pub(crate) fn queue(rows: &dyn Rows, query: &CheckQueueQuery) -> Result<CheckQueue, RowsError> {
    let CheckQueueQuery { group, ref check, now, limit, all_groups } = *query;
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    let shared_seen_at = state(rows, GroupId::COMPANY, &check.at_origin())?.shared.map(|shared| shared.seen_at);

    if all_groups {
        let queues = shared_queues(rows, check, now, limit)?;
        let total = |priority| {
            let parts = || queues.iter().map(move |queue| queue.runs.due(priority));
            DueRuns { count: parts().map(|due| due.count).sum(), since: parts().filter_map(|due| due.since).min() }
        };
        return Ok(CheckQueue { due: CheckPriority::ALL.map(total).to_vec(), worker_seen_at: shared_seen_at });
    }

    let mut worker_seen_at = state(rows, group, check)?.worker_seen_at;
    if shared_seen_at.is_some() && is_shared(rows, group, check)? {
        worker_seen_at = worker_seen_at.max(shared_seen_at);
    }
    Ok(CheckQueue { worker_seen_at, ..due_runs(rows, group, check, now, limit)? })
}

/// A queue that the workers for all groups serve.
pub(crate) struct SharedQueue {
    pub(crate) group: GroupId,
    pub(crate) check: CheckName,
    pub(crate) runs: CheckQueue,
}

impl SharedQueue {
    pub(crate) fn has_waiting_pulls(&self) -> bool {
        self.runs.awaited().count > 0
    }
}

/// The queues with due runs that the workers for all groups serve for the company's `check`.
pub(crate) fn shared_queues(
    rows: &dyn Rows,
    check: &CheckName,
    now: Timestamp,
    limit: usize,
) -> Result<Vec<SharedQueue>, RowsError> {
    let mut queues = Vec::new();
    for row in GROUPS.scan(rows, (), None, usize::MAX)? {
        let group = row.key()?;
        let inherited = (group != GroupId::COMPANY).then(|| check.inherited());
        for check in inherited.into_iter().chain([check.clone()]) {
            let runs = due_runs(rows, group, &check, now, limit)?;
            if !runs.is_empty() && is_shared(rows, group, &check)? {
                queues.push(SharedQueue { group, check, runs });
            }
        }
    }
    Ok(queues)
}

/// Whether the workers for all groups serve a queue. A group's own check may mean another key or program under the same
/// name, so they leave it alone if the group has ever had a worker for it.
fn is_shared(rows: &dyn Rows, group: GroupId, check: &CheckName) -> Result<bool, RowsError> {
    if group == GroupId::COMPANY || check.is_inherited() {
        return Ok(true);
    }

    let state = state(rows, group, check)?;
    if state.has_revoked_worker || state.worker_seen_at.is_some() {
        return Ok(false);
    }
    Ok(!TOKENS.values(rows, ())?.iter().any(|token| token.group == group && token.check.as_ref() == Some(check)))
}

/// Whether the tag that has led to a run's digest has since moved to one that is released from the check.
fn is_superseded_by_release(rows: &dyn Rows, key: &CheckKey) -> Result<bool, RowsError> {
    let Some(CheckRun { upstream, repository, tag: Some(tag), .. }) = CHECKS.get(rows, key)? else { return Ok(false) };
    let Some(entry) = TAGS.get(rows, (upstream, &repository, &tag))? else { return Ok(false) };

    for newer in entry.history.iter().take_while(|seen| seen.digest != key.digest) {
        if decision_on(rows, &CheckKey { digest: newer.digest, ..key.clone() })? == Some(DecisionKind::Released) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Counts the due runs of one queue, and leaves out when a worker was seen.
fn due_runs(
    rows: &dyn Rows,
    group: GroupId,
    check: &CheckName,
    now: Timestamp,
    limit: usize,
) -> Result<CheckQueue, RowsError> {
    let mut runs = Vec::new();
    for lane in [Lane::Delayed, Lane::Repeat] {
        runs.extend(due_by_time(rows, &LaneKey::new(group, check, lane), now, limit)?);
    }
    for lane in [Lane::Awaited, Lane::Background] {
        let lane = LaneKey::new(group, check, lane);
        let mut counted = BTreeSet::new();
        for row in CHECK_QUEUE.scan(rows, (lane,), None, limit)? {
            let TurnKey { priority, due_at, run: key, .. } = row.key()?;
            if counted.insert(key.clone()) {
                runs.push(DueRun { key, priority, due_at });
            }
        }
    }

    // A released digest is served without its check, and a recalled one is refused whatever the result. Nor does a tag
    // wait for a digest that is older than a released one.
    for run in runs.iter_mut().filter(|run| matches!(run.priority, CheckPriority::Refused | CheckPriority::Requested)) {
        if decision_on(rows, &run.key)?.is_some() || is_superseded_by_release(rows, &run.key)? {
            run.priority = CheckPriority::Background;
        }
    }

    let due = CheckPriority::ALL.map(|wanted| {
        let times = runs.iter().filter(|run| run.priority == wanted).map(|run| run.due_at);
        DueRuns { count: times.clone().count() as u64, since: times.min() }
    });
    Ok(CheckQueue { due: due.to_vec(), worker_seen_at: None })
}
