use roadstead_proto::configuration::identity_provider as domain;
use roadstead_proto::limits;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::group::GroupName;
use super::token::Role;
use crate::Time;

/// The GitLab instance whose job tokens are accepted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GitLab {
    #[serde(flatten)]
    pub settings: GitLabFields,
    /// When it last changed.
    pub updated_at: Time,
}

/// The settings of a GitLab instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GitLabFields {
    /// Its URL.
    #[schemars(length(max = limits::WEB_URL_MAX))]
    pub url: String,
    /// Assign projects to groups; the most specific rule decides.
    pub rules: Vec<ProjectRule>,
}

/// The settings that replace those of the GitLab instance.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct GitLabChange {
    #[serde(flatten)]
    pub settings: GitLabFields,
    /// Refuses the change unless this is the `updated_at` of the instance.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_updated_at: Option<Time>,
}

/// Assigns projects to a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ProjectRule {
    /// A pattern of project paths, such as `platform/**`.
    pub project: String,
    /// The group of their jobs.
    pub group_id: GroupName,
    /// The role of their jobs.
    pub role: Role,
}

impl From<&domain::GitLabInstance> for GitLab {
    fn from(instance: &domain::GitLabInstance) -> Self {
        let rule = |rule: &domain::ProjectRule| ProjectRule {
            project: rule.project.to_string(),
            group_id: GroupName::Id(rule.group.0),
            role: rule.role.into(),
        };
        let rules = instance.rules.as_slice().iter().map(rule).collect();
        Self {
            settings: GitLabFields { url: instance.url.as_str().to_owned(), rules },
            updated_at: instance.updated_at.into(),
        }
    }
}
