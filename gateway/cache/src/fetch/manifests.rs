//! Manifests: small, opaque documents. They are fetched whole and cached in memory under a separate budget.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::TryStreamExt as _;
use roadstead_proto::cache::entry::{ContentAccess, ContentKind, EntryRef, ObjectKey};
use roadstead_proto::cache::lease::{FetchedContent, LeaseKey, TagOutcome};
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::epoch::{FencingToken, Revision};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, RepositoryName, Tag};
use roadstead_proto::limits;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::policy::ManifestTraits;
use roadstead_proto::time::Timestamp;
use roadstead_storage::blob::BlobStore;
use tokio::time::Instant;
use tracing::{info, warn};

use super::error::{FetchError, upstream_fault};
use super::other_regions::Regions;
use super::record::{RecordTarget, Recorder, Supersedes, UnstoredManifest};
use crate::cluster::session::{HeldLease, LeaseResponse, Session};
use crate::metadata_cache::{AccessibleContent, MetadataCache};
use roadstead_access::authorization::Permit;
use roadstead_base::headers::content_headers::ContentHeaders;
use roadstead_base::memory::bounded_cache::Cache;
use roadstead_base::oci::{manifest, manifest_traits};
use roadstead_metadata::configuration_watch::Snapshots;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_upstream::UpstreamClient;
use roadstead_upstream::error::UpstreamAnswer;
use roadstead_upstream::health::account::Circuit;
use roadstead_upstream::protocol::deadline::Deadline;
use roadstead_upstream::request_kind::Purpose;
use roadstead_upstream::requests::list_requests::{self, LastReferrers};
use roadstead_upstream::requests::manifest_requests::{self, FetchedManifest, Known, ManifestHead};

/// A manifest, byte for byte as the upstream sent it.
#[derive(Debug, Clone)]
pub struct Manifest {
    /// Computed from the bytes.
    pub digest: Digest,
    pub bytes: Bytes,
    pub content_headers: ContentHeaders,
    /// Whether this is the manifest of an image; see `roadstead_base::oci::manifest::is_image`.
    pub is_image: bool,
    pub traits: Arc<ManifestTraits>,
    /// When the metadata first recorded that the repository has this manifest.
    pub created_at: Timestamp,
}

/// Fetches, caches and stores the manifests of all registries.
pub struct Manifests {
    pub client: Arc<UpstreamClient>,
    pub store: Arc<dyn BlobStore>,
    pub regions: Arc<Regions>,
    pub metadata: Arc<MetadataCache>,
    pub session: Arc<Session>,
    pub snapshots: Arc<Snapshots>,
    pub recorder: Arc<Recorder>,
    pub clock: Arc<dyn Clock>,
    /// How long a request waits while another gateway asks the upstream for the same manifest.
    pub takeover: Duration,
    /// The manifests of all repositories. Before a manifest is read from here, the caller must check that its
    /// repository has access to the digest.
    pub memory: ManifestMemory,
}

/// Bytes of memory that a cached manifest uses besides its content: its response headers, and its slot in the cache with
/// a share of the unused slots.
const CACHE_OVERHEAD: u32 = 2560;

/// The manifests in memory, by digest. All repositories share an entry. The media type and `created_at` can differ
/// between repositories, so each lookup sets them on its own copy of the entry.
pub struct ManifestMemory(Cache<Digest, Manifest>);

impl ManifestMemory {
    pub fn new(bytes: u64) -> Self {
        let weigh = |_: &Digest, manifest: &Manifest| {
            let listed = manifest.traits.platforms.capacity() + manifest.traits.inner_indexes.capacity();
            let size = manifest.bytes.len() + listed * size_of::<Digest>();
            u32::try_from(size).unwrap_or(u32::MAX).saturating_add(CACHE_OVERHEAD)
        };
        Self(Cache::weighed(bytes, weigh))
    }

    pub(crate) fn traits(&self, digest: &Digest) -> Option<Arc<ManifestTraits>> {
        Some(self.0.get(digest)?.traits)
    }

