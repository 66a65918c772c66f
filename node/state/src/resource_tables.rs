//! The configuration objects that are stored under an ID, and the table of each.

use roadstead_proto::configuration::cleanup_policy::CleanupPolicy;
use roadstead_proto::configuration::identity_provider::{IdentityProvider, SignInRule};
use roadstead_proto::configuration::registry::{
    Group, GroupId, IdentityProviderId, Link, LinkId, Registry, RegistryId, SignInRuleId, SigningKeyId, TokenId,
    UpstreamId,
};
use roadstead_proto::configuration::token::{SigningKey, Token};
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::wire::Record;

use crate::rows::{Rows, RowsError};
use crate::table::{
    CLEANUP_POLICIES, GROUPS, IDENTITY_PROVIDERS, Key, LINKS, REGISTRIES, SIGN_IN_RULES, SIGNING_KEYS, TOKENS, Table,
    UPSTREAMS,
};

/// A configuration object whose type decides its table and its key.
pub(crate) trait Resource: Record {
    type Id: Key;

    const TABLE: Table<Self::Id, Self>;

    fn id(&self) -> Self::Id;
}

/// All rows of one type, ordered by ID.
pub(crate) fn load_resources<R: Resource>(rows: &dyn Rows) -> Result<Vec<R>, RowsError> {
    R::TABLE.values(rows, ())
}

macro_rules! resources {
    ($($row:ident by $id:ident: $key:ident in $table:ident,)*) => {$(
        impl Resource for $row {
            type Id = $key;

            const TABLE: Table<$key, Self> = $table;

            fn id(&self) -> $key {
                self.$id
            }
        }
    )*};
}

resources! {
    Group by id: GroupId in GROUPS,
    Registry by id: RegistryId in REGISTRIES,
    Upstream by id: UpstreamId in UPSTREAMS,
    Link by id: LinkId in LINKS,
    Token by id: TokenId in TOKENS,
    SigningKey by id: SigningKeyId in SIGNING_KEYS,
    IdentityProvider by id: IdentityProviderId in IDENTITY_PROVIDERS,
    SignInRule by id: SignInRuleId in SIGN_IN_RULES,
    CleanupPolicy by group: GroupId in CLEANUP_POLICIES,
}
