use roadstead_proto::configuration::gitlab_project_rules;
use roadstead_proto::configuration::identity_provider as domain;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::rule::{RuleError, RulesError};
use roadstead_proto::limits;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::group::GroupName;
use super::sign_in_rule::check_owner;
use super::token::Role;
use crate::Time;
use crate::spec::{FieldError, Spec, invalid};

/// The GitLab instance whose job tokens are accepted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GitLab {
    #[serde(flatten)]
    pub settings: GitLabSpec,
    /// When the settings of the GitLab instance last changed.
    pub updated_at: Time,
}

/// The settings of a GitLab instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GitLabSpec {
    /// The URL of the instance.
    #[schemars(length(max = limits::WEB_URL_MAX))]
    pub url: String,
    /// The rules that assign a group and a role to the CI jobs of each GitLab project. The most specific rule wins.
    pub rules: Vec<ProjectRule>,
}

/// A request that replaces the settings of the GitLab instance whose job tokens are accepted.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct GitLabChange {
    #[serde(flatten)]
    pub settings: GitLabSpec,
    /// Guards against concurrent edits: the change is refused unless this equals the current `updated_at` of the
    /// settings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_updated_at: Option<Time>,
    /// Guards against concurrent edits: the change is refused if a GitLab instance is already set.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub if_absent: bool,
}

impl GitLabChange {
    /// Replaces the settings only if they are still those that were read, which had this `updated_at` or did not exist.
    pub fn guarded(settings: GitLabSpec, updated_at: Option<Time>) -> Self {
        Self { settings, if_absent: updated_at.is_none(), if_updated_at: updated_at }
    }
}

/// Gives the CI jobs of matching GitLab projects a Roadstead group and a role.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ProjectRule {
    /// A pattern of project paths, such as `platform/**`.
    pub project: String,
    /// The Roadstead group that the CI jobs of the matching projects belong to.
    pub group_id: GroupName,
    /// The role that the CI jobs of the matching projects get.
    pub role: Role,
}

impl GitLabSpec {
    /// Validates the fields. `find_group` looks up the group of each rule.
    pub fn parsed<E: From<FieldError>>(
        &self,
        find_group: impl Fn(&GroupName) -> Result<GroupId, E>,
    ) -> Result<(domain::WebUrl, gitlab_project_rules::ProjectRules), E> {
        let url = self.url.parse().map_err(invalid("url"))?;

        let mut rules = Vec::new();
        for (index, rule) in self.rules.iter().enumerate() {
            let refused =
                |error: String| FieldError::from(RulesError::Rule(index + 1, RuleError::new("project", error)));
            check_owner(&self.url, [("project_path", &*rule.project)]).map_err(refused)?;

            let project = rule.project.parse().map_err(|error| refused(format!("{error}")))?;
            let group = find_group(&rule.group_id)?;
            rules.push(gitlab_project_rules::ProjectRule { project, group, role: rule.role.into() });
        }

        let rules = gitlab_project_rules::ProjectRules::new(rules).map_err(invalid("rules"))?;
        Ok((url, rules))
    }
}

impl Spec for GitLabSpec {
    fn example() -> Value {
        json!({ "url": "https://gitlab.example", "rules": [] })
    }

    fn stored(&self) -> Result<Value, FieldError> {
        // Any group is accepted here, because only the server knows which groups exist.
        self.parsed(|_| Ok(GroupId(1))).map(|_| json!(self))
    }
}

impl From<&domain::GitLabInstance> for GitLab {
    fn from(instance: &domain::GitLabInstance) -> Self {
        let rule = |rule: &gitlab_project_rules::ProjectRule| ProjectRule {
            project: rule.project.to_string(),
            group_id: GroupName::Id(rule.group.0),
            role: rule.role.into(),
        };
        let rules = instance.rules.as_slice().iter().map(rule).collect();

        Self {
            settings: GitLabSpec { url: instance.url.as_str().to_owned(), rules },
            updated_at: instance.updated_at.into(),
        }
    }
}
