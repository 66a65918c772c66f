//! Items about required checks that have no worker, or whose workers cannot keep up.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::try_join_all;
use roadstead_api::{AttentionItem, AttentionKind, AttentionSeverity};
use roadstead_proto::configuration::registry::GroupId;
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
    let mut inherited = BTreeSet::new();
    for group in &scope.groups {
        for check in scope.snapshot.policies.of(group.id).required_checks(scope.now) {
            // An admin gets one item about the workers that all groups share.
            if check.is_inherited() && scope.is_admin {
                inherited.insert(check.at_origin());
            } else {
                queries.push(CheckQueueQuery::new(group.id, check, scope.now, RUNS_READ_MAX));
            }
        }
    }

    let of_all_groups = |check| CheckQueueQuery::new(GroupId::COMPANY, check, scope.now, RUNS_READ_MAX);
    queries.extend(inherited.iter().map(|check| CheckQueueQuery { all_groups: true, ..of_all_groups(check) }));

    let mut items = Vec::new();
    for batch in queries.chunks(QUERIES_AT_ONCE) {
        let reads: Vec<_> = batch.iter().map(|query| call.common.meta.query(query, Consistency::Local)).collect();
        let queues = try_join_all(reads).await?;
        items.extend(batch.iter().zip(&queues).filter_map(|(query, queue)| describe(scope, query, queue)));
    }
    Ok(items.into())
}

fn describe(scope: &Scope<'_>, query: &CheckQueueQuery, queue: &CheckQueue) -> Option<AttentionItem> {
    let is_shared = query.all_groups || query.check.is_inherited();
    if is_shared && !has_shared_token(scope, query.check.written()) {
        return Some(without_shared_token(scope, query));
    }

    let (place, flag) = if query.all_groups {
        (" in all groups".to_owned(), " --all-groups".to_owned())
    } else {
        (scope.in_group(query.group), scope.group_flag(query.group))
    };
    let check = format!("check `{}`{place}", query.check);
    let (start_one, start_more) = if query.check.is_inherited() {
        (
            "New images are held until they pass this check. Ask an admin to start the worker for all groups.",
            "The workers for all groups are not keeping up. Ask an admin to start more of them.",
        )
    } else {
        (
            "New images are held until they pass this check. Start a worker with `roadstead check run`, and make sure \
             that its token is valid.",
            "The workers are not keeping up. Start more of them.",
        )
    };

    let (kind, summary, advice) = if queue.worker_seen_at.is_none() {
        (AttentionKind::WorkerSilent, format!("No worker has connected for {check} yet."), start_one)
    } else if !queue.has_seen_worker_within(WORKER_SILENT_AFTER, scope.now) {
        (AttentionKind::WorkerSilent, format!("The workers for {check} have stopped responding."), start_one)
    } else if queue.awaited().since.is_some_and(|since| scope.now.since(since) >= DELAY_MAX) {
        let summary = format!("Pulls have been waiting for {check} for more than 5 minutes.");
        (AttentionKind::ChecksDelayed, summary, start_more)
    } else {
        return None;
    };

    Some(AttentionItem {
        subject: subject(Some(query.group), None, query.check.as_str()),
        command: Some(format!("roadstead check status{flag}")),
        ..item(kind, AttentionSeverity::Warning, summary, advice)
    })
}

/// Whether a token that has not expired may run the company's `check` for all groups.
fn has_shared_token(scope: &Scope<'_>, check: &str) -> bool {
    let mut valid = scope.snapshot.tokens.all().filter(|token| token.expires_at.is_none_or(|end| scope.now < end));
    valid.any(|token| token.all_groups && token.check.as_ref().is_some_and(|own| own.as_str() == check))
}

fn without_shared_token(scope: &Scope<'_>, query: &CheckQueueQuery) -> AttentionItem {
    let check = query.check.written();
    let summary =
        format!("The group `default` requires check `{check}` of other groups, but no worker may run it for them.");
    let (advice, command) = if scope.is_admin {
        (
            "Their new images are held until they pass this check. Create a token for all groups, and run a worker \
             with it.",
            Some(format!("roadstead token create {check}-for-all --check {check} --all-groups")),
        )
    } else {
        ("New images are held until they pass this check. Ask an admin to run a worker for all groups.", None)
    };

    AttentionItem {
        subject: subject(Some(query.group), None, query.check.as_str()),
        command,
        ..item(AttentionKind::WorkerSilent, AttentionSeverity::Warning, summary, advice)
    }
}
