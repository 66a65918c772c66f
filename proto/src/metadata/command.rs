//! Commands that change the metadata.

use std::time::Duration;

use crate::cache::entry::{EntryRef, ObjectKey, Route, TagKey, Touch};
use crate::cache::lease::{AccessByHead, AcquireRequest, Completion, LeaseKey, SessionId};
use crate::cache::object::{EvictObjects, SizedObject};
use crate::configuration::ConfigurationQuota;
use crate::configuration::cleanup_policy::{Cadence, CleanupSettings, KeepDays};
use crate::configuration::identity_provider::{ClaimRuleSettings, ProjectRules, ProviderSettings, WebUrl};
use crate::configuration::prefix::Prefix;
use crate::configuration::registry::{
    ClaimRuleId, GroupId, GroupPath, GroupRef, IdentityProviderId, LinkId, RegionId, RegistryId, SigningKeyId, TokenId,
    UpstreamId, WarmUp,
};
use crate::configuration::rule::RegistryRules;
use crate::configuration::secret::SealedSecret;
use crate::configuration::token::{Role, TokenHash, TokenUse};
use crate::configuration::upstream::{CredentialId, UpstreamSettings};
use crate::epoch::{FencingToken, Revision};
use crate::metadata::fleet::Registration;
use crate::records::statistics::StatisticsRow;
use crate::records::story::Story;
use crate::text::{Description, DisplayName};
use crate::time::Timestamp;

/// A command with the time at which it was proposed. This is what the raft log carries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proposal {
    /// The proposing node's clock.
    pub at: Timestamp,
    pub command: Command,
}

