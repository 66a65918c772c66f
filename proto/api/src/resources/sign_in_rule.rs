use std::collections::BTreeMap;

use roadstead_proto::configuration::identity_provider as domain;
use roadstead_proto::limits;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::group::GroupName;
use super::token::Role;
use crate::Time;
use crate::spec::{FieldError, Spec, invalid};

/// The issuer of the ID tokens of all accounts at github.com.
pub const GITHUB_ISSUER: &str = "https://token.actions.githubusercontent.com";

/// Checks that a rule for github.com or gitlab.com, where anyone can run a job, is limited to one account. A pattern is
/// not enough, because strangers can register a name that matches it.
pub fn check_owner<'a>(issuer: &str, claims: impl IntoIterator<Item = (&'a str, &'a str)>) -> Result<(), String> {
    let (owners, example): (&[&str], _) = match issuer.trim_end_matches('/') {
        GITHUB_ISSUER => (
            &["sub", "repository", "repository_id", "repository_owner", "repository_owner_id", "enterprise"],
            "repository=octo-org/*",
        ),
        "https://gitlab.com" => {
            (&["sub", "project_path", "project_id", "namespace_path", "namespace_id"], "my-group/**")
        }
        _ => return Ok(()),
    };

    let is_exact = |pattern: &str| !pattern.split('/').next().unwrap_or_default().contains('*');
    if claims.into_iter().any(|(name, pattern)| owners.contains(&name) && is_exact(pattern)) {
        return Ok(());
    }

    Err(format!("must name your organisation, as in {example}, because anyone at {issuer} can get such a token"))
}

/// A rule that gives a group and a role to OpenID Connect ID tokens that have certain claims.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SignInRule {
    /// The ID of the sign-in rule.
    pub id: u64,
    #[serde(flatten)]
    pub settings: SignInRuleSpec,
    /// When the sign-in rule was created.
    pub created_at: Time,
    /// When the sign-in rule last changed.
    pub updated_at: Time,
}

/// The settings of a sign-in rule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SignInRuleSpec {
    /// The identity provider whose ID tokens the rule applies to.
    pub provider_id: u64,
    /// The claims that a token must have: 1 to 20 names, each with a pattern that the value must match.
    pub claims: BTreeMap<String, String>,
    /// The group that a job belongs to if its ID token matches the rule.
    pub group_id: GroupName,
    /// The role that a job gets if its ID token matches the rule.
    pub role: Role,
}

impl SignInRuleSpec {
    pub fn parsed_claims(&self) -> Result<domain::Claims, FieldError> {
        let mut claims = Vec::new();
        for (name, value) in self.claims.iter().take(limits::CLAIMS_PER_RULE_MAX + 1) {
            claims.push(domain::Claim {
                name: name.parse().map_err(|error| invalid("claims")(format!("a name {error}")))?,
                value: value.parse().map_err(|error| invalid("claims")(format!("{name} {error}")))?,
            });
        }

        domain::Claims::new(claims).map_err(invalid("claims"))
    }
}

impl Spec for SignInRuleSpec {
    fn example() -> Value {
        json!({ "provider_id": 1, "claims": { "sub": "example" }, "group_id": 1, "role": "reader" })
    }

    fn stored(&self) -> Result<Value, FieldError> {
        self.parsed_claims().map(|_| json!(self))
    }
}

impl From<&domain::SignInRule> for SignInRule {
    fn from(rule: &domain::SignInRule) -> Self {
        let domain::SignInRuleSettings { provider, claims, group, role } = &rule.settings;
        let claims = claims.as_slice().iter();
        Self {
            id: rule.id.0,
            settings: SignInRuleSpec {
                provider_id: provider.0,
                claims: claims.map(|claim| (claim.name.as_str().to_owned(), claim.value.to_string())).collect(),
                group_id: GroupName::Id(group.0),
                role: (*role).into(),
            },
            created_at: rule.created_at.into(),
            updated_at: rule.updated_at.into(),
        }
    }
}
