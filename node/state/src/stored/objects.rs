//! Tracks the objects in each region's store and the space that they take. An object is either in use (live) or awaits
//! deletion by a gateway (retired).
//!
//! An object is live while it has a row in [`LOCATIONS`]. It is retired when it is evicted or replaced, or when
//! no repository may serve its digest any longer. A new object is retired at once if its download has become obsolete.
//!
//! Invariants: If a repository may serve a digest, `REFERENCES` has a row for the pair. Each live object has a
//! row in [`OBJECTS`] and a place in the [eviction order](super::eviction_order). [`STORE_USAGE`] holds
//! the totals of the live and the retired objects.
//!
//! A manifest precedes its layers in the eviction order, so that whole images are evicted. This does not hold for
//! protected manifests, or for layers that no client has read.

use std::time::Duration;

use roadstead_proto::cache::entry::{BlobLocation, ContentKind, ObjectKey};
use roadstead_proto::cache::lease::FetchedContent;
use roadstead_proto::cache::object::{EvictionPosition, RetiredObject, SizedObject, StoreUsage, StoredObject};
use roadstead_proto::configuration::registry::{GroupId, RegionId};
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::limits;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::time::Timestamp;

use super::eviction_order;
use crate::table::{LOCATIONS, OBJECTS, RETIRED_OBJECTS, STORE_USAGE};
use crate::{ApplyError, Context, read};

/// A download updates the last use of a blob, and with it the eviction order, only if the recorded time is at least
/// this old. For a popular blob, that saves three row writes on most downloads.
const DOWNLOAD_PRECISION: Duration = Duration::from_mins(1);
/// Sets how often the last-use time of a popular image is updated. For example, if the store evicts images after 4
/// unused hours, the time is updated every 4 / 16 hours. With rarer updates, an image in use could look unused and be
/// evicted.
const USES_UNTIL_EVICTION: u32 = 16;

/// Records a downloaded object as the stored copy of its digest in its region. If the region already has a copy, the
/// new object is marked for deletion instead, unless it replaces a missing or damaged one. Returns the location of the
/// copy to use.
pub(crate) fn record(
    context: &mut Context<'_>,
    fetched: &FetchedContent,
    is_unread: bool,
) -> Result<BlobLocation, ApplyError> {
    let object = fetched.object;
    let region = &fetched.region;
    let mut group = fetched.group;

    match read::location(context.rows, &object.digest, region)? {
        Some(live) if fetched.unreadable != Some(live.key.token) => {
            if live.key != object {
                retire(context, region, object, fetched.size)?;
            }
            return Ok(live);
        }
        Some(replaced) => {
            // The new object replaces a damaged copy. Its size is charged to the same group (tenant) as that copy, even
            // if another group has downloaded the replacement.
            if let Some(damaged) = stored(context, region, &object.digest)? {
                group = damaged.group;
            }
            retire_live(context, region, &replaced)?;
        }
        None => {}
    }

    let now = context.counters.now;
    let location = BlobLocation { key: object, size: fetched.size, stored_at: now };
    let key = (&object.digest, region);
    LOCATIONS.put(context.rows, key, &location)?;

    let FetchedContent { size, kind, .. } = *fetched;
    let stored = StoredObject { size, kind, last_used: now, protected_position: None, group, is_unread };
    OBJECTS.put(context.rows, key, &stored)?;
    eviction_order::replace(context, region, &object.digest, None, Some(&stored))?;

    change_usage(context, region, |usage| StoreUsage {
        live_objects: usage.live_objects + 1,
        live_bytes: usage.live_bytes.saturating_add(size),
        ..usage
    })?;

    Ok(location)
}

/// Marks an object for deletion from the store, unless it is the current copy of its digest. For example, this discards
/// a download that completed after its cache entry was deleted.
pub(crate) fn retire_unless_live(
    context: &mut Context<'_>,
    region: &RegionId,
    object: ObjectKey,
    size: u64,
) -> Result<(), ApplyError> {
    if read::is_live(context.rows, &object, region)? {
        return Ok(());
    }
    retire(context, region, object, size)
}

pub(crate) fn usage(context: &Context<'_>, region: &RegionId) -> Result<StoreUsage, ApplyError> {
    Ok(STORE_USAGE.get(context.rows, region)?.unwrap_or_default())
}

