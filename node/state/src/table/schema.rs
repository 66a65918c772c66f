//! Declares every table of the metadata.

use std::marker::PhantomData;

use roadstead_proto::cache::entry::{
    BlobLocation, ContentAccess, Descriptor, EntryRef, ObjectKey, Route, TagEntry, TagKey, Usage,
};
use roadstead_proto::cache::lease::{LeaseKey, SessionId};
use roadstead_proto::cache::object::{GroupUsage, RetiredObject, StoreUsage, StoredObject};
use roadstead_proto::cache::source::{RepositorySource, SourceCount, SourceDerivation};
use roadstead_proto::configuration::cleanup_policy::CleanupPolicy;
use roadstead_proto::configuration::decision::DigestDecision;
use roadstead_proto::configuration::hold::Hold;
use roadstead_proto::configuration::identity_provider::{GitLabInstance, IdentityProvider, SignInRule};
use roadstead_proto::configuration::prefix::Prefix;
use roadstead_proto::configuration::registry::{
    Group, GroupId, IdentityProviderId, Link, LinkId, PrefixClaim, RegionId, Registry, RegistryId, SignInRuleId,
    SigningKeyId, TokenId, UpstreamId,
};
use roadstead_proto::configuration::rule::{CheckName, Rule};
use roadstead_proto::configuration::token::{SigningKey, Token, TokenHash};
use roadstead_proto::configuration::upstream::{RegistryBaseUrl, Upstream};
use roadstead_proto::day::Day;
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::name::{RepositoryName, Tag};
use roadstead_proto::metadata::row::{
    Children, Counters, EntryCount, EntryUse, Indexed, LastUse, Lease, Purge, Session, SweepProgress,
};
use roadstead_proto::records::checks::{
    CheckKey, CheckRun, CheckState, CoverageClass, Findings, ScanNumber, ScanOffsets,
};
use roadstead_proto::records::facts::{DigestRecord, FactsCount, FactsKey};
use roadstead_proto::records::marks::{Marks, MarksHistory};
use roadstead_proto::records::notices::Outbox;
use roadstead_proto::records::platforms::PlatformPulls;
use roadstead_proto::records::pulls::{AccountPulls, PullsKey, RecordMigration};
use roadstead_proto::records::statistics::{
    Counts, HalfHourCounts, LostGateway, PullerCount, PullerKey, RowCount, WeekCounts,
};
use roadstead_proto::records::story::{Story, StorySpace};
use roadstead_proto::time::Timestamp;

use super::cache_keys::{EvictionKey, IndexKey, ParentKey};
use super::check_keys::{CheckListKey, QueuedPriority, ScheduleKey, TurnKey};
use super::configuration_keys::{DecisionKey, PinKey, SignOutKey};
use super::encoding::Empty;
use super::parts::Unterminated;
use super::statistics_keys::{AnnouncedKey, PullerCountKey, RowCountKey, StatisticsKey};
use super::story_keys::{StoryKey, StorySeries};

/// A table whose rows have keys of type `K` and values of type `V`.
pub struct Table<K, V> {
    id: TableId,
    types: PhantomData<fn(K) -> V>,
}

impl<K, V> Table<K, V> {
    const fn new(id: TableId) -> Self {
        Self { id, types: PhantomData }
    }

    /// The table without its types.
    pub const fn id(self) -> TableId {
        self.id
    }
}

impl<K, V> Clone for Table<K, V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<K, V> Copy for Table<K, V> {}

