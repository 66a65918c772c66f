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

/// Defines [`Table`]. A row is `variant = id "name",`.
macro_rules! tables {
    ($($table:ident = $id:literal $name:literal,)*) => {
        /// A table. Its number is stored on disk: never reuse one.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(u16)]
        pub enum Table {
            $($table = $id,)*
        }

        impl Table {
            /// Every table, ordered by id.
            pub const ALL: [Self; [$($id),*].len()] = [$(Self::$table),*];

            /// The name, for tools and logs.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$table => $name,)*
                }
            }
        }
    };
}

tables! {
    Counters = 1 "counters",
    Groups = 2 "groups",
    Registries = 3 "registries",
    Upstreams = 4 "upstreams",
    Links = 5 "links",
    Tokens = 6 "tokens",
    SigningKeys = 7 "signing keys",
    TokenUses = 8 "token uses",
    CleanupPolicies = 9 "cleanup policies",
    Locations = 10 "locations",
    ContentAccess = 11 "content access",
    Tags = 12 "tags",
    Routes = 13 "routes",
    Descriptors = 14 "descriptors",
    Usage = 15 "usage",
    Purges = 16 "purges",
    Deliveries = 17 "deliveries",
    Indexed = 18 "indexed",
    EntryCounts = 19 "entry counts",
    Sessions = 20 "sessions",
    Leases = 21 "leases",
    IdentityProviders = 22 "identity providers",
    ClaimRules = 23 "claim rules",
    GitLab = 24 "gitlab",
    Indexing = 25 "indexing",
    DailyUses = 26 "daily uses",
    DayRows = 27 "day rows",
    Children = 28 "children",
    Needs = 29 "needs",
    Cleanups = 30 "cleanups",
    References = 31 "references",
    Objects = 32 "objects",
    EvictionOrder = 33 "eviction order",
    RetiredObjects = 34 "retired objects",
    StoreUsage = 35 "store usage",
    ObjectIndexing = 36 "object indexing",
    GroupEvictionOrder = 55 "group eviction order",
    GroupUsage = 56 "group usage",
    AdminTokens = 57 "admin tokens",
    Sweep = 58 "sweep",
    SignOuts = 59 "sign-outs",
    TimeRepair = 67 "time repair",
    Stories = 70 "stories",
    StorySpace = 71 "story space",
    DailyTraffic = 72 "daily traffic",
    RecentTraffic = 73 "recent traffic",
    MissingSignatures = 80 "missing signatures",
}

impl Table {
    /// The number that is stored on disk.
    pub fn id(self) -> u16 {
        self as u16
    }

    /// The table with this number, if this version knows it.
    pub fn from_id(id: u16) -> Option<Self> {
        Self::ALL.into_iter().find(|table| table.id() == id)
    }
}
