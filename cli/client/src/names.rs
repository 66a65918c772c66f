//! Translates the IDs of groups, registries and upstreams in API responses into names for the output.
//!
//! The names come from the lists that the caller may read. A name that occurs more than once is qualified with its
//! group, as in `team-a/hub`. Objects that the caller cannot see are shown by ID.

use std::collections::HashMap;

use roadstead_api::endpoints::Endpoint;
use roadstead_api::{FullRegistry, FullUpstream, Group, GroupQuery, v1};
use roadstead_cli_common::api::{Api, ApiError, Received};
use roadstead_cli_common::text_forms::shown;
use roadstead_proto::configuration::label::Label;
use serde::de::DeserializeOwned;

use crate::output::cell;

/// A kind of object, registry or upstream, that the user can give on the command line by ID or by name.
pub(super) trait Named: DeserializeOwned {
    const KIND: &'static str;
    const LIST: Endpoint<(), GroupQuery, Vec<Self>>;
    const SHOW: Endpoint<u64, (), Self>;

    fn id(&self) -> u64;
    fn group(&self) -> u64;
    fn name(&self) -> &str;

    /// Whether a pull has created the object.
    fn is_automatic(&self) -> bool {
        false
    }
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

    fn is_automatic(&self) -> bool {
        self.automatic.is_some()
    }
}

/// The heading of the column that is left out if the installation has only one group.
pub(super) const GROUP: &str = "GROUP";

/// A table column: its heading, and a function that renders a cell. The function gets `Names` to turn IDs into names.
pub(super) type NamedColumn<T> = (&'static str, fn(&T, &Names) -> String);

/// Maps IDs to names. Registries and upstreams are known only after `with_registries` and `with_upstreams`. An unknown
/// object is shown by its ID.
#[derive(Debug, Default)]
pub(super) struct Names {
    /// The host of the server, with its port.
    host: String,
    groups: HashMap<u64, String>,
    is_only_group: bool,
    registries: HashMap<u64, Label>,
    upstreams: HashMap<u64, Label>,
}

impl Names {
    pub(super) fn new(groups: &[Group]) -> Self {
        Self { groups: groups.iter().map(|group| (group.id, group.path.clone())).collect(), ..Self::default() }
    }

    /// Fetches the names of all groups, registries and upstreams that the caller can see.
    pub(super) async fn load(api: &Api) -> Result<Self, ApiError> {
        Self::of_groups(api).await?.with_registries(api).await?.with_upstreams(api).await
    }

    pub(super) async fn of_groups(api: &Api) -> Result<Self, ApiError> {
        let groups = api.list("look up names", v1::LIST_GROUPS).await?;
        let is_only_group = !has_groups(api).await?;
        Ok(Self { host: api.host(), is_only_group, ..Self::new(&groups) })
    }

    /// See [`has_groups`].
    pub(super) fn has_groups(&self) -> bool {
        !self.is_only_group
    }

    /// Whether tables have the column with this heading.
    pub(super) fn shows_column(&self, heading: &str) -> bool {
        heading != GROUP || self.has_groups()
    }

    pub(super) async fn with_registries(self, api: &Api) -> Result<Self, ApiError> {
        let registries = all::<FullRegistry>(api).await?;
        Ok(Self { registries: self.labels(&registries), ..self })
    }

    pub(super) async fn with_upstreams(self, api: &Api) -> Result<Self, ApiError> {
        let upstreams = all::<FullUpstream>(api).await?;
        Ok(Self { upstreams: self.labels(&upstreams), ..self })
    }

    /// Returns the display name of each object in `all`, by ID. Names that occur more than once are qualified with the
    /// group.
    pub(super) fn labels<T: Named>(&self, all: &[T]) -> HashMap<u64, Label> {
        let path = |object: &T| self.groups.get(&object.group()).map_or("", String::as_str);
        Label::of_all(&all.iter().map(|object| (object.id(), path(object), object.name())).collect::<Vec<_>>())
    }

    pub(super) fn group(&self, id: u64) -> String {
        self.groups.get(&id).map_or_else(|| cell(id), cell)
    }

    pub(super) fn registry(&self, id: u64) -> String {
        name(&self.registries, id)
    }

    /// The text that clients put before an image name to pull through this registry, such as `cache.example/all/`.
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

    /// Converts columns that need a `Names` argument into plain columns, by capturing `self`. The table renderers take
    /// only plain columns.
    pub(super) fn columns<T>(&self, columns: &[NamedColumn<T>]) -> Vec<(&'static str, impl Fn(&T) -> String)> {
        let shown = columns.iter().filter(|(head, _)| self.shows_column(head));
        shown.map(|&(head, text)| (head, move |item: &T| text(item, self))).collect()
    }
}

/// Whether the output should mention groups, because the installation has several. The caller may see only its own.
pub(super) async fn has_groups(api: &Api) -> Result<bool, ApiError> {
    Ok(!api.call("identify the caller", v1::WHOAMI).await?.is_only_group)
}

/// The words for the registries that a rule or a pin applies to.
pub(super) async fn all_registries(api: &Api) -> &'static str {
    // This follows a change that has succeeded, so a failure only selects the wording that is always true.
    if has_groups(api).await.unwrap_or(true) { "all registries in the group" } else { "all registries" }
}

/// Fetches all registries, or all upstreams, that the caller's API token may see.
pub(super) async fn all<T: Named>(api: &Api) -> Result<Received<Vec<T>>, ApiError> {
    api.list(format!("list each {}", T::KIND), T::LIST.unfiltered()).await
}

/// Returns the name of the object `id` in a form that the user can pass to another command. Falls back to the ID.
pub(super) fn name(labels: &HashMap<u64, Label>, id: u64) -> String {
    let Some(label) = labels.get(&id) else { return cell(id) };
    // Commands read digits as an ID, so a numeric name is always qualified with its group.
    let name = if label.name.parse::<u64>().is_ok() { label.with_group() } else { label.to_string() };

    // The ID is returned instead of the name if a command would misread the name. A name that begins with `-` would be
    // read as an option. A name with a group, such as `team-a/hub`, would select the wrong object if another object is
    // literally called `team-a/hub`.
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