/// Every change of the metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// Applies `command` only if the configuration then stays within `quota`, and opens no upstream that it must not open.
    Within {
        quota: ConfigurationQuota,
        /// Whether an admin decided that the command lets clients without a token pull from an upstream of another group.
        open_shared_upstreams: bool,
        command: Box<Command>,
    },
    /// Creates the first group, registry and upstreams; does nothing where a registry exists.
    Bootstrap(Bootstrap),
    /// Creates a group without registries.
    CreateGroup(GroupPath),
    /// Removes a group and its cleanup policy. Refused while it has anything else, and for the first group.
    DeleteGroup(GroupId),
    /// Frees a prefix that no registry has any longer.
    ReleasePrefix(Prefix),
    /// Creates a registry, and its group if `create_group` is set and the group does not exist.
    CreateRegistry(CreateRegistry),
    /// Changes the settings of a registry.
    UpdateRegistry(UpdateRegistry),
    /// Removes a registry, and the upstreams that no other registry uses, with their cache entries.
    DeleteRegistry(RegistryId),
    /// Invalidates the cache entries of the upstreams that only this registry uses.
    PurgeRegistry(RegistryId),
    /// Creates an upstream in the registry's group, and links it as the last one.
    CreateUpstream {
        /// The registry to link it to.
        registry: RegistryId,
        settings: UpstreamSettings,
        /// Most upstreams of a registry. The proposer's setting travels with the command, so that every replica decides by the
        /// same number.
        at_most: usize,
    },
    /// Creates an upstream that no registry uses yet.
    CreateUnlinkedUpstream {
        group: GroupId,
        settings: UpstreamSettings,
    },
    /// Replaces the settings of an upstream. Another URL or user name raises its epoch.
    UpdateUpstream {
        id: UpstreamId,
        settings: UpstreamSettings,
        /// Refuses the command if the upstream changed after this time, so that concurrent edits do not overwrite each other.
        if_updated_at: Option<Timestamp>,
    },
    /// Removes an upstream and its links. Its cache entries are no longer visible.
    DeleteUpstream(UpstreamId),
    /// Links an upstream to a further registry, as the last one.
    Link {
        registry: RegistryId,
        upstream: UpstreamId,
        /// Most upstreams of a registry.
        at_most: usize,
        /// Whether they may belong to different groups.
        across_groups: bool,
    },
    /// Gives a registry exactly these upstreams. Those that it has keep their links.
    ReplaceLinks {
        registry: RegistryId,
        /// In lookup order.
        upstreams: Vec<UpstreamId>,
        /// Most upstreams of a registry.
        at_most: usize,
        /// Whether an upstream of another group may be added.
        across_groups: bool,
    },
    /// Moves a link. The links between its old and its new position shift by one.
    MoveLink {
        id: LinkId,
        /// From 1; past the end means last.
        position: u32,
    },
    /// Removes a link, but not the upstream.
    Unlink(LinkId),
    /// Invalidates all cache entries of an upstream.
    PurgeUpstream(UpstreamId),
    /// Removes one cache entry. The result of a fetch that is already running is discarded.
    PurgeEntry(EntryRef),
    /// Creates the token with this name, or replaces it.
    PutToken(PutToken),
    /// Replaces the admin token, and everything issued for it. Refused for a hash that was the admin token before.
    SetAdminToken(TokenHash),
    /// Ends a session of the web interface. May be repeated.
    SignOut {
        /// The token or person that signed in.
        owner: String,
        /// When the session expires. It tells the sessions of an owner apart.
        ends_at: Timestamp,
    },
    CreateToken(CreateToken),
    /// Removes a token. The token, and everything issued for it, is no longer accepted.
    RevokeToken(TokenId),
    /// Records when tokens were last used. Unknown tokens are ignored.
    RecordTokenUses(Vec<TokenUse>),
    /// Adds a signing key, and removes those that were retired longer than
    /// [`SIGNING_KEY_KEPT`](crate::limits::SIGNING_KEY_KEPT) ago.
    AddSigningKey {
        /// The encrypted private key.
        sealed: SealedSecret,
        public: [u8; 32],
        /// The newest key that the proposer knows. If several gateways find no key at once, only one of them adds one.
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
    /// Replaces the password of an upstream by the same password, encrypted under another secret key. Cache entries stay valid.
    ResealCredentials {
        upstream: UpstreamId,
        /// The encrypted password.
        password: SealedSecret,
        /// Identity of the credentials, which depends on the secret key too.
        id: CredentialId,
        /// Refuses the command if the upstream changed after this time: the password may have been replaced.
        if_updated_at: Timestamp,
    },
    /// Creates an identity provider, or replaces its settings.
    PutIdentityProvider {
        /// The provider to replace; `None` creates one.
        id: Option<IdentityProviderId>,
        settings: ProviderSettings,
        /// Most identity providers.
        at_most: usize,
    },
    /// Removes an identity provider and its claim rules.
    DeleteIdentityProvider(IdentityProviderId),
    /// Creates a claim rule, or replaces its settings.
    PutClaimRule {
        /// The claim rule to replace; `None` creates one.
        id: Option<ClaimRuleId>,
        settings: ClaimRuleSettings,
        /// Most claim rules of a provider.
        at_most: usize,
    },
    DeleteClaimRule(ClaimRuleId),
    /// Sets the GitLab instance whose job tokens are accepted, replacing the previous one.
    PutGitLab {
        /// The instance's address.
        url: WebUrl,
        /// Groups and roles of the instance's projects.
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
    /// Begins a cleanup of a group, or takes over one whose gateway stopped reporting. Refused if no cleanup is due, or if one is
    /// running.
    BeginCleanup {
        group: GroupId,
        /// How long unused entries are kept, for a group with too many entries. `None` uses the group's policy, and its schedule.
        keep: Option<Duration>,
    },
    /// Examines the next entries of a group's upstreams, and removes those that were unused for longer than the cleanup keeps
    /// them.
    DropUnused {
        group: GroupId,
        /// The token from [`Command::BeginCleanup`]; an older one is refused.
        run: FencingToken,
        /// A time that other machines have confirmed. The age of entries is counted up to it at most.
        confirmed: Timestamp,
    },
    /// Records the result of a cleanup. The next one is due one cadence later.
    EndCleanup(EndCleanup),
    /// Opens a session. An earlier session of the same gateway ends, and its leases with it.
    OpenSession(Registration),
    /// Ends sessions and releases their leases, because the gateways closed them or stopped sending keep-alives.
    EndSessions(Vec<SessionId>),
    Acquire(AcquireRequest),
    /// Releases a lease without a result.
    Release {
        key: LeaseKey,
        /// Its fencing token; an older one has no effect.
        token: FencingToken,
    },
    /// Records a result and releases the lease.
    Complete(Completion),
    /// Records content access that a HEAD request to the upstream confirmed.
    RecordAccess(AccessByHead),
    /// Retires the objects of a region that were not used for longest.
    EvictObjects(EvictObjects),
    /// Retires objects that no location names.
    RetireObjects {
        /// The region whose store has them.
        region: RegionId,
        objects: Vec<SizedObject>,
    },
    /// Removes the rows of retired objects that were deleted from the store.
    ForgetRetired {
        region: RegionId,
        /// With the revision at which each was retired.
        objects: Vec<(Revision, ObjectKey)>,
    },
    /// Removes the next entries that a purge, a change or a deletion of their upstream invalidated.
    DropInvalidated,
    /// Removes the next rows that have expired, or whose subject no longer exists. Does nothing if that was completed today. What cannot be
    /// restored must have expired by this time too, which other machines have confirmed.
    Sweep(Timestamp),
    /// Records that a registry serves a tag that was fetched for another one. Does nothing unless the tag is recorded.
    RecordRoute(TagKey, Route),
    /// Adds to the access counts.
    RecordUsage {
        /// The region of the gateway that reports them.
        region: RegionId,
        touches: Vec<Touch>,
    },
    /// Stores stories, and removes as many older ones as their space requires. May be repeated.
    RecordStories(Vec<Story>),
    /// Adds to the statistics.
    RecordStatistics(Vec<StatisticsRow>),
}

impl Command {
    /// Wraps the command so that it is refused if the configuration would exceed `quota`, or if clients without a token could
    /// then pull from an upstream of another group.
    #[must_use]
    pub fn within(self, quota: ConfigurationQuota) -> Self {
        Self::Within { quota, open_shared_upstreams: false, command: Box::new(self) }
    }
}

/// The first configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bootstrap {
    /// Path of group 1.
    pub group_path: String,
    /// Name of registry 1.
    pub registry_name: String,
    /// Its upstreams, in lookup order.
    pub upstreams: Vec<UpstreamSettings>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreateRegistry {
    pub group: GroupRef,
    /// Whether to create the group if it does not exist: an id is used as given, a path gets the next free id.
    pub create_group: bool,
    /// Unique within the group.
    pub name: DisplayName,
    /// Free text.
    pub description: Option<Description>,
    /// Most registries of a group.
    pub at_most: usize,
}

/// Changes to a registry; `None` leaves a field as it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UpdateRegistry {
    pub id: RegistryId,
    pub name: Option<DisplayName>,
    /// Its new description; `Some(None)` clears it.
    pub description: Option<Option<Description>>,
    /// Whether pulls need no token.
    pub anonymous_pull: Option<bool>,
    /// With `Some(None)`, its prefix follows from its name.
    pub prefix: Option<Option<Prefix>>,
    pub official_images: Option<bool>,
    /// The images that are downloaded regularly; `Some(None)` clears them. A value with `last_run` only records that
    /// result, and is ignored if the registry has another list by now.
    pub warm_up: Option<Option<WarmUp>>,
    pub rules: Option<RegistryRules>,
    /// Refuses the change unless these are its rules.
    pub if_rules: Option<RegistryRules>,
}

