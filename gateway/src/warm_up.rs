//! Downloads images before a client pulls them.
//!
//! A warm-up finds content as a pull does, but sends it to no client. It begins a download only while few others are running, so
//! that clients come first.

use std::collections::HashSet;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _};
use roadstead_proto::domain::digest::Digest;
use roadstead_proto::domain::entry::{ContentKind, EntryRef};
use roadstead_proto::domain::image::{Reference, RepositoryName};
use roadstead_proto::domain::object::ReferencedObject;
use roadstead_proto::domain::registry::{RegistryId, UpstreamId};

use crate::auth::Principal;
use crate::fetch::blobs::Blobs;
use crate::fetch::error::FetchError;
use crate::image_reference::ImageReference;
use crate::manifest::{self, PlatformManifest};
use crate::meta::configuration_watch::Snapshots;
use crate::metadata_cache::MetadataCache;
use crate::namespace::Namespace;
use crate::policy::{self, Denial, Permit, PermitError, PullTarget};
use crate::resolve::{Resolved, Resolver};
use crate::stored_objects::StoredObjects;
use crate::upstream::UpstreamClient;
use crate::usage::UsageLog;

/// Most manifests of one image: an index has one for each variant of a platform.
const MANIFESTS_MAX: usize = 32;
/// How long a download waits until few others are running. Some of them may never end.
const QUIET_WAIT: Duration = Duration::from_secs(30);
/// How long a download waits for room in the store. Eviction makes some within seconds.
const ROOM_WAIT: Duration = Duration::from_secs(60);
/// How often a download begins that could not be stored, because others took the room meanwhile.
const ATTEMPTS: usize = 3;
/// Concurrent downloads of one image.
const DOWNLOADS: usize = 4;

/// Downloads images and other content without a client.
pub struct WarmUp {
    pub(crate) resolver: Arc<Resolver>,
    pub(crate) blobs: Arc<Blobs>,
    pub(crate) metadata: Arc<MetadataCache>,
    pub(crate) snapshots: Arc<Snapshots>,
    pub(crate) objects: Arc<StoredObjects>,
    pub(crate) client: Arc<UpstreamClient>,
    pub(crate) usage: Arc<UsageLog>,
}

impl fmt::Debug for WarmUp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("WarmUp")
    }
}

/// A platform of an image: `linux/amd64` or `linux/arm/v7`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Platform {
    os: String,
    architecture: String,
    /// `None` for any variant.
    variant: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("is no platform: write linux/amd64 or linux/arm/v7")]
pub struct PlatformError;

/// The platform of most fleets.
impl Default for Platform {
    fn default() -> Self {
        Self { os: "linux".to_owned(), architecture: "amd64".to_owned(), variant: None }
    }
}

impl FromStr for Platform {
    type Err = PlatformError;

    fn from_str(text: &str) -> Result<Self, PlatformError> {
        let is_valid = |part: &&str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_alphanumeric());
        let parts: Vec<&str> = text.split('/').filter(is_valid).collect();
        let (os, architecture, variant) = match parts[..] {
            [os, architecture] => (os, architecture, None),
            [os, architecture, variant] => (os, architecture, Some(variant.to_owned())),
            _ => return Err(PlatformError),
        };
        let is_whole = text.split('/').count() == parts.len();
        let platform = Self { os: os.to_owned(), architecture: architecture.to_owned(), variant };
        if is_whole { Ok(platform) } else { Err(PlatformError) }
    }
}

impl fmt::Display for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.os, self.architecture)?;
        self.variant.iter().try_for_each(|variant| write!(f, "/{variant}"))
    }
}

impl Platform {
    fn includes(&self, manifest: &PlatformManifest) -> bool {
        // An index may omit the variant that clients expect for an architecture.
        let usual = match manifest.architecture.as_str() {
            "arm64" => Some("v8"),
            "arm" => Some("v7"),
            _ => None,
        };
        let is_variant = self.variant.is_none() || self.variant.as_deref() == manifest.variant.as_deref().or(usual);
        self.os == manifest.os && self.architecture == manifest.architecture && is_variant
    }
}

