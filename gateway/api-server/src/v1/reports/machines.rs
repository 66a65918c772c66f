//! Finds the machines behind a token that several runners share.
//!
//! The metadata counts pulls by token. Only the audit log has addresses, so an answer covers as much of the log as one
//! query may read, and says where it stopped so that the client can continue.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::Range;
use std::time::Duration;

use roadstead_api::{
    AUDIT_EVENTS_MAX, Coverage, EventKind, Machine, Machines, Puller, Record, RecordBody, RecordKind, Time, v1,
};
use roadstead_proto::configuration::registry::TokenId;
use roadstead_proto::configuration::token::Token;
use roadstead_proto::limits;
use roadstead_proto::records::story::Cause;
use roadstead_proto::records::story::search::{STORIES_FOUND_MAX, StoryQuery};
use roadstead_proto::time::Timestamp;
use roadstead_records::audit::events::EventSearch;
use roadstead_records::audit::read::AuditFilter;
use tokio::time::Instant;
use tracing::warn;

use super::audit::read_visible;
use crate::call::ReportCall;
use crate::error::ApiError;
use crate::router::Route;

/// Widens the searched period, because the statistics and the audit log do not take the time at the same moment.
const MARGIN: Duration = Duration::from_mins(2);
/// The number of machines after which a search stops.
const MACHINES_MAX: usize = 10_000;

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(v1::SHOW_OUTDATED_MACHINES, outdated)]
}

/// The machines from which the tokens among `pullers` got `digest`, or a digest that `pullers` lists in its place.
pub(super) async fn behind(
    call: &ReportCall,
    group: Option<u64>,
    digest: &str,
    pullers: &[Puller],
    period: Range<Timestamp>,
) -> Machines {
    let tokens: Vec<_> = pullers.iter().filter(|puller| puller.who.starts_with("token:")).collect();
    let times = tokens.iter().flat_map(|puller| [&puller.first_at, &puller.last_at]);
    let times: BTreeSet<Timestamp> = times.filter_map(|time| Time::parse(time.as_str())).collect();
    let (Some(first), Some(last)) = (times.first(), times.last()) else { return Machines::default() };

    let digests = tokens.iter().map(|puller| puller.digest.clone()).chain([digest.to_owned()]);
    let filter = AuditFilter { group, served: Some(digests.collect()), ..AuditFilter::default() };
    let from = first.before(MARGIN).max(period.start);
    let to = last.after(MARGIN).min(period.end);
    let LastPulls { records, looked_back_to, missing } = last_pulls(call, filter, from, to).await;

    let listed: HashSet<_> = tokens.iter().map(|puller| (puller.group_id, &puller.who)).collect();
    let mut found: Vec<Machine> = records.iter().filter_map(machine_of).collect();
    found.retain(|machine| listed.contains(&(machine.group_id, &machine.who)));
    Machines { found, looked_back_to, missing }
}

/// Lists the machines that have sent a secret after it was replaced, and not the current one after that.
async fn outdated(call: ReportCall, id: u64) -> Result<Machines, ApiError> {
    let configuration = call.configuration().await?;
    let token = configuration.tokens.iter().find(|token| token.id == TokenId(id)).ok_or(ApiError::NotFound)?;
    if token.rotation.is_none() {
        return Ok(Machines::default());
    }

    let filter = AuditFilter { token: Some(token.id.0), ..AuditFilter::default() };
    let is_first_rotation = token.generation() == 1;
    let from =
        if is_first_rotation { token.issued_at() } else { token.issued_at().before(limits::TOKEN_OVERLAP_DEFAULT) };
    let LastPulls { mut records, looked_back_to, missing } =
        last_pulls(&call, filter, from, call.now().after(MARGIN)).await;

    // A machine that was up to date until the last rotation may be gone. One that was already behind is still listed.
    records.retain(|record| record.time() >= Some(token.issued_at()) || generation(record) + 1 < token.generation());
    let (current, previous): (Vec<_>, Vec<_>) =
        records.iter().partition(|record| generation(record) == token.generation());

    let mut seen: Vec<(Machine, bool)> = Vec::new();
    seen.extend(current.into_iter().filter_map(machine_of).map(|machine| (machine, false)));
    seen.extend(previous.into_iter().filter_map(machine_of).map(|machine| (machine, true)));
    seen.extend(refused(&call, token).await.into_iter().map(|machine| (machine, true)));
    seen.sort_by(|(left, _), (right, _)| right.last_at.as_str().cmp(left.last_at.as_str()));

    // A machine's latest request decides.
    let mut addresses = HashSet::new();
    seen.retain(|(machine, is_outdated)| addresses.insert(machine.address.clone()) && *is_outdated);
    Ok(Machines { found: seen.into_iter().map(|(machine, _)| machine).collect(), looked_back_to, missing })
}

