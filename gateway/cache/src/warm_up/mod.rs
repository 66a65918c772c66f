//! Downloads images before a client pulls them.
//!
//! A warm-up finds content as a pull does, but sends it to no client. It begins a download only while few others are running, so
//! that clients come first.

mod platform;

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _};
use roadstead_access::authentication::Principal;
use roadstead_access::authorization::{self, Denial, Permit, PermitError, PullTarget};
use roadstead_api::Platform;
use roadstead_base::headers::cache_status::CacheStatus;
use roadstead_base::metadata::configuration_watch::Snapshots;
use roadstead_base::oci::manifest;
use roadstead_proto::cache::entry::{ContentKind, Descriptor, EntryRef};
use roadstead_proto::cache::object::ReferencedObject;
use roadstead_proto::configuration::registry::{RegistryId, UpstreamId};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, RepositoryName, Tag};
use roadstead_proto::image::namespace::Namespace;
use roadstead_proto::image::reference::{ImageReference, ImageReferenceError};
use roadstead_proto::text::shell_word;
use roadstead_records::statistics::UsageLog;
use roadstead_upstream::UpstreamClient;
use tracing::warn;

use crate::fetch::blobs::Blobs;
use crate::fetch::error::FetchError;
use crate::fetch::manifests::Manifest;
use crate::fetch::next_upstream::may_be_skipped;
use crate::metadata_cache::MetadataCache;
use crate::resolve::{Resolved, Resolver};
use crate::stored_objects::StoredObjects;

/// Most manifests of one image: an index has one for each variant of a platform.
const MANIFESTS_MAX: usize = 64;
/// How long a download waits until few others are running. Some of them may never end.
const QUIET_WAIT: Duration = Duration::from_secs(30);
/// How long a download waits for room in the store. Eviction makes some within seconds.
const ROOM_WAIT: Duration = Duration::from_secs(60);
/// How often a download begins that could not be stored, because others took the room meanwhile.
const ATTEMPTS: usize = 3;
/// Largest blob of a signature or attestation. Larger referrers are converted images or archives of sources.
const SIGNATURE_MAX_BYTES: u64 = 64 * 1024 * 1024;
/// Concurrent downloads of one image.
const DOWNLOADS: usize = 4;

/// Downloads images and other content without a client.
pub struct WarmUp {
    pub resolver: Arc<Resolver>,
    pub blobs: Arc<Blobs>,
    pub metadata: Arc<MetadataCache>,
    pub snapshots: Arc<Snapshots>,
    pub objects: Arc<StoredObjects>,
    pub client: Arc<UpstreamClient>,
    pub usage: Arc<UsageLog>,
}

/// How much of an image is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WarmUpProgress {
    /// The digest that the reference names.
    pub digest: Digest,
    /// The size of all layers and configurations.
    pub bytes: u64,
    pub stored_bytes: u64,
}

/// `Display` is for maintainers, as for [`FetchError`].
#[derive(Debug, Clone, thiserror::Error)]
pub enum WarmUpError {
    #[error("this {0}")]
    NoReference(#[from] ImageReferenceError),
    #[error("its name has the prefix of another registry, virtual_registries/container/{0}")]
    OtherRegistry(RegistryId),
    #[error("no upstream of the registry serves {0}: add one, or mark a mirror of it with `--stands-for {word}`", word = shell_word(.0))]
    NoUpstream(Namespace),
    #[error("the registry does not exist, or may not be used")]
    NoRegistry,
    #[error("{0}")]
    Denied(Arc<Denial>),
    #[error(transparent)]
    Fetch(#[from] FetchError),
    #[error("the image has no manifest for {0}")]
    NoPlatform(String),
    #[error("the image has more than {MANIFESTS_MAX} manifests for these platforms")]
    TooManyManifests,
    #[error("the manifest {0} names neither layers nor further manifests in a form that Roadstead knows")]
    UnknownManifest(Digest),
    #[error("the upstream has not confirmed the tag, so the stored image may be outdated; `cache explain` shows why")]
    Unconfirmed,
    #[error("the image is stored, but its signatures could not be fetched: {0}")]
    Signatures(FetchError),
    #[error("{0} cannot be stored: the object store is full, is too small for it, or does not answer")]
    NotStored(Digest),
    #[error("deleted again to make room: the images take more than the storage budget")]
    Deleted,
}

impl WarmUpError {
    /// The error with its cause. Only for the log and for admins.
    pub fn detail(&self) -> String {
        match self {
            Self::Fetch(error) | Self::Signatures(error) => error.detail(),
            other => other.to_string(),
        }
    }
}

/// What a warm-up downloads, and with whose access.
#[derive(Debug, Clone, Copy)]
pub struct WarmUpRequest<'a> {
    pub principal: &'a Principal,
    /// Whether the principal may pull without a token.
    pub anonymous_pull: bool,
    pub registry: RegistryId,
    pub platforms: &'a [Platform],
}

/// An image that a warm-up has stored.
#[derive(Debug)]
pub struct WarmImage {
    pub progress: WarmUpProgress,
    permit: Permit,
    /// Usually the configuration.
    first_blob: Option<Digest>,
}

struct ImageContent<'a> {
    manifests: Vec<Digest>,
    blobs: Vec<Descriptor>,
    /// A requested platform that the image does not have.
    missing: Option<&'a Platform>,
}