    fn keep(&self, digest: Digest, access: &ContentAccess, bytes: Bytes) -> Manifest {
        let size = Some(bytes.len() as u64);
        let content_headers = ContentHeaders::of(&digest, access.media_type.as_str(), size).shrunk();
        let is_image = manifest::is_image(&bytes);
        let traits = Arc::new(manifest_traits::of(&digest, &bytes));
        let manifest = Manifest { digest, bytes, content_headers, is_image, traits, created_at: access.created_at };
        self.0.insert(digest, manifest.clone());
        manifest
    }
}

impl Manifests {
    /// Loads a cached manifest from memory, the object store or another region, without asking the upstream. `None` if
    /// the manifest is not cached or cannot be read.
    pub async fn cached(&self, permit: &Permit, view: &Arc<UpstreamView>, digest: &Digest) -> Option<Manifest> {
        let metadata = &self.metadata;
        let repository = permit.repository();
        let content = match metadata.cached(view, repository, digest) {
            Some(content) => Some(content),
            None => metadata.look_up_at(view, repository, digest, Consistency::Local).await.ok()?,
        };

        match content {
            Some(content) => self.load(view, repository, digest, &content).await,
            None => self.copy(permit, view, digest).await,
        }
    }

    /// Loads a manifest from memory, or else from the object store, in which case its digest is verified. `known` is
    /// the metadata record that lets the repository use the manifest.
    pub async fn load(
        &self,
        view: &UpstreamView,
        repository: &RepositoryName,
        digest: &Digest,
        known: &AccessibleContent,
    ) -> Option<Manifest> {
        if let Some(manifest) = self.in_memory(digest, known) {
            return Some(manifest);
        }
        if known.access.kind != ContentKind::Manifest {
            return None;
        }

        let bytes = self.load_stored(digest, known).await?;
        self.metadata.insert_manifest(view, repository, digest, &manifest::children(&bytes));
        Some(self.memory.keep(*digest, &known.access, bytes))
    }

    /// A manifest that the repository has access to, if it is in memory. Unlike [`Manifests::load`], this never reads
    /// the store.
    pub fn in_memory(&self, digest: &Digest, known: &AccessibleContent) -> Option<Manifest> {
        if known.access.kind != ContentKind::Manifest {
            return None;
        }

        let mut manifest = self.memory.0.get(digest)?;
        manifest.created_at = known.access.created_at;
        let media_type = known.access.media_type.as_str();

        // The manifest in memory may have come from another upstream, with a different media type. Use the media type
        // that is recorded for this repository.
        if manifest.content_headers.media_type() != media_type {
            manifest.content_headers = ContentHeaders::of(digest, media_type, Some(manifest.bytes.len() as u64));
        }
        Some(manifest)
    }

    async fn load_stored(&self, digest: &Digest, known: &AccessibleContent) -> Option<Bytes> {
        let location = known.location.filter(|location| location.size <= limits::MANIFEST_MAX_BYTES)?;
        if self.metadata.failures.is_silent(&location.key) {
            return None;
        }

        let began = Instant::now();
        let read = async {
            let range = 0..location.size;
            let whole = match self.store.get(&location.key, location.size, range.clone()).await {
                // A manifest is small enough to wait for, and the upstream would count it against its rate limit.
                Err(error) if error.is_too_slow() => self.store.get_uncached(&location.key, location.size, range).await,
                opened => opened,
            };
            whole?.try_collect::<BytesMut>().await
        };

        let error = match read.await {
            Ok(bytes) if Digest::of(digest.algorithm(), &bytes) == *digest => return Some(bytes.freeze()),
            Ok(_) => "the digest does not match".to_owned(),
            // An outage of the store does not mean that the object is missing or damaged, so it is not marked as
            // unreadable.
            Err(error) if !error.is_miss() => {
                warn!(object = %location.key, %error, "a recorded manifest cannot be read");
                self.metadata.failures.read_failed(location.key, began.elapsed());
                return None;
            }
            Err(error) => error.to_string(),
        };

        warn!(object = %location.key, error, "a recorded manifest is missing or damaged");
        self.metadata.mark_unreadable(location.key);
        None
    }

