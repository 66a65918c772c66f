//! Creates the initial configuration of a new cluster: one group, one virtual registry and its upstreams.

use roadstead_proto::configuration::registry::{Group, GroupId, Registry, RegistryId};
use roadstead_proto::configuration::rule::GroupRules;
use roadstead_proto::limits;
use roadstead_proto::metadata::command::Bootstrap;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::refusal::Refusal;

use super::{prefixes, upstreams};
use crate::{ApplyError, Context};

pub(crate) fn bootstrap(context: &mut Context<'_>, bootstrap: &Bootstrap) -> Result<Outcome, ApplyError> {
    if context.counters.last_registry > 0 {
        return Ok(Outcome::Bootstrapped { created: false });
    }
    if bootstrap.upstreams.len() > limits::UPSTREAMS_PER_REGISTRY {
        return Err(Refusal::TooManyUpstreams(limits::UPSTREAMS_PER_REGISTRY).into());
    }

    let now = context.counters.now;
    context.counters.last_group += 1;
    context.counters.last_registry += 1;
    let group = Group {
        webhooks: Vec::new(),
        id: GroupId(context.counters.last_group),
        path: bootstrap.group_path.clone(),
        rules: GroupRules::default(),
        teams: Default::default(),
        created_at: now,
    };

    let id = RegistryId(context.counters.last_registry);
    let mut registry = Registry::new(id, group.id, bootstrap.registry_name.clone(), context.revision, now);
    registry.official_images = true;
    registry.auto_upstreams = bootstrap.auto_upstreams;
    registry.prefix = prefixes::choose(context, &group, &registry)?;

    context.store(&group)?;
    context.store(&registry)?;
    prefixes::claim(context, &group, &registry)?;
    for (position, settings) in (1..).zip(&bootstrap.upstreams) {
        upstreams::add(context, &registry, position, settings)?;
    }

    context.configuration_changed();
    Ok(Outcome::Bootstrapped { created: true })
}
