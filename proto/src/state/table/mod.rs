//! The table of everything persisted: stable ids, keys and value types.
//!
//! | id | table | key | value (`record.proto`) | written by |
//! |---|---|---|---|---|
//! | 1 | counters | empty | `Counters` | every command |
//! | 2 | groups | id | `Group` | configuration |
//! | 3 | registries | id | `Registry` | configuration |
//! | 4 | upstreams | id | `Upstream` | configuration |
//! | 5 | links | id | `Link` | configuration |
//! | 6 | tokens | id | `Token` | configuration |
//! | 7 | signing keys | id | `SigningKey` | configuration |
//! | 8 | token uses | id of the token | `LastUse` | uses of tokens |
//! | 9 | cleanup policies | id of the group | `CleanupPolicy` | configuration, cleanups |
//! | 10 | locations | digest, region | `BlobLocation` | completion |
//! | 11 | content access | upstream, repository, digest | `ContentAccess` | completion, content access by HEAD |
//! | 12 | tags | upstream, repository, tag | `TagEntry` | completion |
//! | 13 | routes | registry, repository, tag | `Route` | completion |
//! | 14 | descriptors | upstream, repository, digest | `Descriptor` | completion of a manifest |
//! | 15 | usage | upstream, repository, reference | `Usage` | access counts |
//! | 16 | purges | upstream, repository, reference | `Purge` | purge of an entry |
//! | 17 | deliveries | registry, digest | `LastUse` | completion |
//! | 18 | indexed | upstream, epoch, creation time (descending), repository, reference | `Indexed` | records, purges of entries |
//! | 19 | entry counts | upstream | `EntryCount` | the same |
//! | 20 | sessions | id | `Session` | sessions |
//! | 21 | leases | lease key | `Lease` | leases |
//! | 22 | identity providers | id | `IdentityProvider` | configuration |
//! | 23 | claim rules | id | `ClaimRule` | configuration |
//! | 24 | gitlab | empty | `GitLabInstance` | configuration |
//! | 25 | indexing | empty | `Indexing` | steps of the index |
//! | 26 | daily uses | day, registry, upstream, repository, tag or none, account (the last four are empty for the common row) | `UseCounts` | daily uses |
//! | 27 | day rows | day; or day, group | `DayRows` | the same |
//! | 28 | children | upstream, repository, digest of a manifest | `Children` | completion of a manifest |
//! | 29 | needs | upstream, repository, reference | `Need` | records, access counts |
//! | 30 | cleanups | id of the group | `Cleanup` | cleanups under way |
//! | 31 | references | digest, upstream, repository | empty | the same as content access |
//! | 32 | objects | digest, region | `StoredObject` | the same as locations, access counts |
//! | 33 | eviction order | region, last use, manifest or blob, digest | empty | objects that the previous version recorded |
//! | 34 | retired objects | region, revision, digest, token | `RetiredObject` | completion, removal of entries, eviction |
//! | 35 | store usage | region | `StoreUsage` | the same as objects and retired objects |
//! | 36 | object indexing | empty | `ObjectIndexing` | steps of the object index |
//! | 55 | group eviction order | region, group, unread or read, last use, manifest or blob, digest | empty | the same as objects |
//! | 56 | group usage | region, group | `GroupUsage` | the same as objects |
//! | 57 | admin tokens | hash of each token that is or was the admin token | empty | configuration |
//! | 58 | sweep | empty | `SweepProgress` | steps of the daily sweep |
//! | 59 | sign-outs | token or person, end of the session | empty | sign-outs; the sweep |
//! | 67 | time repair | empty | `TimeRepair` | steps of a repair |
//! | 70 | stories | group, cause, whether the client has a token, whether it failed, time, gateway, request id | `Story` | stories |
//! | 71 | story space | group, cause, whether the client has a token, whether it failed | `StorySpace` | the same |
//! | 72 | daily traffic | day, series (only totals), group, registry, upstream or 0 | `TrafficCounts` (`traffic.proto`) | traffic |
//! | 73 | recent traffic | day, series, group, registry, upstream or 0, subject; or day, 0, series and perhaps a group | `HalfHourCounts` (`traffic.proto`); or `DayRows` | the same |
//! | 80 | missing signatures | upstream, repository, signature tag | `TagEntry` | completion |
//!
//! Key parts: ids are 8 bytes, big-endian. Texts end with a zero byte, which none of them can contain. A digest is one byte for
//! the algorithm (1 SHA-256, 2 SHA-512) and the raw hash. A reference is `t` and a text, or `d` and a digest. So the rows of one
//! upstream, and of one of its repositories, are adjacent.
//!
//! `keys` and `traffic_keys` build and parse the keys. Each table needs a rule that removes its rows: `docs/operators/retention.md` lists them.

mod keys;
mod traffic_keys;

pub use keys::*;
pub use traffic_keys::*;

