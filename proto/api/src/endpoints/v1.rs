//! `/api/v1`: Roadstead's own API. It covers every feature, and the command line, the web interface and the Terraform
//! provider use no other.
//!
//! Each constant has the type `Endpoint<Id, Fields, Response>`: the ID in the path, the request, and the response.

use http::StatusCode;
use roadstead_proto::configuration::token::Role;

use super::{Endpoint, Lines};
use crate::hazard::{Preview, PreviewFields};
use crate::transaction::{StoredConfiguration, Transaction, TransactionFields};
use crate::{
    AcceptRepository, Adoption, AdoptionQuery, Attention, AttentionQuery, AuditEvent, AuditEventQuery, AuditEvents,
    AuditExportQuery, Backup, CacheEntry, CacheEntryQuery, Caller, CheckClaim, CheckFilter, CheckHeartbeat, CheckQueue,
    CheckReport, CheckResult, CheckTask, CleanupPolicy, CleanupPolicySpec, Cluster, ConnectionTest,
    ConnectionTestFields, Coverage, CoverageQuery, DecisionEffects, DigestDecision, Expiry, Explanation,
    ExplanationQuery, FilterList, ForgetSourcesFields, ForgottenSources, FullRegistry, FullUpstream, Garbage,
    GarbageFields, GitLab, GitLabChange, Group, GroupDeletion, GroupName, GroupQuery, GroupSpec, HistoryQuery,
    HoldReview, HoldsQuery, IdentityProvider, IdentityProviderSpec, ImageDetails, ImageDetailsQuery, ImagePurgeFields,
    ImageQuery, Images, InheritedRule, KnownImage, Link, LinkPosition, LoginToken, Machines, NewToken, ProposedSecret,
    PullLimitUse, PullPaths, Pulled, PulledQuery, Pullers, PullersQuery, PurgedImage, Recall, RecallPreview,
    RecallPreviewQuery, Refusals, RegistryFields, RegistrySpec, Release, RemovedHost, RepositoryHold, Resealed,
    Revocation, RotateToken, RotatedToken, Rule, RuleChange, RuleTrial, RuleTrialQuery, Savings, SavingsQuery,
    ScheduledWarmUp, Scrub, Secrets, SharedLinkFields, SignInRule, SignInRuleSpec, SigningKey, Storage, StorageQuery,
    StoredBackup, Teams, TeamsChange, Token, TokenSpec, Traffic, TrafficFilter, TrafficQuery, UndoDecisions,
    UnlinkedUpstreamFields, UpstreamOrder, UpstreamSpec, Usage, UsageQuery, VoidChecks, VoidedChecks, WarmUpFields,
    WarmUpSpec, WarmedImage, Webhook, WebhookChange, WebhookName, WebhookSecret, WebhookSpec, Why, WhyQuery,
    WithheldQuery, WithheldTags,
};

// Groups, and the caller.

pub const LIST_GROUPS: Endpoint<(), (), Vec<Group>> = Endpoint::get(
    "listGroups",
    "/api/v1/groups",
    "List the caller's group and the groups that share upstreams with it (all groups for an admin or a global auditor)",
)
.paginated()
.outlives_quorum();
pub const CREATE_GROUP: Endpoint<(), GroupSpec, Group> =
    Endpoint::post("createGroup", "/api/v1/groups", "Create a group").role(Role::Admin);
pub const SHOW_GROUP: Endpoint<GroupName, (), Group> =
    Endpoint::get("showGroup", "/api/v1/groups/{id}", "Show a group");
pub const PREVIEW_GROUP_DELETION: Endpoint<GroupName, (), GroupDeletion> =
    Endpoint::get("previewGroupDeletion", "/api/v1/groups/{id}/deletion", "Show what would be deleted with a group")
        .role(Role::Admin);
pub const DELETE_GROUP: Endpoint<GroupName, (), ()> =
    Endpoint::delete("deleteGroup", "/api/v1/groups/{id}", "Delete a group with its teams, webhooks and policy")
        .role(Role::Admin);
pub const WHOAMI: Endpoint<(), (), Caller> =
    Endpoint::get("showCaller", "/api/v1/whoami", "Show the caller and its role").outlives_quorum();

// Virtual registries.

pub const LIST_REGISTRIES: Endpoint<(), GroupQuery, Vec<FullRegistry>> =
    Endpoint::get("listRegistries", "/api/v1/registries", "List virtual registries")
        .may_be_missing()
        .paginated()
        .outlives_quorum();
