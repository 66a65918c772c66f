//! The handlers that list, create, show and delete groups.

use std::collections::HashSet;

use roadstead_api::{self as api, GroupName, GroupSpec, v1};
use roadstead_proto::configuration::registry::{Group, GroupId};
use roadstead_proto::metadata::command::Command;

use crate::call::{Call, find_group};
use crate::error::ApiError;
use crate::reply::Reply;
use crate::router::Route;
use crate::v1::settings::upstreams::used_by;

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new(v1::LIST_GROUPS, list),
        Route::with(v1::CREATE_GROUP, create),
        Route::new(v1::SHOW_GROUP, show),
        Route::new(v1::DELETE_GROUP, delete),
    ]
}

async fn list(call: Call) -> Result<Reply, ApiError> {
    let configuration = call.configuration().await?;
    let used = used_by(&configuration, call.caller.group);
    let upstreams = configuration.upstreams.iter().filter(|upstream| used.contains(&upstream.id));
    let sharing: HashSet<GroupId> = upstreams.map(|upstream| upstream.group).collect();
    let is_visible = |group: &&Group| call.caller.can_see(group.id) || sharing.contains(&group.id);
    let visible = configuration.groups.iter().filter(is_visible);
    call.page_of(visible, api::Group::from)
}

async fn create(call: Call, fields: GroupSpec) -> Result<Reply, ApiError> {
    let (id, configuration) = call.save(Command::CreateGroup(fields.parsed_path()?)).await?;
    Reply::json(&api::Group::from(find_group(&configuration, &GroupName::Id(id))?))
}

async fn show(call: Call) -> Result<Reply, ApiError> {
    Reply::json(&api::Group::from(&call.group(&call.configuration().await?)?))
}

async fn delete(call: Call) -> Result<Reply, ApiError> {
    let group = call.group(&call.configuration().await?)?;
    call.execute(Command::DeleteGroup(group.id)).await
}
