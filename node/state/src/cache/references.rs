//! Tracks which repositories refer to a cached digest. When the last reference is removed, the stored objects of the
//! digest are marked for deletion.

use roadstead_proto::configuration::registry::{RegionId, UpstreamId};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::RepositoryName;

use crate::cache::last_used;
use crate::stored::objects;
use crate::table::{DIGEST_ORIGINS, Empty, REFERENCES};
use crate::{ApplyError, Context, read};

/// Limits the search for another group (tenant) that uses a stored object: at most this many repositories are examined.
const REFERENCES_EXAMINED: usize = 100;

/// Records that a repository refers to a cached digest, which keeps the digest's stored objects from being deleted as
/// unreferenced.
pub(crate) fn add(
    context: &mut Context<'_>,
    upstream: UpstreamId,
    repository: &RepositoryName,
    digest: &Digest,
) -> Result<(), ApplyError> {
    Ok(REFERENCES.put(context.rows, (digest, upstream, repository), &Empty)?)
}

/// Records that a repository no longer refers to a digest. If that was the last reference, the stored objects of the
/// digest are marked for deletion.
pub(crate) fn remove(
    context: &mut Context<'_>,
    upstream: UpstreamId,
    repository: &RepositoryName,
    digest: &Digest,
) -> Result<(), ApplyError> {
    REFERENCES.delete(context.rows, (digest, upstream, repository))?;

    let other = read::references(context.rows, digest, 1)?.pop();
    for (region, live) in read::locations(context.rows, digest)? {
        match &other {
            Some(other) if other.upstream == upstream => {}
            Some(_) => reassign_group(context, &region, digest)?,
            None => objects::retire_live(context, &region, &live)?,
        }
    }

    if read::locations(context.rows, digest)?.is_empty()
        && let Some(upstream) = read::upstream(context.rows, upstream)?
    {
        let key = (&upstream.settings.url.base(), digest);
        DIGEST_ORIGINS.delete(context.rows, key)?;
    }
    Ok(())
}

/// Charges a stored object to another group (tenant) that uses it, if its current group no longer does.
fn reassign_group(context: &mut Context<'_>, region: &RegionId, digest: &Digest) -> Result<(), ApplyError> {
    let Some(object) = objects::stored(context, region, digest)? else { return Ok(()) };

    let mut other = None;
    for entry in read::references(context.rows, digest, REFERENCES_EXAMINED)? {
        let groups = last_used::groups(context, &entry)?;
        if groups.contains(&object.group) {
            return Ok(());
        }
        other = other.or(groups.first().copied());
    }

    if let Some(group) = other {
        objects::change_group(context, region, digest, object, group)?;
    }
    Ok(())
}
