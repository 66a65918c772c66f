//! Commands that change the metadata.

use std::sync::Arc;

use crate::cache::entry::{EntryRef, ObjectKey, Route, TagKey, Touch};
use crate::cache::lease::{AccessByHead, AcquireRequest, Completion, LeaseKey, SessionId};
use crate::cache::object::{EvictObjects, ProtectedImages, SizedObject};
use crate::cache::source::{RepositorySource, SourceKey};
use crate::configuration::ConfigurationQuota;
use crate::configuration::cleanup_policy::{Cadence, CleanupSettings, KeepDays};
use crate::configuration::decision::DigestDecision;
use crate::configuration::gitlab_project_rules::ProjectRules;
use crate::configuration::hold::HoldRequest;
use crate::configuration::identity_provider::{ProviderSettings, SignInRuleSettings, WebUrl};
use crate::configuration::prefix::Prefix;
use crate::configuration::registry::{
    GroupId, GroupPath, GroupRef, IdentityProviderId, LinkId, RegionId, RegistryId, SignInRuleId, SigningKeyId,
    TokenId, UpstreamId, WarmUp,
};
use crate::configuration::rule::{CheckName, GroupRules};
use crate::configuration::secret::SealedSecret;
use crate::configuration::team::Team;
use crate::configuration::token::{Role, TokenHash, TokenUse};
use crate::configuration::upstream::{AutomaticLimits, CredentialId, UpstreamSettings};
use crate::configuration::webhook::Webhook;
use crate::epoch::{FencingToken, Revision};
use crate::image::digest::Digest;
use crate::image::full_name::FullName;
use crate::image::name::RepositoryName;
use crate::image::namespace::Namespace;
use crate::metadata::fleet::Registration;
use crate::records::checks::{CheckClaim, CheckReport, CheckRequest, VoidResults};
use crate::records::marks::RecordMarks;
use crate::records::notices::{AddNotices, DeliveryStep};
use crate::records::platforms::PulledPlatform;
use crate::records::statistics::StatisticsRow;
use crate::records::story::Story;
use crate::text::{Description, DisplayName};
use crate::time::Timestamp;

/// A command with the time at which it was proposed. This is what the raft log carries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proposal {
    /// When the command was proposed, by the clock of the proposing node.
    pub at: Timestamp,
    pub command: Command,
}

