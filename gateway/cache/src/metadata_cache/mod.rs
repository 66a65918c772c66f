//! Caches rows of the metadata in memory. Rows are read on demand; the metadata stays authoritative.
//!
//! Keys contain the upstream's *epoch*, a number that changes when its URL or user name changes or its cache is cleared
//! (a *purge*). So all older rows become invalid as soon as the gateway applies the new configuration.
//!
//! A purge also increments a counter, the cache *generation*. A response that was requested before the increment is
//! served to its client, but not cached.

mod recent_failures;
mod rows;
mod sources;
mod tags;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use roadstead_access::authorization::Permit;
use roadstead_proto::cache::entry::{
    ContentAccess, ContentKind, Descriptor, EntryRef, ObjectKey, Route, TagEntry, TagKey,
};
use roadstead_proto::cache::object::SizedObject;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::{RegionId, UpstreamId};
use roadstead_proto::epoch::Epoch;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, RepositoryName, Tag};
use roadstead_proto::limits;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::query::{
    Consistency, ContentQuery, EntryUsageQuery, FetchedFromQuery, RouteQuery, TagEntryQuery,
};
use roadstead_proto::metadata::{MetaError, MetaStore, MetaStoreExt as _};
use roadstead_proto::time::Timestamp;
use roadstead_upstream::error::MissKind;

pub(crate) use self::recent_failures::FailedPart;
use self::recent_failures::RecentFailures;
pub use self::recent_failures::RequestKey;
pub use self::rows::{AccessibleContent, DigestLookup};
use self::rows::{ContentKey, content_key};
pub(crate) use self::sources::Proposed;
use self::sources::SourceCache;
pub use self::tags::{CachedTag, TagAnswers};
use crate::fetch::error::FetchError;
use roadstead_base::memory::bounded_cache::Cache;
use roadstead_metadata::snapshot::UpstreamView;

/// Capacity of each in-memory cache of metadata rows. A tag takes about 800 bytes, and other rows up to 500.
const METADATA_ROWS_IN_MEMORY: u64 = 100_000;

/// The most indexes that are remembered for one manifest. The metadata knows the others.
const INDEXES_IN_MEMORY: usize = 8;

/// An invalidation counter for the in-memory cache. It increases whenever this gateway learns that cache entries were
/// deleted or evicted.
///
/// A caller notes the counter before it reads a row from the metadata. The cache uses that value to reject the row if
/// it may have been deleted during the read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct CacheGeneration(u64);

/// Caches rows of the metadata in memory: tags, descriptors, and which repository may use which stored content.
pub struct MetadataCache {
    pub(crate) meta: Arc<dyn MetaStore>,
    region: RegionId,
    clock: Arc<dyn Clock>,
    content: Cache<ContentKey, AccessibleContent>,
    descriptors: Cache<ContentKey, Descriptor>,
    /// The indexes that list a manifest, the most recently loaded one first. They let a gateway admit the platforms of an
    /// index without the metadata. An index always lists the same manifests, so these entries never become invalid.
    indexes: Cache<(UpstreamId, RepositoryName, Digest), Box<[Digest]>>,
    tags: Cache<(UpstreamId, RepositoryName, Tag), CachedTag>,
    /// Unlike the other rows, they are kept when cache entries are deleted.
    pub sources: SourceCache,
    /// Recent "not found" responses of upstreams, and failed downloads.
    pub failures: RecentFailures,
    /// Repositories with at least one cached manifest. For a new tag in such a repository, the gateway first sends a
    /// HEAD request to the upstream. If the tag points to a cached manifest, no GET is needed.
    repositories: Cache<(UpstreamId, Epoch, RepositoryName), ()>,
    generation: AtomicU64,
    /// The value of the invalidation counter `generation` right after this cache was last cleared. A row is not cached
    /// if its read began at a lower value.
    purged_in: AtomicU64,
    /// Recently evicted entries, each with the value of the invalidation counter `generation` right after its eviction.
    /// This keeps a slow read of the metadata from putting an evicted entry back into the cache.
    evicted_in: Cache<ContentKey, u64>,
    /// Objects that are missing, damaged or about to be deleted. Their recorded locations are ignored until other
    /// objects replace them.
    unreadable: Cache<ObjectKey, ()>,
}

