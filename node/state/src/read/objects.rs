//! Queries for the objects in a region's store: those in use (live), those that wait for deletion (retired), and the
//! space that they take.

use std::collections::BTreeMap;

use roadstead_proto::cache::entry::{EntryRef, ObjectKey};
use roadstead_proto::cache::object::{
    ObjectsPage, ObjectsQuery, ReferencedObject, Retired, RetiredObject, StorageQuery, StorageView,
};
use roadstead_proto::configuration::registry::RegionId;
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, RepositoryName};
use roadstead_proto::time::Timestamp;

use super::single;
use crate::rows::{Rows, RowsError};
use crate::table::{CONTENT_ACCESS, ENTRY_USES, LOCATIONS, OBJECTS, RETIRED_OBJECTS, Row, STORE_USAGE, UPSTREAMS};

/// The maximum number of objects awaiting deletion that one response lists. A response is longer only if one raft
/// command has marked more objects than this, because those objects cannot be split across pages.
const RETIRED_PER_RESPONSE: usize = 8000;
/// The most rows of `LOCATIONS` that are examined for one page of the list of stored objects.
const OBJECTS_PER_PAGE: usize = 500;
/// The most repositories that a response lists for one stored object. A base layer may be in thousands.
const REFERENCES_MAX: usize = 1000;

pub fn storage(rows: &dyn Rows, query: &StorageQuery) -> Result<StorageView, RowsError> {
    let region = &query.region;
    let after = RETIRED_OBJECTS.start_of((region, Revision(query.after.0.saturating_add(1))));
    let mut limit = RETIRED_PER_RESPONSE;

    // A page of objects awaiting deletion starts after a raft log index (revision). So all objects that were marked at
    // the same revision must fit on one page. The loop doubles the limit until the scan includes a second revision or
    // reaches the end.
    let found = loop {
        let found = RETIRED_OBJECTS.scan(rows, (region,), Some(&after), limit)?;
        if found.len() < limit {
            break found;
        }

        let (_, first_revision, _) = found[0].key()?;
        let (_, last_revision, _) = found[limit - 1].key()?;
        if first_revision != last_revision {
            break found;
        }
        limit *= 2;
    };
    let is_cut = found.len() == limit;

    let mut retired = Vec::with_capacity(found.len());
    for row in found {
        let (_, revision, object) = row.key()?;
        let RetiredObject { size, retired_at } = row.value()?;
        let is_live = single::is_live(rows, &object, region)?;
        retired.push(Retired { revision, object, size, retired_at, is_live });
    }

    // The scan has hit its limit, so it may have missed some objects of the last revision (raft log index). All objects
    // of that revision are left for the next page.
    if is_cut && let Some(last) = retired.last().map(|retired| retired.revision) {
        retired.retain(|retired| retired.revision < last);
    }

    let usage = STORE_USAGE.get(rows, region)?.unwrap_or_default();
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
    let after = query.after.map(|digest| LOCATIONS.end_of((digest,)));
    let found = LOCATIONS.scan(rows, (), after.as_deref(), OBJECTS_PER_PAGE)?;
    let positions = found.iter().map(Row::key).collect::<Result<Vec<_>, _>>()?;

    // Each digest has one row per region. If the page is full, it may lack some rows of its last digest, so that digest
    // is left for the next page.
    let last = if found.len() == OBJECTS_PER_PAGE { positions.last().map(|(digest, _)| *digest) } else { None };
    let next = last.and_then(|last| positions.iter().rev().map(|(digest, _)| *digest).find(|digest| *digest != last));

    let mut objects = Vec::new();
    for (row, (digest, region)) in found.iter().zip(positions) {
        let is_for_next_page = next.is_some() && Some(digest) == last;
        if region != query.region || is_for_next_page {
            continue;
        }
        let Some(stored) = OBJECTS.get(rows, row)? else { continue };
        let location = row.value()?;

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
    for row in UPSTREAMS.scan(rows, (), None, usize::MAX)? {
        let upstream = row.key()?;
        let prefix = (upstream, repository);
        let after = query.after.map(|digest| CONTENT_ACCESS.key_bytes((upstream, repository, digest)));

        for row in CONTENT_ACCESS.scan(rows, prefix, after.as_deref(), OBJECTS_PER_PAGE)? {
            let (upstream, repository, digest) = row.key()?;
            let entry = EntryRef { upstream, repository, reference: Reference::Digest(digest) };
            entries.entry(digest).or_default().push(entry);
        }
    }
    let next = entries.keys().nth(OBJECTS_PER_PAGE - 1).copied();

    let mut objects = Vec::new();
    for (digest, own) in entries.into_iter().take(OBJECTS_PER_PAGE) {
        let key = (&digest, &query.region);
        let Some(stored) = OBJECTS.get(rows, key)? else { continue };
        let Some(location) = LOCATIONS.get(rows, key)? else { continue };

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
    let needed = ENTRY_USES.get(rows, entry)?.map(|needed| needed.at).filter(|at| at.0 > 0);
    let downloaded = single::usage(rows, entry)?.map(|usage| usage.downloaded_at);
    if let Some(used) = needed.max(downloaded) {
        return Ok(used);
    }

    let Reference::Digest(digest) = &entry.reference else { return Ok(Timestamp::default()) };
    let key = (entry.upstream, &entry.repository, digest);
    Ok(CONTENT_ACCESS.get(rows, key)?.map(|access| access.created_at).unwrap_or_default())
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
