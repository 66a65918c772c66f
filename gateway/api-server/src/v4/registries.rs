//! The GitLab-compatible handlers that list, create, show, update, delete and purge virtual registries.

use roadstead_api::{GroupName, Registry, RegistryFields, RegistryUpstream, RegistryWithUpstreams, v4};

use crate::call::{Call, SettingsCall};
use crate::error::ApiError;
use crate::operations::registries::{self, AutoUpstreams};
use crate::router::Route;

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new(v4::LIST_REGISTRIES, list),
        Route::new(v4::CREATE_REGISTRY, create),
        Route::new(v4::SHOW_REGISTRY, show),
        Route::new(v4::UPDATE_REGISTRY, update),
        Route::new(v4::DELETE_REGISTRY, registries::delete),
        Route::new(v4::PURGE_REGISTRY, registries::purge),
    ]
}

async fn list(call: Call, group_name: GroupName) -> Result<Vec<Registry>, ApiError> {
    let configuration = call.configuration().await?;
    let group = call.group(&configuration, &group_name)?;
    let of_the_group = configuration.registries.iter().filter(|registry| registry.group == group.id);
    Ok(of_the_group.map(Registry::from).collect())
}

async fn create(call: Call, group: GroupName, fields: RegistryFields) -> Result<Registry, ApiError> {
    let (registry, _) = registries::create(&call, group, fields, AutoUpstreams::Never).await?;
    Ok(Registry::from(&registry))
}

async fn show(call: Call, id: u64) -> Result<RegistryWithUpstreams, ApiError> {
    let configuration = call.configuration().await?;
    let registry = call.registry(&configuration, id)?;
    let registry_upstreams = RegistryUpstream::list(&configuration, registry.id);
    Ok(RegistryWithUpstreams { common: (&registry).into(), registry_upstreams })
}

async fn update(call: SettingsCall, id: u64, fields: RegistryFields) -> Result<Registry, ApiError> {
    let (registry, _) = registries::update(&call, id, fields.into()).await?;
    Ok(Registry::from(&registry))
}
