//! Records completed downloads and the use of cache entries (tags, manifests and blobs) in the metadata.

use roadstead_proto::cache::entry::{
    BlobLocation, ContentAccess, ContentKind, EntryRef, Route, TagEntry, TagKey, Touch, Usage,
};
use roadstead_proto::cache::lease::{AccessByHead, Completion, FetchedContent, LeaseKey, TagVerdict};
use roadstead_proto::cache::recheck_interval::Absence;
use roadstead_proto::configuration::registry::{RegionId, UpstreamId};
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, RepositoryName, Tag};
use roadstead_proto::limits;
use roadstead_proto::metadata::outcome::{Changed, CompletionResult, Outcome};
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::metadata::row::{Children, Indexed, LastUse, Purge};
use roadstead_proto::time::Timestamp;

use super::entry_index::{self, IndexPosition};
use super::last_used;
use crate::cache::references;
use crate::gateway_sessions_and_leases::{end_lease, was_raised_since};
use crate::rows::{load, store};
use crate::stored::objects;
use crate::table::{self, Table};
use crate::{ApplyError, Context, read};

pub(crate) fn complete(context: &mut Context<'_>, completion: &Completion) -> Result<Outcome, ApplyError> {
    end_lease(context, &completion.key, completion.token)?;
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
            let has_earlier_password = match &completion.key {
                LeaseKey::Blob { source, .. } => {
                    upstream.settings.rotation().is_some() && source.credential != upstream.source().credential
                }
                // The token of a download lease is the raft log index at which the lease was granted. So it tells when
                // the download began.
                LeaseKey::Manifest(_) => upstream.settings.was_rotated_after(Revision(completion.token.0)),
            };
            if has_earlier_password || is_outdated(context, &upstream, &by_digest, completion.began)? {
                return discard(context, completion);
            }
            if fetched.copied {
                // The blob or manifest was copied from the store of another region, not downloaded. Its cache entry may
                // have been removed since the copy began. Then nothing refers to the copy, and it is discarded.
                if read::content_access(context.rows, &upstream, &by_digest.repository, &fetched.object.digest)?
                    .is_none()
                {
                    return discard(context, completion);
                }
                Some(objects::record(context, fetched, fetched.is_prefetched)?)
            } else {
                Some(record_fetched(context, &upstream, &by_digest, fetched)?)
            }
        }
    };
    if let (Some(verdict), Reference::Tag(tag)) = (&completion.tag, &completion.entry.reference) {
        record_tag(context, &upstream, &completion.entry, tag, verdict)?;
    }
    Ok(Outcome::Completed(CompletionResult::Live(location)))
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
    let purge: Option<Purge> = load(context.rows, Table::Purges, &table::entry_key(entry))?;
    let purged = purge.map(|purge| purge.epoch).unwrap_or_default().max(context.counters.last_swept_purge);
    Ok(was_raised_since(upstream.epoch.max(purged), began))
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
    let is_unread = fetched.is_prefetched && context.rows.get(Table::Usage, &table::entry_key(entry))?.is_none();
    let location = objects::record(context, fetched, is_unread)?;
    let key = table::content_key(upstream.id, &entry.repository, &digest);
    let before: Option<ContentAccess> = load(context.rows, Table::ContentAccess, &key)?;
    let access = fetched.access(before.as_ref(), upstream.epoch, now, context.revision);
    store(context.rows, Table::ContentAccess, &key, &access)?;
    let descriptors = u32::try_from(fetched.children.len()).unwrap_or(u32::MAX);
    let group = fetched.group;
    entry_index::entry_recorded(
        context,
        entry,
        Indexed { kind: access.kind, descriptors, other_group: entry_index::other_group(upstream, group) },
        before.as_ref().map(IndexPosition::from),
        IndexPosition::from(&access),
    )?;
    let origin = table::digest_origin_key(&upstream.settings.url.base(), &digest);
    store(context.rows, Table::DigestOrigins, &origin, &LastUse { at: now })?;
    for child in &fetched.children {
        let key = table::content_key(upstream.id, &entry.repository, &child.digest);
        store(context.rows, Table::Descriptors, &key, child)?;
    }
    if fetched.kind == ContentKind::Manifest {
        let children = Children(fetched.children.iter().map(|child| child.digest).collect());
        store(context.rows, Table::Children, &key, &children)?;
        last_used::record_fetched(context, &fetched.region, group, entry, digest)?;
    }
    last_used::add_group(context, entry, group)?;
    Ok(location)
}

