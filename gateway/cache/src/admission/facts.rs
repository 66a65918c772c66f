//! Keeps the facts about digests in memory.
//!
//! Facts do not expire, so a gateway still has them during an outage of the metadata. The metadata announces every change
//! of a digest's passes. Other facts can only be outdated in a way that makes the decision stricter, and they are read
//! again before a pull is refused.

use std::sync::Arc;

use parking_lot::Mutex;
use roadstead_base::memory::bounded_cache::Cache;
use roadstead_metadata::snapshot::{RegistryView, UpstreamView};
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::image::tag_history::TagHistory;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStore, MetaStoreExt as _};
use roadstead_proto::policy::StoredEvidence;
use roadstead_proto::records::facts::{DigestFacts, FactsKey, FactsQuery, PassesChanged};
use roadstead_proto::time::Timestamp;
use tokio::sync::watch;

/// The number of digests whose facts are kept in memory. Each takes about 500 bytes.
const FACTS_IN_MEMORY: u64 = 100_000;

pub struct FactsCache {
    meta: Arc<dyn MetaStore>,
    slots: Cache<FactsKey, Slot>,
    /// The revision of the latest announcement for a digest that had no slot. The lock is held while slots are changed,
    /// so that no announcement falls between a check of this revision and the creation of a slot.
    missed: Mutex<Revision>,
    announcements: watch::Sender<()>,
}

#[derive(Clone)]
struct Slot {
    facts: Arc<DigestFacts>,
    /// The revision of the latest read or announcement.
    revision: Revision,
}

/// A query for the passes of digests in a repository, at all upstreams of `registry` that stand for the host of `view`.
pub fn query(
    registry: &RegistryView,
    view: &UpstreamView,
    repository: &RepositoryName,
    digests: Vec<Digest>,
) -> FactsQuery {
    let of_host = registry.at_host(&view.host);
    FactsQuery {
        group: registry.registry.group,
        name: view.full_name(repository),
        upstreams: of_host.map(|other| other.upstream.id).collect(),
        repository: repository.clone(),
        digests,
        with_lineage: false,
        with_platforms: false,
    }
}

/// Reads the evidence for previews of the digests in `query`, without caching it.
///
/// # Errors
/// If the metadata is unavailable.
pub async fn stored_evidence(meta: &dyn MetaStore, query: FactsQuery) -> Result<StoredEvidence, MetaError> {
    let query = FactsQuery { with_platforms: true, ..query };
    let page = meta.query(&query, Consistency::Local).await?;
    Ok(StoredEvidence::new(page.facts))
}

/// Reads the evidence for previews of a tag with this history.
///
/// # Errors
/// If the metadata is unavailable.
pub async fn tag_evidence(
    meta: &dyn MetaStore,
    registry: &RegistryView,
    view: &UpstreamView,
    repository: &RepositoryName,
    history: &TagHistory,
) -> Result<StoredEvidence, MetaError> {
    let digests = history.iter().map(|seen| seen.digest).collect();
    Ok(stored_evidence(meta, query(registry, view, repository, digests)).await?.with_history(history.clone()))
}

impl FactsCache {
    pub(super) fn new(meta: Arc<dyn MetaStore>) -> Self {
        Self {
            meta,
            slots: Cache::new(FACTS_IN_MEMORY),
            missed: Mutex::default(),
            announcements: watch::Sender::default(),
        }
    }

    pub(super) fn get(&self, key: &FactsKey) -> Option<Arc<DigestFacts>> {
        Some(self.slots.get(key)?.facts)
    }

    /// Reads facts from the metadata, and caches those that announcements will keep current.
    pub(super) async fn read(
        &self,
        query: FactsQuery,
        consistency: Consistency,
    ) -> Result<Vec<Arc<DigestFacts>>, MetaError> {
        let (group, name) = (query.group, query.name.clone());
        let page = self.meta.query(&query, consistency).await?;

        let missed = self.missed.lock();
        let mut all = Vec::new();
        for mut facts in page.facts {
            let key = FactsKey { group, name: name.clone(), digest: facts.digest };
            let known = self.slots.get(&key);
            // Without a slot, an announcement after the read may have been about this digest.
            let may_be_outdated = known.is_none() && page.revision < *missed;

            let mut revision = page.revision;
            if let Some(newer) = known.filter(|slot| slot.revision > page.revision) {
                facts.passed.clone_from(&newer.facts.passed);
                revision = newer.revision;
            }

            let facts = Arc::new(facts);
            if !may_be_outdated {
                self.slots.insert(key, Slot { facts: Arc::clone(&facts), revision });
            }
            all.push(facts);
        }
        Ok(all)
    }

    /// Notes that the upstream has just confirmed a digest.
    pub(super) fn confirm(&self, key: &FactsKey, now: Timestamp) {
        let _changing = self.missed.lock();
        if let Some(mut slot) = self.slots.get(key) {
            Arc::make_mut(&mut slot.facts).confirmed_at = Some(now);
            self.slots.insert(key.clone(), slot);
        }
    }

    /// Applies an announcement of the metadata.
    pub fn passes_changed(&self, PassesChanged { key, passed, revision }: PassesChanged) {
        let mut missed = self.missed.lock();
        match self.slots.get(&key) {
            Some(Slot { mut facts, revision: known }) if known < revision => {
                Arc::make_mut(&mut facts).passed = passed;
                self.slots.insert(key, Slot { facts, revision });
            }
            Some(_) => {}
            None => *missed = revision.max(*missed),
        }

        drop(missed);
        self.announcements.send_replace(());
    }

    /// Lets a pull that waits for a check notice the next pass.
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.announcements.subscribe()
    }

    /// Drops all facts, after the gateway has missed announcements.
    pub fn forget(&self) {
        self.slots.clear();
    }
}