pub const CREATE_REGISTRY: Endpoint<GroupName, RegistryFields, FullRegistry> = Endpoint::post(
    "createRegistry",
    "/api/v1/groups/{id}/registries",
    "Create a virtual registry; an admin's request also creates a missing group",
)
.requires(&["name"]);
pub const SHOW_REGISTRY: Endpoint<u64, (), FullRegistry> =
    Endpoint::get("showRegistry", "/api/v1/registries/{id}", "Show all settings of a virtual registry")
        .outlives_quorum();
pub const UPDATE_REGISTRY: Endpoint<u64, RegistrySpec, FullRegistry> =
    Endpoint::patch("updateRegistry", "/api/v1/registries/{id}", "Change the settings of a virtual registry");
pub const DELETE_REGISTRY: Endpoint<u64, (), ()> = Endpoint::delete(
    "deleteRegistry",
    "/api/v1/registries/{id}",
    "Delete a virtual registry and the upstreams that only it uses",
);
pub const REPLACE_REGISTRY_UPSTREAMS: Endpoint<u64, UpstreamOrder, FullRegistry> = Endpoint::put(
    "replaceRegistryUpstreams",
    "/api/v1/registries/{id}/upstreams",
    "Replace the upstreams of a virtual registry in one step",
);
pub const RESTORE_HOST: Endpoint<u64, RemovedHost, FullRegistry> = Endpoint::post(
    "restoreHost",
    "/api/v1/registries/{id}/restore_host",
    "Let a host whose upstream was removed get an automatic upstream again",
);
pub const SHOW_PULL_PATHS: Endpoint<u64, (), PullPaths> = Endpoint::get(
    "showPullPaths",
    "/api/v1/registries/{id}/pull_paths",
    "Show how clients name the images of each upstream, and which pulls need a token",
)
.unstable();
pub const RELEASE_PREFIX: Endpoint<String, (), ()> =
    Endpoint::delete("releasePrefix", "/api/v1/prefixes/{id}", "Release a former prefix of a virtual registry")
        .role(Role::Admin);

// Upstreams and their filters.

pub const LIST_UPSTREAMS: Endpoint<(), GroupQuery, Vec<FullUpstream>> =
    Endpoint::get("listUpstreams", "/api/v1/upstreams", "List the upstreams that a group owns or uses")
        .may_be_missing()
        .paginated()
        .outlives_quorum();
pub const SHOW_UPSTREAM: Endpoint<u64, (), FullUpstream> =
    Endpoint::get("showUpstream", "/api/v1/upstreams/{id}", "Show all settings of an upstream");
pub const UPDATE_UPSTREAM: Endpoint<u64, UpstreamSpec, FullUpstream> = Endpoint::patch(
    "updateUpstream",
    "/api/v1/upstreams/{id}",
    "Change an upstream with all its settings and filters in one step",
);
pub const CREATE_UPSTREAM: Endpoint<u64, UpstreamSpec, FullUpstream> = Endpoint::post(
    "createUpstream",
    "/api/v1/registries/{id}/upstreams",
    "Create an upstream with all its settings and filters in one step",
)
.requires(&["url", "name"]);
pub const CREATE_LINK: Endpoint<(), SharedLinkFields, Link> =
    Endpoint::post("createLink", "/api/v1/registry_upstreams", "Add an upstream from any group to a virtual registry")
        .may_be_missing();
pub const MOVE_LINK: Endpoint<u64, LinkPosition, Link> =
    Endpoint::patch("moveLink", "/api/v1/registry_upstreams/{id}", "Move an upstream within a virtual registry");
pub const DELETE_LINK: Endpoint<u64, (), ()> = Endpoint::delete(
    "deleteLink",
    "/api/v1/registry_upstreams/{id}",
    "Remove an upstream from a virtual registry, but keep it",
);
pub const CREATE_UNLINKED_UPSTREAM: Endpoint<(), UnlinkedUpstreamFields, FullUpstream> = Endpoint::post(
    "createUnlinkedUpstream",
    "/api/v1/upstreams",
    "Create an upstream that no virtual registry uses yet",
)
.requires(&["url", "name"])
.may_be_missing();
pub const DELETE_UPSTREAM: Endpoint<u64, (), ()> =
    Endpoint::delete("deleteUpstream", "/api/v1/upstreams/{id}", "Delete an upstream and its cache");
