//! The metadata records of cached tags, manifests and blobs.
//!
//! A manifest or blob has two kinds of record. A [`ContentAccess`] says that a repository may serve it, and a
//! [`BlobLocation`] says where a region stores its bytes. [`FetchedContent`](super::lease::FetchedContent) writes them,
//! and [`ContentView`](crate::metadata::query::ContentView) reads them.

use std::fmt;

use crate::configuration::registry::{GroupId, RegistryId, UpstreamId};
use crate::epoch::{Epoch, FencingToken, Revision};
use crate::image::digest::Digest;
use crate::image::media_type::MediaType;
use crate::image::name::{Reference, RepositoryName, Tag};
use crate::image::tag_history::{SeenDigest, TagHistory};
use crate::time::Timestamp;

/// One entry of one upstream's cache: a manifest under a tag, a manifest under a digest, or a blob.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EntryRef {
    pub upstream: UpstreamId,
    /// The repository, as clients name it.
    pub repository: RepositoryName,
    /// The tag or digest.
    pub reference: Reference,
}

impl EntryRef {
    /// The path of the entry below the upstream's address, such as `library/alpine/manifests/3.20`. The management API
    /// shows it as `relative_path`.
    pub fn relative_path(&self, kind: ContentKind) -> String {
        let kind = match kind {
            ContentKind::Manifest => "manifests",
            ContentKind::Blob => "blobs",
        };
        format!("{}/{kind}/{}", self.repository, self.reference)
    }
}

/// A cached tag, manifest or blob, with the details that the management API lists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CachedEntry {
    pub entry: EntryRef,
    /// Whether the entry is a manifest or a blob.
    pub kind: ContentKind,
    /// The digest of the manifest or blob. For a tag, the digest that the tag points to.
    pub digest: Digest,
    /// When the upstream last confirmed that this entry is current.
    pub checked_at: Timestamp,
    /// When the entry was first cached.
    pub created_at: Timestamp,
    /// When the tag last moved to another digest.
    pub updated_at: Timestamp,
    /// The upstream's own `ETag`; only for tags.
    pub upstream_etag: Option<String>,
    /// The size and media type of the content. `None` for a tag whose manifest was deleted from the cache.
    pub content: Option<ContentAccess>,
    /// How often and when the entry was downloaded; zero if it was not.
    pub usage: Usage,
}

/// The name of an object in the object store. It consists of the content's digest and a number that is unique to the
/// download (the fencing token of its lease). Two downloads of one digest thus write different objects, so a delayed
/// DELETE of the first cannot remove the second.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectKey {
    /// The digest of the object's bytes.
    pub digest: Digest,
    /// The fencing token of the download lease under which the object was written. It makes the name unique to one
    /// writer.
    pub token: FencingToken,
}

impl fmt::Display for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.digest, self.token)
    }
}

/// The stored object that currently has the bytes of a digest in one region. This record only says where the bytes are.
/// Serving them also requires a `ContentAccess` record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct BlobLocation {
    pub key: ObjectKey,
    /// The size of the stored object in bytes.
    pub size: u64,
    /// When the object was stored.
    pub stored_at: Timestamp,
}

/// Permits one repository of an upstream to serve a digest. A gateway serves stored bytes only if this record exists.
///
/// The record is written when this upstream has delivered the whole content and the digest has been verified. It is
/// also written without a download if another upstream with the same registry address has delivered the content. In
/// that case, a HEAD request with this upstream's credentials, over verified TLS, must confirm that the repository has
/// the content.
///
/// A manifest that references the digest is not enough. Otherwise any user could read another tenant's layer, by adding
/// an upstream that serves a manifest with the layer's digest.
///
/// The record is valid until the entry is purged, or the upstream's URL or user name changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContentAccess {
    /// Size of the content in bytes.
    pub size: u64,
    /// The media type the upstream sent, byte for byte; for a blob, usually `application/octet-stream`.
    pub media_type: MediaType,
    /// Whether the content is a manifest or a blob.
    pub kind: ContentKind,
    /// When this record was first written. A later download of the same content does not change it.
    pub created_at: Timestamp,
    /// The revision (raft log index) at which this record was first written. Zero if a gateway has built the value
    /// itself, and has not read it from the metadata.
    pub create_revision: Revision,
    /// The upstream's cache generation (epoch) when this record was written. Purging the upstream's cache, or changing
    /// its URL or user name, raises the epoch and so invalidates the record.
    pub upstream_epoch: Epoch,
}

/// The two kinds of content a registry serves under a digest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ContentKind {
    /// Served under `/manifests/`.
    Manifest,
    /// Served under `/blobs/`.
    Blob,
}

/// A cached tag of one upstream: the digest that the upstream last returned for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TagEntry {
    /// The digest of the manifest that the tag pointed to.
    pub digest: Digest,
    /// When the upstream last confirmed the digest. The tag's TTL counts from this time.
    pub checked_at: Timestamp,
    /// When the tag was first cached.
    pub created_at: Timestamp,
    /// When the tag last moved to another digest.
    pub updated_at: Timestamp,
    /// The upstream's own `ETag`, for information: it is not always the digest, and is never compared with an `ETag` of
    /// the gateway.
    pub upstream_etag: Option<String>,
    pub answer: TagAnswer,
    /// The upstream's cache generation (epoch) when the tag was recorded. Purging the upstream's cache, or changing its
    /// URL or user name, raises the epoch and so invalidates this entry.
    pub upstream_epoch: Epoch,
    /// The digests that the tag has pointed to, beginning with the current one. The history is kept when the cache is
    /// purged, because rules that delay new digests (cooldowns) need to know the age of each digest.
    pub history: TagHistory,
}

