//! Decides whether an upstream may use a stored blob that was downloaded through another upstream or repository.

use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::RepositoryName;

use super::content_access;
use crate::rows::{InvalidKey, Rows, RowsError};
use crate::table::{self, TableId};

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

    let prefix = table::digest_prefix(digest);
    let mut after = None;
    for _ in 0..EXAMINED_MAX {
        if repositories.len() >= EXAMINED_MAX {
            break;
        }

        let next = rows.scan(TableId::References, &prefix, after.as_deref(), 1)?;
        let Some((key, _)) = next.first() else { break };
        let entry = table::entry_of_reference_key(key).ok_or(InvalidKey(TableId::References))?;
        if entry.upstream != upstream.id
            && let Some(other) = super::upstream(rows, entry.upstream)?
        {
            repositories.extend(repositories_at(rows, upstream, &other, digest)?);
        }
        after = Some(table::upstream_references_prefix(digest, UpstreamId(entry.upstream.0.saturating_add(1))));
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
    if !upstream.settings.is_duplicate_of(&other.settings) {
        return Ok(Vec::new());
    }

    let policy = upstream.settings.policy();
    let prefix = table::upstream_references_prefix(digest, other.id);
    let mut repositories = Vec::new();
    for (key, _) in rows.scan(TableId::References, &prefix, None, EXAMINED_MAX)? {
        let entry = table::entry_of_reference_key(&key).ok_or(InvalidKey(TableId::References))?;
        if !policy.allows(&entry.repository, None) {
            continue;
        }

        let Some(access) = content_access(rows, other, &entry.repository, digest)? else { continue };
        if !other.settings.was_rotated_after(access.create_revision) {
            repositories.push(entry.repository);
        }
    }
    Ok(repositories)
}