pub const APPROVE_UPSTREAM: Endpoint<u64, (), FullUpstream> = Endpoint::post(
    "approveUpstream",
    "/api/v1/upstreams/{id}/approval",
    "Approve the hosts that an upstream's name and `stands_for` claim for its URL",
)
.role(Role::Admin)
.success(StatusCode::OK);
pub const TEST_UPSTREAM: Endpoint<u64, ConnectionTestFields, ConnectionTest> = Endpoint::post(
    "testUpstream",
    "/api/v1/upstreams/{id}/test",
    "Test the connection to an upstream, as it is or with other settings (only maintainers can test another URL)",
)
.role(Role::Reader)
.success(StatusCode::OK);
pub const TEST_NEW_UPSTREAM: Endpoint<GroupName, ConnectionTestFields, ConnectionTest> = Endpoint::post(
    "testNewUpstream",
    "/api/v1/groups/{id}/upstreams/test",
    "Test the connection to an upstream before it is created",
)
.success(StatusCode::OK)
.requires(&["url"]);
pub const LIST_FILTERS: Endpoint<u64, (), Vec<Rule>> =
    Endpoint::get("listFilters", "/api/v1/upstreams/{id}/filters", "List the filters of an upstream");
pub const REPLACE_FILTERS: Endpoint<u64, FilterList, Vec<Rule>> =
    Endpoint::put("replaceFilters", "/api/v1/upstreams/{id}/filters", "Replace the filters of an upstream");
pub const TRY_FILTER: Endpoint<u64, RuleTrialQuery, RuleTrial> =
    Endpoint::get("tryFilter", "/api/v1/upstreams/{id}/filters/trial", "Show what a filter would have refused")
        .unstable();
pub const LIST_GROUP_RULES: Endpoint<GroupName, (), Vec<Rule>> =
    Endpoint::get("listGroupRules", "/api/v1/groups/{id}/rules", "List the rules and pins of a group")
        .outlives_quorum();
pub const LIST_INHERITED_RULES: Endpoint<GroupName, (), Vec<InheritedRule>> = Endpoint::get(
    "listInheritedRules",
    "/api/v1/groups/{id}/rules/inherited",
    "List the rules and pins for public hosts that a group inherits from `default`",
)
.outlives_quorum()
.unstable();
pub const CHANGE_GROUP_RULES: Endpoint<GroupName, RuleChange, Vec<Rule>> = Endpoint::patch(
    "changeGroupRules",
    "/api/v1/groups/{id}/rules",
    "Add, remove or replace the rules and pins of a group",
);
pub const PREVIEW_CHANGES: Endpoint<(), PreviewFields, Preview> =
    Endpoint::post("previewChanges", "/api/v1/previews", "Preview the hazards of changes without applying them")
        .success(StatusCode::OK);
pub const SHOW_CONFIGURATION: Endpoint<(), (), StoredConfiguration> =
    Endpoint::get("showConfiguration", "/api/v1/configuration", "Show all settings that the caller may see");
pub const CREATE_TRANSACTION: Endpoint<(), TransactionFields, Transaction> =
    Endpoint::post("createTransaction", "/api/v1/transactions", "Make several changes together, or none of them")
        .success(StatusCode::OK)
        .may_be_missing();
pub const TRY_GROUP_RULE: Endpoint<GroupName, RuleTrialQuery, RuleTrial> = Endpoint::get(
    "tryGroupRule",
    "/api/v1/groups/{id}/rules/trial",
    "Complete and validate a rule, and preview its impact",
);
pub const LIST_TEAMS: Endpoint<GroupName, (), Teams> =
    Endpoint::get("listTeams", "/api/v1/groups/{id}/teams", "List the teams of a group");
pub const CHANGE_TEAMS: Endpoint<GroupName, TeamsChange, Teams> =
    Endpoint::patch("changeTeams", "/api/v1/groups/{id}/teams", "Add, replace or delete teams of a group");
pub const LIST_WITHHELD_TAGS: Endpoint<GroupName, WithheldQuery, WithheldTags> = Endpoint::get(
    "listWithheldTags",
    "/api/v1/groups/{id}/withheld",
    "List the tags in use whose newest digest is not served",
)
.paginated()
.unstable();
pub const LIST_DECISIONS: Endpoint<GroupName, (), Vec<DigestDecision>> =
    Endpoint::get("listDecisions", "/api/v1/groups/{id}/decisions", "List the recalled and released digests")
        .paginated();