    /// Copies a manifest from another region, if this region does not store it and the metadata says that the
    /// repository may use it. The copy is stored in this region in the background. `None` if no other region has it, or
    /// it does not arrive in time.
    pub async fn copy(&self, permit: &Permit, view: &Arc<UpstreamView>, digest: &Digest) -> Option<Manifest> {
        let metadata = &self.metadata;
        let repository = permit.repository();
        if self.regions.is_empty() {
            return None;
        }

        // Concurrent pulls share one copy: the first makes it, and the others find it in memory.
        let entry = permit.entry(view.upstream.id, Reference::Digest(*digest));
        let turn = self.regions.manifest_turns.take(&entry);
        let _turn = tokio::time::timeout(limits::UPSTREAM_STALE_DEADLINE, turn).await.ok()?;
        if let Some(content) = metadata.cached(view, repository, digest)
            && let Some(manifest) = self.in_memory(digest, &content)
        {
            return Some(manifest);
        }

        let generation = metadata.generation();
        let views = std::slice::from_ref(view);
        let looked_up = metadata.look_up_among(views, repository, digest, Consistency::Local).await.ok()?;
        let (_, access) = looked_up.elsewhere.with_access.into_iter().next()?;
        if access.kind != ContentKind::Manifest || access.size > limits::MANIFEST_MAX_BYTES {
            return None;
        }

        let bytes = self.regions.read(&looked_up.elsewhere.copies).await?;
        if Digest::of(digest.algorithm(), &bytes) != *digest {
            warn!(%digest, "another region's copy of a manifest is damaged");
            return None;
        }

        let children = manifest::children(&bytes);
        metadata.insert_manifest(view, repository, digest, &children);
        let content = AccessibleContent { access: access.clone(), location: None };
        metadata.insert_if_current(generation, view, repository, digest, content);
        let manifest = self.memory.keep(*digest, &access, bytes.clone());

        // `Revision(0)` and `FencingToken(0)` are placeholders. `store_copy` replaces both with values from the lease
        // that it acquires.
        let target = RecordTarget { entry, upstream_epoch: view.upstream.epoch, began: Revision(0) };
        let content = FetchedContent {
            media_type: access.media_type,
            kind: access.kind,
            children,
            copied: true,
            ..self.recorder.fetched(ObjectKey { digest: *digest, token: FencingToken(0) }, access.size, permit.group())
        };
        self.recorder.store_copy((Arc::clone(view), generation), target, content, bytes);

        Some(manifest)
    }

    /// Prepares a request to an upstream for a manifest.
    ///
    /// This acquires a cluster-wide lease on `reference`, so that only one gateway sends the request. If another
    /// gateway holds the lease, this waits a limited time and then continues without the lease, because that gateway
    /// may be stuck. No lease is taken while the upstream is failing, so that its outage costs the nodes nothing.
    pub async fn request<'a>(
        &'a self,
        permit: &Permit,
        view: &'a Arc<UpstreamView>,
        reference: Reference,
        deadline: &'a Deadline,
    ) -> Result<ManifestRequest<'a>, FetchError> {
        let is_failing = self.client.is_failing(view, Circuit::Manifests, permit.repository());
        let entry = permit.entry(view.upstream.id, reference);
        let key = LeaseKey::Manifest(entry.clone());
        let mut lease = None;
        let mut stored = None;
        let mut unreadable = None;
        let mut takeover_at = None;

        while !is_failing && lease.is_none() && stored.is_none() && !self.session.is_unavailable() {
            match self.session.acquire(key.clone(), entry.clone(), view.upstream.epoch, unreadable).await {
                Ok(LeaseResponse::Held(held)) => lease = Some(held),
                Ok(LeaseResponse::Stored(found)) => {
                    let (location, access) = (found.0, found.1);
                    let object = location.key;
                    let content = AccessibleContent { access, location: Some(location) };
                    self.metadata.insert(view, &entry.repository, &object.digest, content.clone());
                    if !self.metadata.is_unreadable(&object) {
                        stored = self.load(view, &entry.repository, &object.digest, &content).await;
                    }

                    // The manifest is recorded as stored, but loading it may have failed. In that case the next
                    // iteration reports the object as unreadable, and asks for a lease to download it again. This is
                    // tried only once.
                    if unreadable.replace(object.token).is_some() {
                        break;
                    }
                }
                Ok(LeaseResponse::HeldHere) => break,
                Ok(LeaseResponse::HeldElsewhere(_)) if deadline.remaining().is_zero() => {
                    return Err(FetchError::Elsewhere);
                }
                Ok(LeaseResponse::HeldElsewhere(holder)) => {
                    // The wait begins only now. If the metadata was slow to respond, as it is during an election, the
                    // holder may have only just got its lease.
                    let until = *takeover_at.get_or_insert_with(|| Instant::now() + self.takeover);
                    let wait = until.saturating_duration_since(Instant::now()).min(deadline.remaining());
                    if !self.session.ended(&key, &holder, wait).await && Instant::now() >= until {
                        info!(repository = %entry.repository, holder = holder.address, "another gateway is slow to \
                             fetch a manifest; requesting it from the upstream as well");
                        break;
                    }
                }
                Err(error) => {
                    warn!(%error, "no lease: asking the upstream, and recording later");
                    break;
                }
            }
        }

        Ok(ManifestRequest {
            manifests: self,
            group: permit.group(),
            view,
            entry,
            deadline,
            lease,
            stored,
            purpose: Purpose::Pull,
        })
    }
}