impl WarmUp {
    /// Checks the tag of an image with its upstream, and downloads its manifests, configurations, layers and signatures. Returns when all are
    /// stored.
    ///
    /// # Errors
    /// If the principal may not pull it, or a part could not be confirmed, fetched or stored. The other parts stay.
    pub async fn image(
        &self,
        request: WarmUpRequest<'_>,
        name: &str,
        report: impl Fn(WarmUpProgress) + Sync,
    ) -> Result<WarmImage, WarmUpError> {
        let name: ImageReference = name.parse()?;
        let reference = name.reference_or_latest();
        let (permit, Resolved { manifest, upstream, status, .. }) = self.resolve(request, &name, &reference).await?;
        // An image that is kept warm is in use, although no client may pull it for long.
        let repository = permit.repository().clone();
        self.usage.record_revalidation(permit.group(), EntryRef { upstream, repository, reference });
        // The image must not depend on the cache entries of another upstream.
        let whole = permit;
        let permit = whole.registry().upstream(upstream).map_or_else(|| whole.clone(), |view| whole.at(view));
        let ImageContent { manifests, blobs, missing } = self.content(&permit, &manifest, request.platforms).await?;

        let bytes = blobs.iter().map(|blob| blob.size).fold(0_u64, u64::saturating_add);
        let progress = |stored_bytes| WarmUpProgress { digest: manifest.digest, bytes, stored_bytes };
        let stored = AtomicU64::new(0);
        let add = |more| report(progress(stored.fetch_add(more, Ordering::Relaxed) + more));
        add(0);
        let mut downloads = Vec::new();
        for blob in &blobs {
            downloads.push(self.counted_blob(&permit, blob.digest, blob.size, &add));
        }
        futures::stream::iter(downloads).buffer_unordered(DOWNLOADS).try_collect::<()>().await?;

        if let Some(platform) = missing {
            return Err(WarmUpError::NoPlatform(platform.to_string()));
        }
        if matches!(status, CacheStatus::Stale { .. }) {
            return Err(WarmUpError::Unconfirmed);
        }
        for view in &whole.registry().upstreams {
            let is_source = view.upstream.id == upstream;
            match self.signatures(&whole.at(view), &manifests).await {
                Err(error) if is_source => return Err(error),
                Err(error) => {
                    warn!(upstream = %view.label, repository = %whole.repository(), error = error.detail(), "an upstream could not be asked for the signatures of an image")
                }
                // The name of a private image is not sent to upstreams that its pull does not reach.
                Ok(()) if is_source && view.upstream.settings.credentials.is_some() && !may_be_skipped(view) => break,
                Ok(()) => {}
            }
        }
        Ok(WarmImage { progress: progress(bytes), permit, first_blob: blobs.first().map(|blob| blob.digest) })
    }

