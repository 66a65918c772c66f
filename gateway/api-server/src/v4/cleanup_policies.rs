//! The cleanup policy of a group, in GitLab's API.

use roadstead_api::{CleanupPolicy, CleanupPolicySpec, v4};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::metadata::command::{Command, UpdateCleanupPolicy};

use crate::call::Call;
use crate::error::ApiError;
use crate::reply::Reply;
use crate::router::Route;

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new(v4::SHOW_CLEANUP_POLICY, show),
        Route::with(v4::CREATE_CLEANUP_POLICY, create),
        Route::with(v4::UPDATE_CLEANUP_POLICY, update),
        Route::new(v4::DELETE_CLEANUP_POLICY, delete),
    ]
}

fn reply(configuration: &Configuration, group: GroupId) -> Result<Reply, ApiError> {
    let policy = configuration.cleanup_policies.iter().find(|policy| policy.group == group);
    Reply::json(&CleanupPolicy::from(policy.ok_or(ApiError::NotFound)?))
}

async fn show(call: Call) -> Result<Reply, ApiError> {
    let configuration = call.configuration().await?;
    let group = call.group(&configuration)?;
    reply(&configuration, group.id)
}

async fn create(call: Call, fields: CleanupPolicySpec) -> Result<Reply, ApiError> {
    let group = call.group(&call.configuration().await?)?.id;
    let settings = fields.settings()?;
    let (_, configuration) = call.change(Command::CreateCleanupPolicy { group, settings }).await?;
    reply(&configuration, group)
}

async fn update(call: Call, fields: CleanupPolicySpec) -> Result<Reply, ApiError> {
    let group = call.group(&call.configuration().await?)?.id;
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

async fn delete(call: Call) -> Result<Reply, ApiError> {
    let group = call.group(&call.configuration().await?)?.id;
    call.execute(Command::DeleteCleanupPolicy(group)).await
}
