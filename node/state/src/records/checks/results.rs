//! Records the results of workers, and voids those that can no longer be trusted.

use std::time::Duration;

use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::limits;
use roadstead_proto::metadata::outcome::{Changed, Outcome};
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::records::checks::{
    CLAIM, CheckClaim, CheckPriority, CheckReport, CheckRun, CheckState, Findings, ResultsVoided, Scan, VoidResults,
};
use roadstead_proto::time::{DAY, Timestamp};
use roadstead_proto::wire::Record as _;

use super::baseline;
use super::requests::{PROMPT_RETRIES, URGENT_RETRY};
use super::runs::{Entry, store_state};
use crate::read::checks::state;
use crate::rows::{RowsError, store};
use crate::table::{self, TableId, id_key};
use crate::{ApplyError, Context};

/// The pause after a first failure without findings. It doubles with each further one, up to the regular interval.
const FIRST_RETRY: Duration = Duration::from_secs(15);
/// How long a scan still counts as current after its repetition has become due.
const SCAN_GRACE: Duration = DAY;
/// The most tokens that are remembered for a pass.
const PASSING_WORKERS_MAX: usize = 4;

/// Loads the run that a worker has claimed, and notes that the worker is alive. A claim that has expired is still
/// accepted until another worker takes the run.
fn claimed_run(context: &mut Context<'_>, claim: &CheckClaim) -> Result<Entry, ApplyError> {
    let CheckClaim { group, check, name, digest, worker } = claim;
    let digest = digest.parse().map_err(|_| Refusal::NoCheckRun)?;
    let entry = Entry::load(context.rows, &table::check_key(*group, &digest, name, check))?;
    let entry =
        entry.filter(|entry| entry.run.is_claimed() && entry.run.claimed_by == *worker).ok_or(Refusal::NoCheckRun)?;

    let state = CheckState { worker_seen_at: context.counters.now.0, ..state(context.rows, *group, check)? };
    store_state(context, *group, check, &state)?;
    Ok(entry)
}

pub(crate) fn extend_claim(context: &mut Context<'_>, claim: &CheckClaim) -> Result<Outcome, ApplyError> {
    let expires_at = context.counters.now.after(CLAIM);
    claimed_run(context, claim)?.change(context, |run| run.due_at = expires_at.0)?;
    Ok(Outcome::Done)
}

pub(crate) fn report(context: &mut Context<'_>, report: &CheckReport) -> Result<Outcome, ApplyError> {
    let claim = report.claim.as_ref().ok_or(Refusal::NoCheckRun)?;
    let mut entry = claimed_run(context, claim)?;
    let now = context.counters.now;
    let interval = Duration::from_millis(report.again_ms);

    // A failure with an empty list is a fault of the scanner. It says nothing about the image, so the last scan stays.
    let findings = report.findings.as_ref().filter(|list| report.has_passed || !list.findings.is_empty());
    let scan = match findings {
        Some(findings) => Some(store_findings(context, &entry, findings, &claim.worker, interval)?),
        None => entry.run.scan.clone(),
    };

    // The notice about a newer digest may be waiting for this scan of its baseline.
    let was_requested = entry.run.priority() == CheckPriority::Requested;

    entry.change(context, |run| {
        run.claimed_by.clear();
        run.checked_at = now.0;
        run.output.clone_from(&report.output);
        run.scan = scan;

        if report.has_passed {
            record_pass(run, &claim.worker);
        } else {
            run.failures = run.failures.saturating_add(1);
        }
        run.blocking = if run.has_passed() { None } else { findings.and_then(Findings::summary) };

        if report.has_passed || findings.is_some() {
            run.set_priority(CheckPriority::Repeat);
            run.due_at = now.after(interval).0;
        } else {
            schedule_retry(run, now, interval);
        }
    })?;

    baseline::review(context, &entry)?;

    let has_new_findings = entry.run.scan.as_ref().is_some_and(|scan| scan.added_at == now.0);
    if has_new_findings || (was_requested && entry.run.scan.is_some()) || entry.run.has_failed_persistently() {
        context
            .changed(Changed::Image { group: GroupId(entry.run.group), name: FullName::from_stored(entry.run.name) });
    }
    Ok(Outcome::Done)
}

