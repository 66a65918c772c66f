//! The keys of cache entries, stored objects and downloads.

use std::cmp::Reverse;

use roadstead_proto::cache::entry::{ContentKind, EntryRef, ObjectKey, TagKey};
use roadstead_proto::cache::lease::LeaseKey;
use roadstead_proto::cache::object::{EvictionPosition, StoredObject};
use roadstead_proto::configuration::registry::{GroupId, RegionId, RegistryId, UpstreamId};
use roadstead_proto::configuration::upstream::{CredentialId, RegistryBaseUrl, SourceId};
use roadstead_proto::epoch::{Epoch, FencingToken};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, RepositoryName, Tag};
use roadstead_proto::time::Timestamp;

use super::encoding::{AsKey, Key, PrefixOf, stored_as, struct_key};
use super::parts::byte_key;

struct_key!(EntryRef { upstream: UpstreamId, repository: RepositoryName, reference: Reference });
struct_key!(TagKey { registry: RegistryId, repository: RepositoryName, tag: Tag });
struct_key!(ObjectKey { digest: Digest, token: FencingToken });

/// The first byte of a [`Reference`] in a key.
#[derive(Debug, Clone, Copy)]
pub enum ReferenceKind {
    Tag,
    Digest,
}

byte_key!(ReferenceKind { Tag = b't', Digest = b'd' });

impl Key for Reference {
    type Parts = ();

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        match ReferenceKind::read(bytes)? {
            ReferenceKind::Tag => Tag::read(bytes).map(Self::Tag),
            ReferenceKind::Digest => Digest::read(bytes).map(Self::Digest),
        }
    }
}

impl AsKey<Self> for Reference {
    fn write(&self, bytes: &mut Vec<u8>) {
        match self {
            Self::Tag(tag) => (ReferenceKind::Tag, tag).write(bytes),
            Self::Digest(digest) => (ReferenceKind::Digest, digest).write(bytes),
        }
    }
}

/// A manifest in a repository, and a tag or index that leads to it.
pub type ParentKey = (UpstreamId, RepositoryName, Digest, Reference);

/// The key which says that the tag or index `parent` leads to `manifest`.
pub fn parent_key(manifest: &Digest, parent: &EntryRef) -> impl AsKey<ParentKey> {
    (parent.upstream, &parent.repository, manifest, &parent.reference)
}

/// Selects only the tags of a manifest, or only its indexes.
impl PrefixOf<ParentKey> for (UpstreamId, &RepositoryName, &Digest, ReferenceKind) {
    fn write_prefix(&self, bytes: &mut Vec<u8>) {
        self.write(bytes);
    }
}

/// The position of a cache entry in the list of its upstream's entries.
#[derive(Debug, Clone)]
pub struct IndexKey {
    /// The generation of the upstream's cache in which the entry was recorded.
    pub epoch: Epoch,
    pub created_at: Timestamp,
    pub entry: EntryRef,
}

impl Key for IndexKey {
    type Parts = (UpstreamId, Epoch, Reverse<Timestamp>, RepositoryName, Reference);

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        let (upstream, epoch, Reverse(created_at), repository, reference) = Self::Parts::read(bytes)?;
        Some(Self { epoch, created_at, entry: EntryRef { upstream, repository, reference } })
    }
}

impl AsKey<Self> for IndexKey {
    fn write(&self, bytes: &mut Vec<u8>) {
        let EntryRef { upstream, repository, reference } = &self.entry;
        (upstream, self.epoch, Reverse(self.created_at), repository, reference).write(bytes);
    }
}

/// One of the two eviction queues of a group.
#[derive(Debug, Clone, Copy)]
pub enum QueueKind {
    /// Prefetched objects that no client has read.
    Unread,
    /// All objects except the prefetched ones that no client has read.
    Regular,
}

byte_key!(QueueKind { Unread = 0, Regular = 1 });

/// The place of an object in an eviction queue. Places compare like their stored form.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct QueuePlace {
    pub position: EvictionPosition,
    /// Of objects that were last used at the same time, manifests come before blobs.
    pub is_blob: bool,
    pub digest: Digest,
}

struct_key!(QueuePlace { position: EvictionPosition, is_blob: bool, digest: Digest });

/// An eviction queue, and a place in it.
pub type EvictionKey = (RegionId, GroupId, QueueKind, QueuePlace);

/// Where the stored copy of `digest` belongs in the eviction order.
pub fn eviction_key(region: &RegionId, digest: &Digest, object: &StoredObject) -> impl AsKey<EvictionKey> {
    let queue = if object.is_unread { QueueKind::Unread } else { QueueKind::Regular };
    let place = QueuePlace { position: object.position(), is_blob: object.kind == ContentKind::Blob, digest: *digest };
    (region, object.group, queue, place)
}

/// Selects the objects at one position of a queue.
impl PrefixOf<EvictionKey> for (&RegionId, GroupId, QueueKind, EvictionPosition) {
    fn write_prefix(&self, bytes: &mut Vec<u8>) {
        self.write(bytes);
    }
}

stored_as!(CredentialId: [u8; 16], |id| id.0, |bytes| Some(Self(bytes)));
struct_key!(SourceId { base: RegistryBaseUrl, credential: CredentialId });

const BLOB_LEASE: u8 = b'f';
const MANIFEST_LEASE: u8 = b'm';

impl Key for LeaseKey {
    type Parts = ();

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        match u8::read(bytes)? {
            BLOB_LEASE => Key::read(bytes).map(|(region, source, digest)| Self::Blob { region, source, digest }),
            MANIFEST_LEASE => EntryRef::read(bytes).map(Self::Manifest),
            _ => None,
        }
    }
}

impl AsKey<Self> for LeaseKey {
    fn write(&self, bytes: &mut Vec<u8>) {
        match self {
            Self::Blob { region, source, digest } => (BLOB_LEASE, region, source, digest).write(bytes),
            Self::Manifest(entry) => (MANIFEST_LEASE, entry).write(bytes),
        }
    }
}