pub const RECALL_DIGESTS: Endpoint<GroupName, Recall, DecisionEffects> = Endpoint::post(
    "recallDigests",
    "/api/v1/groups/{id}/decisions/recall",
    "Recall digests, so that they are no longer served",
)
.success(StatusCode::OK);
pub const PREVIEW_RECALL: Endpoint<GroupName, RecallPreviewQuery, RecallPreview> = Endpoint::get(
    "previewRecall",
    "/api/v1/groups/{id}/decisions/recall_preview",
    "Show what tags would serve after the recall of a digest",
)
.role(Role::Maintainer)
.unstable();
pub const RELEASE_IMAGES: Endpoint<GroupName, Release, DecisionEffects> = Endpoint::post(
    "releaseImages",
    "/api/v1/groups/{id}/decisions/release",
    "Release images, so that they bypass cooldowns and checks",
)
.success(StatusCode::OK);
pub const UNDO_DECISIONS: Endpoint<GroupName, UndoDecisions, DecisionEffects> =
    Endpoint::post("undoDecisions", "/api/v1/groups/{id}/decisions/undo", "Undo recalls or releases")
        .success(StatusCode::OK);
pub const LIST_HOLDS: Endpoint<GroupName, HoldsQuery, Vec<RepositoryHold>> =
    Endpoint::get("listHolds", "/api/v1/groups/{id}/holds", "List the repositories that are held after a recall")
        .paginated();
pub const REVIEW_HOLD: Endpoint<GroupName, AcceptRepository, HoldReview> = Endpoint::post(
    "reviewHold",
    "/api/v1/groups/{id}/holds/review",
    "Revalidate the tags of a held repository, and list the images that accepting it would release",
)
.success(StatusCode::OK)
.unstable();
pub const ACCEPT_REPOSITORY: Endpoint<GroupName, AcceptRepository, DecisionEffects> = Endpoint::post(
    "acceptRepository",
    "/api/v1/groups/{id}/holds/accept",
    "End the hold of a repository, so that its tags get new images again",
)
.success(StatusCode::OK);

// Checks and webhooks.

pub const LIST_CHECKS: Endpoint<GroupName, CheckFilter, Vec<CheckResult>> = Endpoint::get(
    "listChecks",
    "/api/v1/groups/{id}/checks",
    "List check results, starting with digests that have not passed",
)
.paginated()
.unstable();
pub const LIST_CHECK_QUEUES: Endpoint<GroupName, (), Vec<CheckQueue>> =
    Endpoint::get("listCheckQueues", "/api/v1/groups/{id}/checks/queues", "Show the queue of each required check")
        .unstable();
pub const VOID_CHECKS: Endpoint<GroupName, VoidChecks, VoidedChecks> =
    Endpoint::post("voidChecks", "/api/v1/groups/{id}/checks/void", "Void the results of a worker token or a check")
        .role(Role::Admin)
        .success(StatusCode::OK);
pub const CLAIM_CHECK: Endpoint<(), CheckClaim, Option<CheckTask>> =
    Endpoint::post("claimCheck", "/api/v1/checks/claim", "Claim the next digest that is due for a check")
        .for_workers()
        .success(StatusCode::OK);
pub const EXTEND_CHECK_CLAIM: Endpoint<(), CheckHeartbeat, ()> =
    Endpoint::post("extendCheckClaim", "/api/v1/checks/heartbeat", "Report that a claimed check is still running")
        .for_workers()
        .may_be_missing()
        .success(StatusCode::NO_CONTENT);
pub const REPORT_CHECK: Endpoint<(), CheckReport, ()> =
    Endpoint::post("reportCheck", "/api/v1/checks/report", "Report the result of a claimed check")
        .for_workers()
        .may_be_missing()
        .success(StatusCode::NO_CONTENT);
pub const LIST_WEBHOOKS: Endpoint<GroupName, (), Vec<Webhook>> =
    Endpoint::get("listWebhooks", "/api/v1/groups/{id}/webhooks", "List the webhooks of a group")
        .role(Role::Maintainer);
pub const PUT_WEBHOOK: Endpoint<GroupName, WebhookSpec, WebhookSecret> =
    Endpoint::put("putWebhook", "/api/v1/groups/{id}/webhooks", "Add or replace a webhook").requires(&["address"]);
pub const UPDATE_WEBHOOK: Endpoint<GroupName, WebhookChange, ()> =
    Endpoint::patch("updateWebhook", "/api/v1/groups/{id}/webhooks", "Change a webhook")
        .success(StatusCode::NO_CONTENT);