/// How much of an image is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WarmUpProgress {
    /// The digest that the reference names.
    pub digest: Digest,
    /// The size of all layers and configurations.
    pub bytes: u64,
    pub stored_bytes: u64,
    /// The first blob, usually the configuration.
    pub first_blob: Option<Digest>,
}

/// `Display` is for maintainers, as for [`FetchError`].
#[derive(Debug, Clone, thiserror::Error)]
pub enum WarmUpError {
    #[error("this is no image reference: write it as for docker pull, such as library/alpine:3.20")]
    NoReference,
    #[error("it is pulled from registry {0}")]
    OtherRegistry(RegistryId),
    #[error("no upstream of the registry serves {0}")]
    NoUpstream(Namespace),
    #[error("the registry does not exist, or may not be used")]
    NoRegistry,
    #[error("{0}")]
    Denied(Arc<Denial>),
    #[error(transparent)]
    Fetch(#[from] FetchError),
    #[error("the image has no manifest for {0}")]
    NoPlatform(String),
    #[error("{0} cannot be stored: the object store is full, is too small for it, or does not answer")]
    NotStored(Digest),
    #[error("deleted again to make room: the images take more than the storage budget")]
    Deleted,
}

impl WarmUpError {
    /// The error with its cause. Only for the log and for admins.
    pub fn detail(&self) -> String {
        match self {
            Self::Fetch(error) => error.detail(),
            other => other.to_string(),
        }
    }
}

/// The manifests of an index for these platforms. Empty for the manifest of a single image.
fn selected(index: &[u8], platforms: &[Platform]) -> Result<Vec<Digest>, WarmUpError> {
    let (of_platforms, mut digests) = (manifest::of_platforms(index), Vec::new());
    for platform in platforms.iter().filter(|_| !of_platforms.is_empty()) {
        let mut included = of_platforms.iter().filter(|manifest| platform.includes(manifest)).peekable();
        if included.peek().is_none() {
            return Err(WarmUpError::NoPlatform(platform.to_string()));
        }
        for manifest in included {
            if digests.len() < MANIFESTS_MAX && !digests.contains(&manifest.digest) {
                digests.push(manifest.digest);
            }
        }
    }
    Ok(digests)
}

/// # Errors
/// If the text is no image reference.
pub fn parse(image: &str) -> Result<ImageReference, WarmUpError> {
    ImageReference::parse(image).ok_or(WarmUpError::NoReference)
}

impl WarmUp {
    /// Finds an image in a registry, as a client would address it.
    ///
    /// # Errors
    /// If the principal may not pull it from this registry.
    pub fn find(
        &self,
        principal: &Principal,
        registry: RegistryId,
        image: &str,
        anonymous_pull: bool,
    ) -> Result<(Permit, Reference), WarmUpError> {
        let image = parse(image)?;
        if let Some(other) = image.registry.filter(|other| *other != registry) {
            return Err(WarmUpError::OtherRegistry(other));
        }
        let (namespace, tag) = (image.namespace.as_ref(), image.reference.tag());
        let target = PullTarget { registry, namespace, repository: image.repository, tag };
        match policy::decide(&self.snapshots.current(), principal, target, anonymous_pull) {
            Ok(permit) => Ok((permit, image.reference)),
            Err(PermitError::Rule(denial)) => Err(WarmUpError::Denied(denial)),
            Err(PermitError::UnknownNamespace) => {
                Err(image.namespace.map_or(WarmUpError::NoRegistry, WarmUpError::NoUpstream))
            }
            Err(PermitError::UnknownRegistry | PermitError::SignIn) => Err(WarmUpError::NoRegistry),
        }
    }

