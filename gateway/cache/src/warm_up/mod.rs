//! Downloads images before a client pulls them.
//!
//! A warm-up finds content as a pull does, but sends it to no client. It begins a download only while few others are
//! running, so that clients come first. If rules give teams different images for a name, it downloads each of them.

mod error;
mod last_pull;
mod newer_images;
mod rate_limit;
mod scanned_platforms;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _};
use roadstead_access::authentication::Principal;
use roadstead_access::authorization::{self, Candidate, Candidates, ImageRequest, NoCandidate, Permit, RegistryAccess};
use roadstead_api::Platform;
use roadstead_base::config::AnonymousPull;
use roadstead_base::headers::cache_status::CacheStatus;
use roadstead_base::oci::manifest;
use roadstead_base::telemetry::log_limit::LogLimit;
use roadstead_metadata::configuration_watch::Snapshots;
use roadstead_proto::cache::entry::{ContentKind, Descriptor};
use roadstead_proto::cache::object::ReferencedObject;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::{RegistryId, UpstreamId};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, RepositoryName, Tag};
use roadstead_proto::metadata::MetaStore;
use roadstead_proto::time::Timestamp;
use roadstead_records::statistics::UsageLog;
use roadstead_upstream::UpstreamClient;
use roadstead_upstream::health::account::Circuit;
use tracing::warn;

pub use self::error::WarmUpError;
pub use self::newer_images::NewerImages;
use self::rate_limit::within_rate_limit;
use crate::admission::{Admission, Served};
use crate::fetch::blobs::Blobs;
use crate::fetch::error::{FetchError, upstream_fault};
use crate::fetch::manifests::Manifest;
use crate::first_use::{Creator, FirstUses, Goal};
use crate::metadata_cache::MetadataCache;
use crate::platforms::{self, MANIFESTS_MAX, SIGNATURE_MAX_BYTES};
use crate::resolve::{Recheck, Resolved, Resolver, ServeError};
use crate::stored_objects::{StoreAs, StoredObjects};

/// A warm-up download waits until the gateway has few other downloads running, but at most this long. It then starts
/// anyway, because the gateway may stay busy.
const QUIET_WAIT: Duration = Duration::from_secs(30);
/// How long a warm-up download waits for room in the store. Eviction normally makes room within seconds.
const ROOM_WAIT: Duration = Duration::from_mins(1);
/// Maximum number of attempts to download and store a blob. Several may be needed, because other downloads can fill the
/// object store between the wait for free space and the download.
const ATTEMPTS: usize = 3;
/// How many blobs of one image are downloaded concurrently.
const DOWNLOADS: usize = 4;

static NO_SIGNATURES: LogLimit = LogLimit::new();

/// Downloads images and other content without a client.
pub struct WarmUp {
    pub resolver: Arc<Resolver>,
    pub admission: Arc<Admission>,
    pub clock: Arc<dyn Clock>,
    pub blobs: Arc<Blobs>,
    pub metadata: Arc<MetadataCache>,
    pub snapshots: Arc<Snapshots>,
    pub objects: Arc<StoredObjects>,
    pub client: Arc<UpstreamClient>,
    pub usage: Arc<UsageLog>,
    pub meta: Arc<dyn MetaStore>,
    pub first_uses: Arc<FirstUses>,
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

/// The parameters for downloading an image ahead of its first pull: on whose behalf, from which registry, and for which
/// platforms.
#[derive(Debug, Clone, Copy)]
pub struct WarmUpRequest<'a> {
    pub principal: &'a Principal,
    /// What the gateway allows this request to pull anonymously, whatever the registry's own setting says.
    pub anonymous_pull: AnonymousPull,
    pub registry: RegistryId,
    pub platforms: &'a [Platform],
}

/// An image that a warm-up has stored.
#[derive(Debug)]
pub struct WarmImage {
    pub progress: WarmUpProgress,
    /// The authorisation to pull the image's repository. It is valid only for the upstream that has the image.
    pub permit: Permit,
    /// The first blob of the image, usually its configuration. It is used to check whether the image is still stored.
    first_blob: Option<Digest>,
}

#[derive(Default)]
struct ImageContent<'a> {
    manifests: Vec<Digest>,
    blobs: Vec<Descriptor>,
    /// The manifests of the attestations that the index lists for these platforms. They have not been fetched.
    attestations: BTreeSet<Digest>,
    /// A requested platform that the image does not have.
    missing: Option<&'a Platform>,
}

