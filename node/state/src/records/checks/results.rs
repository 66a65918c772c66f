//! Records the results of workers, and voids those that can no longer be trusted.

use std::time::Duration;

use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::rule::CheckName;
use roadstead_proto::limits;
use roadstead_proto::metadata::outcome::{Changed, Outcome};
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::records::checks::{
    AddedFindings, CLAIM, CheckClaim, CheckPriority, CheckReport, CheckRun, Findings, ResultsVoided, Scan,
    SharedWorkers, VoidResults,
};
use roadstead_proto::time::{DAY, Timestamp};

use super::requests::{PROMPT_RETRIES, URGENT_RETRY};
use super::{baseline, findings, platforms, runs};
use crate::read::checks::state;
use crate::rows::RowsError;
use crate::table::{CHECK_STATES, CHECKS, FINDINGS, Row};
use crate::{ApplyError, Context};

/// The pause after a first failure without findings. It doubles with each further one, up to the regular interval.
const FIRST_RETRY: Duration = Duration::from_secs(15);
/// How long a scan still counts as current after its repetition has become due.
const SCAN_GRACE: Duration = DAY;
/// The most tokens that are remembered for a pass.
const PASSING_WORKERS_MAX: usize = 4;

/// Loads the run that a worker has claimed, and notes that the worker is alive. A claim that has expired is still
/// accepted until another worker takes the run.
fn claimed_run(context: &mut Context<'_>, claim: &CheckClaim) -> Result<CheckRun, ApplyError> {
    let key = claim.key().ok_or(Refusal::NoCheckRun)?;
    let run = CHECKS.get(context.rows, key)?;
    let run = run.filter(|run| run.claimed_by.as_ref() == Some(&claim.worker)).ok_or(Refusal::NoCheckRun)?;

    let now = context.counters.now;
    let (group, check) = (if claim.all_groups { GroupId::COMPANY } else { run.group }, run.check.at_origin());
    let mut state = state(context.rows, group, &check)?;
    if claim.all_groups {
        state.shared = Some(SharedWorkers::seen(state.shared, now));
    } else {
        state.worker_seen_at = Some(now);
    }
    CHECK_STATES.put(context.rows, (group, &check), &state)?;
    Ok(run)
}

pub(crate) fn extend_claim(context: &mut Context<'_>, claim: &CheckClaim) -> Result<Outcome, ApplyError> {
    let expires_at = context.counters.now.after(CLAIM);
    let mut run = claimed_run(context, claim)?;
    runs::change(context, &mut run, |run| {
        run.due_at = expires_at;
        run.is_per_platform |= claim.has_pulled_platform && run.passes().is_empty();
    })?;
    Ok(Outcome::Done)
}

pub(crate) fn report(context: &mut Context<'_>, report: &CheckReport) -> Result<Outcome, ApplyError> {
    let claim = &report.claim;
    let mut run = claimed_run(context, claim)?;
    let now = context.counters.now;
    let interval = report.interval;

    if !report.platforms.is_empty() {
        platforms::split(context, &mut run, &report.platforms, interval)?;
        baseline::review(context, &run)?;
        return Ok(Outcome::Done);
    }

    // A failure with an empty list is a fault of the scanner. It says nothing about the image, so the last scan stays.
    let findings = report.findings.as_ref().filter(|list| report.has_passed || !list.findings.is_empty());
    let scan = match findings {
        Some(findings) => Some(store_findings(context, &run, findings, &claim.worker, interval)?),
        None => run.scan.clone(),
    };

    // The notice about a newer digest may be waiting for this scan of its baseline.
    let was_requested = run.priority == CheckPriority::Requested;

    runs::change(context, &mut run, |run| {
        run.claimed_by = None;
        run.checked_at = Some(now);
        run.output.clone_from(&report.output);
        run.scan = scan;

        if report.has_passed {
            record_pass(run, &claim.worker);
        } else {
            run.failures = run.failures.saturating_add(1);
        }
        run.blocking = if run.has_passed() { None } else { findings.and_then(Findings::summary) };

        if report.has_passed || findings.is_some() {
            run.priority = CheckPriority::Repeat;
            run.due_at = now.after(interval);
        } else {
            schedule_retry(run, now, interval);
        }
    })?;

    baseline::review(context, &run)?;

    let has_new_findings = run.scan.as_ref().and_then(|scan| scan.added.as_ref()).is_some_and(|added| added.at == now);
    if has_new_findings || (was_requested && run.scan.is_some()) || run.has_failed_persistently() {
        context.changed(Changed::Image { group: run.group, name: run.name });
    }
    Ok(Outcome::Done)
}