fn route_key(permit: &Permit, tag: &Tag) -> TagKey {
    TagKey { registry: permit.registry_id(), repository: permit.repository().clone(), tag: tag.clone() }
}

impl MetadataCache {
    pub fn new(meta: Arc<dyn MetaStore>, region: RegionId, clock: Arc<dyn Clock>) -> Self {
        // Same capacity as the row caches, so that every object whose location is in memory can be marked as
        // unreadable.
        let unreadable = Cache::new(METADATA_ROWS_IN_MEMORY);
        Self {
            sources: SourceCache::new(Arc::clone(&meta), METADATA_ROWS_IN_MEMORY),
            meta,
            region,
            content: Cache::new(METADATA_ROWS_IN_MEMORY),
            descriptors: Cache::new(METADATA_ROWS_IN_MEMORY),
            indexes: Cache::new(METADATA_ROWS_IN_MEMORY),
            tags: Cache::new(METADATA_ROWS_IN_MEMORY),
            failures: RecentFailures::new(Arc::clone(&clock)),
            clock,
            repositories: Cache::new(limits::TOKENS_IN_MEMORY),
            generation: AtomicU64::new(0),
            purged_in: AtomicU64::new(0),
            evicted_in: Cache::new(limits::TOKENS_IN_MEMORY),
            unreadable,
        }
    }

    pub(crate) fn region(&self) -> &RegionId {
        &self.region
    }

    pub fn generation(&self) -> CacheGeneration {
        CacheGeneration(self.generation.load(Ordering::SeqCst))
    }

    /// A number that changes whenever this cache is cleared. Concurrent requests share a lookup only if they see the
    /// same number. So no request joins a lookup from before the cache was cleared.
    pub fn last_purge(&self) -> CacheGeneration {
        CacheGeneration(self.purged_in.load(Ordering::SeqCst))
    }

    /// Where a digest is stored, and the record that lets the repository use it. Looks only in memory. `None` if the
    /// row is not there, or if the stored object is known to be unreadable.
    pub fn cached(
        &self,
        view: &UpstreamView,
        repository: &RepositoryName,
        digest: &Digest,
    ) -> Option<AccessibleContent> {
        let content = self.content.get(&content_key(view, repository, digest))?;
        if let Some(location) = content.location
            && self.is_unreadable(&location.key)
        {
            return None;
        }

        Some(content)
    }

    /// The key under which a digest is stored, if the row is in memory. The key is returned even if the object is known
    /// to be unreadable.
    pub fn recorded_object(
        &self,
        view: &UpstreamView,
        repository: &RepositoryName,
        digest: &Digest,
    ) -> Option<ObjectKey> {
        Some(self.content.get(&content_key(view, repository, digest))?.location?.key)
    }

    /// The record that an entry's repository may use a digest, if that record is in memory.
    pub fn access(&self, entry: &EntryRef, epoch: Epoch, digest: &Digest) -> Option<ContentAccess> {
        let key = ContentKey { upstream: entry.upstream, epoch, repository: entry.repository.clone(), digest: *digest };
        Some(self.content.get(&key)?.access)
    }

    /// Caches where a digest is stored and that the repository may use it. The caller has just written this to the
    /// metadata, or read it from there.
    pub fn insert(
        &self,
        view: &UpstreamView,
        repository: &RepositoryName,
        digest: &Digest,
        content: AccessibleContent,
    ) {
        if content.access.kind == ContentKind::Manifest {
            self.repositories.insert((view.upstream.id, view.upstream.epoch, repository.clone()), ());
        }
        self.content.insert(content_key(view, repository, digest), content);
    }

