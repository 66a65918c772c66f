//! Reads the whole configuration at once, and changes many objects at once.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::endpoints::Operation;
use crate::hazard::{Hazard, PreviewStep};
use crate::{
    CleanupPolicy, FullRegistry, FullUpstream, GitLab, Group, IdentityProvider, Rule, ScheduledWarmUp, SignInRule,
    Teams, Webhook, v1,
};

/// The settings that the caller may see, as they were at one moment. The failures and pull limits of upstreams and the
/// deliveries of webhooks are left out.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct StoredConfiguration {
    /// Changes whenever one of these settings does. A transaction takes it as `if_version`.
    pub version: String,
    /// The groups that the caller may see.
    pub groups: Vec<Group>,
    /// The settings of the caller's group, or of all groups for an admin.
    pub group_settings: Vec<GroupSettings>,
    /// The virtual registries of those groups.
    pub registries: Vec<FullRegistry>,
    /// The upstreams that those groups own or use.
    pub upstreams: Vec<FullUpstream>,
    /// The scheduled warm-ups of the registries.
    pub warm_ups: Vec<RegistryWarmUp>,
    /// Who may sign in; null unless the caller is an admin.
    pub sign_in: Option<SignInSettings>,
}

/// The settings of one group.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct GroupSettings {
    /// The ID of the group.
    pub group_id: u64,
    /// Its own rules and pins.
    pub rules: Vec<Rule>,
    /// Its teams.
    pub teams: Teams,
    /// Its cleanup policy; null if it has none.
    pub cleanup_policy: Option<CleanupPolicy>,
    /// Its webhooks; null unless the caller is a maintainer or an admin.
    pub webhooks: Option<Vec<Webhook>>,
}

/// The scheduled warm-up of one virtual registry.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RegistryWarmUp {
    /// The ID of the virtual registry.
    pub registry_id: u64,
    /// What is downloaded, and how often.
    pub warm_up: ScheduledWarmUp,
}

/// The rules that admit the tokens of CI systems and identity providers.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct SignInSettings {
    /// The issuers of ID tokens.
    pub identity_providers: Vec<IdentityProvider>,
    /// The rules for their tokens.
    pub sign_in_rules: Vec<SignInRule>,
    /// The GitLab instance whose job tokens are accepted; null if there is none.
    pub gitlab: Option<GitLab>,
}

// This type does not implement `Debug`, because a step may contain a password.

/// Changes that are made together or not at all.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct TransactionFields {
    /// The requests, in order. Each sees the result of the earlier ones, but only the final configuration has to be
    /// valid. To refer to the new objects of each kind, use the IDs 1000000000001, 1000000000002 and so on.
    pub steps: Vec<PreviewStep>,
    /// Refuses the transaction unless the configuration still has this `version`.
    pub if_version: Option<String>,
    /// Whether to only examine the transaction, and change nothing.
    #[serde(default)]
    pub dry_run: bool,
}

/// A transaction that is valid.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Transaction {
    /// The hazards that a dry run has found. Empty if the changes were made.
    pub hazards: Vec<Hazard>,
}

impl Operation {
    /// Whether the endpoint can be a step of a transaction. The upstreams of a registry are replaced as a list, because
    /// the links that a transaction creates have no IDs by which later steps could refer to them.
    pub fn can_be_in_transaction(&self) -> bool {
        [
            v1::CHANGE_GROUP_RULES.operation.id,
            v1::CHANGE_TEAMS.operation.id,
            v1::CREATE_CLEANUP_POLICY.operation.id,
            v1::CREATE_GROUP.operation.id,
            v1::CREATE_IDENTITY_PROVIDER.operation.id,
            v1::CREATE_REGISTRY.operation.id,
            v1::CREATE_SIGN_IN_RULE.operation.id,
            v1::CREATE_UNLINKED_UPSTREAM.operation.id,
            v1::DELETE_IDENTITY_PROVIDER.operation.id,
            v1::DELETE_REGISTRY.operation.id,
            v1::DELETE_SIGN_IN_RULE.operation.id,
            v1::DELETE_UPSTREAM.operation.id,
            v1::DELETE_WARM_UP.operation.id,
            v1::DELETE_WEBHOOK.operation.id,
            v1::PUT_WEBHOOK.operation.id,
            v1::REPLACE_GITLAB.operation.id,
            v1::REPLACE_IDENTITY_PROVIDER.operation.id,
            v1::REPLACE_REGISTRY_UPSTREAMS.operation.id,
            v1::REPLACE_SIGN_IN_RULE.operation.id,
            v1::SCHEDULE_WARM_UP.operation.id,
            v1::UPDATE_CLEANUP_POLICY.operation.id,
            v1::UPDATE_REGISTRY.operation.id,
            v1::UPDATE_UPSTREAM.operation.id,
            v1::UPDATE_WEBHOOK.operation.id,
        ]
        .contains(&self.id)
    }
}