impl WarmUp {
    /// Checks the tag of an image with its upstream, and downloads what a pull gets: its manifests, configurations,
    /// layers, attestations and signatures. Returns when all are stored.
    ///
    /// # Errors
    /// If no team may pull the image, the upstream does not confirm the tag, or a part cannot be fetched or
    /// stored. Parts that were already stored stay in the cache.
    pub async fn image(
        &self,
        request: WarmUpRequest<'_>,
        name: &str,
        report: impl Fn(WarmUpProgress) + Sync,
    ) -> Result<WarmImage, WarmUpError> {
        self.store_image(request, name, None, report).await
    }

    /// Like [`Self::image`], for a tag that clients last pulled as the digest `pulled`.
    ///
    /// Signatures are fetched only if the tag now leads to another digest. Looking for them takes about ten requests,
    /// and clients that verify signatures have already caused those of `pulled` to be cached.
    ///
    /// # Errors
    /// The same as for [`Self::image`].
    pub async fn tag_in_use(
        &self,
        request: WarmUpRequest<'_>,
        name: &str,
        pulled: Digest,
    ) -> Result<WarmImage, WarmUpError> {
        self.store_image(request, name, Some(pulled), |_| ()).await
    }

    /// Asks `upstream` for the digest of a tag, whatever its TTL, and downloads no layers. `None` if the tag is gone.
    ///
    /// # Errors
    /// If no team's pull of `name` would reach that upstream, or the upstream does not answer.
    pub async fn revalidate(
        &self,
        request: WarmUpRequest<'_>,
        name: &str,
        upstream: UpstreamId,
    ) -> Result<Option<Digest>, WarmUpError> {
        let lists = self.candidates_of_all_teams(request, name)?;
        let own = lists.iter().flat_map(Candidates::all).filter(|candidate| candidate.replaced.is_none()).find_map(
            |candidate| {
                let view = candidate.permit.registry().upstream(upstream)?;
                Some((candidate.permit.at(view), candidate.reference.as_ref()?.tag()?))
            },
        );
        let (permit, tag) = own.ok_or(WarmUpError::Rerouted)?;

        match self.resolver.tags.check(&permit, tag).await {
            Ok(Resolved { status: CacheStatus::Stale { .. }, .. }) => Err(WarmUpError::Unconfirmed),
            Ok(resolved) => Ok(Some(resolved.manifest.digest)),
            Err(FetchError::NotFound | FetchError::Deleted { .. }) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Stores the image of each team that may pull `name`, and returns the first. The principal's own comes first.
    async fn store_image(
        &self,
        request: WarmUpRequest<'_>,
        name: &str,
        pulled: Option<Digest>,
        report: impl Fn(WarmUpProgress) + Sync,
    ) -> Result<WarmImage, WarmUpError> {
        let (mut first, mut denial) = (None, None);
        for candidates in self.candidates_with_new_upstream(request, name).await? {
            let is_reported = first.is_none();
            let report_first = |progress| {
                if is_reported {
                    report(progress);
                }
            };
            match self.store_candidate(request, candidates, pulled, report_first).await {
                Ok(image) => first = first.or(Some(image)),
                Err(error @ WarmUpError::Denied(_)) => denial = denial.or(Some(error)),
                Err(error) => return Err(error),
            }
        }
        first.ok_or_else(|| denial.unwrap_or(WarmUpError::NoRegistry))
    }

    /// Stores the image that a pull with these candidates gets.
    async fn store_candidate(
        &self,
        request: WarmUpRequest<'_>,
        candidates: Candidates,
        pulled: Option<Digest>,
        report: impl Fn(WarmUpProgress) + Sync,
    ) -> Result<WarmImage, WarmUpError> {
        let plan = self.resolver.sources.plan(candidates).await;
        let (candidate, served) = self.resolve(&plan.candidates).await?;
        if served.previous.is_none() {
            self.resolver.sources.note_manifest(&plan, candidate, served.resolved.upstream).await;
        }
        let Candidate { permit, reference, .. } = match served.previous {
            Some(previous) => *previous,
            None => candidate.clone(),
        };
        let Resolved { manifest, upstream, status, history, .. } = served.resolved;
        let is_stale = matches!(status, CacheStatus::Stale { .. });
        let newest = history.and_then(|history| Some(history.first()?.digest)).unwrap_or(manifest.digest);

        // Record a use of the image. Otherwise it could be evicted as unused before the first client pulls it.
        for used in reference.into_iter().chain([Reference::Digest(manifest.digest)]) {
            self.record_use(&permit, upstream, used);
        }

        // The layers, signatures and other parts of the image are fetched only from the upstream that served its
        // manifest. The image then stays complete if the cache of another upstream is cleared.
        let permit = match permit.registry().upstream(upstream) {
            Some(view) => permit.at(view),
            None => permit.clone(),
        };
        let ImageContent { manifests, blobs, mut attestations, missing } =
            self.content(&permit, &manifest, request.platforms).await?;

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

        if newest != manifest.digest {
            attestations.extend(self.newer_image(&permit, newest, request.platforms).await?.attestations);
        }
        if let Some(platform) = missing {
            return Err(WarmUpError::NoPlatform(platform.to_string()));
        }
        if is_stale {
            return Err(WarmUpError::Unconfirmed);
        }

        for attestation in attestations.into_iter().take(MANIFESTS_MAX) {
            self.fetch_attestation(&permit, attestation).await?;
            self.fetch_referrers(&permit, attestation).await?;
        }
        if pulled != Some(manifest.digest) {
            self.fetch_signatures(&permit, manifests.iter().flat_map(Tag::signatures).collect()).await?;
        }

        Ok(WarmImage { progress: progress(bytes), permit, first_blob: blobs.first().map(|blob| blob.digest) })
    }

    /// Fetches an attestation. Since version 29.1, Docker pulls it and its referrers with the image, and fails if it
    /// cannot get them.
    async fn fetch_attestation(&self, permit: &Permit, digest: Digest) -> Result<(), WarmUpError> {
        let download = async {
            let manifest = self.fetch_manifest(permit, &Reference::Digest(digest)).await?.manifest;
            self.attached_blobs(permit, manifest::remote_blobs(&manifest.bytes)).await
        };

        match download.await {
            // A mirror may have copied only the platforms of an image.
            Err(WarmUpError::Fetch(FetchError::NotFound)) => Ok(()),
            Err(WarmUpError::Fetch(error)) => Err(WarmUpError::Attestation(error)),
            result => result,
        }
    }

    /// Fetches the referrers of an attestation in both ways in which Docker asks for them: from the API, and by their tag.
    async fn fetch_referrers(&self, permit: &Permit, attestation: Digest) -> Result<(), WarmUpError> {
        for tag in Tag::signatures(&attestation).filter(Tag::lists_referrers) {
            if !self.resolver.tags.is_known_missing(permit, &tag).await {
                self.fetch_signatures(permit, vec![tag]).await?;
            }
        }
        Ok(())
    }

    /// Downloads an image that clients have not pulled yet, because its tag has just moved or a rule withholds it.
    /// Attestations are left to the caller, because they cost requests that only some clients need.
    async fn newer_image<'a>(
        &self,
        permit: &Permit,
        digest: Digest,
        platforms: &'a [Platform],
    ) -> Result<ImageContent<'a>, WarmUpError> {
        let reference = Reference::Digest(digest);
        let Resolved { manifest, upstream, .. } = self.resolver.manifest(permit, &reference).await?;
        self.record_use(permit, upstream, reference);

        let content = self.content(permit, &manifest, platforms).await?;
        for blob in &content.blobs {
            self.blob(permit, &blob.digest, blob.size, StoreAs::New, |_| ()).await?;
        }
        Ok(content)
    }

