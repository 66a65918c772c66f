//! The configuration as one value, which gateways read and replace as a whole.

mod check_name;
pub mod cleanup_policy;
pub mod counterpart;
pub mod decision;
pub mod direct_entry;
pub mod gitlab_project_rules;
pub mod hold;
mod id;
pub mod identity_provider;
pub mod label;
pub mod prefix;
pub mod registry;
pub mod rule;
pub mod secret;
pub mod stored_secret;
pub mod team;
pub mod token;
pub mod upstream;
pub mod webhook;

use std::collections::HashMap;

use self::cleanup_policy::CleanupPolicy;
use self::decision::DigestDecision;
use self::hold::Hold;
use self::identity_provider::{GitLabInstance, IdentityProvider, SignInRule};
use self::registry::{Group, GroupId, Link, PrefixClaim, Registry, RegistryId, UpstreamId};
use self::token::{ADMIN_TOKEN_NAME, SigningKey, Token};
use self::upstream::Upstream;
use crate::epoch::Revision;
use crate::policy::Policies;

/// Limits on the size of the configuration, in bytes of its protobuf message. The limits travel with each command, so
/// that all raft members apply the same limits, whatever their local settings are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConfigurationQuota {
    /// Limit for the registries and upstreams of one group.
    pub per_group: u64,
    /// Limit for the whole configuration.
    pub total: u64,
}

/// The whole configuration of the cluster at one revision (raft log index).
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Configuration {
    pub revision: Revision,
    /// Sorted by id.
    pub groups: Vec<Group>,
    /// Sorted by id.
    pub registries: Vec<Registry>,
    /// Sorted by prefix.
    pub prefixes: Vec<PrefixClaim>,
    /// Sorted by id.
    pub upstreams: Vec<Upstream>,
    /// Sorted by registry, then by position.
    pub links: Vec<Link>,
    /// Sorted by id.
    pub tokens: Vec<Token>,
    /// The secrets that were recently revoked or replaced, sorted by hash. Each is the token as it appeared to a client
    /// with that secret, and `expires_at` is when it stopped working. They identify a client, but grant nothing.
    pub former_secrets: Vec<Token>,
    /// Sorted by id.
    pub signing_keys: Vec<SigningKey>,
    /// Sorted by group.
    pub cleanup_policies: Vec<CleanupPolicy>,
    /// Sorted by id.
    pub identity_providers: Vec<IdentityProvider>,
    /// Sorted by id.
    pub sign_in_rules: Vec<SignInRule>,
    /// The GitLab instance whose job tokens are accepted.
    pub gitlab: Option<GitLabInstance>,
    /// Sorted by digest.
    pub decisions: Vec<DigestDecision>,
    /// Open and ended holds, sorted by group and name.
    pub holds: Vec<Hold>,
    /// The revision of the last [`SecurityChange::Recall`](crate::metadata::security_change::SecurityChange).
    pub last_recall: Revision,
    /// The revision of the last [`SecurityChange::Revocation`](crate::metadata::security_change::SecurityChange).
    pub last_revocation: Revision,
}

impl Configuration {
    pub fn registry(&self, id: RegistryId) -> Option<&Registry> {
        self.registries.get(self.registries.binary_search_by_key(&id, |registry| registry.id).ok()?)
    }

    pub fn upstream(&self, id: UpstreamId) -> Option<&Upstream> {
        self.upstreams.get(self.upstreams.binary_search_by_key(&id, |upstream| upstream.id).ok()?)
    }

    pub fn group(&self, id: GroupId) -> Option<&Group> {
        self.groups.iter().find(|group| group.id == id)
    }

    /// What decides the pulls of each group.
    pub fn policies(&self) -> Policies {
        let owners: HashMap<_, _> = self.registries.iter().map(|registry| (registry.id, registry.group)).collect();
        let upstreams: HashMap<_, _> = self.upstreams.iter().map(|upstream| (upstream.id, upstream)).collect();
        let uses =
            self.links.iter().filter_map(|link| Some((*owners.get(&link.registry)?, *upstreams.get(&link.upstream)?)));
        Policies::new(&self.groups, self.decisions.clone(), self.holds.clone(), uses)
    }

    /// The team of an account that has pulled in a group.
    pub fn team(&self, group: GroupId, account: &str) -> String {
        let group = self.groups.iter().find(|candidate| candidate.id == group);
        group.map(|group| group.teams.clone()).unwrap_or_default().of(account).to_owned()
    }

    /// The links between a virtual registry and its upstreams, in the order in which the upstreams are asked.
    pub fn links_of(&self, registry: RegistryId) -> impl Iterator<Item = &Link> {
        let first = self.links.partition_point(|link| link.registry < registry);
        self.links[first..].iter().take_while(move |link| link.registry == registry)
    }

    /// Like [`Self::links_of`], without the automatic upstreams.
    pub fn configured_links_of(&self, registry: RegistryId) -> impl Iterator<Item = &Link> {
        self.links_of(registry).take_while(|link| !link.is_automatic())
    }

    /// The upstreams that people have created.
    pub fn configured_upstreams(&self) -> impl Iterator<Item = &Upstream> {
        self.upstreams.iter().filter(|upstream| !upstream.settings.is_automatic())
    }

    pub fn registries_using(&self, upstream: UpstreamId) -> impl Iterator<Item = &Registry> {
        self.links.iter().filter(move |link| link.upstream == upstream).filter_map(|link| self.registry(link.registry))
    }

    /// Whether a registry of another group uses the upstream.
    pub fn is_shared(&self, upstream: &Upstream) -> bool {
        self.registries_using(upstream.id).any(|registry| registry.group != upstream.group)
    }

    /// The token named `admin` in the first group. `None` if none was set, or if it was revoked.
    pub fn admin_token(&self) -> Option<&Token> {
        let first_group = self.groups.first()?.id;
        self.tokens.iter().find(|token| token.group == first_group && token.name == ADMIN_TOKEN_NAME)
    }
}