fn record_tag(
    context: &mut Context<'_>,
    upstream: &Upstream,
    entry: &EntryRef,
    tag: &Tag,
    verdict: &TagVerdict,
) -> Result<(), ApplyError> {
    let now = context.counters.now;
    let key = table::tag_key(upstream.id, &entry.repository, tag);
    let before: Option<TagEntry> = load(context.rows, Table::Tags, &key)?;
    let position = before.as_ref().map(IndexPosition::from);
    let current = before.clone().filter(|tag| tag.upstream_epoch == upstream.epoch);
    match verdict {
        TagVerdict::NotHere { forbidden, registry } => {
            if let Some(registry) = *registry {
                record_absence(
                    context,
                    upstream,
                    TagKey { registry, repository: entry.repository.clone(), tag: tag.clone() },
                )?;
            }
            if let Some(mut tag_entry) = current {
                // The upstream no longer has the tag, but the cached copy may be served for a grace period after
                // `gone_since`. If the upstream forbids access, `gone_since` is set to zero, which ends that period at
                // once.
                let since =
                    if *forbidden { Timestamp(0) } else { tag_entry.gone_since.map_or(now, |since| since.min(now)) };
                tag_entry.checked_at = now;
                if tag_entry.gone_since.replace(since) != Some(since) {
                    context.changed(Changed::Tag(entry.clone(), Box::new(tag_entry.clone())));
                }
                store(context.rows, Table::Tags, &key, &tag_entry)?;
            } else if tag.subject().is_some() {
                store(context.rows, Table::MissingSignatures, &key, &TagEntry::missing(upstream.epoch))?;
            }
        }
        TagVerdict::Names { digest, upstream_etag, registry, not_here, routing, age, group } => {
            let checked_at = now.before(*age);
            // This check of the tag happened `age` ago and is recorded late. It is ignored if the stored check is
            // newer. A stored time in the future comes from a wrong clock, and does not count as newer.
            if !age.is_zero()
                && current.as_ref().is_some_and(|current| (checked_at..=now).contains(&current.checked_at))
            {
                return Ok(());
            }
            let moved = current.as_ref().is_none_or(|tag| tag.digest != *digest);
            let confirmed = TagEntry::confirmed(before.as_ref(), *digest, upstream.epoch, now);
            let tag_entry = TagEntry { checked_at, upstream_etag: upstream_etag.clone(), ..confirmed };
            store(context.rows, Table::Tags, &key, &tag_entry)?;
            context.rows.delete(Table::MissingSignatures, &key)?;
            if moved || current.is_some_and(|tag| tag.gone_since.is_some()) {
                context.changed(Changed::Tag(entry.clone(), Box::new(tag_entry.clone())));
            }
            last_used::add_group(context, entry, *group)?;
            let row = Indexed {
                kind: ContentKind::Manifest,
                descriptors: 0,
                other_group: entry_index::other_group(upstream, *group),
            };
            entry_index::entry_recorded(context, entry, row, position, IndexPosition::from(&tag_entry))?;
            if let Some(registry) = *registry {
                let route_key = TagKey { registry, repository: entry.repository.clone(), tag: tag.clone() };
                let key = table::route_key(&route_key);
                let route: Option<Route> = load(context.rows, Table::Routes, &key)?;
                let absences =
                    route.filter(|route| route.routing == *routing).map(|route| route.not_here).unwrap_or_default();
                let absence = |id: &UpstreamId| {
                    let times =
                        absences.iter().find(|absence| absence.upstream == *id).map_or(0, |absence| absence.times);
                    Absence { upstream: *id, asked_at: checked_at, times: times.saturating_add(1) }
                };
                let not_here = not_here.iter().map(absence).collect();
                store(
                    context.rows,
                    Table::Routes,
                    &key,
                    &Route { upstream: upstream.id, not_here, routing: *routing },
                )?;
            }
        }
    }
    Ok(())
}

