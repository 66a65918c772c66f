//! Finds the tags that have taken a name over from a tag in use. Pulls look in the other direction, from the successor.

use roadstead_proto::cache::entry::{EntryRef, TagEntry, TagKey};
use roadstead_proto::configuration::registry::{GroupId, Link, Registry, RegistryId};
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::image::name::Tag;
use roadstead_proto::image::tag_history::first_image;
use roadstead_proto::records::facts::Takeover;

use crate::resource_tables::load_resources;
use crate::rows::{Rows, RowsError};
use crate::table::{GROUPS, ROUTES};

pub(super) struct TakeoverFinder<'a> {
    rows: &'a dyn Rows,
    group: GroupId,
    /// The group's registries with their upstreams. Empty if the group has no cooldown.
    registries: Vec<(RegistryId, Vec<Upstream>)>,
}

impl<'a> TakeoverFinder<'a> {
    pub(super) fn new(rows: &'a dyn Rows, group: GroupId) -> Result<Self, RowsError> {
        let mut finder = Self { rows, group, registries: Vec::new() };
        let stored = GROUPS.get(rows, group)?;
        if !stored.is_some_and(|group| group.rules.has_cooldown()) {
            return Ok(finder);
        }

        let links = load_resources::<Link>(rows)?;
        for registry in load_resources::<Registry>(rows)?.iter().filter(|registry| registry.group == group) {
            let mut upstreams = Vec::new();
            for link in links.iter().filter(|link| link.registry == registry.id) {
                upstreams.extend(super::upstream(rows, link.upstream)?);
            }
            finder.registries.push((registry.id, upstreams));
        }
        Ok(finder)
    }

    /// The takeovers of the tag `entry`, whose row is `stored`.
    pub(super) fn of(&self, entry: &EntryRef, tag: &Tag, stored: &TagEntry) -> Result<Vec<Takeover>, RowsError> {
        let mut takeovers = Vec::new();
        for (registry, upstreams) in &self.registries {
            let Some(own) = upstreams.iter().find(|upstream| upstream.id == entry.upstream) else { continue };

            let mut successors = self.by_route(*registry, entry, tag)?;
            if successors.is_empty() {
                let name = own.full_name(self.group, &entry.repository);
                let of_host = upstreams.iter().filter(|other| other.full_name(self.group, &entry.repository) == name);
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
    fn at_same_host<'u>(
        &self,
        upstreams: impl Iterator<Item = &'u Upstream>,
        entry: &EntryRef,
        tag: &Tag,
        stored: &TagEntry,
    ) -> Result<Vec<EntryRef>, RowsError> {
        let began = |row: &TagEntry| first_image(&row.history).map(|first| first.first_seen_at);

        let mut successors = Vec::new();
        for upstream in upstreams.filter(|upstream| upstream.id != entry.upstream) {
            let other = super::tag_entry(self.rows, upstream.id, &entry.repository, tag)?;
            if other.is_some_and(|other| began(&other) > began(stored) && other.exists()) {
                successors.push(EntryRef { upstream: upstream.id, ..entry.clone() });
            }
        }
        Ok(successors)
    }
}
