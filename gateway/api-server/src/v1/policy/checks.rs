//! The handlers that give workers their digests, take their results, and list them.

use std::cmp::Reverse;

use roadstead_access::authorization::split_host;
use roadstead_api::{CheckClaim, CheckReport, CheckResult, CheckTask, v1};
use roadstead_metadata::snapshot::RegistryView;
use roadstead_proto::configuration::registry::RegistryId;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::records::checks::{self, CheckRun, ChecksQuery, FINDINGS_MAX, Findings};
use roadstead_proto::text::is_deceptive;
use roadstead_proto::time::{DAY, millis};

use crate::call::{Call, ReportCall};
use crate::error::ApiError;
use crate::reply::Reply;
use crate::router::Route;
use crate::services::newest_available;
use crate::v1::access::tokens::login_token;

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(v1::LIST_CHECKS, list), Route::with(v1::CLAIM_CHECK, claim), Route::with(v1::REPORT_CHECK, report)]
}

async fn list(call: ReportCall) -> Result<Reply, ApiError> {
    let group = call.group(&call.configuration().await?)?.id;
    let mut query = ChecksQuery { group: Some(group.0), ..ChecksQuery::default() };
    let _slot = call.services.usage_reports.take(&call.caller.group).await;

    let mut runs = Vec::new();
    loop {
        let page = newest_available(|consistency| call.common.meta.checks(&query, consistency)).await?;
        runs.extend(page.runs);
        query.after = page.next;
        if query.after.is_none() {
            break;
        }
    }

    runs.sort_by_key(|run| (run.failures == 0, run.has_passed, Reverse(run.queued_at)));
    call.page_of(runs, |run| CheckResult::new(run, call.now()))
}

async fn claim(call: Call, CheckClaim { check: name }: CheckClaim) -> Result<Reply, ApiError> {
    let group = call.caller.group;
    let check = call.caller.check().ok_or(ApiError::Forbidden)?.clone();
    if name != check.as_str() {
        return Err(ApiError::field("check", format_args!("must be `{check}`, for which the token was created")));
    }

    // An idle worker causes no writes.
    let query = ChecksQuery { group: Some(group.0), next_of: name, now: call.now().0, ..ChecksQuery::default() };
    let mut runs = call.common.meta.checks(&query, Consistency::Local).await?.runs;
    if !runs.is_empty() {
        runs = match call.common.meta.propose(Command::ClaimCheck { group, check }).await? {
            Outcome::CheckClaimed(page) => page.runs,
            other => return Err(ApiError::unexpected(&other)),
        };
    }

    let snapshot = call.snapshot();
    let claimed = runs.pop().and_then(|run| Some((snapshot.registries.get(&RegistryId(run.registry))?, run)));
    let Some((registry, run)) = claimed else { return Reply::json(&None::<CheckTask>) };

    let reference = pull_reference(registry, &run);
    let password = login_token(&call).await?.token;
    Reply::json(&CheckTask { name: run.name, digest: run.digest, reference, password })
}

/// A name cannot contain a port. The host is left out if it would mean another one without its port.
fn pull_reference(registry: &RegistryView, run: &CheckRun) -> String {
    let (host, path) = run.name.split_once('/').unwrap_or_default();
    let name = format!("{}/{path}", host.split(':').next().unwrap_or(host));
    let meant = name.parse().ok().and_then(|name| split_host(registry, &name, None));
    let name = if meant.is_some_and(|(meant, _)| meant.as_str() == host) { &name } else { &run.repository };
    format!("{}/{name}@{}", registry.registry.pull_prefix(), run.digest)
}

async fn report(call: Call, report: CheckReport) -> Result<Reply, ApiError> {
    let CheckReport { name, digest, has_passed, output, findings, again_in_seconds } = report;
    let shown = |text: &str| text.replace(|char| char != '\n' && is_deceptive(char), " ");
    let findings = findings.map(|ids| Findings {
        is_cut: ids.len() > FINDINGS_MAX,
        ids: ids.iter().take(FINDINGS_MAX).map(|id| shown(id).replace('\n', " ")).collect(),
    });

    let report = checks::CheckReport {
        group: call.caller.group.0,
        check: call.caller.check().ok_or(ApiError::Forbidden)?.to_string(),
        name,
        digest,
        has_passed,
        output: shown(&output),
        findings,
        again_ms: again_in_seconds.map_or(millis(DAY), |seconds| u64::from(seconds.max(1)) * 1000),
    };

    call.common.meta.propose(Command::ReportCheck(report)).await?;
    Ok(Reply::empty())
}
