//! Finds what a group knows about a tag from its other upstreams for the same host, and from the company's.
//!
//! A tag's history belongs to one upstream. Without those of the others, the current image would be the first one at a
//! new upstream, and a cooldown would serve it at once.

use std::sync::Arc;
use std::time::Duration;

use roadstead_access::authorization::Candidates;
use roadstead_base::memory::ttl_cache::TtlCache;
use roadstead_metadata::snapshot::{RegistryView, UpstreamView};
use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::configuration::registry::{GroupId, RegistryId, UpstreamId};
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::image::tag_history::{SeenDigest, TagHistory, first_image};
use roadstead_proto::limits;
use roadstead_proto::metadata::query::{Consistency, TagEntryQuery};
use roadstead_proto::metadata::{MetaError, MetaStoreExt as _};

use crate::fetch::manifests::Manifests;

/// How long a result is cached. An older one is still used while the metadata is unavailable.
const TTL: Duration = Duration::from_mins(10);

/// A repository at an upstream.
type Place = (UpstreamId, RepositoryName);

pub(super) struct SharedHistories {
    manifests: Arc<Manifests>,
    known: TtlCache<(RegistryId, EntryRef), Arc<[SeenDigest]>>,
}

impl SharedHistories {
    pub(super) fn new(manifests: Arc<Manifests>) -> Self {
        Self { known: TtlCache::bounded(&manifests.clock), manifests }
    }

    /// The result of [`Self::read`], if that needs no I/O.
    pub(super) fn cached(
        &self,
        candidates: &Candidates,
        view: &UpstreamView,
        entry: &EntryRef,
    ) -> Option<Arc<[SeenDigest]>> {
        let key = (candidates.registry.registry.id, entry.clone());
        let known = self.known.get(&key);
        if known.is_some() || !self.other_upstreams(candidates, view, entry).is_empty() {
            return known;
        }

        self.known.insert(key, Arc::default(), TTL);
        Some(Arc::default())
    }

    /// The digests that the tag `entry` has had at the other upstreams, in any order.
    pub(super) async fn read(
        &self,
        candidates: &Candidates,
        view: &UpstreamView,
        entry: &EntryRef,
    ) -> Result<Arc<[SeenDigest]>, MetaError> {
        let key = (candidates.registry.registry.id, entry.clone());
        let read = self.histories_at(self.other_upstreams(candidates, view, entry), entry).await;

        let (seen, ttl) = match (read, self.known.last(&key)) {
            (Ok(seen), _) => (seen, TTL),
            (Err(_), Some(last)) => (last.answer, limits::NOT_HERE_TTL),
            (Err(error), None) => return Err(error),
        };
        self.known.insert(key, Arc::clone(&seen), ttl);
        Ok(seen)
    }

    async fn histories_at(&self, places: Vec<Place>, entry: &EntryRef) -> Result<Arc<[SeenDigest]>, MetaError> {
        let Some(tag) = entry.reference.tag() else { return Ok(Arc::default()) };

        let mut seen = Vec::new();
        for (upstream, repository) in places {
            let query = TagEntryQuery::new(upstream, &repository, tag);
            if let Some(other) = self.manifests.metadata.meta.query(&query, Consistency::Local).await? {
                seen.extend_from_slice(&other.history);
            }
        }
        Ok(seen.into())
    }

    /// Leaves out the upstreams that the request may use. Those serve their own images, as a
    /// [predecessor](super::predecessor).
    fn other_upstreams(&self, candidates: &Candidates, view: &UpstreamView, entry: &EntryRef) -> Vec<Place> {
        let snapshot = self.manifests.snapshots.current();
        let RegistryView { registry, policy, .. } = &*candidates.registry;
        let of_host = snapshot.upstreams_at(registry.group, &view.host).iter();
        let mut others: Vec<_> = of_host.map(|other| (*other, entry.repository.clone())).collect();

        // Under the company's cooldown, another spelling of an address, or one with a path, must not begin a new history.
        if policy.rules().any(|entry| entry.is_inherited && entry.rule.delay.is_some()) {
            let hosts = view.upstream.hosts_for_company(registry.group);
            let names: Vec<_> = hosts.iter().map(|host| FullName::new(host, &entry.repository)).collect();
            let groups = [registry.group, GroupId::COMPANY].map(|group| snapshot.upstreams_by_host.get(&group));
            for (host, ids) in groups.into_iter().flatten().flatten() {
                for other in ids.iter().filter_map(|id| snapshot.owned_upstream(*id)) {
                    for host in [&**host, &other.upstream.settings.url.normalised_host()] {
                        let paths = names.iter().filter_map(|name| name.strip_prefix(host)?.strip_prefix('/'));
                        others.extend(paths.filter_map(|path| Some((other.upstream.id, path.parse().ok()?))));
                    }
                }
            }
        }

        others.sort_unstable();
        others.dedup();
        others.retain(|(other, repository)| *other != entry.upstream && candidates.at(*other, repository).is_none());
        others
    }
}

/// Extends a history back in time: with earlier sightings of its digests, and with the digests that came before them.
pub(super) fn extended(own: &TagHistory, others: &[SeenDigest]) -> TagHistory {
    let Some(began_at) = first_image(own).map(|first| first.first_seen_at) else { return own.clone() };
    let mut earlier: Vec<_> = others.iter().filter(|seen| seen.first_seen_at < began_at).collect();
    earlier.sort_by_key(|seen| std::cmp::Reverse(seen.first_seen_at));

    let mut history = own.to_vec();
    for seen in earlier {
        match history.iter_mut().find(|known| known.digest == seen.digest) {
            Some(known) => {
                known.first_seen_at = seen.first_seen_at;
                known.last_seen_at = known.last_seen_at.max(seen.last_seen_at);
            }
            None => history.push(*seen),
        }
    }
    history.into_iter().collect()
}
