//! Fills a member's state with a given number of cache entries, for measurements.
//!
//! The rows are those that pulls would have written, for images of eight entries each: a manifest with its tag and
//! route, and the seven blobs that it describes, each with its location, content access, origin and last use. They
//! are written in key order into a new state file that replaces the old one, like the rows of a snapshot. Written by
//! commands through the log, ten million entries would take hours.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use roadstead_proto::cache::entry::{
    BlobLocation, ContentAccess, ContentKind, Descriptor, EntryRef, ObjectKey, Route, TagEntry, TagKey, Usage,
};
use roadstead_proto::cache::object::{GroupUsage, StoreUsage, StoredObject};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{RegionId, Registry};
use roadstead_proto::configuration::rule::CheckName;
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::epoch::{FencingToken, Revision};
use roadstead_proto::image::digest::{Algorithm, Digest};
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::media_type::{MediaType, OCI_MANIFEST};
use roadstead_proto::image::name::{Reference, RepositoryName};
use roadstead_proto::metadata::row::{EntryCount, Indexed, LastUse};
use roadstead_proto::records::checks::{CheckPriority, CheckRun, CheckSource};
use roadstead_proto::records::facts::{DigestRecord, FactsCount, FactsKey};
use roadstead_proto::time::{DAY, Timestamp};
use roadstead_state::read;
use roadstead_state::rows::{RowsError, RowsMut};
use roadstead_state::table::{
    AsKey, CONTENT_ACCESS, DESCRIPTORS, DIGEST_FACTS, DIGEST_ORIGINS, ENTRY_COUNTS, EVICTION_ORDER, Empty,
    FACTS_COUNTS, GROUP_USAGE, INDEXED, IndexKey, Key, LOCATIONS, OBJECTS, REFERENCES, ROUTES, STORE_USAGE, TAGS,
    Table, TableId, USAGE, Value, eviction_key,
};

use crate::store::files::{damaged, failed};
use crate::store::full_disk::Disk;
use crate::store::rows::WriteRows;
use crate::store::state::StateFile;

/// Number of entries of one image.
pub const ENTRIES_PER_IMAGE: u64 = 8;
/// Number of tags in each generated repository.
const TAGS_PER_REPOSITORY: u64 = 10;

/// Adds `entries` cache entries to the state of a stopped member. Returns the number of rows written. The state must
/// have one registry with one upstream.
///
/// # Errors
/// Returns an error if the state cannot be read or written, or has no upstream.
pub fn fill(directory: &Path, entries: u64) -> io::Result<u64> {
    let state = StateFile::open(Disk::plain(), directory)?;
    let old = state.read()?;
    let configuration = read::configuration(old.rows(), Revision(0)).map_err(failed)?;
    let images = Images::new(&configuration, entries)?;
    let mut rows = 0;
    state.replace(|new| {
        old.for_each(|key, value| new.put_whole(key, value))?;
        rows = images.write(new).map_err(failed)?;
        old.applied_state()
    })?;
    Ok(rows)
}

/// Adds `digests` digests to the state of a stopped member. Each was pulled and passed all `checks` at `now`, and is due
/// again a day later. Their manifests are not cached, as after an eviction. The state must have one registry with one
/// upstream, and no facts.
///
/// # Errors
/// Returns an error if the state cannot be read or written, or has no upstream.
pub fn fill_passes(directory: &Path, digests: u64, checks: &[CheckName], now: Timestamp) -> io::Result<()> {
    let state = StateFile::open(Disk::plain(), directory)?;
    let old = state.read()?;
    let configuration = read::configuration(old.rows(), Revision(0)).map_err(failed)?;
    let images = Images::new(&configuration, digests * ENTRIES_PER_IMAGE)?;
    state.replace(|new| {
        old.for_each(|key, value| new.put_whole(key, value))?;
        images.write_passes(new, checks, now).map_err(failed)?;
        old.applied_state()
    })
}

/// Lets `change` read and write the rows of a stopped member in one transaction, without the raft log.
///
/// # Errors
/// Returns an error if the state cannot be read or written.
pub fn edit(directory: &Path, change: impl FnOnce(&mut dyn RowsMut) -> Result<(), RowsError>) -> io::Result<()> {
    let state = StateFile::open(Disk::plain(), directory)?;
    let old = state.read()?;
    state.replace(|new| {
        old.for_each(|key, value| new.put_whole(key, value))?;
        change(new).map_err(failed)?;
        old.applied_state()
    })
}

