//! Builds and parses the keys of rows.

use std::str::FromStr;

use roadstead_proto::cache::entry::{ContentKind, EntryRef, ObjectKey, TagKey};
use roadstead_proto::cache::lease::{LeaseKey, SessionId};
use roadstead_proto::cache::object::{EvictionPosition, StoredObject};
use roadstead_proto::configuration::registry::{GroupId, RegionId, UpstreamId};
use roadstead_proto::configuration::rule::{Rule, TagPattern};
use roadstead_proto::configuration::upstream::RegistryBaseUrl;
use roadstead_proto::configuration::verdict::Verdict;
use roadstead_proto::epoch::{Epoch, FencingToken, Revision};
use roadstead_proto::image::digest::{Algorithm, Digest};
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::name::{Reference, RepositoryName, Tag};
use roadstead_proto::records::facts::FactsKey;
use roadstead_proto::time::Timestamp;

/// The key of the one row of `TableId::Counters`.
pub const COUNTERS_KEY: &[u8] = &[];

/// The key of the one row of `TableId::GitLab`.
pub const GITLAB_KEY: &[u8] = &[];

/// The key of a row that is identified by its id.
pub fn id_key(id: u64) -> [u8; 8] {
    id.to_be_bytes()
}

/// Builds a key from its parts.
#[derive(Default)]
pub(super) struct Key(pub(super) Vec<u8>);

impl Key {
    pub(super) fn id(mut self, id: u64) -> Self {
        self.0.extend_from_slice(&id.to_be_bytes());
        self
    }

    pub(super) fn text(mut self, text: &str) -> Self {
        self.0.extend_from_slice(text.as_bytes());
        self.0.push(0);
        self
    }

    pub(super) fn digest(self, digest: &Digest) -> Self {
        self.hash(digest.algorithm(), digest.hash())
    }

    /// Appends a digest's hash. To build a prefix for a scan, pass only its first bytes.
    pub(super) fn hash(mut self, algorithm: Algorithm, hash: &[u8]) -> Self {
        self.0.push(match algorithm {
            Algorithm::Sha256 => 1,
            Algorithm::Sha512 => 2,
        });
        self.0.extend_from_slice(hash);
        self
    }

    fn reference(mut self, reference: &Reference) -> Self {
        match reference {
            Reference::Tag(tag) => {
                self.0.push(b't');
                self.text(tag.as_str())
            }
            Reference::Digest(digest) => {
                self.0.push(b'd');
                self.digest(digest)
            }
        }
    }
}

/// Key of `TableId::Locations` and `TableId::Objects`.
pub fn location_key(digest: &Digest, region: &RegionId) -> Vec<u8> {
    Key::default().digest(digest).text(region.as_str()).0
}

/// The common prefix of all keys of a digest in `TableId::Locations` and in `TableId::References`.
pub fn digest_prefix(digest: &Digest) -> Vec<u8> {
    Key::default().digest(digest).0
}

/// A key that sorts after all `TableId::Locations` keys of a digest, because no region name contains the byte 255.
pub fn locations_end(digest: &Digest) -> Vec<u8> {
    let mut key = digest_prefix(digest);
    key.push(u8::MAX);
    key
}

/// The digest and region in a `TableId::Locations` key.
pub fn parse_location_key(key: &[u8]) -> Option<(Digest, RegionId)> {
    let mut parts = Parts(key);
    let location = (parts.digest()?, parts.text()?);
    parts.finish(location)
}

/// Common prefix of the `TableId::References` keys of a digest and an upstream.
pub fn upstream_references_prefix(digest: &Digest, upstream: UpstreamId) -> Vec<u8> {
    Key::default().digest(digest).id(upstream.0).0
}

/// Key of `TableId::References`.
pub fn reference_key(digest: &Digest, upstream: UpstreamId, repository: &RepositoryName) -> Vec<u8> {
    Key::default().digest(digest).id(upstream.0).text(repository.as_str()).0
}

pub fn entry_of_reference_key(key: &[u8]) -> Option<EntryRef> {
    let mut parts = Parts(key);
    let digest = parts.digest()?;
    let entry =
        EntryRef { upstream: UpstreamId(parts.id()?), repository: parts.text()?, reference: Reference::Digest(digest) };
    parts.finish(entry)
}

