//! Tracks when cache entries were last used. A request for a tag or manifest also counts as a use of everything that it
//! references.
//!
//! A client does not request layers that it already has. If it has the whole image, it only sends a HEAD request for
//! the tag. Even so, the whole image has to stay in the cache: the next client may need all of it while the upstream is
//! unavailable. So when a tag or manifest is requested, [`record_request`] records a use of everything that it names,
//! from an index down to the layers, and of its signatures. This happens once per image in
//! [`limits::LAST_USED_INTERVAL`], or more often if the store evicts images after a short idle time. When a group
//! exceeds its quota of entries, [`at`] tells which ones are unused.
//!
//! Invariant: according to [`at`], the content of a manifest was used at least as recently as the manifest itself. A recorded
//! use therefore counts until the next one is recorded.
//!
//! The [`groups`] that have used an entry are recorded in the same way. If one group exceeds its quota, the entry stays
//! cached for the others.

use std::collections::BTreeSet;

use roadstead_proto::cache::entry::{EntryRef, Touch};
use roadstead_proto::configuration::registry::{GroupId, RegionId};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, Tag};
use roadstead_proto::limits;
use roadstead_proto::metadata::row::{Children, EntryUse};
use roadstead_proto::time::Timestamp;

use crate::stored::objects;
use crate::table::{CHILDREN, ENTRY_USES, TAGS};
use crate::{ApplyError, Context, read};

/// When an image was used, in which region, and by which group (tenant).
#[derive(Clone, Copy)]
struct ImageUse<'a> {
    at: Timestamp,
    region: &'a RegionId,
    group: GroupId,
}

impl ImageUse<'_> {
    /// When `entry` was last used, by any group (tenant). Returns `None` if `self.group` has never used it, so that the
    /// first use by each group is always recorded.
    fn previous(&self, context: &Context<'_>, entry: &EntryRef) -> Result<Option<Timestamp>, ApplyError> {
        Ok(row(context, entry)?.filter(|row| row.groups.contains(&self.group)).map(|row| row.at))
    }
}

/// Records that a client has requested a cache entry, with or without downloading it. A request for a tag or manifest
/// also marks all content of the image as used. `rows_left` is the remaining budget of rows to write for that content,
/// and is decremented.
pub(super) fn record_request(
    context: &mut Context<'_>,
    region: &RegionId,
    touch: &Touch,
    rows_left: &mut usize,
) -> Result<(), ApplyError> {
    let entry = &touch.entry;
    // The clock of a gateway may be ahead, but a use is never recorded in the future.
    let at = touch.downloaded_at.min(context.counters.now);
    let digest = match &entry.reference {
        Reference::Digest(digest) => *digest,
        Reference::Tag(tag) => {
            if touch.downloads == 0 {
                record(context, entry, at, touch.group)?;
            }
            let key = (entry.upstream, &entry.repository, tag);
            let Some(tag) = TAGS.get(context.rows, key)? else { return Ok(()) };
            tag.digest
        }
    };

    let manifest = EntryRef { reference: Reference::Digest(digest), ..entry.clone() };
    if *rows_left == 0 || children(context, &manifest, &digest)?.is_none() {
        return Ok(());
    }

    let used = ImageUse { at, region, group: touch.group };
    if !is_due(context, used, &manifest, &digest)? {
        return Ok(());
    }
    record_image(context, used, &manifest, digest, Recorded::AllContent, rows_left)
}

/// Whether the last recorded use of an image is so old that this use must be recorded. Two timestamps are checked: that
/// of the cache entry, and that of the manifest in this region's object store. The first alone is not enough, because a
/// use in another region also updates it.
fn is_due(context: &Context<'_>, used: ImageUse<'_>, manifest: &EntryRef, digest: &Digest) -> Result<bool, ApplyError> {
    let ImageUse { at, region, .. } = used;
    let Some(recorded) = used.previous(context, manifest)? else { return Ok(true) };
    let recorded = objects::last_used(context, region, digest)?.map_or(recorded, |used| used.min(recorded));
    Ok(at >= recorded.after(objects::use_interval(context, region)?))
}

/// Marks the cached layers and child manifests of a newly downloaded manifest as used. The client may already have
/// those layers and never request them. Layers that are not cached need no record, because their later download counts
/// as a use.
pub(super) fn record_fetched(
    context: &mut Context<'_>,
    region: &RegionId,
    group: GroupId,
    manifest: &EntryRef,
    digest: Digest,
) -> Result<(), ApplyError> {
    let mut rows_left = limits::LAST_USED_ROWS_PER_REPORT;
    let used = ImageUse { at: context.counters.now, region, group };
    record_image(context, used, manifest, digest, Recorded::CachedContent, &mut rows_left)
}

/// Selects the blobs and manifests of an image for which a use is recorded.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Recorded {
    /// Record a use for all blobs and manifests of the image, even those that are not cached yet. They are often being
    /// downloaded at this moment.
    AllContent,
    CachedContent,
}

