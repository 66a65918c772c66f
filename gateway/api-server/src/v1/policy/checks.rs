//! The handlers that give workers their digests and take their results, and those that list and void results.

use std::sync::Arc;
use std::time::Duration;

use roadstead_access::authentication::worker_task::WorkerTask;
use roadstead_access::authentication::{AuthenticatedPrincipal, Principal};
use roadstead_access::authorization::written_name;
use roadstead_api::{
    CheckClaim, CheckFilter, CheckHeartbeat, CheckQueue, CheckReport, CheckResult, CheckTask, Finding, GroupName,
    VoidChecks, VoidedChecks, v1,
};
use roadstead_cache::warm_up::{WarmUpError, WarmUpRequest};
use roadstead_metadata::snapshot::RegistryView;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::rule::CheckName;
use roadstead_proto::metadata::MetaStoreExt as _;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::records::checks::{
    self, CheckListQuery, CheckQueueQuery, CheckRun, ChecksQuery, FINDING_MAX, Findings, INTERVAL_MAX, OUTPUT_MAX,
    ScannedPlatform, VoidResults, WORKER_SEEN_EVERY, worker_in,
};
use roadstead_proto::text::is_deceptive;
use roadstead_proto::time::DAY;
use tokio::time::timeout;

use crate::call::{Call, MaintenanceCall, ReportCall};
use crate::error::ApiError;
use crate::pagination::ListExtent;
use crate::reply::Reply;
use crate::router::Route;
use crate::v1::access::tokens::login_token;

/// The most due runs that are counted for each priority.
const COUNTED_MAX: u64 = 100_000;
/// The most indexes that one claim replaces with their platforms before it tells the worker to ask again.
const SPLITS_MAX: usize = 10;
/// How long a claim waits to learn whether its digest is an index.
const SPLIT_WAIT: Duration = Duration::from_secs(2);

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(v1::LIST_CHECKS, list),
        Route::new(v1::LIST_CHECK_QUEUES, list_queues),
        Route::new(v1::VOID_CHECKS, void),
        Route::new(v1::CLAIM_CHECK, claim),
        Route::new(v1::EXTEND_CHECK_CLAIM, heartbeat),
        Route::new(v1::REPORT_CHECK, report),
    ]
}

async fn list(
    call: ReportCall,
    group_name: GroupName,
    CheckFilter { worker }: CheckFilter,
) -> Result<Reply<Vec<CheckResult>>, ApiError> {
    let group = call.load_group(&group_name).await?.id;
    let per_page = call.page.per_page;
    // One more run than fits on the page shows whether another page follows.
    let query = CheckListQuery {
        group,
        worker: worker.filter(|name| !name.is_empty()),
        skip: (call.page.page - 1).saturating_mul(per_page),
        limit: per_page + 1,
    };

    let _slot = call.services.usage_reports.take(&call.caller.group).await;
    let runs = call.common.newest_available(&query).await?.runs;

    let extent = ListExtent { has_next: runs.len() as u64 > per_page, total: None };
    let results: Vec<_> =
        runs.into_iter().take(per_page as usize).map(|run| CheckResult::new(run, call.now())).collect();
    call.paged(&results, extent)
}

async fn list_queues(call: ReportCall, group_name: GroupName) -> Result<Vec<CheckQueue>, ApiError> {
    let configuration = call.configuration().await?;
    let group = call.group(&configuration, &group_name)?.id;
    let policy = configuration.policies().of(group);
    let _slot = call.services.usage_reports.take(&call.caller.group).await;

    let mut queues = Vec::new();
    for check in policy.required_checks(call.now()) {
        let query = CheckQueueQuery::new(group, check, call.now(), COUNTED_MAX);
        let queue = call.common.newest_available(&query).await?;
        queues.push(CheckQueue::new(check.to_string(), &queue));
    }
    Ok(queues)
}

async fn void(
    call: Call,
    group_name: GroupName,
    VoidChecks { worker, check }: VoidChecks,
) -> Result<VoidedChecks, ApiError> {
    let group = call.load_group(&group_name).await?.id;
    let worker = worker.filter(|name| !name.is_empty());
    let check = check.filter(|name| !name.is_empty());
    if worker.is_none() && check.is_none() {
        return Err(ApiError::Malformed("worker or check is missing".to_owned()));
    }

    // The batches run in their own task, so that all results are voided even if the client disconnects.
    let first = VoidResults { group, check, worker, after: None, all_groups: group == GroupId::COMPANY };
    let voided = tokio::spawn(async move { void_in_batches(&call, first).await });
    voided.await.map_err(ApiError::internal)?
}

