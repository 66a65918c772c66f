use std::collections::BTreeMap;

use roadstead_proto::configuration::identity_provider as domain;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::group::GroupName;
use super::token::Role;
use crate::Time;

/// Accepts ID tokens of a provider by their claims.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClaimRule {
    /// Its ID.
    pub id: u64,
    #[serde(flatten)]
    pub settings: ClaimRuleFields,
    /// When it was created.
    pub created_at: Time,
    /// When it last changed.
    pub updated_at: Time,
}

/// The settings of a claim rule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClaimRuleFields {
    /// The identity provider of the tokens.
    pub provider_id: u64,
    /// The claims that a token must have: names with patterns of their values.
    pub claims: BTreeMap<String, String>,
    /// The group of jobs with such a token.
    pub group_id: GroupName,
    /// The role of these jobs.
    pub role: Role,
}

impl From<&domain::ClaimRule> for ClaimRule {
    fn from(rule: &domain::ClaimRule) -> Self {
        let domain::ClaimRuleSettings { provider, claims, group, role } = &rule.settings;
        let claims = claims.as_slice().iter();
        Self {
            id: rule.id.0,
            settings: ClaimRuleFields {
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
