//! `[oidc]`: sign-in to the web interface by OpenID Connect.

use std::path::PathBuf;

use anyhow::{Result, anyhow, bail};
use roadstead_base::config::OidcClient;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use super::secret_reference::{SecretReference, Variable};
use super::storage_options::is_default;

// Not a doc comment: clap would print it instead of the description of the command.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, clap::Args)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct OidcOptions {
    /// Issuer URL of the OpenID Connect provider that people sign in with, such as `https://gitlab.example.com`
    #[arg(id = "oidc-issuer", long, value_name = "URL")]
    issuer: Option<String>,
    /// Roadstead's client ID at that provider. Use the same value as the audience when you create sign-in rules
    #[arg(id = "oidc-client-id", long, value_name = "ID")]
    client_id: Option<String>,
    /// File with the client secret; omit for a public client
    #[arg(id = "oidc-client-secret-file", long, value_name = "FILE")]
    client_secret_file: Option<PathBuf>,
    /// Environment variable with the client secret
    #[arg(id = "oidc-client-secret-env", long, value_name = "VARIABLE")]
    client_secret_env: Option<String>,
    /// Scope to request in addition to `openid`, `profile` and `email`, such as `groups`. Can be repeated
    #[arg(id = "oidc-scopes", long = "oidc-scope", value_name = "SCOPE", value_delimiter = ',')]
    scopes: Vec<String>,
    /// A secret that is written directly in the file. It is parsed only to reject it with a better message than
    /// "unknown field".
    #[arg(skip)]
    #[serde(skip_serializing)]
    client_secret: Option<IgnoredAny>,
}

impl OidcOptions {
    /// Builds the OpenID Connect client settings, and reads the client secret. `None` if no option of `[oidc]` is set.
    pub(super) fn client(&self, variable: Variable<'_>) -> Result<Option<OidcClient>> {
        if is_default(self) {
            return Ok(None);
        }

        let id = self.client_id.clone().filter(|id| !id.is_empty());
        let (Some(issuer), Some(id)) = (&self.issuer, id) else {
            bail!("[oidc] needs both `issuer` and `client_id`; set them, or remove its other keys");
        };

        let secret = SecretReference {
            table: "[oidc]",
            key: "client_secret",
            is_in_configuration: self.client_secret.is_some(),
            file: self.client_secret_file.as_deref(),
            env: self.client_secret_env.as_deref(),
        };

        let issuer = issuer.parse().map_err(|error| {
            anyhow!("the issuer in [oidc] {error}; write it exactly as it appears in the provider's ID tokens")
        })?;
        Ok(Some(OidcClient { issuer, id, secret: secret.read(variable)?, scopes: self.scopes.clone() }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incomplete_options_and_a_secret_in_the_file_are_refused() {
        for (text, part) in [
            ("client_id = 'web'", "needs both"),
            ("issuer = 'gitlab.example'\nclient_id = 'web'", "must be an http or https URL"),
            ("issuer = 'https://a.example'\nclient_id = 'web'\nclient_secret = 'hunter2'", "set `client_secret_file`"),
        ] {
            let error = toml::from_str::<OidcOptions>(text).unwrap().client(&|_| None).unwrap_err().to_string();
            assert!(error.contains(part) && !error.contains("hunter2"), "{error}");
        }
    }
}