/// The key of a region in `TableId::StoreUsage`. It is also the prefix of the region's keys in `TableId::EvictionOrder`,
/// `TableId::GroupUsage` and `TableId::RetiredObjects`.
pub fn region_key(region: &RegionId) -> Vec<u8> {
    Key::default().text(region.as_str()).0
}

/// Key of `TableId::GroupUsage`.
pub fn group_usage_key(region: &RegionId, group: GroupId) -> Vec<u8> {
    Key(region_key(region)).id(group.0).0
}

pub fn group_of_usage_key(key: &[u8]) -> Option<GroupId> {
    let mut parts = Parts(key);
    let _: RegionId = parts.text()?;
    let group = GroupId(parts.id()?);
    parts.finish(group)
}

/// One of the two eviction queues of a group. The discriminant is stored in keys.
#[derive(Debug, Clone, Copy)]
pub enum QueueKind {
    /// Prefetched objects that no client has read.
    Unread = 0,
    /// All objects except the prefetched ones that no client has read.
    Regular = 1,
}

impl QueueKind {
    /// The queue that `object` is in.
    pub fn of(object: &StoredObject) -> Self {
        if object.is_unread { Self::Unread } else { Self::Regular }
    }
}

/// The common prefix of the `TableId::EvictionOrder` keys in one of the two eviction queues of a group (tenant).
pub fn group_queue(region: &RegionId, group: GroupId, kind: QueueKind) -> Vec<u8> {
    let mut key = group_usage_key(region, group);
    key.push(kind as u8);
    key
}

/// Key of `TableId::EvictionOrder`. `queue` is a [`group_queue`]. Of objects that were last used at the same time, manifests come before blobs.
pub fn eviction_key(queue: &[u8], position: EvictionPosition, kind: ContentKind, digest: &Digest) -> Vec<u8> {
    let mut key = Key(eviction_position(queue, position));
    key.0.push(match kind {
        ContentKind::Manifest => 0,
        ContentKind::Blob => 1,
    });
    key.digest(digest).0
}

/// A key that sorts just before all objects at `position` in an eviction queue. `queue` is the key prefix of that
/// queue.
pub fn eviction_position(queue: &[u8], position: EvictionPosition) -> Vec<u8> {
    Key(queue.to_vec()).id(position.0).0
}

/// Parses an [`eviction_key`] whose queue prefix has been removed. Returns the position in the eviction order, and the
/// digest.
pub fn parse_eviction_key(key: &[u8]) -> Option<(EvictionPosition, Digest)> {
    let mut parts = Parts(key);
    let position = EvictionPosition(parts.id()?);
    parts.take(1)?;
    let digest = parts.digest()?;
    parts.finish((position, digest))
}

/// The start key for a scan of `TableId::RetiredObjects`. The scan finds the region's objects that were marked for
/// deletion after the raft log index `revision`.
pub fn retired_after(region: &RegionId, revision: Revision) -> Vec<u8> {
    Key(region_key(region)).id(revision.0.saturating_add(1)).0
}

/// The key of an object that awaits deletion, in `TableId::RetiredObjects`. `revision` is the raft log index at which it
/// was marked.
pub fn retired_key(region: &RegionId, revision: Revision, object: &ObjectKey) -> Vec<u8> {
    Key(region_key(region)).id(revision.0).digest(&object.digest).id(object.token.0).0
}

/// Parses a [`retired_key`]. Returns the raft log index at which the object was marked for deletion, and the object.
pub fn parse_retired_key(key: &[u8]) -> Option<(Revision, ObjectKey)> {
    let mut parts = Parts(key);
    let _: RegionId = parts.text()?;
    let revision = Revision(parts.id()?);
    let object = ObjectKey { digest: parts.digest()?, token: FencingToken(parts.id()?) };
    parts.finish((revision, object))
}

/// Key of `TableId::ContentAccess`, `TableId::Descriptors` and `TableId::Children`.
pub fn content_key(upstream: UpstreamId, repository: &RepositoryName, digest: &Digest) -> Vec<u8> {
    Key::default().id(upstream.0).text(repository.as_str()).digest(digest).0
}

