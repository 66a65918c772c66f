//! Links between virtual registries and upstreams. A link gives one upstream a position in a registry's lookup order.
//!
//! Invariants: the positions of a registry's links run from 1 without gaps, apart from those of
//! [automatic upstreams](super::automatic_upstreams). An upstream is linked at most once to a
//! registry. Each change invalidates the registry's routes (its records of which upstream serves each tag). A registry
//! that allows anonymous pulls uses no upstream of another group, unless an admin decided so. This is checked when an
//! upstream is linked, when anonymous pulls are allowed, and when the address or account of an upstream changes.

use std::collections::{BTreeMap, BTreeSet};

use roadstead_proto::configuration::registry::{GroupId, Link, LinkId, Registry, RegistryId, UpstreamId};
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::refusal::Refusal;

use super::size_limit;
use crate::rows::RowsError;
use crate::{ApplyError, Context};

/// The lookup order of a virtual registry, which leaves out its automatic upstreams.
pub(super) fn of_registry(context: &Context<'_>, registry: RegistryId) -> Result<Vec<Link>, ApplyError> {
    let mut links = including_automatic(context, registry)?;
    links.retain(|link| !link.is_automatic());
    Ok(links)
}

/// All links of a virtual registry, in the order in which the upstreams are asked.
pub(super) fn including_automatic(context: &Context<'_>, registry: RegistryId) -> Result<Vec<Link>, RowsError> {
    let mut links = among(context, context.transaction.as_ref().map(|all| all.links_of_registry(registry)))?;
    links.retain(|link| link.registry == registry);
    links.sort_by_key(|link| link.position);
    Ok(links)
}

/// The registries that use an upstream.
pub(super) fn registries_using(context: &Context<'_>, upstream: UpstreamId) -> Result<Vec<RegistryId>, ApplyError> {
    let links = among(context, context.transaction.as_ref().map(|all| all.links_of_upstream(upstream)))?;
    Ok(links.iter().filter(|link| link.upstream == upstream).map(|link| link.registry).collect())
}

/// The links with these IDs, or all links.
fn among(context: &Context<'_>, ids: Option<&[LinkId]>) -> Result<Vec<Link>, RowsError> {
    match ids {
        Some(ids) => ids.iter().filter_map(|id| context.find::<Link>(*id).transpose()).collect(),
        None => context.all(),
    }
}

/// Finds the virtual registries that use `upstream`, and returns all their other upstreams.
pub(crate) fn upstreams_beside(links: &[Link], upstream: UpstreamId) -> BTreeSet<UpstreamId> {
    let registries = links.iter().filter(|link| link.upstream == upstream).map(|link| link.registry);
    let registries: BTreeSet<RegistryId> = registries.collect();
    let beside = links.iter().filter(|link| link.upstream != upstream && registries.contains(&link.registry));
    beside.map(|link| link.upstream).collect()
}

/// The position at which an upstream is appended to a virtual registry with these `links`. Fails if the registry
/// already has `at_most` upstreams.
pub(super) fn next_position(links: &[Link], at_most: usize) -> Result<u32, ApplyError> {
    if links.len() >= at_most {
        return Err(Refusal::TooManyUpstreams(at_most).into());
    }

    let next = u32::try_from(links.len()).ok().and_then(|count| count.checked_add(1));
    next.ok_or(Refusal::TooManyUpstreams(at_most).into())
}

/// Prevents a group (tenant) from making another group's upstream public. Fails if `registry` allows anonymous pulls
/// and one of `upstreams` belongs to another group. Commands with `may_open_shared_upstreams` are exempt.
pub(super) fn check_open(
    context: &Context<'_>,
    registry: &Registry,
    upstreams: impl IntoIterator<Item = UpstreamId>,
) -> Result<(), ApplyError> {
    if context.may_open_shared_upstreams || context.is_in_transaction() || !registry.anonymous_pull {
        return Ok(());
    }

    for upstream in upstreams {
        if context.upstream(upstream)?.group != registry.group {
            return Err(Refusal::OpensSharedUpstream(upstream).into());
        }
    }
    Ok(())
}