/// The number of rows, and the bytes of their keys and values, in each table of a stopped member that has rows.
///
/// # Errors
/// Returns an error if the state cannot be read.
pub fn table_sizes(directory: &Path) -> io::Result<BTreeMap<TableId, (u64, u64)>> {
    let mut sizes = BTreeMap::new();
    StateFile::open(Disk::plain(), directory)?.read()?.for_each(|key, value| {
        let table = key.first_chunk().and_then(|id| TableId::from_id(u16::from_be_bytes(*id)));
        let (rows, bytes) = sizes.entry(table.ok_or_else(|| damaged("a row has an unknown table"))?).or_insert((0, 0));
        *rows += 1;
        *bytes += (key.len() + value.len()) as u64;
        Ok(())
    })?;
    Ok(sizes)
}

/// The tag of image `number`. It does not depend on the number of entries.
pub fn tag_of(registry: &Registry, number: u64) -> TagKey {
    let tag = format!("1.{}", number % TAGS_PER_REPOSITORY).parse().expect("a tag");
    TagKey { registry: registry.id, repository: repository(number / TAGS_PER_REPOSITORY), tag }
}

/// The keys of the objects that `fill` creates for `entries` cache entries, in the order of their digests.
pub fn objects(entries: u64) -> impl Iterator<Item = ObjectKey> {
    let entries = entries / ENTRIES_PER_IMAGE * ENTRIES_PER_IMAGE;
    (0..entries).map(move |entry| object(entry, entries))
}

/// The digest is random, but ascending with `entry`, so that rows are written in key order.
fn object(entry: u64, entries: u64) -> ObjectKey {
    let mut hash = Digest::sha256(&entry.to_be_bytes()).hash().to_vec();
    let step = u64::MAX / entries.max(1);
    hash[..8].copy_from_slice(&(entry * step).to_be_bytes());
    let digest = Digest::from_hash(Algorithm::Sha256, &hash).expect("a SHA-256 hash");
    ObjectKey { digest, token: FencingToken(entry + 10) }
}

fn repository(number: u64) -> RepositoryName {
    format!("team-{:04}/service-{number:08}", number / 1000).parse().expect("a name")
}

struct Images<'a> {
    registry: &'a Registry,
    upstream: &'a Upstream,
    images: u64,
    region: RegionId,
}

impl<'a> Images<'a> {
    fn new(configuration: &'a Configuration, entries: u64) -> io::Result<Self> {
        let missing = || damaged("the state has no registry with an upstream");
        let registry = configuration.registries.first().ok_or_else(missing)?;
        let upstream = configuration.upstreams.first().ok_or_else(missing)?;
        Ok(Self { registry, upstream, images: entries / ENTRIES_PER_IMAGE, region: RegionId::default_region() })
    }

    fn entries(&self) -> u64 {
        self.images * ENTRIES_PER_IMAGE
    }

    fn digest(&self, entry: u64) -> Digest {
        object(entry, self.entries()).digest
    }

    fn repository_of(&self, entry: u64) -> RepositoryName {
        repository(entry / ENTRIES_PER_IMAGE / TAGS_PER_REPOSITORY)
    }

    fn entry(&self, entry: u64) -> EntryRef {
        let reference = Reference::Digest(self.digest(entry));
        EntryRef { upstream: self.upstream.id, repository: self.repository_of(entry), reference }
    }

    /// The first entry of each generated image is its manifest, and the others are its blobs.
    fn kind(entry: u64) -> ContentKind {
        if entry.is_multiple_of(ENTRIES_PER_IMAGE) { ContentKind::Manifest } else { ContentKind::Blob }
    }

    fn media_type(entry: u64) -> MediaType {
        match Self::kind(entry) {
            ContentKind::Manifest => OCI_MANIFEST.parse().expect("a media type"),
            ContentKind::Blob => "application/vnd.oci.image.layer.v1.tar+gzip".parse().expect("a media type"),
        }
    }

    /// Writes the facts about each image's manifest, with a passed run of each check and its place in the queue.
    fn write_passes(&self, rows: &mut WriteRows<'_>, checks: &[CheckName], now: Timestamp) -> Result<(), RowsError> {
        let group = self.registry.group;
        let host = self.upstream.naming_for(group).host();
        let count = FactsCount { rows: self.images, ..FactsCount::default() };
        FACTS_COUNTS.put(rows, group, &count)?;

        for image in 0..self.images {
            let digest = self.digest(image * ENTRIES_PER_IMAGE);
            let TagKey { repository, tag, .. } = tag_of(self.registry, image);
            let source = CheckSource {
                registry: self.registry,
                upstream: self.upstream.id,
                host: &host,
                repository: &repository,
            };
            let mut passed = Vec::new();
            for check in checks {
                let request = source.request(digest, Some(&tag), check, CheckPriority::Repeat);
                let run = CheckRun {
                    checked_at: Some(now),
                    due_at: now.after(DAY),
                    passed_by: vec!["worker".to_owned()],
                    ..CheckRun::new(request, now)
                };
                roadstead_state::store_run(rows, &run)?;
                passed.extend(run.passes());
            }

            let key = FactsKey { group, name: FullName::new(&host, &repository), digest };
            let record = DigestRecord {
                confirmed_at: Some(now),
                last_used_at: Some(now),
                passed,
                ..DigestRecord::new(Some(self.upstream.id), repository, now)
            };
            DIGEST_FACTS.put(rows, key, &record)?;
        }
        Ok(())
    }

