//! Tells the pulls of images from requests that only read their metadata.
//!
//! A pull is completed by [prefetching](crate::fetch::prefetch), and puts its [platform in use](crate::platforms). A tool
//! that looks for the newest build begins like a pull, with a manifest and a configuration, but goes on to the next tag
//! instead of a layer. A client's first images of a repository therefore count as pulls at once. After several in a row
//! without a layer, an image counts only when the client requests one of its layers.
//!
//! Waiting for a layer in every case would miss the clients that have all layers, and those whose requests reach
//! different gateways.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use roadstead_access::authorization::{Candidates, Permit};
use roadstead_base::headers::cache_status::CacheStatus;
use roadstead_base::limits::concurrency::{ClientKey, ConcurrencyLimits};
use roadstead_base::memory::bounded_cache::Cache;
use roadstead_base::memory::ttl_cache::TtlCache;
use roadstead_base::oci::manifest;
use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, RepositoryName};
use roadstead_proto::metadata::MetaStoreExt as _;
use roadstead_proto::metadata::query::{CachedEntryQuery, Consistency};
use roadstead_proto::{limits, trace};
use tokio_util::task::TaskTracker;
use tracing::debug;

use crate::fetch::error::FetchError;
use crate::fetch::manifests::{Manifest, Manifests};
use crate::fetch::prefetch::{PrefetchScope, Prefetcher, is_configuration};
use crate::platforms::StoredImages;
use crate::resolve::{Resolved, Resolver};

/// This many images in a row count as pulls although the client requests no layer.
const IMAGES_WITHOUT_LAYERS: u64 = 5;
/// A client that has caused this many downloads of manifests in a row without requesting a layer does not get the last
/// part of a pull limit. A pull needs up to three, and a client may begin several pulls at once.
const DOWNLOADS_WITHOUT_LAYERS: u64 = 20;
/// How long further requests for an image change nothing.
const REMEMBERED_FOR: Duration = Duration::from_hours(1);
/// The capacity of each cache. An entry takes about 200 bytes.
const ENTRIES_IN_MEMORY: u64 = 100_000;
/// The most pulls of one group that wait to be recorded. Any other is recorded when it is repeated.
const PENDING_MAX: usize = 1000;

type Client = (GroupId, ClientKey);

pub struct Pulls {
    manifests: Arc<Manifests>,
    /// `None` if prefetching is off.
    prefetcher: Option<Arc<Prefetcher>>,
    tasks: TaskTracker,
    streaks: Cache<(Client, UpstreamId, RepositoryName), Arc<Streak>>,
    /// Whether a client's request for an image has counted as a pull.
    images: TtlCache<(Client, EntryRef), bool>,
    /// For the layers of the images that have not: the one that the client has read last.
    awaited_layers: Cache<(Client, Digest), EntryRef>,
    /// The manifests whose platform has been recorded.
    recorded: TtlCache<(GroupId, EntryRef), ()>,
    pending: ConcurrencyLimits<GroupId>,
}

/// What a client has requested from a repository since its last layer.
#[derive(Default)]
struct Streak {
    images: AtomicU64,
    /// The manifests that had to be downloaded from the upstream.
    downloads: AtomicU64,
}

fn client_of(permit: &Permit) -> Client {
    (permit.group(), permit.client().clone())
}

fn streak_key(permit: &Permit, upstream: UpstreamId) -> (Client, UpstreamId, RepositoryName) {
    (client_of(permit), upstream, permit.repository().clone())
}

impl Pulls {
    pub fn new(resolver: &Resolver, prefetcher: Option<Arc<Prefetcher>>, tasks: TaskTracker) -> Arc<Self> {
        let manifests = resolver.manifests();
        Arc::new(Self {
            streaks: Cache::new(ENTRIES_IN_MEMORY),
            images: TtlCache::new(ENTRIES_IN_MEMORY, Arc::clone(&manifests.clock)),
            awaited_layers: Cache::new(ENTRIES_IN_MEMORY),
            recorded: TtlCache::new(ENTRIES_IN_MEMORY, Arc::clone(&manifests.clock)),
            pending: ConcurrencyLimits::new(8 * PENDING_MAX, PENDING_MAX),
            manifests,
            prefetcher,
            tasks,
        })
    }

    /// Keeps the last part of an upstream's pull limit from a client that only reads metadata.
    ///
    /// # Errors
    /// If such a client requests a manifest that is not cached, and little of the limit is left.
    pub async fn spare_pull_limit(&self, candidates: &Candidates) -> Result<(), FetchError> {
        for candidate in candidates.all() {
            if let Some(reference) = candidate.manifest() {
                self.spare_limits_of(&candidate.permit, &reference).await?;
            }
        }
        Ok(())
    }

    async fn spare_limits_of(&self, permit: &Permit, reference: &Reference) -> Result<(), FetchError> {
        let Manifests { client, metadata, .. } = &*self.manifests;
        for view in &permit.registry().upstreams {
            let Some(streak) = self.streaks.get(&streak_key(permit, view.upstream.id)) else { continue };
            if streak.downloads.load(Ordering::Relaxed) < DOWNLOADS_WITHOUT_LAYERS || !client.is_rate_budget_low(view) {
                continue;
            }

            let query = CachedEntryQuery(permit.entry(view.upstream.id, reference.clone()));
            if let Ok(None) = Box::pin(metadata.meta.query(&query, Consistency::Local)).await {
                return Err(FetchError::LimitReserved { upstream: view.upstream.settings.name.clone() });
            }
        }
        Ok(())
    }