    /// Like `insert`, but does not keep the row if the cache was cleared or the entry was evicted since `generation`
    /// was read.
    pub fn insert_if_current(
        &self,
        generation: CacheGeneration,
        view: &UpstreamView,
        repository: &RepositoryName,
        digest: &Digest,
        content: AccessibleContent,
    ) {
        self.insert(view, repository, digest, content);

        // Insert first, and then remove the row if it is outdated. With the check first, the cache could be cleared
        // between the two steps, and the outdated row would stay.
        let key = content_key(view, repository, digest);
        let purged_in = self.purged_in.load(Ordering::SeqCst);
        let evicted_in = self.evicted_in.get(&key).unwrap_or_default();
        if generation.0 < purged_in.max(evicted_in) {
            self.content.remove(&key);
        }
    }

    pub fn has_manifests(&self, view: &UpstreamView, repository: &RepositoryName) -> bool {
        self.repositories.contains_key(&(view.upstream.id, view.upstream.epoch, repository.clone()))
    }

    /// Remembers that an object is missing, damaged or about to be deleted.
    pub fn mark_unreadable(&self, object: ObjectKey) {
        self.unreadable.insert(object, ());
    }

    /// Drops the cached rows that point to an object, after another object has replaced it.
    pub fn forget_object(&self, object: ObjectKey) {
        // Scanning all rows is slow, but rarely needed. It happens only when a write was queued for a retry, and the
        // metadata store then rejects its object.
        self.content.remove_if(|_, content| content.location.is_some_and(|location| location.key == object));
    }

    /// Schedules the deletion of a stored object. The metadata ignores the request if the object is the current copy of
    /// its digest.
    pub async fn retire(&self, object: SizedObject) -> Result<(), MetaError> {
        let region = self.region.clone();
        self.meta.propose(Command::RetireObjects { region, objects: vec![object] }).await.map(drop)
    }

    /// Whether an object is known to be missing, damaged or about to be deleted.
    pub fn is_unreadable(&self, object: &ObjectKey) -> bool {
        self.unreadable.contains_key(object)
    }

    /// Caches the descriptors that a manifest contains: those of its config and layers, or of the manifests in an
    /// index.
    pub fn insert_children(&self, view: &UpstreamView, repository: &RepositoryName, children: &[Descriptor]) {
        for child in children {
            self.descriptors.insert(content_key(view, repository, &child.digest), child.clone());
        }
    }

    /// Caches the descriptors of a manifest that has just been loaded, and remembers it as an index of its platforms.
    pub fn insert_manifest(
        &self,
        view: &UpstreamView,
        repository: &RepositoryName,
        manifest: &Digest,
        children: &[Descriptor],
    ) {
        self.insert_children(view, repository, children);

        for child in children.iter().filter(|child| child.kind == ContentKind::Manifest) {
            let mut indexes = self.indexes(view, repository, child.digest);
            indexes.retain(|index| index != manifest);
            indexes.insert(0, *manifest);
            indexes.truncate(INDEXES_IN_MEMORY);
            self.indexes.insert((view.upstream.id, repository.clone(), child.digest), indexes.as_slice().into());
        }
    }

    /// The indexes of the repository that list a manifest, as far as this gateway has loaded them.
    pub fn indexes(&self, view: &UpstreamView, repository: &RepositoryName, digest: Digest) -> Vec<Digest> {
        self.indexes.get(&(view.upstream.id, repository.clone(), digest)).unwrap_or_default().into_vec()
    }

    /// Reads the rows of a digest from the metadata, for all upstreams of a permit at once.
    pub async fn look_up(&self, permit: &Permit, digest: &Digest) -> Result<DigestLookup, MetaError> {
        self.look_up_among(&permit.registry().upstreams, permit.repository(), digest, Consistency::Local).await
    }