    fn record_use(&self, permit: &Permit, upstream: UpstreamId, reference: Reference) {
        self.usage.record_revalidation(permit.group(), permit.entry(upstream, reference));
    }

    /// The images that a pull of `name` may mean.
    fn candidates(&self, request: WarmUpRequest<'_>, name: &str) -> Result<Candidates, WarmUpError> {
        self.route(request, name, authorization::candidates)
    }

    /// Like [`Self::candidates`], with a list for each team that would get another image.
    fn candidates_of_all_teams(&self, request: WarmUpRequest<'_>, name: &str) -> Result<Vec<Candidates>, WarmUpError> {
        self.route(request, name, |access, image, now| authorization::candidates_of_all_teams(access, &image, now))
    }

    /// Like [`Self::candidates_of_all_teams`], but first creates the automatic upstream that a pull would create.
    async fn candidates_with_new_upstream(
        &self,
        request: WarmUpRequest<'_>,
        name: &str,
    ) -> Result<Vec<Candidates>, WarmUpError> {
        let wanted = match self.candidates_of_all_teams(request, name) {
            Err(WarmUpError::FirstUse(wanted)) => wanted,
            lists => return lists,
        };

        // Only a schedule warms up without a principal, and a maintainer has written that.
        let is_local = matches!(request.principal, Principal::Anonymous);
        let creator = Creator { principal: request.principal.clone(), address: None, is_local, request: None };
        match self.first_uses.run(&wanted, &creator, Goal::Create).await {
            Ok(()) => self.candidates_of_all_teams(request, name),
            Err(reason) => {
                let registry = self.snapshots.current().registry_argument(request.registry);
                Err(WarmUpError::NotCreated(wanted.host.name().clone(), registry, Box::new(reason)))
            }
        }
    }

