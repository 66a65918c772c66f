//! The numeric IDs of groups, registries, upstreams and the other objects of the configuration.

use std::fmt;
use std::str::FromStr;

macro_rules! numeric_id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub u64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }

        impl FromStr for $name {
            type Err = std::num::ParseIntError;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                text.parse().map(Self)
            }
        }
    };
}

numeric_id!(
    /// A group: the unit of tenancy. `default` is group 1.
    GroupId
);
numeric_id!(
    /// A virtual registry.
    RegistryId
);
numeric_id!(
    /// An upstream. It owns its cache: registries that share an upstream share the cache.
    UpstreamId
);
numeric_id!(
    /// A link between a registry and an upstream.
    LinkId
);
numeric_id!(
    /// The public id of an access token. The token itself is only stored as a hash.
    TokenId
);

numeric_id!(
    /// Identifies a key that signs Roadstead's own JWTs. It is the `kid` of those JWTs.
    SigningKeyId
);
numeric_id!(
    /// An identity provider.
    IdentityProviderId
);
numeric_id!(
    /// A rule that maps the claims of an ID token to a group and role.
    SignInRuleId
);

impl GroupId {
    /// The group `default`. Its rules, pins, recalls, holds and checks bind every group.
    pub const COMPANY: Self = Self(1);
}
