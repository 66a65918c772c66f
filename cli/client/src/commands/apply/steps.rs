//! The changes that `roadstead apply` plans to make on the server, each with the lines that describe it to the user.

use std::collections::HashMap;
use std::fmt;

use roadstead_api::{
    CleanupPolicySpec, GitLabSpec, IdentityProviderSpec, RegistrySpec, RuleChange, SignInRuleSpec, TeamsChange,
    UpstreamSpec, WarmUpSpec, WebhookChange, WebhookSpec,
};

use super::tables::sign_in::SignInRuleEntry;

// The kinds of change that `apply` makes only if the user sets a flag. Not a doc comment: clap would print it.
#[derive(Debug, Clone, Copy, Default, clap::Args)]
pub(crate) struct Permission {
    /// Delete objects that are not in the file
    ///
    /// Only the groups that the file mentions are affected.
    #[arg(long)]
    pub(crate) prune: bool,
    /// Resend all passwords, webhook addresses and webhook secrets that the file refers to
    #[arg(long)]
    pub(crate) rotate_passwords: bool,
    /// Allow anonymous pulls from other groups' upstreams, where the file combines them with `anonymous_pull`
    #[arg(long)]
    pub(crate) open_shared_upstreams: bool,
}

/// Refers to a registry, an upstream or an identity provider: by its ID if it exists, or by its index in the file if an earlier step creates
/// it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum ObjectRef {
    Known(u64),
    New(usize),
}

impl ObjectRef {
    /// Returns the ID of the object in the transaction. For a new object, the ID is looked up in `created`, by the
    /// object's index in the file. The entry always exists, because the plan creates an object before any step uses it.
    pub(super) fn id(self, created: &HashMap<usize, u64>) -> u64 {
        match self {
            Self::Known(id) => id,
            Self::New(index) => created.get(&index).copied().unwrap_or_default(),
        }
    }
}

#[derive(Debug, PartialEq)]
pub(super) enum Action {
    CreateGroup {
        path: String,
    },
    ChangeRules {
        group: String,
        change: RuleChange,
    },
    ChangeTeams {
        group: String,
        change: TeamsChange,
    },
    /// Creates a registry. `index` is its position among the `[[registry]]` tables of the file.
    CreateRegistry {
        index: usize,
    },
    UpdateRegistry {
        id: u64,
        fields: RegistrySpec,
    },
    /// Creates an upstream. `index` is its position among the `[[upstream]]` tables of the file.
    CreateUpstream {
        index: usize,
    },
    UpdateUpstream {
        id: u64,
        fields: Box<UpstreamSpec>,
        /// If set, the update also sends a user name and password: those of the `[[upstream]]` table with this index.
        credentials_of: Option<usize>,
    },
    /// Replaces the list of a registry's upstreams.
    SetUpstreams {
        registry: ObjectRef,
        /// The registry's name in messages.
        object: String,
        upstreams: Vec<ObjectRef>,
        adds_upstreams: bool,
        /// Confirms that anonymous clients of the registry may pull from the added upstreams of other groups.
        open_shared_upstreams: bool,
    },
    DeleteRegistry {
        id: u64,
    },
    DeleteUpstream {
        id: u64,
    },
    CreateCleanupPolicy {
        group: String,
        fields: CleanupPolicySpec,
    },
    UpdateCleanupPolicy {
        group: String,
        fields: CleanupPolicySpec,
    },
    ScheduleWarmUp {
        registry: ObjectRef,
        fields: WarmUpSpec,
    },
    DeleteWarmUp {
        registry: u64,
    },
    CreateWebhook {
        group: String,
        fields: WebhookSpec,
    },
    UpdateWebhook {
        group: String,
        fields: WebhookChange,
    },
    DeleteWebhook {
        group: u64,
        name: String,
    },
    /// `index` is the provider's position among the `[[identity_provider]]` tables of the file.
    CreateIdentityProvider {
        index: usize,
        fields: IdentityProviderSpec,
    },
    ReplaceIdentityProvider {
        id: u64,
        fields: IdentityProviderSpec,
    },
    DeleteIdentityProvider {
        id: u64,
    },
    CreateSignInRule {
        provider: ObjectRef,
        rule: SignInRuleEntry,
    },
    ReplaceSignInRule {
        id: u64,
        fields: SignInRuleSpec,
    },
    DeleteSignInRule {
        id: u64,
    },
    ReplaceGitLab {
        settings: GitLabSpec,
    },
}

/// One change on the server, and the lines that describe it in the printed plan.
#[derive(Debug, PartialEq)]
pub(crate) struct Step {
    pub(super) action: Action,
    pub(super) lines: Vec<String>,
}

/// The changes that `roadstead apply` will make.
#[derive(Debug, PartialEq)]
pub(crate) struct Plan(pub(super) Vec<Step>);

impl Plan {
    pub(crate) fn deletions(&self) -> usize {
        let deletes =
            |step: &&Step| matches!(step.action, Action::DeleteRegistry { .. } | Action::DeleteUpstream { .. });
        self.0.iter().filter(deletes).count()
    }

    pub(crate) fn creates_registries(&self) -> bool {
        self.0.iter().any(|step| matches!(step.action, Action::CreateRegistry { .. }))
    }

    /// Whether the plan creates a registry, or adds an upstream to one.
    pub(super) fn adds_upstreams_or_registries(&self) -> bool {
        let adds = |step: &Step| {
            matches!(step.action, Action::CreateUpstream { .. } | Action::SetUpstreams { adds_upstreams: true, .. })
        };
        self.creates_registries() || self.0.iter().any(adds)
    }

    /// The lines that describe all steps, in order.
    pub fn lines(&self) -> impl Iterator<Item = &str> {
        self.0.iter().flat_map(|step| step.lines.iter().map(String::as_str))
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.lines().try_for_each(|line| writeln!(f, "{line}"))
    }
}