    /// Finds the first meaning of a name that exists. If none does, the error is that of the first.
    async fn resolve(
        &self,
        request: WarmUpRequest<'_>,
        name: &ImageReference,
        reference: &Reference,
    ) -> Result<(Permit, Resolved), WarmUpError> {
        if let Some(other) = name.registry.filter(|other| *other != request.registry) {
            return Err(WarmUpError::OtherRegistry(other));
        }
        let snapshot = self.snapshots.current();
        let view = snapshot.registries.get(&request.registry).ok_or(WarmUpError::NoRegistry)?;
        let mut first_error = None;
        for target in PullTarget::of_image(view, name, reference.tag()) {
            let permit = match authorization::decide(&snapshot, request.principal, target, request.anonymous_pull) {
                Ok(permit) => permit,
                Err(PermitError::Rule(denial)) => {
                    first_error.get_or_insert(WarmUpError::Denied(denial));
                    continue;
                }
                Err(PermitError::UnknownNamespace) => {
                    return Err(name.namespace.clone().map_or(WarmUpError::NoRegistry, WarmUpError::NoUpstream));
                }
                Err(PermitError::UnknownRegistry | PermitError::SignIn) => return Err(WarmUpError::NoRegistry),
            };
            let resolved = match reference {
                Reference::Tag(tag) => self.resolver.checked_tag(&permit, tag).await,
                Reference::Digest(_) => self.resolver.manifest(&permit, reference).await,
            };
            match resolved {
                Ok(resolved) => return Ok((permit, resolved)),
                Err(error @ FetchError::NotFound) => {
                    first_error.get_or_insert(permit.denial().cloned().map_or(error.into(), WarmUpError::Denied));
                }
                Err(error) => return Err(error.into()),
            }
        }
        Err(first_error.unwrap_or(WarmUpError::NoRegistry))
    }