    /// Reads the rows of a digest from the metadata, for the upstreams in `views`. Only a linearizable read is sure to
    /// see everything that other gateways have written before.
    pub async fn look_up_among(
        &self,
        views: &[Arc<UpstreamView>],
        repository: &RepositoryName,
        digest: &Digest,
        consistency: Consistency,
    ) -> Result<DigestLookup, MetaError> {
        let query = ContentQuery {
            upstreams: views.iter().map(|view| view.upstream.id).collect(),
            repository: repository.clone(),
            digest: *digest,
            region: self.region.clone(),
        };
        let generation = self.generation();
        let response = self.meta.query(&query, consistency).await?;

        let unreadable = response.location.filter(|location| self.unreadable.contains_key(&location.key));
        let unreadable = unreadable.map(|location| location.key.token);
        let stored_size = response.location.map(|location| location.size);
        let mut lookup =
            DigestLookup { revision: response.revision, unreadable, stored_size, ..DigestLookup::default() };

        for row in response.upstreams {
            let Some(view) = views.iter().find(|view| view.upstream.id == row.upstream) else { continue };
            let access = row.access.filter(|access| access.upstream_epoch == view.upstream.epoch);
            if let Some(access) = &access
                && !response.elsewhere.is_empty()
            {
                lookup.elsewhere.with_access.push((Arc::clone(view), access.clone()));
            }
            if let (Some(access), Some(location)) = (access, response.location) {
                let content = AccessibleContent { access, location: Some(location) };
                // The row is cached even if the stored object is missing or damaged. The download that repairs the blob
                // needs the row, to tell the metadata store which object it replaces.
                self.insert_if_current(generation, view, repository, digest, content.clone());
                if unreadable.is_none() {
                    lookup.known.push((Arc::clone(view), content));
                }
            } else if response.location.is_some() && unreadable.is_none() {
                lookup.reusable_from.extend(row.reusable_from.into_iter().map(|origin| (view.upstream.id, origin)));
            }
            self.insert_children(view, repository, row.descriptor.as_slice());
        }

        lookup.elsewhere.copies = response.elsewhere;
        Ok(lookup)
    }

    /// Reads the rows of a digest from the metadata, for one upstream.
    pub async fn look_up_at(
        &self,
        view: &Arc<UpstreamView>,
        repository: &RepositoryName,
        digest: &Digest,
        consistency: Consistency,
    ) -> Result<Option<AccessibleContent>, MetaError> {
        let mut lookup = self.look_up_among(std::slice::from_ref(view), repository, digest, consistency).await?;
        Ok(lookup.known.pop().map(|(_, content)| content))
    }

    /// Notes how the download of a manifest or blob has ended, if that is a part of a cached image. An error that the
    /// upstream has not caused changes nothing.
    pub(crate) fn note_download(
        &self,
        view: &UpstreamView,
        repository: &RepositoryName,
        digest: Digest,
        error: Option<&FetchError>,
    ) {
        let Some(error) = error.filter(|error| error.is_outage()) else {
            return self.failures.forget_part(view, repository, digest);
        };
        if error.is_upstreams()
            && let Some(descriptor) = self.descriptor(view, repository, &digest)
        {
            let at = self.failures.clock.monotonic();
            let part = FailedPart { digest, kind: descriptor.kind, error: error.clone(), at };
            self.failures.part_failed(view, repository, part);
        }
    }

    /// Looks in memory for the descriptor of `digest`, as found in a manifest of this upstream and repository.
    pub fn descriptor(&self, view: &UpstreamView, repository: &RepositoryName, digest: &Digest) -> Option<Descriptor> {
        self.descriptors.get(&content_key(view, repository, digest))
    }

    /// Whether `digest` is known to belong to the repository: it is cached for the repository, or a manifest of the
    /// repository refers to it. Looks only in memory.
    pub fn knows(&self, permit: &Permit, digest: &Digest) -> bool {
        let repository = permit.repository();
        permit.registry().upstreams.iter().any(|view| {
            self.cached(view, repository, digest).is_some() || self.descriptor(view, repository, digest).is_some()
        })
    }

    /// The upstreams that have served `digest` in the repository, or else those with a manifest that refers to it.
    pub fn suppliers(&self, permit: &Permit, digest: &Digest, lookup: &DigestLookup) -> Vec<Arc<UpstreamView>> {
        let (upstreams, repository) = (permit.registry().upstreams.iter(), permit.repository());

        // Content that was fetched a moment ago may be only in memory.
        let has_served = |view: &&Arc<UpstreamView>| {
            lookup.access(view).is_some() || self.cached(view, repository, digest).is_some()
        };
        let served: Vec<_> = upstreams.clone().filter(has_served).cloned().collect();
        if !served.is_empty() {
            return served;
        }
        upstreams.filter(|view| self.descriptor(view, repository, digest).is_some()).cloned().collect()
    }

