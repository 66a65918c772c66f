//! Checks the limits and conflicts of the configuration after a transaction.
//!
//! As with single commands, only what the transaction has added can be refused. A configuration that is already over a
//! limit can therefore still be changed and reduced.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use roadstead_proto::configuration::ConfigurationQuota;
use roadstead_proto::configuration::registry::{GroupId, Link, Registry, RegistryId, UpstreamId};
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::metadata::refusal::Refusal;

use super::Transaction;
use crate::Context;
use crate::configuration::size_limit::{self, ConfigurationSizes};
use crate::configuration::upstreams;
use crate::resource_tables::{Resource, load_resources};
use crate::rows::{Rows, RowsError};

/// Why the result of a transaction is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Violation {
    pub refusal: Refusal,
    pub subject: Subject,
}

/// The object that a [`Violation`] is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Subject {
    Configuration,
    Registry(RegistryId),
    Upstream(UpstreamId),
}

impl Subject {
    pub(crate) fn violates(self, refusal: Refusal) -> Violation {
        Violation { refusal, subject: self }
    }
}

/// The registries, upstreams and links of a configuration.
pub(super) struct Objects {
    registries: BTreeMap<RegistryId, Registry>,
    upstreams: BTreeMap<UpstreamId, Upstream>,
    pub(super) links: Vec<Link>,
}

impl Objects {
    pub(super) fn load(rows: &dyn Rows) -> Result<Self, RowsError> {
        Ok(Self { registries: by_id(rows)?, upstreams: by_id(rows)?, links: load_resources(rows)? })
    }

    /// The number of upstreams that each registry searches in order.
    fn searched(&self) -> BTreeMap<RegistryId, usize> {
        let mut counts = BTreeMap::new();
        for link in &self.links {
            if self.upstreams.get(&link.upstream).is_some_and(|upstream| upstream.settings.is_searched()) {
                *counts.entry(link.registry).or_default() += 1;
            }
        }
        counts
    }

    /// The links through which anonymous clients pull from an upstream of another group.
    fn open_shares(&self) -> BTreeSet<(RegistryId, UpstreamId)> {
        let is_open_share = |link: &&Link| {
            let objects = self.registries.get(&link.registry).zip(self.upstreams.get(&link.upstream));
            objects.is_some_and(|(registry, upstream)| registry.anonymous_pull && registry.group != upstream.group)
        };
        self.links.iter().filter(is_open_share).map(|link| (link.registry, link.upstream)).collect()
    }
}

fn by_id<R: Resource<Id: Ord>>(rows: &dyn Rows) -> Result<BTreeMap<R::Id, R>, RowsError> {
    Ok(load_resources::<R>(rows)?.into_iter().map(|row| (row.id(), row)).collect())
}

pub(super) fn check(context: &Context<'_>, transaction: &Transaction) -> Result<Result<(), Violation>, RowsError> {
    if let Some(quota) = context.quota
        && let Err(refusal) = check_size(&transaction.sizes_before, &ConfigurationSizes::measure(context.rows)?, quota)
    {
        return Ok(Err(Subject::Configuration.violates(refusal)));
    }

    let (before, after) = (&transaction.before, &Objects::load(context.rows)?);
    Ok(check_registries(before, after, transaction.registries_max)
        .and_then(|()| check_duplicates(before, after))
        .and_then(|()| check_searched(before, after, context.searched_max.unwrap_or(usize::MAX)))
        .and_then(|()| check_open_shares(before, after, context.may_open_shared_upstreams)))
}

fn check_size(
    before: &ConfigurationSizes,
    after: &ConfigurationSizes,
    quota: ConfigurationQuota,
) -> Result<(), Refusal> {
    if after.total > before.total && after.total > quota.total {
        return Err(Refusal::ConfigurationFull(quota.total));
    }

    let group_limit = size_limit::group_limit(quota, after.total);
    let is_full = |(group, size): (&GroupId, &u64)| *size > before.of(*group).group && *size > group_limit;
    if after.groups.iter().any(is_full) { Err(Refusal::GroupFull(group_limit)) } else { Ok(()) }
}

fn check_registries(before: &Objects, after: &Objects, max: usize) -> Result<(), Violation> {
    let mut counts_before = BTreeMap::<GroupId, usize>::new();
    for registry in before.registries.values() {
        *counts_before.entry(registry.group).or_default() += 1;
    }

    // New registries have the highest IDs, so they come last.
    let mut names = BTreeMap::<GroupId, BTreeSet<&str>>::new();
    for registry in after.registries.values() {
        let of_group = names.entry(registry.group).or_default();
        if !of_group.insert(&registry.name) {
            return Err(Subject::Registry(registry.id).violates(Refusal::NameTaken));
        }
        if of_group.len() > max.max(counts_before.get(&registry.group).copied().unwrap_or(0)) {
            return Err(Subject::Registry(registry.id).violates(Refusal::TooManyRegistries(max)));
        }
    }
    Ok(())
}

fn check_duplicates(before: &Objects, after: &Objects) -> Result<(), Violation> {
    let mut alike = HashMap::<_, Vec<&Upstream>>::new();
    let configured = || after.upstreams.values().filter(|upstream| !upstream.settings.is_automatic());
    for upstream in configured() {
        alike
            .entry((upstream.group, upstream.settings.source_key(), &upstream.settings.owns))
            .or_default()
            .push(upstream);
    }

    for Upstream { id, group, settings, .. } in configured().rev() {
        let former = before.upstreams.get(id).map(|former| &former.settings);
        if former.is_some_and(|former| former.is_duplicate_of(settings) && !former.is_automatic()) {
            continue;
        }

        let mut others = alike[&(*group, settings.source_key(), &settings.owns)].iter().filter(|other| other.id != *id);
        if let Some(other) = others.find(|other| other.settings.is_duplicate_of(settings)) {
            return Err(Subject::Upstream(*id).violates(Refusal::DuplicateUpstream(other.id)));
        }
    }
    Ok(())
}

pub(super) fn check_searched(before: &Objects, after: &Objects, max: usize) -> Result<(), Violation> {
    let counts_before = before.searched();
    for (registry, count) in after.searched() {
        if count > max.max(counts_before.get(&registry).copied().unwrap_or(0)) {
            return Err(Subject::Registry(registry).violates(Refusal::TooManyUpstreams(max)));
        }
    }
    Ok(())
}

/// An admin has to confirm that anonymous clients may pull from an upstream of another group. The confirmation holds for
/// the address and account that the upstream has then.
fn check_open_shares(before: &Objects, after: &Objects, is_confirmed: bool) -> Result<(), Violation> {
    let known = before.open_shares();
    for (registry, upstream) in after.open_shares() {
        if !known.contains(&(registry, upstream)) {
            if !is_confirmed {
                return Err(Subject::Registry(registry).violates(Refusal::OpensSharedUpstream(upstream)));
            }
        } else if upstreams::gives_other_access(
            &before.upstreams[&upstream].settings,
            &after.upstreams[&upstream].settings,
        ) {
            return Err(Subject::Upstream(upstream).violates(Refusal::OpenElsewhere(registry)));
        }
    }
    Ok(())
}
