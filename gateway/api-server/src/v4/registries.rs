//! The GitLab-compatible handlers that list, create, show, update, delete and purge virtual registries.

use roadstead_api::spec::{description, name};
use roadstead_api::{GroupName, Registry, RegistryFields, RegistryUpstream, RegistryWithUpstreams, v4};
use roadstead_proto::metadata::command::{Command, CreateRegistry, UpdateRegistry};

use crate::call::{Call, find_group};
use crate::error::ApiError;
use crate::router::Route;

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new(v4::LIST_REGISTRIES, list),
        Route::new(v4::CREATE_REGISTRY, create),
        Route::new(v4::SHOW_REGISTRY, show),
        Route::new(v4::UPDATE_REGISTRY, update),
        Route::new(v4::DELETE_REGISTRY, delete),
        Route::new(v4::PURGE_REGISTRY, purge),
    ]
}

async fn list(call: Call, group_name: GroupName) -> Result<Vec<Registry>, ApiError> {
    let configuration = call.configuration().await?;
    let group = call.group(&configuration, &group_name)?;
    let of_the_group = configuration.registries.iter().filter(|registry| registry.group == group.id);
    Ok(of_the_group.map(Registry::from).collect())
}

async fn create(call: Call, group: GroupName, fields: RegistryFields) -> Result<Registry, ApiError> {
    match find_group(&call.configuration().await?, &group) {
        Ok(existing) => call.authorise(existing.id)?,
        // If the group does not exist, an admin's call creates it. Other callers get 404.
        Err(_) if call.is_admin() => {}
        Err(error) => return Err(error),
    }

    let command = Command::CreateRegistry(CreateRegistry {
        group: group.reference().ok_or_else(|| ApiError::invalid("id"))?,
        create_group: call.is_admin(),
        name: name(&fields.name.unwrap_or_default())?,
        description: fields.description.as_deref().map(description).transpose()?.flatten(),
        at_most: call.common.limits.registries_per_group,
    });

    let (id, configuration) = call.save(command).await?;
    Ok(Registry::from(&call.registry(&configuration, id)?))
}

async fn show(call: Call, id: u64) -> Result<RegistryWithUpstreams, ApiError> {
    let configuration = call.configuration().await?;
    let registry = call.registry(&configuration, id)?;
    let registry_upstreams = RegistryUpstream::list(&configuration, registry.id);
    Ok(RegistryWithUpstreams { common: (&registry).into(), registry_upstreams })
}

async fn update(call: Call, id: u64, fields: RegistryFields) -> Result<Registry, ApiError> {
    let registry = call.load_registry(id).await?;
    let command = Command::UpdateRegistry(UpdateRegistry {
        name: fields.name.as_deref().map(name).transpose()?,
        description: fields.description.as_deref().map(description).transpose()?,
        ..UpdateRegistry::of(registry.id)
    });

    let (_, configuration) = call.change(command).await?;
    Ok(Registry::from(&call.registry(&configuration, registry.id.0)?))
}

async fn delete(call: Call, id: u64) -> Result<(), ApiError> {
    let registry = call.load_registry(id).await?;
    call.execute(Command::DeleteRegistry(registry.id)).await
}

async fn purge(call: Call, id: u64) -> Result<(), ApiError> {
    let registry = call.load_registry(id).await?;
    call.execute(Command::PurgeRegistry(registry.id)).await
}
