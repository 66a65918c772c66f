//! The path prefixes by which clients address registries. A prefix that a group has used stays reserved for that group
//! until an admin releases it.

use std::collections::{BTreeMap, BTreeSet};

use roadstead_proto::configuration::prefix::Prefix;
use roadstead_proto::configuration::registry::{Group, GroupId, PrefixClaim, Registry, RegistryId};
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::refusal::Refusal;

use crate::rows::RowsError;
use crate::table::{GROUPS, PREFIXES, REGISTRIES};
use crate::transaction::{Subject, Violation};
use crate::{ApplyError, Context};

/// The maximum number of former path prefixes that stay reserved for one group (tenant). When a virtual registry gives
/// up its prefix, other groups still cannot take it. Beyond this number, the oldest reservation is released.
const FORMER_MAX: usize = 100;

fn is_in_use(context: &Context<'_>, claim: &PrefixClaim) -> Result<bool, RowsError> {
    let registry: Option<Registry> = context.find(claim.registry)?;
    Ok(registry.is_some_and(|registry| registry.prefix.as_ref() == Some(&claim.prefix)))
}

/// Determines the path prefix under which clients address a virtual registry. This is the prefix that the user chose,
/// or else one derived from the registry's name. Fails if a chosen prefix is taken, and returns `None` if a derived one
/// is taken.
pub(super) fn choose(context: &Context<'_>, group: &Group, registry: &Registry) -> Result<Option<Prefix>, ApplyError> {
    let first_group = GROUPS.first(context.rows, (), None)?;
    let is_first = match first_group {
        Some(first) => first.key()? == group.id,
        None => true,
    };
    let wanted = registry.chosen_prefix.clone().or_else(|| Prefix::of_name(&group.path, is_first, &registry.name));
    let Some(wanted) = wanted else { return Ok(None) };

    let refusal = match PREFIXES.get(context.rows, &wanted)? {
        Some(claim) if claim.registry != registry.id && is_in_use(context, &claim)? => {
            Refusal::PrefixInUse(claim.registry)
        }
        Some(claim) if claim.group_path != group.path => Refusal::PrefixReserved,
        _ => return Ok(Some(wanted)),
    };
    if registry.chosen_prefix.is_some() { Err(refusal.into()) } else { Ok(None) }
}

/// Records that the path prefix of a newly stored virtual registry belongs to its group. Also frees the group's oldest
/// unused prefixes beyond `FORMER_MAX`.
pub(super) fn claim(context: &mut Context<'_>, group: &Group, registry: &Registry) -> Result<(), ApplyError> {
    if registry.prefix.is_some() {
        store_claim(context, group, registry)?;
        release_oldest(context, &BTreeSet::from([group.path.as_str()]))?;
    }
    Ok(())
}

/// Gives their prefixes to the registries that a transaction has left without one. Chosen prefixes go first, because a
/// registry can do without one that is derived from its name.
pub(crate) fn assign(
    context: &mut Context<'_>,
    ids: &BTreeSet<RegistryId>,
) -> Result<Result<(), Violation>, RowsError> {
    let mut registries = Vec::new();
    for id in ids {
        registries.extend(context.find::<Registry>(*id)?);
    }
    if registries.is_empty() {
        return Ok(Ok(()));
    }
    registries.sort_by_key(|registry| registry.chosen_prefix.is_none());

    let groups: BTreeMap<GroupId, Group> = context.all::<Group>()?.into_iter().map(|group| (group.id, group)).collect();
    let mut paths = BTreeSet::new();
    for mut registry in registries {
        let Some(group) = groups.get(&registry.group) else { continue };
        registry.prefix = match choose(context, group, &registry) {
            Ok(prefix) => prefix,
            Err(ApplyError::Refused(refusal)) => return Ok(Err(Subject::Registry(registry.id).violates(refusal))),
            Err(ApplyError::Rows(error)) => return Err(error),
        };

        REGISTRIES.put(context.rows, registry.id, &registry)?;
        store_claim(context, group, &registry)?;
        paths.insert(group.path.as_str());
    }

    release_oldest(context, &paths)?;
    context.configuration_changed();
    Ok(Ok(()))
}

fn store_claim(context: &mut Context<'_>, group: &Group, registry: &Registry) -> Result<(), RowsError> {
    let Some(prefix) = registry.prefix.clone() else { return Ok(()) };
    let claim = PrefixClaim { prefix, group_path: group.path.clone(), registry: registry.id, since: context.revision };
    PREFIXES.put(context.rows, &claim.prefix, &claim)
}

/// Frees the unused prefixes beyond [`FORMER_MAX`] of the groups with these paths.
fn release_oldest(context: &mut Context<'_>, paths: &BTreeSet<&str>) -> Result<(), RowsError> {
    let mut former = BTreeMap::<String, Vec<PrefixClaim>>::new();
    for claim in PREFIXES.values(context.rows, ())? {
        if paths.contains(claim.group_path.as_str()) && !is_in_use(context, &claim)? {
            former.entry(claim.group_path.clone()).or_default().push(claim);
        }
    }

    for claims in former.values_mut() {
        claims.sort_by_key(|claim| claim.since);
        for claim in claims.iter().rev().skip(FORMER_MAX) {
            PREFIXES.delete(context.rows, &claim.prefix)?;
        }
    }
    Ok(())
}

pub(crate) fn release(context: &mut Context<'_>, prefix: &Prefix) -> Result<Outcome, ApplyError> {
    if let Some(claim) = PREFIXES.get(context.rows, prefix)? {
        if is_in_use(context, &claim)? {
            return Err(Refusal::PrefixInUse(claim.registry).into());
        }
        PREFIXES.delete(context.rows, prefix)?;
        context.configuration_changed();
    }
    Ok(Outcome::Done)
}
