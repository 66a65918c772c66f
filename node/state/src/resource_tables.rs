//! The configuration objects that are stored under an ID, and the table of each.

use roadstead_proto::configuration::cleanup_policy::CleanupPolicy;
use roadstead_proto::configuration::identity_provider::{ClaimRule, IdentityProvider};
use roadstead_proto::configuration::registry::{Group, Link, Registry};
use roadstead_proto::configuration::token::{SigningKey, Token};
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::wire::Record;

use crate::rows::{Rows, RowsError, load_all};
use crate::table::TableId;

/// A configuration object whose type decides its table and its key.
pub(crate) trait Resource: Record {
    const TABLE: TableId;

    fn id(&self) -> u64;
}

/// All rows of one type, ordered by ID.
pub(crate) fn load_resources<R: Resource>(rows: &dyn Rows) -> Result<Vec<R>, RowsError> {
    load_all(rows, R::TABLE, &[])
}

macro_rules! resources {
    ($($row:ident by $id:ident in $table:ident,)*) => {$(
        impl Resource for $row {
            const TABLE: TableId = TableId::$table;

            fn id(&self) -> u64 {
                self.$id.0
            }
        }
    )*};
}

resources! {
    Group by id in Groups,
    Registry by id in Registries,
    Upstream by id in Upstreams,
    Link by id in Links,
    Token by id in Tokens,
    SigningKey by id in SigningKeys,
    IdentityProvider by id in IdentityProviders,
    ClaimRule by id in ClaimRules,
    CleanupPolicy by group in CleanupPolicies,
}
