//! Shows and changes the cleanup policy of a group.

use roadstead_api::{CleanupPolicy, CleanupPolicySpec, GroupName};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::metadata::command::{Command, UpdateCleanupPolicy};

use crate::call::Call;
use crate::error::ApiError;

fn reply(configuration: &Configuration, group: GroupId) -> Result<CleanupPolicy, ApiError> {
    let policy = configuration.cleanup_policies.iter().find(|policy| policy.group == group);
    Ok(CleanupPolicy::from(policy.ok_or(ApiError::NotFound)?))
}

pub(crate) async fn show(call: Call, group_name: GroupName) -> Result<CleanupPolicy, ApiError> {
    let configuration = call.configuration().await?;
    let group = call.group(&configuration, &group_name)?;
    reply(&configuration, group.id)
}

pub(crate) async fn create(
    call: Call,
    group_name: GroupName,
    fields: CleanupPolicySpec,
) -> Result<CleanupPolicy, ApiError> {
    let group = call.load_group(&group_name).await?.id;
    let settings = fields.settings()?;
    let (_, configuration) = call.change(Command::CreateCleanupPolicy { group, settings }).await?;
    reply(&configuration, group)
}

pub(crate) async fn update(
    call: Call,
    group_name: GroupName,
    fields: CleanupPolicySpec,
) -> Result<CleanupPolicy, ApiError> {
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

pub(crate) async fn delete(call: Call, group_name: GroupName) -> Result<(), ApiError> {
    let group = call.load_group(&group_name).await?.id;
    call.execute(Command::DeleteCleanupPolicy(group)).await
}