    fn write(&self, rows: &mut WriteRows<'_>) -> Result<u64, RowsError> {
        let mut rows = CountedRows { rows, count: 0 };
        let id = self.upstream.id;
        for entry in 0..self.entries() {
            let key = object(entry, self.entries());
            let location = BlobLocation { key, size: 1 << 20, stored_at: Timestamp(1) };
            rows.put(LOCATIONS, (&key.digest, &self.region), &location)?;
        }
        for entry in 0..self.entries() {
            let access = ContentAccess {
                size: 1 << 20,
                media_type: Self::media_type(entry),
                kind: Self::kind(entry),
                created_at: Timestamp(1),
                create_revision: Revision(1),
                upstream_epoch: self.upstream.epoch,
            };
            rows.put(CONTENT_ACCESS, (id, &self.repository_of(entry), &self.digest(entry)), &access)?;
        }
        for image in 0..self.images {
            let key = tag_of(self.registry, image);
            let tag = TagEntry {
                upstream_etag: Some("\"0123456789abcdef\"".to_owned()),
                ..TagEntry::confirmed(None, self.digest(image * ENTRIES_PER_IMAGE), self.upstream.epoch, Timestamp(1))
            };
            rows.put(TAGS, (id, &key.repository, &key.tag), &tag)?;
        }
        for image in 0..self.images {
            let key = tag_of(self.registry, image);
            let served = EntryRef { upstream: id, repository: key.repository, reference: Reference::Tag(key.tag) };
            let route = Route { served, previous: None, not_here: Vec::new(), routing: self.registry.routing };
            rows.put(ROUTES, tag_of(self.registry, image), &route)?;
        }
        for entry in (0..self.entries()).filter(|entry| Self::kind(*entry) == ContentKind::Blob) {
            let digest = self.digest(entry);
            let descriptor =
                Descriptor { digest, size: 1 << 20, media_type: Self::media_type(entry), kind: ContentKind::Blob };
            rows.put(DESCRIPTORS, (id, &self.repository_of(entry), &digest), &descriptor)?;
        }
        for entry in 0..self.entries() {
            let usage = Usage { downloads: entry % 1000, downloaded_at: Timestamp(1) };
            rows.put(USAGE, self.entry(entry), &usage)?;
        }
        for entry in 0..self.entries() {
            let key = (&self.upstream.settings.url.base(), &self.digest(entry));
            rows.put(DIGEST_ORIGINS, key, &LastUse { at: Timestamp(1) })?;
        }
        let Upstream { epoch, group, .. } = *self.upstream;
        for entry in 0..self.entries() {
            let digest = self.digest(entry);
            let kind = Self::kind(entry);
            let last_used = Timestamp(1);
            let object =
                StoredObject { size: 1 << 20, kind, last_used, protected_position: None, group, is_unread: false };
            let indexed = Indexed { kind, descriptors: 0, other_group: None };
            rows.put(INDEXED, IndexKey { epoch, created_at: last_used, entry: self.entry(entry) }, &indexed)?;
            rows.put(REFERENCES, (&digest, id, &self.repository_of(entry)), &Empty)?;
            rows.put(OBJECTS, (&digest, &self.region), &object)?;
            rows.put(EVICTION_ORDER, eviction_key(&self.region, &digest, &object), &Empty)?;
        }
        let entries = self.entries();
        let bytes = entries << 20;
        let counted = EntryCount { entries, ..EntryCount::empty(epoch) };
        rows.put(ENTRY_COUNTS, id, &counted)?;
        let usage = StoreUsage { live_objects: entries, live_bytes: bytes, ..StoreUsage::default() };
        rows.put(STORE_USAGE, &self.region, &usage)?;
        rows.put(GROUP_USAGE, (&self.region, group), &GroupUsage { bytes, unread_bytes: 0 })?;
        Ok(rows.count)
    }
}

/// Writes rows and counts them.
struct CountedRows<'a> {
    rows: &'a mut dyn RowsMut,
    count: u64,
}

impl CountedRows<'_> {
    fn put<K: Key, V: Value>(&mut self, table: Table<K, V>, key: impl AsKey<K>, value: &V) -> Result<(), RowsError> {
        self.count += 1;
        table.put(self.rows, key, value)
    }
}