pub const DELETE_WEBHOOK: Endpoint<GroupName, WebhookName, ()> =
    Endpoint::delete("deleteWebhook", "/api/v1/groups/{id}/webhooks", "Delete a webhook");
pub const TEST_WEBHOOK: Endpoint<GroupName, WebhookName, ()> =
    Endpoint::post("testWebhook", "/api/v1/groups/{id}/webhooks/test", "Send a test message to a webhook")
        .success(StatusCode::NO_CONTENT);

// Tokens and keys.

pub const LIST_TOKENS: Endpoint<(), GroupQuery, Vec<Token>> =
    Endpoint::get("listTokens", "/api/v1/tokens", "List tokens").role(Role::Admin).may_be_missing().paginated();
pub const CREATE_TOKEN: Endpoint<(), TokenSpec, NewToken> =
    Endpoint::post("createToken", "/api/v1/tokens", "Create a token; its value is shown only once")
        .role(Role::Admin)
        .may_be_missing();
pub const CHECK_SECRET: Endpoint<(), ProposedSecret, ()> =
    Endpoint::post("checkSecret", "/api/v1/secret_checks", "Check that a new token could have a secret")
        .role(Role::Admin)
        .success(StatusCode::NO_CONTENT);
pub const SHOW_TOKEN: Endpoint<u64, (), Token> =
    Endpoint::get("showToken", "/api/v1/tokens/{id}", "Show a token").role(Role::Admin);
pub const SHOW_OUTDATED_MACHINES: Endpoint<u64, (), Machines> = Endpoint::get(
    "showOutdatedMachines",
    "/api/v1/tokens/{id}/outdated_machines",
    "Show the machines that still use a previous secret of a token",
)
.role(Role::Admin)
.unstable();
pub const ROTATE_TOKEN: Endpoint<u64, RotateToken, RotatedToken> =
    Endpoint::post("rotateToken", "/api/v1/tokens/{id}/rotate", "Rotate a token; its new secret is shown only once")
        .role(Role::Admin);
pub const REVOKE_TOKEN: Endpoint<u64, (), Revocation> =
    Endpoint::delete("revokeToken", "/api/v1/tokens/{id}", "Revoke a token").role(Role::Admin).success(StatusCode::OK);
pub const CREATE_LOGIN_TOKEN: Endpoint<(), (), LoginToken> =
    Endpoint::post("createLoginToken", "/api/v1/login_tokens", "Create a short-lived token for the caller's pulls")
        .role(Role::Reader)
        .outlives_quorum();
pub const ROTATE_ADMIN_TOKEN: Endpoint<(), (), RotatedToken> = Endpoint::post(
    "rotateAdminToken",
    "/api/v1/admin_token",
    "Replace the admin token; the new value is shown only once",
)
.role(Role::Admin);
pub const LIST_EXPIRIES: Endpoint<(), (), Vec<Expiry>> =
    Endpoint::get("listExpiries", "/api/v1/expiries", "List certificates and tokens, sorted by expiry")
        .paginated()
        .unstable();
pub const LIST_SIGNING_KEYS: Endpoint<(), (), Vec<SigningKey>> = Endpoint::get(
    "listSigningKeys",
    "/api/v1/signing_keys",
    "List the keys that sign Roadstead's own short-lived tokens",
)
.role(Role::Admin);
pub const CREATE_SIGNING_KEY: Endpoint<(), (), SigningKey> =
    Endpoint::post("createSigningKey", "/api/v1/signing_keys", "Add a signing key and start using it")
        .role(Role::Admin);
pub const RETIRE_SIGNING_KEY: Endpoint<u64, (), ()> = Endpoint::delete(
    "retireSigningKey",
    "/api/v1/signing_keys/{id}",
    "Retire a signing key; the last active key is replaced with a new one",
)
.role(Role::Admin);
pub const SHOW_SECRETS: Endpoint<(), (), Secrets> =
    Endpoint::get("showSecrets", "/api/v1/secrets", "Show which keys encrypt the stored secrets").role(Role::Admin);
pub const RESEAL_SECRETS: Endpoint<(), (), Resealed> =
    Endpoint::post("resealSecrets", "/api/v1/secrets/reseal", "Re-encrypt all stored secrets with the current key")
        .role(Role::Admin)
        .success(StatusCode::OK);

// Authentication for CI jobs.