/// Only the first batch is recorded in the audit log.
async fn void_in_batches(call: &Call, first: VoidResults) -> Result<VoidedChecks, ApiError> {
    let (mut outcome, _) = call.change(Command::VoidResults(first.clone())).await?;
    let mut total = VoidedChecks::default();
    loop {
        let Outcome::ResultsVoided(batch) = outcome else { return Err(ApiError::unexpected(&outcome)) };
        total.requeued += batch.requeued;
        total.passes += batch.passes;
        if batch.next.is_none() {
            return Ok(total);
        }

        let next = VoidResults { after: batch.next, ..first.clone() };
        outcome = call.common.meta.propose(Command::VoidResults(next)).await?;
    }
}

fn check_of_worker(call: &Call) -> Result<&CheckName, ApiError> {
    call.caller.check().ok_or(ApiError::Forbidden)
}

async fn claim(call: MaintenanceCall, request: CheckClaim) -> Result<Option<CheckTask>, ApiError> {
    let check = check_of_worker(&call)?;
    if request.check != check.as_str() {
        return Err(ApiError::field("check", format_args!("must be `{check}`, for which the token was created")));
    }

    for _ in 0..SPLITS_MAX {
        let Some(run) = claim_run(&call, check).await? else { break };
        // This saves a needless scan. If the manifest cannot be read now, `report` still finds that it is an index.
        if (request.reports_findings || run.is_per_platform)
            && let Ok(Ok(platforms)) = timeout(SPLIT_WAIT, scanned_platforms(&call, &run)).await
            && !platforms.is_empty()
        {
            let queue = queue_of(&call, &run);
            let claim = claim_of(&call, queue.as_deref(), run.name.into(), run.digest.to_string())?;
            let split = checks::CheckReport {
                claim,
                has_passed: false,
                output: String::new(),
                findings: None,
                interval: DAY,
                platforms,
            };
            call.common.meta.propose(Command::ReportCheck(split)).await?;
            continue;
        }

        let snapshot = call.snapshot();
        let Some(registry) = snapshot.registries.get(&run.registry) else { break };
        let reference = pull_reference(registry, &run);
        let password = login_token(&call, &puller_of(&call, &run)).await?.token;
        let (queue, digest) = (queue_of(&call, &run), run.digest.to_string());
        return Ok(Some(CheckTask { name: run.name.into(), digest, reference, password, queue }));
    }
    Ok(None)
}

async fn claim_run(call: &Call, check: &CheckName) -> Result<Option<CheckRun>, ApiError> {
    let (group, all_groups) = (call.caller.group, call.caller.is_shared_worker());

    // A claim records that a worker is alive. While the queue is empty, one is made only every few minutes.
    let query = CheckQueueQuery { group, check: check.clone(), now: call.now(), limit: 1, all_groups };
    let queue = call.common.meta.query(&query, Consistency::Local).await?;
    if queue.is_empty() && queue.has_seen_worker_within(WORKER_SEEN_EVERY, call.now()) {
        return Ok(None);
    }

    let worker = call.caller.name().name.to_owned();
    match call.common.meta.propose(Command::ClaimCheck { group, check: check.clone(), worker, all_groups }).await? {
        Outcome::CheckClaimed(run) => Ok(run.map(|run| *run)),
        other => Err(ApiError::unexpected(&other)),
    }
}

/// The worker, with the right to pull the image of its run if that is another group's.
fn puller_of(call: &Call, run: &CheckRun) -> AuthenticatedPrincipal {
    let task = WorkerTask { registry: run.registry, name: run.name.clone(), check: run.check.clone() };
    call.caller.clone().with_task((run.group != call.caller.group).then(|| Arc::new(task)))
}

/// Names the queue of a run for a worker that serves several, as in `7:default/signed`.
fn queue_of(call: &Call, run: &CheckRun) -> Option<String> {
    call.caller.is_shared_worker().then(|| format!("{}:{}", run.group, run.check))
}

/// The reverse of [`queue_of`]. `None` unless it is a queue of the company's `check`, or of a check with its name.
fn parse_queue(queue: &str, check: &CheckName) -> Option<(GroupId, CheckName)> {
    let (group, queued) = queue.split_once(':')?;
    let queued = queued.parse().ok().filter(|queued: &CheckName| queued.written() == check.as_str())?;
    Some((group.parse().ok()?, queued))
}

