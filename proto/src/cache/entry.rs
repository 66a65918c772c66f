//! Cache entries: tags, content access, and the locations of stored bytes.
//!
//! Content has two rows: a [`ContentAccess`] for each repository that may serve it, and a [`BlobLocation`] for each region that
//! stores it. [`FetchedContent`](super::lease::FetchedContent) writes them, and [`ContentView`](crate::metadata::query::ContentView) reads them.

use std::fmt;
use std::time::Duration;

use super::tag_history::{SeenDigest, TagHistory};
use crate::configuration::registry::{GroupId, RegistryId, UpstreamId};
use crate::epoch::{Epoch, FencingToken, Revision};
use crate::image::digest::Digest;
use crate::image::media_type::MediaType;
use crate::image::name::{Reference, RepositoryName, Tag};
use crate::limits;
use crate::time::Timestamp;

/// First pause before an upstream that did not have a tag is asked for it again, if an upstream with a lower priority has the
/// tag.
const ABSENCE_MIN: Duration = Duration::from_secs(5);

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
    /// The path below the upstream's address, as the management contract shows it.
    pub fn relative_path(&self, kind: ContentKind) -> String {
        let kind = match kind {
            ContentKind::Manifest => "manifests",
            ContentKind::Blob => "blobs",
        };
        format!("{}/{kind}/{}", self.repository, self.reference)
    }
}

/// A cache entry, as it is listed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CachedEntry {
    pub entry: EntryRef,
    /// Manifest or blob.
    pub kind: ContentKind,
    /// The digest of the content, or the one that the tag names.
    pub digest: Digest,
    /// When the upstream last confirmed it.
    pub checked_at: Timestamp,
    /// When it was first cached.
    pub created_at: Timestamp,
    /// When the tag last moved to another digest.
    pub updated_at: Timestamp,
    /// The upstream's own `ETag`; only for tags.
    pub upstream_etag: Option<String>,
    /// `None` if the manifest that a tag names was purged.
    pub content: Option<ContentAccess>,
    /// How often and when it was downloaded; zero if it was not.
    pub usage: Usage,
}

/// The name of a stored object: the digest of its bytes and the fencing token of the lease under which it was written. A late
/// DELETE of one writer's object therefore never removes another writer's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectKey {
    /// The digest of the object's bytes.
    pub digest: Digest,
    /// The fencing token under which it was written.
    pub token: FencingToken,
}

impl fmt::Display for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.digest, self.token)
    }
}

/// The live object of a digest in one region. It says where the bytes are, and grants no access to them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct BlobLocation {
    pub key: ObjectKey,
    /// Its size in bytes.
    pub size: u64,
    /// When it was committed.
    pub stored_at: Timestamp,
}

/// The record that an upstream serves a digest in a repository. Stored bytes are served only under it.
///
/// There are two ways to get it. Either this upstream itself delivered the whole content and it was verified. Or an upstream with
/// the same registry address did, and a HEAD request to this upstream, with its own credentials and verified TLS, confirms that
/// the repository has it. A manifest that names a digest grants no access to it: any user who can add an upstream could serve a
/// manifest that names another tenant's layer. Content access lasts until the entry is purged or the upstream's URL or
/// user name changes (its epoch then differs).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContentAccess {
    /// Size of the content in bytes.
    pub size: u64,
    /// The media type the upstream sent, byte for byte; for a blob, usually `application/octet-stream`.
    pub media_type: MediaType,
    /// Manifest or blob.
    pub kind: ContentKind,
    /// SHA-1 of the content for the management API, 20 bytes; absent for blobs, where computing it would double the cost of a
    /// download.
    pub sha1: Option<[u8; 20]>,
    /// When the access was first recorded. A later download of the same content does not change it.
    pub created_at: Timestamp,
    /// The revision at that time. Zero in a value that a gateway has not read from the metadata.
    pub create_revision: Revision,
    /// The upstream's epoch at that time; invalidated under any other.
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

/// A tag of one upstream, as the upstream last answered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TagEntry {
    /// The manifest it named.
    pub digest: Digest,
    /// When the upstream last confirmed it. The validity starts here.
    pub checked_at: Timestamp,
    /// When the tag was first cached.
    pub created_at: Timestamp,
    /// When the tag last moved to another digest.
    pub updated_at: Timestamp,
    /// The upstream's own `ETag`, for information: it is not always the digest, and is never compared with an `ETag` of the
    /// gateway.
    pub upstream_etag: Option<String>,
    /// Since when the upstream answers "not here" for a tag that it had.
    pub gone_since: Option<Timestamp>,
    /// The upstream's epoch when it was recorded; invalidated under any other.
    pub upstream_epoch: Epoch,
    /// The digests that it has named, beginning with `digest`. They outlast an epoch, so that a purge ends no cooldown.
    pub history: TagHistory,
}

/// Whether a cached tag may be served.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    /// Served without asking the upstream.
    Fresh,
    /// The upstream is asked first; served if the upstream fails.
    Stale,
    /// The upstream is asked first; too old to be served if the upstream fails.
    Expired,
}

impl TagEntry {
    /// The entry after an upstream has named `digest` for the tag at `now`. `before` is the entry until then.
    pub fn confirmed(before: Option<&Self>, digest: Digest, upstream_epoch: Epoch, now: Timestamp) -> Self {
        let seen = SeenDigest { digest, first_seen_at: now };
        let history = before.map_or_else(|| [seen].into_iter().collect(), |before| before.history.with(seen));
        let before = before.filter(|before| before.upstream_epoch == upstream_epoch);
        Self {
            digest,
            history,
            checked_at: now,
            created_at: before.map_or(now, |before| before.created_at),
            updated_at: before.filter(|before| before.digest == digest).map_or(now, |before| before.updated_at),
            upstream_etag: None,
            gone_since: None,
            upstream_epoch,
        }
    }

