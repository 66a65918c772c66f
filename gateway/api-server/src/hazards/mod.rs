//! Finds the hazards of a change by comparing the configuration before and after it, so that it does not matter which
//! client or endpoint makes the change.
//!
//! What matters only to images in use is a hazard only if there are any. Setting up a registry with new upstreams
//! therefore asks nothing, unless it publishes an account, escapes a rule, gives up owned names or puts them under a
//! cooldown.

mod access;
pub(crate) mod admission;
mod displacement;
mod falling_through;
mod first_pulls;
mod lineup;
mod missed_rules;
mod moved_images;
mod owned_names;
pub(crate) mod pins;
mod plans;
mod policy_changes;
mod replacements;
mod rules;
#[cfg(test)]
mod sample;
mod usage;

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use roadstead_access::authentication::AuthenticatedPrincipal;
use roadstead_access::authorization::is_open;
use roadstead_api::cache_is_lost;
use roadstead_api::hazard::{Hazard, HazardKind};
use roadstead_base::config::AnonymousPull;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{GroupId, Registry, RegistryId, UpstreamId};
use roadstead_proto::configuration::rule::Effect;
use roadstead_proto::configuration::token::Role;
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::metadata::query::{Consistency, EntryCountsQuery};
use roadstead_proto::metadata::{MetaError, MetaStoreExt as _};

pub(crate) use self::displacement::Displacement;
use self::lineup::Lineup;
use self::owned_names::OwnedNames;
use self::plans::Plans;
use self::policy_changes::PolicyChange;
use self::replacements::Lookups;
use self::usage::Usage;
use crate::services::CommonServices;
use crate::sources::{self, Sources};

/// Compares configurations for one caller. It reads the images in use of each group, and the sources of each registry,
/// at most once.
pub(crate) struct Examiner {
    common: Arc<CommonServices>,
    caller: AuthenticatedPrincipal,
    usage: HashMap<GroupId, Arc<Usage>>,
    sources: HashMap<RegistryId, Arc<Sources>>,
    lookups: Lookups,
}

impl Examiner {
    pub(crate) fn new(common: Arc<CommonServices>, caller: AuthenticatedPrincipal) -> Self {
        Self { common, caller, usage: HashMap::new(), sources: HashMap::new(), lookups: Lookups::default() }
    }

    /// The private names that a change newly displaces. Those of other groups are not the caller's to give away.
    pub(crate) async fn displaced(&mut self, before: &Configuration, after: &Configuration) -> Vec<Displacement> {
        let mut displaced = Vec::new();
        for (old, new) in Lineup::rerouted(before, after) {
            if !self.caller.can_see(new.registry.group) {
                continue;
            }

            let sources = self.sources(new.registry.id).await;
            if sources.values().any(|source| source.is_private) {
                displaced.extend(displacement::find(&Plans::new(&old, &new, &self.common.keyring), &sources).await);
            }
        }
        displaced
    }

    /// `displaced` are the private names whose sources the change would forget. `open_shared_upstreams` is the request's
    /// parameter, with which an admin has already confirmed that the upstreams of other groups become public.
    pub(crate) async fn hazards(
        &mut self,
        before: &Configuration,
        after: &Configuration,
        displaced: &[Displacement],
        open_shared_upstreams: bool,
    ) -> Result<Vec<Hazard>, MetaError> {
        // Only admins may change or see who signs in.
        let mut found = if self.caller.role == Role::Admin { access::hazards(before, after) } else { Vec::new() };
        found.extend(displaced.iter().map(|names| names.hazard.clone()));

        let (old_lineups, new_lineups) = (Lineup::all(before), Lineup::all(after));
        let owned = OwnedNames::all(&old_lineups);
        let policies = LazyLock::new(|| after.policies());
        let now = self.common.clock.now();
        let mut renamed = Vec::new();
        for (id, new) in &new_lineups {
            // A transaction can create a registry together with its upstreams.
            let empty = Lineup::new(new.registry, []);
            let old = old_lineups.get(id).unwrap_or(&empty);
            if old.registry.name != new.registry.name {
                renamed.push([old.registry, new.registry]);
            }
            if old != new {
                found.extend(self.published_accounts(old, new, open_shared_upstreams));
                found.extend(lineup::lost_ownership(old, new));
                if old_lineups.contains_key(id) {
                    found.extend(self.changed_pulls(old, new, displaced).await);
                }

                let group = after.groups.iter().find(|group| group.id == new.registry.group);
                if let Some(group) = group.filter(|group| self.caller.can_see(group.id)) {
                    found.extend(owned_names::in_cooldown(&owned, new, group, || policies.of(group.id), now));
                }

                for group in &after.groups {
                    if [new.registry.group, GroupId::COMPANY].contains(&group.id) && self.caller.can_see(group.id) {
                        found.extend(missed_rules::hazards(old, new, group, now));
                    }
                }
            }
        }

        found.extend(self.lost_caches(before, after).await?);

        let mut changes = Vec::new();
        for change in PolicyChange::all(before, after, &renamed, now) {
            if self.caller.can_see(change.group.id) {
                let usage = self.usage(change.group.id).await;
                changes.push((change, usage));
            }
        }
        found.extend(rules::hazards(&self.common, after, &changes).await);
        found.extend(replacements::hazard(&self.common, after, &changes, &mut self.lookups).await);

        let mut hazards = Vec::new();
        for hazard in found {
            if !hazards.contains(&hazard) {
                hazards.push(hazard);
            }
        }
        Ok(hazards)
    }

