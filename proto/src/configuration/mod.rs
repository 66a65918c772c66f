//! The configuration as one value, which gateways read and replace as a whole.

pub mod cleanup_policy;
pub mod counterpart;
pub mod identity_provider;
pub mod label;
pub mod prefix;
pub mod registry;
pub mod rule;
pub mod secret;
pub mod token;
pub mod upstream;

use self::cleanup_policy::CleanupPolicy;
use self::identity_provider::{ClaimRule, GitLabInstance, IdentityProvider};
use self::prefix::PrefixClaim;
use self::registry::{Group, Link, Registry};
use self::token::{ADMIN_TOKEN_NAME, SigningKey, Token};
use self::upstream::Upstream;
use crate::epoch::Revision;

/// Limits on the size of the configuration, in bytes of the message that carries it. They are part of a change, because members
/// with different settings would otherwise decide differently.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConfigurationQuota {
    /// Limit for the registries and upstreams of one group.
    pub per_group: u64,
    /// Limit for the whole configuration.
    pub total: u64,
}

/// The whole configuration at one revision.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Configuration {
    pub revision: Revision,
    /// By id.
    pub groups: Vec<Group>,
    /// By id.
    pub registries: Vec<Registry>,
    /// By prefix.
    pub prefixes: Vec<PrefixClaim>,
    /// By id.
    pub upstreams: Vec<Upstream>,
    /// By registry, then position.
    pub links: Vec<Link>,
    /// By id.
    pub tokens: Vec<Token>,
    /// By id.
    pub signing_keys: Vec<SigningKey>,
    /// By group.
    pub cleanup_policies: Vec<CleanupPolicy>,
    /// By id.
    pub identity_providers: Vec<IdentityProvider>,
    /// By id.
    pub claim_rules: Vec<ClaimRule>,
    /// The GitLab instance whose job tokens are accepted.
    pub gitlab: Option<GitLabInstance>,
}

impl Configuration {
    /// The admin token. `None` if none was set, or if it was revoked.
    pub fn admin_token(&self) -> Option<&Token> {
        let first_group = self.groups.first()?.id;
        self.tokens.iter().find(|token| token.group == first_group && token.name == ADMIN_TOKEN_NAME)
    }
}
