//! Applies what a person's change of upstreams means for [automatic upstreams](super::automatic_upstreams).
//!
//! The hosts of each registry are compared before and after the change, so it does not matter which commands make it:
//!
//! - A host that has lost its last upstream is remembered, and gets no automatic one.
//! - A host that has an upstream for all its names again is forgotten.
//! - An upstream without `owns` replaces the automatic upstream of its host.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use roadstead_proto::configuration::registry::{Link, Registry, RegistryId};
use roadstead_proto::configuration::upstream::{AutomaticHost, Upstream};
use roadstead_proto::image::namespace::Namespace;
use roadstead_proto::metadata::outcome::Outcome;

use crate::resource_tables::load_resources;
use crate::rows::{Rows, RowsError};
use crate::table::REGISTRIES;
use crate::{ApplyError, Context};

/// The normalised hosts that the upstreams of each registry stand for.
#[derive(Default)]
pub(crate) struct ServedHosts(BTreeMap<RegistryId, HashMap<Namespace, Service>>);

/// How a registry serves one host.
#[derive(Default)]
struct Service {
    automatic: Option<Link>,
    /// Whether a person's upstream is responsible for all names of the host.
    is_configured: bool,
}

impl ServedHosts {
    pub(crate) fn load(rows: &dyn Rows) -> Result<Self, RowsError> {
        let registries: Vec<Registry> = load_resources(rows)?;
        let groups: HashMap<_, _> = registries.iter().map(|registry| (registry.id, registry.group)).collect();
        let upstreams: Vec<Upstream> = load_resources(rows)?;
        let upstreams: HashMap<_, _> = upstreams.iter().map(|upstream| (upstream.id, upstream)).collect();

        let mut all = Self::default();
        for link in load_resources::<Link>(rows)? {
            let (Some(group), Some(upstream)) = (groups.get(&link.registry), upstreams.get(&link.upstream)) else {
                continue;
            };
            for host in upstream.naming_for(*group).namespaces() {
                let service = all.0.entry(link.registry).or_default().entry(host.normalised()).or_default();
                if link.is_automatic() {
                    service.automatic = Some(link);
                } else {
                    service.is_configured |= upstream.settings.owns.patterns().is_empty();
                }
            }
        }
        Ok(all)
    }

    fn of(&self, registry: RegistryId) -> impl Iterator<Item = (&Namespace, &Service)> {
        self.0.get(&registry).into_iter().flatten()
    }

    /// Whether a registry has an upstream for all names of a host.
    pub(super) fn covers(&self, registry: RegistryId, host: &Namespace) -> bool {
        let service = self.0.get(&registry).and_then(|hosts| hosts.get(host));
        service.is_some_and(|service| service.is_configured || service.automatic.is_some())
    }
}

/// Runs a command that may change the hosts of registries. A transaction compares them only at its end.
pub(crate) fn change(
    context: &mut Context<'_>,
    command: impl FnOnce(&mut Context<'_>) -> Result<Outcome, ApplyError>,
) -> Result<Outcome, ApplyError> {
    // The comparison decodes all upstreams twice.
    if context.is_in_transaction() || !is_in_use(context)? {
        return command(context);
    }

    let before = ServedHosts::load(context.rows)?;
    let outcome = command(context)?;
    reconcile(context, &before)?;
    Ok(outcome)
}

/// Whether any registry has the setting, or anything that is left from it.
fn is_in_use(context: &Context<'_>) -> Result<bool, RowsError> {
    let is_concerned = |registry: &Registry| registry.auto_upstreams || !registry.removed_hosts.is_empty();
    Ok(context.all::<Registry>()?.iter().any(is_concerned) || context.all::<Link>()?.iter().any(Link::is_automatic))
}

/// Changes nothing in a registry that has never had `auto_upstreams`, as the logs of earlier versions require.
pub(crate) fn reconcile(context: &mut Context<'_>, before: &ServedHosts) -> Result<(), RowsError> {
    let after = ServedHosts::load(context.rows)?;

    for registry in context.all::<Registry>()? {
        let replaced = after.of(registry.id).filter(|(_, service)| service.is_configured);
        let replaced: BTreeSet<_> =
            replaced.filter_map(|(_, service)| service.automatic).map(|link| (link.id, link.upstream)).collect();
        for (link, upstream) in replaced {
            context.delete::<Link>(link)?;
            context.delete::<Upstream>(upstream)?;
        }

        let removed_hosts = removed_hosts(&registry, before, &after);
        if removed_hosts != registry.removed_hosts {
            REGISTRIES.put(context.rows, registry.id, &Registry { removed_hosts, ..registry })?;
        }
    }
    Ok(())
}

fn removed_hosts(registry: &Registry, before: &ServedHosts, after: &ServedHosts) -> Vec<Namespace> {
    let served: HashSet<&Namespace> = after.of(registry.id).map(|(host, _)| host).collect();
    let mut hosts = registry.removed_hosts.clone();

    for (host, service) in before.of(registry.id) {
        // An upstream with `owns` that stays behind does not undo the removal of the one for all other names.
        let is_lost =
            if before.covers(registry.id, host) { !after.covers(registry.id, host) } else { !served.contains(host) };
        let is_tracked = registry.auto_upstreams || service.automatic.is_some();
        if is_lost && is_tracked && AutomaticHost::new(host).is_ok() {
            hosts.push(host.clone());
        }
    }

    hosts.retain(|host| !after.covers(registry.id, host));
    hosts.sort_by(|one, other| one.as_str().cmp(other.as_str()));
    hosts.dedup();
    hosts
}
