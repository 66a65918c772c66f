//! Cleanup policies and their runs.
//!
//! A run consists of steps, each a command that examines a thousand entries, so that other commands are applied in between. The
//! progress is stored, so that another gateway can continue the run under its own fencing token.

use std::time::Duration;

use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::configuration::cleanup_policy::{CleanupPolicy, CleanupRun, CleanupSettings};
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::epoch::FencingToken;
use roadstead_proto::limits;
use roadstead_proto::metadata::command::{EndCleanup, UpdateCleanupPolicy};
use roadstead_proto::metadata::outcome::{Changed, CleanupProgress, Outcome};
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::metadata::row::{Cleanup, Indexed};
use roadstead_proto::time::Timestamp;
use roadstead_proto::wire::Record;

use super::{entries, entry_index, last_used};
use crate::configuration::{links, size_limit};
use crate::rows::{RowsError, load, store};
use crate::table::{self, Table, id_key};
use crate::{ApplyError, Context};

fn policy(context: &Context<'_>, group: GroupId) -> Result<CleanupPolicy, ApplyError> {
    let policy: Option<CleanupPolicy> = load(context.rows, Table::CleanupPolicies, &id_key(group.0))?;
    Ok(policy.ok_or(Refusal::NoCleanupPolicy(group))?)
}

fn store_policy(context: &mut Context<'_>, policy: &CleanupPolicy) -> Result<Outcome, ApplyError> {
    store(context.rows, Table::CleanupPolicies, &id_key(policy.group.0), policy)?;
    context.configuration_changed();
    Ok(Outcome::Done)
}

/// One cadence from now; `None` if the policy is disabled.
fn next_run(settings: &CleanupSettings, now: Timestamp) -> Option<Timestamp> {
    settings.enabled.then(|| now.after(settings.cadence.duration()))
}

