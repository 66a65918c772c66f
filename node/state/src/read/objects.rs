//! Queries for the objects in a region's store: those in use (live), those that wait for deletion (retired), and the
//! space that they take.

use std::collections::BTreeMap;

use roadstead_proto::cache::entry::{BlobLocation, ContentAccess, EntryRef, ObjectKey};
use roadstead_proto::cache::object::{
    ObjectsPage, ObjectsQuery, ReferencedObject, Retired, RetiredObject, StorageQuery, StorageView,
};
use roadstead_proto::configuration::registry::{RegionId, UpstreamId};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, RepositoryName};
use roadstead_proto::metadata::row::EntryUse;
use roadstead_proto::time::Timestamp;
use roadstead_proto::wire::Record;

use super::single;
use crate::rows::{InvalidKey, RawRow, Rows, RowsError, load};
use crate::table::{self, TableId};

/// The maximum number of objects awaiting deletion that one response lists. A response is longer only if one raft
/// command has marked more objects than this, because those objects cannot be split across pages.
const RETIRED_PER_RESPONSE: usize = 8000;
/// The most rows of `TableId::Locations` that are examined for one page of the list of stored objects.
const OBJECTS_PER_PAGE: usize = 500;
/// The most repositories that a response lists for one stored object. A base layer may be in thousands.
const REFERENCES_MAX: usize = 1000;

pub fn storage(rows: &dyn Rows, query: &StorageQuery) -> Result<StorageView, RowsError> {
    let region = &query.region;
    let after = table::retired_after(&query.region, query.after);
    let mut limit = RETIRED_PER_RESPONSE;

    // A page of objects awaiting deletion starts after a raft log index (revision). So all objects that were marked at
    // the same revision must fit on one page. The loop doubles the limit until the scan includes a second revision or
    // reaches the end.
    let found = loop {
        let found = rows.scan(TableId::RetiredObjects, &table::region_key(region), Some(&after), limit)?;
        let revision = |row: Option<&RawRow>| table::parse_retired_key(&row?.0).map(|(revision, _)| revision);
        if found.len() < limit || revision(found.first()) != revision(found.last()) {
            break found;
        }
        limit *= 2;
    };
    let is_cut = found.len() == limit;

    let mut retired = Vec::with_capacity(found.len());
    for (key, value) in found {
        let (revision, object) = table::parse_retired_key(&key).ok_or(InvalidKey(TableId::RetiredObjects))?;
        let RetiredObject { size, retired_at } = RetiredObject::decode(&value)?;
        let is_live = single::is_live(rows, &object, region)?;
        retired.push(Retired { revision, object, size, retired_at, is_live });
    }

    // The scan has hit its limit, so it may have missed some objects of the last revision (raft log index). All objects
    // of that revision are left for the next page.
    if is_cut && let Some(last) = retired.last().map(|retired| retired.revision) {
        retired.retain(|retired| retired.revision < last);
    }

    let usage = load(rows, TableId::StoreUsage, &table::region_key(region))?.unwrap_or_default();
    Ok(StorageView { usage, retired })
}

pub fn objects(rows: &dyn Rows, query: &ObjectsQuery) -> Result<ObjectsPage, RowsError> {
    match &query.repository {
        Some(repository) => objects_of_repository(rows, query, repository),
        None => all_objects(rows, query),
    }
}

fn all_objects(rows: &dyn Rows, query: &ObjectsQuery) -> Result<ObjectsPage, RowsError> {
    // The table has one row for each digest and region. The scan starts after the last row of the digest `query.after`.
    let after = query.after.as_ref().map(table::locations_end);
    let found = rows.scan(TableId::Locations, &[], after.as_deref(), OBJECTS_PER_PAGE)?;
    let parse = |(key, _): &RawRow| table::parse_location_key(key).ok_or(InvalidKey(TableId::Locations));
    let positions = found.iter().map(parse).collect::<Result<Vec<_>, _>>()?;

    // Each digest has one row per region. If the page is full, it may lack some rows of its last digest, so that digest
    // is left for the next page.
    let last = if found.len() == OBJECTS_PER_PAGE { positions.last().map(|(digest, _)| *digest) } else { None };
    let next = last.and_then(|last| positions.iter().rev().map(|(digest, _)| *digest).find(|digest| *digest != last));

    let mut objects = Vec::new();
    for ((key, value), (digest, region)) in found.iter().zip(positions) {
        let is_for_next_page = next.is_some() && Some(digest) == last;
        if region != query.region || is_for_next_page {
            continue;
        }
        let Some(stored) = load(rows, TableId::Objects, key)? else { continue };
        let location = BlobLocation::decode(value)?;

        let mut references = Vec::new();
        let mut last_uses = Vec::new();
        for entry in single::references(rows, &digest, REFERENCES_MAX)? {
            if query.with_last_use {
                last_uses.push(last_use(rows, &entry)?);
            }
            references.push((entry.upstream, entry.repository));
        }
        objects.push(ReferencedObject { object: location.key, stored, references, last_uses });
    }
    Ok(ObjectsPage { objects, next })
}