impl UpdateRegistry {
    /// Changes nothing.
    pub fn of(id: RegistryId) -> Self {
        Self {
            id,
            name: None,
            description: None,
            anonymous_pull: None,
            prefix: None,
            official_images: None,
            warm_up: None,
            rules: None,
            if_rules: None,
        }
    }
}

/// A token to create, or to replace if its name exists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutToken {
    pub name: String,
    pub hash: TokenHash,
    /// The group it is limited to.
    pub group: GroupId,
    pub role: Role,
    pub expires_at: Option<Timestamp>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreateToken {
    /// Unique within the group.
    pub name: DisplayName,
    pub hash: TokenHash,
    /// The group it is limited to.
    pub group: GroupId,
    pub role: Role,
    pub expires_at: Option<Timestamp>,
}

/// Changes to a cleanup policy; `None` leaves a field as it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UpdateCleanupPolicy {
    pub group: GroupId,
    /// Whether cleanups run.
    pub enabled: Option<bool>,
    /// For how long an entry is kept after its last download.
    pub keep: Option<KeepDays>,
    /// How often it runs.
    pub cadence: Option<Cadence>,
    /// Whether a successful run is recorded in the audit log.
    pub notify_on_success: Option<bool>,
    /// Whether a failed run is recorded in the audit log.
    pub notify_on_failure: Option<bool>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndCleanup {
    pub group: GroupId,
    /// The token from [`Command::BeginCleanup`]; an older one is refused.
    pub run: FencingToken,
    /// Entries removed.
    pub deleted_entries: u64,
    /// Their size in bytes.
    pub deleted_bytes: u64,
    /// Why it failed, cut to [`FAILURE_MESSAGE_MAX`](crate::limits::FAILURE_MESSAGE_MAX) characters.
    pub failure: Option<String>,
}