    /// Fetches the manifests that clients of these platforms pull, through any number of indexes.
    async fn content<'a>(
        &self,
        permit: &Permit,
        image: &Manifest,
        platforms: &'a [Platform],
    ) -> Result<ImageContent<'a>, WarmUpError> {
        let mut manifests = BTreeMap::from([(image.digest, image.clone())]);
        let mut content = ImageContent { manifests: Vec::new(), blobs: Vec::new(), missing: None };
        let mut known_blobs = HashSet::new();
        for platform in platforms {
            let mut pending = vec![image.digest];
            let mut visited = HashSet::from([image.digest]);
            let mut has_image = false;
            while let Some(digest) = pending.pop() {
                if !manifests.contains_key(&digest) {
                    if manifests.len() > MANIFESTS_MAX {
                        return Err(WarmUpError::TooManyManifests);
                    }
                    manifests
                        .insert(digest, self.resolver.manifest(permit, &Reference::Digest(digest)).await?.manifest);
                }
                let bytes = &manifests[&digest].bytes;
                let entries = manifest::index_entries(bytes);
                if !entries.is_empty() {
                    pending.extend(
                        platform::select(platform, &entries).into_iter().filter(|entry| visited.insert(*entry)),
                    );
                } else if manifest::children(bytes).is_empty() {
                    return Err(WarmUpError::UnknownManifest(digest));
                } else {
                    has_image = true;
                    let blobs = manifest::remote_blobs(bytes).into_iter();
                    content.blobs.extend(blobs.filter(|blob| known_blobs.insert(blob.digest)));
                }
            }
            if !has_image {
                content.missing.get_or_insert(platform);
            }
        }
        Ok(ImageContent { manifests: manifests.into_keys().collect(), ..content })
    }

    /// Fetches what a client asks one upstream for to verify these manifests, or the answer that there is none.
    async fn signatures(&self, permit: &Permit, subjects: &[Digest]) -> Result<(), WarmUpError> {
        for tag in subjects.iter().flat_map(Tag::signatures) {
            match self.signature(permit, &tag).await {
                Ok(()) | Err(WarmUpError::Fetch(FetchError::NotFound)) => {}
                Err(WarmUpError::Fetch(error)) if error.is_temporary() => return Err(WarmUpError::Signatures(error)),
                // Some registries always answer like this, also to a client.
                Err(WarmUpError::Fetch(error)) => {
                    warn!(repository = %permit.repository(), %tag, error = error.detail(), "a warm-up leaves out signatures that the upstream does not deliver");
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    async fn signature(&self, permit: &Permit, tag: &Tag) -> Result<(), WarmUpError> {
        let tagged = self.resolver.checked_tag(permit, tag).await?.manifest.bytes;
        let mut blobs = manifest::remote_blobs(&tagged);
        for referrer in manifest::index_entries(&tagged).into_iter().take(MANIFESTS_MAX) {
            match self.resolver.manifest(permit, &Reference::Digest(referrer.digest)).await {
                // A fallback tag may list deleted manifests.
                Err(FetchError::NotFound) => {}
                found => blobs.extend(manifest::remote_blobs(&found?.manifest.bytes)),
            }
        }
        for blob in blobs.iter().filter(|blob| blob.size <= SIGNATURE_MAX_BYTES) {
            self.blob(permit, &blob.digest, blob.size, false, |_| ()).await?;
        }
        Ok(())
    }

    /// Whether an image that was downloaded has been deleted since. `false` if the metadata is unavailable.
    pub async fn is_deleted(&self, image: &WarmImage) -> bool {
        let WarmImage { permit, first_blob: Some(blob), .. } = image else { return false };
        let found = self.metadata.look_up(permit.registry(), permit.repository(), blob).await;
        found.is_ok_and(|found| found.known.is_empty())
    }

    /// Reports the bytes of a blob to `add` as they arrive.
    async fn counted_blob(
        &self,
        permit: &Permit,
        digest: Digest,
        size: u64,
        add: &(impl Fn(u64) + Sync),
    ) -> Result<(), WarmUpError> {
        let received = AtomicU64::new(0);
        let add_up_to =
            |now: u64| add(now.min(size).saturating_sub(received.fetch_max(now.min(size), Ordering::Relaxed)));
        self.blob(permit, &digest, size, false, add_up_to).await?;
        add_up_to(size);
        Ok(())
    }

    /// Downloads a blob unless it is stored. The replacement of an unreadable object needs no room.
    pub async fn blob(
        &self,
        permit: &Permit,
        digest: &Digest,
        size: u64,
        is_replacement: bool,
        received: impl Fn(u64) + Sync,
    ) -> Result<(), WarmUpError> {
        for _ in 0..ATTEMPTS {
            let _ = tokio::time::timeout(QUIET_WAIT, self.blobs.quiet()).await;
            let stored = self.metadata.look_up(permit.registry(), permit.repository(), digest).await;
            let is_stored = stored.is_ok_and(|found| !found.known.is_empty());
            if !is_stored && !is_replacement && !self.objects.until_room(size, ROOM_WAIT).await {
                break;
            }
            let source = self.blobs.find(permit, digest, &[]).await?;
            let upstream = source.upstream;
            let repository = permit.repository().clone();
            if source.until_stored(&received).await {
                // A prefetch may have stored it. From now on it is not deleted before others.
                self.usage.record_revalidation(
                    permit.group(),
                    EntryRef { upstream, repository, reference: Reference::Digest(*digest) },
                );
                return Ok(());
            }
        }
        Err(WarmUpError::NotStored(*digest))
    }

    /// Fetches a missing or damaged object again, through one of the registries that may serve it. Returns whether it is stored.
    pub(crate) async fn repair(&self, object: &ReferencedObject) -> bool {
        self.metadata.mark_unreadable(object.object);
        let digest = &object.object.digest;
        for (upstream, repository) in &object.references {
            let Some(permit) = self.permit_at(*upstream, repository) else { continue };
            if permit.registry().upstream(*upstream).is_some_and(|view| self.client.is_rate_budget_low(view)) {
                continue;
            }
            let repaired = match object.stored.kind {
                ContentKind::Manifest => {
                    self.resolver.fetch_digest(&permit, digest).await.map(drop).map_err(Into::into)
                }
                ContentKind::Blob => self.blob(&permit, digest, object.stored.size, true, |_| ()).await,
            };
            match repaired {
                Ok(()) => return true,
                // Another repository would not help.
                Err(WarmUpError::NotStored(_)) => return false,
                Err(_) => {}
            }
        }
        false
    }

    /// A permit for a repository of an upstream, by the first registry that allows it.
    fn permit_at(&self, upstream: UpstreamId, repository: &RepositoryName) -> Option<Permit> {
        let snapshot = self.snapshots.current();
        snapshot.registries.iter().find_map(|(registry, view)| {
            let view = view.upstream(upstream)?;
            let target = PullTarget { registry: *registry, namespace: None, repository: repository.clone(), tag: None };
            // The gateway itself needs no token.
            let permit = authorization::decide(&snapshot, &Principal::Anonymous, target, true).ok()?;
            permit.registry().upstream(upstream).is_some().then(|| permit.at(view))
        })
    }
}
