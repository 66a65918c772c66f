//! Finds the image that a name meant before another upstream took the name over. A cooldown keeps serving that image
//! until the new one is old enough.

use std::sync::Arc;
use std::time::Duration;

use roadstead_access::authorization::Candidates;
use roadstead_base::memory::ttl_cache::TtlCache;
use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::RegistryId;
use roadstead_proto::image::name::{Reference, RepositoryName};
use roadstead_proto::image::tag_history::{SeenDigest, first_image};
use roadstead_proto::limits;
use roadstead_proto::metadata::query::{Consistency, TagEntryQuery};
use roadstead_proto::metadata::{MetaError, MetaStore, MetaStoreExt as _};

use crate::metadata_cache::MetadataCache;

/// How long a result is cached. An older one is still used while the metadata is unavailable.
const TTL: Duration = Duration::from_mins(10);

/// The registry, whether the request names a host, the requested name, and the tag that it has led to.
type Key = (RegistryId, bool, RepositoryName, EntryRef);

pub(super) struct Predecessors {
    meta: Arc<dyn MetaStore>,
    metadata: Arc<MetadataCache>,
    known: TtlCache<Key, Option<EntryRef>>,
}

fn key(candidates: &Candidates, entry: &EntryRef) -> Key {
    let first = &candidates.all()[0].permit;
    (first.registry_id(), first.registry().is_narrowed, first.repository().clone(), entry.clone())
}

impl Predecessors {
    pub(super) fn new(meta: Arc<dyn MetaStore>, metadata: Arc<MetadataCache>, clock: Arc<dyn Clock>) -> Self {
        Self { meta, metadata, known: TtlCache::new(limits::NEGATIVE_ANSWERS_MAX, clock) }
    }

    /// The cached result of [`Self::read`].
    #[expect(clippy::option_option, reason = "the absence of a predecessor is cached too")]
    pub(super) fn cached(&self, candidates: &Candidates, entry: &EntryRef) -> Option<Option<EntryRef>> {
        self.known.get(&key(candidates, entry))
    }

    /// The tag that answered the name before the tag `entry` did, whose history is `history`.
    pub(super) async fn read(
        &self,
        candidates: &Candidates,
        entry: &EntryRef,
        history: &[SeenDigest],
    ) -> Result<Option<EntryRef>, MetaError> {
        let key = key(candidates, entry);
        let read = match self.by_route(candidates, entry).await {
            Ok(None) => self.at_same_host(candidates, entry, history).await,
            read => read,
        };

        let (previous, ttl) = match (read, self.known.last(&key)) {
            (Ok(previous), _) => (previous, TTL),
            (Err(_), Some(last)) => (last.answer, limits::NOT_HERE_TTL),
            (Err(error), None) => return Err(error),
        };
        self.known.insert(key, previous.clone(), ttl);
        Ok(previous)
    }

    /// Only the registry's own record counts. Any client can make a later upstream cache the name, by naming its host.
    async fn by_route(&self, candidates: &Candidates, entry: &EntryRef) -> Result<Option<EntryRef>, MetaError> {
        let Some(tag) = candidates.request.reference.as_ref().and_then(Reference::tag) else { return Ok(None) };
        let route = self.metadata.read_route(&candidates.all()[0].permit, tag, Consistency::Local).await?;
        let previous = route.and_then(|route| if route.served == *entry { route.previous } else { Some(route.served) });

        // A replacement for one team may have left a route to another tag.
        Ok(previous.filter(|previous| {
            let candidate = candidates.at(previous.upstream, &previous.repository);
            candidate.is_some_and(|candidate| candidate.tag() == previous.reference.tag())
        }))
    }

    /// Finds another upstream of the same host that has known the tag for longer, such as a mirror that fails now.
    async fn at_same_host(
        &self,
        candidates: &Candidates,
        entry: &EntryRef,
        history: &[SeenDigest],
    ) -> Result<Option<EntryRef>, MetaError> {
        let registry = &candidates.registry;
        let (Some(own), Some(tag)) = (registry.upstream(entry.upstream), entry.reference.tag()) else {
            return Ok(None);
        };
        let began = |history: &[SeenDigest]| first_image(history).map(|first| first.first_seen_at);

        for view in registry.at_host(&own.host).filter(|view| view.upstream.id != entry.upstream) {
            let query = TagEntryQuery::new(view.upstream.id, &entry.repository, tag);
            let other = self.meta.query(&query, Consistency::Local).await?;
            if other.is_some_and(|other| began(&other.history) < began(history)) {
                return Ok(Some(EntryRef { upstream: view.upstream.id, ..entry.clone() }));
            }
        }
        Ok(None)
    }
}
