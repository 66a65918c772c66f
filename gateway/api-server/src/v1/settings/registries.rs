//! The handlers for virtual registries, including the settings that the GitLab-compatible `/api/v4` does not have.

use std::collections::BTreeSet;
use std::future::ready;

use roadstead_access::authorization;
use roadstead_api::{
    FullRegistry, GroupName, GroupQuery, RegistryFields, RegistrySpec, RegistryUpstream, RemovedHost, UpstreamOrder, v1,
};
use roadstead_base::config::AnonymousPull;
use roadstead_cache::first_use::is_behind_proxy;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::prefix::Prefix;
use roadstead_proto::configuration::registry::{Registry, UpstreamId};
use roadstead_proto::image::namespace::Namespace;
use roadstead_proto::metadata::command::{Command, UpdateRegistry};

use crate::call::{ChangeOptions, SettingsCall};
use crate::error::ApiError;
use crate::operations::registries::AutoUpstreams;
use crate::operations::{ANY_NUMBER_OF_UPSTREAMS, registries};
use crate::reply::Reply;
use crate::router::Route;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(v1::LIST_REGISTRIES, list),
        Route::new(v1::CREATE_REGISTRY, create),
        Route::new(v1::SHOW_REGISTRY, show),
        Route::new(v1::UPDATE_REGISTRY, update),
        Route::new(v1::DELETE_REGISTRY, registries::delete),
        Route::new(v1::REPLACE_REGISTRY_UPSTREAMS, replace_upstreams),
        Route::new(v1::RESTORE_HOST, restore_host),
        Route::new(v1::RELEASE_PREFIX, release_prefix),
    ]
}

/// All settings of a registry, as this gateway serves it.
pub(super) fn full_registry(call: &SettingsCall, configuration: &Configuration, registry: &Registry) -> FullRegistry {
    let mut upstreams =
        configuration.configured_links_of(registry.id).filter_map(|link| configuration.upstream(link.upstream));
    let has_account = upstreams.any(|upstream| upstream.settings.has_account());
    let needs_token = !authorization::is_open(registry, call.common.anonymous_pull.allows_all(has_account));

    FullRegistry {
        common: registry.into(),
        anonymous_pull: registry.anonymous_pull,
        needs_token,
        only_accounts_need_token: needs_token && call.common.anonymous_pull.is_possible(),
        is_public: authorization::is_open(registry, call.common.anonymous_pull == AnonymousPull::On),
        registry_upstreams: RegistryUpstream::list(configuration, registry.id),
        pull_prefix: registry.pull_prefix(),
        prefix: registry.chosen_prefix.as_ref().map(Prefix::to_string),
        official_images: registry.official_images,
        auto_upstreams: registry.auto_upstreams,
        creates_upstreams: registry.auto_upstreams && !is_behind_proxy(),
        removed_hosts: registry.removed_hosts.iter().map(ToString::to_string).collect(),
        mirrors: mirrors(configuration, registry),
        default_mirror: call.services.mirror_registry == Some(registry.id),
        warm_up_failures: registry.warm_up.as_ref().and_then(|list| list.last_run.as_ref()).map_or(0, |run| run.failed),
    }
}

fn mirrors(configuration: &Configuration, registry: &Registry) -> Vec<String> {
    let upstreams =
        configuration.configured_links_of(registry.id).filter_map(|link| configuration.upstream(link.upstream));
    let hosts =
        upstreams.flat_map(|upstream| upstream.naming_for(registry.group).namespaces()).flat_map(Namespace::aliases);
    hosts.map(|host| host.to_string()).collect::<BTreeSet<_>>().into_iter().collect()
}

async fn list(call: SettingsCall, query: GroupQuery) -> Result<Reply<Vec<FullRegistry>>, ApiError> {
    let configuration = call.configuration().await?;
    let group = call.listed_group(&configuration, query.group_id.as_ref())?;
    let matches = |registry: &&Registry| group.is_none_or(|group| registry.group == group);
    let registries = configuration.registries.iter().filter(matches);
    call.page_of(registries, |registry| full_registry(&call, &configuration, registry))
}

async fn create(call: SettingsCall, group: GroupName, fields: RegistryFields) -> Result<FullRegistry, ApiError> {
    let (registry, configuration) = registries::create(&call, group, fields, AutoUpstreams::InFirstOfGroup).await?;
    Ok(full_registry(&call, &configuration, &registry))
}

async fn show(call: SettingsCall, id: u64) -> Result<FullRegistry, ApiError> {
    let configuration = call.configuration().await?;
    let registry = call.registry(&configuration, id)?;
    Ok(full_registry(&call, &configuration, &registry))
}

async fn update(call: SettingsCall, id: u64, fields: RegistrySpec) -> Result<FullRegistry, ApiError> {
    let (registry, configuration) = registries::update(&call, id, fields).await?;
    Ok(full_registry(&call, &configuration, &registry))
}

async fn restore_host(
    call: SettingsCall,
    id: u64,
    RemovedHost { host }: RemovedHost,
) -> Result<FullRegistry, ApiError> {
    let registry = call.load_registry(id).await?;
    let host = host.parse::<Namespace>().map_err(|error| ApiError::field("host", error))?.normalised();
    if !registry.removed_hosts.contains(&host) {
        let reason = "is not among the removed hosts of this registry, which `roadstead registry show` lists";
        return Err(ApiError::field("host", reason));
    }

    let update = UpdateRegistry { restored_host: Some(host), ..UpdateRegistry::of(registry.id) };
    let (_, configuration) = call.change(Command::UpdateRegistry(update)).await?;
    Ok(full_registry(&call, &configuration, &call.registry(&configuration, id)?))
}

async fn release_prefix(call: SettingsCall, id: String) -> Result<(), ApiError> {
    let configuration = call.configuration().await?;
    let claim = configuration.prefixes.iter().find(|claim| id == claim.prefix.as_str()).ok_or(ApiError::NotFound)?;
    call.execute(Command::ReleasePrefix(claim.prefix.clone())).await
}

/// Replaces the registry's list of upstreams in one command, so that no pull sees a partly changed list.
async fn replace_upstreams(call: SettingsCall, id: u64, order: UpstreamOrder) -> Result<FullRegistry, ApiError> {
    let configuration = call.edit(|configuration| ready(links_command(&call, &configuration, id, &order))).await?;
    Ok(full_registry(&call, &configuration, &call.registry(&configuration, id)?))
}

fn links_command(
    call: &SettingsCall,
    configuration: &Configuration,
    id: u64,
    order: &UpstreamOrder,
) -> Result<(Command, ChangeOptions), ApiError> {
    let registry = call.registry(configuration, id)?;
    let current: Vec<u64> = configuration.configured_links_of(registry.id).map(|link| link.upstream.0).collect();
    if order.if_upstream_ids.as_ref().is_some_and(|expected| *expected != current) {
        return Err(ApiError::Changed);
    }

    let command = Command::ReplaceLinks {
        registry: registry.id,
        upstreams: order.upstream_ids.iter().copied().map(UpstreamId).collect(),
        at_most: ANY_NUMBER_OF_UPSTREAMS,
        across_groups: call.is_admin(),
    };
    Ok((command, ChangeOptions { rules: None, open_shared_upstreams: order.open_shared_upstreams == Some(true) }))
}