/// Every change of the metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// Applies `command` with additional checks. The configuration must stay within `quota`. And anonymous clients
    /// must not gain access to an upstream of another group (tenant), unless `open_shared_upstreams` is set.
    Within {
        quota: ConfigurationQuota,
        /// Whether an admin has confirmed that anonymous clients may pull from an upstream of another group.
        open_shared_upstreams: bool,
        /// The revision at which the command was examined for hazards. If the configuration has changed since, the
        /// command is refused with `Refusal::Changed`.
        if_unchanged_since: Option<Revision>,
        /// Whether secrets that the command revokes or replaces are refused for
        /// [`REVOKED_SECRET_KEPT`](crate::configuration::token::REVOKED_SECRET_KEPT), and holds remember the pins that
        /// it removes. False in the logs of version 0.1.
        remembers_removals: bool,
        /// Whether a tag under a cooldown keeps its history when the command deletes it. False in the logs of versions
        /// 0.1 and 0.2.
        keeps_cooldowns: bool,
        /// The limit on the upstreams that a registry searches in order. Absent in the logs of versions 0.1 and 0.2,
        /// whose commands limit all upstreams of a registry with `at_most`.
        searched_max: Option<usize>,
        command: Box<Command>,
    },
    /// Applies changes of the configuration together, or none of them. See [`super::transaction`].
    Transaction(Vec<Command>),
    /// Creates the initial configuration: the first group, with one virtual registry and its upstreams. Does nothing if
    /// a registry already exists.
    Bootstrap(Bootstrap),
    /// Creates a group without registries.
    CreateGroup(GroupPath),
    /// Removes a group (a tenant) and its cleanup policy. Refused for the initial group, and while the group still has
    /// registries, upstreams, tokens or rules for CI jobs.
    DeleteGroup(GroupId),
    /// Replaces the rules of a group, and changes some of its pins.
    ChangeRules {
        group: GroupId,
        /// All rules, and the new or changed pins.
        rules: GroupRules,
        /// The pins to delete.
        unpinned: GroupRules,
        /// The change is refused unless these are the current rules, without the pins (compare-and-swap).
        if_rules: GroupRules,
    },
    /// Adds or replaces teams of a group, and removes those without members.
    ChangeTeams {
        group: GroupId,
        teams: Vec<Team>,
    },
    /// Removes the decisions on the digests `remove` and the recalls that they have caused, and adds decisions. `group` is
    /// that of all these decisions.
    ChangeDecisions {
        group: Option<GroupId>,
        add: Vec<DigestDecision>,
        remove: Vec<Digest>,
        /// Repositories to hold for recalls in `add`, besides those in which the digests are cached.
        hold: Vec<HoldRequest>,
        /// Whether `remove` applies only to the company's releases that leave the other groups as they are.
        removes_only_local: bool,
    },
    /// Ends the group's own hold of a repository. With `all_groups`, also ends one that covers all groups.
    AcceptRepository {
        group: GroupId,
        name: FullName,
        all_groups: bool,
    },
    /// Records that the upstream still has a digest.
    ConfirmDigest {
        group: GroupId,
        /// The tag whose history has the digest, or the digest itself.
        entry: EntryRef,
        digest: Digest,
    },
    /// Records that an upstream has rejected its account, unless that is already known, or that it accepts it again.
    SetRejection {
        upstream: UpstreamId,
        /// `None` if this is about the password, and so about all repositories.
        repository: Option<RepositoryName>,
        is_rejected: bool,
    },
    /// Records that clients of a group have pulled platforms of a repository.
    RecordPlatforms {
        group: GroupId,
        name: FullName,
        platforms: Vec<PulledPlatform>,
    },
    /// Moves what no client has pulled of these images to the front of a region's eviction order. An image that a tag
    /// points to stays where it is.
    DemoteImages {
        region: RegionId,
        upstream: UpstreamId,
        repository: RepositoryName,
        digests: Vec<Digest>,
    },
    /// Sets the number of digests about which a group may have facts. If the group is close to that limit, examines
    /// the next batch of its rows, and removes those of digests that were never served.
    LimitFacts {
        group: GroupId,
        limit: u64,
        /// The key after which the scan continues, as returned by the previous command.
        after: Option<Vec<u8>>,
    },
    /// Asks for checks of digests in one group.
    QueueChecks(Vec<CheckRequest>),
    /// Gives the next due run of a check to a worker, for [`CLAIM`](crate::records::checks::CLAIM).
    ClaimCheck {
        group: GroupId,
        check: CheckName,
        /// The name of the worker's token.
        worker: String,
        /// For a worker of the company: whether the run may be of any group.
        all_groups: bool,
    },
    /// Renews a claim while the worker's program runs.
    ExtendClaim(CheckClaim),
    /// Records the result of a claimed run.
    ReportCheck(CheckReport),
    /// Removes the results of a worker or a check, and queues their digests again.
    VoidResults(VoidResults),
    /// Adds or replaces a webhook, or deletes it with its outbox.
    ChangeWebhook {
        group: GroupId,
        name: String,
        webhook: Option<Webhook>,
    },
    /// Adds notices to the outboxes of a group's webhooks.
    AddNotices(AddNotices),
    /// Records the start or the end of an attempt to deliver a message.
    RecordDelivery(DeliveryStep),
    /// Frees the name prefix that a registry used to have, so that other groups can use it. A prefix is the first
    /// segment of an image name, and selects a virtual registry.
    ReleasePrefix(Prefix),
    /// Creates a registry, and its group if `create_group` is set and the group does not exist.
    CreateRegistry(CreateRegistry),
    /// Changes the settings of a registry.
    UpdateRegistry(UpdateRegistry),
    /// Removes a registry, and the upstreams that no other registry uses, with their cache entries.
    DeleteRegistry(RegistryId),
    /// Invalidates the cache entries of the upstreams that only this registry uses.
    PurgeRegistry(RegistryId),
    /// Creates an upstream in the group of a virtual registry, and appends it to that registry's list of upstreams.
    CreateUpstream {
        /// The virtual registry that gets the new upstream.
        registry: RegistryId,
        settings: UpstreamSettings,
        /// The limit on the registry's upstreams. It is part of the command, so that all raft members apply the same
        /// limit.
        at_most: usize,
    },
    /// Creates the upstream for a public host that a client has named. Does nothing if the registry has one by now.
    CreateAutomaticUpstream {
        registry: RegistryId,
        settings: UpstreamSettings,
        limits: AutomaticLimits,
    },
    /// Removes an automatic upstream, unless one of its images is pinned, held, protected, or was used after
    /// `unused_since`.
    ExpireAutomaticUpstream {
        id: UpstreamId,
        unused_since: Timestamp,
        /// Patterns of the images that must not be evicted.
        protected: Vec<ProtectedImages>,
    },
    /// Creates an upstream that no registry uses yet.
    CreateUnlinkedUpstream {
        group: GroupId,
        settings: UpstreamSettings,
    },
    /// Replaces the settings of an upstream. A new URL or user name invalidates its cache entries.
    UpdateUpstream {
        id: UpstreamId,
        settings: UpstreamSettings,
        /// Refuses the command if the upstream changed after this time, so that concurrent edits do not overwrite each
        /// other.
        if_updated_at: Option<Timestamp>,
    },
    /// Removes an upstream, also from all virtual registries that use it. Its cache entries are no longer visible.
    DeleteUpstream(UpstreamId),
    /// Appends an existing upstream to the list of upstreams of a virtual registry.
    Link {
        registry: RegistryId,
        upstream: UpstreamId,
        /// Most upstreams that the registry may have.
        at_most: usize,
        /// Whether the registry and the upstream may belong to different groups.
        across_groups: bool,
    },
    /// Replaces the ordered list of a virtual registry's upstreams. An upstream that stays in the list keeps its
    /// `LinkId`.
    ReplaceLinks {
        registry: RegistryId,
        /// The new upstreams, in the order in which they are asked for an image.
        upstreams: Vec<UpstreamId>,
        /// Most upstreams that the registry may have.
        at_most: usize,
        /// Whether an upstream of another group may be added.
        across_groups: bool,
    },
    /// Moves an upstream to another position in a virtual registry's list. The upstreams between the old and the new
    /// position shift by one.
    MoveLink {
        id: LinkId,
        /// The new position, from 1. A position past the end means last.
        position: u32,
    },
    /// Removes an upstream from one virtual registry's list. The upstream itself is not deleted.
    Unlink(LinkId),
    /// Invalidates all cache entries of an upstream.
    PurgeUpstream(UpstreamId),
    /// Removes one cache entry. If that entry is being downloaded right now, the result of the download is discarded.
    PurgeEntry(EntryRef),
    /// Creates an access token, or replaces the one that has the same name.
    PutToken(PutToken),
    /// Replaces the admin token. Credentials that were issued for the old token become invalid. Refused if the new hash
    /// is that of a former admin token.
    SetAdminToken(TokenHash),
    /// Ends a session of the web interface. The command is idempotent.
    SignOut {
        /// The token or person that signed in.
        owner: String,
        /// When the session expires. This time also distinguishes the sessions of one owner.
        ends_at: Timestamp,
    },
    CreateToken(CreateToken),
    /// Gives a token a new secret. Its ID and name stay, and so do the rules and teams that refer to it.
    RotateToken {
        id: TokenId,
        hash: TokenHash,
        /// When the new secret expires; `None` means never.
        expires_at: Option<Timestamp>,
        /// For how long all earlier secrets stay valid at most. A rotation never extends their lifetime.
        overlap: std::time::Duration,
    },
    /// Removes an access token. Neither it nor the JWTs that were issued in exchange for it are accepted any longer.
    RevokeToken(TokenId),
    /// Records when tokens were last used. Unknown tokens are ignored.
    RecordTokenUses(Vec<TokenUse>),
    /// Adds a key for signing JWTs. Also removes the keys that stopped signing more than
    /// [`SIGNING_KEY_KEPT`](crate::limits::SIGNING_KEY_KEPT) ago.
    AddSigningKey {
        /// The encrypted private key.
        sealed: SealedSecret,
        public: [u8; 32],
        /// The newest existing key, as the sender of the command saw it. If several gateways try to add a key at once,
        /// this value is out of date for all but the first, so only one key is added.
        newest: Option<SigningKeyId>,
    },
    /// Stops a signing key from signing new tokens.
    RetireSigningKey(SigningKeyId),
    /// Replaces the encrypted private key of a signing key by the same key, encrypted under another secret key.
    ResealSigningKey {
        id: SigningKeyId,
        /// The encrypted private key.
        sealed: SealedSecret,
    },
    /// Stores an upstream's password re-encrypted with a new secret key. The password itself is unchanged, so the
    /// upstream's cache entries stay valid.
    ResealCredentials {
        upstream: UpstreamId,
        /// The encrypted password.
        password: SealedSecret,
        /// The new fingerprint of the credentials. It is derived with the secret key, so it changes with that key.
        id: CredentialId,
        /// The command is refused if the upstream was changed after this time. That change may have set a new password,
        /// which must not be overwritten with the old one.
        if_updated_at: Timestamp,
    },
    /// Creates an identity provider, or replaces its settings.
    PutIdentityProvider {
        /// The provider to replace; `None` creates one.
        id: Option<IdentityProviderId>,
        settings: ProviderSettings,
        /// The limit on the number of identity providers.
        at_most: usize,
    },
    /// Removes an identity provider, and the rules that map its tokens to groups and roles.
    DeleteIdentityProvider(IdentityProviderId),
    /// Creates or replaces a sign-in rule, which maps JWTs with certain claims to a group and a role.
    PutSignInRule {
        /// The sign-in rule to replace; `None` creates one.
        id: Option<SignInRuleId>,
        settings: SignInRuleSettings,
        /// The limit on the number of sign-in rules of one provider.
        at_most: usize,
    },
    DeleteSignInRule(SignInRuleId),
    /// Sets the GitLab instance whose job tokens are accepted, replacing the previous one.
    PutGitLab {
        /// The instance's address.
        url: WebUrl,
        /// The rules that give the CI jobs of each GitLab project a group and a role.
        rules: ProjectRules,
    },
    /// Removes the GitLab instance. Job tokens are no longer accepted.
    DeleteGitLab,
    /// Creates the cleanup policy of a group.
    CreateCleanupPolicy {
        group: GroupId,
        settings: CleanupSettings,
    },
    /// Changes the cleanup policy of a group.
    UpdateCleanupPolicy(UpdateCleanupPolicy),
    /// Removes the cleanup policy of a group.
    DeleteCleanupPolicy(GroupId),
    /// Runs one step of a group's cleanup policy: evicts a batch of stored objects that have been unused for too long.
    /// Starts a new cleanup run if one is due.
    EvictUnused {
        region: RegionId,
        group: GroupId,
        /// Patterns of the images that must not be evicted.
        protected: Vec<ProtectedImages>,
        /// The current time, checked against the clock of another machine. The age of an object is measured up to this
        /// time at most, so that a clock that runs ahead cannot cause early evictions.
        confirmed: Timestamp,
    },
    /// Examines the next batch of an upstream's cache entries. Removes those that count against the quota of `group`
    /// and were not used since `unused_since`.
    DropUnused {
        group: GroupId,
        upstream: UpstreamId,
        unused_since: Timestamp,
        /// Whether tags are removed, instead of manifests and blobs. Each of the two kinds has its own limit.
        drops_tags: bool,
        /// Whether pinned images are kept, and those that tags fall back on. False in the logs of version 0.1.
        spares_protected: bool,
        /// The key after which the scan continues, as returned by the previous `DropUnused` command. `None` for the
        /// first batch.
        after: Option<Vec<u8>>,
    },
    /// Registers a gateway with the cluster, and opens its session, which keep-alives then extend. An earlier session
    /// of the same gateway ends, and its download leases are released.
    OpenSession(Registration),
    /// Ends the sessions of gateways that have disconnected or stopped sending keep-alives, and releases their download
    /// leases.
    EndSessions(Vec<SessionId>),
    /// Ends the sessions of gateways that have stopped sending keep-alives, and remembers these gateways.
    ExpireSessions(Vec<SessionId>),
    /// Declares that the gateways with these names, which have lost contact, are gone for good. Changes then no longer
    /// report them as unconfirmed. Other names are ignored.
    RemoveGateways(Vec<String>),
    Acquire(AcquireRequest),
    /// Releases the lease on a download without recording a result, so that another gateway can try.
    Release {
        key: LeaseKey,
        /// The fencing token that was granted with the lease. With the token of an earlier holder, the command has no
        /// effect.
        token: FencingToken,
    },
    /// Records the result of a download, and releases the lease that gave the gateway the exclusive right to it.
    Complete(Completion),
    /// Allows an upstream to serve a blob or manifest that is already stored, without downloading it again. The gateway
    /// sends this after a HEAD request has shown that the upstream has the digest in the repository.
    RecordAccess(AccessByHead),
    /// Marks the least recently used objects of a region for deletion.
    EvictObjects(EvictObjects),
    /// Marks orphaned objects for deletion. They are in the object store, but no record in the metadata refers to them.
    RetireObjects {
        /// The region whose object store contains the objects.
        region: RegionId,
        objects: Vec<SizedObject>,
    },
    /// Removes objects from the list of pending deletions, after they have been deleted from the object store.
    ForgetRetired {
        region: RegionId,
        /// The deleted objects, each with the revision at which it was retired (marked for deletion).
        objects: Vec<(Revision, ObjectKey)>,
    },
    /// Removes the next batch of cache entries that are invalid because their upstream was deleted or changed, or its
    /// cache was cleared.
    DropInvalidated,
    /// Runs one step of the daily scan that removes expired and orphaned rows. Does nothing once today's scan is
    /// complete.
    ///
    /// The value is the current time, checked against another machine's clock. Irreplaceable rows must have expired by
    /// this time too, so that one wrong clock cannot delete them.
    Sweep(Timestamp),
    /// Records which upstream serves a tag in a virtual registry. A download normally records this. The command is for
    /// a tag that needs no download, because another virtual registry with the same upstream has cached it. Does
    /// nothing if the tag is not cached.
    RecordRoute(TagKey, Route),
    /// Records the source of a name, unless another gateway has just recorded a different one.
    RecordSource {
        key: SourceKey,
        source: RepositorySource,
        /// The host of the source that the gateway knew. If another one is stored by now, that stays the source.
        replaces: Option<Arc<str>>,
        /// The most sources that the registry may have.
        limit: u64,
    },
    /// Forgets the sources of some names, so that the order of the upstreams decides again. Callers send at most
    /// [`REMOVAL_STEP`](crate::limits::REMOVAL_STEP) names at once.
    ForgetSources {
        registry: RegistryId,
        repositories: Vec<RepositoryName>,
    },
    /// Derives the next batch of sources from the data of a release that did not record them. Does nothing once that
    /// is complete.
    DeriveSources,
    /// Converts the next batch of the records of who pulled, and of the findings, that an earlier release has stored. From
    /// the first such command on, all commands write these in their present form.
    MigrateRecords,
    /// Adds a gateway's download counts and last-use times to the cache entries.
    RecordUsage {
        /// The region of the gateway that reports the downloads.
        region: RegionId,
        touches: Vec<Touch>,
    },
    /// Stores the records of failed and slow requests, and removes older ones to make room. The command is idempotent.
    RecordStories(Vec<Story>),
    /// Adds a gateway's counts of pulls and upstream requests to the stored statistics.
    RecordStatistics(Vec<StatisticsRow>),
    /// Adds counts like `RecordStatistics`, but only once, and records how far their gateway has got.
    RecordMarks(RecordMarks),
}

