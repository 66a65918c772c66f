//! The cleanup policy of a group, in GitLab's API.

use roadstead_api::{CleanupPolicy, CleanupPolicySpec, GroupName, v4};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::metadata::command::{Command, UpdateCleanupPolicy};

use crate::call::Call;
use crate::error::ApiError;
use crate::router::Route;

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new(v4::SHOW_CLEANUP_POLICY, show),
        Route::new(v4::CREATE_CLEANUP_POLICY, create),
        Route::new(v4::UPDATE_CLEANUP_POLICY, update),
        Route::new(v4::DELETE_CLEANUP_POLICY, delete),
    ]
}

fn reply(configuration: &Configuration, group: GroupId) -> Result<CleanupPolicy, ApiError> {
    let policy = configuration.cleanup_policies.iter().find(|policy| policy.group == group);
    Ok(CleanupPolicy::from(policy.ok_or(ApiError::NotFound)?))
}

async fn show(call: Call, group_name: GroupName) -> Result<CleanupPolicy, ApiError> {
    let configuration = call.configuration().await?;
    let group = call.group(&configuration, &group_name)?;
    reply(&configuration, group.id)
}

async fn create(call: Call, group_name: GroupName, fields: CleanupPolicySpec) -> Result<CleanupPolicy, ApiError> {
    let group = call.load_group(&group_name).await?.id;
    let settings = fields.settings()?;
    let (_, configuration) = call.change(Command::CreateCleanupPolicy { group, settings }).await?;
    reply(&configuration, group)
}

async fn update(call: Call, group_name: GroupName, fields: CleanupPolicySpec) -> Result<CleanupPolicy, ApiError> {
    let group = call.load_group(&group_name).await?.id;
    let command = Command::UpdateCleanupPolicy(UpdateCleanupPolicy {
        group,
        enabled: fields.enabled,
        keep: fields.keep()?,
        cadence: fields.cadence()?,
        notify_on_success: fields.notify_on_success,
        notify_on_failure: fields.notify_on_failure,
    });
    let (_, configuration) = call.change(command).await?;
    reply(&configuration, group)
}

async fn delete(call: Call, group_name: GroupName) -> Result<(), ApiError> {
    let group = call.load_group(&group_name).await?.id;
    call.execute(Command::DeleteCleanupPolicy(group)).await
}