    /// The answer that there is no such signature tag, which the upstream has never delivered.
    pub fn missing(upstream_epoch: Epoch) -> Self {
        Self {
            gone_since: Some(Timestamp(0)),
            history: TagHistory::default(),
            ..Self::confirmed(None, Digest::sha256(b""), upstream_epoch, Timestamp(0))
        }
    }

    /// Whether this is a [`TagEntry::missing`].
    pub fn is_missing(&self) -> bool {
        self.gone_since.is_some() && self.created_at == Timestamp(0)
    }

    /// Freshness at `now`. A `validity` of zero means forever (management contract: `cache_validity_hours` 0). `stale_if_error`
    /// counts from the end of the validity. An entry from the future is stale.
    pub fn freshness(&self, now: Timestamp, validity: Duration, stale_if_error: Duration) -> Freshness {
        let age = now.age_of(self.checked_at);
        if validity.is_zero() || age.is_some_and(|age| age < validity) {
            Freshness::Fresh
        } else if age.is_none_or(|age| age < validity.saturating_add(stale_if_error)) {
            Freshness::Stale
        } else {
            Freshness::Expired
        }
    }
}

/// The result of the last upstream lookup for a tag of a virtual registry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Route {
    /// The upstream that has the tag.
    pub upstream: UpstreamId,
    /// The upstreams with a higher priority, which did not have the tag, in order.
    pub not_here: Vec<Absence>,
    /// The revision of the registry's configuration during the lookup. The route is invalidated once
    /// [`crate::configuration::registry::Registry::routing`] differs.
    pub routing: Revision,
}

/// A negative answer of an upstream, for a tag that an upstream with a lower priority has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Absence {
    pub upstream: UpstreamId,
    /// When it was last asked.
    pub asked_at: Timestamp,
    /// Number of consecutive negative answers.
    pub times: u32,
}

impl Absence {
    /// How long the upstream is not asked again: [`ABSENCE_MIN`], doubled for each further negative answer, up to the upstream's
    /// validity.
    pub fn pause(&self, validity: Duration) -> Duration {
        let longest = if validity.is_zero() { limits::TAG_VALIDITY_DEFAULT } else { validity };
        let doubled = ABSENCE_MIN.saturating_mul(1 << self.times.saturating_sub(1).min(20));
        doubled.min(longest).max(ABSENCE_MIN)
    }
}

/// A tag of a virtual registry.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct TagKey {
    pub registry: RegistryId,
    /// The repository, as the client named it.
    pub repository: RepositoryName,
    pub tag: Tag,
}

/// A child in a cached manifest of (upstream, repository): enough to answer HEAD and to choose the upstream. It grants no access
/// to the child's bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Descriptor {
    pub digest: Digest,
    /// Its size in bytes, as the manifest states it.
    pub size: u64,
    /// Its media type, as the manifest states it.
    pub media_type: MediaType,
    /// Whether it is fetched under `/manifests/` or `/blobs/`.
    pub kind: ContentKind,
}

/// The use of one entry since the last report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Touch {
    /// The entry that was read.
    pub entry: EntryRef,
    /// The group whose clients read it.
    pub group: GroupId,
    /// Downloads since the last report; zero if clients only checked the entry because they already had its content.
    pub downloads: u64,
    /// When it was last downloaded or checked.
    pub downloaded_at: Timestamp,
}

/// How often and when an entry was downloaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Usage {
    /// Downloads since the entry was created.
    pub downloads: u64,
    /// The last download.
    pub downloaded_at: Timestamp,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upstream_without_a_tag_is_asked_less_and_less_often() {
        let hour = Duration::from_secs(3600);
        for (times, validity, seconds) in [
            (1, hour, 5),
            (2, hour, 10),
            (3, hour, 20),
            (30, hour, 3600),
            (u32::MAX, Duration::ZERO, 24 * 3600),
            (9, Duration::ZERO, 1280),
        ] {
            let absence = Absence { upstream: UpstreamId(1), asked_at: Timestamp(7), times };
            assert_eq!(absence.pause(validity), Duration::from_secs(seconds), "{times} times, {validity:?}");
        }
        let absence = Absence { upstream: UpstreamId(1), asked_at: Timestamp(0), times: 1 };
        assert_eq!(absence.pause(Duration::from_secs(2)), ABSENCE_MIN, "however short the validity is");
    }

    #[test]
    fn freshness_by_age() {
        let entry = TagEntry {
            digest: Digest::sha256(b""),
            checked_at: Timestamp(1_000),
            created_at: Timestamp(0),
            updated_at: Timestamp(0),
            upstream_etag: None,
            gone_since: None,
            upstream_epoch: Epoch(0),
            history: TagHistory::default(),
        };
        let at = |ms, validity, stale| {
            entry.freshness(Timestamp(ms), Duration::from_millis(validity), Duration::from_millis(stale))
        };
        assert_eq!(at(1_000, 10, 5), Freshness::Fresh);
        assert_eq!(at(1_009, 10, 5), Freshness::Fresh);
        assert_eq!(at(1_010, 10, 5), Freshness::Stale);
        assert_eq!(at(1_014, 10, 5), Freshness::Stale);
        assert_eq!(at(1_015, 10, 5), Freshness::Expired);
        assert_eq!(at(u64::MAX, 0, 0), Freshness::Fresh, "validity 0 never revalidates");
        assert_eq!(at(500, 10, 5), Freshness::Fresh, "a clock that went back makes nothing stale");
    }
}
