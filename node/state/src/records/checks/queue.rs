//! The queue of each check.
//!
//! Workers get the runs that pulls are waiting for first, then other first checks, then repetitions. Three things keep
//! a client that asks for many images from starving the rest:
//!
//! - Clients take turns. In a client's turn, its refused pulls come first, and its repositories take turns.
//! - A less urgent [`Lane`] gets a run after every [`STREAK_MAX`] runs of the lane before it.
//! - If the group has no room for another digest, a client with a short queue displaces a run of one with a long queue.
//!
//! A claim only moves a run a little into the future, so the work of a worker that is killed becomes due again by itself.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use roadstead_proto::configuration::decision::DecisionKind;
use roadstead_proto::configuration::registry::{GroupId, Link, Registry, RegistryId};
use roadstead_proto::configuration::rule::CheckName;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::policy::ClientRules;
use roadstead_proto::records::checks::{
    CLAIM, CheckKey, CheckPriority, CheckRequest, CheckRun, CheckState, RepositoryTurn, Turns,
};
use roadstead_proto::records::facts::FactsKey;
use roadstead_proto::time::{DAY, Timestamp};

use super::requests::request_run;
use super::{baseline, company, runs};
use crate::read::checks::{decision_on, due_by_time, state};
use crate::rows::{InvalidKey, Rows, RowsError};
use crate::table::{CHECK_QUEUE, CHECK_STATES, CHECKS, GROUPS, Lane, LaneKey, TurnKey};
use crate::{ApplyError, Context, read};

/// A digest that is not in use is checked for this long after a gateway last asked for it.
const REQUEST_KEPT: Duration = Duration::from_hours(7 * 24);
/// The most runs that one claim makes ready, and the most that it postpones because they are no longer needed.
const MOVED_MAX: usize = 200;
/// The most runs in a row that a lane gets while a less urgent lane has a due run.
pub(super) const STREAK_MAX: u32 = 9;
/// The most clients for which a lane remembers the last repository, and the most among which room is sought.
const CLIENTS_MAX: usize = 200;
/// In a full group, a client may have this many runs waiting at the expense of the clients that have more.
const ASSURED_RUNS: usize = 10;

/// Queues runs of one group. If the group has reached its limit, only the digests that have facts already or can
/// displace another are queued, and the command is refused if there are none.
pub(crate) fn add(context: &mut Context<'_>, requests: &[CheckRequest]) -> Result<Outcome, ApplyError> {
    let Some(first) = requests.first() else { return Ok(Outcome::Done) };
    let group = first.group;
    if !GROUPS.contains(context.rows, group)? {
        return Err(Refusal::NoGroup(group).into());
    }

    // If a run is listed twice, only its most urgent request is applied.
    let mut requests = Vec::from_iter(requests);
    requests.sort_by_key(|request| Reverse(request.priority));
    let requests: BTreeMap<_, _> = requests.into_iter().map(|request| (request.key(), request)).collect();

    let mut is_any_queued = false;
    for request in requests.into_values() {
        let wanted = CheckRun::new(request.clone(), context.counters.now);
        make_room(context, &wanted)?;
        let Some(mut run) = request_run(context, wanted)? else { continue };
        is_any_queued = true;

        baseline::begin_inheriting(context, &run.check)?;
        company::adopt_pass(context, &mut run)?;
        // Another tag may have moved to a digest that was scanned before.
        baseline::review(context, &run)?;
    }

    if !is_any_queued {
        return Err(Refusal::TooManyDigests(read::facts::count(context.rows, group)?.limit).into());
    }
    Ok(Outcome::Done)
}