/// The number of the secret with which a pull was made.
fn generation(record: &Record) -> u64 {
    match &record.body {
        RecordBody::Pull(pull) => pull.secret_generation.unwrap_or_default(),
        RecordBody::Change(_) => 0,
    }
}

/// The machines whose secret has been rejected since the last rotation. A 401 is no pull, so it is not in the audit log.
async fn refused(call: &ReportCall, token: &Token) -> Vec<Machine> {
    let query = StoryQuery {
        account: Some(format!("token:{}", token.name)),
        group: Some(token.group),
        cause: Some(Cause::SignIn),
        now: call.now(),
        limit: STORIES_FOUND_MAX,
        ..StoryQuery::default()
    };
    let (found, _) = call.services.stories.search(&query).await;

    let recent = found.stories.into_iter().filter(|story| story.at >= token.issued_at());
    recent
        .map(|story| Machine {
            group_id: token.group.0,
            who: story.account,
            address: story.client.to_string(),
            last_at: story.at.into(),
        })
        .collect()
}

/// The result of one search of the audit log. See [`Machines`] for the last two fields.
struct LastPulls {
    records: Vec<Record>,
    looked_back_to: Option<Time>,
    missing: Vec<String>,
}

/// The newest matching pull of each token at each address.
async fn last_pulls(call: &ReportCall, filter: AuditFilter, from: Timestamp, to: Timestamp) -> LastPulls {
    let filter = AuditFilter { kind: Some(RecordKind::Pull), ..filter };
    // A pull that began earlier may have requests in the period.
    let mut search = EventSearch { period: from.before(MARGIN)..to, filter, ..EventSearch::default() };
    let coverage = call.common.completeness.of_log(from..to).await;
    let is_in_coverage = |gap_record: &Record| {
        let start = gap_record.first_at.as_deref().and_then(Time::parse).or(gap_record.time());
        coverage.gaps.iter().any(|gap| Some(gap.from) <= gap_record.time() && start <= Some(gap.to))
    };

    let deadline = Instant::now() + limits::SCAN_TIMEOUT;
    let mut newest: HashMap<_, Record> = HashMap::new();
    let mut gap_at = None;
    loop {
        let page = match read_visible(call, &call.services.audit_reader, search.clone(), AUDIT_EVENTS_MAX).await {
            Ok(page) => page,
            // What has been found is returned, with the place at which the client can continue.
            Err(_) if search.cursor.is_some() => break,
            Err(error) => {
                warn!(error = &error as &dyn std::error::Error, "the audit log cannot be read");
                let missing = vec!["The audit log, which has the addresses, cannot be read right now.".to_owned()];
                return LastPulls { records: Vec::new(), looked_back_to: None, missing };
            }
        };

        for event in page.events {
            let is_gap = event.kind == EventKind::Gap;
            for record in event.records.into_iter().filter(|record| record.time() >= Some(from)) {
                let machine = (record.principal.id, record.client().map(str::to_owned));
                if is_gap {
                    gap_at = gap_at.max(record.time().filter(|_| !is_in_coverage(&record)));
                } else if search.filter.matches(&record)
                    && newest.get(&machine).is_none_or(|known| known.at < record.at)
                {
                    newest.insert(machine, record);
                }
            }
        }

        search.cursor = page.next;
        if search.cursor.is_none() || newest.len() >= MACHINES_MAX || Instant::now() >= deadline {
            break;
        }
    }

    let mut records = Vec::from_iter(newest.into_values());
    records.sort_by_cached_key(|record| (Reverse(record.time()), record.client().map(str::to_owned)));
    // Further pulls of the cursor's millisecond may follow.
    let looked_back_to = search.cursor.map(|cursor| cursor.reached().after(Duration::from_millis(1)));

    let mut missing = Vec::from_iter(
        gap_at
            .map(|at| format!("Audit records from around {} were lost. `roadstead audit` shows why.", Time::from(at))),
    );
    let coverage = Coverage::from(&coverage);
    missing.extend(coverage.gap_sentences().into_iter().chain(coverage.reach()));
    LastPulls { records, looked_back_to: looked_back_to.map(Time::from), missing }
}

fn machine_of(record: &Record) -> Option<Machine> {
    let RecordBody::Pull(pull) = &record.body else { return None };
    Some(Machine {
        group_id: record.group_id?,
        who: record.principal.short(),
        address: pull.client.clone()?,
        last_at: record.time()?.into(),
    })
}
