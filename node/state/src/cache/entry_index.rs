//! The index of cache entries: the entries of each upstream, newest first, and their number.
//!
//! Each cached digest and tag has one row in the index, and is counted once. The key of the row contains the upstream's
//! epoch, a generation number that increases whenever the upstream's whole cache is invalidated. The index of the new
//! epoch is empty, and the old count no longer applies. So clearing a cache empties its list without removing rows.
//! Rows of earlier epochs are removed when their entry is recorded again.
//!
//! An entry counts in the quota of the group that pulled it first: the owner of the upstream, or a group that the upstream is shared with.

use std::collections::BTreeMap;

use roadstead_proto::cache::entry::{ContentAccess, EntryRef, TagEntry};
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::epoch::Epoch;
use roadstead_proto::metadata::row::{EntryCount, Indexed};
use roadstead_proto::time::Timestamp;

use crate::rows::{load, store};
use crate::table::{self, Table, id_key};
use crate::{ApplyError, Context};

/// The fields that determine where a cache entry is in the sorted list of its upstream's entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct IndexPosition {
    epoch: Epoch,
    created_at: Timestamp,
}

impl From<&ContentAccess> for IndexPosition {
    fn from(access: &ContentAccess) -> Self {
        Self { epoch: access.upstream_epoch, created_at: access.created_at }
    }
}

impl From<&TagEntry> for IndexPosition {
    fn from(tag: &TagEntry) -> Self {
        Self { epoch: tag.upstream_epoch, created_at: tag.created_at }
    }
}

impl IndexPosition {
    fn key(self, entry: &EntryRef) -> Vec<u8> {
        table::indexed_key(self.epoch, self.created_at, entry)
    }
}

/// Returns `group`, or `None` if it is the group that owns the upstream.
pub(super) fn other_group(upstream: &Upstream, group: GroupId) -> Option<GroupId> {
    (group != upstream.group).then_some(group)
}

/// Updates the index of cache entries after an entry was recorded. `before` is the entry's previous position in the
/// index, even if the upstream's cache has been cleared since.
pub(super) fn entry_recorded(
    context: &mut Context<'_>,
    entry: &EntryRef,
    row: Indexed,
    before: Option<IndexPosition>,
    now: IndexPosition,
) -> Result<(), ApplyError> {
    let before = before.filter(|before| *before != now);
    if let Some(before) = before {
        remove(context, entry, before)?;
        if before.epoch != now.epoch {
            // The upstream's cache was cleared since this entry was last recorded. It counts as a new entry, so its
            // download count starts at zero.
            context.rows.delete(Table::Usage, &table::entry_key(entry))?;
        }
    }
    add(context, entry, row, now)
}

/// Removes the index row of an invalid cache entry. An entry becomes invalid when its upstream is changed or deleted,
/// or when the upstream's cache is cleared.
pub(super) fn remove_invalidated(
    context: &mut Context<'_>,
    entry: &EntryRef,
    epoch: Epoch,
    created_at: Timestamp,
) -> Result<(), ApplyError> {
    remove(context, entry, IndexPosition { epoch, created_at })
}

/// Replaces the index row of an entry, so that the entry counts in the quota of another group.
pub(super) fn replace(
    context: &mut Context<'_>,
    entry: &EntryRef,
    row: Indexed,
    epoch: Epoch,
    created_at: Timestamp,
) -> Result<(), ApplyError> {
    let position = IndexPosition { epoch, created_at };
    remove(context, entry, position)?;
    add(context, entry, row, position)
}

fn add(
    context: &mut Context<'_>,
    entry: &EntryRef,
    mut row: Indexed,
    position: IndexPosition,
) -> Result<(), ApplyError> {
    let key = position.key(entry);
    let existing: Option<Indexed> = load(context.rows, Table::Indexed, &key)?;
    if let Some(existing) = existing {
        // `descriptors` counts the layers or manifests that this entry references. Their rows stay stored even if the
        // entry is recorded again without them, so the count never decreases.
        row.descriptors = row.descriptors.max(existing.descriptors);
        row.other_group = existing.other_group;
    }
    if existing == Some(row) {
        return Ok(());
    }
    store(context.rows, Table::Indexed, &key, &row)?;
    let empty = EntryCount { epoch: position.epoch, entries: 0, descriptors: 0, other_groups: BTreeMap::new() };
    let mut count = count(context, entry.upstream, position.epoch)?.unwrap_or(empty);
    if let Some(existing) = existing {
        change_count(&mut count, existing, u64::saturating_sub);
    }
    change_count(&mut count, row, u64::saturating_add);
    Ok(store(context.rows, Table::EntryCounts, &id_key(entry.upstream.0), &count)?)
}

/// Updates the index after the row of an entry was removed.
pub(super) fn remove(context: &mut Context<'_>, entry: &EntryRef, position: IndexPosition) -> Result<(), ApplyError> {
    let key = position.key(entry);
    let Some(row) = load::<Indexed>(context.rows, Table::Indexed, &key)? else { return Ok(()) };
    context.rows.delete(Table::Indexed, &key)?;
    // The stored count covers only the entries since the upstream's cache was last cleared, so an older entry is not
    // subtracted.
    let Some(mut count) = count(context, entry.upstream, position.epoch)? else { return Ok(()) };
    change_count(&mut count, row, u64::saturating_sub);
    Ok(store(context.rows, Table::EntryCounts, &id_key(entry.upstream.0), &count)?)
}

pub(super) fn count(
    context: &Context<'_>,
    upstream: UpstreamId,
    epoch: Epoch,
) -> Result<Option<EntryCount>, ApplyError> {
    let counted: Option<EntryCount> = load(context.rows, Table::EntryCounts, &id_key(upstream.0))?;
    Ok(counted.filter(|counted| counted.epoch == epoch))
}

fn change_count(count: &mut EntryCount, row: Indexed, change: fn(u64, u64) -> u64) {
    count.entries = change(count.entries, 1);
    count.descriptors = change(count.descriptors, row.descriptors.into());
    if let Some(other_group) = row.other_group {
        let weight = change(count.other_groups.remove(&other_group).unwrap_or(0), row.weight());
        if weight > 0 {
            count.other_groups.insert(other_group, weight);
        }
    }
}