    fn route<T>(
        &self,
        request: WarmUpRequest<'_>,
        name: &str,
        find: impl FnOnce(&RegistryAccess<'_>, ImageRequest, Timestamp) -> Result<T, NoCandidate>,
    ) -> Result<T, WarmUpError> {
        let snapshot = self.snapshots.current();
        let access =
            authorization::registry_access(&snapshot, request.principal, request.registry, request.anonymous_pull)
                .map_err(|_| WarmUpError::NoRegistry)?;

        let (registry, image) = authorization::request_for(&snapshot, access.registry, name.parse()?);
        if let Some(other) = registry.filter(|other| *other != request.registry) {
            return Err(WarmUpError::OtherRegistry(other));
        }

        find(&access, image, self.clock.now()).map_err(|error| match error {
            NoCandidate::NeedsToken => WarmUpError::NoRegistry,
            NoCandidate::Denied(denial) => WarmUpError::Denied(denial),
            NoCandidate::FirstUse(wanted) => WarmUpError::FirstUse(wanted),
            NoCandidate::UnknownHost(host) => {
                WarmUpError::NoUpstream(host, snapshot.registry_argument(request.registry))
            }
        })
    }

    /// Finds the manifest that a pull gets, but asks the upstreams again even if the tag is cached.
    async fn resolve<'a>(&self, candidates: &'a Candidates) -> Result<(&'a Candidate, Served), WarmUpError> {
        let attempt = |candidate: &'a Candidate| async move {
            let reference = candidate.manifest().ok_or(FetchError::NotFound)?;
            let current = self.fetch_manifest(&candidate.permit, &reference).await;
            self.admission.select(candidates, candidate, current).await
        };
        let (candidate, result) = if candidates.request.digest().is_none() {
            let (candidate, current) = self.revalidate_tag(candidates).await;
            (candidate, self.admission.select(candidates, candidate, current).await)
        } else {
            self.resolver.first_with_content(candidates, attempt).await
        };

