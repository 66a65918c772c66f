//! Reads of single rows.

use roadstead_proto::cache::entry::{BlobLocation, ContentAccess, EntryRef, ObjectKey, Usage};
use roadstead_proto::configuration::registry::{RegionId, UpstreamId};
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, RepositoryName};
use roadstead_proto::metadata::row::Counters;
use roadstead_proto::records::pulls::MigrationStage;

use crate::rows::{Rows, RowsError};
use crate::table::{CONTENT_ACCESS, COUNTERS, LOCATIONS, RECORD_MIGRATION, REFERENCES, TAGS, UPSTREAMS, USAGE};

/// Most regions that are listed for one digest.
const REGIONS_MAX: usize = 64;

pub fn counters(rows: &dyn Rows) -> Result<Counters, RowsError> {
    Ok(COUNTERS.get(rows, ())?.unwrap_or_default())
}

pub(crate) fn upstream(rows: &dyn Rows, id: UpstreamId) -> Result<Option<Upstream>, RowsError> {
    UPSTREAMS.get(rows, id)
}

pub fn usage(rows: &dyn Rows, entry: &EntryRef) -> Result<Option<Usage>, RowsError> {
    USAGE.get(rows, entry)
}

/// The location of the stored copy of a digest in a region's object store, if there is one.
pub(crate) fn location(rows: &dyn Rows, digest: &Digest, region: &RegionId) -> Result<Option<BlobLocation>, RowsError> {
    LOCATIONS.get(rows, (digest, region))
}

/// Whether `object` is the region's current copy of its digest.
pub(crate) fn is_live(rows: &dyn Rows, object: &ObjectKey, region: &RegionId) -> Result<bool, RowsError> {
    Ok(location(rows, &object.digest, region)?.is_some_and(|live| live.key == *object))
}

/// The locations of the stored copies of a digest in all regions, ordered by region.
pub(crate) fn locations(rows: &dyn Rows, digest: &Digest) -> Result<Vec<(RegionId, BlobLocation)>, RowsError> {
    let mut locations = Vec::new();
    for row in LOCATIONS.scan(rows, (digest,), None, REGIONS_MAX)? {
        let (_, region) = row.key()?;
        locations.push((region, row.value()?));
    }
    Ok(locations)
}

/// The cache entries that refer to a digest, one for each upstream and repository. Returns at most `limit`.
pub(crate) fn references(rows: &dyn Rows, digest: &Digest, limit: usize) -> Result<Vec<EntryRef>, RowsError> {
    let mut entries = Vec::new();
    for row in REFERENCES.scan(rows, (digest,), None, limit)? {
        let (digest, upstream, repository) = row.key()?;
        entries.push(EntryRef { upstream, repository, reference: Reference::Digest(digest) });
    }
    Ok(entries)
}

/// Whether a tag or digest has a row, even one from before the upstream's cache was invalidated.
pub(crate) fn has_entry(rows: &dyn Rows, entry: &EntryRef) -> Result<bool, RowsError> {
    let EntryRef { upstream, repository, reference } = entry;
    match reference {
        Reference::Tag(tag) => TAGS.contains(rows, (*upstream, repository, tag)),
        Reference::Digest(digest) => CONTENT_ACCESS.contains(rows, (*upstream, repository, digest)),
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
    let access = CONTENT_ACCESS.get(rows, (upstream.id, repository, digest))?;
    Ok(access.filter(|access| access.upstream_epoch == upstream.epoch))
}

/// Whether commands write the records of who pulled, and the findings, in their present form. Until then, they keep the
/// effect that they had in releases 0.1 and 0.2.
pub(crate) fn has_begun_migration(rows: &dyn Rows) -> Result<bool, RowsError> {
    RECORD_MIGRATION.contains(rows, ())
}

/// Whether all records of earlier releases have been converted.
pub(crate) fn is_migrated(rows: &dyn Rows) -> Result<bool, RowsError> {
    Ok(RECORD_MIGRATION.get(rows, ())?.is_some_and(|progress| progress.stage() == MigrationStage::Complete))
}
