//! Builds and parses the keys of rows.

use std::str::FromStr;

use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::image::digest::{Algorithm, Digest};
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::records::notices::Outbox;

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

/// Key of `TableId::Outboxes`.
pub fn outbox_key(group: GroupId, webhook: &str) -> Vec<u8> {
    Key::default().id(group.0).text(webhook).0
}

/// Key of `TableId::AnnouncedEvents`. It includes the webhook's creation time, so that a new webhook of the same name
/// starts afresh.
pub fn announced_key(group: GroupId, outbox: &Outbox, event: u64) -> Vec<u8> {
    Key(outbox_key(group, &outbox.webhook)).id(outbox.created_at.0).id(event).0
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
}
