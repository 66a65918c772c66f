//! Lists all tables of the metadata. Each line below gives a table's stable id, its name, the parts of its key, the
//! protobuf type of its value, and the operations that write it. "Completion" means recording a finished download.
//! "Stories" are the records of failed or slow requests.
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
//! | 17 | digest origins | registry, digest | `LastUse` | completion |
//! | 18 | indexed | upstream, epoch, creation time (descending), repository, reference | `Indexed` | records, purges of entries |
//! | 19 | entry counts | upstream | `EntryCount` | records, purges of entries |
//! | 20 | sessions | id | `Session` | sessions |
//! | 21 | leases | lease key | `Lease` | leases |
//! | 22 | identity providers | id | `IdentityProvider` | configuration |
//! | 23 | claim rules | id | `ClaimRule` | configuration |
//! | 24 | gitlab | empty | `GitLabInstance` | configuration |
//! | 25 | children | upstream, repository, digest of a manifest | `Children` | completion of a manifest |
//! | 26 | entry uses | upstream, repository, reference | `EntryUse` | records, access counts |
//! | 28 | references | digest, upstream, repository | empty | the same as content access |
//! | 29 | objects | digest, region | `StoredObject` | the same as locations, access counts |
//! | 30 | retired objects | region, revision, digest, token | `RetiredObject` | completion, removal of entries, eviction |
//! | 31 | store usage | region | `StoreUsage` | the same as objects and retired objects |
//! | 32 | eviction order | region, group, unread or read, last use, manifest or blob, digest | empty | the same as objects |
//! | 33 | group usage | region, group | `GroupUsage` | the same as objects |
//! | 34 | admin tokens | hash of each token that is or was the admin token | empty | configuration |
//! | 35 | sweep | empty | `SweepProgress` | steps of the daily sweep |
//! | 36 | sign-outs | token or person, end of the session | empty | sign-outs; the sweep |
//! | 37 | stories | group, cause, whether the client has a token, whether it failed, time, gateway, request id | `Story` | stories |
//! | 38 | story space | group, cause, whether the client has a token, whether it failed | `StorySpace` | stories |
//! | 39 | statistics by day | day, series, group, registry, upstream or 0, repository, account, tag, rule; or day, 255, series and perhaps a group | `Counts`; or `RowCount` (`statistics.proto`) | statistics |
//! | 40 | statistics by half hour | as in table 39 | `HalfHourCounts`; or `RowCount` | statistics |
//! | 41 | missing signatures | upstream, repository, signature tag | `TagEntry` | completion |
//! | 42 | prefixes | the prefix | `PrefixClaim` | configuration |
//! | 43 | pins | group, full name, tag | `Rule` | configuration |
//! | 44 | parents | upstream, repository, digest of a manifest, reference of a tag or index that leads to it | empty | completion |
//! | 45 | verdicts | digest, group or 0, full name; for a platform also its index and the group that it is limited to, or 0 | `Verdict` | configuration, completion of a manifest |
//! | 46 | pullers | group, repository, digest, upstream, account, tag; or 0 and a group or 0 | `Counts`; or `PullerCount` | statistics |
//! | 47 | lost gateways | gateway | `LostGateway` | sessions |
//! | 48 | checks | group, digest, full name, check | `CheckRun` (`check.proto`) | checks |
//! | 49 | check queue | group, check, lane, if the run is ready also client, priority and full name, due time, key in table 48 | the priority, as one byte | checks |
//! | 50 | findings | as in table 48 | `Findings` | checks |
//! | 51 | outboxes | group, webhook | `Outbox` (`notice.proto`) | notices |
//! | 52 | digest facts | group, full name, digest; or group | `DigestRecord` (`facts.proto`); or `FactsCount` | completion, statistics, checks |
//! | 53 | check list | group, rank, time of queueing (descending), key in table 48 | empty | checks |
//! | 54 | check states | group, check | `CheckState` | checks, changes of rules |
//! | 55 | announced events | group, webhook, its creation time, hash of the event | `LastUse`: when the row expires | notices |
//! | 56 | statistics by week | as in table 39, with the first day of the week | `WeekCounts`; or `RowCount` | statistics |
//!
//! Key parts: ids are 8 bytes, big-endian. Texts end with a zero byte, which none of them can contain. A digest is one byte for
//! the algorithm (1 SHA-256, 2 SHA-512) and the raw hash. A reference is `t` and a text, or `d` and a digest. So the rows of one
//! upstream, and of one of its repositories, are adjacent.
//!
//! The modules below build and parse the keys. Each table needs a rule that removes its rows: `docs/developers/retention.md` lists them.

mod check_keys;
mod keys;
mod statistics_keys;

pub use check_keys::*;
pub use keys::*;
pub use statistics_keys::*;

/// Defines [`TableId`]. A row is `variant = id "name",`.
macro_rules! tables {
    ($($table:ident = $id:literal $name:literal,)*) => {
        /// A table. Its number is stored on disk: never reuse one.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(u16)]
        pub enum TableId {
            $($table = $id,)*
        }

        impl TableId {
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
    DigestOrigins = 17 "digest origins",
    Indexed = 18 "indexed",
    EntryCounts = 19 "entry counts",
    Sessions = 20 "sessions",
    Leases = 21 "leases",
    IdentityProviders = 22 "identity providers",
    ClaimRules = 23 "claim rules",
    GitLab = 24 "gitlab",
    Children = 25 "children",
    EntryUses = 26 "entry uses",
    References = 28 "references",
    Objects = 29 "objects",
    RetiredObjects = 30 "retired objects",
    StoreUsage = 31 "store usage",
    EvictionOrder = 32 "eviction order",
    GroupUsage = 33 "group usage",
    AdminTokens = 34 "admin tokens",
    Sweep = 35 "sweep",
    SignOuts = 36 "sign-outs",
    Stories = 37 "stories",
    StorySpace = 38 "story space",
    StatisticsByDay = 39 "statistics by day",
    StatisticsByHalfHour = 40 "statistics by half hour",
    MissingSignatures = 41 "missing signatures",
    Prefixes = 42 "prefixes",
    Pins = 43 "pins",
    Parents = 44 "parents",
    Verdicts = 45 "verdicts",
    Pullers = 46 "pullers",
    LostGateways = 47 "lost gateways",
    Checks = 48 "checks",
    CheckQueue = 49 "check queue",
    Findings = 50 "findings",
    Outboxes = 51 "outboxes",
    DigestFacts = 52 "digest facts",
    CheckList = 53 "check list",
    CheckStates = 54 "check states",
    AnnouncedEvents = 55 "announced events",
    StatisticsByWeek = 56 "statistics by week",
}

impl TableId {
    /// The number that is stored on disk.
    pub fn id(self) -> u16 {
        self as u16
    }

    /// The table with this number, if this version knows it.
    pub fn from_id(id: u16) -> Option<Self> {
        Self::ALL.into_iter().find(|table| table.id() == id)
    }
}