/// Stores the findings of a scan, and describes how they differ from the previous ones.
fn store_findings(
    context: &mut Context<'_>,
    entry: &Entry,
    findings: &Findings,
    worker: &str,
    interval: Duration,
) -> Result<Scan, RowsError> {
    let now = context.counters.now;
    let mut scan = Scan {
        worker: worker.to_owned(),
        findings: findings.findings.len() as u32,
        expires_at: now.after(interval + SCAN_GRACE).0,
        ..entry.run.scan.clone().unwrap_or_default()
    };

    let before = entry.findings(context.rows)?;
    if before.as_ref() == Some(findings) {
        return Ok(scan);
    }

    scan.changed_at = now.0;
    if let Some(added) = before.and_then(|before| findings.not_in(&before)) {
        scan.added = Some(added);
        scan.added_at = now.0;
    }
    store(context.rows, TableId::Findings, &entry.key, findings)?;
    Ok(scan)
}

fn record_pass(run: &mut CheckRun, worker: &str) {
    run.failures = 0;
    run.acceptance = None;
    run.clients.clear();

    run.passed_by.retain(|earlier| earlier != worker);
    run.passed_by.insert(0, worker.to_owned());
    run.passed_by.truncate(PASSING_WORKERS_MAX);
}

/// Schedules the retry of a run that has failed without findings, as it does if a signature is late.
fn schedule_retry(run: &mut CheckRun, now: Timestamp, interval: Duration) {
    let backoff = FIRST_RETRY * (1 << run.failures.saturating_sub(1).min(20));
    run.due_at = now.after(backoff.min(interval)).0;

    let is_refusing_pulls = run.refused_at > 0 && now.since(Timestamp(run.refused_at)) < URGENT_RETRY;
    let priority = match (is_refusing_pulls, run.failures <= PROMPT_RETRIES) {
        _ if run.has_passed() => CheckPriority::Repeat,
        (true, true) => CheckPriority::Refused,
        (true, false) => CheckPriority::Background,
        (false, true) => run.priority().max(CheckPriority::Requested),
        (false, false) => CheckPriority::Repeat,
    };
    run.set_priority(priority);
}

/// Removes the results of a worker or a check from one batch of runs, and queues those runs again.
pub(crate) fn void(context: &mut Context<'_>, void: &VoidResults) -> Result<Outcome, ApplyError> {
    context.group(GroupId(void.group))?;
    let now = context.counters.now.0;
    let mut batch =
        context.rows.scan(TableId::Checks, &id_key(void.group), void.after.as_deref(), limits::REMOVAL_STEP)?;

    let mut voided = ResultsVoided::default();
    for (_, value) in &batch {
        let Some(mut entry) = Entry::from_run(CheckRun::decode(value)?) else { continue };
        if !void.check.is_empty() && entry.run.check != void.check {
            continue;
        }
        let remaining = without_results(&entry.run, |worker| void.worker.is_empty() || worker == void.worker);
        if remaining == entry.run {
            continue;
        }

        let has_lost_pass = remaining.passes() != entry.run.passes();
        if remaining.scan.is_none() {
            context.rows.delete(TableId::Findings, &entry.key)?;
        }
        entry.change(context, |run| {
            *run = CheckRun {
                due_at: now,
                checked_at: 0,
                failures: 0,
                output: String::new(),
                blocking: None,
                ..remaining
            };
            run.set_priority(if run.has_passed() { CheckPriority::Repeat } else { CheckPriority::Background });
        })?;

        voided.requeued += 1;
        voided.passes += u64::from(has_lost_pass);
    }

    // Gateways learn from the configuration that a backup is due.
    if voided.requeued > 0 {
        context.configuration_changed();
    }

    if batch.len() == limits::REMOVAL_STEP {
        voided.next = batch.pop().map(|(key, _)| key);
    }
    Ok(Outcome::ResultsVoided(voided))
}

/// A run without all that relies on the untrusted workers. A pass stays if another worker has also reported one.
fn without_results(run: &CheckRun, is_untrusted: impl Fn(&str) -> bool) -> CheckRun {
    let mut run = run.clone();
    run.passed_by.retain(|worker| !is_untrusted(worker));
    run.acceptance.take_if(|acceptance| acceptance.workers.iter().any(|worker| is_untrusted(worker)));
    run.scan.take_if(|scan| is_untrusted(&scan.worker));
    if is_untrusted(&run.claimed_by) {
        run.claimed_by.clear();
    }
    run
}