    /// Returns the upstreams to ask for `digest`, with those most likely to have it first. An upstream is likely to have
    /// it if one of its manifests refers to the digest, or if it has served the digest before. The others follow, because
    /// a manifest can refer to content that only another upstream has.
    pub fn likely_first(&self, permit: &Permit, digest: &Digest, lookup: &DigestLookup) -> Vec<Arc<UpstreamView>> {
        let mut views = permit.registry().upstreams.clone();
        views.sort_by_cached_key(|view| {
            (self.descriptor(view, permit.repository(), digest).is_none(), lookup.access(view).is_none())
        });
        views
    }

    /// Returns the in-memory state of a tag at an upstream. If there is none, an empty one is created. From then on,
    /// change notifications from the metadata keep it up to date.
    pub fn tag(&self, view: &UpstreamView, repository: &RepositoryName, tag: &Tag) -> CachedTag {
        self.tags.get_or_default(&(view.upstream.id, repository.clone(), tag.clone()))
    }

    /// Updates a tag in memory after the metadata has notified this gateway of a change.
    pub fn tag_changed(&self, entry: EntryRef, row: TagEntry) {
        if row.exists() {
            self.failures.forget_tag(&entry);
        }

        let EntryRef { upstream, repository, reference } = entry;
        if let Some(tag) = reference.tag()
            && let Some(cached) = self.tags.get(&(upstream, repository, tag.clone()))
        {
            let is_announced = true;
            cached.merge_entry(row, is_announced, self.clock.now());
        }
    }

    /// Updates a tag from the metadata, if it is in memory and the metadata is available.
    pub async fn reread_tag(&self, EntryRef { upstream, repository, reference }: &EntryRef) {
        if let Some(tag) = reference.tag()
            && let Some(cached) = self.tags.get(&(*upstream, repository.clone(), tag.clone()))
            && let Ok(Some(entry)) =
                self.meta.query(&TagEntryQuery::new(*upstream, repository, tag), Consistency::Local).await
        {
            let is_announced = false;
            cached.merge_entry(entry, is_announced, self.clock.now());
        }
    }

    /// Updates a tag of an upstream from the metadata.
    ///
    /// # Errors
    /// If the metadata is unavailable.
    pub async fn read_tag(
        &self,
        (view, cached): &(Arc<UpstreamView>, CachedTag),
        repository: &RepositoryName,
        tag: &Tag,
        consistency: Consistency,
    ) -> Result<(), MetaError> {
        let entry = EntryRef {
            upstream: view.upstream.id,
            repository: repository.clone(),
            reference: Reference::Tag(tag.clone()),
        };
        self.read_entry(&entry, cached, consistency).await
    }

    /// Updates `cached`, which is the state of the tag `entry`, from the metadata.
    ///
    /// # Errors
    /// If the metadata is unavailable.
    pub(crate) async fn read_entry(
        &self,
        entry: &EntryRef,
        cached: &CachedTag,
        consistency: Consistency,
    ) -> Result<(), MetaError> {
        let Some(tag) = entry.reference.tag() else { return Ok(()) };
        let query = TagEntryQuery::new(entry.upstream, &entry.repository, tag);
        if let Some(entry) = self.meta.query(&query, consistency).await? {
            let is_announced = false;
            cached.merge_entry(entry, is_announced, self.clock.now());
        }
        cached.mark_read();
        Ok(())
    }

    /// Looks up how a registry serves a tag. The record names the serving upstream, and the earlier upstreams that did
    /// not have the tag. `None` if nothing is recorded, or if the metadata is unavailable.
    pub async fn route(&self, permit: &Permit, tag: &Tag, consistency: Consistency) -> Option<Route> {
        self.read_route(permit, tag, consistency).await.ok()?
    }

