//! Records completed downloads and the use of cache entries (tags, manifests and blobs) in the metadata.

use roadstead_proto::cache::entry::{BlobLocation, ContentAccess, ContentKind, EntryRef, Touch};
use roadstead_proto::cache::lease::{AccessByHead, Completion, FetchedContent, LeaseKey};
use roadstead_proto::configuration::registry::RegionId;
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::Reference;
use roadstead_proto::limits;
use roadstead_proto::metadata::outcome::{CompletionResult, Outcome};
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::metadata::row::{Children, Indexed, LastUse};

use super::entry_index::{self, IndexPosition};
use super::{last_used, tags};
use crate::cache::references;
use crate::configuration::decisions;
use crate::leases::end_lease;
use crate::records::facts;
use crate::stored::objects;
use crate::table::{
    BLOB_PARENTS, CHILDREN, CONTENT_ACCESS, DESCRIPTORS, DIGEST_ORIGINS, Empty, PARENTS, PURGES, USAGE, parent_key,
};
use crate::{ApplyError, Context, read};

pub(crate) fn complete(context: &mut Context<'_>, completion: &Completion) -> Result<Outcome, ApplyError> {
    if !end_lease(context, &completion.key, completion.token)? {
        return Err(Refusal::LeaseLost.into());
    }

    let id = completion.entry.upstream;
    let Some(upstream) = read::upstream(context.rows, id)? else {
        return discard(context, completion);
    };
    if is_outdated(context, &upstream, &completion.entry, completion.began)? {
        return discard(context, completion);
    }

    let location = match &completion.fetched {
        None => None,
        Some(fetched) => {
            let by_digest = digest_entry(&completion.entry, fetched.object.digest);
            // A download is discarded if it used the upstream's previous password. Otherwise its content would count as
            // fetched with the new password, and be shared with other upstreams that use the new one.
            if used_earlier_password(&upstream, completion)
                || is_outdated(context, &upstream, &by_digest, completion.began)?
            {
                return discard(context, completion);
            }

            if fetched.copied {
                // The blob or manifest was copied from the store of another region, not downloaded. Its cache entry may
                // have been removed since the copy began. Then nothing refers to the copy, and it is discarded.
                let access =
                    read::content_access(context.rows, &upstream, &by_digest.repository, &fetched.object.digest)?;
                if access.is_none() {
                    return discard(context, completion);
                }
                Some(objects::record(context, fetched, fetched.is_prefetched)?)
            } else {
                Some(record_fetched(context, &upstream, &by_digest, fetched)?)
            }
        }
    };

    if let (Some(decision), Reference::Tag(tag)) = (&completion.tag, &completion.entry.reference) {
        tags::record_tag(context, &upstream, &completion.entry, tag, decision)?;
    }
    Ok(Outcome::Completed(CompletionResult::Live(location)))
}

/// Whether a download began before the upstream's password was last changed.
fn used_earlier_password(upstream: &Upstream, completion: &Completion) -> bool {
    match &completion.key {
        LeaseKey::Blob { source, .. } => {
            upstream.settings.rotation().is_some() && source.credential != upstream.source().credential
        }
        // The token of a download lease is the raft log index at which the lease was granted. So it tells when the
        // download began.
        LeaseKey::Manifest(_) => upstream.settings.was_rotated_after(Revision(completion.token.0)),
    }
}

/// Discards a download that was invalidated while it ran. No cache entry is recorded, and the downloaded object is
/// marked for deletion from the store.
fn discard(context: &mut Context<'_>, completion: &Completion) -> Result<Outcome, ApplyError> {
    if let Some(fetched) = &completion.fetched {
        objects::retire_unless_live(context, &fetched.region, fetched.object, fetched.size)?;
    }
    Ok(Outcome::Completed(CompletionResult::Outdated))
}

/// Whether this cache entry, or the whole cache of its upstream, was invalidated after the download began. `began` is
/// the raft log index at the start of the download.
fn is_outdated(
    context: &Context<'_>,
    upstream: &Upstream,
    entry: &EntryRef,
    began: Revision,
) -> Result<bool, ApplyError> {
    let purge = PURGES.get(context.rows, entry)?;
    let purged = purge.map(|purge| purge.epoch).unwrap_or_default().max(context.counters.last_swept_purge);
    // An epoch is the raft log index of an invalidation.
    Ok(upstream.epoch.max(purged).0 > began.0)
}

pub(crate) fn digest_entry(entry: &EntryRef, digest: Digest) -> EntryRef {
    EntryRef { upstream: entry.upstream, repository: entry.repository.clone(), reference: Reference::Digest(digest) }
}

