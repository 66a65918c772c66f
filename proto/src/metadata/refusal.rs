//! The reasons for which the state machine refuses a command.

use crate::configuration::registry::{
    GroupId, IdentityProviderId, LinkId, RegistryId, SignInRuleId, SigningKeyId, TokenId, UpstreamId,
};
use crate::error::ErrorCode;

/// Why a command was refused. The state is unchanged.
///
/// If the reason concerns a field of the request ([`Refusal::field`]), the message is meant to follow the field's name,
/// as in GitLab's API: `name` "has already been taken".
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The upstream does not exist.
    #[error("upstream {0} does not exist")]
    NoUpstream(UpstreamId),
    /// The group does not exist.
    #[error("group {0} does not exist")]
    NoGroup(GroupId),
    /// No group has this path.
    #[error("the group does not exist")]
    NoGroupPath,
    /// The registry does not exist.
    #[error("registry {0} does not exist")]
    NoRegistry(RegistryId),
    /// No entry in any virtual registry's list of upstreams has this id.
    #[error("link {0} does not exist")]
    NoLink(LinkId),
    /// The token does not exist.
    #[error("token {0} does not exist")]
    NoToken(TokenId),
    /// The signing key does not exist.
    #[error("signing key {0} does not exist")]
    NoSigningKey(SigningKeyId),
    /// The group has no cleanup policy.
    #[error("group {0} has no cleanup policy")]
    NoCleanupPolicy(GroupId),
    /// The identity provider does not exist.
    #[error("identity provider {0} does not exist")]
    NoIdentityProvider(IdentityProviderId),
    /// The sign-in rule does not exist.
    #[error("sign-in rule {0} does not exist")]
    NoSignInRule(SignInRuleId),
    #[error("this worker has not claimed the check for this digest")]
    NoCheckRun,
    #[error("the group has reached its limit of {0} digests in use: raise `entries_per_group`")]
    TooManyDigests(u64),
    /// The upstream and the virtual registry belong to different groups (tenants). The API response must not reveal
    /// that the upstream exists.
    #[error("upstream {0} belongs to another group")]
    OtherGroup(UpstreamId),
    /// The change is refused because it would let anonymous clients pull from an upstream of another group.
    #[error(
        "would let clients without a token pull any image from upstream {0}, which belongs to another group, using \
         its stored password; an admin can allow that with open_shared_upstreams"
    )]
    OpensSharedUpstream(UpstreamId),
    /// The upstream's address or account may not be changed, because another group's virtual registry allows anonymous
    /// pulls from it. Anyone could then pull all images of the new account.
    #[error(
        "clients without a token pull from this upstream through registry {0} of another group, and could pull \
         everything that the new address or account gives access to; an admin must first set anonymous_pull to false \
         on that registry, or remove the upstream from it"
    )]
    OpenElsewhere(RegistryId),
    /// The name is already used in the group.
    #[error("has already been taken")]
    NameTaken,
    /// A group with this path exists.
    #[error("has already been taken")]
    PathTaken,
    #[error("is in use by registry {0}")]
    PrefixInUse(RegistryId),
    #[error(
        "belonged to another group, whose clients may still use it; free it with `roadstead registry release-prefix`"
    )]
    PrefixReserved,
    /// The initial group cannot be deleted, because it holds the admin token.
    #[error("is the first group, which holds the admin token")]
    FirstGroup,
    /// A group with registries cannot be deleted.
    #[error("still has registries; delete them first")]
    HasRegistries,
    /// A group with upstreams cannot be deleted.
    #[error("still has upstreams; delete them first")]
    HasUpstreams,
    /// A group with tokens cannot be deleted.
    #[error("still has tokens; revoke them first")]
    HasTokens,
    /// A group cannot be deleted while CI jobs are assigned to it.
    #[error("is still used by a sign-in rule for ID tokens or GitLab jobs; delete those rules first")]
    HasJobRules,
    /// A token has this secret, or had it until it was revoked or replaced.
    #[error("has already been taken by a current or revoked token; choose a new value")]
    TokenTaken,
    /// The token was the admin token, and has been replaced or revoked.
    #[error("this admin token was replaced or revoked, and cannot be used again")]
    FormerAdminToken,
    /// The group already has a cleanup policy.
    #[error("already has a cleanup policy")]
    HasCleanupPolicy(GroupId),
    /// An upstream of the group has the same address, account and owned names.
    #[error("already has an upstream with the same credentials")]
    DuplicateUpstream(UpstreamId),
    /// The upstream is already linked to the registry.
    #[error("is already linked to this registry")]
    AlreadyLinked,
    #[error(
        "was created automatically for one registry, and has no place in a lookup order; create an upstream for its \
         host instead"
    )]
    AutomaticUpstream(UpstreamId),
    #[error("this client has reached its limit of {0} automatic upstreams")]
    TooManyHostsOfClient(usize),
    #[error("the group has reached its limit of {0} automatic upstreams")]
    TooManyHostsOfGroup(usize),
    #[error("the installation has reached its limit of {0} automatic upstreams")]
    TooManyHosts(usize),
    /// Positions start at 1.
    #[error("must be 1 or more")]
    InvalidPosition,
    /// The group has reached the configured limit on registries.
    #[error("has reached the limit of {0} registries")]
    TooManyRegistries(usize),
    /// The registry has reached the configured limit on the upstreams that it searches in order.
    #[error(
        "has reached the limit of {0} upstreams that are searched in order; set `host_only` or `owns` on the others"
    )]
    TooManyUpstreams(usize),
    /// The configured limit on identity providers is reached.
    #[error("the limit of {0} identity providers has been reached")]
    TooManyIdentityProviders(usize),
    /// The provider has reached the configured limit on sign-in rules.
    #[error("has reached the limit of {0} sign-in rules")]
    TooManySignInRules(usize),
    /// The group's configuration has reached its configured size limit, in bytes.
    #[error(
        "has reached the limit of {} KiB for registries and upstreams: remove some of them or their rules, or ask an admin to \
         raise configuration_per_group",
        .0 / 1024
    )]
    GroupFull(u64),
    /// The whole configuration has reached the size that gateways can load, in bytes.
    #[error(
        "the configuration of all groups has reached the limit of {} KiB: remove registries, upstreams, rules or tokens",
        .0 / 1024
    )]
    ConfigurationFull(u64),
    /// The object was changed since the client read it.
    #[error("it was changed by another request: read it again and retry")]
    Changed,
    /// The gateway's session in the cluster has ended, so the gateway must register again.
    #[error("the session has ended")]
    NoSession,
    /// The gateway no longer holds the download lease: the fencing token that it sent is not the current one.
    #[error("the lease is not held under this fencing token")]
    LeaseLost,
    /// The upstream's URL or credentials changed, or its cache was cleared, after the gateway read the configuration.
    #[error("the upstream was changed or purged")]
    EpochChanged,
    /// A gateway tried to reuse stored content for an upstream without downloading it, on the evidence of a HEAD
    /// request. That is allowed only if the content is still stored, and was once downloaded from the same registry
    /// address.
    #[error("no upstream with this registry address has delivered the content")]
    NotFetched,
}

