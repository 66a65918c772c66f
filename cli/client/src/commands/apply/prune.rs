//! Plans the deletions of `roadstead apply --prune`.

use roadstead_api::{FullUpstream, RegistryUpstream};
use roadstead_cli_common::text_forms::shown;

use super::file::DesiredState;
use super::server_state::ServerState;
use super::steps::{Action, Step};
use crate::find::Named as _;

/// Plans the deletion of the registries and upstreams that the file does not declare. Only groups that the file
/// mentions are affected.
pub(super) fn prune(desired: &DesiredState, actual: &ServerState) -> Vec<Step> {
    let named = |group: u64| desired.groups().any(|other| actual.group(other) == Some(group));

    // `--prune` keeps an upstream that one of the file's registries uses, even if the file has no `[[upstream]]` table
    // for it: another file may declare it. If a registry's table has no `upstreams` key, the registry's current
    // upstreams on the server count as used.
    let is_declared = |upstream: &FullUpstream| {
        let is_same =
            |group: &str, name: &str| name == upstream.name() && actual.group(group) == Some(upstream.group());
        let listed = desired
            .registries
            .iter()
            .any(|registry| registry.upstreams.iter().flatten().any(|entry| is_same(&entry.group, &entry.name)));
        let mut left_as_they_are = desired.registries.iter().filter(|registry| registry.upstreams.is_none());
        let kept = left_as_they_are.any(|registry| {
            let current = actual.current_registry(&registry.group, &registry.name);
            current.is_some_and(|current| current.link_to(upstream.id()).is_some())
        });

        // `--prune` also keeps an upstream that is shared with a group outside this file. That group's registry would
        // otherwise lose the upstream, and the group has no way to prevent this, because only the owner can declare an
        // upstream.
        let is_used_elsewhere = upstream.registry_upstreams.iter().any(|position| {
            let registry = actual.registries.iter().find(|registry| registry.id() == position.registry_id);
            registry.is_none_or(|registry| !named(registry.group()))
        });

        listed || kept || is_used_elsewhere || desired.upstreams.iter().any(|table| is_same(&table.group, &table.name))
    };

    let mut steps = Vec::new();
    let surplus = actual.registries.iter().filter(|registry| {
        let declared = desired
            .registries
            .iter()
            .any(|table| table.name == registry.name() && actual.group(&table.group) == Some(registry.group()));
        named(registry.group()) && !declared
    });
    for registry in surplus {
        let object = actual.object("registry", &registry.group().to_string(), registry.name());
        // Deleting a registry also deletes the upstreams that no other registry uses. The upstreams to keep are
        // therefore unlinked first.
        for link in &registry.registry_upstreams {
            if actual.upstream(link.upstream_id).is_some_and(is_declared) {
                steps.push(unlink(actual, &object, link));
            }
        }
        let lines = vec![format!("- {object}")];
        steps.push(Step { action: Action::DeleteRegistry { id: registry.id() }, lines });
    }

    for upstream in &actual.upstreams {
        if named(upstream.group()) && !is_declared(upstream) {
            let object = actual.object("upstream", &upstream.group().to_string(), upstream.name());
            let lines = vec![format!("- {object}: {}", shown(&upstream.common.url))];
            steps.push(Step { action: Action::DeleteUpstream { id: upstream.id() }, lines });
        }
    }
    steps
}

/// The step that removes an upstream from the registry that the plan calls `object`.
pub(super) fn unlink(actual: &ServerState, object: &str, link: &RegistryUpstream) -> Step {
    let name = match actual.upstream(link.upstream_id) {
        Some(upstream) => shown(upstream.name()),
        None => link.upstream_id.to_string(),
    };
    Step { action: Action::Unlink { link: link.id }, lines: vec![format!("- {object}: upstream {name}")] }
}
