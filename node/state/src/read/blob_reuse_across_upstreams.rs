//! Decides whether an upstream may use a stored blob that was downloaded through another upstream or repository.

use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::image::digest::Digest;

use super::content_access;
use crate::rows::{InvalidKey, Rows, RowsError};
use crate::table::{self, Table};

/// Limits the search for an earlier download that allows a stored blob to be reused. At most this many upstreams are
/// examined, and this many repositories of each. If the search finds nothing, the blob is downloaded again.
const EXAMINED_MAX: usize = 32;

/// Whether `upstream` has proven access to the stored blob `digest`. This requires an earlier download of the blob with
/// the same address and account, from a repository that the rules of `upstream` allow.
///
/// The stored copy is reused without a download only in that case. Otherwise a user could add a malicious upstream that
/// claims to have every digest, and read other users' private blobs.
pub(super) fn could_download(rows: &dyn Rows, upstream: &Upstream, digest: &Digest) -> Result<bool, RowsError> {
    // The upstream's own repositories are checked first, because most shared layers are found there.
    if could_download_from(rows, upstream, upstream, digest)? {
        return Ok(true);
    }
    let prefix = table::digest_prefix(digest);
    let mut after = None;
    for _ in 0..EXAMINED_MAX {
        let next = rows.scan(Table::References, &prefix, after.as_deref(), 1)?;
        let Some((key, _)) = next.first() else { return Ok(false) };
        let entry = table::entry_of_reference_key(key).ok_or(InvalidKey(Table::References))?;
        let other = super::upstream(rows, entry.upstream)?;
        if let Some(other) = other
            && other.id != upstream.id
            && could_download_from(rows, upstream, &other, digest)?
        {
            return Ok(true);
        }
        after = Some(table::upstream_references_prefix(digest, UpstreamId(entry.upstream.0.saturating_add(1))));
    }
    Ok(false)
}

fn could_download_from(
    rows: &dyn Rows,
    upstream: &Upstream,
    other: &Upstream,
    digest: &Digest,
) -> Result<bool, RowsError> {
    if !upstream.settings.is_duplicate_of(&other.settings) {
        return Ok(false);
    }
    let policy = upstream.settings.policy();
    let prefix = table::upstream_references_prefix(digest, other.id);
    for (key, _) in rows.scan(Table::References, &prefix, None, EXAMINED_MAX)? {
        let entry = table::entry_of_reference_key(&key).ok_or(InvalidKey(Table::References))?;
        if policy.allows(&entry.repository, None)
            && content_access(rows, other, &entry.repository, digest)?
                .is_some_and(|access| !other.settings.was_rotated_after(access.create_revision))
        {
            return Ok(true);
        }
    }
    Ok(false)
}