/// A table. Its number is stored on disk: never reuse one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u16)]
#[allow(missing_docs, reason = "the table above documents each")]
pub enum Table {
    Counters = 1,
    Groups = 2,
    Registries = 3,
    Upstreams = 4,
    Links = 5,
    Tokens = 6,
    SigningKeys = 7,
    TokenUses = 8,
    CleanupPolicies = 9,
    Locations = 10,
    ContentAccess = 11,
    Tags = 12,
    Routes = 13,
    Descriptors = 14,
    Usage = 15,
    Purges = 16,
    Deliveries = 17,
    Indexed = 18,
    EntryCounts = 19,
    Sessions = 20,
    Leases = 21,
    IdentityProviders = 22,
    ClaimRules = 23,
    GitLab = 24,
    Indexing = 25,
    DailyUses = 26,
    DayRows = 27,
    Children = 28,
    Needs = 29,
    Cleanups = 30,
    References = 31,
    Objects = 32,
    EvictionOrder = 33,
    RetiredObjects = 34,
    StoreUsage = 35,
    ObjectIndexing = 36,
    GroupEvictionOrder = 55,
    GroupUsage = 56,
    AdminTokens = 57,
    Sweep = 58,
    SignOuts = 59,
    TimeRepair = 67,
    Stories = 70,
    StorySpace = 71,
    DailyTraffic = 72,
    RecentTraffic = 73,
    MissingSignatures = 80,
}

impl Table {
    /// Every table, ordered by id.
    pub const ALL: [Self; 47] = [
        Self::Counters,
        Self::Groups,
        Self::Registries,
        Self::Upstreams,
        Self::Links,
        Self::Tokens,
        Self::SigningKeys,
        Self::TokenUses,
        Self::CleanupPolicies,
        Self::Locations,
        Self::ContentAccess,
        Self::Tags,
        Self::Routes,
        Self::Descriptors,
        Self::Usage,
        Self::Purges,
        Self::Deliveries,
        Self::Indexed,
        Self::EntryCounts,
        Self::Sessions,
        Self::Leases,
        Self::IdentityProviders,
        Self::ClaimRules,
        Self::GitLab,
        Self::Indexing,
        Self::DailyUses,
        Self::DayRows,
        Self::Children,
        Self::Needs,
        Self::Cleanups,
        Self::References,
        Self::Objects,
        Self::EvictionOrder,
        Self::RetiredObjects,
        Self::StoreUsage,
        Self::ObjectIndexing,
        Self::GroupEvictionOrder,
        Self::GroupUsage,
        Self::AdminTokens,
        Self::Sweep,
        Self::SignOuts,
        Self::TimeRepair,
        Self::Stories,
        Self::StorySpace,
        Self::DailyTraffic,
        Self::RecentTraffic,
        Self::MissingSignatures,
    ];

    /// The number that is stored on disk.
    pub fn id(self) -> u16 {
        self as u16
    }

    /// The table with this number, if this version knows it.
    pub fn from_id(id: u16) -> Option<Self> {
        Self::ALL.into_iter().find(|table| table.id() == id)
    }

    /// The name, for tools and logs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Counters => "counters",
            Self::Groups => "groups",
            Self::Registries => "registries",
            Self::Upstreams => "upstreams",
            Self::Links => "links",
            Self::Tokens => "tokens",
            Self::SigningKeys => "signing keys",
            Self::TokenUses => "token uses",
            Self::CleanupPolicies => "cleanup policies",
            Self::Locations => "locations",
            Self::ContentAccess => "content access",
            Self::Tags => "tags",
            Self::Routes => "routes",
            Self::Descriptors => "descriptors",
            Self::Usage => "usage",
            Self::Purges => "purges",
            Self::Deliveries => "deliveries",
            Self::Indexed => "indexed",
            Self::EntryCounts => "entry counts",
            Self::Sessions => "sessions",
            Self::Leases => "leases",
            Self::IdentityProviders => "identity providers",
            Self::ClaimRules => "claim rules",
            Self::GitLab => "gitlab",
            Self::Indexing => "indexing",
            Self::DailyUses => "daily uses",
            Self::DayRows => "day rows",
            Self::Children => "children",
            Self::Needs => "needs",
            Self::Cleanups => "cleanups",
            Self::References => "references",
            Self::Objects => "objects",
            Self::EvictionOrder => "eviction order",
            Self::RetiredObjects => "retired objects",
            Self::StoreUsage => "store usage",
            Self::ObjectIndexing => "object indexing",
            Self::GroupEvictionOrder => "group eviction order",
            Self::GroupUsage => "group usage",
            Self::AdminTokens => "admin tokens",
            Self::Sweep => "sweep",
            Self::SignOuts => "sign-outs",
            Self::TimeRepair => "time repair",
            Self::Stories => "stories",
            Self::StorySpace => "story space",
            Self::DailyTraffic => "daily traffic",
            Self::RecentTraffic => "recent traffic",
            Self::MissingSignatures => "missing signatures",
        }
    }
}
