//! An index that lists and counts the cache entries (tags and digests) of each upstream, newest first.
//!
//! Each entry has one row in the index. The row's key contains the upstream's epoch, a number that increases whenever
//! the upstream's whole cache is invalidated. Only rows of the current epoch are listed and counted, so clearing a
//! cache does not have to delete any rows. A row of an earlier epoch is removed when its entry is cached again.
//!
//! An entry counts towards the quota of the group (tenant) that pulled it first. That is the upstream's owner, or a
//! group with which the upstream is shared. Tags are counted apart from manifests and blobs, because they outlive them.

use roadstead_proto::cache::entry::{ContentAccess, EntryRef, TagEntry};
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::epoch::Epoch;
use roadstead_proto::metadata::row::{EntryCount, Indexed};
use roadstead_proto::time::Timestamp;

use crate::table::{ENTRY_COUNTS, INDEXED, IndexKey, USAGE};
use crate::{ApplyError, Context};

/// The fields that determine where a cache entry is in the sorted list of its upstream's entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct IndexPosition {
    pub(super) epoch: Epoch,
    pub(super) created_at: Timestamp,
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
    fn key(self, entry: &EntryRef) -> IndexKey {
        IndexKey { epoch: self.epoch, created_at: self.created_at, entry: entry.clone() }
    }
}

/// Returns `group`, or `None` if it is the group that owns the upstream.
pub(super) fn other_group(upstream: &Upstream, group: GroupId) -> Option<GroupId> {
    (group != upstream.group).then_some(group)
}

/// Adds a newly stored cache entry to the index of its upstream, at the position `now`. If the entry was cached before,
/// `before` is its old position, and the row there is removed. That position may date from before the upstream's cache
/// was last cleared.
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
            USAGE.delete(context.rows, entry)?;
        }
    }

    add(context, entry, row, now)
}

/// Replaces the row of a cache entry in the index of its upstream, and updates the counts. Used to move the entry to
/// the quota of another group (tenant).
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
    let existing = INDEXED.get(context.rows, &key)?;
    if let Some(existing) = existing {
        // `descriptors` is the number of layers or child manifests that this entry references. The larger value is
        // kept, because storing the entry again without its references does not delete their rows.
        row.descriptors = row.descriptors.max(existing.descriptors);
        row.other_group = existing.other_group;
    }
    if existing == Some(row) {
        return Ok(());
    }

    INDEXED.put(context.rows, &key, &row)?;

    let empty = EntryCount::empty(position.epoch);
    let mut count = load_count(context, entry.upstream, position.epoch)?.unwrap_or(empty);
    if let Some(existing) = existing {
        change_count(&mut count, entry, existing, u64::saturating_sub);
    }
    change_count(&mut count, entry, row, u64::saturating_add);
    Ok(ENTRY_COUNTS.put(context.rows, entry.upstream, &count)?)
}

/// Updates the index after the row of an entry was removed.
pub(super) fn remove(context: &mut Context<'_>, entry: &EntryRef, position: IndexPosition) -> Result<(), ApplyError> {
    let key = position.key(entry);
    let Some(row) = INDEXED.get(context.rows, &key)? else { return Ok(()) };
    INDEXED.delete(context.rows, &key)?;

    // The count of entries restarts at zero when the upstream's cache is cleared. An entry from before that is not part
    // of the count, so nothing is subtracted for it.
    let Some(mut count) = load_count(context, entry.upstream, position.epoch)? else { return Ok(()) };
    change_count(&mut count, entry, row, u64::saturating_sub);
    Ok(ENTRY_COUNTS.put(context.rows, entry.upstream, &count)?)
}

fn load_count(context: &Context<'_>, upstream: UpstreamId, epoch: Epoch) -> Result<Option<EntryCount>, ApplyError> {
    let counted = ENTRY_COUNTS.get(context.rows, upstream)?;
    Ok(counted.filter(|counted| counted.epoch == epoch))
}

fn change_count(count: &mut EntryCount, entry: &EntryRef, row: Indexed, change: fn(u64, u64) -> u64) {
    count.entries = change(count.entries, 1);
    count.descriptors = change(count.descriptors, row.descriptors.into());

    let (other_groups, weight) = if entry.reference.tag().is_some() {
        count.tags = change(count.tags, 1);
        (&mut count.other_groups_tags, 1)
    } else {
        (&mut count.other_groups, row.weight())
    };
    if let Some(other_group) = row.other_group {
        let total = change(other_groups.remove(&other_group).unwrap_or(0), weight);
        if total > 0 {
            other_groups.insert(other_group, total);
        }
    }
}