/// Key of `TableId::Tags` and `TableId::MissingSignatures`.
pub fn tag_key(upstream: UpstreamId, repository: &RepositoryName, tag: &Tag) -> Vec<u8> {
    Key::default().id(upstream.0).text(repository.as_str()).text(tag.as_str()).0
}

/// The common prefix of all `TableId::Tags` and `TableId::ContentAccess` keys of a repository at an upstream.
pub fn repository_prefix(upstream: UpstreamId, repository: &RepositoryName) -> Vec<u8> {
    Key::default().id(upstream.0).text(repository.as_str()).0
}

/// Key of `TableId::Pins`.
pub fn pin_key(group: GroupId, pin: &Rule) -> Vec<u8> {
    Key::default().id(group.0).text(pin.image.as_str()).text(pin.tag.as_ref().map_or("", TagPattern::as_str)).0
}

/// Key of `TableId::Verdicts`. It begins with the [`digest_prefix`].
pub fn verdict_key(verdict: &Verdict) -> Vec<u8> {
    let group = verdict.group.map_or(0, |group| group.0);
    let name = verdict.name.as_deref().unwrap_or_default();

    let mut key = Key::default().digest(&verdict.digest).id(group).text(name);
    if let Some(cause) = &verdict.cause {
        key = key.digest(cause).id(verdict.only_in.map_or(0, |group| group.0));
    }
    key.0
}

/// The common prefix of the `TableId::DigestFacts` keys of a full name.
pub fn facts_prefix(group: GroupId, name: &str) -> Vec<u8> {
    Key::default().id(group.0).text(name).0
}

/// Key of `TableId::DigestFacts`.
pub fn facts_key(key: &FactsKey) -> Vec<u8> {
    Key(facts_prefix(key.group, &key.name)).digest(&key.digest).0
}

/// Parses a [`facts_key`]. `None` for the key of a group's count.
pub fn parse_facts_key(key: &[u8]) -> Option<FactsKey> {
    let mut parts = Parts(key);
    let key = FactsKey {
        group: GroupId(parts.id()?),
        name: FullName::from_stored(parts.text::<String>()?),
        digest: parts.digest()?,
    };
    parts.finish(key)
}

/// Key of `TableId::Parents`: the tag or index `parent` leads to `manifest`.
pub fn parent_key(manifest: &Digest, parent: &EntryRef) -> Vec<u8> {
    Key(content_key(parent.upstream, &parent.repository, manifest)).reference(&parent.reference).0
}

/// Parses the tag or index from a [`parent_key`]. `prefix` is the length of the [`content_key`] at its start.
pub fn parent_of_key(key: &[u8], prefix: usize) -> Option<Reference> {
    Parts(key.get(prefix..)?).reference()
}

/// Key of `TableId::Routes`.
pub fn route_key(key: &TagKey) -> Vec<u8> {
    Key::default().id(key.registry.0).text(key.repository.as_str()).text(key.tag.as_str()).0
}

/// Key of `TableId::Usage`, `TableId::EntryUses` and `TableId::Purges`.
pub fn entry_key(entry: &EntryRef) -> Vec<u8> {
    Key::default().id(entry.upstream.0).text(entry.repository.as_str()).reference(&entry.reference).0
}

/// The common prefix of all `TableId::Indexed` keys of an upstream in one generation (epoch) of its cache.
pub fn indexed_prefix(upstream: UpstreamId, epoch: Epoch) -> Vec<u8> {
    Key::default().id(upstream.0).id(epoch.0).0
}

/// The key at which a scan of `TableId::Indexed` starts, to list an upstream's cache entries created at `at` or earlier.
/// The time is inverted, because the table is sorted newest first.
pub fn indexed_since(upstream: UpstreamId, epoch: Epoch, at: Timestamp) -> Vec<u8> {
    Key(indexed_prefix(upstream, epoch)).id(u64::MAX - at.0).0
}

/// Key of `TableId::Indexed`: the newest entries come first.
pub fn indexed_key(epoch: Epoch, created_at: Timestamp, entry: &EntryRef) -> Vec<u8> {
    let EntryRef { upstream, repository, reference } = entry;
    Key(indexed_since(*upstream, epoch, created_at)).text(repository.as_str()).reference(reference).0
}