fn change_usage(
    context: &mut Context<'_>,
    region: &RegionId,
    change: impl FnOnce(StoreUsage) -> StoreUsage,
) -> Result<(), ApplyError> {
    let usage = change(usage(context, region)?);
    Ok(STORE_USAGE.put(context.rows, region, &usage)?)
}

pub(crate) fn stored(
    context: &Context<'_>,
    region: &RegionId,
    digest: &Digest,
) -> Result<Option<StoredObject>, ApplyError> {
    Ok(OBJECTS.get(context.rows, (digest, region))?)
}

/// Removes the location of an object that is in use, and marks the object for deletion by a gateway.
pub(crate) fn retire_live(context: &mut Context<'_>, region: &RegionId, live: &BlobLocation) -> Result<(), ApplyError> {
    let digest = &live.key.digest;
    let key = (digest, region);
    LOCATIONS.delete(context.rows, key)?;

    if let Some(object) = OBJECTS.get(context.rows, key)? {
        OBJECTS.delete(context.rows, key)?;
        eviction_order::replace(context, region, digest, Some(&object), None)?;
        change_usage(context, region, |usage| StoreUsage {
            live_objects: usage.live_objects.saturating_sub(1),
            live_bytes: usage.live_bytes.saturating_sub(object.size),
            ..usage
        })?;
    }

    retire(context, region, live.key, live.size)
}

fn retire(context: &mut Context<'_>, region: &RegionId, object: ObjectKey, size: u64) -> Result<(), ApplyError> {
    let key = (region, context.revision, &object);
    if RETIRED_OBJECTS.contains(context.rows, key)? {
        return Ok(());
    }

    RETIRED_OBJECTS.put(context.rows, key, &RetiredObject { size, retired_at: context.counters.now })?;
    change_usage(context, region, |usage| StoreUsage {
        retired_objects: usage.retired_objects + 1,
        retired_bytes: usage.retired_bytes.saturating_add(size),
        ..usage
    })
}

/// Moves a stored object to another group (tenant), so that its size counts towards that group's share of the store.
pub(crate) fn change_group(
    context: &mut Context<'_>,
    region: &RegionId,
    digest: &Digest,
    object: StoredObject,
    group: GroupId,
) -> Result<(), ApplyError> {
    replace(context, region, digest, object, StoredObject { group, ..object })
}

/// The minimum time between two updates of an image's last-use time. It is a fraction of the time for which unused
/// images currently survive in the store, so that an image in use never looks old enough to evict.
pub(crate) fn use_interval(context: &Context<'_>, region: &RegionId) -> Result<Duration, ApplyError> {
    let Some(until) = usage(context, region)?.evicted_until else { return Ok(limits::LAST_USED_INTERVAL) };
    let kept = context.counters.now.since(until);
    Ok((kept / USES_UNTIL_EVICTION).clamp(DOWNLOAD_PRECISION, limits::LAST_USED_INTERVAL))
}

/// When an object was last used in a region, as far as recorded.
pub(crate) fn last_used(
    context: &Context<'_>,
    region: &RegionId,
    digest: &Digest,
) -> Result<Option<Timestamp>, ApplyError> {
    Ok(stored(context, region, digest)?.map(|object| object.last_used))
}

/// Advances the last-use time of an object in a region to `at`. This is called for a manifest, and for the layers that
/// are used through it.
pub(crate) fn record_use(
    context: &mut Context<'_>,
    region: &RegionId,
    digest: &Digest,
    at: Timestamp,
) -> Result<(), ApplyError> {
    match stored(context, region, digest)? {
        Some(object) if at > object.last_used => {
            // A layer counts as read only when it is downloaded, but any use ends the demotion of a manifest.
            let is_unread = object.is_unread && object.kind == ContentKind::Blob;
            replace(context, region, digest, object, StoredObject { is_unread, ..moved_to(object, at) })
        }
        _ => Ok(()),
    }
}

/// Marks a manifest as unread, and moves it ahead of all objects that have been used.
pub(crate) fn demote(context: &mut Context<'_>, region: &RegionId, digest: &Digest) -> Result<(), ApplyError> {
    let Some(object) = stored(context, region, digest)? else { return Ok(()) };
    if object.is_unread || object.protected_position.is_some() {
        return Ok(());
    }

    // Scaling the time keeps the order of demoted images, so that the last one to go takes their common layers along.
    let last_used = Timestamp(object.last_used.0 / 1000);
    replace(context, region, digest, object, StoredObject { last_used, is_unread: true, ..object })
}

