//! Reads of single rows.

use roadstead_proto::cache::entry::{BlobLocation, ContentAccess, EntryRef, ObjectKey, Usage};
use roadstead_proto::configuration::registry::{RegionId, UpstreamId};
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, RepositoryName};
use roadstead_proto::metadata::row::Counters;
use roadstead_proto::wire::Record as _;

use crate::rows::{InvalidKey, RawRow, Rows, RowsError, load};
use crate::table::{self, TableId, id_key};

/// Most regions that are listed for one digest.
const REGIONS_MAX: usize = 64;

pub fn counters(rows: &dyn Rows) -> Result<Counters, RowsError> {
    Ok(load(rows, TableId::Counters, table::COUNTERS_KEY)?.unwrap_or_default())
}

pub(crate) fn upstream(rows: &dyn Rows, id: UpstreamId) -> Result<Option<Upstream>, RowsError> {
    load(rows, TableId::Upstreams, &id_key(id.0))
}

pub fn usage(rows: &dyn Rows, entry: &EntryRef) -> Result<Option<Usage>, RowsError> {
    load(rows, TableId::Usage, &table::entry_key(entry))
}

/// The location of the stored copy of a digest in a region's object store, if there is one.
pub(crate) fn location(rows: &dyn Rows, digest: &Digest, region: &RegionId) -> Result<Option<BlobLocation>, RowsError> {
    load(rows, TableId::Locations, &table::location_key(digest, region))
}

/// Whether `object` is the region's current copy of its digest.
pub(crate) fn is_live(rows: &dyn Rows, object: &ObjectKey, region: &RegionId) -> Result<bool, RowsError> {
    Ok(location(rows, &object.digest, region)?.is_some_and(|live| live.key == *object))
}

/// The locations of the stored copies of a digest in all regions, ordered by region.
pub(crate) fn locations(rows: &dyn Rows, digest: &Digest) -> Result<Vec<(RegionId, BlobLocation)>, RowsError> {
    let parse = |(key, value): RawRow| {
        let (_, region) = table::parse_location_key(&key).ok_or(InvalidKey(TableId::Locations))?;
        Ok((region, BlobLocation::decode(&value)?))
    };
    rows.scan(TableId::Locations, &table::digest_prefix(digest), None, REGIONS_MAX)?.into_iter().map(parse).collect()
}

/// The cache entries that refer to a digest, one for each upstream and repository. Returns at most `limit`.
pub(crate) fn references(rows: &dyn Rows, digest: &Digest, limit: usize) -> Result<Vec<EntryRef>, RowsError> {
    let rows = rows.scan(TableId::References, &table::digest_prefix(digest), None, limit)?;
    rows.iter().map(|(key, _)| Ok(table::entry_of_reference_key(key).ok_or(InvalidKey(TableId::References))?)).collect()
}

/// Whether a tag or digest has a row, even one from before the upstream's cache was invalidated.
pub(crate) fn has_entry(rows: &dyn Rows, entry: &EntryRef) -> Result<bool, RowsError> {
    let EntryRef { upstream, repository, reference } = entry;
    match reference {
        Reference::Tag(tag) => rows.contains(TableId::Tags, &table::tag_key(*upstream, repository, tag)),
        Reference::Digest(digest) => {
            rows.contains(TableId::ContentAccess, &table::content_key(*upstream, repository, digest))
        }
    }
}

/// The record that the upstream has delivered the digest for this repository. `None` if there is none, or if the
/// upstream's cache has been invalidated since.
pub(crate) fn content_access(
    rows: &dyn Rows,
    upstream: &Upstream,
    repository: &RepositoryName,
    digest: &Digest,
) -> Result<Option<ContentAccess>, RowsError> {
    let access: Option<ContentAccess> =
        load(rows, TableId::ContentAccess, &table::content_key(upstream.id, repository, digest))?;
    Ok(access.filter(|access| access.upstream_epoch == upstream.epoch))
}