/// If a full group has no facts about the requested digest, and the client has few runs waiting, removes a digest that
/// only a client with many runs is waiting for. That client's next pull of the digest asks for the check again.
fn make_room(context: &mut Context<'_>, wanted: &CheckRun) -> Result<(), RowsError> {
    let key = wanted.facts_key();
    let lane = match wanted.priority {
        CheckPriority::Refused | CheckPriority::Requested => Lane::Awaited,
        CheckPriority::Background | CheckPriority::Repeat => return Ok(()),
    };
    if !read::facts::count(context.rows, key.group)?.is_full() || read::facts::record(context.rows, &key)?.is_some() {
        return Ok(());
    }

    let lane = LaneKey::new(wanted.group, &wanted.check, lane);
    let runs_of = |rows: &dyn Rows, client: u64| CHECK_QUEUE.scan(rows, (&lane, client), None, 10 * ASSURED_RUNS);
    if runs_of(context.rows, wanted.waiting_clients()[0])?.len() >= ASSURED_RUNS {
        return Ok(());
    }

    let mut after = None;
    for _ in 0..CLIENTS_MAX {
        let Some(first) = CHECK_QUEUE.first(context.rows, (&lane,), after.as_deref())? else { break };
        let client = first.key()?.client;
        after = Some(CHECK_QUEUE.end_of((&lane, client)));

        for row in runs_of(context.rows, client)?.iter().skip(ASSURED_RUNS).rev() {
            let run = load_queued(context.rows, &row.key()?.run)?;
            if run.waiting_clients() == [client] && remove_if_unused(context, run.facts_key())? {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Removes a digest that was never served and has passed no check. Returns whether it did.
fn remove_if_unused(context: &mut Context<'_>, key: FactsKey) -> Result<bool, RowsError> {
    let Some(row) = read::facts::record(context.rows, &key)? else { return Ok(false) };
    if row.was_served() || !row.passed.is_empty() {
        return Ok(false);
    }

    runs::remove_with_facts(context, key, &row)?;
    Ok(true)
}

/// Gives the next run to the worker whose token has the name `worker`.
pub(crate) fn claim(
    context: &mut Context<'_>,
    group: GroupId,
    check: &CheckName,
    worker: &str,
) -> Result<Outcome, ApplyError> {
    context.ensure_group(group)?;
    let mut state = CheckState { worker_seen_at: Some(context.counters.now), ..state(context.rows, group, check)? };
    let claimed = claim_next(context, group, check, worker, &mut state)?;

    CHECK_STATES.put(context.rows, (group, check), &state)?;
    Ok(Outcome::CheckClaimed(claimed))
}

/// Claims the next run of one queue, and notes in `state` whose turn it was.
pub(super) fn claim_next(
    context: &mut Context<'_>,
    group: GroupId,
    check: &CheckName,
    worker: &str,
    state: &mut CheckState,
) -> Result<Option<Box<CheckRun>>, RowsError> {
    let now = context.counters.now;
    let rules = context.policy(group)?.for_worker(vec![check.clone()], None, now);
    make_ready(context, group, check)?;

    for _ in 0..MOVED_MAX {
        let Some(mut run) = next_run(context.rows, group, check, state, now)? else { break };
        let registry = if is_needed(context.rows, &run, &rules, now)? { source_registry(context, &run)? } else { None };
        let Some(registry) = registry else {
            runs::change(context, &mut run, |run| {
                run.priority = CheckPriority::Repeat;
                run.due_at = now.after(DAY);
                run.claimed_by = None;
            })?;
            continue;
        };

        if company::adopt_pass(context, &mut run)? {
            baseline::review(context, &run)?;
            continue;
        }

        runs::change(context, &mut run, |run| {
            run.registry = registry;
            run.due_at = now.after(CLAIM);
            run.claimed_by = Some(worker.to_owned());
        })?;
        return Ok(Some(Box::new(run)));
    }
    Ok(None)
}

/// Moves the delayed runs that have become due to the lanes in which they wait for their turn.
fn make_ready(context: &mut Context<'_>, group: GroupId, check: &CheckName) -> Result<(), RowsError> {
    let delayed = LaneKey::new(group, check, Lane::Delayed);
    for due in due_by_time(context.rows, &delayed, context.counters.now, MOVED_MAX)? {
        let mut run = load_queued(context.rows, &due.key)?;
        runs::change(context, &mut run, |_| ())?;
    }
    Ok(())
}

/// Finds the run that is next, and notes in `state` whose turn it was.
fn next_run(
    rows: &dyn Rows,
    group: GroupId,
    check: &CheckName,
    state: &mut CheckState,
    now: Timestamp,
) -> Result<Option<CheckRun>, RowsError> {
    let awaited = state.awaited.get_or_insert_default();
    let background = state.background.get_or_insert_default();

    let mut lanes = [Lane::Awaited, Lane::Background, Lane::Repeat];
    if background.streak >= STREAK_MAX {
        lanes.swap(1, 2);
    }
    if awaited.streak >= STREAK_MAX {
        lanes.rotate_left(1);
    }

    for lane in lanes {
        let key = LaneKey::new(group, check, lane);
        let found = match lane {
            Lane::Awaited => take_turn(rows, &key, awaited)?,
            Lane::Background => take_turn(rows, &key, background)?,
            Lane::Repeat | Lane::Delayed => match due_by_time(rows, &key, now, 1)?.pop() {
                Some(due) => Some(load_queued(rows, &due.key)?),
                None => None,
            },
        };
        if found.is_none() {
            continue;
        }

        if lane != Lane::Awaited {
            awaited.streak = 0;
        }
        if lane == Lane::Repeat {
            background.streak = 0;
        }
        return Ok(found);
    }
    Ok(None)
}

/// Finds the run of the next client in a lane: among its most urgent runs, the oldest of its next repository.
fn take_turn(rows: &dyn Rows, lane: &LaneKey, turns: &mut Turns) -> Result<Option<CheckRun>, RowsError> {
    let Some(most_urgent) = first_of_next_client(rows, lane, turns.client)? else { return Ok(None) };
    let TurnKey { client, priority, .. } = most_urgent;

    // After the last repository, the turn returns to the first one, which is that of `most_urgent`.
    let last_turn = turns.repositories.iter().find(|turn| turn.client == client);
    let after = last_turn.map(|turn| CHECK_QUEUE.end_of((lane, client, priority, &turn.name)));
    let next = match CHECK_QUEUE.first(rows, (lane, client, priority), after.as_deref())? {
        Some(row) => row.key()?,
        None => most_urgent,
    };
    let run = load_queued(rows, &next.run)?;

    turns.client = client;
    turns.streak = turns.streak.saturating_add(1);
    turns.repositories.retain(|turn| turn.client != client);
    if CHECK_QUEUE.scan(rows, (lane, client), None, 2)?.len() > 1 {
        turns.repositories.insert(0, RepositoryTurn { client, name: run.name.clone() });
        turns.repositories.truncate(CLIENTS_MAX);
    }
    Ok(Some(run))
}

/// The first key of the client that follows `last_client` in a lane, or else the lane's very first key.
fn first_of_next_client(rows: &dyn Rows, lane: &LaneKey, last_client: u64) -> Result<Option<TurnKey>, RowsError> {
    let after = CHECK_QUEUE.end_of((lane, last_client));
    let row = match CHECK_QUEUE.first(rows, (lane,), Some(&after))? {
        Some(row) => Some(row),
        None => CHECK_QUEUE.first(rows, (lane,), None)?,
    };
    row.map(|row| row.key()).transpose()
}

fn load_queued(rows: &dyn Rows, key: &CheckKey) -> Result<CheckRun, RowsError> {
    Ok(CHECKS.get(rows, key)?.ok_or(InvalidKey(CHECK_QUEUE.id()))?)
}

/// Whether a rule still covers the digest, and the image is in use or a gateway has recently asked for the check.
fn is_needed(rows: &dyn Rows, run: &CheckRun, rules: &ClientRules, now: Timestamp) -> Result<bool, RowsError> {
    let decision = decision_on(rows, &run.key())?;
    if rules.of_image(&run.name).is_uncovered() || decision == Some(DecisionKind::Recalled) {
        return Ok(false);
    }

    let is_in_use = read::facts::record(rows, &run.facts_key())?.is_some_and(|row| row.is_in_use(now));
    Ok(is_in_use || now.since(run.wanted_at) <= REQUEST_KEPT)
}

/// A registry of the group through which a worker can reach the run's upstream, preferably the one that was used before.
fn source_registry(context: &Context<'_>, run: &CheckRun) -> Result<Option<RegistryId>, RowsError> {
    let mut links = context.all::<Link>()?;
    links.retain(|link| link.upstream == run.upstream);
    links.sort_by_key(|link| link.registry != run.registry);

    for link in links {
        if context.find::<Registry>(link.registry)?.is_some_and(|registry| registry.group == run.group) {
            return Ok(Some(link.registry));
        }
    }
    Ok(None)
}
