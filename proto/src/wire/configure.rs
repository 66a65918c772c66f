//! Configuration commands: domain ↔ protobuf.

use super::codec::{DecodeError, Record};
use super::field_types::WireField;
use super::fields::{count, optional, required};
use crate::configuration::prefix::Prefix;
use crate::configuration::registry::{GroupId, GroupRef, RegistryId};
use crate::metadata::command::{CreateRegistry, UpdateRegistry};
use crate::pb::meta::v1 as pb;
use crate::text::{Description, DisplayName};

fn name(text: &str, message: &'static str) -> Result<DisplayName, DecodeError> {
    text.parse().map_err(|_| DecodeError::field(message, "name"))
}

fn description(text: Option<String>, message: &'static str) -> Result<Option<Description>, DecodeError> {
    text.map(|text| text.parse()).transpose().map_err(|_| DecodeError::field(message, "description"))
}

fn text(description: Option<&Description>) -> Option<String> {
    description.map(|text| text.as_str().to_owned())
}

pub(super) fn create_registry_to(create: &CreateRegistry) -> pb::CreateRegistry {
    let group = match &create.group {
        GroupRef::Id(id) => pb::create_registry::Group::GroupId(id.0),
        GroupRef::Path(path) => pb::create_registry::Group::GroupPath(path.as_str().to_owned()),
    };
    pb::CreateRegistry {
        group: Some(group),
        create_group: create.create_group,
        name: create.name.as_str().to_owned(),
        description: text(create.description.as_ref()),
        at_most: create.at_most as u64,
    }
}

pub(super) fn create_registry_from(m: pb::CreateRegistry) -> Result<CreateRegistry, DecodeError> {
    const NAME: &str = "CreateRegistry";
    let invalid = DecodeError::field(NAME, "group");
    let group = match required(m.group, NAME, "group")? {
        pb::create_registry::Group::GroupId(id) => GroupRef::Id(GroupId::from_number(id).ok_or(invalid)?),
        pb::create_registry::Group::GroupPath(path) => GroupRef::Path(path.parse().map_err(|_| invalid)?),
    };
    Ok(CreateRegistry {
        group,
        create_group: m.create_group,
        name: name(&m.name, NAME)?,
        description: description(m.description, NAME)?,
        at_most: count(m.at_most),
    })
}

pub(super) fn update_registry_to(update: &UpdateRegistry) -> pb::UpdateRegistry {
    let description = update.description.as_ref();
    let new_warm_up = update.warm_up.as_ref();
    let new_warm_up = new_warm_up.map(|new| pb::NewWarmUp { warm_up: new.as_ref().map(Record::to_message) });
    pb::UpdateRegistry {
        id: update.id.0,
        name: update.name.as_ref().map(|name| name.as_str().to_owned()),
        description: description.map(|new| pb::NewDescription { text: text(new.as_ref()) }),
        anonymous_pull: update.anonymous_pull,
        prefix: update.prefix.as_ref().map(|new| new.as_ref().map(Prefix::to_string).unwrap_or_default()),
        official_images: update.official_images,
        warm_up: new_warm_up,
        rules: update.rules.as_ref().map(|rules| pb::RegistryRules { rules: rules.to_wire() }),
        if_rules: update.if_rules.as_ref().map(|rules| pb::RegistryRules { rules: rules.to_wire() }),
    }
}

pub(super) fn update_registry_from(m: pb::UpdateRegistry) -> Result<UpdateRegistry, DecodeError> {
    const NAME: &str = "UpdateRegistry";
    Ok(UpdateRegistry {
        id: RegistryId(m.id),
        name: m.name.map(|text| name(&text, NAME)).transpose()?,
        description: m.description.map(|new| description(new.text, NAME)).transpose()?,
        anonymous_pull: m.anonymous_pull,
        prefix: m
            .prefix
            .as_deref()
            .map(Prefix::optional)
            .transpose()
            .map_err(|_| DecodeError::field(NAME, "prefix"))?,
        official_images: m.official_images,
        warm_up: m.warm_up.map(|new| optional(new.warm_up)).transpose()?,
        rules: m.rules.map(|list| WireField::from_wire(list.rules, NAME, "rules")).transpose()?,
        if_rules: m.if_rules.map(|list| WireField::from_wire(list.rules, NAME, "if_rules")).transpose()?,
    })
}
