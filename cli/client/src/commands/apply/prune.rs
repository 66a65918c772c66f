//! Plans the deletions of `roadstead apply --prune`.

use std::collections::HashSet;

use roadstead_cli_common::text_forms::shown;

use super::file::DesiredState;
use super::server_state::ServerState;
use super::steps::{Action, ObjectRef, Step};
use crate::find::Named as _;

/// Plans the deletion of the registries and upstreams that the file does not declare. Only groups that the file
/// mentions are affected.
pub(super) fn prune(desired: &DesiredState, actual: &ServerState) -> Vec<Step> {
    let groups: HashSet<u64> = desired.groups().filter_map(|group| actual.group(group)).collect();
    let named = |group: u64| groups.contains(&group);
    let kept = kept_upstreams(desired, actual, &groups);

    let declared = desired.registries.iter().filter_map(|table| actual.current_registry(&table.group, &table.name));
    let declared: HashSet<u64> = declared.map(|registry| registry.id()).collect();
    let surplus =
        actual.registries.iter().filter(|registry| named(registry.group()) && !declared.contains(&registry.id()));

    let mut steps = Vec::new();
    for registry in surplus {
        let object = actual.object("registry", &registry.group().to_string(), registry.name());
        // Deleting a registry would also delete the upstreams that no other registry uses, so it is emptied first.
        if !registry.registry_upstreams.is_empty() {
            let kept = registry.registry_upstreams.iter().filter(|link| kept.contains(&link.upstream_id));
            let lines = kept.map(|link| removal_line(actual, &object, link.upstream_id)).collect();
            let action = Action::SetUpstreams {
                registry: ObjectRef::Known(registry.id()),
                object: object.clone(),
                upstreams: Vec::new(),
                adds_upstreams: false,
                open_shared_upstreams: false,
            };
            steps.push(Step { action, lines });
        }
        let lines = vec![format!("- {object}")];
        steps.push(Step { action: Action::DeleteRegistry { id: registry.id() }, lines });
    }

    for upstream in &actual.upstreams {
        if named(upstream.group()) && !kept.contains(&upstream.id()) {
            let object = actual.object("upstream", &upstream.group().to_string(), upstream.name());
            let lines = vec![format!("- {object}: {}", shown(&upstream.common.url))];
            steps.push(Step { action: Action::DeleteUpstream { id: upstream.id() }, lines });
        }
    }
    steps
}

/// The IDs of the upstreams that are not pruned. `groups` are those that the file mentions.
fn kept_upstreams(desired: &DesiredState, actual: &ServerState, groups: &HashSet<u64>) -> HashSet<u64> {
    // An upstream that one of the file's registries uses is kept even if the file has no `[[upstream]]` table for it:
    // another file may declare it.
    let tables = desired.upstreams.iter().map(|table| (&table.group, &table.name));
    let listed = desired.registries.iter().flat_map(|registry| registry.upstreams.iter().flatten());
    let mut kept = HashSet::new();
    for (group, name) in tables.chain(listed.map(|entry| (&entry.group, &entry.name))) {
        if let Some(group) = actual.group(group) {
            kept.extend(actual.upstreams_named(group, name).map(|upstream| upstream.id()));
        }
    }

    // If a registry's table has no `upstreams` key, the registry's current upstreams on the server count as used.
    let unchanged = desired.registries.iter().filter(|table| table.upstreams.is_none());
    for registry in unchanged.filter_map(|table| actual.current_registry(&table.group, &table.name)) {
        kept.extend(registry.registry_upstreams.iter().map(|link| link.upstream_id));
    }

    // An upstream that is shared with a group outside this file is kept too. That group's registry would otherwise lose
    // the upstream, and the group has no way to prevent this, because only the owner can declare an upstream.
    let own = actual.registries.iter().filter(|registry| groups.contains(&registry.group()));
    let own: HashSet<u64> = own.map(|registry| registry.id()).collect();
    for upstream in &actual.upstreams {
        if upstream.registry_upstreams.iter().any(|position| !own.contains(&position.registry_id)) {
            kept.insert(upstream.id());
        }
    }
    kept
}

/// The line for an upstream that is removed from the registry that the plan calls `object`.
pub(super) fn removal_line(actual: &ServerState, object: &str, id: u64) -> String {
    let name = actual.upstream(id).map_or_else(|| id.to_string(), |upstream| shown(upstream.name()));
    format!("- {object}: upstream {name}")
}