pub(crate) fn create(
    context: &mut Context<'_>,
    group: GroupId,
    settings: CleanupSettings,
) -> Result<Outcome, ApplyError> {
    context.check_group(group)?;
    if context.rows.get(Table::CleanupPolicies, &id_key(group.0))?.is_some() {
        return Err(Refusal::HasCleanupPolicy(group).into());
    }
    let now = context.counters.now;
    let policy = CleanupPolicy {
        group,
        settings,
        next_run_at: next_run(&settings, now),
        running_since: None,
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
    if !settings.enabled {
        policy.running_since = None;
        context.rows.delete(Table::Cleanups, &id_key(update.group.0))?;
    }
    policy.settings = settings;
    policy.updated_at = now;
    store_policy(context, &policy)
}

pub(crate) fn delete(context: &mut Context<'_>, group: GroupId) -> Result<Outcome, ApplyError> {
    policy(context, group)?;
    context.rows.delete(Table::CleanupPolicies, &id_key(group.0))?;
    context.rows.delete(Table::Cleanups, &id_key(group.0))?;
    context.configuration_changed();
    Ok(Outcome::Done)
}

/// Grants the cleanup of a group to the first gateway that requests it. If the previous gateway stopped reporting, the run
/// continues where it stopped.
pub(crate) fn begin(context: &mut Context<'_>, group: GroupId, keep: Option<Duration>) -> Result<Outcome, ApplyError> {
    let now = context.counters.now;
    let policy = if keep.is_none() { Some(policy(context, group)?) } else { None };
    let before: Option<Cleanup> = load(context.rows, Table::Cleanups, &id_key(group.0))?;
    if before
        .as_ref()
        .is_some_and(|run| now.age_of(run.progress_at).is_some_and(|age| age < limits::CLEANUP_SILENCE_MAX))
    {
        return Err(Refusal::Changed.into());
    }
    let before = before.filter(|before| before.keep == keep);
    if before.is_none() && policy.as_ref().is_some_and(|policy| !policy.is_due(now)) {
        return Err(Refusal::Changed.into());
    }
    let run = FencingToken(context.revision.0);
    let cleanup = match before {
        Some(before) => Cleanup { run, progress_at: now, ..before },
        None => Cleanup {
            run,
            progress_at: now,
            upstream: UpstreamId(0),
            after: None,
            deleted_entries: 0,
            deleted_bytes: 0,
            keep,
        },
    };
    store(context.rows, Table::Cleanups, &id_key(group.0), &cleanup)?;
    if let Some(policy) = policy {
        store_policy(context, &CleanupPolicy { running_since: Some(now), ..policy })?;
    }
    Ok(progress(&cleanup, false))
}

fn progress(cleanup: &Cleanup, is_complete: bool) -> Outcome {
    let Cleanup { run, deleted_entries, deleted_bytes, .. } = *cleanup;
    Outcome::Cleaned(CleanupProgress { run, deleted_entries, deleted_bytes, is_complete })
}

/// The running cleanup of a group. Refused if `run` is not its fencing token.
fn running(context: &Context<'_>, group: GroupId, run: FencingToken) -> Result<Cleanup, ApplyError> {
    let cleanup: Option<Cleanup> = load(context.rows, Table::Cleanups, &id_key(group.0))?;
    Ok(cleanup.filter(|cleanup| cleanup.run == run).ok_or(Refusal::LeaseLost)?)
}

/// The entries that a run examines.
#[derive(Clone, Copy)]
enum CleanupScope {
    /// All entries of the group's upstreams.
    Policy(GroupId),
    /// Those that count in the group's quota, also at upstreams that are or were shared with it.
    Quota(GroupId),
}

impl CleanupScope {
    fn includes(self, context: &Context<'_>, upstream: &Upstream) -> Result<bool, ApplyError> {
        let (Self::Policy(group) | Self::Quota(group)) = self;
        if upstream.group == group || matches!(self, Self::Policy(_)) {
            return Ok(upstream.group == group);
        }
        Ok(entry_index::count(context, upstream.id, upstream.epoch)?
            .is_some_and(|count| count.other_groups.contains_key(&group)))
    }

    /// Gives up an unused entry, and returns whether to remove it. The quota of one group removes nothing that another group has used:
    /// the entry counts for that group from now on.
    fn release(
        self,
        context: &mut Context<'_>,
        upstream: &Upstream,
        entry: &EntryRef,
        created_at: Timestamp,
        row: Indexed,
    ) -> Result<bool, ApplyError> {
        let Self::Quota(group) = self else { return Ok(true) };
        if row.other_group.unwrap_or(upstream.group) != group {
            return Ok(false);
        }
        let Some(other) = last_used::remove_group(context, entry, group)? else { return Ok(true) };
        let other_group = entry_index::other_group(upstream, other);
        entry_index::replace(context, entry, Indexed { other_group, ..row }, upstream.epoch, created_at)?;
        Ok(false)
    }
}

/// Examines the next entries of one upstream. The decision depends on the use that is recorded at this point of the log.
pub(crate) fn step(
    context: &mut Context<'_>,
    group: GroupId,
    run: FencingToken,
    confirmed: Timestamp,
    is_preview: bool,
) -> Result<Outcome, ApplyError> {
    let mut cleanup = Cleanup { progress_at: context.counters.now, ..running(context, group, run)? };
    let now = confirmed.min(context.counters.now);
    let (scope, keep) = match cleanup.keep {
        Some(keep) if is_preview => (CleanupScope::Policy(group), keep),
        Some(keep) => (CleanupScope::Quota(group), keep),
        None => (CleanupScope::Policy(group), policy(context, group)?.settings.keep.duration()),
    };
    let current: Option<Upstream> = load(context.rows, Table::Upstreams, &id_key(cleanup.upstream.0))?;
    let current = match current {
        Some(upstream) if scope.includes(context, &upstream)? => Some(upstream),
        _ => next_upstream(context, scope, cleanup.upstream)?,
    };
    let mut is_complete = current.is_none();
    if let Some(upstream) = current {
        if upstream.id != cleanup.upstream {
            cleanup.upstream = upstream.id;
            cleanup.after = None;
        }
        let is_finished = drop_unused(context, scope, &upstream, now.before(keep), &mut cleanup)?;
        if is_finished {
            match next_upstream(context, scope, upstream.id)? {
                Some(next) => {
                    cleanup.upstream = next.id;
                    cleanup.after = None;
                }
                None => is_complete = true,
            }
        }
    }
    store(context.rows, Table::Cleanups, &id_key(group.0), &cleanup)?;
    Ok(progress(&cleanup, is_complete))
}

/// The first upstream in the scope with an id greater than `after`.
fn next_upstream(
    context: &Context<'_>,
    scope: CleanupScope,
    after: UpstreamId,
) -> Result<Option<Upstream>, ApplyError> {
    let rows = context.rows.scan(Table::Upstreams, &[], Some(&id_key(after.0)), usize::MAX)?;
    for (_, value) in rows {
        let upstream = Upstream::decode(&value).map_err(RowsError::new)?;
        if scope.includes(context, &upstream)? {
            return Ok(Some(upstream));
        }
    }
    Ok(None)
}

/// Removes those of the next entries that were last used before `unused_since`. Returns whether the list was finished.
fn drop_unused(
    context: &mut Context<'_>,
    scope: CleanupScope,
    upstream: &Upstream,
    unused_since: Timestamp,
    cleanup: &mut Cleanup,
) -> Result<bool, ApplyError> {
    let prefix = table::indexed_prefix(upstream.id, upstream.epoch);
    // Newer entries cannot have been unused for that long. After a purge since the last step, the index starts again.
    let oldest = table::indexed_since(upstream.id, upstream.epoch, unused_since);
    let after = cleanup.after.take().map_or(oldest.clone(), |after| after.max(oldest));
    let rows = context.rows.scan(Table::Indexed, &prefix, Some(&after), limits::CLEANUP_STEP)?;
    let mut last_removed = None;
    let links = links::all(context)?;
    // Manifests can name thousands of entries, which are examined with them.
    let mut number = 0;
    let mut examined = 0;
    for (key, value) in &rows {
        if examined >= limits::CLEANUP_STEP {
            break;
        }
        number += 1;
        let parsed = table::parse_indexed_key(key);
        let (entry, created_at) = parsed.ok_or_else(|| RowsError::invalid_key(Table::Indexed))?;
        let row = Indexed::decode(value).map_err(RowsError::new)?;
        if last_used::at(context, &entry, created_at)? < unused_since
            && scope.release(context, upstream, &entry, created_at, row)?
        {
            let removed = entries::remove(context, &entry, &links)?;
            cleanup.deleted_bytes = cleanup.deleted_bytes.saturating_add(removed.bytes);
            examined += removed.examined;
            cleanup.deleted_entries += 1;
            last_removed = Some(entry);
        }
    }
    // Gateways clear their whole metadata cache for any purged entry, so one notification is enough.
    if let Some(entry) = last_removed {
        context.changed(Changed::Purged(entry));
    }
    let is_finished = rows.len() < limits::CLEANUP_STEP && number == rows.len();
    cleanup.after = Some(rows.into_iter().take(number).next_back().map_or(after, |(key, _)| key));
    Ok(is_finished)
}

pub(crate) fn end(context: &mut Context<'_>, end: &EndCleanup) -> Result<Outcome, ApplyError> {
    if running(context, end.group, end.run)?.keep.is_some() {
        context.rows.delete(Table::Cleanups, &id_key(end.group.0))?;
        return Ok(Outcome::Done);
    }
    let mut policy = policy(context, end.group)?;
    let now = context.counters.now;
    let truncate = |text: &String| text.chars().take(limits::FAILURE_MESSAGE_MAX).collect();
    policy.last_run = Some(CleanupRun {
        at: now,
        deleted_entries: end.deleted_entries,
        deleted_bytes: end.deleted_bytes,
        failure: end.failure.as_ref().map(truncate),
    });
    policy.running_since = None;
    policy.next_run_at = next_run(&policy.settings, now);
    context.rows.delete(Table::Cleanups, &id_key(end.group.0))?;
    store_policy(context, &policy)
}
