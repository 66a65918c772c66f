//! Spares a worker the run of an inherited check if the company has passed the very same image.

use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::records::checks::{CheckKey, CheckPriority, CheckRun, Scan, worker_in};

use super::{findings, runs};
use crate::rows::{Rows, RowsError};
use crate::table::{CHECKS, FINDINGS, TOKENS};
use crate::{Context, read};

/// Gives a run that has no result the pass and the findings of the company's run, and returns whether it did. The pass
/// names the same workers, so voiding their results removes it too. Rechecks are the group's own.
pub(super) fn adopt_pass(context: &mut Context<'_>, run: &mut CheckRun) -> Result<bool, RowsError> {
    let has_no_result = run.checked_at.is_none() && run.passes().is_empty() && !run.is_split() && !run.is_per_platform;
    if !run.check.is_inherited() || !has_no_result || run.is_running(context.counters.now) {
        return Ok(false);
    }
    let Some(passed) = passed_run(context.rows, run)? else { return Ok(false) };

    if let Some(findings) = FINDINGS.get(context.rows, passed.key())? {
        findings::set(context, &run.key(), Some(&findings))?;
    }

    let group = run.group;
    runs::change(context, run, |run| {
        run.passed_by = passed.passed_by.iter().map(|worker| worker_in(group, worker)).collect();
        run.scan = passed.scan.map(|scan| Scan { worker: worker_in(group, &scan.worker), added: None, ..scan });
        run.checked_at = passed.checked_at;
        run.priority = CheckPriority::Repeat;
        run.due_at = passed.due_at;
        run.claimed_by = None;
        run.clients.clear();
    })?;
    Ok(true)
}

/// The company's run of the same digest, upstream and repository, if a worker for all groups has reported its latest
/// result, and that was a pass. The signatures at another upstream may differ, and so may the platforms in use.
fn passed_run(rows: &dyn Rows, run: &CheckRun) -> Result<Option<CheckRun>, RowsError> {
    let Some(upstream) = read::upstream(rows, run.upstream)? else { return Ok(None) };
    let name = upstream.full_name(GroupId::COMPANY, &run.repository);
    let key = CheckKey { group: GroupId::COMPANY, digest: run.digest, name, check: run.check.at_origin() };
    let Some(mut own) = CHECKS.get(rows, key)? else { return Ok(None) };

    let is_same_image = own.upstream == run.upstream && own.repository == run.repository;
    if !is_same_image || !own.has_passed() || own.failures > 0 || own.is_split() || own.is_per_platform {
        return Ok(None);
    }

    own.passed_by.truncate(1);
    let tokens = TOKENS.values(rows, ())?;
    let is_shared = |worker: &String| tokens.iter().any(|token| token.all_groups && token.name == *worker);
    let is_trusted = own.passed_by.iter().chain(own.scan.iter().map(|scan| &scan.worker)).all(is_shared);
    Ok(is_trusted.then_some(own))
}