    /// Called when a client gets a manifest, with or without its content. Never waits.
    pub fn manifest_resolved(&self, permit: &Permit, resolved: &Resolved) {
        if resolved.status == CacheStatus::Miss {
            let streak = self.streaks.get_or_default(&streak_key(permit, resolved.upstream));
            streak.downloads.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Called when a client downloads a manifest. Returns whether that counts as the pull of an image. Never waits.
    pub fn manifest_downloaded(self: &Arc<Self>, permit: &Permit, reference: &Reference, resolved: &Resolved) -> bool {
        let Resolved { manifest, upstream, .. } = resolved;
        let is_index = !manifest.traits.platforms.is_empty();
        if is_index {
            return false;
        }

        let entry = permit.entry(*upstream, Reference::Digest(manifest.digest));
        let is_pull = manifest.is_image && self.is_pull(permit, &entry, manifest);

        // The platforms and attestations of an index are requested by digest.
        if (is_pull || !manifest.is_image) && reference.digest().is_some() {
            self.record_platform(permit, entry, manifest.digest);
        }
        is_pull
    }

    /// Called when a client downloads a blob. Never waits.
    pub fn blob_downloaded(self: &Arc<Self>, permit: &Permit, upstream: UpstreamId, digest: &Digest) {
        let key = streak_key(permit, upstream);
        if self.streaks.contains_key(&key) && !self.is_configuration(permit, upstream, digest) {
            self.streaks.remove(&key);
        }

        let key = (key.0, *digest);
        if let Some(image) = self.awaited_layers.get(&key).filter(|image| image.repository == *permit.repository()) {
            self.awaited_layers.remove(&key);
            self.count_late(permit, image);
        }
    }

    fn is_pull(&self, permit: &Permit, entry: &EntryRef, image: &Manifest) -> bool {
        let key = (client_of(permit), entry.clone());
        if let Some(is_pull) = self.images.get(&key) {
            return is_pull;
        }

        let streak = self.streaks.get_or_default(&streak_key(permit, entry.upstream));
        let is_pull = streak.images.fetch_add(1, Ordering::Relaxed) < IMAGES_WITHOUT_LAYERS;
        if !is_pull {
            // The first blob is the configuration.
            for layer in manifest::remote_blobs(&image.bytes).iter().skip(1) {
                self.awaited_layers.insert((client_of(permit), layer.digest), entry.clone());
            }
        }
        self.images.insert(key, is_pull, REMEMBERED_FOR);
        is_pull
    }

    fn is_configuration(&self, permit: &Permit, upstream: UpstreamId, digest: &Digest) -> bool {
        let Some(view) = permit.registry().upstream(upstream) else { return false };
        let descriptor = self.manifests.metadata.descriptor(view, permit.repository(), digest);
        descriptor.is_some_and(|descriptor| is_configuration(descriptor.media_type.as_str()))
    }

    /// Counts an image as pulled, because the client has now requested one of its layers.
    fn count_late(self: &Arc<Self>, permit: &Permit, image: EntryRef) {
        let key = (client_of(permit), image.clone());
        let Some(digest) = image.reference.digest().copied() else { return };
        if self.images.get(&key) == Some(true) {
            return;
        }
        self.images.insert(key, true, REMEMBERED_FOR);

        if let Some(prefetcher) = self.prefetcher.clone()
            && let Some(view) = permit.registry().upstream(image.upstream).cloned()
        {
            let manifests = Arc::clone(&self.manifests);
            let permit = permit.clone().for_client(permit.client().clone(), None);
            self.tasks.spawn(trace::in_background(async move {
                if let Some(manifest) = manifests.cached(&permit, &view, &digest).await {
                    prefetcher.manifest_served(&permit, view.upstream.id, &manifest, PrefetchScope::AllBlobs);
                }
            }));
        }
        self.record_platform(permit, image, digest);
    }

    fn record_platform(self: &Arc<Self>, permit: &Permit, entry: EntryRef, digest: Digest) {
        let key = (permit.group(), entry);
        if self.recorded.get(&key).is_some() {
            return;
        }
        let Some(view) = permit.registry().upstream(key.1.upstream).cloned() else { return };
        let Some(place) = self.pending.try_take(&permit.group()) else { return };
        self.recorded.insert(key.clone(), (), REMEMBERED_FOR);

        let this = Arc::clone(self);
        let permit = permit.at(&view).for_client(ClientKey::Background, None);
        self.tasks.spawn(trace::in_background(async move {
            let stored = StoredImages { manifests: &this.manifests, permit: &permit, view: &view };
            if let Err(error) = stored.record_pull(digest).await {
                debug!(%error, %digest, "the platform of a pull was not recorded; a later pull repeats that");
                this.recorded.insert(key, (), limits::REFETCH_PAUSE);
            }
            drop(place);
        }));
    }
}
