//! When entries were last used. Entries are also used through the tags and manifests that name them.
//!
//! A client that already has the layers of an image does not request them again, and a client that has the whole image only sends
//! a HEAD request for its tag. Neither is a download, but the whole image has to stay in the cache: the next client may need all
//! of it while the upstream is unavailable. So when a tag or manifest is requested, [`record_request`] records a use of everything
//! that it names, from an index down to the layers, and of its signatures: once per image in [`limits::LAST_USED_INTERVAL`], or more often if unused images
//! are evicted soon. Cleanups then decide by [`at`], for one entry at a time.
//!
//! Invariant: according to [`at`], the content of a manifest was used at least as recently as the manifest itself. A recorded
//! use therefore counts until the next one is recorded.
//!
//! The [`groups`] that have used an entry are recorded in the same way. If one of them has to make room, the entry stays for the others.

use std::collections::BTreeSet;

use roadstead_proto::cache::entry::{EntryRef, TagEntry, Touch, Usage};
use roadstead_proto::configuration::registry::{GroupId, RegionId};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, Tag};
use roadstead_proto::limits;
use roadstead_proto::metadata::row::{Children, EntryUse};
use roadstead_proto::time::Timestamp;

use crate::rows::{load, store};
use crate::stored::objects;
use crate::table::{self, Table};
use crate::{ApplyError, Context};

/// When, where and by which group an image was used.
#[derive(Clone, Copy)]
struct ImageUse<'a> {
    at: Timestamp,
    region: &'a RegionId,
    group: GroupId,
}

impl ImageUse<'_> {
    /// The last recorded use of an entry. `None` also if this group has not used it before.
    fn previous(&self, context: &Context<'_>, entry: &EntryRef) -> Result<Option<Timestamp>, ApplyError> {
        Ok(row(context, entry)?.filter(|row| row.groups.contains(&self.group)).map(|row| row.at))
    }
}

/// Records a request for an entry, whether or not it was a download. Writes at most `rows_left` rows, and subtracts them from
/// `rows_left`.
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
            let key = table::tag_key(entry.upstream, &entry.repository, tag);
            let Some(tag) = load::<TagEntry>(context.rows, Table::Tags, &key)? else { return Ok(()) };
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
    record_image(context, used, manifest, digest, false, rows_left)
}

/// Whether the last recorded use of an image is so old that another one is recorded, also in one of several regions.
fn is_due(context: &Context<'_>, used: ImageUse<'_>, manifest: &EntryRef, digest: &Digest) -> Result<bool, ApplyError> {
    let ImageUse { at, region, .. } = used;
    let Some(recorded) = used.previous(context, manifest)? else { return Ok(true) };
    let recorded = objects::last_used(context, region, digest)?.map_or(recorded, |used| used.min(recorded));
    Ok(at >= recorded.after(objects::use_interval(context, region)?))
}

/// Records a use of the content of a manifest that was just delivered. The content may have been cached long before, and the
/// client may not request it. Content that is not cached gets no row: its time of creation will be later.
pub(super) fn record_fetched(
    context: &mut Context<'_>,
    region: &RegionId,
    group: GroupId,
    manifest: &EntryRef,
    digest: Digest,
) -> Result<(), ApplyError> {
    let mut rows_left = limits::LAST_USED_ROWS_PER_REPORT;
    record_image(
        context,
        ImageUse { at: context.counters.now, region, group },
        manifest.clone(),
        digest,
        true,
        &mut rows_left,
    )
}

/// Records a use of a manifest, and of all its content. Content that is not cached yet is often being downloaded.
fn record_image(
    context: &mut Context<'_>,
    used: ImageUse<'_>,
    manifest: EntryRef,
    digest: Digest,
    only_cached: bool,
    rows_left: &mut usize,
) -> Result<(), ApplyError> {
    let ImageUse { at, region, group } = used;
    let mut pending = vec![(manifest, digest)];
    while let Some((entry, digest)) = pending.pop() {
        if *rows_left == 0 {
            return Ok(());
        }
        *rows_left -= 1;
        let is_recorded = used.previous(context, &entry)?.is_some_and(|recorded| recorded >= at);
        let used_here = objects::last_used(context, region, &digest)?;
        if is_recorded && used_here.is_none_or(|used| used >= at) {
            continue;
        }
        let key = table::content_key(entry.upstream, &entry.repository, &digest);
        if !only_cached || context.rows.get(Table::ContentAccess, &key)?.is_some() {
            record(context, &entry, at, group)?;
        }
        objects::record_use(context, region, &digest, at)?;
        let Some(Children(mut named)) = children(context, &entry, &digest)? else { continue };
        for tag in Tag::signatures(&digest) {
            let row: Option<TagEntry> =
                load(context.rows, Table::Tags, &table::tag_key(entry.upstream, &entry.repository, &tag))?;
            if let Some(row) = row.filter(|row| row.gone_since.is_none()) {
                record(context, &EntryRef { reference: Reference::Tag(tag), ..entry.clone() }, at, group)?;
                named.push(row.digest);
            }
        }
        pending.extend(named.into_iter().map(|digest| {
            let reference = Reference::Digest(digest);
            (EntryRef { reference, ..entry.clone() }, digest)
        }));
    }
    Ok(())
}

