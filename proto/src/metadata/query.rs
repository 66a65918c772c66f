//! Queries of the metadata, and their responses.

use super::row::EntryCount;
use crate::cache::cleanup_preview::{Preview, PreviewQuery};
use crate::cache::entry::{
    BlobLocation, CachedEntry, ContentAccess, Descriptor, EntryRef, ObjectKey, Route, TagEntry, TagKey, Usage,
};
use crate::cache::object::{ObjectsPage, ObjectsQuery, StorageQuery, StorageView};
use crate::cache::tag_history::{DigestTags, DigestTagsQuery};
use crate::configuration::Configuration;
use crate::configuration::registry::{GroupId, RegionId, UpstreamId};
use crate::configuration::token::Token;
use crate::epoch::Revision;
use crate::image::digest::Digest;
use crate::image::name::{RepositoryName, Tag};
use crate::records::statistics::{StatisticsPage, StatisticsQuery};
use crate::records::story::search::{FoundStories, StoryQuery};
use crate::time::Timestamp;

/// How up to date a read must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Consistency {
    /// Sees every write that returned before the read began. Needs a quorum.
    Linearizable,
    /// Sees what this member has applied. Works without a quorum.
    Local,
}

/// Every read of the metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Query {
    Configuration,
    /// A tag of a virtual registry.
    Tag(TagKey),
    TagEntry {
        upstream: UpstreamId,
        repository: RepositoryName,
        tag: Tag,
    },
    DigestTags(DigestTagsQuery),
    /// Whether an upstream ever delivered anything of a repository.
    FetchedFrom {
        upstream: UpstreamId,
        repository: RepositoryName,
    },
    /// Whether a session of the web interface was ended by `Command::SignOut`.
    IsSignedOut {
        owner: String,
        ends_at: Timestamp,
    },
    /// Location, content access and descriptors of a digest.
    Content(ContentQuery),
    /// How often an entry was downloaded.
    Usage(EntryRef),
    /// A page of an upstream's cache entries.
    Entries(EntryQuery),
    /// One cache entry.
    Entry(EntryRef),
    /// The number of cache entries of each upstream.
    EntryCounts,
    /// The tokens of a group, or of all groups.
    Tokens(Option<GroupId>),
    /// Sums of the statistics in a time span.
    Statistics(StatisticsQuery),
    /// The space of a region's store, and its retired objects.
    Storage(StorageQuery),
    /// A page of a region's live objects.
    Objects(ObjectsQuery),
    /// Those of these objects that no location names.
    UnknownObjects {
        region: RegionId,
        objects: Vec<ObjectKey>,
    },
    /// What a deletion would remove.
    Preview(PreviewQuery),
    /// The stories of failed and slow requests.
    Stories(StoryQuery),
}

/// The response to a [`Query`], in the variant of the same name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QueryResponse {
    Configuration(Configuration),
    Tag(TagView),
    /// As last recorded. An entry of an earlier epoch only shows that the upstream delivered the tag once.
    TagEntry(Option<TagEntry>),
    DigestTags(DigestTags),
    FetchedFrom(bool),
    IsSignedOut(bool),
    Content(ContentView),
    Usage(Option<Usage>),
    Entries(EntryPage),
    /// `None` if the entry does not exist, or is invalidated and no reserved tag.
    Entry(Option<CachedEntry>),
    EntryCounts(EntryCounts),
    Tokens(Vec<TokenView>),
    Statistics(StatisticsPage),
    Storage(StorageView),
    Objects(ObjectsPage),
    UnknownObjects(Vec<ObjectKey>),
    Preview(Preview),
    Stories(FoundStories),
}

impl Query {
    /// Whether the query may read many rows.
    pub fn scans(&self) -> bool {
        matches!(
            self,
            Self::Entries(_)
                | Self::EntryCounts
                | Self::Objects(_)
                | Self::Preview(_)
                | Self::Stories(_)
                | Self::Statistics(_)
        )
    }
}

/// A tag of a virtual registry: the last stored route, and its upstream's entry.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TagView {
    /// The route. The caller has to compare it with the registry's `routing`.
    pub route: Option<Route>,
    /// The entry of the route's upstream; `None` if it is invalidated.
    pub entry: Option<TagEntry>,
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

/// Location, content access and descriptors of a digest.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ContentView {
    pub revision: Revision,
    /// The object in the region. It grants no access to the bytes.
    pub location: Option<BlobLocation>,
    /// One element per queried upstream that exists, in the same order.
    pub upstreams: Vec<UpstreamContent>,
    /// Objects in other regions; only filled if the region has none.
    pub elsewhere: Vec<(RegionId, BlobLocation)>,
}

/// What is recorded for a digest at one upstream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UpstreamContent {
    pub upstream: UpstreamId,
    /// Content access of (upstream, repository), if valid.
    pub access: Option<ContentAccess>,
    /// The descriptor of the digest in a manifest of (upstream, repository).
    pub descriptor: Option<Descriptor>,
    /// Whether the upstream may use the content once it confirms that it has it, although it has not delivered it.
    pub may_share: bool,
}

/// A token and its last use, which is not part of the configuration: gateways need not be notified of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenView {
    pub token: Token,
    /// When it was last used, as far as reported.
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
    /// Lists the reserved tags instead, by name: those of earlier epochs, which keep lower upstreams from delivering the name.
    pub reserved: bool,
    /// From 1.
    pub page: u64,
    /// Limited to [`ENTRIES_PER_PAGE_MAX`](crate::limits::ENTRIES_PER_PAGE_MAX).
    pub per_page: usize,
}

/// A page of cache entries.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EntryPage {
    /// Newest first.
    pub entries: Vec<CachedEntry>,
    /// Whether another page follows.
    pub has_next: bool,
    /// Number of entries on all pages. `None` for a search that did not reach the end of the list, and while the index is
    /// incomplete.
    pub total: Option<u64>,
    /// There may be more entries than were examined: the list is longer than [`ENTRIES_SCAN_MAX`](crate::limits::ENTRIES_SCAN_MAX), or the index is
    /// incomplete.
    pub is_cut: bool,
}

/// Number of entries of each upstream, counted in its epoch. An upstream whose epoch has changed since has none.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EntryCounts(pub Vec<(UpstreamId, EntryCount)>);
