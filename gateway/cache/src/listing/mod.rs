//! The tag lists and referrer lists of a repository. A list is cached briefly, requested once for all clients, and
//! served stale while its upstream is unavailable.
//!
//! How many tags and pages an upstream may return is limited in `roadstead_upstream::requests::list_requests`.
//! `roadstead_gateway::pull::tag_list` divides the list into pages for clients.

mod referrers;
mod stored_tags;
mod tag_filter;
mod tags;

use std::sync::Arc;

use roadstead_base::limits::concurrency::{ConcurrencyLimits, Requester};
use roadstead_base::memory::ttl_cache::TtlCache;
use roadstead_proto::cache::entry::{EntryRef, TagEntry};
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::metadata::MetaStore;
use roadstead_proto::records::facts::FactsKey;
use roadstead_upstream::UpstreamClient;
use tag_filter::NewestTags;
pub use tags::ListPart;
use tags::{ListCache, ListKey, Tags};

use crate::metadata_cache::MetadataCache;
use crate::resolve::Resolver;

/// Lists tags and referrers.
pub struct Lister {
    client: Arc<UpstreamClient>,
    metadata: Arc<MetadataCache>,
    resolver: Arc<Resolver>,
    meta: Arc<dyn MetaStore>,
    clock: Arc<dyn Clock>,
    tags: ListCache,
    /// The tags that can be pulled in an outage.
    stored: TtlCache<ListKey, Tags>,
    /// The newest tags of repositories whose rules may refuse tags.
    newest: TtlCache<(GroupId, UpstreamId, RepositoryName), Arc<NewestTags>>,
    /// Limits the referrer lists that are filtered at once.
    filters: ConcurrencyLimits<Requester>,
}

const CONCURRENT_FILTERS: usize = 4;
/// The number of repositories whose newest tags are kept in memory. Each takes up to 500 kB.
const NEWEST_IN_MEMORY: u64 = 100;

impl Lister {
    /// A lister with empty caches.
    pub fn new(
        client: Arc<UpstreamClient>,
        meta: Arc<dyn MetaStore>,
        metadata: Arc<MetadataCache>,
        clock: Arc<dyn Clock>,
        resolver: Arc<Resolver>,
    ) -> Self {
        Self {
            client,
            metadata,
            resolver,
            meta,
            newest: TtlCache::new(NEWEST_IN_MEMORY, Arc::clone(&clock)),
            stored: TtlCache::new(NEWEST_IN_MEMORY, Arc::clone(&clock)),
            tags: ListCache::new(Arc::clone(&clock)),
            clock,
            filters: ConcurrencyLimits::new(CONCURRENT_FILTERS, CONCURRENT_FILTERS),
        }
    }

    /// Called when the metadata reports that a tag has changed. The tag's repository evidently exists, so a cached "not
    /// found" for its tag list is dropped.
    pub fn tag_changed(&self, tag: &EntryRef, row: &TagEntry) {
        self.tags.forget_missing(&(tag.upstream, row.upstream_epoch, tag.repository.clone()));
        self.newest.remove_if(|(_, upstream, repository)| (upstream, repository) == (&tag.upstream, &tag.repository));
    }

    /// Called when a digest has passed a check, so that its tag may be listed now.
    pub fn passes_changed(&self, key: &FactsKey) {
        self.newest.remove_if(|(group, _, repository)| *group == key.group && key.name.ends_with(repository.as_str()));
    }

    /// Drops the cached tag lists of the upstream `purged`, whose cache was cleared. With `None`, drops all lists,
    /// which is needed when this gateway has missed change notifications.
    pub fn forget(&self, purged: Option<UpstreamId>) {
        self.tags.forget(purged);
        self.stored.clear();
    }
}
