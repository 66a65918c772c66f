//! Derives sources from the data of releases 0.1 and 0.2, which recorded only a route for each tag.
//!
//! The routes of a name show which upstreams have served it. A repository that was pulled only by digest has none, so the
//! cache entries of an upstream count too if they may be private.

use std::collections::BTreeSet;

use roadstead_proto::cache::source::{FORMER_SOURCES_MAX, RepositorySource, SourceHost, SourceKey};
use roadstead_proto::configuration::registry::{Link, Registry, RegistryId, UpstreamId};
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::day::Day;
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::limits;

use crate::read;
use crate::resource_tables::load_resources;
use crate::rows::{Rows, RowsError};
use crate::table::{CONTENT_ACCESS, COUNTERS, REGISTRIES, ROUTES, TAGS};

/// The most names that one command examines. Each may have thousands of routes.
const NAMES_AT_ONCE: usize = 100;

pub(super) struct Batch {
    /// The names that were examined, in order.
    pub(super) sources: Vec<(SourceKey, Option<RepositorySource>)>,
    pub(super) is_last: bool,
}

/// Examines the names that follow `after`.
pub(super) fn next_batch(rows: &dyn Rows, after: Option<&SourceKey>) -> Result<Batch, RowsError> {
    let mut sources = Vec::new();
    for Registry { id: registry, .. } in load_resources(rows)? {
        let mut last = match after {
            Some(after) if registry < after.registry => continue,
            Some(after) if registry == after.registry => Some(after.repository.clone()),
            _ => None,
        };
        let Some(lineup) = Lineup::read(rows, registry)? else { continue };

        while let Some(repository) = lineup.next_name(rows, last.as_ref())? {
            if sources.len() == NAMES_AT_ONCE {
                return Ok(Batch { sources, is_last: false });
            }

            let source = lineup.source_of(rows, &repository)?;
            sources.push((SourceKey { registry, repository: repository.clone() }, source));
            last = Some(repository);
        }
    }
    Ok(Batch { sources, is_last: true })
}

/// The upstreams that a registry asks for names without a host, in order.
pub(super) struct Lineup {
    registry: Registry,
    upstreams: Vec<Upstream>,
}

impl Lineup {
    pub(super) fn read(rows: &dyn Rows, id: RegistryId) -> Result<Option<Self>, RowsError> {
        let Some(registry) = REGISTRIES.get(rows, id)? else { return Ok(None) };
        let mut links: Vec<Link> = load_resources(rows)?;
        links.retain(|link| link.registry == id);
        links.sort_by_key(|link| link.position);

        let mut upstreams = Vec::new();
        for link in links {
            let upstream = read::upstream(rows, link.upstream)?;
            upstreams.extend(upstream.map(|upstream| upstream.used_by(registry.group)));
        }
        upstreams.retain(|upstream| !upstream.settings.needs_host());
        Ok(Some(Self { registry, upstreams }))
    }

    /// The first name after `last` that has a route or a cache entry.
    fn next_name(&self, rows: &dyn Rows, last: Option<&RepositoryName>) -> Result<Option<RepositoryName>, RowsError> {
        let mut names = Vec::new();

        let after = last.map(|last| ROUTES.end_of((self.registry.id, last)));
        if let Some(route) = ROUTES.first(rows, (self.registry.id,), after.as_deref())? {
            names.push(route.key()?.repository);
        }

        for Upstream { id, .. } in &self.upstreams {
            let after = last.map(|last| TAGS.end_of((*id, last)));
            if let Some(tag) = TAGS.first(rows, (*id,), after.as_deref())? {
                names.push(tag.key()?.1);
            }

            let after = last.map(|last| CONTENT_ACCESS.end_of((*id, last)));
            if let Some(content) = CONTENT_ACCESS.first(rows, (*id,), after.as_deref())? {
                names.push(content.key()?.1);
            }
        }
        Ok(names.into_iter().min())
    }

    pub(super) fn source_of(
        &self,
        rows: &dyn Rows,
        name: &RepositoryName,
    ) -> Result<Option<RepositorySource>, RowsError> {
        // Docker Hub is asked last for a name of one word, as an official image.
        let mut order: Vec<_> = self.upstreams.iter().collect();
        order.sort_by_key(|upstream| self.is_official_at(upstream, name));

        let mut servers = self.servers(rows, &order, name)?;
        // If both kinds have served the name, a stranger may have taken it over from the company's registry.
        servers.sort_by_key(|upstream| upstream.settings.is_public() || name.is_official());

        let mut hosts: Vec<SourceHost> = Vec::new();
        for upstream in &servers {
            let host = self.host(upstream);
            if hosts.iter().all(|known| *known.host != *host) {
                hosts.push(SourceHost { host: host.into(), upstream: upstream.id });
            }
        }
        let (Some(first), Some((current, former))) = (servers.first(), hosts.split_first()) else { return Ok(None) };

        let ahead = order.iter().take_while(|upstream| self.host(upstream) != *current.host);
        Ok(Some(RepositorySource {
            current: current.clone(),
            former: former.iter().take(FORMER_SOURCES_MAX).cloned().collect(),
            passed: ahead.filter(|upstream| upstream.settings.is_searched()).map(|upstream| upstream.id).collect(),
            is_private: first.settings.keeps_private(name) && !self.is_official_at(first, name),
            used_on: Day::of(COUNTERS.get(rows, ())?.unwrap_or_default().now),
        }))
    }

    /// The upstreams of `order` that have served a name.
    fn servers<'a>(
        &self,
        rows: &dyn Rows,
        order: &[&'a Upstream],
        name: &RepositoryName,
    ) -> Result<Vec<&'a Upstream>, RowsError> {
        let official = name.official();
        let mut routed = BTreeSet::<UpstreamId>::new();
        for row in ROUTES.rows_under(rows, (self.registry.id, name), limits::REMOVAL_STEP) {
            // A route to another repository is that of a replacement.
            let served = row?.value()?.served;
            if served.repository == *name || Some(&served.repository) == official.as_ref() {
                routed.insert(served.upstream);
            }
        }

        let mut servers = Vec::new();
        for &upstream in order {
            // Pulls that name the host leave cache entries too, so entries count only where no route contradicts them.
            let is_uncontested = if upstream.settings.is_public() { routed.is_empty() } else { servers.is_empty() };
            let may_count = is_uncontested && upstream.settings.keeps_private(name);
            if routed.contains(&upstream.id) || (may_count && read::has_repository(rows, upstream.id, name)?) {
                servers.push(upstream);
            }
        }
        Ok(servers)
    }

    fn host(&self, upstream: &Upstream) -> String {
        upstream.host_for(self.registry.group)
    }

    fn is_official_at(&self, upstream: &Upstream, name: &RepositoryName) -> bool {
        name.has_one_segment() && upstream.naming_for(self.registry.group).is_docker_hub()
    }
}
