//! Maintains the indexes that lead from a tag or a digest to the rows of those who pulled it.
//!
//! Unlike the cache's own tags and parents, they outlast the eviction of an image. Each row expires by itself, after the
//! last pull that it leads to.

use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::day::Day;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{RepositoryName, Tag};
use roadstead_proto::limits;
use roadstead_proto::metadata::row::LastUse;
use roadstead_proto::time::Timestamp;

use super::bound;
use crate::Context;
use crate::rows::{Rows, RowsError};
use crate::table::{AsKey, Key, PULLED_DIGESTS, PULLED_TAGS, Table};

/// The rows of one digest in the table of pulls.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PulledImage {
    pub(crate) group: GroupId,
    pub(crate) repository: RepositoryName,
    pub(crate) digest: Digest,
}

/// Lets a search for `tag` find the image.
pub(super) fn link_tag(
    context: &mut Context<'_>,
    tag: &Tag,
    image: &PulledImage,
    at: Timestamp,
) -> Result<(), RowsError> {
    touch(context, image.group, PULLED_TAGS, (image.group, &image.repository, tag, image.digest), at)
}

/// Lets a search for `digest` find the image. It is the image's own digest, or that of one of its platforms.
pub(super) fn link_digest(
    context: &mut Context<'_>,
    digest: Digest,
    image: &PulledImage,
    at: Timestamp,
) -> Result<(), RowsError> {
    touch(context, image.group, PULLED_DIGESTS, (digest, &image.repository, image.group, image.digest), at)
}

/// A row is written at most once a day, so its time may be up to a day older than the last pull.
fn touch<K: Key>(
    context: &mut Context<'_>,
    group: GroupId,
    table: Table<K, LastUse>,
    key: impl AsKey<K> + Copy,
    at: Timestamp,
) -> Result<(), RowsError> {
    match table.get(context.rows, key)? {
        Some(known) if Day::of(known.at) >= Day::of(at) => return Ok(()),
        Some(_) => {}
        None => bound::add(context, group, 1)?,
    }
    table.put(context.rows, key, &LastUse { at })
}

fn has_expired(last_use: LastUse, now: Timestamp) -> bool {
    now.since(Day::of(last_use.at).after(1).start()) > limits::PULLERS_KEPT
}

/// Whether the sweep removes a row of either index. If so, it is no longer counted.
pub(crate) fn expires(
    context: &mut Context<'_>,
    group: GroupId,
    last_use: LastUse,
    now: Timestamp,
) -> Result<bool, RowsError> {
    if !has_expired(last_use, now) {
        return Ok(false);
    }

    bound::remove(context, group, 1)?;
    Ok(true)
}

/// Whether `platform` is part of an index that clients have pulled, although they may never have asked for the platform.
pub(super) fn is_in_pulled_index(rows: &dyn Rows, platform: &PulledImage, now: Timestamp) -> Result<bool, RowsError> {
    const PAGE: usize = 8;

    for row in PULLED_DIGESTS.rows_under(rows, (platform.digest, &platform.repository, platform.group), PAGE) {
        let row = row?;
        let (.., index) = row.key()?;
        if index != platform.digest && !has_expired(row.value()?, now) {
            return Ok(true);
        }
    }
    Ok(false)
}