/// A cursor that parses a key part by part. Its methods return `None` if the key does not have the expected form.
pub(super) struct Parts<'a>(pub(super) &'a [u8]);

impl<'a> Parts<'a> {
    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(count)?;
        self.0 = rest;
        Some(taken)
    }

    pub(super) fn id(&mut self) -> Option<u64> {
        self.take(8)?.try_into().ok().map(u64::from_be_bytes)
    }

    pub(super) fn text<T: FromStr>(&mut self) -> Option<T> {
        let length = self.0.iter().position(|byte| *byte == 0)?;
        let text = self.take(length)?;
        self.take(1)?;
        std::str::from_utf8(text).ok()?.parse().ok()
    }

    pub(super) fn digest(&mut self) -> Option<Digest> {
        let algorithm = match self.take(1)? {
            [1] => Algorithm::Sha256,
            [2] => Algorithm::Sha512,
            _ => return None,
        };
        Digest::from_hash(algorithm, self.take(algorithm.hash_len())?)
    }

    fn reference(&mut self) -> Option<Reference> {
        match self.take(1)? {
            b"t" => self.text().map(Reference::Tag),
            b"d" => self.digest().map(Reference::Digest),
            _ => None,
        }
    }

    /// Parses a whole key that consists of an upstream, a repository and a reference.
    fn entry(mut self, reference: fn(&mut Self) -> Option<Reference>) -> Option<EntryRef> {
        let entry =
            EntryRef { upstream: UpstreamId(self.id()?), repository: self.text()?, reference: reference(&mut self)? };
        self.finish(entry)
    }

    fn finish<T>(self, value: T) -> Option<T> {
        self.0.is_empty().then_some(value)
    }
}

/// The upstream and the generation (epoch) of its cache in an [`indexed_key`].
pub fn indexed_group(key: &[u8]) -> Option<(UpstreamId, Epoch)> {
    let mut parts = Parts(key);
    Some((UpstreamId(parts.id()?), Epoch(parts.id()?)))
}

/// A key that sorts after all `TableId::Indexed` keys of an upstream in one generation (epoch) of its cache.
pub fn indexed_end(upstream: UpstreamId, epoch: Epoch) -> Vec<u8> {
    indexed_prefix(upstream, Epoch(epoch.0.saturating_add(1)))
}

/// The entry in an [`indexed_key`], and its creation time.
pub fn parse_indexed_key(key: &[u8]) -> Option<(EntryRef, Timestamp)> {
    let mut parts = Parts(key);
    let upstream = UpstreamId(parts.id()?);
    parts.take(8)?;
    let created_at = Timestamp(u64::MAX - parts.id()?);
    let entry = EntryRef { upstream, repository: parts.text()?, reference: parts.reference()? };
    parts.finish((entry, created_at))
}

pub fn entry_of_key(key: &[u8]) -> Option<EntryRef> {
    Parts(key).entry(Parts::reference)
}

pub fn entry_of_tag_key(key: &[u8]) -> Option<EntryRef> {
    Parts(key).entry(|parts| parts.text().map(Reference::Tag))
}

pub fn entry_of_content_key(key: &[u8]) -> Option<EntryRef> {
    Parts(key).entry(|parts| parts.digest().map(Reference::Digest))
}

/// Key of `TableId::DigestOrigins`.
pub fn digest_origin_key(base: &RegistryBaseUrl, digest: &Digest) -> Vec<u8> {
    Key::default().text(base.as_str()).digest(digest).0
}

/// Parses the id of a gateway's session from a `TableId::Sessions` key.
pub fn session_of_key(key: &[u8]) -> Option<SessionId> {
    key.try_into().ok().map(|bytes| SessionId(u64::from_be_bytes(bytes)))
}

/// Key of `TableId::Leases`.
pub fn lease_key(key: &LeaseKey) -> Vec<u8> {
    match key {
        LeaseKey::Blob { region, source, digest } => {
            let mut key = Key(vec![b'f']).text(region.as_str()).text(source.base.as_str());
            key.0.extend_from_slice(&source.credential.0);
            key.digest(digest).0
        }
        LeaseKey::Manifest(entry) => {
            let mut key = vec![b'm'];
            key.extend_from_slice(&entry_key(entry));
            key
        }
    }
}