/// The initial configuration of a new installation: one group with one virtual registry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bootstrap {
    /// The path of the initial group, which gets the id 1.
    pub group_path: String,
    /// The name of the initial virtual registry, which gets the id 1.
    pub registry_name: String,
    /// The registry's upstreams, in the order in which they are asked for an image.
    pub upstreams: Vec<UpstreamSettings>,
    /// Whether the registry creates upstreams on first use.
    pub auto_upstreams: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreateRegistry {
    pub group: GroupRef,
    /// Whether to create the group if it does not exist: an id is used as given, a path gets the next free id.
    pub create_group: bool,
    /// The registry's name, which must be unique within its group.
    pub name: DisplayName,
    /// A description of the registry for its users.
    pub description: Option<Description>,
    /// The limit on the number of registries in the group.
    pub at_most: usize,
    /// Whether the registry creates upstreams on first use.
    pub auto_upstreams: bool,
}

/// Changes to a registry; `None` leaves a field as it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UpdateRegistry {
    pub id: RegistryId,
    pub name: Option<DisplayName>,
    /// The registry's new description; `Some(None)` clears it.
    pub description: Option<Option<Description>>,
    /// Whether pulls need no token.
    pub anonymous_pull: Option<bool>,
    /// The first segment of image names that selects this registry, as chosen by an admin. With `Some(None)`, it is
    /// derived from the registry's name again.
    pub prefix: Option<Option<Prefix>>,
    pub official_images: Option<bool>,
    pub auto_upstreams: Option<bool>,
    /// A host whose upstream a person has removed, and that may get an automatic one again.
    pub restored_host: Option<Namespace>,
    /// The registry's warm-up list: images that are downloaded regularly, before clients pull them. `Some(None)` clears
    /// the list.
    ///
    /// If the value has `last_run` set, only that result of a run is stored. The result is ignored if the list has been
    /// edited in the meantime.
    pub warm_up: Option<Option<WarmUp>>,
}