    fn published_accounts(&self, old: &Lineup<'_>, new: &Lineup<'_>, open_shared_upstreams: bool) -> Vec<Hazard> {
        let is_public = |registry: &Registry| is_open(registry, self.common.anonymous_pull == AnonymousPull::On);
        if !is_public(new.registry) {
            return Vec::new();
        }

        let registry = if self.caller.can_see(new.registry.group) {
            format!("the registry `{}`", new.registry.name)
        } else {
            "another group's registry".to_owned()
        };

        let mut hazards = Vec::new();
        for upstream in &new.upstreams {
            let was_public = is_public(old.registry)
                && old
                    .upstream(upstream.id)
                    .is_some_and(|former| has_same_access(former, upstream) && !opens_names(former, upstream));
            let is_confirmed = open_shared_upstreams && self.caller.role == Role::Admin && new.is_shared(upstream);
            if upstream.settings.has_account() && !was_public && !is_confirmed {
                let message = format!(
                    "Clients of {registry} could then pull, without a token, everything that the account of `{}` can \
                     read.",
                    upstream.settings.name
                );
                hazards.push(Hazard { kind: HazardKind::AccountPublished, message });
            }
        }
        hazards
    }

    /// The hazards of a registry's upstreams that matter only if it is in use.
    async fn changed_pulls(&mut self, old: &Lineup<'_>, new: &Lineup<'_>, displaced: &[Displacement]) -> Vec<Hazard> {
        let registry = new.registry;
        // The pulls of another group are not the caller's to know.
        if !old.is_rerouted_in(new) || !self.caller.can_see(registry.group) {
            return Vec::new();
        }

        let usage = self.usage(registry.group).await;
        let pulled = usage.of_upstreams(|upstream| old.upstream(upstream).is_some());
        let plans = Plans::new(old, new, &self.common.keyring);
        let sources = self.sources(registry.id).await;
        let mut hazards = Vec::from_iter(falling_through::hazard(&plans, &sources).await);
        if pulled.is_empty() && !usage.is_incomplete {
            return hazards;
        }

        let displaced = displaced.iter().filter(|names| names.registry == registry.id);
        let forgotten = displaced.flat_map(|names| &names.repositories).collect();

        hazards.extend(first_pulls::hazards(&plans));
        hazards.extend(moved_images::hazards(&plans, &pulled, &sources, &forgotten).await);
        if usage.is_incomplete {
            hazards.push(plans.hazard(HazardKind::SourceChanged, moved_images::NOT_ALL_EXAMINED));
        }
        for (former, upstream) in lineup::changed_filters(old, new) {
            hazards.extend(rules::filtered_out(former, upstream, registry.group, &usage).await);
        }
        usage.name_gap(&mut hazards);
        hazards
    }

    /// Deleting an upstream is no hazard, because that names what it deletes.
    async fn lost_caches(&self, before: &Configuration, after: &Configuration) -> Result<Vec<Hazard>, MetaError> {
        let epochs: HashMap<UpstreamId, _> =
            after.upstreams.iter().map(|upstream| (upstream.id, upstream.epoch)).collect();
        let emptied: Vec<&Upstream> = before
            .upstreams
            .iter()
            .filter(|upstream| epochs.get(&upstream.id).is_some_and(|epoch| *epoch != upstream.epoch))
            .collect();
        if emptied.is_empty() {
            return Ok(Vec::new());
        }

        let counts = self.common.meta.query(&EntryCountsQuery, Consistency::Local).await?.0;
        let mut hazards = Vec::new();
        for upstream in emptied {
            if counts.iter().any(|(id, count)| *id == upstream.id && count.epoch == upstream.epoch && count.entries > 0)
            {
                hazards.push(Hazard { kind: HazardKind::CacheLost, message: cache_is_lost(&upstream.settings.name) });
            }
        }
        Ok(hazards)
    }

    async fn usage(&mut self, group: GroupId) -> Arc<Usage> {
        if let Some(usage) = self.usage.get(&group) {
            return Arc::clone(usage);
        }

        let usage = Arc::new(Usage::read(&self.common, group).await);
        self.usage.insert(group, Arc::clone(&usage));
        usage
    }

    /// A registry whose sources cannot be read counts as having none. The change may be urgent, and its private names
    /// then keep their sources.
    async fn sources(&mut self, registry: RegistryId) -> Arc<Sources> {
        if let Some(sources) = self.sources.get(&registry) {
            return Arc::clone(sources);
        }

        let sources = Arc::new(sources::read_all(&self.common, registry).await.unwrap_or_default());
        self.sources.insert(registry, Arc::clone(&sources));
        sources
    }
}

/// Whether both have the same address and account. A new password alone opens nothing.
fn has_same_access(old: &Upstream, new: &Upstream) -> bool {
    let (old, new) = (&old.settings, &new.settings);
    let usernames = [old, new].map(|settings| settings.credentials.as_ref().map(|credentials| &credentials.username));
    old.url == new.url && old.auth == new.auth && usernames[0] == usernames[1]
}

/// Whether a `deny` filter or the last `allow` filter is deleted, so that the upstream serves names that it has withheld.
fn opens_names(old: &Upstream, new: &Upstream) -> bool {
    let has_allow_list =
        |upstream: &Upstream| upstream.settings.rules.as_slice().iter().any(|filter| filter.effect == Effect::Allow);
    (has_allow_list(old) && !has_allow_list(new)) || lineup::lifted_denials(old, new).next().is_some()
}
