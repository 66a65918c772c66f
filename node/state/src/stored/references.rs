//! References: the repositories with access to a digest. With the last one, the objects of the digest are retired.

use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::configuration::registry::{RegionId, UpstreamId};
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::RepositoryName;

use super::objects;
use crate::cache::last_used;
use crate::rows::{Rows, RowsError, load};
use crate::table::{self, Table, id_key};
use crate::{ApplyError, Context, read};

/// Most references that are examined to find the group that an object counts for.
const REFERENCES_EXAMINED: usize = 100;

/// Notes that a repository has access to a digest.
pub(crate) fn add(
    context: &mut Context<'_>,
    upstream: UpstreamId,
    repository: &RepositoryName,
    digest: &Digest,
) -> Result<(), ApplyError> {
    Ok(context.rows.put(Table::References, &table::reference_key(digest, upstream, repository), &[])?)
}

/// Notes that a repository lost access to a digest. With the last reference, the objects of the digest are retired.
pub(crate) fn remove(
    context: &mut Context<'_>,
    upstream: UpstreamId,
    repository: &RepositoryName,
    digest: &Digest,
) -> Result<(), ApplyError> {
    context.rows.delete(Table::References, &table::reference_key(digest, upstream, repository))?;
    let other = of_digest(context.rows, digest, 1)?.pop();
    for (region, live) in read::locations(context.rows, digest)? {
        match &other {
            Some(other) if other.upstream == upstream => {}
            Some(_) => find_group(context, &region, digest, upstream)?,
            None => objects::retire_live(context, &region, &live)?,
        }
    }
    if read::locations(context.rows, digest)?.is_empty()
        && let Some(upstream) = load::<Upstream>(context.rows, Table::Upstreams, &id_key(upstream.0))?
    {
        let key = table::digest_origin_key(&upstream.settings.url.base(), digest);
        context.rows.delete(Table::DigestOrigins, &key)?;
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
    let removed: Option<Upstream> = load(context.rows, Table::Upstreams, &id_key(removed.0))?;
    if removed.map(|upstream| upstream.group) != Some(object.group) {
        return Ok(());
    }
    let mut other = None;
    for entry in of_digest(context.rows, digest, REFERENCES_EXAMINED)? {
        let groups = last_used::groups(context, &entry)?;
        if groups.contains(&object.group) {
            return Ok(());
        }
        other = other.or(groups.first().copied());
    }
    other.map_or(Ok(()), |group| objects::change_group(context, region, digest, object, group))
}

/// The entries with access to a digest, at most `limit`.
pub(crate) fn of_digest(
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