pub const LIST_IDENTITY_PROVIDERS: Endpoint<(), (), Vec<IdentityProvider>> =
    Endpoint::get("listIdentityProviders", "/api/v1/identity_providers", "List the identity providers")
        .role(Role::Admin);
pub const CREATE_IDENTITY_PROVIDER: Endpoint<(), IdentityProviderSpec, IdentityProvider> =
    Endpoint::post("createIdentityProvider", "/api/v1/identity_providers", "Create an identity provider")
        .role(Role::Admin);
pub const SHOW_IDENTITY_PROVIDER: Endpoint<u64, (), IdentityProvider> =
    Endpoint::get("showIdentityProvider", "/api/v1/identity_providers/{id}", "Show an identity provider")
        .role(Role::Admin);
pub const REPLACE_IDENTITY_PROVIDER: Endpoint<u64, IdentityProviderSpec, IdentityProvider> =
    Endpoint::put("replaceIdentityProvider", "/api/v1/identity_providers/{id}", "Replace an identity provider")
        .role(Role::Admin);
pub const DELETE_IDENTITY_PROVIDER: Endpoint<u64, (), ()> = Endpoint::delete(
    "deleteIdentityProvider",
    "/api/v1/identity_providers/{id}",
    "Delete an identity provider and its sign-in rules",
)
.role(Role::Admin);
pub const LIST_SIGN_IN_RULES: Endpoint<(), (), Vec<SignInRule>> =
    Endpoint::get("listSignInRules", "/api/v1/sign_in_rules", "List sign-in rules").role(Role::Admin);
pub const CREATE_SIGN_IN_RULE: Endpoint<(), SignInRuleSpec, SignInRule> =
    Endpoint::post("createSignInRule", "/api/v1/sign_in_rules", "Create a sign-in rule")
        .role(Role::Admin)
        .may_be_missing();
pub const SHOW_SIGN_IN_RULE: Endpoint<u64, (), SignInRule> =
    Endpoint::get("showSignInRule", "/api/v1/sign_in_rules/{id}", "Show a sign-in rule").role(Role::Admin);
pub const REPLACE_SIGN_IN_RULE: Endpoint<u64, SignInRuleSpec, SignInRule> =
    Endpoint::put("replaceSignInRule", "/api/v1/sign_in_rules/{id}", "Replace a sign-in rule").role(Role::Admin);
pub const DELETE_SIGN_IN_RULE: Endpoint<u64, (), ()> =
    Endpoint::delete("deleteSignInRule", "/api/v1/sign_in_rules/{id}", "Delete a sign-in rule").role(Role::Admin);
pub const SHOW_GITLAB: Endpoint<(), (), GitLab> =
    Endpoint::get("showGitlab", "/api/v1/gitlab", "Show the GitLab instance whose job tokens are accepted")
        .role(Role::Admin)
        .may_be_missing();
pub const REPLACE_GITLAB: Endpoint<(), GitLabChange, GitLab> =
    Endpoint::put("replaceGitlab", "/api/v1/gitlab", "Accept job tokens from a GitLab instance")
        .role(Role::Admin)
        .may_be_missing();
pub const DELETE_GITLAB: Endpoint<(), (), ()> =
    Endpoint::delete("deleteGitlab", "/api/v1/gitlab", "Stop accepting job tokens").role(Role::Admin);

// Endpoints that explain where an image comes from, and why a pull failed.

pub const EXPLAIN: Endpoint<(), ExplanationQuery, Explanation> =
    Endpoint::get("explainImage", "/api/v1/explain", "Explain where an image would come from, and who may pull it")
        .may_be_missing()
        .unstable();
pub const SHOW_HISTORY: Endpoint<(), HistoryQuery, Vec<KnownImage>> =
    Endpoint::get("showImageHistory", "/api/v1/history", "List the images known under a name, whatever the rules say")
        .may_be_missing()
        .unstable();
pub const SHOW_PULLED: Endpoint<(), PulledQuery, Pulled> =
    Endpoint::get("showPulled", "/api/v1/pulled", "Show whether a registry has recently served an image")
        .may_be_missing()
        .outlives_quorum()
        .unstable();
pub const WHY: Endpoint<(), WhyQuery, Why> =
    Endpoint::get("explainFailedPull", "/api/v1/why", "Find out why a pull failed or was slow")
        .outlives_quorum()
        .unstable();

// Stored images.

