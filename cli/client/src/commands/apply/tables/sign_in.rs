//! Parses the `[[identity_provider]]` and `[gitlab]` tables of the file of `roadstead apply`.

use std::collections::BTreeMap;

use roadstead_api::spec::Spec as _;
use roadstead_api::{
    GitLabSpec, IdentityProviderKind, IdentityProviderSpec, ProjectRule, Role, SignInRuleSpec, check_owner,
};
use roadstead_cli_common::text_forms::shown;
use serde::Deserialize;

use super::default_group;

/// One `[[identity_provider]]` table.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ProviderTable {
    name: String,
    kind: IdentityProviderKind,
    issuer: String,
    audience: String,
    jwks_url: Option<String>,
    rules: Option<Vec<SignInRuleEntry>>,
}

/// One item of the `rules` of an `[[identity_provider]]` table.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SignInRuleEntry {
    pub(crate) claims: BTreeMap<String, String>,
    #[serde(default = "default_group")]
    pub(crate) group: String,
    role: Role,
}

/// The `[gitlab]` table.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct GitLabTable {
    url: String,
    rules: Vec<ProjectRuleEntry>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ProjectRuleEntry {
    project: String,
    #[serde(default = "default_group")]
    group: String,
    role: Role,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Provider {
    pub(crate) settings: IdentityProviderSpec,
    /// Whether the file omits `jwks_url`, so that the stored one stays.
    pub(crate) keeps_jwks_url: bool,
    /// `None` leaves the rules on the server unchanged.
    pub(crate) rules: Option<Vec<SignInRuleEntry>>,
}

impl ProviderTable {
    pub(crate) fn parse(self) -> Result<Provider, String> {
        let Self { name, kind, issuer, audience, jwks_url, rules } = self;
        let object = format!("identity provider `{}`", shown(&name));
        let keeps_jwks_url = jwks_url.is_none();

        let settings = IdentityProviderSpec { name, kind, issuer, audience, jwks_url };
        let settings = IdentityProviderSpec::from(&settings.parsed().map_err(|error| format!("{object}: {error}"))?);

        for (index, rule) in rules.iter().flatten().enumerate() {
            let invalid = |reason: String| format!("{object}: rule {}: {}", index + 1, shown(&reason));
            rule.spec(0).parsed_claims().map_err(|error| invalid(error.to_string()))?;

            let claims = rule.claims.iter().map(|(name, pattern)| (name.as_str(), pattern.as_str()));
            check_owner(&settings.issuer, claims).map_err(|reason| invalid(format!("claims {reason}")))?;
        }
        Ok(Provider { settings, keeps_jwks_url, rules })
    }
}

impl SignInRuleEntry {
    pub(crate) fn spec(&self, provider_id: u64) -> SignInRuleSpec {
        let group_id = self.group.as_str().into();
        SignInRuleSpec { provider_id, claims: self.claims.clone(), group_id, role: self.role }
    }
}

impl GitLabTable {
    pub(crate) fn parse(self) -> Result<GitLabSpec, String> {
        let rule =
            |ProjectRuleEntry { project, group, role }| ProjectRule { project, group_id: group.as_str().into(), role };
        let settings = GitLabSpec { url: self.url, rules: self.rules.into_iter().map(rule).collect() };
        settings.stored().map_err(|error| format!("gitlab: {error}"))?;
        Ok(settings)
    }
}
