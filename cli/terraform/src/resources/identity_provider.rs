//! The resource `roadstead_identity_provider`: an issuer of ID tokens with which CI jobs sign in.

use roadstead_api::{IdentityProvider, IdentityProviderSpec, spec, v1};

use super::admin_collection::AdminCollection;
use crate::schema::{Attribute, Schema};

pub(super) const RESOURCE: AdminCollection<IdentityProviderSpec, IdentityProvider> = AdminCollection {
    list: v1::LIST_IDENTITY_PROVIDERS,
    show: v1::SHOW_IDENTITY_PROVIDER,
    create: v1::CREATE_IDENTITY_PROVIDER,
    replace: v1::REPLACE_IDENTITY_PROVIDER,
    delete: v1::DELETE_IDENTITY_PROVIDER,
    schema,
};

fn schema() -> Schema {
    Schema {
        name: "identity_provider",
        description: "A system that issues the ID tokens that CI jobs sign in with. Use `roadstead_sign_in_rule` to \
                      grant these jobs a role in a group. Requires the admin role.",
        attributes: Attribute::all_of(&spec::IDENTITY_PROVIDER, "The ID of the identity provider."),
    }
}
