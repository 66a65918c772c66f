//! The first configuration.

use roadstead_proto::configuration::registry::{Group, GroupId, Registry, RegistryId};
use roadstead_proto::limits;
use roadstead_proto::metadata::command::Bootstrap;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::refusal::Refusal;

use super::upstreams;
use crate::rows::store;
use crate::table::{Table, id_key};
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
    let group = Group { id: GroupId(context.counters.last_group), path: bootstrap.group_path.clone(), created_at: now };
    let registry = Registry {
        id: RegistryId(context.counters.last_registry),
        group: group.id,
        name: bootstrap.registry_name.clone(),
        description: None,
        anonymous_pull: false,
        warm_up: None,
        routing: context.revision,
        created_at: now,
        updated_at: now,
    };
    store(context.rows, Table::Groups, &id_key(group.id.0), &group)?;
    store(context.rows, Table::Registries, &id_key(registry.id.0), &registry)?;
    for (position, settings) in (1..).zip(&bootstrap.upstreams) {
        upstreams::add(context, &registry, position, settings)?;
    }
    context.configuration_changed();
    Ok(Outcome::Bootstrapped { created: true })
}
