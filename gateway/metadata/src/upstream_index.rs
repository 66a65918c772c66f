//! Finds the few upstreams of a long list that a pull has to look at, so that its cost does not grow with the others.
//!
//! A lookup may give more upstreams than match, but never fewer. The caller still tests each one, and a short list needs
//! no index.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use roadstead_base::memory::hasher::SeededHasher;
use roadstead_proto::configuration::registry::UpstreamId;

use crate::snapshot::UpstreamView;

/// Up to this many upstreams are read faster than they are looked up.
const UNINDEXED_MAX: usize = 8;

/// Positions in a list of upstreams. Each list of positions is sorted.
#[derive(Debug, Default)]
pub(crate) struct UpstreamIndex {
    by_id: HashMap<UpstreamId, usize, SeededHasher>,
    by_host: HashMap<Arc<str>, Vec<usize>, SeededHasher>,
    /// The upstreams that own names, by the text before the first wildcard of each pattern.
    by_owned_start: HashMap<String, Vec<usize>, SeededHasher>,
    start_lengths: BTreeSet<usize>,
    /// The upstreams that own no names.
    unrestricted: Vec<usize>,
}

impl UpstreamIndex {
    pub(crate) fn of(upstreams: &[Arc<UpstreamView>]) -> Option<Box<Self>> {
        if upstreams.len() <= UNINDEXED_MAX {
            return None;
        }

        let mut index = Self::default();
        for (position, view) in upstreams.iter().enumerate() {
            index.by_id.insert(view.upstream.id, position);
            index.by_host.entry(Arc::clone(&view.host)).or_default().push(position);

            let starts: BTreeSet<&str> = view.policy.owned_starts().collect();
            if starts.is_empty() {
                index.unrestricted.push(position);
            }
            for start in starts {
                index.start_lengths.insert(start.len());
                index.by_owned_start.entry(start.to_owned()).or_default().push(position);
            }
        }
        Some(Box::new(index))
    }

    pub(crate) fn with_id(&self, id: UpstreamId) -> Option<usize> {
        self.by_id.get(&id).copied()
    }

    pub(crate) fn at_host(&self, host: &str) -> &[usize] {
        self.by_host.get(host).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn unrestricted(&self) -> &[usize] {
        &self.unrestricted
    }

    /// The upstreams that may own a name, in any order and possibly repeated.
    pub(crate) fn possible_owners(&self, name: &str) -> impl Iterator<Item = usize> {
        let starts = self.start_lengths.iter().map_while(move |length| name.get(..*length));
        starts.filter_map(|start| self.by_owned_start.get(start)).flatten().copied()
    }
}

#[cfg(test)]
mod tests {
    use roadstead_base::secrets::encryption::Keyring;
    use roadstead_proto::configuration::Configuration;
    use roadstead_proto::configuration::registry::{GroupId, Link, LinkId, Registry, RegistryId};
    use roadstead_proto::configuration::rule::OwnedImages;
    use roadstead_proto::configuration::upstream::{Upstream, UpstreamSettings};
    use roadstead_proto::epoch::{Epoch, Revision};
    use roadstead_proto::image::name::RepositoryName;
    use roadstead_proto::time::Timestamp;

    use super::*;
    use crate::snapshot::{RegistryView, Snapshot};

    /// A registry with a thousand teams at one host, and a few upstreams with other patterns.
    fn registry() -> Arc<RegistryView> {
        let teams = (0..1000).map(|team| ("harbor.example", format!("team{team}/**")));
        let others = [
            ("quay.io", ""),
            ("registry-1.docker.io", "nginx"),
            ("a.example", "a.example/team1/app"),
            ("b.example", "*/tools"),
            ("c.example", "team1*/**"),
        ];
        let upstream = |(id, (host, pattern)): (u64, (&str, String))| {
            let owns = OwnedImages::parse(&Vec::from_iter(pattern.split_whitespace())).unwrap();
            let settings = UpstreamSettings::new(format!("u{id}"), format!("https://{host}").parse().unwrap());
            let (settings, at) = (UpstreamSettings { owns, ..settings }, Timestamp(0));
            Upstream {
                id: UpstreamId(id),
                group: GroupId(1),
                settings,
                epoch: Epoch(1),
                created_at: at,
                updated_at: at,
            }
        };
        let upstreams: Vec<_> =
            (1..).zip(teams.chain(others.map(|(host, owns)| (host, owns.to_owned())))).map(upstream).collect();

        let registry = Registry::new(RegistryId(1), GroupId(1), "all".into(), Revision(1), Timestamp(0));
        let link = |(position, one): (u32, &Upstream)| Link {
            id: LinkId(one.id.0),
            registry: registry.id,
            upstream: one.id,
            position,
        };
        let links = (1..).zip(&upstreams).map(link).collect();
        let configuration = Configuration { registries: vec![registry], upstreams, links, ..Configuration::default() };
        Arc::clone(&Snapshot::build(configuration, &Keyring::generate().unwrap()).registries[&RegistryId(1)])
    }

    fn ids<'a>(views: impl Iterator<Item = &'a Arc<UpstreamView>>) -> Vec<u64> {
        views.map(|view| view.upstream.id.0).collect()
    }

    #[test]
    fn the_index_finds_what_a_scan_finds_among_few_upstreams() {
        let indexed = registry();
        let scanned = indexed.with_upstreams(indexed.upstreams.clone());
        let index = UpstreamIndex::of(&indexed.upstreams).unwrap();

        for name in ["team1/app", "team1", "team17/tools", "team999/a/b", "nginx", "library/nginx", "x", "other/app"] {
            let repository: RepositoryName = name.parse().unwrap();
            assert_eq!(ids(indexed.owners(&repository)), ids(scanned.owners(&repository)), "{name}");
            assert_eq!(ids(indexed.open_to(&repository)), ids(scanned.open_to(&repository)), "{name}");
            assert!(index.possible_owners(name).count() <= 5, "{name}");
        }
        for host in ["harbor.example", "docker.io", "unknown.example"] {
            assert_eq!(ids(indexed.at_host(host)), ids(scanned.at_host(host)), "{host}");
        }
    }
}
