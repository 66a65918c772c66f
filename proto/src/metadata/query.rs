//! The queries for the configuration and the cache entries, and their answers. Other subjects, such as checks, define
//! their own. [`AnyQuery`](super::AnyQuery) lists them all.

use super::command::Proposal;
use super::outcome::Outcome;
use super::refusal::Refusal;
use super::row::EntryCount;
use crate::cache::entry::{
    BlobLocation, CachedEntry, ContentAccess, Descriptor, EntryRef, ObjectKey, TagEntry, TagKey,
};
use crate::configuration::Configuration;
use crate::configuration::registry::{GroupId, RegionId, UpstreamId};
use crate::configuration::token::Token;
use crate::epoch::Revision;
use crate::image::digest::Digest;
use crate::image::name::{RepositoryName, Tag};
use crate::image::tag_history::TagHistory;
use crate::records::notices::NoticeKeys;
use crate::records::statistics::LostGateway;
use crate::time::Timestamp;

/// What a recall of some digests affects.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ImagesView {
    /// The tags that have pointed to one of the digests. Those that have also pointed to another digest come first.
    pub tags: Vec<TagView>,
    /// Whether `tags` is incomplete, because there are too many.
    pub has_more_tags: bool,
    /// The platforms of those digests that are indexes.
    pub platforms: Vec<Digest>,
    /// The indexes that list one of the digests. `tags` includes their tags.
    pub indexes: Vec<Digest>,
    /// Those of the digests that are cached only as a layer or a configuration, and not as a manifest.
    pub blobs: Vec<Digest>,
    /// Those of the digests that no repository has.
    pub uncached: Vec<Digest>,
    pub lost_gateways: Vec<LostGateway>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TagView {
    pub entry: EntryRef,
    pub history: TagHistory,
}

/// In a dry run, the objects of each kind that the commands create are numbered consecutively after this ID. A later
/// command can therefore refer to them.
pub const DRY_RUN_IDS: u64 = 1_000_000_000_000;

/// The answer to a [`DryRunQuery`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DryRun {
    /// The configuration after the commands, without former secrets. Its revision is that at which the real
    /// configuration last changed.
    pub configuration: Configuration,
    /// The outcome of the last command.
    pub outcome: Result<Outcome, Refusal>,
}

/// How up to date a read must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Consistency {
    /// Sees every write that returned before the read began. Needs a quorum.
    Linearizable,
    /// Sees the writes that this raft member has applied so far, and so may be stale. Works without a quorum.
    Local,
}

/// Asks for the whole configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigurationQuery;

/// Applies commands to a copy of the configuration. Changes nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DryRunQuery(pub Vec<Proposal>);

/// Asks for the tokens of a group, or of all groups, and when they were last used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokensQuery(pub Option<GroupId>);

/// Asks whether a session of the web interface was ended by `Command::SignOut`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignOutQuery {
    pub owner: String,
    pub ends_at: Timestamp,
}

/// Asks how much of the limits on the configuration and the statistics each group uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AllowancesQuery;

/// Asks which upstream last served a tag in a virtual registry. The route is out of date unless its `routing` is that
/// of the registry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RouteQuery(pub TagKey);

/// Asks for the last cache entry that was recorded for a tag of one upstream.
///
/// The entry is returned even if the upstream's cache was cleared since. Its `upstream_epoch` is then older than the
/// upstream's `epoch`, and it only proves that the upstream once had the tag.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TagEntryQuery {
    pub upstream: UpstreamId,
    pub repository: RepositoryName,
    pub tag: Tag,
}

impl TagEntryQuery {
    pub fn new(upstream: UpstreamId, repository: &RepositoryName, tag: &Tag) -> Self {
        Self { upstream, repository: repository.clone(), tag: tag.clone() }
    }
}

/// Asks whether an upstream has been rejecting requests for a repository.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RejectionsQuery {
    pub upstream: UpstreamId,
    pub repository: RepositoryName,
}

/// The times of the first rejections that no success has followed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Rejections {
    /// Since when the upstream has been rejecting its password.
    pub password: Option<Timestamp>,
    /// Since when it has been denying access to the repository.
    pub repository: Option<Timestamp>,
}

/// Asks for the tags of a repository that were first seen most recently.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewestTagsQuery {
    pub upstream: UpstreamId,
    pub repository: RepositoryName,
}

/// Asks for the tags of a repository that have got a digest after a time, the most recent first. The answer has at most
/// 100 tags, and no signature tags. All tags of the repository are read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MovedTagsQuery {
    pub upstream: UpstreamId,
    pub repository: RepositoryName,
    pub after: Timestamp,
    /// Selects only the tags that clients of this group have requested.
    pub group: Option<GroupId>,
}

/// Asks for the tags of a repository whose manifests are cached. The answer has at most 10,000 tags, and no signature
/// tags.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredTagsQuery {
    pub upstream: UpstreamId,
    pub repository: RepositoryName,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredTag {
    pub tag: Tag,
    /// Without its history.
    pub entry: TagEntry,
}