        let official = match candidates.request.host {
            Some(_) => None,
            None => candidates.registry.suggested_official_name(candidate.permit.repository()),
        };
        result.map(|served| (candidate, served)).map_err(|error| match error {
            ServeError::Refused(denial) => WarmUpError::Denied(denial),
            ServeError::Fetch(FetchError::NotFound) if let Some(denial) = &candidates.denial => {
                WarmUpError::Denied(Arc::clone(denial))
            }
            ServeError::Fetch(FetchError::NotFound) if let Some(official) = official => WarmUpError::OneWord(official),
            ServeError::Fetch(error) => error.into(),
            ServeError::Range { .. } => FetchError::Abandoned.into(),
        })
    }

    /// Revalidates the tag of an image, and waits out short rate limits.
    async fn revalidate_tag<'a>(&self, candidates: &'a Candidates) -> (&'a Candidate, Result<Resolved, FetchError>) {
        let request = || async move { Ok(self.resolver.image_tag(candidates, Recheck::Now).await) };
        let error_of = |(candidate, result): &(&Candidate, Result<Resolved, FetchError>)| match result {
            Ok(resolved) => self.fault_behind(&candidate.permit, resolved),
            Err(error) => Some(error.clone()),
        };
        within_rate_limit(request, error_of).await.unwrap_or_else(|error| (&candidates.all()[0], Err(error)))
    }

    /// The reason why a tag has not been confirmed, if its upstream is paused.
    fn fault_behind(&self, permit: &Permit, resolved: &Resolved) -> Option<FetchError> {
        let view = permit.registry().upstream(resolved.upstream)?;
        if !matches!(resolved.status, CacheStatus::Stale { .. }) {
            return None;
        }
        let fault = self.client.pause(view, Circuit::Manifests, permit.repository())?;
        Some(upstream_fault(view, fault))
    }

    /// Fetches a manifest, and waits out short rate limits. A tag is revalidated with its upstream even if it is
    /// cached.
    async fn fetch_manifest(&self, permit: &Permit, reference: &Reference) -> Result<Resolved, FetchError> {
        let request = || async move {
            match reference {
                Reference::Tag(tag) => {
                    self.resolver.tags.check(&self.resolver.permit_for(permit, tag).await, tag).await
                }
                Reference::Digest(_) => self.resolver.manifest(permit, reference).await,
            }
        };
        within_rate_limit(request, |resolved| self.fault_behind(permit, resolved)).await
    }

    /// Fetches the manifests that clients of these platforms pull, through any number of indexes.
    async fn content<'a>(
        &self,
        permit: &Permit,
        image: &Manifest,
        platforms: &'a [Platform],
    ) -> Result<ImageContent<'a>, WarmUpError> {
        let mut manifests = BTreeMap::from([(image.digest, image.clone())]);
        let mut content = ImageContent::default();
        let mut known_blobs = HashSet::new();
        for platform in platforms {
            let mut pending = vec![image.digest];
            let mut visited = HashSet::from([image.digest]);
            let mut has_image = false;
            while let Some(digest) = pending.pop() {
                if !manifests.contains_key(&digest) {
                    if manifests.len() > MANIFESTS_MAX {
                        return Err(WarmUpError::TooManyManifests(MANIFESTS_MAX));
                    }
                    let resolved = self.fetch_manifest(permit, &Reference::Digest(digest)).await?;
                    manifests.insert(digest, resolved.manifest);
                }

                let bytes = &manifests[&digest].bytes;
                let entries = manifest::index_entries(bytes);
                if !entries.is_empty() {
                    let selected = platforms::select(platform, &entries);
                    content.attestations.extend(platforms::attestations(&selected, &entries));
                    pending.extend(selected.into_iter().filter(|entry| visited.insert(*entry)));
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

    /// Fetches these [signature tags](Tag::signatures) with their content. If one does not exist, that answer is cached.
    async fn fetch_signatures(&self, permit: &Permit, tags: Vec<Tag>) -> Result<(), WarmUpError> {
        for tag in tags {
            match self.fetch_signature(permit, &tag).await {
                Ok(()) | Err(WarmUpError::Fetch(FetchError::NotFound)) => {}
                Err(WarmUpError::Fetch(error)) if error.is_temporary() => return Err(WarmUpError::Signatures(error)),
                // A permanent error is only logged, and the image still counts as downloaded. Some registries answer
                // every request for a signature with an error. `NO_SIGNATURES` limits the rate of the warnings.
                Err(WarmUpError::Fetch(_)) if !NO_SIGNATURES.allows() => {}
                Err(WarmUpError::Fetch(error)) => {
                    warn!(repository = %permit.repository(), %tag, error = error.detail(), "a warm-up skipped \
                         signatures that the upstream does not serve");
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    async fn fetch_signature(&self, permit: &Permit, tag: &Tag) -> Result<(), WarmUpError> {
        let tagged = self.fetch_manifest(permit, &Reference::Tag(tag.clone())).await?.manifest.bytes;
        let mut blobs = manifest::remote_blobs(&tagged);
        for referrer in manifest::index_entries(&tagged).into_iter().take(MANIFESTS_MAX) {
            match self.fetch_manifest(permit, &Reference::Digest(referrer.digest)).await {
                Ok(resolved) => blobs.extend(manifest::remote_blobs(&resolved.manifest.bytes)),
                // A referrers list that comes from the fallback tag of the OCI specification may name deleted
                // manifests.
                Err(FetchError::NotFound) => {}
                Err(error) => return Err(error.into()),
            }
        }

        self.attached_blobs(permit, blobs).await
    }

    /// Downloads the blobs of a signature or an attestation.
    async fn attached_blobs(&self, permit: &Permit, blobs: Vec<Descriptor>) -> Result<(), WarmUpError> {
        for blob in blobs.iter().filter(|blob| blob.size <= SIGNATURE_MAX_BYTES) {
            self.blob(permit, &blob.digest, blob.size, StoreAs::New, |_| ()).await?;
        }
        Ok(())
    }

    /// Whether an image that was downloaded has been deleted since. `false` if the metadata is unavailable.
    pub async fn is_deleted(&self, image: &WarmImage) -> bool {
        let WarmImage { permit, first_blob: Some(blob), .. } = image else { return false };
        let found = self.metadata.look_up(permit, blob).await;
        found.is_ok_and(|found| found.known.is_empty())
    }

    /// Downloads a blob, and reports each increase of its received bytes to `add`.
    async fn counted_blob(
        &self,
        permit: &Permit,
        digest: Digest,
        size: u64,
        add: &(impl Fn(u64) + Sync),
    ) -> Result<(), WarmUpError> {
        let received = AtomicU64::new(0);
        let add_up_to = |total: u64| {
            let total = total.min(size);
            let before = received.fetch_max(total, Ordering::Relaxed);
            add(total.saturating_sub(before));
        };

        self.blob(permit, &digest, size, StoreAs::New, add_up_to).await?;
        add_up_to(size);
        Ok(())
    }

    /// Downloads a blob unless it is stored.
    pub async fn blob(
        &self,
        permit: &Permit,
        digest: &Digest,
        size: u64,
        store_as: StoreAs,
        received: impl Fn(u64) + Sync,
    ) -> Result<(), WarmUpError> {
        if self.objects.has_other_owner() {
            return Err(WarmUpError::OtherOwner);
        }

        for _ in 0..ATTEMPTS {
            let _ = tokio::time::timeout(QUIET_WAIT, self.blobs.downloads.quiet()).await;
            let stored = self.metadata.look_up(permit, digest).await;
            let is_stored = stored.is_ok_and(|found| !found.known.is_empty());
            if !is_stored && store_as == StoreAs::New && !self.objects.until_room(size, ROOM_WAIT).await {
                break;
            }

            let source = within_rate_limit(|| self.blobs.find(permit, digest, &[]), |_| None).await?;
            let upstream = source.upstream;
            if self.blobs.until_stored(source, &received).await {
                // Records a use of the blob. If a prefetch has stored it, it would otherwise be evicted first, as never
                // used.
                self.record_use(permit, upstream, Reference::Digest(*digest));
                return Ok(());
            }
        }
        Err(WarmUpError::NotStored(*digest))
    }

    /// Fetches a missing or damaged object again, through one of the registries that may serve it. Returns whether it
    /// is stored.
    pub async fn repair(&self, object: &ReferencedObject) -> bool {
        self.metadata.mark_unreadable(object.object);
        let digest = &object.object.digest;

        for (upstream, repository) in &object.references {
            let Some(permit) = self.permit_at(*upstream, repository, digest) else { continue };
            if permit.registry().upstream(*upstream).is_some_and(|view| self.client.is_rate_budget_low(view)) {
                continue;
            }

            let repaired = match object.stored.kind {
                ContentKind::Manifest => {
                    self.resolver.fetch_digest(&permit, digest).await.map(drop).map_err(Into::into)
                }
                ContentKind::Blob => self.blob(&permit, digest, object.stored.size, StoreAs::Replacement, |_| ()).await,
            };
            match repaired {
                Ok(()) => return true,
                // The store did not accept the object, so fetching it through another repository would not help.
                Err(WarmUpError::NotStored(_)) => return false,
                Err(_) => {}
            }
        }
        false
    }

    /// Authorises a pull of `repository` from one upstream, through any registry that allows it. `None` if no registry
    /// does.
    fn permit_at(&self, upstream: UpstreamId, repository: &RepositoryName, digest: &Digest) -> Option<Permit> {
        let snapshot = self.snapshots.current();
        snapshot.registries.iter().find_map(|(registry, whole)| {
            let view = whole.upstream(upstream)?;
            let name = view.full_name(repository).parse().ok()?;
            let (_, request) = authorization::request_for(&snapshot, whole, name);

            // The gateway pulls on its own behalf, so anonymous access is granted regardless of the registry's setting.
            let anonymous_pull = AnonymousPull::On;
            let access =
                authorization::registry_access(&snapshot, &Principal::Anonymous, *registry, anonymous_pull).ok()?;

            let request = ImageRequest { reference: Some(Reference::Digest(*digest)), ..request };
            let lists = authorization::candidates_of_all_teams(&access, &request, self.clock.now()).ok()?;
            lists.iter().find_map(|candidates| Some(candidates.at(upstream, repository)?.permit))
        })
    }
}