/// Defines a constant and a [`TableId`] for each `CONSTANT: Table<Key, Value> = (stored number, variant, name);`.
macro_rules! tables {
    ($($(#[$doc:meta])+ $constant:ident: $table:ty = ($id:literal, $variant:ident, $name:literal);)*) => {
        $($(#[$doc])+ pub const $constant: $table = Table::new(TableId::$variant);)*

        /// Identifies a table for code that handles rows as bytes, such as storage, snapshots and tools.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(u16)]
        pub enum TableId {
            $($variant = $id,)*
        }

        impl TableId {
            /// Every table, ordered by id.
            pub const ALL: [Self; [$($id),*].len()] = [$(Self::$variant),*];

            /// The name, for tools and logs.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }
        }
    };
}

// The numbers are stored on disk, so never reuse one.
tables! {
    /// The state machine's clock and the last IDs that it has assigned. Every command writes this row.
    COUNTERS: Table<(), Counters> = (1, Counters, "counters");

    /// The groups (tenants), with all their rules except the [`PINS`].
    GROUPS: Table<GroupId, Group> = (2, Groups, "groups");

    /// The virtual registries.
    REGISTRIES: Table<RegistryId, Registry> = (3, Registries, "registries");

    /// The upstreams, with their sealed credentials.
    UPSTREAMS: Table<UpstreamId, Upstream> = (4, Upstreams, "upstreams");

    /// Which upstreams each virtual registry asks, and in which order.
    LINKS: Table<LinkId, Link> = (5, Links, "links");

    /// The access tokens, with the hashes of their secrets.
    TOKENS: Table<TokenId, Token> = (6, Tokens, "tokens");

    /// The keys that sign Roadstead's own JWTs.
    SIGNING_KEYS: Table<SigningKeyId, SigningKey> = (7, SigningKeys, "signing keys");

    /// When each token was last used.
    TOKEN_USES: Table<TokenId, LastUse> = (8, TokenUses, "token uses");

    /// The cleanup policy of each group, and the result of its last run.
    CLEANUP_POLICIES: Table<GroupId, CleanupPolicy> = (9, CleanupPolicies, "cleanup policies");

    /// The current copy of a digest in a region's store.
    LOCATIONS: Table<(Digest, RegionId), BlobLocation> = (10, Locations, "locations");

    /// The digests that an upstream has delivered for a repository, or confirmed in response to a HEAD request.
    CONTENT_ACCESS: Table<(UpstreamId, RepositoryName, Digest), ContentAccess> = (11, ContentAccess, "content access");

    /// The cached tags, with their histories.
    TAGS: Table<(UpstreamId, RepositoryName, Tag), TagEntry> = (12, Tags, "tags");

    /// Which upstream serves a tag in a virtual registry.
    ROUTES: Table<TagKey, Route> = (13, Routes, "routes");

    /// What the cached manifests of a repository say about each digest that they name.
    DESCRIPTORS: Table<(UpstreamId, RepositoryName, Digest), Descriptor> = (14, Descriptors, "descriptors");

    /// How often and when each cache entry was downloaded.
    USAGE: Table<EntryRef, Usage> = (15, Usage, "usage");

    /// The cache entries that were recently deleted on request.
    PURGES: Table<EntryRef, Purge> = (16, Purges, "purges");

    /// When a digest was last downloaded from a registry, through any upstream with that address.
    DIGEST_ORIGINS: Table<(RegistryBaseUrl, Digest), LastUse> = (17, DigestOrigins, "digest origins");

    /// The cache entries of each upstream, newest first.
    INDEXED: Table<IndexKey, Indexed> = (18, Indexed, "indexed");

    /// The totals of an upstream's current rows in [`INDEXED`].
    ENTRY_COUNTS: Table<UpstreamId, EntryCount> = (19, EntryCounts, "entry counts");

    /// The gateways that are connected to the cluster.
    SESSIONS: Table<SessionId, Session> = (20, Sessions, "sessions");

    /// The running downloads, and the session that holds each.
    LEASES: Table<LeaseKey, Lease> = (21, Leases, "leases");

    /// The issuers whose ID tokens are accepted.
    IDENTITY_PROVIDERS: Table<IdentityProviderId, IdentityProvider> = (22, IdentityProviders, "identity providers");

    /// The rules that map the claims of an ID token to a group and role.
    SIGN_IN_RULES: Table<SignInRuleId, SignInRule> = (23, SignInRules, "sign-in rules");

    /// The GitLab instance whose job tokens are accepted.
    GITLAB: Table<(), GitLabInstance> = (24, GitLab, "gitlab");

    /// The digests that each cached manifest names.
    CHILDREN: Table<(UpstreamId, RepositoryName, Digest), Children> = (25, Children, "children");

    /// When a cache entry was last used indirectly, and which groups have used it.
    ENTRY_USES: Table<EntryRef, EntryUse> = (26, EntryUses, "entry uses");

    /// An index of [`CONTENT_ACCESS`] by digest.
    REFERENCES: Table<(Digest, UpstreamId, RepositoryName), Empty> = (28, References, "references");

    /// The size, last use and group of each copy in [`LOCATIONS`].
    OBJECTS: Table<(Digest, RegionId), StoredObject> = (29, Objects, "objects");

    /// The objects that await deletion, by the raft log index at which they were marked.
    RETIRED_OBJECTS: Table<(RegionId, Revision, ObjectKey), RetiredObject> = (30, RetiredObjects, "retired objects");

    /// The totals of a region's [`OBJECTS`] and [`RETIRED_OBJECTS`].
    STORE_USAGE: Table<RegionId, StoreUsage> = (31, StoreUsage, "store usage");

    /// An index of [`OBJECTS`] by group and last use.
    EVICTION_ORDER: Table<EvictionKey, Empty> = (32, EvictionOrder, "eviction order");

    /// The total size of each group's [`OBJECTS`].
    GROUP_USAGE: Table<(RegionId, GroupId), GroupUsage> = (33, GroupUsage, "group usage");

    /// Every token that is or was the admin token.
    ADMIN_TOKENS: Table<TokenHash, Empty> = (34, AdminTokens, "admin tokens");

    /// The progress of the daily sweep.
    SWEEP: Table<(), SweepProgress> = (35, Sweep, "sweep");

    /// The sessions of the web interface that were signed out.
    SIGN_OUTS: Table<SignOutKey, Empty> = (36, SignOuts, "sign-outs");

    /// The records of failed or slow requests.
    STORIES: Table<StoryKey, Story> = (37, Stories, "stories");

    /// The total size of each series of [`STORIES`].
    STORY_SPACE: Table<StorySeries, StorySpace> = (38, StorySpace, "story space");

    /// The counts of one day for one set of labels. Also holds [`DAY_ROW_COUNTS`].
    STATISTICS_BY_DAY: Table<StatisticsKey, Counts> = (39, StatisticsByDay, "statistics by day");

    /// The counts of all half hours of one day for one set of labels. Also holds [`HALF_HOUR_ROW_COUNTS`].
    STATISTICS_BY_HALF_HOUR: Table<StatisticsKey, HalfHourCounts> = (40, StatisticsByHalfHour, "statistics by half hour");

    /// The signature tags that an upstream is known not to have.
    MISSING_SIGNATURES: Table<(UpstreamId, RepositoryName, Tag), TagEntry> = (41, MissingSignatures, "missing signatures");

    /// The current and former path prefixes of virtual registries.
    PREFIXES: Table<Prefix, PrefixClaim> = (42, Prefixes, "prefixes");

    /// The rules that pin a tag to a digest.
    PINS: Table<PinKey, Rule> = (43, Pins, "pins");

    /// The tags and indexes that lead to each manifest.
    PARENTS: Table<ParentKey, Empty> = (44, Parents, "parents");

    /// The digests that were recalled, released or accepted.
    DECISIONS: Table<DecisionKey, DigestDecision> = (45, DigestDecisions, "decisions");

    /// What releases 0.1 and 0.2 had instead of [`PULLS`]. Also holds [`PULLER_COUNTS`].
    PULLERS: Table<PullerKey, Counts> = (46, Pullers, "pullers");

    /// The gateways that did not end their session themselves, by name.
    LOST_GATEWAYS: Table<Unterminated, LostGateway> = (47, LostGateways, "lost gateways");

    /// The run of each check of each digest.
    CHECKS: Table<CheckKey, CheckRun> = (48, Checks, "checks");

    /// The runs that wait for their turn, with a row for each of their clients. See also [`CHECK_SCHEDULE`].
    CHECK_QUEUE: Table<TurnKey, QueuedPriority> = (49, CheckQueue, "check queue");

    /// The findings of each run's latest scan.
    FINDINGS: Table<CheckKey, Findings> = (50, Findings, "findings");

    /// The notices that wait for each webhook, by its group and name.
    OUTBOXES: Table<(GroupId, String), Outbox> = (51, Outboxes, "outboxes");

    /// The facts about each digest. A scan of a whole group also finds its row of [`FACTS_COUNTS`].
    DIGEST_FACTS: Table<FactsKey, DigestRecord> = (52, DigestFacts, "digest facts");

    /// The order in which the runs of a group are listed.
    CHECK_LIST: Table<CheckListKey, Empty> = (53, CheckList, "check list");

    /// When each check has been required, when its workers were seen, and whose turn it was last.
    CHECK_STATES: Table<(GroupId, CheckName), CheckState> = (54, CheckStates, "check states");

    /// The events that each webhook has been told about. The value is the time at which the row expires.
    ANNOUNCED_EVENTS: Table<AnnouncedKey, LastUse> = (55, AnnouncedEvents, "announced events");

    /// The daily sums by image and by account, under the first day of their week. Also holds [`WEEK_ROW_COUNTS`].
    STATISTICS_BY_WEEK: Table<StatisticsKey, WeekCounts> = (56, StatisticsByWeek, "statistics by week");

    /// The secrets that were recently revoked or replaced, so that their clients can be told from strangers.
    FORMER_SECRETS: Table<TokenHash, Token> = (57, FormerSecrets, "former secrets");

    /// The open and ended holds, by the group of their recalls, their name, the group they are limited to, and their start.
    HOLDS: Table<(Option<GroupId>, FullName, Option<GroupId>, Timestamp), Hold> = (58, Holds, "holds");

    /// The cached manifests that name each blob: the reverse of [`CHILDREN`]. The blob's digest comes first.
    BLOB_PARENTS: Table<(UpstreamId, RepositoryName, Digest, Digest), Empty> = (59, BlobParents, "blob parents");

    /// For a manifest with more tags than one command reads, the last tag that eviction has found not to protect it.
    PROTECTION_CURSORS: Table<(RegionId, Digest, EntryRef), Empty> = (60, ProtectionCursors, "protection cursors");

    /// When an upstream first denied access to a repository or, under an empty name, first rejected its password.
    REJECTIONS: Table<(UpstreamId, String), LastUse> = (61, Rejections, "rejections");

    /// When each secret was revoked or replaced. Unlike [`FORMER_SECRETS`], gateways do not load them, so all are kept.
    REVOKED_SECRETS: Table<TokenHash, LastUse> = (65, RevokedSecrets, "revoked secrets");

    /// Which host serves a name without a host in a virtual registry.
    SOURCES: Table<(RegistryId, RepositoryName), RepositorySource> = (66, Sources, "sources");

    /// An index of [`SOURCES`] in the order in which they are dropped: by whether the name is private, and by its last use.
    SOURCE_ORDER: Table<(RegistryId, bool, Day, RepositoryName), Empty> = (67, SourceOrder, "source order");

    /// The number of each registry's rows in [`SOURCES`].
    SOURCE_COUNTS: Table<RegistryId, SourceCount> = (68, SourceCounts, "source counts");

    /// The progress of deriving [`SOURCES`] from the data of an earlier release.
    SOURCE_DERIVATION: Table<(), SourceDerivation> = (69, SourceDerivation, "source derivation");

    /// The platforms that each group pulls from a repository.
    PLATFORMS: Table<(GroupId, FullName), PlatformPulls> = (70, Platforms, "platforms");

    /// How far each process of a gateway has counted and uploaded, by the gateway's name and the number of the run.
    MARKS: Table<(String, u64), Marks> = (75, Marks, "marks");

    /// The gaps in the records that belong to no row of [`MARKS`].
    MARKS_HISTORY: Table<(), MarksHistory> = (76, MarksHistory, "marks history");

    /// The progress of converting the records of an earlier release. Commands write the tables below once this row exists.
    RECORD_MIGRATION: Table<(), RecordMigration> = (80, RecordMigration, "record migration");

    /// How each account has pulled each image, or was refused it.
    PULLS: Table<PullsKey, AccountPulls> = (81, Pulls, "pulls");

    /// An index of [`PULLS`] by tag, with the day of the last pull.
    PULLED_TAGS: Table<(GroupId, RepositoryName, Tag, Digest), LastUse> = (82, PulledTags, "pulled tags");

    /// An index of [`PULLS`] by digest. The last part is the digest of the rows: the same one, or an index that lists it.
    PULLED_DIGESTS: Table<(Digest, RepositoryName, GroupId, Digest), LastUse> = (83, PulledDigests, "pulled digests");

    /// The number of each row of [`FINDINGS`].
    SCAN_NUMBERS: Table<(Digest, GroupId, FullName, CheckName), ScanNumber> = (84, ScanNumbers, "scan numbers");

    /// The reverse of [`SCAN_NUMBERS`]. Also holds [`LAST_SCAN_NUMBERS`].
    NUMBERED_SCANS: Table<(GroupId, u64, Digest), Empty> = (85, NumberedScans, "numbered scans");

    /// An index of [`FINDINGS`] by block of scan numbers and by finding.
    FINDING_INDEX: Table<(GroupId, u64, Unterminated), ScanOffsets> = (86, FindingIndex, "finding index");

    /// The class in which each pulled image is counted in [`COVERAGE_COUNTS`].
    COVERAGE_CLASSES: Table<FactsKey, CoverageClass> = (87, CoverageClasses, "coverage classes");

    /// The number of images by the day of their last pull and the expiry of their scan.
    COVERAGE_COUNTS: Table<(GroupId, Day, Timestamp), RowCount> = (88, CoverageCounts, "coverage counts");
}

/// The last number that each group has given to a scan.
pub const LAST_SCAN_NUMBERS: Table<GroupId, ScanNumber> = Table::new(TableId::NumberedScans);

/// The runs that wait for their due time. They share the table of [`CHECK_QUEUE`], in lanes of their own.
pub const CHECK_SCHEDULE: Table<ScheduleKey, QueuedPriority> = Table::new(TableId::CheckQueue);

/// The number of each group's rows in [`DIGEST_FACTS`], whose table it shares.
pub const FACTS_COUNTS: Table<GroupId, FactsCount> = Table::new(TableId::DigestFacts);

/// How many rows each series has in [`STATISTICS_BY_DAY`].
pub const DAY_ROW_COUNTS: Table<RowCountKey, RowCount> = Table::new(TableId::StatisticsByDay);

/// How many rows each series has in [`STATISTICS_BY_HALF_HOUR`], unless it is counted in [`DAY_ROW_COUNTS`].
pub const HALF_HOUR_ROW_COUNTS: Table<RowCountKey, RowCount> = Table::new(TableId::StatisticsByHalfHour);

/// How many rows each series has in [`STATISTICS_BY_WEEK`].
pub const WEEK_ROW_COUNTS: Table<RowCountKey, RowCount> = Table::new(TableId::StatisticsByWeek);

/// How many records each group has towards its limit.
pub const PULLER_COUNTS: Table<PullerCountKey, PullerCount> = Table::new(TableId::Pullers);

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