/// Stores the findings of a scan, and describes how they differ from the previous ones.
fn store_findings(
    context: &mut Context<'_>,
    run: &CheckRun,
    findings: &Findings,
    worker: &str,
    interval: Duration,
) -> Result<Scan, RowsError> {
    let now = context.counters.now;
    let mut scan = Scan {
        worker: worker.to_owned(),
        findings: findings.findings.len() as u32,
        expires_at: now.after(interval + SCAN_GRACE),
        ..run.scan.clone().unwrap_or_default()
    };

    let before = FINDINGS.get(context.rows, run.key())?;
    if before.as_ref() == Some(findings) {
        return Ok(scan);
    }

    scan.changed_at = now;
    if let Some(summary) = before.and_then(|before| findings.not_in(&before)) {
        scan.added = Some(AddedFindings { summary, at: now });
    }
    findings::set(context, &run.key(), Some(findings))?;
    Ok(scan)
}

fn record_pass(run: &mut CheckRun, worker: &str) {
    run.failures = 0;
    run.acceptance = None;
    run.clients.clear();
    run.platforms.clear();
    run.is_per_platform = false;

    run.passed_by.retain(|earlier| earlier != worker);
    run.passed_by.insert(0, worker.to_owned());
    run.passed_by.truncate(PASSING_WORKERS_MAX);
}

/// Schedules the retry of a run that has failed without findings, as it does if a signature is late.
fn schedule_retry(run: &mut CheckRun, now: Timestamp, interval: Duration) {
    let backoff = FIRST_RETRY * (1 << run.failures.saturating_sub(1).min(20));
    run.due_at = now.after(backoff.min(interval));

    let is_refusing_pulls = run.refused_at.is_some_and(|refused_at| now.since(refused_at) < URGENT_RETRY);
    let priority = match (is_refusing_pulls, run.failures <= PROMPT_RETRIES) {
        _ if run.has_passed() => CheckPriority::Repeat,
        (true, true) => CheckPriority::Refused,
        (true, false) => CheckPriority::Background,
        (false, true) => run.priority.max(CheckPriority::Requested),
        (false, false) => CheckPriority::Repeat,
    };
    run.priority = priority;
}

/// Removes the results of a worker or a check from one batch of runs, and queues those runs again.
pub(crate) fn void(context: &mut Context<'_>, void: &VoidResults) -> Result<Outcome, ApplyError> {
    context.group(void.group)?;
    let now = context.counters.now;
    // The company's runs come first, so no later batch can be undone by a run that adopts one of their passes.
    let mut batch = if void.all_groups {
        CHECKS.scan(context.rows, (), void.after.as_deref(), limits::REMOVAL_STEP)?
    } else {
        CHECKS.scan(context.rows, (void.group,), void.after.as_deref(), limits::REMOVAL_STEP)?
    };

    let mut voided = ResultsVoided::default();
    for row in &batch {
        let mut run = row.value()?;
        let remaining = without_results(&run, |worker| is_voided(void, &run, worker));
        if remaining == run {
            continue;
        }

        let has_lost_pass = remaining.passes() != run.passes();
        if remaining.scan.is_none() {
            findings::set(context, &run.key(), None)?;
        }
        runs::change(context, &mut run, |run| {
            *run = CheckRun {
                due_at: now,
                checked_at: None,
                failures: 0,
                output: String::new(),
                blocking: None,
                ..remaining
            };
            run.priority = if run.has_passed() { CheckPriority::Repeat } else { CheckPriority::Background };
        })?;

        voided.requeued += 1;
        voided.passes += u64::from(has_lost_pass);
    }

    // Gateways learn from the configuration that a backup is due.
    if voided.requeued > 0 {
        context.configuration_changed();
    }

    if batch.len() == limits::REMOVAL_STEP {
        voided.next = batch.pop().map(Row::into_cursor);
    }
    Ok(Outcome::ResultsVoided(voided))
}

/// Whether `void` selects the results that `worker` has reported for a run.
fn is_voided(void: &VoidResults, run: &CheckRun, worker: &str) -> bool {
    let is_check = |name: &str| void.check.as_ref().is_none_or(|check| check == name);
    let is_worker = |name: &str| void.worker.as_ref().is_none_or(|voided| voided == name);
    if run.group == void.group {
        return is_check(run.check.as_str()) && is_worker(worker);
    }

    (is_check(run.check.as_str()) || is_check(run.check.written()))
        && worker.strip_prefix(CheckName::COMPANY_PREFIX).is_some_and(|name| is_worker(name) || is_worker(worker))
}

/// A run without all that relies on the untrusted workers. A pass stays if another worker has also reported one.
fn without_results(run: &CheckRun, is_untrusted: impl Fn(&str) -> bool) -> CheckRun {
    let mut run = run.clone();
    // The workers of a split index have each scanned only a part of it.
    if run.is_per_platform && run.passed_by.iter().any(|worker| is_untrusted(worker)) {
        run.passed_by.clear();
    }
    run.passed_by.retain(|worker| !is_untrusted(worker));
    run.acceptance.take_if(|acceptance| acceptance.workers.iter().any(|worker| is_untrusted(worker)));
    run.scan.take_if(|scan| is_untrusted(&scan.worker));
    run.claimed_by.take_if(|worker| is_untrusted(worker));
    run
}