/// The images to scan in place of the run's digest. Empty unless it is an index.
async fn scanned_platforms(call: &MaintenanceCall, run: &CheckRun) -> Result<Vec<ScannedPlatform>, WarmUpError> {
    let request = WarmUpRequest {
        principal: &Principal::Authenticated(puller_of(call, run)),
        anonymous_pull: call.common.anonymous_pull,
        registry: run.registry,
        platforms: &[],
    };
    call.services.warm_up.scanned_platforms(request, run).await
}

/// A scanner that was given an index has examined only one of its images, so the report asks for a scan of each.
/// A program is a scanner if it reports findings, or has pulled a platform of the index.
async fn of_scan(call: &MaintenanceCall, report: checks::CheckReport) -> Result<checks::CheckReport, ApiError> {
    // The metadata refuses a report that matches no claimed run.
    let Some(key) = report.claim.key() else { return Ok(report) };
    let query = ChecksQuery { group: key.group, digests: vec![key.digest] };
    let runs = call.common.meta.query(&query, Consistency::Linearizable).await?.runs;
    let Some(run) = runs.iter().find(|run| run.key() == key) else { return Ok(report) };
    if report.findings.is_none() && !run.is_per_platform {
        return Ok(report);
    }

    Ok(match scanned_platforms(call, run).await {
        Ok(platforms) => checks::CheckReport { platforms, ..report },
        Err(error) => {
            let output = printable(&format!("cannot read which platforms the image has: {error}"), OUTPUT_MAX);
            checks::CheckReport { has_passed: false, output, findings: None, ..report }
        }
    })
}

fn pull_reference(registry: &RegistryView, run: &CheckRun) -> String {
    let name = written_name(registry, &run.name).unwrap_or_else(|| run.repository.clone());
    format!("{}/{name}@{}", registry.registry.pull_prefix(), run.digest)
}

/// Only a worker for all groups can name a queue. Any other has just that of its token.
fn claim_of(call: &Call, queue: Option<&str>, name: String, digest: String) -> Result<checks::CheckClaim, ApiError> {
    let (check, token) = (check_of_worker(call)?, call.caller.name().name);
    let all_groups = call.caller.is_shared_worker();

    let (group, check, worker) = match queue {
        None if !all_groups => (call.caller.group, check.clone(), token.to_owned()),
        Some(_) if !all_groups => return Err(ApiError::field("queue", "is only for a worker of all groups")),
        None => return Err(ApiError::field("queue", "is required of a worker for all groups; upgrade the worker")),
        Some(queue) => {
            let (group, check) = parse_queue(queue, check).ok_or_else(|| ApiError::invalid("queue"))?;
            (group, check, worker_in(group, token))
        }
    };
    Ok(checks::CheckClaim { group, check, name, digest, worker, all_groups, has_pulled_platform: false })
}

async fn heartbeat(call: Call, CheckHeartbeat { name, digest, queue }: CheckHeartbeat) -> Result<(), ApiError> {
    call.common.meta.propose(Command::ExtendClaim(claim_of(&call, queue.as_deref(), name, digest)?)).await?;
    Ok(())
}

async fn report(call: MaintenanceCall, report: CheckReport) -> Result<(), ApiError> {
    let CheckReport { name, digest, queue, has_passed, output, findings, again_in_seconds } = report;
    let findings = findings.map(|reported| {
        let findings = reported.into_iter().map(Finding::from);
        let cleaned =
            findings.map(|finding| Finding { id: printable(&finding.id, FINDING_MAX).replace('\n', " "), ..finding });
        Findings::new(cleaned.map(Into::into).collect())
    });
    let interval = again_in_seconds.map_or(DAY, |seconds| Duration::from_secs(seconds.max(1).into()));

    let report = checks::CheckReport {
        claim: claim_of(&call, queue.as_deref(), name, digest)?,
        has_passed,
        output: printable(&output, OUTPUT_MAX),
        findings,
        interval: interval.min(INTERVAL_MAX),
        platforms: Vec::new(),
    };
    let report = of_scan(&call, report).await?;
    call.common.meta.propose(Command::ReportCheck(report)).await?;
    Ok(())
}

/// The first `length` characters of a worker's text, without those that could disguise it in a terminal.
fn printable(text: &str, length: usize) -> String {
    text.chars().take(length).map(|char| if char != '\n' && is_deceptive(char) { ' ' } else { char }).collect()
}
