//! Virtual registries.

use std::collections::BTreeSet;

use roadstead_proto::configuration::registry::{GroupId, GroupRef, Link, Registry, RegistryId, UpstreamId};
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::metadata::command::{CreateRegistry, UpdateRegistry};
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::text::DisplayName;

use super::{groups, links, prefixes, rules, size_limit, upstreams};
use crate::{ApplyError, Context};

pub(crate) fn create(context: &mut Context<'_>, create: &CreateRegistry) -> Result<Outcome, ApplyError> {
    let existing = groups::find(context, &create.group)?;
    if existing.is_none() && !create.create_group {
        let refusal = match create.group {
            GroupRef::Id(id) => Refusal::NoGroup(id),
            GroupRef::Path(_) => Refusal::NoGroupPath,
        };
        return Err(refusal.into());
    }

    if let Some(group) = existing
        && context.is_in_transaction()
    {
        return create_in_transaction(context, group, create);
    }

    let others = match existing {
        Some(group) => of_group(context, group)?,
        None => Vec::new(),
    };
    check_name(&others, &create.name)?;
    if others.len() >= create.at_most {
        return Err(Refusal::TooManyRegistries(create.at_most).into());
    }

    let group = match existing {
        Some(id) => context.group(id)?,
        None => groups::new(context, &create.group)?,
    };

    let mut registry = new(context, group.id, create);
    registry.prefix = prefixes::choose(context, &group, &registry)?;
    size_limit::check(context, Some(group.id), None, &registry)?;

    if existing.is_none() {
        context.store(&group)?;
    }
    context.store(&registry)?;
    prefixes::claim(context, &group, &registry)?;
    context.configuration_changed();
    Ok(Outcome::RegistryCreated { registry: registry.id, group: group.id })
}

/// The end of the transaction checks the name and the limit, and gives the registry its prefix.
fn create_in_transaction(
    context: &mut Context<'_>,
    group: GroupId,
    create: &CreateRegistry,
) -> Result<Outcome, ApplyError> {
    let registry = new(context, group, create);
    if let Some(transaction) = &mut context.transaction {
        transaction.registries_max = create.at_most;
        transaction.without_prefix.insert(registry.id);
    }
    context.store_change(&registry)?;
    Ok(Outcome::RegistryCreated { registry: registry.id, group })
}

/// A registry with the next ID, and without a prefix. It is not stored.
fn new(context: &mut Context<'_>, group: GroupId, create: &CreateRegistry) -> Registry {
    context.counters.last_registry += 1;
    let id = RegistryId(context.counters.last_registry);
    Registry {
        description: create.description.as_ref().map(|text| text.as_str().to_owned()),
        auto_upstreams: create.auto_upstreams,
        ..Registry::new(id, group, create.name.as_str().to_owned(), context.revision, context.counters.now)
    }
}

fn of_group(context: &Context<'_>, group: GroupId) -> Result<Vec<Registry>, ApplyError> {
    let mut registries: Vec<Registry> = context.all()?;
    registries.retain(|registry| registry.group == group);
    Ok(registries)
}

fn check_name(others: &[Registry], name: &DisplayName) -> Result<(), ApplyError> {
    let taken = others.iter().any(|registry| registry.name == name.as_str());
    if taken { Err(Refusal::NameTaken.into()) } else { Ok(()) }
}