impl Refusal {
    /// The error code by which callers decide how to react.
    pub fn code(self) -> ErrorCode {
        match self {
            Self::NoUpstream(_)
            | Self::NoGroup(_)
            | Self::NoGroupPath
            | Self::NoRegistry(_)
            | Self::NoLink(_)
            | Self::NoToken(_)
            | Self::NoSigningKey(_)
            | Self::NoCleanupPolicy(_)
            | Self::NoIdentityProvider(_)
            | Self::NoSignInRule(_)
            | Self::NoCheckRun
            | Self::OtherGroup(_) => ErrorCode::NotFound,
            Self::TooManyRegistries(_)
            | Self::TooManyUpstreams(_)
            | Self::TooManyIdentityProviders(_)
            | Self::TooManySignInRules(_)
            | Self::TooManyDigests(_)
            | Self::TooManyHostsOfClient(_)
            | Self::TooManyHostsOfGroup(_)
            | Self::TooManyHosts(_)
            | Self::GroupFull(_)
            | Self::ConfigurationFull(_) => ErrorCode::ResourceExhausted,
            Self::InvalidPosition => ErrorCode::InvalidArgument,
            Self::NameTaken
            | Self::PathTaken
            | Self::PrefixInUse(_)
            | Self::PrefixReserved
            | Self::FirstGroup
            | Self::HasRegistries
            | Self::HasUpstreams
            | Self::HasTokens
            | Self::HasJobRules
            | Self::TokenTaken
            | Self::FormerAdminToken
            | Self::HasCleanupPolicy(_)
            | Self::DuplicateUpstream(_)
            | Self::AlreadyLinked
            | Self::AutomaticUpstream(_)
            | Self::OpensSharedUpstream(_)
            | Self::OpenElsewhere(_)
            | Self::Changed
            | Self::NoSession
            | Self::LeaseLost
            | Self::EpochChanged
            | Self::NotFetched => ErrorCode::FailedPrecondition,
        }
    }

    /// The field of a well-formed request that the refusal is about, if any.
    pub fn field(self) -> Option<&'static str> {
        match self {
            Self::NameTaken => Some("name"),
            Self::PathTaken => Some("path"),
            Self::PrefixInUse(_) | Self::PrefixReserved => Some("prefix"),
            Self::TokenTaken => Some("token"),
            Self::FirstGroup
            | Self::HasRegistries
            | Self::HasUpstreams
            | Self::HasTokens
            | Self::HasJobRules
            | Self::DuplicateUpstream(_)
            | Self::TooManyRegistries(_)
            | Self::GroupFull(_)
            | Self::HasCleanupPolicy(_) => Some("group"),
            Self::AlreadyLinked | Self::AutomaticUpstream(_) => Some("upstream"),
            Self::OpensSharedUpstream(_) => Some("anonymous_pull"),
            Self::InvalidPosition => Some("position"),
            Self::TooManyUpstreams(_) => Some("registry"),
            Self::TooManySignInRules(_) => Some("provider"),
            _ => None,
        }
    }
}
