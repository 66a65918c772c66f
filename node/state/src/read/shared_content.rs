//! Decides whether an upstream may use a stored blob that was downloaded through another upstream or repository.

use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::RepositoryName;

use super::content_access;
use crate::rows::{Rows, RowsError};
use crate::table::REFERENCES;

/// Limits the search for an earlier download that allows a stored blob to be reused. At most this many upstreams are
/// examined, and this many repositories of each. If the search finds nothing, the blob is downloaded again.
const EXAMINED_MAX: usize = 32;

/// The repositories that prove that `upstream` has access to the stored blob `digest`: the blob is cached for them with
/// the same address and account, and the rules of `upstream` allow them.
///
/// The stored copy is never reused without such a proof. Otherwise a user could add a malicious upstream that claims to
/// have every digest, and read other users' private blobs.
pub(super) fn reusable_from(
    rows: &dyn Rows,
    upstream: &Upstream,
    digest: &Digest,
) -> Result<Vec<RepositoryName>, RowsError> {
    // The upstream's own repositories are checked first, because most shared layers are found there.
    let mut repositories = repositories_at(rows, upstream, upstream, digest)?;

    let mut after = None;
    for _ in 0..EXAMINED_MAX {
        if repositories.len() >= EXAMINED_MAX {
            break;
        }

        let Some(row) = REFERENCES.first(rows, (digest,), after.as_deref())? else { break };
        let (_, id, _) = row.key()?;
        if id != upstream.id
            && let Some(other) = super::upstream(rows, id)?
        {
            repositories.extend(repositories_at(rows, upstream, &other, digest)?);
        }
        after = Some(REFERENCES.end_of((digest, id)));
    }
    Ok(repositories)
}

/// The repositories for which `other` has cached the blob, and from which `upstream` could download it too.
fn repositories_at(
    rows: &dyn Rows,
    upstream: &Upstream,
    other: &Upstream,
    digest: &Digest,
) -> Result<Vec<RepositoryName>, RowsError> {
    if !upstream.settings.has_source_of(&other.settings) {
        return Ok(Vec::new());
    }

    let policy = upstream.settings.policy();
    let mut repositories = Vec::new();
    for row in REFERENCES.scan(rows, (digest, other.id), None, EXAMINED_MAX)? {
        let (_, _, repository) = row.key()?;
        if !policy.allows(&repository, None) {
            continue;
        }

        let Some(access) = content_access(rows, other, &repository, digest)? else { continue };
        if !other.settings.was_rotated_after(access.create_revision) {
            repositories.push(repository);
        }
    }
    Ok(repositories)
}
