//! Finds the restrictions that an upstream escapes, because its full names have a port that the rule leaves out.
//!
//! Clients cannot write that port, so the rule looks as if it matched their pulls.

use roadstead_api::hazard::{Hazard, HazardKind};
use roadstead_proto::configuration::registry::Group;
use roadstead_proto::configuration::rule::{Effect, Rule};
use roadstead_proto::time::Timestamp;

use super::lineup::Lineup;
use crate::rules::lint::leaves_out_port;

/// The hazards of the hosts that are new in a registry. `group` is the registry's own group, or the company.
pub(super) fn hazards(old: &Lineup<'_>, new: &Lineup<'_>, group: &Group, now: Timestamp) -> Vec<Hazard> {
    let registry = new.registry;
    let is_bound =
        |rule: &Rule| rule.registry.as_ref().is_none_or(|only| group.id == registry.group && *only == registry.name);
    let mut rules = group.rules.to_vec();
    rules.retain(|rule| is_bound(rule) && !rule.has_ended(now));

    let mut hazards = Vec::new();
    for upstream in &new.upstreams {
        let host = upstream.host_for(registry.group);
        let is_known = old.upstream(upstream.id).is_some_and(|former| former.host_for(registry.group) == host);
        // A rule that names the port shows that its author treats that port as a registry of its own.
        let names_port = |rule: &Rule| rule.image.as_str().contains(':') && rule.image.may_be_at(&host);
        if is_known || !host.contains(':') || rules.iter().any(names_port) {
            continue;
        }

        if let Some(rule) = rules.iter().find(|rule| restricts(rule) && leaves_out_port(rule, &host)) {
            let message = format!(
                "The rule `{rule}` would not apply to `{}`, because the full names of its images begin with {host}. \
                 Name the upstream after its host without the port, or first repeat that host's rules with the port.",
                upstream.settings.name
            );
            hazards.push(Hazard { kind: HazardKind::AccessWidened, message });
        }
    }
    hazards
}

fn restricts(rule: &Rule) -> bool {
    !matches!(rule.effect, Effect::Allow | Effect::Warn)
}