    /// Downloads the manifests, configurations and layers of an image. Returns when all are stored.
    ///
    /// # Errors
    /// If a part could not be fetched or stored. The others stay.
    pub async fn image(
        &self,
        permit: &Permit,
        reference: &Reference,
        platforms: &[Platform],
        report: impl Fn(WarmUpProgress) + Sync,
    ) -> Result<WarmUpProgress, WarmUpError> {
        let Resolved { manifest: image, upstream, .. } = self.resolver.manifest(permit, reference).await?;
        // An image that is kept warm is in use, although no client may pull it for long.
        let (repository, reference) = (permit.repository().clone(), reference.clone());
        self.usage.record_revalidation(permit.group(), EntryRef { upstream, repository, reference });
        // The image must not depend on the cache entries of another upstream.
        let permit = &permit.registry().upstream(upstream).map_or_else(|| permit.clone(), |view| permit.at(view));
        let (mut blobs, mut seen) = (Vec::new(), HashSet::new());
        let mut add_blobs_of = |manifest: &[u8]| {
            let children = manifest::remote_blobs(manifest).into_iter().filter(|child| seen.insert(child.digest));
            blobs.extend(children.map(|child| (child.digest, child.size)));
        };
        let selected = selected(&image.bytes, platforms)?;
        if selected.is_empty() {
            add_blobs_of(&image.bytes);
        }
        for digest in selected {
            add_blobs_of(&self.resolver.manifest(permit, &Reference::Digest(digest)).await?.manifest.bytes);
        }
        let bytes = blobs.iter().map(|(_, size)| *size).fold(0_u64, u64::saturating_add);
        let first_blob = blobs.first().map(|(digest, _)| *digest);
        let progress = |stored_bytes| WarmUpProgress { digest: image.digest, bytes, stored_bytes, first_blob };
        let stored = AtomicU64::new(0);
        let add = |more| report(progress(stored.fetch_add(more, Ordering::Relaxed) + more));
        add(0);
        let mut downloads = Vec::new();
        for (digest, size) in blobs {
            downloads.push(self.counted_blob(permit, digest, size, &add));
        }
        futures::stream::iter(downloads).buffer_unordered(DOWNLOADS).try_collect::<()>().await?;
        Ok(progress(bytes))
    }

    /// Whether an image that was downloaded has been deleted since. `false` if the metadata is unavailable.
    pub async fn is_deleted(&self, permit: &Permit, image: &WarmUpProgress) -> bool {
        let Some(blob) = &image.first_blob else { return false };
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
    pub(crate) async fn blob(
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
            let (upstream, repository) = (source.upstream, permit.repository().clone());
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
            let permit = policy::decide(&snapshot, &Principal::Anonymous, target, true).ok()?;
            permit.registry().upstream(upstream).is_some().then(|| permit.at(view))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_platform_without_a_variant_includes_all_variants() {
        let manifest = |architecture: &str, variant: Option<&str>| PlatformManifest {
            digest: Digest::sha256(b"x"),
            os: "linux".to_owned(),
            architecture: architecture.to_owned(),
            variant: variant.map(str::to_owned),
        };
        for (platform, architecture, variant, expected) in [
            ("linux/amd64", "amd64", None, true),
            ("linux/arm", "arm", Some("v7"), true),
            ("linux/arm/v6", "arm", Some("v7"), false),
            ("linux/arm64/v8", "arm64", None, true),
            ("linux/arm/v7", "arm", None, true),
            ("linux/arm/v6", "arm", None, false),
            ("windows/amd64", "amd64", None, false),
        ] {
            let parsed: Platform = platform.parse().unwrap();
            assert_eq!(parsed.to_string(), platform);
            assert_eq!(parsed.includes(&manifest(architecture, variant)), expected, "{platform}");
        }
        for text in ["", "amd64", "linux/", "a/b/c/d", "linux//amd64", "linux/amd 64"] {
            assert_eq!(text.parse::<Platform>(), Err(PlatformError), "{text}");
        }
    }
}
