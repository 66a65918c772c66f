//! The handlers for the GitLab instance whose CI job tokens are accepted.

use std::sync::Arc;

use roadstead_api::{self as api, GitLab, GitLabChange, RuleChanges, v1};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::metadata::command::Command;

use crate::audited_values::group_path;
use crate::call::{Call, ChangeOptions, find_group};
use crate::error::ApiError;
use crate::router::Route;

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new(v1::SHOW_GITLAB, show),
        Route::new(v1::REPLACE_GITLAB, replace),
        Route::new(v1::DELETE_GITLAB, delete),
    ]
}

fn shown(configuration: &Configuration) -> Result<GitLab, ApiError> {
    Ok(GitLab::from(configuration.gitlab.as_ref().ok_or(ApiError::NotFound)?))
}

async fn show(call: Call) -> Result<GitLab, ApiError> {
    shown(&*call.configuration().await?)
}

async fn replace(call: Call, change: GitLabChange) -> Result<GitLab, ApiError> {
    shown(&call.edit(|configuration| replacement(&call, configuration, &change)).await?)
}

async fn replacement(
    call: &Call,
    configuration: Arc<Configuration>,
    GitLabChange { settings, if_updated_at, if_absent }: &GitLabChange,
) -> Result<(Command, ChangeOptions), ApiError> {
    let stored = configuration.gitlab.as_ref();
    if *if_absent && stored.is_some() {
        return Err(ApiError::Changed);
    }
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
    Ok((command, ChangeOptions { rules: changes, ..Default::default() }))
}

async fn delete(call: Call) -> Result<(), ApiError> {
    call.execute(Command::DeleteGitLab).await
}
