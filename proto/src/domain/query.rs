//! Queries of the metadata, and their responses.

use super::configuration::Configuration;
use super::daily::{AccountName, Day, ImageFilter, UseCounts};
use super::digest::Digest;
use super::entry::{
    BlobLocation, CachedEntry, ContentAccess, Descriptor, EntryRef, ObjectKey, Route, TagEntry, TagKey, Usage,
};
use super::epoch::Revision;
use super::image::{RepositoryName, Tag};
use super::object::{ObjectsPage, ObjectsQuery, StorageQuery, StorageView};
use super::preview::{Preview, PreviewQuery};
use super::principal::Token;
use super::registry::{GroupId, RegionId, RegistryId, UpstreamId};
use super::row::EntryCount;
use super::story::{FoundStories, StoryQuery};
use super::time::Timestamp;
use super::traffic::{TrafficQuery, TrafficSums};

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
    /// Whether an upstream ever delivered anything of a repository.
    DeliveredFrom {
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
    /// A page of usage statistics.
    DailyUsage(UsageQuery),
    /// Sums of the traffic in a time span.
    Traffic(TrafficQuery),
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
    DeliveredFrom(bool),
    IsSignedOut(bool),
    Content(ContentView),
    Usage(Option<Usage>),
    Entries(EntryPage),
    /// `None` if the entry does not exist, or is void and no reserved tag.
    Entry(Option<CachedEntry>),
    EntryCounts(EntryCounts),
    Tokens(Vec<TokenView>),
    DailyUsage(UsagePage),
    Traffic(TrafficSums),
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
                | Self::DailyUsage(_)
                | Self::Objects(_)
                | Self::Preview(_)
                | Self::Stories(_)
                | Self::Traffic(_)
        )
    }
}

/// A tag of a virtual registry: the last stored route, and its upstream's entry.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TagView {
    /// The route. The caller has to compare it with the registry's `routing`.
    pub route: Option<Route>,
    /// The entry of the route's upstream; `None` if it is void.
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
    /// Reads only the rows of this repository. Nodes of the previous version ignore it, so set `search` too, and check the result.
    pub repository: Option<RepositoryName>,
    /// A substring of the relative path, with or without a leading slash; case is ignored.
    pub search: Option<String>,
    /// Lists the reserved tags instead, by name: those of earlier epochs, which keep lower upstreams from delivering the name.
    pub reserved: bool,
    /// From 1.
    pub page: u64,
    /// Limited to [`ENTRIES_PER_PAGE_MAX`](super::limits::ENTRIES_PER_PAGE_MAX).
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
    /// There may be more entries than were examined: the list is longer than [`ENTRIES_SCAN_MAX`](super::limits::ENTRIES_SCAN_MAX), or the index is
    /// incomplete.
    pub is_cut: bool,
}

/// Number of entries of each upstream, counted in its epoch. An upstream whose epoch has changed since has none.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EntryCounts(pub Vec<(UpstreamId, EntryCount)>);

/// A query for a page of usage statistics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsageQuery {
    /// The first day.
    pub from: Day,
    /// The last day, inclusive.
    pub to: Day,
    /// Only these registries; `None` means all.
    pub registries: Option<Vec<RegistryId>>,
    /// Only these images. `None` means all, including the pulls that have no row of their own.
    pub image: Option<ImageFilter>,
    /// How rows are added up; `None` returns them as stored.
    pub group_by: Option<Grouping>,
    /// From 1.
    pub page: u64,
    /// Limited to [`USAGE_PER_PAGE_MAX`](super::limits::USAGE_PER_PAGE_MAX), or to
    /// [`USAGE_SUMS_MAX`](super::limits::USAGE_SUMS_MAX) for [`Grouping::ImageAndPrincipal`].
    pub per_page: usize,
}

/// What usage rows are added up by.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Grouping {
    /// By registry, upstream, repository and tag.
    Image,
    Day,
    /// By the account that pulled.
    Principal,
    /// By everything but the day.
    ImageAndPrincipal,
}

/// Usage counts of an image by an account. A field is `None` if rows were added up over it, or if the pulls had no row of their
/// own.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct UsageRow {
    pub day: Option<Day>,
    /// The registry that the pulls went through.
    pub registry: Option<RegistryId>,
    /// The upstream that the image came from.
    pub upstream: Option<UpstreamId>,
    pub repository: Option<RepositoryName>,
    /// The tag; also `None` for pulls by digest.
    pub tag: Option<Tag>,
    /// The account that pulled.
    pub principal: Option<AccountName>,
    pub counts: UseCounts,
}

/// A page of usage statistics.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct UsagePage {
    /// The newest day first. If added up by image or account, the most pulled first.
    pub rows: Vec<UsageRow>,
    /// Whether another page follows.
    pub has_next: bool,
    /// There were more rows than [`USAGE_SCAN_MAX`](super::limits::USAGE_SCAN_MAX). Only the newest ones are included.
    pub is_cut: bool,
}
