//! The GitLab instance whose job tokens are accepted: I3.

use roadstead_api::{self as api, GitLab, GitLabChange, ProjectRule, RuleChanges, v1};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::identity_provider::{self, ProjectRules};
use roadstead_proto::metadata::command::Command;

use crate::call::{AccessCall, find_group};
use crate::error::ApiError;
use crate::reply::Reply;
use crate::router::Route;

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new(v1::SHOW_GITLAB, show),
        Route::with(v1::REPLACE_GITLAB, replace),
        Route::new(v1::DELETE_GITLAB, delete),
    ]
}

fn rules(rules: &[ProjectRule], configuration: &Configuration) -> Result<ProjectRules, ApiError> {
    let parse = |(number, rule): (usize, &ProjectRule)| {
        let refused = |error| ApiError::field("rules", format_args!("rule {number}: project {error}"));
        Ok(identity_provider::ProjectRule {
            project: rule.project.parse().map_err(refused)?,
            group: find_group(configuration, &rule.group_id)?.id,
            role: rule.role.into(),
        })
    };
    let parsed = (1..).zip(rules).map(parse).collect::<Result<_, ApiError>>()?;
    ProjectRules::new(parsed).map_err(|error| ApiError::field("rules", error))
}

fn shown(configuration: &Configuration) -> Result<Reply, ApiError> {
    Reply::json(&GitLab::from(configuration.gitlab.as_ref().ok_or(ApiError::NotFound)?))
}

async fn show(call: AccessCall) -> Result<Reply, ApiError> {
    call.authorise_admin()?;
    shown(&call.configuration().await?)
}

async fn replace(call: AccessCall, GitLabChange { settings, if_updated_at }: GitLabChange) -> Result<Reply, ApiError> {
    call.authorise_admin()?;
    let _exclusive = call.services.gitlab_change.lock().await;
    let configuration = call.configuration().await?;
    let stored = configuration.gitlab.as_ref();
    let url = settings.url.parse().map_err(|error| ApiError::field("url", error))?;
    let rules = rules(&settings.rules, &configuration)?;
    let before = stored.map(|instance| instance.rules.as_slice()).unwrap_or_default();
    let changes = RuleChanges::between(before, rules.as_slice(), |rule| {
        format!("{} as {} in group {}", rule.project, api::Role::from(rule.role), rule.group.0)
    });
    let command = Command::PutGitLab { url, rules };
    call.refuse_if_changed(&command, if_updated_at.as_ref(), stored.map(|instance| instance.updated_at)).await?;
    let (_, configuration) = call.change_rules(command, changes).await?;
    shown(&configuration)
}

async fn delete(call: AccessCall) -> Result<Reply, ApiError> {
    call.authorise_admin()?;
    call.change(Command::DeleteGitLab).await?;
    Ok(Reply::empty())
}
