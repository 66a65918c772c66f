//! Finds the tags that have taken a name over from a tag in use. Pulls look in the other direction, from the successor.

use std::collections::BTreeMap;

use roadstead_proto::cache::entry::{EntryRef, TagEntry, TagKey};
use roadstead_proto::configuration::registry::{GroupId, Link, Registry, RegistryId, UpstreamId};
use roadstead_proto::image::name::Tag;
use roadstead_proto::image::tag_history::first_image;
use roadstead_proto::records::facts::Takeover;

use crate::policy::StoredPolicies;
use crate::resource_tables::load_resources;
use crate::rows::{Rows, RowsError};
use crate::table::ROUTES;

pub(super) struct TakeoverFinder<'a> {
    rows: &'a dyn Rows,
    /// The group's registries, with the host of each of their upstreams. Empty if no cooldown applies in the group.
    registries: Vec<(RegistryId, BTreeMap<UpstreamId, String>)>,
}

impl<'a> TakeoverFinder<'a> {
    pub(super) fn new(rows: &'a dyn Rows, group: GroupId) -> Result<Self, RowsError> {
        let mut finder = Self { rows, registries: Vec::new() };
        let policies = StoredPolicies::load(rows)?;
        if !policies.of(group).has_cooldown() {
            return Ok(finder);
        }

        let links = load_resources::<Link>(rows)?;
        for registry in load_resources::<Registry>(rows)?.iter().filter(|registry| registry.group == group) {
            let hosts = links.iter().filter(|link| link.registry == registry.id).filter_map(|link| {
                let (_, host) = policies.users(link.upstream).find(|(user, _)| *user == group)?;
                Some((link.upstream, host.to_owned()))
            });
            finder.registries.push((registry.id, hosts.collect()));
        }
        Ok(finder)
    }

    /// The takeovers of the tag `entry`, whose row is `stored`.
    pub(super) fn of(&self, entry: &EntryRef, tag: &Tag, stored: &TagEntry) -> Result<Vec<Takeover>, RowsError> {
        let mut takeovers = Vec::new();
        for (registry, hosts) in &self.registries {
            let Some(own) = hosts.get(&entry.upstream) else { continue };

            let mut successors = self.by_route(*registry, entry, tag)?;
            if successors.is_empty() {
                let of_host = hosts.iter().filter(|(_, host)| *host == own).map(|(upstream, _)| *upstream);
                successors = self.at_same_host(of_host, entry, tag, stored)?;
            }

            for successor in successors {
                let row = super::tag_entry(self.rows, successor.upstream, &successor.repository, tag)?;
                takeovers.extend(row.map(|row| Takeover { registry: *registry, successor, history: row.history }));
            }
        }
        Ok(takeovers)
    }

    /// Routes are stored under the requested name, which for an official image may lack `library/`.
    fn by_route(&self, registry: RegistryId, entry: &EntryRef, tag: &Tag) -> Result<Vec<EntryRef>, RowsError> {
        let short = entry.repository.as_str().strip_prefix("library/").and_then(|short| short.parse().ok());

        let mut successors = Vec::new();
        for repository in [entry.repository.clone()].into_iter().chain(short) {
            let key = TagKey { registry, repository, tag: tag.clone() };
            let route = ROUTES.get(self.rows, key)?;
            let route = route.filter(|route| route.previous.as_ref() == Some(entry) && route.served != *entry);
            successors.extend(route.map(|route| route.served));
        }
        Ok(successors)
    }

    /// A request that names its host leaves no route. Its successor is an upstream of that host that got the tag later, and
    /// still has it.
    fn at_same_host(
        &self,
        upstreams: impl Iterator<Item = UpstreamId>,
        entry: &EntryRef,
        tag: &Tag,
        stored: &TagEntry,
    ) -> Result<Vec<EntryRef>, RowsError> {
        let began = |row: &TagEntry| first_image(&row.history).map(|first| first.first_seen_at);

        let mut successors = Vec::new();
        for upstream in upstreams.filter(|upstream| *upstream != entry.upstream) {
            let other = super::tag_entry(self.rows, upstream, &entry.repository, tag)?;
            if other.is_some_and(|other| began(&other) > began(stored) && other.exists()) {
                successors.push(EntryRef { upstream, ..entry.clone() });
            }
        }
        Ok(successors)
    }
}