/// Records a use of a manifest, of everything that it references, and of its signatures.
fn record_image(
    context: &mut Context<'_>,
    used: ImageUse<'_>,
    manifest: &EntryRef,
    digest: Digest,
    content: Recorded,
    rows_left: &mut usize,
) -> Result<(), ApplyError> {
    let ImageUse { at, region, group } = used;
    let mut pending = vec![digest];
    while let Some(digest) = pending.pop() {
        if *rows_left == 0 {
            return Ok(());
        }
        *rows_left -= 1;

        let entry = EntryRef { reference: Reference::Digest(digest), ..manifest.clone() };
        let is_recorded = used.previous(context, &entry)?.is_some_and(|recorded| recorded >= at);
        let used_here = objects::last_used(context, region, &digest)?;
        if is_recorded && used_here.is_none_or(|used| used >= at) {
            continue;
        }

        if content == Recorded::AllContent || read::has_entry(context.rows, &entry)? {
            record(context, &entry, at, group)?;
        }
        objects::record_use(context, region, &digest, at)?;

        let Some(Children(mut named)) = children(context, &entry, &digest)? else { continue };
        for tag in Tag::signatures(&digest) {
            let row = TAGS.get(context.rows, (entry.upstream, &entry.repository, &tag))?;
            if let Some(row) = row.filter(|row| row.exists()) {
                record(context, &EntryRef { reference: Reference::Tag(tag), ..entry.clone() }, at, group)?;
                named.push(row.digest);
            }
        }
        pending.extend(named);
    }
    Ok(())
}

/// The digests that a cached manifest references. `None` if `digest` is not a cached manifest.
pub(super) fn children(
    context: &Context<'_>,
    entry: &EntryRef,
    digest: &Digest,
) -> Result<Option<Children>, ApplyError> {
    let key = (entry.upstream, &entry.repository, digest);
    Ok(CHILDREN.get(context.rows, key)?)
}

/// Whether the layer or child manifest `content` is also used apart from `manifest`, for example by another image. This
/// is assumed if `content` was used more recently than `manifest`, or by a group (tenant) that has never used
/// `manifest`.
pub(crate) fn is_used_without(
    context: &Context<'_>,
    content: &EntryRef,
    manifest: &EntryRef,
) -> Result<bool, ApplyError> {
    let Some(EntryUse { at: used, groups }) = row(context, manifest)? else { return Ok(false) };
    if row(context, content)?.is_some_and(|row| row.at > used || !row.groups.is_subset(&groups)) {
        return Ok(true);
    }

    let usage = read::usage(context.rows, content)?;
    // A download of `content` shortly after the manifest's last use counts as part of the same pull. Only a later one
    // is an independent use.
    Ok(usage.is_some_and(|usage| usage.downloaded_at > used.after(limits::LAST_USED_INTERVAL)))
}

fn row(context: &Context<'_>, entry: &EntryRef) -> Result<Option<EntryUse>, ApplyError> {
    Ok(ENTRY_USES.get(context.rows, entry)?)
}

fn record(context: &mut Context<'_>, entry: &EntryRef, at: Timestamp, group: GroupId) -> Result<(), ApplyError> {
    let mut row = row(context, entry)?.unwrap_or_default();
    row.at = row.at.max(at);
    row.groups.insert(group);
    Ok(ENTRY_USES.put(context.rows, entry, &row)?)
}

/// The groups (tenants) whose clients have used a cache entry.
pub(crate) fn groups(context: &Context<'_>, entry: &EntryRef) -> Result<BTreeSet<GroupId>, ApplyError> {
    Ok(row(context, entry)?.unwrap_or_default().groups)
}

/// Adds a group to those that have used a cached entry.
pub(super) fn add_group(context: &mut Context<'_>, entry: &EntryRef, group: GroupId) -> Result<(), ApplyError> {
    if groups(context, entry)?.contains(&group) { Ok(()) } else { record(context, entry, Timestamp(0), group) }
}

/// Like [`add_group`], but does nothing if no use of `entry` has been recorded yet. Such an entry may not be cached at
/// all. A new record for it would leak, because records are only removed together with their cache entry.
pub(super) fn add_group_if_used(context: &mut Context<'_>, entry: &EntryRef, group: GroupId) -> Result<(), ApplyError> {
    if row(context, entry)?.is_some_and(|row| !row.groups.contains(&group)) {
        record(context, entry, Timestamp(0), group)?;
    }
    Ok(())
}

/// Removes a group from those that have used an entry. Returns one of the remaining groups, if there is any.
pub(super) fn remove_group(
    context: &mut Context<'_>,
    entry: &EntryRef,
    group: GroupId,
) -> Result<Option<GroupId>, ApplyError> {
    let mut row = row(context, entry)?.unwrap_or_default();
    if row.groups.remove(&group) {
        ENTRY_USES.put(context.rows, entry, &row)?;
    }
    Ok(row.groups.first().copied())
}

/// When an entry was last downloaded, requested, or used through a manifest; if never, its creation time.
pub(crate) fn at(context: &Context<'_>, entry: &EntryRef, created_at: Timestamp) -> Result<Timestamp, ApplyError> {
    let recorded = row(context, entry)?.map_or(created_at, |row| row.at.max(created_at));
    let recorded = match &entry.reference {
        Reference::Tag(tag) if tag.subject().is_none() => recorded,
        // The recorded time can lag behind the real last use, because a use of an image's content is recorded only once
        // per `LAST_USED_INTERVAL`. The interval is added, so that the entry never looks older than it is.
        _ => recorded.after(limits::LAST_USED_INTERVAL),
    };

    let usage = read::usage(context.rows, entry)?;
    Ok(usage.map_or(recorded, |usage| usage.downloaded_at.max(recorded)))
}

/// The latest recorded use of any of these entries, in any region.
pub(crate) fn recorded_anywhere(context: &Context<'_>, entries: &[EntryRef]) -> Result<Timestamp, ApplyError> {
    let mut latest = Timestamp(0);
    for entry in entries {
        latest = latest.max(row(context, entry)?.unwrap_or_default().at);
    }
    Ok(latest)
}
