//! Scans an index one platform at a time, because a scanner that is given an index examines only one of its images.
//!
//! The run of the index is *split*: each platform gets an ordinary run, and the results of the index sum up those of the
//! required platforms. Whatever decides about a tag therefore needs only the facts about its index.

use std::collections::BTreeSet;
use std::time::Duration;

use roadstead_proto::image::digest::Digest;
use roadstead_proto::metadata::outcome::Changed;
use roadstead_proto::records::checks::{CheckKey, CheckPriority, CheckRequest, CheckRun, Scan, ScannedPlatform};

use super::requests::{URGENT_RETRY, request_run};
use super::{findings, runs};
use crate::Context;
use crate::read::facts::{NamedRepository, covering_indexes, record};
use crate::rows::{Rows, RowsError};
use crate::table::CHECKS;

/// The most indexes whose results are updated at once. Any other one catches up when it is next claimed.
const INDEXES_MAX: usize = 64;

/// Queues the required `platforms` of the claimed run `index` in its place. The run is claimed and split again after
/// `interval`, or when a pull asks for it, which passes the pull's urgency on.
pub(super) fn split(
    context: &mut Context<'_>,
    index: &mut CheckRun,
    platforms: &[ScannedPlatform],
    interval: Duration,
) -> Result<(), RowsError> {
    let now = context.counters.now;
    let is_refusing_pulls = index.refused_at.is_some_and(|refused_at| now.since(refused_at) < URGENT_RETRY);
    let priority =
        if is_refusing_pulls { CheckPriority::Refused } else { index.priority.min(CheckPriority::Background) };
    for platform in platforms.iter().filter(|platform| platform.is_required) {
        let request = CheckRequest { digest: platform.digest, priority, ..index.clone().into_request() };
        let wanted = CheckRun::new(request, now);
        request_run(context, wanted)?;
    }

    findings::set(context, &index.key(), None)?;
    runs::change(context, index, |index| {
        // A pass stays as it was earned, whichever platforms have come into use since.
        let has_no_pass = index.passes().is_empty();
        if has_no_pass || !index.is_per_platform {
            index.platforms = platforms.to_vec();
        }
        index.is_per_platform |= has_no_pass;

        index.claimed_by = None;
        index.priority = CheckPriority::Repeat;
        index.due_at = now.after(interval);
    })?;
    sum_up(context, index.key())
}

/// The split indexes whose results depend on `run`, the innermost first.
pub(super) fn indexes_of(rows: &dyn Rows, run: &CheckRun) -> Result<Vec<Digest>, RowsError> {
    let place = NamedRepository { group: run.group, name: &run.name, repository: &run.repository };
    let mut found = vec![run.digest];
    let mut next = 0;
    while let Some(&listed) = found.get(next) {
        next += 1;

        let remembered = record(rows, &place.key(listed))?.map(|row| row.indexes).unwrap_or_default();
        for digest in covering_indexes(rows, &place, &[run.upstream], listed, &remembered)? {
            let index = CHECKS.get(rows, CheckKey { digest, ..run.key() })?;
            if index.is_some_and(|index| index.is_split()) && found.len() <= INDEXES_MAX && !found.contains(&digest) {
                found.push(digest);
            }
        }
    }
    Ok(found.split_off(1))
}

/// Updates the results of a split index from those of its platforms. It never takes a pass away.
pub(super) fn sum_up(context: &mut Context<'_>, key: CheckKey) -> Result<(), RowsError> {
    let Some(mut index) = CHECKS.get(context.rows, &key)? else { return Ok(()) };

    let mut required = Vec::new();
    let mut scans = Vec::new();
    for platform in &index.platforms {
        let run = CHECKS.get(context.rows, CheckKey { digest: platform.digest, ..key.clone() })?;
        // A platform that nobody gets does not count.
        let counted = run.as_ref().filter(|run| platform.is_required || run.admits(None));
        scans.extend(counted.and_then(|run| run.scan.clone()));

        if platform.is_required {
            let unqueued = || CheckRun::new(index.clone().into_request(), context.counters.now);
            required.push(run.unwrap_or_else(unqueued));
        }
    }

    let mut summed = CheckRun { scan: scans.into_iter().reduce(merge), ..index.clone() };
    add_failure(&mut summed, &required);
    add_passes(&mut summed, &required);
    if summed == index {
        return Ok(());
    }

    if summed.has_failed_persistently() {
        context.changed(Changed::Image { group: key.group, name: key.name });
    }
    runs::change(context, &mut index, |index| *index = summed)
}

/// A scan that is only as current as the older of the two, and has the news of either.
fn merge(left: Scan, right: Scan) -> Scan {
    Scan {
        worker: left.worker,
        findings: left.findings.max(right.findings),
        changed_at: left.changed_at.max(right.changed_at),
        expires_at: left.expires_at.min(right.expires_at),
        added: left.added.into_iter().chain(right.added).max_by_key(|added| added.at),
    }
}

/// Gives the index the failure that matters most. One that is tolerated counts only once all platforms have a result.
fn add_failure(index: &mut CheckRun, required: &[CheckRun]) {
    let is_complete = required.iter().all(|run| run.checked_at.is_some());
    let failed = required.iter().filter(|run| run.failures > 0 && (is_complete || !run.admits(None)));
    let worst = failed.min_by_key(|run| (run.admits(index.tag.as_ref()), run.has_passed(), run.blocking.is_none()));

    index.checked_at = required.iter().filter_map(|run| run.checked_at).max().filter(|_| is_complete);
    index.failures = worst.map_or(0, |run| run.failures);
    index.output = worst.or(required.first()).map(|run| run.output.clone()).unwrap_or_default();
    index.blocking = worst.and_then(|run| run.blocking.clone()).filter(|_| !index.has_passed());
    for platform in &mut index.platforms {
        platform.has_failed = worst.is_some_and(|run| run.digest == platform.digest);
    }
}

/// Gives the index the passes that all required platforms have.
fn add_passes(index: &mut CheckRun, required: &[CheckRun]) {
    if index.has_passed() || required.is_empty() || !required.iter().all(|run| run.admits(None)) {
        return;
    }

    let mut workers: BTreeSet<String> = required.iter().flat_map(CheckRun::passing_workers).cloned().collect();
    if required.iter().all(CheckRun::has_passed) {
        index.passed_by = workers.into_iter().collect();
        index.acceptance = None;
        index.clients.clear();
        return;
    }

    let acceptance = index.acceptance.get_or_insert_default();
    workers.extend(acceptance.workers.drain(..));
    acceptance.workers = workers.into_iter().collect();
    for tag in required.iter().flat_map(|run| &run.acceptance).flat_map(|accepted| &accepted.tags) {
        if !acceptance.tags.contains(tag) && required.iter().all(|run| run.admits(Some(tag))) {
            acceptance.tags.push(tag.clone());
        }
    }
}
