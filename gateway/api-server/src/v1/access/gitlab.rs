//! The handlers for the GitLab instance whose CI job tokens are accepted.

use roadstead_api::{self as api, GitLab, GitLabChange, RuleChanges, v1};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::metadata::command::Command;

use crate::audited_values::group_path;
use crate::call::{AccessCall, ChangeOptions, find_group};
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

fn shown(configuration: &Configuration) -> Result<Reply, ApiError> {
    Reply::json(&GitLab::from(configuration.gitlab.as_ref().ok_or(ApiError::NotFound)?))
}

async fn show(call: AccessCall) -> Result<Reply, ApiError> {
    shown(&call.configuration().await?)
}

async fn replace(call: AccessCall, GitLabChange { settings, if_updated_at }: GitLabChange) -> Result<Reply, ApiError> {
    let _exclusive = call.services.gitlab_change.lock().await;
    let configuration = call.configuration().await?;
    let stored = configuration.gitlab.as_ref();
    let (url, rules) = settings.parsed(|name| find_group(&configuration, name).map(|group| group.id))?;

    let before = stored.map(|instance| instance.rules.as_slice()).unwrap_or_default();
    let changes = RuleChanges::between(
        before,
        rules.as_slice(),
        |_| false,
        |rule| {
            let group = group_path(&configuration, rule.group).map_or_else(|| rule.group.0.to_string(), str::to_owned);
            format!("{} as {} in group {group}", rule.project, api::Role::from(rule.role))
        },
    );

    let command = Command::PutGitLab { url, rules };
    call.refuse_if_changed(&command, if_updated_at.as_ref(), stored.map(|instance| instance.updated_at)).await?;
    let (_, configuration) = call.change_with(command, ChangeOptions { rules: changes, ..Default::default() }).await?;
    shown(&configuration)
}

async fn delete(call: AccessCall) -> Result<Reply, ApiError> {
    call.execute(Command::DeleteGitLab).await
}
