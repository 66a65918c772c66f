//! Keeps the sources of names in memory. They do not expire, because the metadata announces every change, so a gateway
//! still has them while the nodes are unavailable.

use std::sync::Arc;

use parking_lot::Mutex;
use roadstead_base::memory::bounded_cache::Cache;
use roadstead_base::single_flight::SingleFlight;
use roadstead_proto::cache::source::{RepositorySource, SourceKey, SourceQuery};
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStore, MetaStoreExt as _};

type Source = Option<Arc<RepositorySource>>;

pub struct SourceCache {
    meta: Arc<dyn MetaStore>,
    slots: Cache<SourceKey, Slot>,
    /// How often the cache has been cleared. The lock is held while a slot is changed.
    clearings: Mutex<u64>,
    reads: SingleFlight<(SourceKey, u64), Result<Source, MetaError>>,
}

#[derive(Clone)]
struct Slot {
    recorded: Source,
    /// What this gateway has asked the metadata to record instead. It uses that in the meantime.
    proposed: Source,
}

pub(crate) struct Proposed {
    pub(crate) source: Arc<RepositorySource>,
    /// The host of the recorded source.
    pub(crate) replaces: Option<Arc<str>>,
}

impl Slot {
    fn current(self) -> Source {
        self.proposed.or(self.recorded)
    }
}

impl SourceCache {
    pub(super) fn new(meta: Arc<dyn MetaStore>, capacity: u64) -> Self {
        Self { meta, slots: Cache::new(capacity), clearings: Mutex::default(), reads: SingleFlight::default() }
    }

    /// # Errors
    /// If the source is not in memory, and the metadata is unavailable.
    pub(crate) async fn get(&self, key: &SourceKey) -> Result<Source, MetaError> {
        match self.slots.get(key) {
            Some(slot) => Ok(slot.current()),
            None => Box::pin(self.read(key)).await,
        }
    }

    async fn read(&self, key: &SourceKey) -> Result<Source, MetaError> {
        let began_in = *self.clearings.lock();
        let (meta, query) = (Arc::clone(&self.meta), SourceQuery(key.clone()));
        let read = move || async move { Ok(meta.query(&query, Consistency::Local).await?.map(Arc::new)) };
        let (recorded, _) = self
            .reads
            .run((key.clone(), began_in), read)
            .await
            .map_err(|error| MetaError::Unavailable(error.to_string()))?;
        let recorded = recorded?;

        let clearings = self.clearings.lock();
        // An announcement has overtaken the read.
        if let Some(slot) = self.slots.get(key) {
            return Ok(slot.current());
        }
        if *clearings == began_in {
            self.slots.insert(key.clone(), Slot { recorded: recorded.clone(), proposed: None });
        }
        Ok(recorded)
    }

    /// Begins to use `source` in place of `before`. Returns what has to be recorded, unless another pull was first.
    pub(crate) fn propose(
        &self,
        key: &SourceKey,
        before: Option<&Arc<RepositorySource>>,
        mut source: Arc<RepositorySource>,
    ) -> Option<Proposed> {
        let _changing = self.clearings.lock();
        let slot = self.slots.get(key).unwrap_or_else(|| Slot { recorded: before.cloned(), proposed: None });

        match slot.clone().current() {
            current if current.as_ref() == before => {}
            Some(current) if current.current.host == source.current.host => return None,
            None => return None,
            // Another upstream has won a race for the name. The clients of this one still need the rest of their images.
            Some(mut current) => {
                Arc::make_mut(&mut current).add_former(source.current.clone());
                source = current;
            }
        }

        let replaces = slot.recorded.as_ref().map(|recorded| Arc::clone(&recorded.current.host));
        self.slots.insert(key.clone(), Slot { proposed: Some(Arc::clone(&source)), ..slot });
        Some(Proposed { source, replaces })
    }

    /// Whether `source` is still waiting to be recorded.
    pub(crate) fn is_proposed(&self, key: &SourceKey, source: &Arc<RepositorySource>) -> bool {
        self.slots.get(key).and_then(|slot| slot.proposed).is_some_and(|proposed| Arc::ptr_eq(&proposed, source))
    }

    /// Applies an announcement of the metadata.
    pub fn changed(&self, key: SourceKey, source: Option<RepositorySource>) {
        let _changing = self.clearings.lock();
        self.slots.insert(key, Slot { recorded: source.map(Arc::new), proposed: None });
    }

    /// Drops the recorded sources, after the gateway has missed announcements.
    pub fn forget(&self) {
        let mut clearings = self.clearings.lock();
        *clearings += 1;
        self.slots.remove_if(|_, slot| slot.proposed.is_none());
    }
}