/// What an upstream last said about a tag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TagAnswer {
    /// The tag names the entry's digest.
    Image,
    /// The upstream no longer has the tag, or no longer lets its account read it. The image is kept for an outage,
    /// because a registry that is about to fail may say so first.
    Gone {
        /// When the upstream first said so.
        since: Timestamp,
    },
    /// The tag is gone for good, or the upstream blocks it. The image is not served for it again.
    Withdrawn,
    /// The upstream has never had this signature tag. The entry's other fields are placeholders.
    Missing,
}

/// Whether a cached tag may be served.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    /// The cached tag is served without asking the upstream.
    Fresh,
    /// The upstream is asked first. The cached tag is served if the upstream fails.
    Stale,
    /// The upstream is asked first. The cached tag is too old to be served if the upstream fails.
    Expired,
}

impl TagEntry {
    /// Builds the new entry after an upstream has answered at `now` that the tag points to `digest`. `before` is the
    /// previous entry, if any.
    pub fn confirmed(before: Option<&Self>, digest: Digest, upstream_epoch: Epoch, now: Timestamp) -> Self {
        let seen = SeenDigest::new(digest, now);
        let history = match before {
            Some(before) => before.history.with(seen),
            None => [seen].into_iter().collect(),
        };

        let before = before.filter(|before| before.upstream_epoch == upstream_epoch);
        let updated_at = match before {
            Some(before) if before.digest == digest => before.updated_at,
            _ => now,
        };

        Self {
            digest,
            history,
            checked_at: now,
            created_at: before.map_or(now, |before| before.created_at),
            updated_at,
            upstream_etag: None,
            answer: TagAnswer::Image,
            upstream_epoch,
        }
    }

    /// A placeholder entry that caches a 404 for a signature tag (such as `sha256-<hex>.sig`) that the upstream has
    /// never delivered.
    pub fn missing(upstream_epoch: Epoch) -> Self {
        Self {
            answer: TagAnswer::Missing,
            history: TagHistory::default(),
            ..Self::confirmed(None, Digest::sha256(b""), upstream_epoch, Timestamp(0))
        }
    }

    /// Whether the upstream had the tag when it was last asked.
    pub fn exists(&self) -> bool {
        self.answer == TagAnswer::Image
    }
}

/// Records which upstream serves a tag for a virtual registry. A gateway finds that upstream by asking the registry's
/// upstreams in order of priority.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Route {
    /// The cached tag that the name gets. It has another repository if it is an official image or a replacement.
    pub served: EntryRef,
    /// The cached tag that the name got before `served`. The state machine sets this field.
    pub previous: Option<EntryRef>,
    /// The upstreams with a higher priority, which did not have the tag, in order.
    pub not_here: Vec<Absence>,
    /// The version of the registry's upstream configuration ([`crate::configuration::registry::Registry::routing`])
    /// when the tag was looked up. If the upstreams, their order or their rules change, the version changes and this
    /// record is no longer valid.
    pub routing: Revision,
}

/// An upstream that was passed over, so that a later one serves the tag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Absence {
    pub upstream: UpstreamId,
    /// When the upstream was last asked for the tag.
    pub asked_at: Timestamp,
    /// How many times in a row that has been recorded.
    pub times: u32,
}

/// A tag of a virtual registry.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct TagKey {
    pub registry: RegistryId,
    /// The repository, as the client named it.
    pub repository: RepositoryName,
    pub tag: Tag,
}

/// A blob or manifest that a cached manifest refers to. The descriptor is enough to answer a HEAD request for that
/// content, and to choose the upstream to download it from. It grants no access to stored bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Descriptor {
    pub digest: Digest,
    /// The size of the content in bytes, as the referring manifest states it.
    pub size: u64,
    /// The media type of the content, as the referring manifest states it.
    pub media_type: MediaType,
    /// Whether the content is fetched under `/manifests/` or `/blobs/`.
    pub kind: ContentKind,
}

/// How clients have used one cache entry since the gateway last reported its usage counts to the metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Touch {
    /// The entry that was read.
    pub entry: EntryRef,
    /// The group whose clients read the cache entry.
    pub group: GroupId,
    /// Downloads since the last report; zero if clients only checked the entry because they already had its content.
    pub downloads: u64,
    /// When the cache entry was last downloaded or checked.
    pub downloaded_at: Timestamp,
}

/// How often and when an entry was downloaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Usage {
    /// Downloads since the entry was created.
    pub downloads: u64,
    /// When the cache entry was last downloaded.
    pub downloaded_at: Timestamp,
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn freshness_by_age() {
        let entry = TagEntry {
            digest: Digest::sha256(b""),
            checked_at: Timestamp(1_000),
            created_at: Timestamp(0),
            updated_at: Timestamp(0),
            upstream_etag: None,
            answer: TagAnswer::Image,
            upstream_epoch: Epoch(0),
            history: TagHistory::default(),
        };
        let at =
            |ms, ttl, stale| entry.freshness(Timestamp(ms), Duration::from_millis(ttl), Duration::from_millis(stale));

        assert_eq!(at(1_000, 10, 5), Freshness::Fresh);
        assert_eq!(at(1_009, 10, 5), Freshness::Fresh);
        assert_eq!(at(1_010, 10, 5), Freshness::Stale);
        assert_eq!(at(1_014, 10, 5), Freshness::Stale);
        assert_eq!(at(1_015, 10, 5), Freshness::Expired);
        assert_eq!(at(u64::MAX, 0, 0), Freshness::Fresh, "a TTL of 0 never revalidates");
        assert_eq!(at(500, 10, 5), Freshness::Fresh, "a clock that went back makes nothing stale");
    }
}