/// Attaches an upstream to a virtual registry. `position` is its place in the lookup order, and must be free.
pub(super) fn add(
    context: &mut Context<'_>,
    registry: RegistryId,
    upstream: UpstreamId,
    position: u32,
) -> Result<LinkId, ApplyError> {
    let link = new_link(context, registry, upstream, position);
    context.counters.last_link = link.id.0;
    context.store(&link)?;
    if let Some(transaction) = &mut context.transaction {
        transaction.note_link(&link);
    }
    Ok(link.id)
}

/// A link with the next free id. It is not stored.
fn new_link(context: &Context<'_>, registry: RegistryId, upstream: UpstreamId, position: u32) -> Link {
    Link { id: LinkId(context.counters.last_link + 1), registry, upstream, position }
}

/// Numbers the links in the given order, and stores those whose position changed.
fn store_positions(context: &mut Context<'_>, links: &[Link]) -> Result<(), ApplyError> {
    for (position, link) in (1..).zip(links) {
        if link.position != position {
            context.store(&Link { position, ..*link })?;
        }
    }
    Ok(())
}

/// Invalidates all routes of a registry: the stored results of asking its upstreams in order for a tag.
pub(super) fn invalidate_routes(context: &mut Context<'_>, id: RegistryId) -> Result<(), ApplyError> {
    let mut registry = context.registry(id)?;
    registry.routing = context.revision;
    context.store(&registry)
}

/// Detaches an upstream from a virtual registry, and renumbers the remaining upstreams. The registry also forgets which
/// upstream serves each tag.
pub(super) fn remove(context: &mut Context<'_>, registry: RegistryId, upstream: UpstreamId) -> Result<(), ApplyError> {
    let (removed, mut remaining): (Vec<_>, Vec<_>) =
        including_automatic(context, registry)?.into_iter().partition(|link| link.upstream == upstream);
    remaining.retain(|link| !link.is_automatic());
    for link in removed {
        context.delete::<Link>(link.id)?;
    }
    store_positions(context, &remaining)?;
    invalidate_routes(context, registry)
}

fn link(context: &Context<'_>, id: LinkId) -> Result<Link, ApplyError> {
    Ok(context.find::<Link>(id)?.filter(|link| !link.is_automatic()).ok_or(Refusal::NoLink(id))?)
}

/// Fails unless a registry of `group` may add an upstream to its lookup order.
fn check_linkable(
    context: &Context<'_>,
    group: GroupId,
    id: UpstreamId,
    across_groups: bool,
) -> Result<(), ApplyError> {
    let upstream = context.upstream(id)?;
    if upstream.group != group && !across_groups {
        return Err(Refusal::OtherGroup(id).into());
    }
    if upstream.settings.is_automatic() {
        return Err(Refusal::AutomaticUpstream(id).into());
    }
    Ok(())
}

/// Appends an upstream that is no longer automatic to the lookup order of its registry.
pub(super) fn give_position(context: &mut Context<'_>, upstream: UpstreamId) -> Result<(), ApplyError> {
    let registry = *registries_using(context, upstream)?.first().ok_or(Refusal::NoUpstream(upstream))?;
    let position = next_position(&of_registry(context, registry)?, usize::MAX)?;
    let link = including_automatic(context, registry)?.into_iter().find(|link| link.upstream == upstream);

    context.store(&Link { position, ..link.ok_or(Refusal::NoUpstream(upstream))? })?;
    invalidate_routes(context, registry)
}