    /// Like [`Self::route`], for callers that must tell a missing route from an unknown one.
    ///
    /// # Errors
    /// If the metadata is unavailable.
    pub async fn read_route(
        &self,
        permit: &Permit,
        tag: &Tag,
        consistency: Consistency,
    ) -> Result<Option<Route>, MetaError> {
        if permit.registry().is_narrowed {
            return Ok(None);
        }
        self.meta.query(&RouteQuery(route_key(permit, tag)), consistency).await
    }

    /// Records in the metadata which of a registry's upstreams serves a tag. Usually this is part of the write that
    /// saves an upstream's answer. A separate write is needed if the tag was served from the cache, or from a later
    /// candidate. The returned future does the write, and can be spawned.
    pub fn record_route(&self, key: TagKey, route: Route) -> impl Future<Output = ()> + use<> {
        let command = Command::RecordRoute(key, route);
        let meta = Arc::clone(&self.meta);
        async move {
            if let Err(error) = meta.propose(command).await {
                tracing::debug!(%error, "the route to a tag was not recorded: other gateways ask the upstreams again");
            }
        }
    }

    /// Whether an upstream has ever delivered anything of a repository.
    ///
    /// # Errors
    /// If the metadata is unavailable.
    pub async fn has_fetched_from(&self, view: &UpstreamView, repository: &RepositoryName) -> Result<bool, MetaError> {
        if self.has_manifests(view, repository) {
            return Ok(true);
        }
        let query = FetchedFromQuery { upstream: view.upstream.id, repository: repository.clone() };
        self.meta.query(&query, Consistency::Local).await
    }

    /// Whether the last upstream has just denied access to a manifest, and no upstream has ever served its repository.
    pub async fn is_access_denied(&self, permit: &Permit, reference: &Reference) -> bool {
        let upstreams = &permit.registry().upstreams;
        let Some(last) = upstreams.last() else { return false };
        let entry = permit.entry(last.upstream.id, reference.clone());
        let key = RequestKey { entry, kind: ContentKind::Manifest, is_named: false };
        if self.failures.last_miss(last, &key).is_none_or(|miss| miss.kind == MissKind::NotFound) {
            return false;
        }

        for view in upstreams {
            if self.has_fetched_from(view, permit.repository()).await.unwrap_or(false) {
                return false;
            }
        }
        true
    }

    /// When a client last downloaded a cache entry, as far as the gateways have reported it.
    ///
    /// # Errors
    /// If the metadata is unavailable.
    pub async fn downloaded_at(&self, entry: EntryRef) -> Result<Option<Timestamp>, MetaError> {
        let usage = self.meta.query(&EntryUsageQuery(entry), Consistency::Local).await?;
        Ok(usage.map(|usage| usage.downloaded_at))
    }

    /// Drops the cached rows of evicted entries. Other rows stay, because a full store evicts continually and clearing
    /// the whole cache each time would defeat it.
    pub fn forget_evicted(&self, entries: &[EntryRef], view_of: impl Fn(UpstreamId) -> Option<Arc<UpstreamView>>) {
        let generation = self.generation.fetch_add(1, Ordering::SeqCst) + 1;
        for EntryRef { upstream, repository, reference } in entries {
            let (Some(view), Reference::Digest(digest)) = (view_of(*upstream), reference) else { continue };
            let key = content_key(&view, repository, digest);
            self.evicted_in.insert(key.clone(), generation);
            self.content.remove(&key);
            self.descriptors.remove(&key);
        }
    }

    /// Drops all cached rows. Called when cache entries were deleted on request, or when this gateway has missed change
    /// notifications. Both are rare, and each dropped row costs only one read of the metadata.
    pub fn forget(&self) {
        let generation = self.generation.fetch_add(1, Ordering::SeqCst) + 1;
        self.purged_in.fetch_max(generation, Ordering::SeqCst);

        self.content.clear();
        self.descriptors.clear();
        self.tags.clear();
        self.repositories.clear();
        self.failures.clear();
    }
}

#[cfg(test)]
#[path = "metadata_cache_tests.rs"]
mod tests;
