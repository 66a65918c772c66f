//! Turns the request for a check into a new run, or makes the existing run more urgent.

use std::time::Duration;

use roadstead_proto::records::checks::{CheckPriority, CheckRun};
use roadstead_proto::time::Timestamp;

use super::runs;
use crate::Context;
use crate::read::facts::NamedRepository;
use crate::records::facts;
use crate::rows::RowsError;
use crate::table::CHECKS;

/// The longest pause after a failure while pulls are refused for it, so that the repair of a worker soon has an effect.
pub(super) const URGENT_RETRY: Duration = Duration::from_mins(5);
/// The longest such pause after a scan with findings.
const URGENT_RESCAN_MAX: Duration = Duration::from_hours(1);
/// After this many failures, the retries of a digest no longer precede the checks of new images.
pub(super) const PROMPT_RETRIES: u32 = 5;
/// The most clients in whose turns one run waits. With only one, a client could bury another's image in its own queue.
const RUN_CLIENTS_MAX: usize = 4;

/// Stores the new run `wanted`, or makes an existing one as urgent. Returns the stored run, or `None` if the group has no
/// room for the digest's facts.
pub(super) fn request_run(context: &mut Context<'_>, wanted: CheckRun) -> Result<Option<CheckRun>, RowsError> {
    if !reserve_facts(context, &wanted)? {
        return Ok(None);
    }

    let now = context.counters.now;
    let CheckRun { registry, upstream, priority, .. } = wanted;
    let mut clients = wanted.waiting_clients().to_vec();
    let mut run = CHECKS.get(context.rows, wanted.key())?.unwrap_or(wanted);

    runs::change(context, &mut run, |run| {
        run.registry = registry;
        run.upstream = upstream;
        run.wanted_at = now;
        if priority == CheckPriority::Refused {
            run.refused_at = Some(now);
        }
        expedite(run, priority, now);

        if !run.has_passed() {
            run.clients.retain(|earlier| !clients.contains(earlier));
            clients.append(&mut run.clients);
            clients.truncate(RUN_CLIENTS_MAX);
            run.clients = clients;
        }
    })?;
    Ok(Some(run))
}

/// Raises the priority of a run that still lacks a pass, and brings it forward as far as that priority warrants.
fn expedite(run: &mut CheckRun, priority: CheckPriority, now: Timestamp) {
    let is_refused = priority == CheckPriority::Refused;
    // Scanning an image again rarely removes its findings. That is only worth doing while pulls fail.
    if run.has_passed() || (run.blocking.is_some() && !is_refused) {
        return;
    }

    // A pod that keeps retrying a bad image must not take the workers from other images.
    let is_hopeless = run.blocking.is_some() || run.failures > PROMPT_RETRIES;
    let priority = if is_hopeless { priority.max(CheckPriority::Background) } else { priority };
    if priority < run.priority {
        run.priority = priority;
        // The due time also tells how long pulls have been waiting.
        run.due_at = run.due_at.max(now);
    }
    if run.is_claimed() {
        return;
    }

    let Some(checked_at) = run.checked_at else {
        run.due_at = run.due_at.min(now);
        return;
    };
    if is_refused {
        let pause =
            if run.blocking.is_some() { (URGENT_RETRY * run.failures).min(URGENT_RESCAN_MAX) } else { URGENT_RETRY };
        run.due_at = run.due_at.min(checked_at.after(pause).max(now));
    }
}

/// Creates the row in which a pass will be recorded. Returns `false` if the group has no room for it.
fn reserve_facts(context: &mut Context<'_>, run: &CheckRun) -> Result<bool, RowsError> {
    let place = NamedRepository { group: run.group, name: &run.name, repository: &run.repository };
    facts::update(context, &place, None, run.digest, |_| ())
}
