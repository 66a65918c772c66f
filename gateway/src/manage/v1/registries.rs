//! Virtual registries with the settings that the contract does not have: VR1 to VR4.

use roadstead_proto::domain::command::{Command, UpdateRegistry};
use roadstead_proto::domain::configuration::Configuration;
use roadstead_proto::domain::principal::Role;
use roadstead_proto::domain::registry::{Registry, UpstreamId};

use super::listed_group;
use crate::api::{FullRegistry, FullRegistryFields, GroupQuery, RegistryUpstream, UpstreamOrder};
use crate::manage::endpoint::Endpoint;
use crate::manage::error::ApiError;
use crate::manage::reply::Reply;
use crate::manage::request::Call;
use crate::manage::serve::Route;
use crate::manage::services::Manage;
use crate::namespace::by_namespace;
use crate::policy;

const ALL: &str = "/api/v1/registries";
const ONE: &str = "/api/v1/registries/{id}";
const UPSTREAMS: &str = "/api/v1/registries/{id}/upstreams";

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::with(
            Endpoint::get("VR1", ALL, "List virtual registries").may_miss().in_pages().answers::<Vec<FullRegistry>>(),
            list,
        ),
        Route::new(
            Endpoint::get("VR2", ONE, "Show all settings of a virtual registry").answers::<FullRegistry>(),
            show,
        ),
        Route::with(
            Endpoint::patch("VR3", ONE, "Change the settings that `/api/v4` does not have").answers::<FullRegistry>(),
            update,
        ),
        Route::with(
            Endpoint::put("VR4", UPSTREAMS, "Replace the upstreams of a virtual registry in one step")
                .answers::<FullRegistry>(),
            replace_upstreams,
        ),
    ]
}

/// All settings of a registry, as this gateway serves it.
fn full(manage: &Manage, configuration: &Configuration, registry: &Registry) -> FullRegistry {
    FullRegistry {
        common: registry.into(),
        anonymous_pull: registry.anonymous_pull,
        needs_token: !policy::is_open(registry, manage.anonymous_pull.is_possible()),
        registry_upstreams: RegistryUpstream::list(configuration, registry.id),
        pull_prefix: format!("virtual_registries/container/{}", registry.id),
        mirrors: mirrors(configuration, registry),
        default_mirror: manage.mirror_registry == Some(registry.id),
    }
}

fn mirrors(configuration: &Configuration, registry: &Registry) -> Vec<String> {
    let links = configuration.links.iter().filter(|link| link.registry == registry.id);
    let upstreams =
        links.filter_map(|link| configuration.upstreams.iter().find(|upstream| upstream.id == link.upstream));
    let upstreams: Vec<_> = upstreams.map(|upstream| upstream.used_by(registry.group)).collect();
    let mut names: Vec<String> =
        by_namespace(registry.group, upstreams.iter()).into_keys().map(|name| name.to_string()).collect();
    names.sort();
    names
}

async fn list(call: Call, query: GroupQuery) -> Result<Reply, ApiError> {
    let configuration = call.configuration().await?;
    let group = listed_group(&call, &configuration, query.group_id.as_ref())?;
    let matches = |registry: &&Registry| group.is_none_or(|group| registry.group == group);
    let registries = configuration.registries.iter().filter(matches);
    call.page_of(registries, |registry| full(&call.manage, &configuration, registry))
}

async fn show(call: Call) -> Result<Reply, ApiError> {
    let configuration = call.configuration().await?;
    let registry = call.registry(&configuration, call.id())?;
    Reply::json(&full(&call.manage, &configuration, &registry))
}

async fn update(call: Call, fields: FullRegistryFields) -> Result<Reply, ApiError> {
    let registry = call.registry(&call.configuration().await?, call.id())?;
    let FullRegistryFields { anonymous_pull, open_shared_upstreams } = fields;
    let command = Command::UpdateRegistry(UpdateRegistry { anonymous_pull, ..UpdateRegistry::of(registry.id) });
    let (_, configuration) = call.change_openly(command, open_shared_upstreams.unwrap_or_default()).await?;
    let registry = call.registry(&configuration, registry.id.0)?;
    Reply::json(&full(&call.manage, &configuration, &registry))
}

/// No pull sees a list between the old and the new one.
async fn replace_upstreams(call: Call, order: UpstreamOrder) -> Result<Reply, ApiError> {
    let registry = call.registry(&call.configuration().await?, call.id())?;
    let command = Command::ReplaceLinks {
        registry: registry.id,
        upstreams: order.upstream_ids.into_iter().map(UpstreamId).collect(),
        at_most: call.manage.limits.upstreams_per_registry,
        across_groups: call.caller.role == Role::Admin,
    };
    let (_, configuration) = call.change_openly(command, order.open_shared_upstreams.unwrap_or_default()).await?;
    let registry = call.registry(&configuration, registry.id.0)?;
    Reply::json(&full(&call.manage, &configuration, &registry))
}