/// A request to an upstream for one tag or digest. It normally holds a cluster-wide lease, so that other gateways wait
/// instead of sending the same request. The lease ends when the upstream's answer is written to the metadata, or when
/// this value is dropped.
pub struct ManifestRequest<'a> {
    manifests: &'a Manifests,
    group: GroupId,
    view: &'a Arc<UpstreamView>,
    entry: EntryRef,
    deadline: &'a Deadline,
    /// The cluster-wide lease for this request. `None` if the metadata is unavailable, the upstream is failing, or
    /// another request has held the lease for too long. The upstream's answer is then written to the metadata later.
    lease: Option<HeldLease>,
    /// Set if another gateway stored the requested manifest while this one waited. The upstream is then not asked.
    stored: Option<Manifest>,
    /// [`Purpose::Probe`] if the gateway fetches the manifest on its own initiative, not for a client. A failure is
    /// then not counted against the upstream.
    pub(crate) purpose: Purpose,
}

impl ManifestRequest<'_> {
    /// Whether this request holds the cluster-wide lease on its tag or digest. Gateways take turns with that lease, so
    /// the metadata then already contains what the previous holders have learned from the upstream.
    pub(crate) fn is_coordinated(&self) -> bool {
        self.lease.is_some()
    }

    /// Whether the group (tenant) is still below its limit on the number of cache entries.
    pub(crate) fn may_add_entry(&self) -> bool {
        !self.manifests.recorder.is_full_for(self.group)
    }

    pub async fn head(&self, known: Known) -> Result<UpstreamAnswer<ManifestHead>, FetchError> {
        let Self { manifests, view, entry, deadline, .. } = self;
        // A list of referrers cannot be requested by HEAD. It is fetched, and its digest shows whether the stored copy
        // is current.
        if entry.reference.tag().is_some_and(Tag::is_referrers) {
            let answer = self.fetch(LastReferrers::Listed).await?;
            return Ok(answer.map(|list| ManifestHead { digest: Some(list.digest), etag: None }));
        }

        let EntryRef { repository, reference, .. } = entry;
        let answer = manifest_requests::head_again(&manifests.client, view, repository, reference, known, deadline);
        answer.await.map_err(|fault| upstream_fault(view, fault))
    }

    async fn fetch(&self, last: LastReferrers) -> Result<UpstreamAnswer<FetchedManifest>, FetchError> {
        let Self { manifests, view, entry: EntryRef { repository, reference, .. }, deadline, .. } = self;
        let answer = match reference.tag().filter(|tag| tag.is_referrers()).and_then(Tag::subject) {
            Some(subject) => {
                Box::pin(list_requests::referrers(&manifests.client, view, repository, &subject, last, deadline)).await
            }
            None => {
                manifest_requests::get(&manifests.client, view, repository, reference, self.purpose, deadline).await
            }
        };
        answer.map_err(|fault| upstream_fault(view, fault))
    }

    /// Saves the upstream's answer for a tag in the metadata. Used when no manifest was downloaded, for example because
    /// the tag is unchanged or missing.
    pub fn record(&mut self, decision: TagOutcome) {
        let target = self.target();
        self.manifests.recorder.confirm_tag(self.lease.take(), target, decision);
    }

    fn target(&self) -> RecordTarget {
        let began = match &self.lease {
            Some(lease) => Revision(lease.token.0),
            None => self.manifests.snapshots.applied_revision(),
        };
        RecordTarget { entry: self.entry.clone(), upstream_epoch: self.view.upstream.epoch, began }
    }

    /// Downloads the manifest and returns it at once. It is written to the object store and the metadata in the
    /// background. `decision` computes what to record for the requested tag.
    pub async fn get(
        &mut self,
        decision: impl FnOnce(&FetchedManifest) -> Option<TagOutcome>,
        supersedes: Supersedes,
    ) -> Result<UpstreamAnswer<Manifest>, FetchError> {
        if let Some(stored) = self.stored.take() {
            return Ok(UpstreamAnswer::Here(stored));
        }

        let Self { manifests, group, view, ref entry, .. } = *self;
        let Manifests { metadata, recorder, clock, .. } = manifests;
        let generation = metadata.generation();
        let fetched = match self.fetch(LastReferrers::Unknown).await? {
            UpstreamAnswer::Here(fetched) => fetched,
            UpstreamAnswer::NotHere(not_here) => return Ok(UpstreamAnswer::NotHere(not_here)),
        };

        // The time of the upstream's answer is noted now, because the tag may be written to the metadata much later.
        let tag = decision(&fetched).map(|decision| (decision, clock.monotonic()));
        let target = self.target();
        let token = match &self.lease {
            Some(lease) => lease.token,
            None => manifests.session.provisional_token(),
        };
        let content = FetchedContent {
            media_type: fetched.media_type.clone(),
            kind: ContentKind::Manifest,
            children: manifest::children(&fetched.bytes),
            unreadable: metadata.recorded_object(view, &entry.repository, &fetched.digest).map(|object| object.token),
            ..recorder.fetched(ObjectKey { digest: fetched.digest, token }, fetched.bytes.len() as u64, group)
        };

        let repository = &entry.repository;
        let accessible = AccessibleContent { access: recorder.access(&target, &content), location: None };
        let manifest = manifests.memory.keep(fetched.digest, &accessible.access, fetched.bytes.clone());
        metadata.insert_manifest(view, repository, &fetched.digest, &content.children);
        metadata.insert_if_current(generation, view, repository, &fetched.digest, accessible);

        recorder.store_manifest(
            (Arc::clone(view), generation),
            self.lease.take(),
            UnstoredManifest { target, content, bytes: fetched.bytes, tag },
            supersedes,
        );
        Ok(UpstreamAnswer::Here(manifest))
    }
}

