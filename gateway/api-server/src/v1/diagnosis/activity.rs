//! What this gateway does now (AC1). It is answered from memory, so that a client can ask every second.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use roadstead_api::{
    ACTIVITY_ROWS_MAX, Activity, LatestPull, PullCounts, PullsUntil, UpstreamActivity, UpstreamFailure, v1,
};
use roadstead_base::metadata::snapshot::{Snapshot, UpstreamView};
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::configuration::token::Role;
use roadstead_proto::image::name::Reference;
use roadstead_proto::records::statistics::Counts;
use roadstead_proto::time::Timestamp;
use roadstead_records::audit::record::PullRecord;
use roadstead_records::statistics::{GroupPulls, RECENT_SPAN};

use crate::call::DiagnosisCall;
use crate::error::ApiError;
use crate::reply::Reply;
use crate::router::Route;

const HISTORY_STEP_MS: u64 = 15_000;

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(v1::SHOW_ACTIVITY, show)]
}

async fn show(call: DiagnosisCall) -> Result<Reply, ApiError> {
    let caller = &call.caller;
    let snapshot = call.common.snapshots.current();
    let now = call.common.clock.now();
    let group = (caller.role != Role::Admin).then_some(caller.group);
    let recent = call.services.recent_pulls.of(group);
    let mut downloads = call.services.blobs.downloads.list(|group| caller.can_see(group));
    let download_count = downloads.len() as u64;
    downloads.truncate(ACTIVITY_ROWS_MAX);
    // Single pulls take the same role as the audit log.
    let may_read_pulls = caller.role >= Role::Maintainer;
    Reply::json(&Activity {
        gateway: call.services.session.gateway().0.clone(),
        gateway_count: call.services.session.fleet().gateways.len().max(1) as u64,
        last_minute: minute_until(&recent, now),
        history: history(&recent, now),
        download_count,
        downloads,
        upstreams: upstreams(&call, &snapshot, &recent, now),
        latest_pulls: may_read_pulls
            .then(|| recent.latest.iter().rev().map(|record| latest_pull(record, &snapshot)).collect()),
    })
}

fn minute_until(recent: &GroupPulls, end: Timestamp) -> PullCounts {
    let Counts { pulls, hits, failed_pulls, refused_pulls, .. } = recent.minute_until(end);
    PullCounts { pulls, hits, failed_pulls, refused_pulls }
}

/// The times are multiples of the step, so that earlier values stay the same from one answer to the next.
fn history(recent: &GroupPulls, now: Timestamp) -> Vec<PullsUntil> {
    let steps = now.before(RECENT_SPAN).0 / HISTORY_STEP_MS + 1..=now.0 / HISTORY_STEP_MS;
    let times = steps.map(|step| Timestamp(step * HISTORY_STEP_MS));
    times.map(|until| PullsUntil { until: until.into(), counts: minute_until(recent, until) }).collect()
}

fn upstreams(call: &DiagnosisCall, snapshot: &Snapshot, recent: &GroupPulls, now: Timestamp) -> Vec<UpstreamActivity> {
    let is_visible = |group: GroupId| call.caller.can_see(group);
    let mut waits: HashMap<UpstreamId, Vec<u64>> = HashMap::new();
    for (_, upstream, wait) in recent.waits.iter().filter(|(at, ..)| now.since(*at) < RECENT_SPAN) {
        waits.entry(*upstream).or_default().push(milliseconds(*wait));
    }
    // A shared upstream has a view for each group that uses it.
    let mut views: BTreeMap<u64, Vec<&UpstreamView>> = BTreeMap::new();
    for view in snapshot.upstreams().filter(|view| is_visible(view.pulling_group())) {
        views.entry(view.upstream.id.0).or_default().push(view);
    }
    let failing = call.services.failures.sources();
    let activity = |views: Vec<&UpstreamView>| {
        let upstream = &views.first()?.upstream;
        let mut waits = waits.remove(&upstream.id).unwrap_or_default();
        waits.sort_unstable();
        Some(UpstreamActivity {
            id: upstream.id.0,
            name: upstream.settings.name.clone(),
            pulls: waits.len() as u64,
            median_ms: waits.get(waits.len() / 2).copied(),
            longest_ms: waits.last().copied(),
            is_near_pull_limit: views.iter().any(|view| call.services.client.is_rate_budget_low(view)),
            failure: failing.of(upstream, is_visible).map(|failure| UpstreamFailure {
                at: now.before(failure.age).into(),
                gateway: failure.gateway,
                cause: failure.cause,
                refuses_credentials: failure.refuses_credentials,
            }),
        })
    };
    let mut upstreams: Vec<UpstreamActivity> = views.into_values().filter_map(activity).collect();
    upstreams.sort_by_key(|one| (one.failure.is_none(), !one.is_near_pull_limit, Reverse(one.pulls)));
    upstreams.truncate(ACTIVITY_ROWS_MAX);
    upstreams
}

fn latest_pull(record: &PullRecord, snapshot: &Snapshot) -> LatestPull {
    let PullRecord { pull, outcome, .. } = record;
    let principal = pull.principal.name();
    let registry = snapshot.registries.get(&pull.registry);
    let upstream = registry.zip(outcome.upstream).and_then(|(registry, id)| registry.upstream(id));
    LatestPull {
        at: record.at.into(),
        request_id: pull.request.to_str().unwrap_or_default().to_owned(),
        principal: principal.with_kind(principal.account),
        registry_id: pull.registry.0,
        image: match &pull.reference {
            Reference::Tag(tag) => format!("{}:{}", pull.repository, tag.as_str()),
            Reference::Digest(digest) => format!("{}@{digest}", pull.repository),
        },
        upstream: upstream.map(|view| view.upstream.settings.name.clone()),
        cache: outcome.cache.to_owned(),
        status: outcome.status,
        error: outcome.error.clone(),
        is_refused: outcome.refusal.is_some(),
        duration_ms: milliseconds(record.duration),
    }
}

fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