pub(crate) fn create(
    context: &mut Context<'_>,
    registry: RegistryId,
    upstream: UpstreamId,
    at_most: usize,
    across_groups: bool,
) -> Result<Outcome, ApplyError> {
    let registry = context.registry(registry)?;
    let Registry { id, group, .. } = registry;
    check_linkable(context, group, upstream, across_groups)?;

    let links = of_registry(context, id)?;
    if links.iter().any(|link| link.upstream == upstream) {
        return Err(Refusal::AlreadyLinked.into());
    }
    check_open(context, &registry, [upstream])?;

    let position = next_position(&links, at_most)?;
    size_limit::check(context, Some(group), None, &new_link(context, id, upstream, position))?;
    let link = add(context, id, upstream, position)?;
    invalidate_routes(context, id)?;
    context.configuration_changed();
    Ok(Outcome::Linked { link, position })
}

pub(crate) fn replace(
    context: &mut Context<'_>,
    registry: RegistryId,
    upstreams: &[UpstreamId],
    at_most: usize,
    across_groups: bool,
) -> Result<Outcome, ApplyError> {
    let registry = context.registry(registry)?;
    let before = of_registry(context, registry.id)?;
    if before.iter().map(|link| &link.upstream).eq(upstreams) {
        return Ok(Outcome::Done);
    }

    // The configured limit `at_most` may have been lowered below the registry's current number of upstreams. The list
    // can then still be reordered and shortened, but not extended.
    if upstreams.len() > at_most.max(before.len()) {
        return Err(Refusal::TooManyUpstreams(at_most).into());
    }
    let listed: BTreeSet<&UpstreamId> = upstreams.iter().collect();
    if listed.len() < upstreams.len() {
        return Err(Refusal::AlreadyLinked.into());
    }

    let by_upstream: BTreeMap<UpstreamId, &Link> = before.iter().map(|link| (link.upstream, link)).collect();
    let link_of = |upstream: UpstreamId| by_upstream.get(&upstream).copied();

    let added: Vec<UpstreamId> = upstreams.iter().copied().filter(|upstream| link_of(*upstream).is_none()).collect();
    // The largest new link decides, so that the size of the configuration is measured once. Several links together may
    // therefore exceed its limit by a few bytes each.
    let mut growth = 0;
    for added in added {
        check_linkable(context, registry.group, added, across_groups)?;
        check_open(context, &registry, [added])?;
        growth = growth.max(size_limit::length(&new_link(context, registry.id, added, 1)));
    }
    size_limit::check_growth(context, Some(registry.group), growth)?;

    for removed in before.iter().filter(|link| !listed.contains(&link.upstream)) {
        context.delete::<Link>(removed.id)?;
    }
    for (position, &upstream) in (1..).zip(upstreams) {
        match link_of(upstream) {
            Some(link) => context.store(&Link { position, ..*link })?,
            None => add(context, registry.id, upstream, position).map(drop)?,
        }
    }

    invalidate_routes(context, registry.id)?;
    context.configuration_changed();
    Ok(Outcome::Done)
}

pub(crate) fn change_position(context: &mut Context<'_>, id: LinkId, position: u32) -> Result<Outcome, ApplyError> {
    let moved = link(context, id)?;
    if position == 0 {
        return Err(Refusal::InvalidPosition.into());
    }

    let mut links = of_registry(context, moved.registry)?;
    links.retain(|link| link.id != id);
    let index = links.len().min(usize::try_from(position - 1).unwrap_or(usize::MAX));
    links.insert(index, moved);
    let position = (1..).zip(&links).find(|(_, link)| link.id == id).map_or(position, |(position, _)| position);

    if position != moved.position {
        store_positions(context, &links)?;
        invalidate_routes(context, moved.registry)?;
        context.configuration_changed();
    }
    Ok(Outcome::Linked { link: id, position })
}

pub(crate) fn delete(context: &mut Context<'_>, id: LinkId) -> Result<Outcome, ApplyError> {
    let Link { registry, upstream, .. } = link(context, id)?;
    remove(context, registry, upstream)?;
    context.configuration_changed();
    Ok(Outcome::Done)
}