/// Records that a client has downloaded a blob, or that a warm-up (a download in advance) needs it. Does nothing for a
/// manifest: [`crate::cache::last_used`] records its use together with that of its layers.
pub(crate) fn record_download(
    context: &mut Context<'_>,
    region: &RegionId,
    digest: &Digest,
    at: Timestamp,
    is_download: bool,
) -> Result<(), ApplyError> {
    let Some(object) = stored(context, region, digest)? else { return Ok(()) };
    let is_due = object.is_unread || (is_download && at >= object.last_used.after(DOWNLOAD_PRECISION));
    if object.kind != ContentKind::Blob || !is_due {
        return Ok(());
    }

    let read = StoredObject { is_unread: false, ..moved_to(object, object.last_used.max(at)) };
    replace(context, region, digest, object, read)
}

/// Changes the last use of an object, and with it the position in the eviction order.
fn moved_to(object: StoredObject, last_used: Timestamp) -> StoredObject {
    let protected_position = object.protected_position.map(|_| EvictionPosition::protected(last_used));
    StoredObject { last_used, protected_position, ..object }
}

/// Marks an object as part of a protected image, which moves it behind all unprotected objects in the eviction order.
pub(crate) fn protect(
    context: &mut Context<'_>,
    region: &RegionId,
    digest: &Digest,
    object: StoredObject,
) -> Result<(), ApplyError> {
    // `is_unread` is cleared as well. Objects with that flag (prefetched, but never read) are evicted first, whereas a
    // protected object must be evicted last.
    let protected_position = Some(EvictionPosition::protected(object.last_used));
    replace(context, region, digest, object, StoredObject { protected_position, is_unread: false, ..object })
}

/// Removes the eviction protection from at most `limit` objects, so that the next eviction checks them again. Returns
/// their number.
pub(crate) fn forget_protected(
    context: &mut Context<'_>,
    region: &RegionId,
    limit: usize,
) -> Result<usize, ApplyError> {
    let protected = eviction_order::protected(context, region, limit)?;
    for digest in &protected {
        if let Some(object) = stored(context, region, digest)? {
            replace(context, region, digest, object, StoredObject { protected_position: None, ..object })?;
        }
    }
    Ok(protected.len())
}

/// Records that an object last used at `last_used` was evicted. `evicted_until` keeps the latest such time, so its age
/// shows how long unused images survive in the store.
pub(crate) fn record_evicted(
    context: &mut Context<'_>,
    region: &RegionId,
    last_used: Timestamp,
) -> Result<(), ApplyError> {
    let now = context.counters.now;
    change_usage(context, region, |usage| StoreUsage {
        evicted_until: usage.evicted_until.max(Some(last_used)).min(Some(now)),
        ..usage
    })
}

fn replace(
    context: &mut Context<'_>,
    region: &RegionId,
    digest: &Digest,
    before: StoredObject,
    after: StoredObject,
) -> Result<(), ApplyError> {
    eviction_order::replace(context, region, digest, Some(&before), Some(&after))?;
    Ok(OBJECTS.put(context.rows, (digest, region), &after)?)
}

/// Marks these objects for deletion, except those that are in use.
pub(crate) fn retire_objects(
    context: &mut Context<'_>,
    region: &RegionId,
    objects: &[SizedObject],
) -> Result<Outcome, ApplyError> {
    for SizedObject { object, size } in objects {
        retire_unless_live(context, region, *object, *size)?;
    }
    Ok(Outcome::Done)
}

/// Removes objects from the list of those that await deletion, after a gateway has deleted them from the store.
pub(crate) fn forget(
    context: &mut Context<'_>,
    region: &RegionId,
    objects: &[(Revision, ObjectKey)],
) -> Result<Outcome, ApplyError> {
    for (revision, object) in objects {
        let key = (region, *revision, object);
        if let Some(retired) = RETIRED_OBJECTS.get(context.rows, key)? {
            RETIRED_OBJECTS.delete(context.rows, key)?;
            change_usage(context, region, |usage| StoreUsage {
                retired_objects: usage.retired_objects.saturating_sub(1),
                retired_bytes: usage.retired_bytes.saturating_sub(retired.size),
                ..usage
            })?;
        }
    }

    Ok(Outcome::Done)
}
