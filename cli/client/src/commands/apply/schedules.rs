//! Plans the changes of what runs regularly: the cleanup policies of groups and the warm-ups of registries.

use roadstead_api::{CleanupPolicySpec, WarmUpSpec};
use serde_json::json;

use super::diff::ObjectDiff;
use super::file::{DesiredState, Group, Registry};
use super::server_state::ServerState;
use super::steps::{Action, ObjectRef, Step};
use crate::find::Named as _;

pub(super) fn steps(desired: &DesiredState, actual: &ServerState) -> Vec<Step> {
    let policies = desired.rules.iter().filter_map(|group| cleanup_policy_step(group, actual));
    let registries = desired.registries.iter().enumerate();
    let warm_ups = registries.filter_map(|(index, registry)| warm_up_step(index, registry, actual));
    policies.chain(warm_ups).collect()
}

fn cleanup_policy_step(group: &Group, actual: &ServerState) -> Option<Step> {
    let declared = group.cleanup_policy?;
    let mut difference = ObjectDiff::new(actual.group_or("settings", &group.path));

    let Some(current) = actual.group(&group.path).and_then(|id| actual.cleanup_policies.get(&id)) else {
        // The API, like GitLab's, creates a policy disabled. Whoever declares one wants it to run.
        let fields = CleanupPolicySpec { enabled: declared.enabled.or(Some(true)), ..declared };
        difference.values("cleanup_policy.", &json!({}), &json!(fields));
        return difference.step(Action::CreateCleanupPolicy { group: group.path.clone(), fields });
    };

    let fields = CleanupPolicySpec {
        enabled: declared.enabled.or(current.enabled),
        keep_n_days_after_download: declared.keep_n_days_after_download.or(current.keep_n_days_after_download),
        cadence: declared.cadence.or(current.cadence),
        notify_on_success: declared.notify_on_success.or(current.notify_on_success),
        notify_on_failure: declared.notify_on_failure.or(current.notify_on_failure),
    };
    difference.values("cleanup_policy.", &json!(current), &json!(fields));
    difference.step(Action::UpdateCleanupPolicy { group: group.path.clone(), fields })
}

/// Replaces the warm-up of a registry as a whole. One that downloads nothing is deleted.
fn warm_up_step(index: usize, registry: &Registry, actual: &ServerState) -> Option<Step> {
    let declared = registry.warm_up.as_ref()?;
    let object = actual.object("registry", &registry.group, &registry.name);
    let id = actual.current_registry(&registry.group, &registry.name).map(|current| current.id());
    let current = id.and_then(|id| actual.warm_ups.get(&id));

    if declared.is_empty() {
        current?;
        let lines = vec![format!("- {object}: warm_up")];
        return Some(Step { action: Action::DeleteWarmUp { registry: id? }, lines });
    }

    let fields = WarmUpSpec::from(declared.clone());
    let mut difference = ObjectDiff::new(object);
    difference.values("warm_up.", &json!(current), &json!(fields));
    difference.step(Action::ScheduleWarmUp { registry: id.map_or(ObjectRef::New(index), ObjectRef::Known), fields })
}
