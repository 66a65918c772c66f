//! Declares every table of the metadata, and says what deletes its rows.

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
    /// Never deleted, only overwritten.
    COUNTERS: Table<(), Counters> = (1, Counters, "counters");

    /// The groups (tenants), with all their rules except the [`PINS`].
    /// Deleted by an admin. Rules that are limited to one registry go with that registry.
    GROUPS: Table<GroupId, Group> = (2, Groups, "groups");

    /// The virtual registries.
    /// Deleted by a person.
    REGISTRIES: Table<RegistryId, Registry> = (3, Registries, "registries");

    /// The upstreams, with their sealed credentials.
    /// Deleted by a person, or after 90 days without use if the upstream is automatic.
    UPSTREAMS: Table<UpstreamId, Upstream> = (4, Upstreams, "upstreams");

    /// Which upstreams each virtual registry asks, and in which order.
    /// Deleted by a person, or after 90 days without use if the upstream is automatic.
    LINKS: Table<LinkId, Link> = (5, Links, "links");

    /// The access tokens, with the hashes of their secrets.
    /// Deleted when the token is revoked. An expired token goes after 7 days, or when a new one takes its name.
    TOKENS: Table<TokenId, Token> = (6, Tokens, "tokens");

    /// The keys that sign Roadstead's own JWTs.
    /// Deleted when another key is added, once they have been retired for a day.
    SIGNING_KEYS: Table<SigningKeyId, SigningKey> = (7, SigningKeys, "signing keys");

    /// When each token was last used.
    /// Deleted when the token is revoked. An expired token goes after 7 days, or when a new one takes its name.
    TOKEN_USES: Table<TokenId, LastUse> = (8, TokenUses, "token uses");

    /// The cleanup policy of each group, and the result of its last run.
    /// Deleted by a person.
    CLEANUP_POLICIES: Table<GroupId, CleanupPolicy> = (9, CleanupPolicies, "cleanup policies");

    /// The current copy of a digest in a region's store.
    /// Deleted by eviction, or with the last entry that refers to the object.
    LOCATIONS: Table<(Digest, RegionId), BlobLocation> = (10, Locations, "locations");

    /// The digests that an upstream has delivered for a repository, or confirmed in response to a HEAD request.
    /// Deleted by eviction, the quota or a purge, or with the image or its upstream.
    CONTENT_ACCESS: Table<(UpstreamId, RepositoryName, Digest), ContentAccess> = (11, ContentAccess, "content access");

    /// The cached tags, with their histories.
    /// Deleted at the group's limit on tags, or with the image or its upstream. If the image is no longer cached, the
    /// sweep deletes the tag 90 days after its last use. A tag that reserves its name stays, so that no later upstream
    /// can serve that name. If such a tag has been purged, it is deleted 400 days after its last use.
    TAGS: Table<(UpstreamId, RepositoryName, Tag), TagEntry> = (12, Tags, "tags");

    /// Which upstream serves a tag in a virtual registry.
    /// Deleted with the tag or by the next sweep, unless the route leads to a former source. The routes of a deleted
    /// registry go within seconds.
    ROUTES: Table<TagKey, Route> = (13, Routes, "routes");

    /// What the cached manifests of a repository say about each digest that they name.
    /// Deleted by eviction, the quota or a purge, or with the image or its upstream.
    DESCRIPTORS: Table<(UpstreamId, RepositoryName, Digest), Descriptor> = (14, Descriptors, "descriptors");

    /// How often and when each cache entry was downloaded.
    /// Deleted with the cache entry, or by the sweep after a day if the download never completed.
    USAGE: Table<EntryRef, Usage> = (15, Usage, "usage");

    /// The cache entries that were recently deleted on request.
    /// Deleted by the sweep after 7 days.
    PURGES: Table<EntryRef, Purge> = (16, Purges, "purges");

    /// When a digest was last downloaded from a registry, through any upstream with that address.
    /// Deleted with the object, or by the next sweep.
    DIGEST_ORIGINS: Table<(RegistryBaseUrl, Digest), LastUse> = (17, DigestOrigins, "digest origins");

    /// The cache entries of each upstream, newest first.
    /// Deleted by eviction, the quota or a purge, or with the image or its upstream.
    INDEXED: Table<IndexKey, Indexed> = (18, Indexed, "indexed");

    /// The totals of an upstream's current rows in [`INDEXED`].
    /// Deleted by the sweep once the upstream is gone.
    ENTRY_COUNTS: Table<UpstreamId, EntryCount> = (19, EntryCounts, "entry counts");

    /// The gateways that are connected to the cluster.
    /// Deleted by the raft leader, 3 seconds after the gateway disappears.
    SESSIONS: Table<SessionId, Session> = (20, Sessions, "sessions");

    /// The running downloads, and the session that holds each.
    /// Deleted when the download ends, or with the session.
    LEASES: Table<LeaseKey, Lease> = (21, Leases, "leases");

    /// The issuers whose ID tokens are accepted.
    /// Deleted by a person.
    IDENTITY_PROVIDERS: Table<IdentityProviderId, IdentityProvider> = (22, IdentityProviders, "identity providers");

    /// The rules that map the claims of an ID token to a group and role.
    /// Deleted by a person.
    SIGN_IN_RULES: Table<SignInRuleId, SignInRule> = (23, SignInRules, "sign-in rules");

    /// The GitLab instance whose job tokens are accepted.
    /// Deleted by a person.
    GITLAB: Table<(), GitLabInstance> = (24, GitLab, "gitlab");

    /// The digests that each cached manifest names.
    /// Deleted by eviction, the quota or a purge, or with the image or its upstream.
    CHILDREN: Table<(UpstreamId, RepositoryName, Digest), Children> = (25, Children, "children");

    /// When a cache entry was last used indirectly, and which groups have used it.
    /// Deleted with the cache entry, or by the sweep after a day if the download never completed.
    ENTRY_USES: Table<EntryRef, EntryUse> = (26, EntryUses, "entry uses");

    /// An index of [`CONTENT_ACCESS`] by digest.
    /// Deleted by eviction, the quota or a purge, or with the image or its upstream.
    REFERENCES: Table<(Digest, UpstreamId, RepositoryName), Empty> = (28, References, "references");

    /// The size, last use and group of each copy in [`LOCATIONS`].
    /// Deleted by eviction, or with the last entry that refers to the object.
    OBJECTS: Table<(Digest, RegionId), StoredObject> = (29, Objects, "objects");

    /// The objects that await deletion, by the raft log index at which they were marked.
    /// Deleted by a gateway in the region, once no client reads the object. Without a gateway there, they stay.
    RETIRED_OBJECTS: Table<(RegionId, Revision, ObjectKey), RetiredObject> = (30, RetiredObjects, "retired objects");

    /// The totals of a region's [`OBJECTS`] and [`RETIRED_OBJECTS`].
    /// Never deleted, only overwritten.
    STORE_USAGE: Table<RegionId, StoreUsage> = (31, StoreUsage, "store usage");

    /// An index of [`OBJECTS`] by group and last use.
    /// Deleted by eviction, or with the last entry that refers to the object.
    EVICTION_ORDER: Table<EvictionKey, Empty> = (32, EvictionOrder, "eviction order");

    /// The total size of each group's [`OBJECTS`].
    /// Deleted by eviction, or with the last entry that refers to the object.
    GROUP_USAGE: Table<(RegionId, GroupId), GroupUsage> = (33, GroupUsage, "group usage");

    /// Every token that is or was the admin token.
    /// Never deleted, so that a replaced token stays invalid.
    ADMIN_TOKENS: Table<TokenHash, Empty> = (34, AdminTokens, "admin tokens");

    /// The progress of the daily sweep.
    /// Never deleted, only overwritten.
    SWEEP: Table<(), SweepProgress> = (35, Sweep, "sweep");

    /// The sessions of the web interface that were signed out.
    /// Deleted by the sweep once the session has expired. A token or person has at most 32.
    SIGN_OUTS: Table<SignOutKey, Empty> = (36, SignOuts, "sign-outs");

    /// The records of failed or slow requests.
    /// Deleted by the sweep after 7 days, or when newer stories need the space, which is 16 MiB in total.
    STORIES: Table<StoryKey, Story> = (37, Stories, "stories");

    /// The total size of each series of [`STORIES`].
    /// Deleted by the sweep after 7 days, or when newer stories need the space, which is 16 MiB in total.
    STORY_SPACE: Table<StorySeries, StorySpace> = (38, StorySpace, "story space");

    /// The counts of one day for one set of labels. Also holds [`DAY_ROW_COUNTS`].
    /// Deleted by the sweep: the rows of images after 30 days, and others after 400. Those of images count as records.
    /// Each other kind has at most 20,000 rows a day, and each registry and upstream has one.
    STATISTICS_BY_DAY: Table<StatisticsKey, Counts> = (39, StatisticsByDay, "statistics by day");

    /// The counts of all half hours of one day for one set of labels. Also holds [`HALF_HOUR_ROW_COUNTS`].
    /// Deleted by the sweep after 40 days.
    STATISTICS_BY_HALF_HOUR: Table<StatisticsKey, HalfHourCounts> = (40, StatisticsByHalfHour, "statistics by half hour");

    /// The signature tags that an upstream is known not to have.
    /// Deleted when a signature appears, or by the sweep once the image is gone. A manifest has at most five.
    MISSING_SIGNATURES: Table<(UpstreamId, RepositoryName, Tag), TagEntry> = (41, MissingSignatures, "missing signatures");

    /// The current and former path prefixes of virtual registries.
    /// Deleted by an admin, or displaced by newer ones when a group has 100 former prefixes.
    PREFIXES: Table<Prefix, PrefixClaim> = (42, Prefixes, "prefixes");

    /// The rules that pin a tag to a digest.
    /// Deleted by a person, or with the group. An expired pin goes at the next change to the group's rules.
    PINS: Table<PinKey, Rule> = (43, Pins, "pins");

    /// The tags and indexes that lead to each manifest.
    /// Deleted with the tag or index, or when the digest drops out of the tag's history.
    PARENTS: Table<ParentKey, Empty> = (44, Parents, "parents");

    /// The digests that were recalled, released or accepted.
    /// Deleted by a person, or with the group. They never expire.
    DECISIONS: Table<DecisionKey, DigestDecision> = (45, DigestDecisions, "decisions");

    /// What releases 0.1 and 0.2 had instead of [`PULLS`]. Also holds [`PULLER_COUNTS`].
    /// Deleted when the rows are moved to [`PULLS`] after the upgrade. The count of each group is overwritten.
    PULLERS: Table<PullerKey, Counts> = (46, Pullers, "pullers");

    /// The gateways that did not end their session themselves, by name.
    /// Deleted by the sweep after 90 days.
    LOST_GATEWAYS: Table<Unterminated, LostGateway> = (47, LostGateways, "lost gateways");

    /// The run of each check of each digest.
    /// Deleted with the digest's facts. Workers stop receiving a digest once it is not in use and no gateway has
    /// requested its check for 7 days.
    CHECKS: Table<CheckKey, CheckRun> = (48, Checks, "checks");

    /// The runs that wait for their turn, with a row for each of their clients. See also [`CHECK_SCHEDULE`].
    /// Deleted with the digest's facts.
    CHECK_QUEUE: Table<TurnKey, QueuedPriority> = (49, CheckQueue, "check queue");

    /// The findings of each run's latest scan.
    /// Deleted with the digest's facts.
    FINDINGS: Table<CheckKey, Findings> = (50, Findings, "findings");

    /// The notices that wait for each webhook, by its group and name.
    /// Deleted with the webhook.
    OUTBOXES: Table<(GroupId, String), Outbox> = (51, Outboxes, "outboxes");

    /// The facts about each digest. A scan of a whole group also finds its row of [`FACTS_COUNTS`].
    /// Deleted by the sweep once the manifest is no longer cached, and 90 days have passed since it was first seen and
    /// since it was last pulled. Those of a scanned platform stay for as long as its index is pulled. Near the group's
    /// limit, facts about digests that were never served go after an hour.
    DIGEST_FACTS: Table<FactsKey, DigestRecord> = (52, DigestFacts, "digest facts");

    /// The order in which the runs of a group are listed.
    /// Deleted with the digest's facts.
    CHECK_LIST: Table<CheckListKey, Empty> = (53, CheckList, "check list");

    /// When each check has been required, when its workers were seen, and whose turn it was last.
    /// Deleted when no rule names the check any more, or with the group.
    CHECK_STATES: Table<(GroupId, CheckName), CheckState> = (54, CheckStates, "check states");

    /// The events that each webhook has been told about. The value is the time at which the row expires.
    /// Deleted by the sweep after 91 days, or after 8 days for new findings and moved tags.
    ANNOUNCED_EVENTS: Table<AnnouncedKey, LastUse> = (55, AnnouncedEvents, "announced events");

    /// The daily sums by image and by account, under the first day of their week. Also holds [`WEEK_ROW_COUNTS`].
    /// Deleted by the sweep, 400 days after the end of the week.
    STATISTICS_BY_WEEK: Table<StatisticsKey, WeekCounts> = (56, StatisticsByWeek, "statistics by week");

    /// The secrets that were recently revoked or replaced, so that their clients can be told from strangers.
    /// Deleted after 7 days, when the next token is revoked or rotated. Beyond 1,000 rows, those of the shortest-lived
    /// tokens go first.
    FORMER_SECRETS: Table<TokenHash, Token> = (57, FormerSecrets, "former secrets");

    /// The open and ended holds, by the group of their recalls, their name, the group they are limited to, and their start.
    /// Deleted with the group. Once all of its recalls are undone and it has been over for 90 days, a hold also goes
    /// when the next recall or release is undone.
    HOLDS: Table<(Option<GroupId>, FullName, Option<GroupId>, Timestamp), Hold> = (58, Holds, "holds");

    /// The cached manifests that name each blob: the reverse of [`CHILDREN`]. The blob's digest comes first.
    /// Deleted by eviction, the quota or a purge, or with the image or its upstream.
    BLOB_PARENTS: Table<(UpstreamId, RepositoryName, Digest, Digest), Empty> = (59, BlobParents, "blob parents");

    /// For a manifest with more tags than one command reads, the last tag that eviction has found not to protect it.
    /// Deleted by the next step of that eviction, or at its end.
    PROTECTION_CURSORS: Table<(RegionId, Digest, EntryRef), Empty> = (60, ProtectionCursors, "protection cursors");

    /// When an upstream first denied access to a repository or, under an empty name, first rejected its password.
    /// Deleted when the upstream accepts the account again, or by the sweep once the upstream or the repository's last
    /// tag is gone.
    REJECTIONS: Table<(UpstreamId, String), LastUse> = (61, Rejections, "rejections");

    /// When each secret was revoked or replaced. Unlike [`FORMER_SECRETS`], gateways do not load them, so all are kept.
    /// Deleted by the sweep after 400 days.
    REVOKED_SECRETS: Table<TokenHash, LastUse> = (65, RevokedSecrets, "revoked secrets");

    /// Which host serves a name without a host in a virtual registry.
    /// Deleted by `image forget-source`, a confirmed change of the order, the registry's limit, or the sweep once the
    /// registry is gone.
    SOURCES: Table<(RegistryId, RepositoryName), RepositorySource> = (66, Sources, "sources");

    /// An index of [`SOURCES`] in the order in which they are dropped: by whether the name is private, and by its last use.
    /// Deleted by `image forget-source`, a confirmed change of the order, the registry's limit, or the sweep once the
    /// registry is gone.
    SOURCE_ORDER: Table<(RegistryId, bool, Day, RepositoryName), Empty> = (67, SourceOrder, "source order");

    /// The number of each registry's rows in [`SOURCES`].
    /// Deleted by `image forget-source`, a confirmed change of the order, the registry's limit, or the sweep once the
    /// registry is gone.
    SOURCE_COUNTS: Table<RegistryId, SourceCount> = (68, SourceCounts, "source counts");

    /// The progress of deriving [`SOURCES`] from the data of an earlier release.
    /// Never deleted. There is one row.
    SOURCE_DERIVATION: Table<(), SourceDerivation> = (69, SourceDerivation, "source derivation");

    /// The platforms that each group pulls from a repository.
    /// Deleted by the sweep 90 days after the last pull, or with the repository's last facts.
    PLATFORMS: Table<(GroupId, FullName), PlatformPulls> = (70, Platforms, "platforms");

    /// How far each process of a gateway has counted and uploaded, by the gateway's name and the number of the run.
    /// Deleted when a gateway starts and more than 500 rows belong to no connected gateway. Rows without a gap go
    /// first.
    MARKS: Table<(String, u64), Marks> = (75, Marks, "marks");

    /// The gaps in the records that belong to no row of [`MARKS`].
    /// Never deleted. Beyond 250 gaps in the counts or in the audit log, the oldest are merged into one.
    MARKS_HISTORY: Table<(), MarksHistory> = (76, MarksHistory, "marks history");

    /// The progress of converting the records of an earlier release. Commands write the tables below once this row exists.
    /// Never deleted. There is one row.
    RECORD_MIGRATION: Table<(), RecordMigration> = (80, RecordMigration, "record migration");

    /// How each account has pulled each image, or was refused it.
    /// Deleted by the sweep: each tag and platform 90 days after its last pull, and the row with the last of them. Each
    /// tag and platform counts as one record towards the group's limit.
    PULLS: Table<PullsKey, AccountPulls> = (81, Pulls, "pulls");

    /// An index of [`PULLS`] by tag, with the day of the last pull.
    /// Deleted by the sweep, 90 days after the end of the day of the last pull. They count as records.
    PULLED_TAGS: Table<(GroupId, RepositoryName, Tag, Digest), LastUse> = (82, PulledTags, "pulled tags");

    /// An index of [`PULLS`] by digest. The last part is the digest of the rows: the same one, or an index that lists it.
    /// Deleted by the sweep, 90 days after the end of the day of the last pull. They count as records.
    PULLED_DIGESTS: Table<(Digest, RepositoryName, GroupId, Digest), LastUse> = (83, PulledDigests, "pulled digests");

    /// The number of each row of [`FINDINGS`].
    /// Deleted with the findings.
    SCAN_NUMBERS: Table<(Digest, GroupId, FullName, CheckName), ScanNumber> = (84, ScanNumbers, "scan numbers");

    /// The reverse of [`SCAN_NUMBERS`]. Also holds [`LAST_SCAN_NUMBERS`].
    /// Deleted with the findings.
    NUMBERED_SCANS: Table<(GroupId, u64, Digest), Empty> = (85, NumberedScans, "numbered scans");

    /// An index of [`FINDINGS`] by block of scan numbers and by finding.
    /// Deleted with the findings.
    FINDING_INDEX: Table<(GroupId, u64, Unterminated), ScanOffsets> = (86, FindingIndex, "finding index");

    /// The class in which each pulled image is counted in [`COVERAGE_COUNTS`].
    /// Deleted with the digest's facts.
    COVERAGE_CLASSES: Table<FactsKey, CoverageClass> = (87, CoverageClasses, "coverage classes");

    /// The number of images by the day of their last pull and the expiry of their scan.
    /// Deleted with the digest's facts.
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
