use roadstead_proto::configuration::identity_provider as domain;
use roadstead_proto::limits;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Time;
use crate::schema::LINE;

/// An identity provider.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct IdentityProvider {
    /// Its ID.
    pub id: u64,
    #[serde(flatten)]
    pub settings: IdentityProviderFields,
    /// When it was created.
    pub created_at: Time,
    /// When it last changed.
    pub updated_at: Time,
}

/// The settings of an identity provider.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct IdentityProviderFields {
    /// Its name, unique.
    #[schemars(length(max = limits::NAME_MAX), extend("pattern" = LINE))]
    pub name: String,
    /// The kind of provider.
    pub kind: IdentityProviderKind,
    /// The exact `iss` claim of its tokens.
    #[schemars(length(max = limits::WEB_URL_MAX))]
    pub issuer: String,
    /// The `aud` claim of its tokens.
    #[schemars(length(max = limits::NAME_MAX), extend("pattern" = LINE))]
    pub audience: String,
    /// The URL of its keys. Null, the default: found by discovery at the issuer.
    #[schemars(length(max = limits::WEB_URL_MAX))]
    pub jwks_url: Option<String>,
}

names! {
    /// The kind of an identity provider.
    IdentityProviderKind from domain::ProviderKind {
        /// Any OpenID Connect provider.
        Generic = "generic",
        /// GitLab CI.
        GitLab = "gitlab",
        /// GitHub Actions.
        GitHub = "github",
        /// Service accounts of a Kubernetes cluster.
        Kubernetes = "kubernetes",
    }
}

impl From<&domain::IdentityProvider> for IdentityProvider {
    fn from(provider: &domain::IdentityProvider) -> Self {
        let domain::ProviderSettings { name, kind, issuer, audience, jwks } = &provider.settings;
        Self {
            id: provider.id.0,
            settings: IdentityProviderFields {
                name: name.as_str().to_owned(),
                kind: (*kind).into(),
                issuer: issuer.as_str().to_owned(),
                audience: audience.as_str().to_owned(),
                jwks_url: match jwks {
                    domain::Jwks::Discovery => None,
                    domain::Jwks::Url(url) => Some(url.as_str().to_owned()),
                },
            },
            created_at: provider.created_at.into(),
            updated_at: provider.updated_at.into(),
        }
    }
}
