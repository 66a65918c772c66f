//! `roadstead_identity_provider`.

use roadstead_api::{IdentityProvider, IdentityProviderFields, IdentityProviderKind, v1};
use roadstead_proto::configuration::identity_provider::WebUrl;
use roadstead_proto::text::DisplayName;
use serde_json::Value;

use super::admin_collection::AdminCollection;
use crate::schema::{Attribute, Schema, Type, parses};

pub(super) const RESOURCE: AdminCollection<IdentityProviderFields, IdentityProvider> = AdminCollection {
    list: v1::LIST_IDENTITY_PROVIDERS,
    show: v1::SHOW_IDENTITY_PROVIDER,
    create: v1::CREATE_IDENTITY_PROVIDER,
    replace: v1::REPLACE_IDENTITY_PROVIDER,
    delete: v1::DELETE_IDENTITY_PROVIDER,
    schema,
};

fn schema() -> Schema {
    let kinds = Type::one_of(IdentityProviderKind::ALL, IdentityProviderKind::name);
    Schema {
        name: "identity_provider",
        description: "A system whose ID tokens CI jobs sign in with. A `roadstead_claim_rule` gives these jobs a group and a role. Needs the role admin.",
        attributes: vec![
            Attribute::required("name", Type::Text, "Its name, unique.").parser(parses::<DisplayName>),
            Attribute::required("kind", kinds, "The kind of system."),
            Attribute::required("issuer", Type::Text, "The exact `iss` claim of its tokens.").parser(parses::<WebUrl>),
            Attribute::required("audience", Type::Text, "The `aud` claim of its tokens."),
            Attribute::optional(
                "jwks_url",
                Type::Text,
                "The URL of its keys. Default: found by discovery at the issuer.",
            )
            .parser(|url| if url == "" { Ok(Value::Null) } else { parses::<WebUrl>(url) }),
            Attribute::id("The ID of the identity provider."),
        ],
    }
}
