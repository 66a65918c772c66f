//! The names that commands print for the IDs in responses.
//!
//! They come from the lists that the token may read. So a name gets its group only if it repeats among those, and the names of
//! other groups stay unknown.

use std::collections::HashMap;

use roadstead_api::endpoints::Endpoint;
use roadstead_api::{FullRegistry, FullUpstream, Group, GroupQuery, v1};
use roadstead_cli_common::api::{Api, ApiError, Received};
use roadstead_cli_common::text_forms::shown;
use roadstead_proto::configuration::label::Label;
use serde::de::DeserializeOwned;

use crate::output::cell;

/// An object that commands accept by number or name.
pub(super) trait Named: DeserializeOwned {
    const KIND: &'static str;
    const LIST: Endpoint<(), GroupQuery, Vec<Self>>;
    const SHOW: Endpoint<u64, (), Self>;

    fn id(&self) -> u64;
    fn group(&self) -> u64;
    fn name(&self) -> &str;
}

impl Named for FullRegistry {
    const KIND: &'static str = "registry";
    const LIST: Endpoint<(), GroupQuery, Vec<Self>> = v1::LIST_REGISTRIES;
    const SHOW: Endpoint<u64, (), Self> = v1::SHOW_REGISTRY;

    fn id(&self) -> u64 {
        self.common.id
    }

    fn group(&self) -> u64 {
        self.common.group_id
    }

    fn name(&self) -> &str {
        &self.common.name
    }
}

impl Named for FullUpstream {
    const KIND: &'static str = "upstream";
    const LIST: Endpoint<(), GroupQuery, Vec<Self>> = v1::LIST_UPSTREAMS;
    const SHOW: Endpoint<u64, (), Self> = v1::SHOW_UPSTREAM;

    fn id(&self) -> u64 {
        self.common.id
    }

    fn group(&self) -> u64 {
        self.common.group_id
    }

    fn name(&self) -> &str {
        &self.common.name
    }
}

/// Heading and cell text of a column that may show names.
pub(super) type NamedColumn<T> = (&'static str, fn(&T, &Names) -> String);

/// The names of groups, and those of registries and upstreams if they were added. An unknown object is shown by its number.
#[derive(Debug, Default)]
pub(super) struct Names {
    /// That of the server, with its port.
    host: String,
    groups: HashMap<u64, String>,
    registries: HashMap<u64, Label>,
    upstreams: HashMap<u64, Label>,
}

impl Names {
    pub(super) fn new(groups: &[Group]) -> Self {
        Self { groups: groups.iter().map(|group| (group.id, group.path.clone())).collect(), ..Self::default() }
    }

    pub(super) async fn of_groups(api: &Api) -> Result<Self, ApiError> {
        Ok(Self { host: api.host(), ..Self::new(&api.list("list groups", v1::LIST_GROUPS).await?) })
    }

    pub(super) async fn with_registries(self, api: &Api) -> Result<Self, ApiError> {
        Ok(Self { registries: self.labels(&all::<FullRegistry>(api).await?), ..self })
    }

    pub(super) async fn with_upstreams(self, api: &Api) -> Result<Self, ApiError> {
        Ok(Self { upstreams: self.labels(&all::<FullUpstream>(api).await?), ..self })
    }

    /// The labels of all objects of a kind, by ID.
    pub(super) fn labels<T: Named>(&self, all: &[T]) -> HashMap<u64, Label> {
        let path = |one: &T| self.groups.get(&one.group()).map_or("", String::as_str);
        Label::of_all(&all.iter().map(|one| (one.id(), path(one), one.name())).collect::<Vec<_>>())
    }

    pub(super) fn group(&self, id: u64) -> String {
        self.groups.get(&id).map_or_else(|| cell(id), cell)
    }

    pub(super) fn registry(&self, id: u64) -> String {
        name(&self.registries, id)
    }

    /// What clients write before the name of an image.
    pub(super) fn pull_prefix(&self, registry: &FullRegistry) -> String {
        cell(format_args!("{}/{}/", self.host, registry.pull_prefix))
    }

    pub(super) fn upstream(&self, id: u64) -> String {
        name(&self.upstreams, id)
    }

    pub(super) fn known_registry(&self, id: u64) -> Option<String> {
        self.registries.contains_key(&id).then(|| self.registry(id))
    }

    pub(super) fn known_upstream(&self, id: u64) -> Option<String> {
        self.upstreams.contains_key(&id).then(|| self.upstream(id))
    }

    /// Columns that use these names.
    pub(super) fn columns<T>(&self, columns: &[NamedColumn<T>]) -> Vec<(&'static str, impl Fn(&T) -> String)> {
        columns.iter().map(|&(head, text)| (head, move |item: &T| text(item, self))).collect()
    }
}

/// All objects of a kind that the token may see.
pub(super) async fn all<T: Named>(api: &Api) -> Result<Received<Vec<T>>, ApiError> {
    api.list(format!("list each {}", T::KIND), T::LIST.unfiltered()).await
}

/// The name of an object, in a form that commands accept.
pub(super) fn name(labels: &HashMap<u64, Label>, id: u64) -> String {
    let Some(label) = labels.get(&id) else { return cell(id) };
    // Commands take digits for a number.
    let name = if label.name.parse::<u64>().is_ok() { label.with_group() } else { label.to_string() };
    // They would take it for an option, or for the object of another group that has named itself like this label.
    let is_taken = name != label.name && labels.values().any(|other| other.name == name);
    if is_taken || name.starts_with('-') { cell(id) } else { shown(&name) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_commands_would_misread_is_replaced_by_the_number() {
        let objects = [(1, "a", "hub"), (2, "b", "hub"), (3, "b", "a/hub"), (4, "b", "--url=http://b.example")];
        let labels = Label::of_all(&objects);
        assert_eq!(objects.map(|(id, ..)| name(&labels, id)), ["1", "b/hub", "a/hub", "4"]);
    }
}
