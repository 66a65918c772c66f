//! Builds and parses the keys of rows.

use std::str::FromStr;

use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::image::digest::{Algorithm, Digest};
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::name::{Reference, RepositoryName, Tag};
use roadstead_proto::records::facts::FactsKey;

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

pub fn entry_of_tag_key(key: &[u8]) -> Option<EntryRef> {
    Parts(key).entry(|parts| parts.text().map(Reference::Tag))
}
