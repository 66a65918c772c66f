//! Cleanup policies: their settings, their schedule and the result of the last run. [`crate::eviction`] applies the age limit.

use roadstead_proto::cache::object::Evicted;
use roadstead_proto::configuration::cleanup_policy::{CleanupPolicy, CleanupRun, CleanupSettings};
use roadstead_proto::configuration::registry::{GroupId, RegionId};
use roadstead_proto::metadata::command::UpdateCleanupPolicy;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::time::Timestamp;

use super::size_limit;
use crate::table::CLEANUP_POLICIES;
use crate::{ApplyError, Context};

fn policy(context: &Context<'_>, group: GroupId) -> Result<CleanupPolicy, ApplyError> {
    Ok(context.find(group)?.ok_or(Refusal::NoCleanupPolicy(group))?)
}

fn store_policy(context: &mut Context<'_>, policy: &CleanupPolicy) -> Result<Outcome, ApplyError> {
    context.store_change(policy)?;
    Ok(Outcome::Done)
}

/// When the next cleanup is due: one interval (the policy's cadence) from now. `None` if the policy is disabled.
fn next_run(settings: &CleanupSettings, now: Timestamp) -> Option<Timestamp> {
    settings.enabled.then(|| now.after(settings.cadence.duration()))
}

pub(crate) fn create(
    context: &mut Context<'_>,
    group: GroupId,
    settings: CleanupSettings,
) -> Result<Outcome, ApplyError> {
    context.group(group)?;
    if CLEANUP_POLICIES.contains(context.rows, group)? {
        return Err(Refusal::HasCleanupPolicy(group).into());
    }

    let now = context.counters.now;
    let policy = CleanupPolicy {
        group,
        settings,
        next_run_at: next_run(&settings, now),
        last_run: None,
        created_at: now,
        updated_at: now,
    };
    size_limit::check(context, None, None, &policy)?;
    store_policy(context, &policy)
}

pub(crate) fn update(context: &mut Context<'_>, update: &UpdateCleanupPolicy) -> Result<Outcome, ApplyError> {
    let mut policy = policy(context, update.group)?;
    let before = policy.settings;
    let settings = CleanupSettings {
        enabled: update.enabled.unwrap_or(before.enabled),
        keep: update.keep.unwrap_or(before.keep),
        cadence: update.cadence.unwrap_or(before.cadence),
        notify_on_success: update.notify_on_success.unwrap_or(before.notify_on_success),
        notify_on_failure: update.notify_on_failure.unwrap_or(before.notify_on_failure),
    };
    if settings == before {
        return Ok(Outcome::Done);
    }

    let now = context.counters.now;
    if (settings.enabled, settings.cadence) != (before.enabled, before.cadence) {
        policy.next_run_at = next_run(&settings, now);
    }
    policy.settings = settings;
    policy.updated_at = now;
    store_policy(context, &policy)
}

pub(crate) fn delete(context: &mut Context<'_>, group: GroupId) -> Result<Outcome, ApplyError> {
    policy(context, group)?;
    context.delete::<CleanupPolicy>(group)?;
    context.configuration_changed();
    Ok(Outcome::Done)
}

/// Starts a new run of a group's cleanup policy if one is due. Returns the cut-off time of the latest run: objects that
/// were last used before it are evicted. Returns `None` if nothing is to be evicted.
///
/// A region never repeats a run that it has finished. That would evict images that have lost their protection since
/// then, ahead of the schedule.
pub(crate) fn begin_run_if_due(
    context: &mut Context<'_>,
    region: &RegionId,
    group: GroupId,
    now: Timestamp,
) -> Result<Option<Timestamp>, ApplyError> {
    let mut policy = policy(context, group)?;
    let Some(unused_since) = policy.unused_since(now) else { return Ok(None) };

    if policy.is_due(now) {
        policy.last_run =
            Some(CleanupRun { at: now, unused_since, deleted_objects: 0, deleted_bytes: 0, finished_in: Vec::new() });
        policy.next_run_at = next_run(&policy.settings, now);
        store_policy(context, &policy)?;
    }

    // The cut-off time stored with the last run is compared with the one from the current settings, and the earlier one
    // is used. So a longer retention period applies at once, but a shorter one only from the next run.
    Ok(policy.unfinished_run(region).map(|run| run.unused_since.min(unused_since)))
}

/// Adds a batch of evicted objects to the totals of the group's latest cleanup run. The last batch finishes the run in
/// `region`.
pub(crate) fn record_batch(
    context: &mut Context<'_>,
    region: &RegionId,
    group: GroupId,
    evicted: Evicted,
) -> Result<(), ApplyError> {
    let mut policy = policy(context, group)?;
    if let Some(run) = &mut policy.last_run
        && (evicted.objects > 0 || evicted.is_complete)
    {
        run.deleted_objects += evicted.objects;
        run.deleted_bytes += evicted.bytes;
        if evicted.is_complete {
            run.finished_in.push(region.clone());
        }
        // Gateways are not notified of the new totals, because each of them would reload the whole configuration after
        // every batch of evictions.
        context.store(&policy)?;
    }
    Ok(())
}