pub(crate) fn update(context: &mut Context<'_>, update: &UpdateRegistry) -> Result<Outcome, ApplyError> {
    let before = context.registry(update.id)?;
    let mut registry = before.clone();
    if let Some(name) = &update.name {
        let mut others = of_group(context, registry.group)?;
        others.retain(|other| other.id != registry.id);
        check_name(&others, name)?;
        registry.name = name.as_str().to_owned();
    }
    if let Some(description) = &update.description {
        registry.description = description.as_ref().map(|text| text.as_str().to_owned());
    }
    if let Some(anonymous_pull) = update.anonymous_pull {
        registry.anonymous_pull = anonymous_pull;
    }

    let is_run_result = matches!(&update.warm_up, Some(Some(new)) if new.last_run.is_some());
    if let Some(warm_up) = &update.warm_up {
        let is_same_list = match (warm_up, &before.warm_up) {
            (Some(new), Some(old)) => new.has_settings_of(old),
            _ => false,
        };
        // `warm_up` holds a list of images to download in advance, and the result of the last run. An update with a
        // run's result is stored only if the list is unchanged, so that it cannot restore an old list. A user's update
        // is stored only if the list differs, so that it does not needlessly erase the result.
        let applies = if is_run_result { is_same_list } else { !is_same_list };
        if applies {
            registry.warm_up.clone_from(warm_up);
        }
    }

    registry.official_images = update.official_images.unwrap_or(before.official_images);
    registry.auto_upstreams = update.auto_upstreams.unwrap_or(before.auto_upstreams);
    registry.removed_hosts.retain(|host| Some(host) != update.restored_host.as_ref());
    registry.chosen_prefix = update.prefix.clone().unwrap_or(registry.chosen_prefix);
    let is_renamed = registry.name != before.name;
    if update.prefix.is_some() || is_renamed {
        if let Some(transaction) = &mut context.transaction {
            transaction.without_prefix.insert(registry.id);
            registry.prefix = None;
        } else {
            registry.prefix = prefixes::choose(context, &context.group(registry.group)?, &registry)?;
        }
    }

    if registry == before {
        return Ok(Outcome::Done);
    }

    if !before.anonymous_pull && !context.is_in_transaction() {
        let links = links::of_registry(context, registry.id)?;
        links::check_open(context, &registry, links.iter().map(|link| link.upstream))?;
    }
    if !is_run_result {
        registry.updated_at = context.counters.now;
    }
    size_limit::check(context, Some(registry.group), Some(&before), &registry)?;

    context.store(&registry)?;
    // Reading a group costs as much as its rules, which a transaction cannot afford for each of its registries.
    if is_renamed || !context.is_in_transaction() {
        rules::rename_registry(context, registry.group, &before.name, Some(&registry.name))?;
    }
    if !context.is_in_transaction() {
        let group = context.group(registry.group)?;
        prefixes::claim(context, &group, &registry)?;
    }
    context.configuration_changed();
    Ok(Outcome::Done)
}

pub(crate) fn delete(context: &mut Context<'_>, id: RegistryId) -> Result<Outcome, ApplyError> {
    let registry = context.registry(id)?;
    let (links, exclusive) = upstreams_of(context, &registry)?;

    for link in links {
        context.delete::<Link>(link.id)?;
    }
    for upstream in exclusive {
        context.delete::<Upstream>(upstream)?;
    }
    context.delete::<Registry>(id)?;
    rules::rename_registry(context, registry.group, &registry.name, None)?;

    context.configuration_changed();
    Ok(Outcome::Done)
}

pub(crate) fn purge(context: &mut Context<'_>, id: RegistryId) -> Result<Outcome, ApplyError> {
    let registry = context.registry(id)?;
    let (_, exclusive) = upstreams_of(context, &registry)?;
    if exclusive.is_empty() {
        return Ok(Outcome::Done);
    }

    for upstream in exclusive {
        upstreams::invalidate_entries(context, upstream)?;
    }
    context.configuration_changed();
    Ok(Outcome::Done)
}

/// Returns the links that attach upstreams to a virtual registry. Also returns the registry's exclusive upstreams: they
/// belong to the same group, and no other registry uses them.
fn upstreams_of(context: &Context<'_>, registry: &Registry) -> Result<(Vec<Link>, Vec<UpstreamId>), ApplyError> {
    let own = links::including_automatic(context, registry.id)?;
    if own.is_empty() {
        return Ok((own, Vec::new()));
    }

    let others = context.all::<Link>()?.into_iter().filter(|link| link.registry != registry.id);
    let shared: BTreeSet<UpstreamId> = others.map(|link| link.upstream).collect();
    let mut exclusive = Vec::new();
    for Link { upstream, .. } in &own {
        if !shared.contains(upstream) && context.upstream(*upstream)?.group == registry.group {
            exclusive.push(*upstream);
        }
    }
    Ok((own, exclusive))
}