#[cfg(test)]
mod tests {
    use roadstead_proto::epoch::Epoch;
    use serde_json::json;

    use super::*;

    const INDEX: &str = "application/vnd.oci.image.index.v1+json";
    const IMAGE: &str = "application/vnd.oci.image.manifest.v1+json";

    fn keep_index(memory: &ManifestMemory, build: u32, platforms: u32) {
        let digests = (0..platforms).map(|platform| Digest::sha256(format!("{build}/{platform}").as_bytes()));
        let listed: Vec<_> =
            digests.map(|digest| json!({"mediaType": IMAGE, "digest": digest.to_string(), "size": 1000})).collect();
        let index = json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": listed}).to_string();

        let access = ContentAccess {
            size: index.len() as u64,
            media_type: INDEX.parse().unwrap(),
            kind: ContentKind::Manifest,
            created_at: Timestamp(1),
            create_revision: Revision(1),
            upstream_epoch: Epoch(1),
        };
        memory.keep(Digest::sha256(index.as_bytes()), &access, Bytes::copy_from_slice(index.as_bytes()));
    }

    #[test]
    fn manifests_take_no_more_memory_than_their_limit() {
        const LIMIT: i64 = 1 << 20;

        for platforms in [1, 17] {
            let memory = ManifestMemory::new(LIMIT as u64);
            let allocated = allocation_counter::measure(|| {
                for build in 0..1000 {
                    keep_index(&memory, build, platforms);
                }
            });

            let bytes = allocated.bytes_current;
            assert!((LIMIT / 2..LIMIT).contains(&bytes), "{bytes} bytes for indexes of {platforms} platforms");
        }
    }
}
