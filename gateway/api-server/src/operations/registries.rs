//! Creates, updates, deletes and purges virtual registries.

use roadstead_api::spec::{description, name};
use roadstead_api::{GroupName, RegistryFields, RegistrySpec};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::prefix::Prefix;
use roadstead_proto::configuration::registry::{GroupRef, Registry};
use roadstead_proto::metadata::command::{Command, CreateRegistry, UpdateRegistry};

use crate::call::{Call, ChangeOptions, SettingsCall, find_group};
use crate::error::ApiError;

/// Which new registries have `auto_upstreams`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum AutoUpstreams {
    /// A further registry is usually meant to have exactly the upstreams that it is given.
    InFirstOfGroup,
    /// The GitLab-compatible API can neither show nor change the setting.
    Never,
}

/// Creates a registry without upstreams. Returns it with the new configuration.
pub(crate) async fn create(
    call: &Call,
    group: GroupName,
    fields: RegistryFields,
    auto_upstreams: AutoUpstreams,
) -> Result<(Registry, Configuration), ApiError> {
    let before = call.configuration().await?;
    let (group, create_group) = match find_group(&before, &group) {
        Ok(existing) => {
            call.authorise(existing.id)?;
            (GroupRef::Id(existing.id), false)
        }
        // If the group does not exist, an admin's call creates it. Other callers get 404.
        Err(_) if call.is_admin() => (group.reference().ok_or_else(|| ApiError::invalid("id"))?, true),
        Err(error) => return Err(error),
    };

    let is_first = before.registries.iter().all(|other| GroupRef::Id(other.group) != group);
    let command = Command::CreateRegistry(CreateRegistry {
        auto_upstreams: is_first && auto_upstreams == AutoUpstreams::InFirstOfGroup,
        group,
        create_group,
        name: name(&fields.name.unwrap_or_default())?,
        description: fields.description.as_deref().map(description).transpose()?.flatten(),
        at_most: call.common.limits.registries_per_group,
    });

    let (id, configuration) = call.save(command).await?;
    Ok((call.registry(&configuration, id)?, configuration))
}

/// Changes the given settings atomically. Returns the registry with the new configuration.
pub(crate) async fn update(
    call: &SettingsCall,
    id: u64,
    RegistrySpec { common, access }: RegistrySpec,
) -> Result<(Registry, Configuration), ApiError> {
    let registry = call.load_registry(id).await?;
    let prefix = access.parsed_prefix()?;
    if let Some(new) = prefix.as_ref().filter(|new| **new != registry.chosen_prefix) {
        check_prefix(call, new.as_ref())?;
    }

    let command = Command::UpdateRegistry(UpdateRegistry {
        name: common.name.as_deref().map(name).transpose()?,
        description: common.description.as_deref().map(description).transpose()?,
        anonymous_pull: access.anonymous_pull,
        prefix,
        official_images: access.official_images,
        auto_upstreams: access.auto_upstreams,
        ..UpdateRegistry::of(registry.id)
    });
    let options = ChangeOptions { rules: None, open_shared_upstreams: access.open_shared_upstreams == Some(true) };

    let (_, configuration) = call.change_with(command, options).await?;
    Ok((call.registry(&configuration, id)?, configuration))
}

fn check_prefix(call: &SettingsCall, prefix: Option<&Prefix>) -> Result<(), ApiError> {
    let reason = if !call.is_admin() {
        "can only be set by an admin, because prefixes apply to the whole installation"
    } else if call.services.mirror_registry.is_some() && prefix.is_some_and(Prefix::may_be_hub_account) {
        "could be a Docker Hub account, and would intercept requests for that account from clients that use Roadstead \
         as a mirror; choose a prefix that contains `-` or has at most 3 letters, or set mirror_registry to 0"
    } else {
        return Ok(());
    };
    Err(ApiError::field("prefix", reason))
}

/// Deletes a registry, and the upstreams that only it uses.
pub(crate) async fn delete(call: Call, id: u64) -> Result<(), ApiError> {
    let registry = call.load_registry(id).await?;
    call.execute(Command::DeleteRegistry(registry.id)).await
}

/// Deletes the cache of the upstreams that only this registry uses.
pub(crate) async fn purge(call: Call, id: u64) -> Result<(), ApiError> {
    let registry = call.load_registry(id).await?;
    call.execute(Command::PurgeRegistry(registry.id)).await
}
