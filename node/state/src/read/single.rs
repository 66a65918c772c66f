//! Reads of single rows.

use roadstead_proto::cache::entry::{BlobLocation, ContentAccess, EntryRef, Usage};
use roadstead_proto::configuration::registry::{RegionId, UpstreamId};
use roadstead_proto::configuration::upstream::{Base, Upstream};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::metadata::row::{Counters, LastUse};
use roadstead_proto::wire::Record as _;

use crate::rows::{InvalidKey, Rows, RowsError, load};
use crate::table::{self, Table, id_key};

/// Most regions that are listed for one digest.
const REGIONS_MAX: usize = 64;

pub fn counters(rows: &dyn Rows) -> Result<Counters, RowsError> {
    Ok(load(rows, Table::Counters, table::COUNTERS_KEY)?.unwrap_or_default())
}

pub(crate) fn upstream(rows: &(impl Rows + ?Sized), id: UpstreamId) -> Result<Option<Upstream>, RowsError> {
    load(rows, Table::Upstreams, &id_key(id.0))
}

pub fn usage(rows: &dyn Rows, entry: &EntryRef) -> Result<Option<Usage>, RowsError> {
    load(rows, Table::Usage, &table::entry_key(entry))
}

/// The location of the stored copy of a digest in a region's object store, if there is one.
pub(crate) fn location(
    rows: &(impl Rows + ?Sized),
    digest: &Digest,
    region: &RegionId,
) -> Result<Option<BlobLocation>, RowsError> {
    load(rows, Table::Locations, &table::location_key(digest, region))
}

/// The locations of the stored copies of a digest in all regions, ordered by region.
pub(crate) fn locations(rows: &dyn Rows, digest: &Digest) -> Result<Vec<(RegionId, BlobLocation)>, RowsError> {
    let prefix = table::digest_prefix(digest);
    let rows = rows.scan(Table::Locations, &prefix, None, REGIONS_MAX)?;
    let parse = |(key, value): (Vec<u8>, Vec<u8>)| {
        let region = table::region_of_location_key(&key, prefix.len());
        let region = region.ok_or(InvalidKey(Table::Locations))?;
        Ok((region, BlobLocation::decode(&value)?))
    };
    rows.into_iter().map(parse).collect()
}

/// The record that the upstream has delivered the digest for this repository. `None` if there is none, or if the
/// upstream's cache has been invalidated since.
pub(crate) fn content_access(
    rows: &(impl Rows + ?Sized),
    upstream: &Upstream,
    repository: &RepositoryName,
    digest: &Digest,
) -> Result<Option<ContentAccess>, RowsError> {
    let access: Option<ContentAccess> =
        load(rows, Table::ContentAccess, &table::content_key(upstream.id, repository, digest))?;
    Ok(access.filter(|access| access.upstream_epoch == upstream.epoch))
}

/// Whether the digest has been downloaded from the registry at `base`, through any upstream with that address.
pub(crate) fn fetched(rows: &(impl Rows + ?Sized), base: &Base, digest: &Digest) -> Result<bool, RowsError> {
    Ok(load::<LastUse>(rows, Table::DigestOrigins, &table::digest_origin_key(base, digest))?.is_some())
}
