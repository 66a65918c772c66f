//! References: the repositories with access to a digest. With the last one, the objects of the digest are retired.

use super::rows::{Rows, RowsError, load};
use super::table::{self, Table, id_key};
use super::{ApplyError, Context, eviction_order, last_used, objects, read};
use crate::domain::digest::Digest;
use crate::domain::entry::EntryRef;
use crate::domain::image::RepositoryName;
use crate::domain::object::StoredObject;
use crate::domain::registry::{GroupId, RegionId, UpstreamId};
use crate::domain::row::ObjectIndexing;
use crate::domain::upstream::Upstream;

/// Most references that are examined to find the group that an object counts for.
const REFERENCES_EXAMINED: usize = 100;

/// Notes that a repository has access to a digest.
pub(super) fn add(
    context: &mut Context<'_>,
    upstream: UpstreamId,
    repository: &RepositoryName,
    digest: &Digest,
) -> Result<(), ApplyError> {
    if objects::indexing(context)?.is_none() {
        return Ok(());
    }
    Ok(context.rows.put(Table::References, &table::reference_key(digest, upstream, repository), &[])?)
}

/// Notes that a repository lost access to a digest. With the last reference, the objects of the digest are retired.
pub(super) fn remove(
    context: &mut Context<'_>,
    upstream: UpstreamId,
    repository: &RepositoryName,
    digest: &Digest,
) -> Result<(), ApplyError> {
    context.rows.delete(Table::References, &table::reference_key(digest, upstream, repository))?;
    let knows_references =
        matches!(objects::indexing(context)?, Some(ObjectIndexing::Locations { .. } | ObjectIndexing::Complete));
    if knows_references {
        let other = of_digest(context.rows, digest, 1)?.pop();
        for (region, live) in read::locations(context.rows, digest)? {
            match &other {
                Some(other) if other.upstream == upstream => {}
                Some(_) => find_group(context, &region, digest, upstream)?,
                None => objects::retire_live(context, &region, &live)?,
            }
        }
    }
    if read::locations(context.rows, digest)?.is_empty()
        && let Some(upstream) = load::<Upstream>(context.rows, Table::Upstreams, &id_key(upstream.0))?
    {
        let key = table::delivery_key(&upstream.settings.url.base(), digest);
        context.rows.delete(Table::Deliveries, &key)?;
    }
    Ok(())
}

/// Lets an object count for another group that refers to it, if its own does not any longer. `removed` is the upstream of the last
/// removed reference.
fn find_group(
    context: &mut Context<'_>,
    region: &RegionId,
    digest: &Digest,
    removed: UpstreamId,
) -> Result<(), ApplyError> {
    let Some(object) = objects::stored(context, region, digest)? else { return Ok(()) };
    let group_of = |context: &Context<'_>, upstream: UpstreamId| -> Result<Option<GroupId>, ApplyError> {
        let upstream: Option<Upstream> = load(context.rows, Table::Upstreams, &id_key(upstream.0))?;
        Ok(upstream.map(|upstream| upstream.group))
    };
    if object.group.is_none() || group_of(context, removed)? != object.group {
        return Ok(());
    }
    let mut other = None;
    for entry in of_digest(context.rows, digest, REFERENCES_EXAMINED)? {
        let mut groups = last_used::groups(context, &entry)?;
        if groups.is_empty() {
            groups.extend(group_of(context, entry.upstream)?);
        }
        if object.group.is_some_and(|group| groups.contains(&group)) {
            return Ok(());
        }
        other = other.or(groups.first().copied());
    }
    other.map_or(Ok(()), |group| objects::change_group(context, region, digest, object, group))
}

/// The entries with access to a digest, at most `limit`.
pub(super) fn of_digest(
    rows: &(impl Rows + ?Sized),
    digest: &Digest,
    limit: usize,
) -> Result<Vec<EntryRef>, RowsError> {
    let rows = rows.scan(Table::References, &table::references_prefix(digest), None, limit)?;
    let entry = |(key, _): &(Vec<u8>, Vec<u8>)| {
        table::entry_of_reference_key(key).ok_or_else(|| RowsError::invalid_key(Table::References))
    };
    rows.iter().map(entry).collect()
}

/// Finds the groups of objects that the previous version recorded, at most `limit`. Returns whether none is left.
pub(super) fn add_groups(context: &mut Context<'_>, region: &RegionId, limit: usize) -> Result<bool, ApplyError> {
    let found = eviction_order::without_group(context, region, limit)?;
    for digest in &found {
        let Some(object) = objects::stored(context, region, digest)? else { continue };
        let entry = of_digest(context.rows, digest, 1)?.pop();
        let upstream: Option<Upstream> = match entry {
            Some(entry) => load(context.rows, Table::Upstreams, &id_key(entry.upstream.0))?,
            None => None,
        };
        // An object of a deleted upstream is retired soon.
        let group = upstream.map_or(GroupId(0), |upstream| upstream.group);
        let with_group = StoredObject { protected_position: None, group: Some(group), ..object };
        objects::replace(context, region, digest, object, with_group)?;
    }
    Ok(found.len() < limit)
}
