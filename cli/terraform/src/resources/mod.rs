//! The resources and data sources, one file for each.

mod admin_collection;
mod cleanup_policy;
mod gitlab;
mod group;
mod identity_provider;
mod named;
mod registry;
mod rules;
mod sign_in_rule;
mod team;
mod token;
mod upstream;
mod warm_up;
mod webhook;

use crate::failure::Failure;
use crate::lifecycle::Resource;
use crate::schema::Schema;

/// All resource types. Each comes after the types that it refers to, because the export writes them in this order.
pub(super) const RESOURCES: [&dyn Resource; 12] = [
    &group::Group,
    &upstream::Upstream,
    &registry::Registry,
    &team::Team,
    &rules::Rules,
    &webhook::Webhook,
    &warm_up::WarmUp,
    &cleanup_policy::CleanupPolicy,
    &token::Token,
    &identity_provider::RESOURCE,
    &sign_in_rule::RESOURCE,
    &gitlab::GitLab,
];

/// A Terraform data source, which looks up an existing object of `resource` by the required attributes of `schema`.
pub(super) struct DataSource {
    pub(super) resource: &'static dyn Resource,
    pub(super) schema: fn() -> Schema,
}

pub(super) const DATA_SOURCES: [DataSource; 2] = [
    DataSource { resource: &group::Group, schema: group::data_source },
    DataSource { resource: &upstream::Upstream, schema: upstream::data_source },
];

pub(super) fn find(type_name: &str) -> Result<&'static dyn Resource, Failure> {
    RESOURCES.into_iter().find(|resource| resource.schema().type_name() == type_name).ok_or_else(|| unknown(type_name))
}

/// The resource whose names identify the objects of `resource`: itself, or the owner whose ID they share. `None` if they
/// have only an ID.
pub(super) fn named_by(resource: &'static dyn Resource) -> Option<&'static dyn Resource> {
    match resource.schema().name {
        "sign_in_rule" | "gitlab" => None,
        "cleanup_policy" | "rules" => Some(&group::Group),
        "warm_up" => Some(&registry::Registry),
        _ => Some(resource),
    }
}

pub(super) fn find_data_source(type_name: &str) -> Result<DataSource, Failure> {
    DATA_SOURCES.into_iter().find(|source| (source.schema)().type_name() == type_name).ok_or_else(|| unknown(type_name))
}

fn unknown(type_name: &str) -> Failure {
    Failure::new(format!("this version of the provider has no {type_name}"))
}