/// Reads the objects through the repository's own rows, so that the cost does not depend on the size of the cache.
fn objects_of_repository(
    rows: &dyn Rows,
    query: &ObjectsQuery,
    repository: &RepositoryName,
) -> Result<ObjectsPage, RowsError> {
    // Each upstream contributes a full page, so the first page of the merged digests has no gaps.
    let mut entries = BTreeMap::<Digest, Vec<EntryRef>>::new();
    for (key, _) in rows.scan(TableId::Upstreams, &[], None, usize::MAX)? {
        let id = key.as_slice().try_into().map_err(|_| InvalidKey(TableId::Upstreams))?;
        let upstream = UpstreamId(u64::from_be_bytes(id));
        let prefix = table::repository_prefix(upstream, repository);
        let after = query.after.as_ref().map(|digest| table::content_key(upstream, repository, digest));

        for (key, _) in rows.scan(TableId::ContentAccess, &prefix, after.as_deref(), OBJECTS_PER_PAGE)? {
            let entry = table::entry_of_content_key(&key).ok_or(InvalidKey(TableId::ContentAccess))?;
            let digest = *entry.reference.digest().ok_or(InvalidKey(TableId::ContentAccess))?;
            entries.entry(digest).or_default().push(entry);
        }
    }
    let next = entries.keys().nth(OBJECTS_PER_PAGE - 1).copied();

    let mut objects = Vec::new();
    for (digest, own) in entries.into_iter().take(OBJECTS_PER_PAGE) {
        let key = table::location_key(&digest, &query.region);
        let Some(stored) = load(rows, TableId::Objects, &key)? else { continue };
        let Some(location) = load::<BlobLocation>(rows, TableId::Locations, &key)? else { continue };

        let mut others = single::references(rows, &digest, REFERENCES_MAX)?;
        others.retain(|entry| entry.repository != *repository);

        let mut last_uses = Vec::new();
        if query.with_last_use {
            last_uses = own.iter().map(|entry| last_use(rows, entry)).collect::<Result<_, _>>()?;
            last_uses.resize(own.len() + others.len(), Timestamp::default());
        }
        let references = own.into_iter().chain(others).map(|entry| (entry.upstream, entry.repository)).collect();
        objects.push(ReferencedObject { object: location.key, stored, references, last_uses });
    }
    Ok(ObjectsPage { objects, next })
}

/// When a repository last used a digest. If no use is recorded, the time when the digest was cached for the repository.
fn last_use(rows: &dyn Rows, entry: &EntryRef) -> Result<Timestamp, RowsError> {
    let key = table::entry_key(entry);
    let needed = load::<EntryUse>(rows, TableId::EntryUses, &key)?.map(|needed| needed.at).filter(|at| at.0 > 0);
    let downloaded = single::usage(rows, entry)?.map(|usage| usage.downloaded_at);
    if let Some(used) = needed.max(downloaded) {
        return Ok(used);
    }

    let Reference::Digest(digest) = &entry.reference else { return Ok(Timestamp::default()) };
    let key = table::content_key(entry.upstream, &entry.repository, digest);
    Ok(load::<ContentAccess>(rows, TableId::ContentAccess, &key)?.map(|access| access.created_at).unwrap_or_default())
}

/// Returns the unknown keys in `objects`. A key is known if the metadata records it as the region's current copy of its
/// digest.
pub fn unknown_objects(rows: &dyn Rows, region: &RegionId, objects: &[ObjectKey]) -> Result<Vec<ObjectKey>, RowsError> {
    let mut unknown = Vec::new();
    for object in objects {
        if !single::is_live(rows, object, region)? {
            unknown.push(*object);
        }
    }
    Ok(unknown)
}