pub(crate) fn record_route(context: &mut Context<'_>, key: &TagKey, route: &Route) -> Result<Outcome, ApplyError> {
    // A route records which upstream serves a tag. It is stored only if the tag is cached for that upstream, or is
    // being downloaded from there as an official image (`library/…`). In that case the route may arrive before the
    // manifest is stored.
    let official = key.repository.official().map(|repository| {
        LeaseKey::Manifest(EntryRef {
            upstream: route.upstream,
            repository,
            reference: Reference::Tag(key.tag.clone()),
        })
    });
    let lease = official.map(|key| read::lease(context.rows, &key)).transpose()?.flatten();
    if lease.is_some() || leads_to_tag(context, route, &key.repository, &key.tag)? {
        store(context.rows, Table::Routes, &table::route_key(key), route)?;
    }
    Ok(Outcome::Done)
}

/// Whether the tag is cached for the upstream named in `route`. For a one-word name such as `alpine`, the official
/// image `library/alpine` counts too.
pub(crate) fn leads_to_tag(
    context: &Context<'_>,
    route: &Route,
    repository: &RepositoryName,
    tag: &Tag,
) -> Result<bool, ApplyError> {
    for repository in [repository].into_iter().chain(&repository.official()) {
        if context.rows.get(Table::Tags, &table::tag_key(route.upstream, repository, tag))?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Records that `upstream` was asked for a tag again and still does not have it. This updates the tag's `Route`, the
/// stored result of asking a virtual registry's upstreams in order.
fn record_absence(context: &mut Context<'_>, upstream: &Upstream, tag_key: TagKey) -> Result<(), ApplyError> {
    let key = table::route_key(&tag_key);
    let Some(mut route) = load::<Route>(context.rows, Table::Routes, &key)? else { return Ok(()) };
    if let Some(absence) = route.not_here.iter_mut().find(|absence| absence.upstream == upstream.id) {
        absence.asked_at = context.counters.now;
        absence.times = absence.times.saturating_add(1);
        store(context.rows, Table::Routes, &key, &route)?;
    }
    Ok(())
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
    if !read::fetched(context.rows, &upstream.settings.url.base(), digest)? {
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
    let key = table::content_key(*id, repository, digest);
    let before: Option<ContentAccess> = load(context.rows, Table::ContentAccess, &key)?;
    store(context.rows, Table::ContentAccess, &key, &access)?;
    references::add(context, *id, repository, digest)?;
    last_used::add_group(context, &confirmed.entry, confirmed.group)?;
    entry_index::entry_recorded(
        context,
        &confirmed.entry,
        Indexed {
            kind: access.kind,
            descriptors: 0,
            other_group: entry_index::other_group(&upstream, confirmed.group),
        },
        before.as_ref().map(IndexPosition::from),
        IndexPosition::from(&access),
    )?;
    Ok(Outcome::Done)
}

/// Whether a cache entry stands for an image. A tag always does. A manifest does if the list of its referenced digests
/// is stored.
pub(crate) fn is_image(context: &Context<'_>, entry: &EntryRef) -> Result<bool, ApplyError> {
    match &entry.reference {
        Reference::Tag(_) => Ok(true),
        Reference::Digest(digest) => Ok(last_used::children(context, entry, digest)?.is_some()),
    }
}

/// Whether an entry is cached or is being downloaded. Uses are recorded only for such entries: clients also get content
/// that is never stored, and no quota would limit the usage rows for that.
fn is_cached_or_fetched(context: &Context<'_>, region: &RegionId, entry: &EntryRef) -> Result<bool, ApplyError> {
    let EntryRef { upstream, repository, reference } = entry;
    let row = match reference {
        Reference::Tag(tag) => context.rows.get(Table::Tags, &table::tag_key(*upstream, repository, tag))?,
        Reference::Digest(digest) => {
            context.rows.get(Table::ContentAccess, &table::content_key(*upstream, repository, digest))?
        }
    };
    if row.is_some() || read::lease(context.rows, &LeaseKey::Manifest(entry.clone()))?.is_some() {
        return Ok(true);
    }
    let upstream = read::upstream(context.rows, *upstream)?;
    let (Some(upstream), Some(digest)) = (upstream, reference.digest()) else { return Ok(false) };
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
        let key = table::entry_key(&touch.entry);
        let mut usage: Usage = load(context.rows, Table::Usage, &key)?.unwrap_or_default();
        usage.downloads = usage.downloads.saturating_add(touch.downloads);
        usage.downloaded_at = usage.downloaded_at.max(touch.downloaded_at.min(context.counters.now));
        store(context.rows, Table::Usage, &key, &usage)?;
    }
    Ok(Outcome::Done)
}