/// Asks whether an upstream ever delivered any content of a repository, even before its URL or credentials changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchedFromQuery {
    pub upstream: UpstreamId,
    pub repository: RepositoryName,
}

/// Asks for the tags and platforms of manifests, at the upstreams that a group uses, or at all upstreams.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ImagesQuery {
    pub group: Option<GroupId>,
    pub digests: Vec<Digest>,
}

/// Asks for one cache entry. The answer is `None` if it does not exist or was invalidated.
///
/// An invalidated tag is still returned while it reserves its name, that is, while lower-priority upstreams may not
/// serve that tag.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CachedEntryQuery(pub EntryRef);

/// Asks how often a cache entry was downloaded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EntryUsageQuery(pub EntryRef);

/// Asks for the number of cache entries of each upstream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EntryCountsQuery;

/// Asks for the number of digests about which a group has facts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FactsCountQuery(pub GroupId);

/// Asks which of these notices their webhooks have not had, and have room for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewNoticesQuery(pub NoticeKeys);

/// Asks which of `objects` the metadata does not list as stored in the region.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnknownObjectsQuery {
    pub region: RegionId,
    pub objects: Vec<ObjectKey>,
}

/// A query for one digest, for one or more upstreams of a registry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContentQuery {
    /// The upstreams, in lookup order.
    pub upstreams: Vec<UpstreamId>,
    pub repository: RepositoryName,
    pub digest: Digest,
    /// The region whose object store is checked for the content.
    pub region: RegionId,
}

/// Where a digest is stored, and which upstreams may serve it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ContentView {
    pub revision: Revision,
    /// Where the content is stored in the queried region. Being stored is not enough to serve it: one of `upstreams`
    /// must also have an `access` record, which proves that the upstream has this digest in the repository.
    pub location: Option<BlobLocation>,
    /// One element per queried upstream that exists, in the same order.
    pub upstreams: Vec<UpstreamContent>,
    /// The copies in other regions. Only filled if the queried region has no copy.
    pub elsewhere: Vec<(RegionId, BlobLocation)>,
}

/// What is recorded for a digest at one upstream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UpstreamContent {
    pub upstream: UpstreamId,
    /// The record that this upstream may serve the digest in the repository, if there is a valid one.
    pub access: Option<ContentAccess>,
    /// The digest's descriptor (media type and size), if a cached manifest of this upstream and repository refers to
    /// the digest.
    pub descriptor: Option<Descriptor>,
    /// Repositories that have the content, and from which this upstream could download it too. Empty if `access` is
    /// set. Before it reuses the content, the gateway must apply the group rules to these repositories, and confirm
    /// with a HEAD request that the requested repository has the digest.
    pub reusable_from: Vec<RepositoryName>,
}

/// A token with the time of its last use. That time is kept outside the configuration, so that gateways are not
/// notified each time it changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenView {
    pub token: Token,
    /// When the token was last used, according to the reports of the gateways so far.
    pub last_used_at: Option<Timestamp>,
}

/// A query for a page of an upstream's cache entries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EntryQuery {
    pub upstream: UpstreamId,
    /// Reads only the rows of this repository.
    pub repository: Option<RepositoryName>,
    /// A substring of the relative path, with or without a leading slash; case is ignored.
    pub search: Option<String>,
    /// If set, the query lists reserved tags by name, instead of valid cache entries. A tag is reserved if the upstream
    /// served it before its cache was invalidated. Lower-priority upstreams may not serve such a tag.
    pub reserved: bool,
    /// The page number, from 1.
    pub page: u64,
    /// Limited to [`PER_PAGE_MAX`](crate::limits::PER_PAGE_MAX).
    pub per_page: usize,
    /// The [`EntryPage::end`] of the previous page, which saves reading the earlier pages again. Empty if it is unknown.
    pub after: Vec<u8>,
}

impl EntryQuery {
    /// Asks for the newest `count` entries of an upstream.
    pub fn first(upstream: UpstreamId, count: usize) -> Self {
        Self { upstream, repository: None, search: None, reserved: false, page: 1, per_page: count, after: Vec::new() }
    }
}

/// A page of cache entries.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EntryPage {
    /// The cache entries of this page, newest first.
    pub entries: Vec<CachedEntry>,
    /// Whether another page follows.
    pub has_next: bool,
    /// The number of matching entries on all pages. `None` if a search stopped before it had examined all entries.
    pub total: Option<u64>,
    /// Whether the query stopped after [`ENTRIES_SCAN_MAX`](crate::limits::ENTRIES_SCAN_MAX) rows, so that it may have
    /// missed entries.
    pub is_cut: bool,
    /// The position of the page's last entry. Empty if there is none, or if the query names a repository.
    pub end: Vec<u8>,
}

/// The number of cache entries of each upstream. Counts are not reset when an upstream's cache is cleared. So the
/// caller must treat a count as zero if its `epoch` is older than the upstream's.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EntryCounts(pub Vec<(UpstreamId, EntryCount)>);