/// What a manifest names.
pub(super) fn children(
    context: &Context<'_>,
    entry: &EntryRef,
    digest: &Digest,
) -> Result<Option<Children>, ApplyError> {
    let key = table::content_key(entry.upstream, &entry.repository, digest);
    Ok(load(context.rows, Table::Children, &key)?)
}

/// Whether content was used after its manifest, or by another group: through another image, or on its own.
pub(crate) fn is_used_without(
    context: &Context<'_>,
    content: &EntryRef,
    manifest: &EntryRef,
) -> Result<bool, ApplyError> {
    let Some(EntryUse { at: used, groups }) = row(context, manifest)? else { return Ok(false) };
    if row(context, content)?.is_some_and(|row| row.at > used || !row.groups.is_subset(&groups)) {
        return Ok(true);
    }
    let usage: Option<Usage> = load(context.rows, Table::Usage, &table::entry_key(content))?;
    // Earlier downloads are part of the last pull of the image.
    Ok(usage.is_some_and(|usage| usage.downloaded_at > used.after(limits::LAST_USED_INTERVAL)))
}

fn row(context: &Context<'_>, entry: &EntryRef) -> Result<Option<EntryUse>, ApplyError> {
    Ok(load(context.rows, Table::EntryUses, &table::entry_key(entry))?)
}

fn record(context: &mut Context<'_>, entry: &EntryRef, at: Timestamp, group: GroupId) -> Result<(), ApplyError> {
    let mut row = row(context, entry)?.unwrap_or_default();
    row.at = row.at.max(at);
    row.groups.insert(group);
    Ok(store(context.rows, Table::EntryUses, &table::entry_key(entry), &row)?)
}

/// The groups that have used an entry.
pub(crate) fn groups(context: &Context<'_>, entry: &EntryRef) -> Result<BTreeSet<GroupId>, ApplyError> {
    Ok(row(context, entry)?.unwrap_or_default().groups)
}

/// Adds a group to those that have used an entry. Unless `is_cached`, no row is created, because nothing would remove it.
pub(super) fn add_group(
    context: &mut Context<'_>,
    entry: &EntryRef,
    group: GroupId,
    is_cached: bool,
) -> Result<(), ApplyError> {
    if row(context, entry)?.map_or(is_cached, |row| !row.groups.contains(&group)) {
        record(context, entry, Timestamp(0), group)?;
    }
    Ok(())
}

/// Removes a group from those that have used an entry. Returns one of the others.
pub(super) fn remove_group(
    context: &mut Context<'_>,
    entry: &EntryRef,
    group: GroupId,
) -> Result<Option<GroupId>, ApplyError> {
    let mut row = row(context, entry)?.unwrap_or_default();
    if row.groups.remove(&group) {
        store(context.rows, Table::EntryUses, &table::entry_key(entry), &row)?;
    }
    Ok(row.groups.first().copied())
}

/// When an entry was last downloaded, requested, or used through a manifest; if never, its creation time.
pub(crate) fn at(context: &Context<'_>, entry: &EntryRef, created_at: Timestamp) -> Result<Timestamp, ApplyError> {
    let recorded = row(context, entry)?.map_or(created_at, |row| row.at.max(created_at));
    let recorded = match &entry.reference {
        Reference::Tag(tag) if tag.subject().is_none() => recorded,
        // Not every use is recorded.
        _ => recorded.after(limits::LAST_USED_INTERVAL),
    };
    let usage: Option<Usage> = load(context.rows, Table::Usage, &table::entry_key(entry))?;
    Ok(usage.map_or(recorded, |usage| usage.downloaded_at.max(recorded)))
}
