//! Which upstreams may use stored bytes that they have not delivered themselves.

use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::image::digest::Digest;

use super::content_access;
use crate::rows::{Rows, RowsError, load};
use crate::table::{self, Table, id_key};

/// Most upstreams with access to a digest that are examined, and most repositories of each. If none of them permits to share
/// the bytes, the blob is downloaded again.
const EXAMINED_MAX: usize = 32;

/// Whether the upstream could itself download the digest under a name by which it was delivered: it has the same address and account,
/// and its rules and owned names allow the repository. Only then is its confirmation that it has the same blob sufficient to use the
/// bytes. Otherwise its server could obtain private content by confirming every digest.
pub(super) fn could_download(
    rows: &(impl Rows + ?Sized),
    upstream: &Upstream,
    digest: &Digest,
) -> Result<bool, RowsError> {
    // Most layers are shared by the repositories of one upstream.
    if could_download_from(rows, upstream, upstream, digest)? {
        return Ok(true);
    }
    let prefix = table::references_prefix(digest);
    let mut after = None;
    for _ in 0..EXAMINED_MAX {
        let next = rows.scan(Table::References, &prefix, after.as_deref(), 1)?;
        let Some((key, _)) = next.first() else { return Ok(false) };
        let entry = table::entry_of_reference_key(key).ok_or_else(|| RowsError::invalid_key(Table::References))?;
        let other: Option<Upstream> = load(rows, Table::Upstreams, &id_key(entry.upstream.0))?;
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
    rows: &(impl Rows + ?Sized),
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
        let entry = table::entry_of_reference_key(&key).ok_or_else(|| RowsError::invalid_key(Table::References))?;
        if policy.allows(&entry.repository, None)
            && content_access(rows, other, &entry.repository, digest)?
                .is_some_and(|access| !other.settings.was_rotated_after(access.create_revision))
        {
            return Ok(true);
        }
    }
    Ok(false)
}