impl UpdateRegistry {
    /// An update of the registry `id` that changes no field.
    pub fn of(id: RegistryId) -> Self {
        Self {
            id,
            name: None,
            description: None,
            anonymous_pull: None,
            prefix: None,
            official_images: None,
            auto_upstreams: None,
            restored_host: None,
            warm_up: None,
        }
    }
}

/// A token to create, or to replace if its name exists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutToken {
    pub name: String,
    pub hash: TokenHash,
    /// The group (tenant) that the token gives access to.
    pub group: GroupId,
    pub role: Role,
    pub expires_at: Option<Timestamp>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreateToken {
    /// The token's name, which must be unique within its group.
    pub name: DisplayName,
    pub hash: TokenHash,
    /// The group (tenant) that the token gives access to.
    pub group: GroupId,
    pub role: Role,
    pub expires_at: Option<Timestamp>,
    pub check: Option<CheckName>,
    /// See [`Token::all_groups`](crate::configuration::token::Token::all_groups).
    pub all_groups: bool,
}

/// Changes to a cleanup policy; `None` leaves a field as it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UpdateCleanupPolicy {
    pub group: GroupId,
    /// Whether cleanups run.
    pub enabled: Option<bool>,
    /// For how long an entry is kept after its last download.
    pub keep: Option<KeepDays>,
    /// How often the cleanup runs.
    pub cadence: Option<Cadence>,
    /// Whether a successful run is recorded in the audit log.
    pub notify_on_success: Option<bool>,
    /// Whether a failed run is recorded in the audit log.
    pub notify_on_failure: Option<bool>,
}
