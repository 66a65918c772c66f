//! Items about required checks that have no worker, or whose workers cannot keep up.

use std::time::Duration;

use futures::future::try_join_all;
use roadstead_api::{AttentionItem, AttentionKind, AttentionSeverity};
use roadstead_proto::metadata::MetaStoreExt as _;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::records::checks::{CheckQueue, CheckQueueQuery, WORKER_SILENT_AFTER};

use super::item::{Scope, item, subject};
use super::{Findings, QUERIES_AT_ONCE};
use crate::call::Call;
use crate::error::ApiError;

/// How long pulls may wait for a check. The alert `RoadsteadChecksDelayed` has the same threshold.
const DELAY_MAX: Duration = Duration::from_mins(5);
/// The most runs that are read from each lane of a queue, so that a long queue does not slow down the request.
const RUNS_READ_MAX: u64 = 200;

pub(super) async fn read(call: &Call, scope: &Scope<'_>) -> Result<Findings, ApiError> {
    let mut queries = Vec::new();
    for group in &scope.groups {
        for check in group.rules.required_checks(scope.now) {
            let check = check.clone();
            queries.push(CheckQueueQuery { group: group.id, check, now: scope.now, limit: RUNS_READ_MAX });
        }
    }

    let mut items = Vec::new();
    for batch in queries.chunks(QUERIES_AT_ONCE) {
        let reads: Vec<_> = batch.iter().map(|query| call.common.meta.query(query, Consistency::Local)).collect();
        let queues = try_join_all(reads).await?;
        items.extend(batch.iter().zip(&queues).filter_map(|(query, queue)| describe(scope, query, queue)));
    }
    Ok(items.into())
}

fn describe(scope: &Scope<'_>, query: &CheckQueueQuery, queue: &CheckQueue) -> Option<AttentionItem> {
    let group = query.group;
    let check = format!("check `{}`{}", query.check, scope.in_group(group));
    let awaited = queue.awaited();
    let start_one = "New images are held until they pass this check. Start a worker with `roadstead check run`, and \
                     make sure that its token is valid.";

    let (kind, summary, advice) = if queue.worker_seen_at.is_none() {
        (AttentionKind::WorkerSilent, format!("No worker has connected for {check} yet."), start_one)
    } else if !queue.has_seen_worker_within(WORKER_SILENT_AFTER, scope.now) {
        (AttentionKind::WorkerSilent, format!("The workers for {check} have stopped responding."), start_one)
    } else if awaited.since.is_some_and(|since| scope.now.since(since) >= DELAY_MAX) {
        let summary = format!("Pulls have been waiting for {check} for more than 5 minutes.");
        (AttentionKind::ChecksDelayed, summary, "The workers are not keeping up. Start more of them.")
    } else {
        return None;
    };

    Some(AttentionItem {
        subject: subject(Some(group), None, query.check.as_str()),
        command: Some(format!("roadstead check status{}", scope.group_flag(group))),
        ..item(kind, AttentionSeverity::Warning, summary, advice)
    })
}