pub const SHOW_STORAGE: Endpoint<(), StorageQuery, Storage> =
    Endpoint::get("showStorage", "/api/v1/storage", "Show the storage space used by cached images")
        .may_be_missing()
        .unstable();
pub const COLLECT_GARBAGE: Endpoint<(), GarbageFields, Lines<Garbage>> =
    Endpoint::post("collectGarbage", "/api/v1/storage/gc", "Delete unreferenced objects from the object store")
        .role(Role::Admin)
        .json_lines();
pub const SCRUB: Endpoint<(), (), Lines<Scrub>> =
    Endpoint::post("scrubStorage", "/api/v1/storage/scrub", "Verify all stored objects, and fetch damaged ones again")
        .role(Role::Admin)
        .json_lines();
pub const TAKE_OVER_STORAGE: Endpoint<(), (), ()> = Endpoint::put(
    "takeOverStorage",
    "/api/v1/storage/owner",
    "Take over an object store that belongs to another cluster",
)
.role(Role::Admin)
.success(StatusCode::NO_CONTENT);
pub const LIST_BACKUPS: Endpoint<(), (), Vec<StoredBackup>> =
    Endpoint::get("listBackups", "/api/v1/storage/backups", "List the backups that can be restored, newest first")
        .role(Role::Admin);
pub const CREATE_BACKUP: Endpoint<(), (), Backup> =
    Endpoint::post("createBackup", "/api/v1/storage/backups", "Back up the metadata now").role(Role::Admin);
pub const LIST_IMAGES: Endpoint<(), ImageQuery, Images> =
    Endpoint::get("listImages", "/api/v1/images", "List the cached images with their sizes and pulls")
        .may_be_missing()
        .paginated()
        .unstable();
pub const SHOW_IMAGE: Endpoint<u64, ImageDetailsQuery, ImageDetails> =
    Endpoint::get("showImage", "/api/v1/registries/{id}/image", "Show the cached tags and the pulls of an image")
        .unstable();
pub const PURGE_IMAGE: Endpoint<u64, ImagePurgeFields, PurgedImage> =
    Endpoint::post("purgeImage", "/api/v1/upstreams/{id}/purge_image", "Delete an image from the cache")
        .success(StatusCode::OK);
pub const FORGET_SOURCES: Endpoint<u64, ForgetSourcesFields, ForgottenSources> = Endpoint::post(
    "forgetSources",
    "/api/v1/registries/{id}/forget_sources",
    "Forget the sources of repositories, so that their next pull searches the upstreams in order",
)
.success(StatusCode::OK);
pub const WARM_UP: Endpoint<u64, WarmUpFields, Lines<WarmedImage>> =
    Endpoint::post("warmUp", "/api/v1/registries/{id}/warm_up", "Download images before a client pulls them")
        .json_lines();
pub const SHOW_WARM_UP: Endpoint<u64, (), ScheduledWarmUp> =
    Endpoint::get("showWarmUp", "/api/v1/registries/{id}/warm_up", "Show the warm-up schedule");
pub const SCHEDULE_WARM_UP: Endpoint<u64, WarmUpSpec, ScheduledWarmUp> =
    Endpoint::put("scheduleWarmUp", "/api/v1/registries/{id}/warm_up", "Set the warm-up schedule");
pub const DELETE_WARM_UP: Endpoint<u64, (), ()> =
    Endpoint::delete("deleteWarmUp", "/api/v1/registries/{id}/warm_up", "Delete the warm-up schedule");

// Cache entries and cleanup policies.

pub const LIST_CACHE_ENTRIES: Endpoint<u64, CacheEntryQuery, Vec<CacheEntry>> = Endpoint::get(
    "listCacheEntries",
    "/api/v1/upstreams/{id}/cache_entries",
    "List the cache entries of an upstream, newest first",
)
.paginated();
pub const DELETE_CACHE_ENTRY: Endpoint<String, (), ()> = Endpoint::delete(
    "deleteCacheEntry",
    "/api/v1/cache_entries/{*id}",
    "Delete a cache entry and any content that no other image uses",
);
pub const PURGE_UPSTREAM: Endpoint<u64, (), ()> =
    Endpoint::delete("purgeUpstream", "/api/v1/upstreams/{id}/cache", "Delete the cache of an upstream");