fn record_fetched(
    context: &mut Context<'_>,
    upstream: &Upstream,
    entry: &EntryRef,
    fetched: &FetchedContent,
) -> Result<BlobLocation, ApplyError> {
    let now = context.counters.now;
    let digest = fetched.object.digest;
    references::add(context, upstream.id, &entry.repository, &digest)?;
    // A prefetched blob is marked as not yet read by any client, so that it can be evicted early. If it already has a
    // usage row, a client has read it through another gateway before this download completed.
    let is_unread = fetched.is_prefetched && !USAGE.contains(context.rows, entry)?;
    let location = objects::record(context, fetched, is_unread)?;

    let key = (upstream.id, &entry.repository, &digest);
    let before = CONTENT_ACCESS.get(context.rows, key)?;
    let access = fetched.access(before.as_ref(), upstream.epoch, now, context.revision);
    CONTENT_ACCESS.put(context.rows, key, &access)?;

    let descriptors = u32::try_from(fetched.children.len()).unwrap_or(u32::MAX);
    let group = fetched.group;
    entry_index::entry_recorded(
        context,
        entry,
        Indexed { kind: access.kind, descriptors, other_group: entry_index::other_group(upstream, group) },
        before.as_ref().map(IndexPosition::from),
        IndexPosition::from(&access),
    )?;

    let origin = (&upstream.settings.url.base(), &digest);
    DIGEST_ORIGINS.put(context.rows, origin, &LastUse { at: now })?;

    for child in &fetched.children {
        let key = (upstream.id, &entry.repository, &child.digest);
        DESCRIPTORS.put(context.rows, key, child)?;
        if child.kind == ContentKind::Manifest {
            PARENTS.put(context.rows, parent_key(&child.digest, entry), &Empty)?;
        } else {
            BLOB_PARENTS.put(context.rows, (upstream.id, &entry.repository, &child.digest, &digest), &Empty)?;
        }
    }

    if fetched.kind == ContentKind::Manifest {
        let children = Children(fetched.children.iter().map(|child| child.digest).collect());
        CHILDREN.put(context.rows, key, &children)?;
        last_used::record_fetched(context, &fetched.region, group, entry, digest)?;
        facts::record_seen(context, group, upstream, &entry.repository, digest)?;
        decisions::manifest_seen(context, entry, digest)?;
    }

    last_used::add_group(context, entry, group)?;
    Ok(location)
}

pub(crate) fn record_access_by_head(
    context: &mut Context<'_>,
    confirmed: &AccessByHead,
) -> Result<Outcome, ApplyError> {
    let EntryRef { upstream: id, repository, reference } = &confirmed.entry;
    let upstream = context.upstream(*id)?;
    if upstream.epoch != confirmed.upstream_epoch || is_outdated(context, &upstream, &confirmed.entry, confirmed.began)?
    {
        return Err(Refusal::EpochChanged.into());
    }

    let digest = reference.digest().ok_or(Refusal::NotFetched)?;
    let location = read::location(context.rows, digest, &confirmed.region)?.ok_or(Refusal::NotFetched)?;
    // The digest must have been downloaded from this registry, through any upstream with its address.
    let origin = (&upstream.settings.url.base(), digest);
    if !DIGEST_ORIGINS.contains(context.rows, origin)? {
        return Err(Refusal::NotFetched.into());
    }

    let access = ContentAccess {
        size: location.size,
        media_type: confirmed.media_type.clone(),
        kind: confirmed.kind,
        created_at: context.counters.now,
        create_revision: context.revision,
        upstream_epoch: upstream.epoch,
    };
    let key = (*id, repository, digest);
    let before = CONTENT_ACCESS.get(context.rows, key)?;
    CONTENT_ACCESS.put(context.rows, key, &access)?;

    references::add(context, *id, repository, digest)?;
    last_used::add_group(context, &confirmed.entry, confirmed.group)?;

    let other_group = entry_index::other_group(&upstream, confirmed.group);
    entry_index::entry_recorded(
        context,
        &confirmed.entry,
        Indexed { kind: access.kind, descriptors: 0, other_group },
        before.as_ref().map(IndexPosition::from),
        IndexPosition::from(&access),
    )?;
    Ok(Outcome::Done)
}

/// Whether an entry is cached or is being downloaded. Uses are recorded only for such entries: clients also get content
/// that is never stored, and no quota would limit the usage rows for that.
fn is_cached_or_fetched(context: &Context<'_>, region: &RegionId, entry: &EntryRef) -> Result<bool, ApplyError> {
    if read::has_entry(context.rows, entry)? {
        return Ok(true);
    }

    let manifest_lease = read::lease(context.rows, &LeaseKey::Manifest(entry.clone()))?;
    if manifest_lease.is_some() {
        return Ok(true);
    }

    let upstream = read::upstream(context.rows, entry.upstream)?;
    let (Some(upstream), Some(digest)) = (upstream, entry.reference.digest()) else { return Ok(false) };
    let key = LeaseKey::Blob { region: region.clone(), source: upstream.settings.content_source(), digest: *digest };
    Ok(read::lease(context.rows, &key)?.is_some())
}

pub(crate) fn record_usage(
    context: &mut Context<'_>,
    region: &RegionId,
    touches: &[Touch],
) -> Result<Outcome, ApplyError> {
    let mut rows_left = limits::LAST_USED_ROWS_PER_REPORT;
    for touch in touches {
        if !is_cached_or_fetched(context, region, &touch.entry)? {
            continue;
        }

        last_used::record_request(context, region, touch, &mut rows_left)?;
        last_used::add_group_if_used(context, &touch.entry, touch.group)?;
        if let Reference::Digest(digest) = &touch.entry.reference {
            let at = touch.downloaded_at.min(context.counters.now);
            objects::record_download(context, region, digest, at, touch.downloads > 0)?;
        }

        // The client only checked the entry, for example by a HEAD request, so there is no download to count.
        if touch.downloads == 0 {
            continue;
        }

        let mut usage = USAGE.get(context.rows, &touch.entry)?.unwrap_or_default();
        usage.downloads = usage.downloads.saturating_add(touch.downloads);
        usage.downloaded_at = usage.downloaded_at.max(touch.downloaded_at.min(context.counters.now));
        USAGE.put(context.rows, &touch.entry, &usage)?;
    }
    Ok(Outcome::Done)
}
