//! Turns the request for a check into a new run, or makes the existing run more urgent.

use std::time::Duration;

use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::records::checks::{CheckPriority, CheckRun};
use roadstead_proto::time::Timestamp;

use super::runs::Entry;
use crate::Context;
use crate::read::facts::NamedRepository;
use crate::records::facts;
use crate::rows::RowsError;

/// The longest pause after a failure while pulls are refused for it, so that the repair of a worker soon has an effect.
pub(super) const URGENT_RETRY: Duration = Duration::from_mins(5);
/// The longest such pause after a scan with findings.
const URGENT_RESCAN_MAX: Duration = Duration::from_hours(1);
/// After this many failures, the retries of a digest no longer precede the checks of new images.
pub(super) const PROMPT_RETRIES: u32 = 5;
/// The most clients in whose turns one run waits. With only one, a client could bury another's image in its own queue.
const RUN_CLIENTS_MAX: usize = 4;

/// Creates a run, or makes an existing one more urgent. `None` if the group has no room for the digest's facts.
pub(super) fn request_run(context: &mut Context<'_>, request: Entry) -> Result<Option<Entry>, RowsError> {
    if !reserve_facts(context, &request)? {
        return Ok(None);
    }

    let now = context.counters.now.0;
    let CheckRun { registry, upstream, .. } = request.run;
    let priority = request.run.priority();
    let mut clients = request.run.waiting_clients().to_vec();
    let mut entry = match Entry::load(context.rows, &request.key)? {
        Some(stored) => stored,
        None => Entry { run: CheckRun { queued_at: now, due_at: now, ..request.run }, ..request },
    };

    entry.change(context, |run| {
        run.registry = registry;
        run.upstream = upstream;
        run.wanted_at = now;
        if priority == CheckPriority::Refused {
            run.refused_at = now;
        }
        expedite(run, priority, now);

        if !run.has_passed() {
            run.clients.retain(|earlier| !clients.contains(earlier));
            clients.append(&mut run.clients);
            clients.truncate(RUN_CLIENTS_MAX);
            run.clients = clients;
        }
    })?;
    Ok(Some(entry))
}

/// Raises the priority of a run that still lacks a pass, and brings it forward as far as that priority warrants.
fn expedite(run: &mut CheckRun, priority: CheckPriority, now: u64) {
    let is_refused = priority == CheckPriority::Refused;
    // Scanning an image again rarely removes its findings. That is only worth doing while pulls fail.
    if run.has_passed() || (run.blocking.is_some() && !is_refused) {
        return;
    }

    // A pod that keeps retrying a bad image must not take the workers from other images.
    let is_hopeless = run.blocking.is_some() || run.failures > PROMPT_RETRIES;
    let priority = if is_hopeless { priority.max(CheckPriority::Background) } else { priority };
    if priority < run.priority() {
        run.set_priority(priority);
        // The due time also tells how long pulls have been waiting.
        run.due_at = run.due_at.max(now);
    }
    if run.is_claimed() {
        return;
    }

    if run.checked_at == 0 {
        run.due_at = run.due_at.min(now);
    } else if is_refused {
        let pause =
            if run.blocking.is_some() { (URGENT_RETRY * run.failures).min(URGENT_RESCAN_MAX) } else { URGENT_RETRY };
        run.due_at = run.due_at.min(Timestamp(run.checked_at).after(pause).0.max(now));
    }
}

/// Creates the row in which a pass will be recorded. Returns `false` if the group has no room for it.
fn reserve_facts(context: &mut Context<'_>, entry: &Entry) -> Result<bool, RowsError> {
    let Ok(repository) = entry.run.repository.parse() else { return Ok(false) };
    let group = GroupId(entry.run.group);
    let name = FullName::from_stored(entry.run.name.as_str());
    let place = NamedRepository { group, name: &name, upstream: UpstreamId(0), repository: &repository };
    facts::update(context, &place, entry.digest, |_| ())
}