pub const PURGE_REGISTRY: Endpoint<u64, (), ()> = Endpoint::delete(
    "purgeRegistry",
    "/api/v1/registries/{id}/cache",
    "Delete the cache of the upstreams that only this registry uses",
);
pub const SHOW_CLEANUP_POLICY: Endpoint<GroupName, (), CleanupPolicy> =
    Endpoint::get("showCleanupPolicy", "/api/v1/groups/{id}/cleanup_policy", "Show the cleanup policy of a group");
pub const CREATE_CLEANUP_POLICY: Endpoint<GroupName, CleanupPolicySpec, CleanupPolicy> =
    Endpoint::post("createCleanupPolicy", "/api/v1/groups/{id}/cleanup_policy", "Create the cleanup policy of a group");
pub const UPDATE_CLEANUP_POLICY: Endpoint<GroupName, CleanupPolicySpec, CleanupPolicy> = Endpoint::patch(
    "updateCleanupPolicy",
    "/api/v1/groups/{id}/cleanup_policy",
    "Change the cleanup policy of a group",
);
pub const DELETE_CLEANUP_POLICY: Endpoint<GroupName, (), ()> = Endpoint::delete(
    "deleteCleanupPolicy",
    "/api/v1/groups/{id}/cleanup_policy",
    "Delete the cleanup policy of a group",
);

// The audit log, statistics and the cluster.

pub const LIST_AUDIT_EVENTS: Endpoint<(), AuditEventQuery, AuditEvents> =
    Endpoint::get("listAuditEvents", "/api/v1/audit/events", "List whole pulls, changes and sign-ins, newest first")
        .role(Role::Auditor)
        .may_be_missing();
pub const EXPORT_AUDIT_EVENTS: Endpoint<(), AuditExportQuery, Lines<AuditEvent>> =
    Endpoint::get("exportAuditEvents", "/api/v1/audit/export", "Export all pulls, changes and sign-ins of a period")
        .role(Role::Auditor)
        .may_be_missing()
        .json_lines_or_csv()
        .unstable();
pub const LIST_USAGE: Endpoint<(), UsageQuery, Vec<Usage>> =
    Endpoint::get("listUsage", "/api/v1/usage", "Show usage statistics")
        .may_be_missing()
        .paginated()
        .also_csv()
        .unstable();
pub const SHOW_PULLERS: Endpoint<(), PullersQuery, Pullers> =
    Endpoint::get("showPullers", "/api/v1/pullers", "Show who pulled each digest")
        .role(Role::Auditor)
        .may_be_missing()
        .also_csv()
        .unstable();
pub const SHOW_COVERAGE: Endpoint<(), CoverageQuery, Coverage> =
    Endpoint::get("showCoverage", "/api/v1/coverage", "Show what the records of a period lack").unstable();
pub const SHOW_ADOPTION: Endpoint<(), AdoptionQuery, Adoption> =
    Endpoint::get("showAdoption", "/api/v1/adoption", "Show how many pulls use hardened images")
        .may_be_missing()
        .also_csv()
        .unstable();
pub const SHOW_TRAFFIC: Endpoint<(), TrafficQuery, Traffic> =
    Endpoint::get("showTraffic", "/api/v1/traffic", "Show traffic over time")
        .may_be_missing()
        .outlives_quorum()
        .unstable();
pub const SHOW_SAVINGS: Endpoint<(), SavingsQuery, Savings> =
    Endpoint::get("showSavings", "/api/v1/traffic/savings", "Show the savings from the cache")
        .may_be_missing()
        .unstable();
pub const SHOW_PULL_LIMIT_USE: Endpoint<(), TrafficFilter, PullLimitUse> =
    Endpoint::get("showPullLimitUse", "/api/v1/traffic/pull_limit", "Show who consumed each upstream's pull limit")
        .may_be_missing()
        .unstable();
pub const SHOW_REFUSALS: Endpoint<(), TrafficFilter, Refusals> =
    Endpoint::get("showRefusals", "/api/v1/traffic/refusals", "Show the pulls that each rule has refused")
        .may_be_missing()
        .unstable();
pub const SHOW_ATTENTION: Endpoint<(), AttentionQuery, Attention> =
    Endpoint::get("showAttention", "/api/v1/attention", "List what needs attention, the most severe first")
        .may_be_missing()
        .outlives_quorum()
        .unstable();
pub const SHOW_CLUSTER: Endpoint<(), (), Cluster> =
    Endpoint::get("showCluster", "/api/v1/cluster", "Show the regions, gateways and nodes of the cluster")
        .role(Role::Admin)
        .outlives_quorum()
        .unstable();
