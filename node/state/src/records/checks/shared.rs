//! Gives runs to the workers that run one of the company's checks for all groups.
//!
//! Groups take turns, and each keeps the order of its own [`queue`]. Groups with waiting pulls come first, so that a pull
//! does not wait for a rescan of every other group. One of the others gets a run after every [`STREAK_MAX`] of theirs.

use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::rule::CheckName;
use roadstead_proto::configuration::token::Token;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::records::checks::{CheckState, SharedWorkers, worker_in};

use super::queue::{self, STREAK_MAX};
use crate::read::checks::{SharedQueue, shared_queues, state};
use crate::rows::RowsError;
use crate::table::CHECK_STATES;
use crate::{ApplyError, Context};

/// The most queues that one claim tries. A queue yields nothing if none of its due runs needs a worker any more.
const TRIED_QUEUES_MAX: usize = 8;

/// Gives the next run of any group to the worker whose token has the name `worker`.
pub(crate) fn claim(context: &mut Context<'_>, check: &CheckName, worker: &str) -> Result<Outcome, ApplyError> {
    let now = context.counters.now;
    let mut shared = SharedWorkers::seen(state(context.rows, GroupId::COMPANY, check)?.shared, now);
    let mut queues = shared_queues(context.rows, check, now, 1)?;
    queues.sort_by_key(|queue| place_in_line(queue, &shared));

    let mut claimed = None;
    for queue in queues.iter().take(TRIED_QUEUES_MAX) {
        if queue.has_waiting_pulls() {
            shared.awaited_turn = queue.group;
            shared.streak = shared.streak.saturating_add(1);
        } else {
            shared.other_turn = queue.group;
            shared.streak = 0;
        }

        let mut turns = state(context.rows, queue.group, &queue.check)?;
        claimed = queue::claim_next(context, queue.group, &queue.check, &worker_in(queue.group, worker), &mut turns)?;
        if claimed.is_some() {
            CHECK_STATES.put(context.rows, (queue.group, &queue.check), &turns)?;
            break;
        }
    }

    let state = CheckState { shared: Some(shared), ..state(context.rows, GroupId::COMPANY, check)? };
    CHECK_STATES.put(context.rows, (GroupId::COMPANY, check), &state)?;
    Ok(Outcome::CheckClaimed(claimed))
}

/// The lowest place is next. Of a group's two queues, the one that has waited longer comes first.
fn place_in_line(queue: &SharedQueue, shared: &SharedWorkers) -> impl Ord + use<> {
    let has_waiting_pulls = queue.has_waiting_pulls();
    let must_yield = has_waiting_pulls == (shared.streak >= STREAK_MAX);
    let last_turn = if has_waiting_pulls { shared.awaited_turn } else { shared.other_turn };
    let due_since = queue.runs.due.iter().filter_map(|due| due.since).min();
    (must_yield, queue.group <= last_turn, queue.group, due_since)
}

/// Remembers that a group has had a worker of its own, so that the company's program does not silently take its place.
pub(crate) fn token_revoked(context: &mut Context<'_>, token: &Token) -> Result<(), RowsError> {
    let is_bound = context.counters.company_binds_groups && token.group != GroupId::COMPANY;
    let Some(check) = token.check.as_ref().filter(|_| is_bound) else { return Ok(()) };

    let state = CheckState { has_revoked_worker: true, ..state(context.rows, token.group, check)? };
    CHECK_STATES.put(context.rows, (token.group, check), &state)
}
