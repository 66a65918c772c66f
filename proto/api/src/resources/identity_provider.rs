use roadstead_proto::configuration::identity_provider as domain;
use roadstead_proto::limits;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::Time;
use crate::schema::LINE;
use crate::spec::{FieldError, Spec, invalid};

/// An identity provider.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct IdentityProvider {
    /// The ID of the identity provider.
    pub id: u64,
    #[serde(flatten)]
    pub settings: IdentityProviderSpec,
    /// When the identity provider was created.
    pub created_at: Time,
    /// When the identity provider's settings last changed.
    pub updated_at: Time,
}

/// The settings of an identity provider.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct IdentityProviderSpec {
    /// The name of the identity provider, which must be unique.
    #[schemars(length(max = limits::NAME_MAX), extend("pattern" = LINE))]
    pub name: String,
    /// The kind of provider.
    pub kind: IdentityProviderKind,
    /// The exact `iss` claim of the provider's ID tokens.
    #[schemars(length(max = limits::WEB_URL_MAX))]
    pub issuer: String,
    /// The `aud` claim of the provider's ID tokens.
    #[schemars(length(max = limits::NAME_MAX), extend("pattern" = LINE))]
    pub audience: String,
    /// The URL of the provider's signing keys (JWKS). Default: discovered from the issuer.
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

impl IdentityProviderSpec {
    pub fn parsed(&self) -> Result<domain::ProviderSettings, FieldError> {
        Ok(domain::ProviderSettings {
            name: self.name.parse().map_err(invalid("name"))?,
            kind: self.kind.into(),
            issuer: self.issuer.parse().map_err(invalid("issuer"))?,
            audience: self.audience.parse().map_err(invalid("audience"))?,
            jwks: match self.jwks_url.as_deref().filter(|text| !text.is_empty()) {
                Some(text) => domain::Jwks::Url(text.parse().map_err(invalid("jwks_url"))?),
                None => domain::Jwks::Discovery,
            },
        })
    }
}

impl Spec for IdentityProviderSpec {
    fn example() -> Value {
        json!({ "name": "example", "kind": "generic", "issuer": "https://issuer.example", "audience": "example" })
    }

    fn stored(&self) -> Result<Value, FieldError> {
        Ok(json!(Self::from(&self.parsed()?)))
    }
}

impl From<&domain::IdentityProvider> for IdentityProvider {
    fn from(provider: &domain::IdentityProvider) -> Self {
        Self {
            id: provider.id.0,
            settings: (&provider.settings).into(),
            created_at: provider.created_at.into(),
            updated_at: provider.updated_at.into(),
        }
    }
}

impl From<&domain::ProviderSettings> for IdentityProviderSpec {
    fn from(domain::ProviderSettings { name, kind, issuer, audience, jwks }: &domain::ProviderSettings) -> Self {
        Self {
            name: name.as_str().to_owned(),
            kind: (*kind).into(),
            issuer: issuer.as_str().to_owned(),
            audience: audience.as_str().to_owned(),
            jwks_url: match jwks {
                domain::Jwks::Discovery => None,
                domain::Jwks::Url(url) => Some(url.as_str().to_owned()),
            },
        }
    }
}
