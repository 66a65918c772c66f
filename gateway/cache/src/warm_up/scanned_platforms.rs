//! Chooses the images of an index that a scan must cover.

use std::sync::Arc;

use roadstead_api::Platform;
use roadstead_base::oci::manifest::{self, EntryPlatform, IndexEntry};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::Reference;
use roadstead_proto::records::checks::{CheckRun, ScannedPlatform};

use super::{WarmUp, WarmUpError, WarmUpRequest};
use crate::fetch::error::FetchError;
use crate::platforms::{self, MANIFESTS_MAX, StoredImages, UsedPlatform};

impl WarmUp {
    /// The images that the digest of `run` lists, of which those in use are required. Empty unless it is an index.
    /// `request` is that of the worker.
    ///
    /// # Errors
    /// If the worker may not pull the digest, or if its manifest or the metadata cannot be read.
    pub async fn scanned_platforms(
        &self,
        request: WarmUpRequest<'_>,
        run: &CheckRun,
    ) -> Result<Vec<ScannedPlatform>, WarmUpError> {
        let candidates = self.candidates(request, &format!("{}@{}", run.name, run.digest))?;
        let permit = candidates.at(run.upstream, &run.repository).ok_or(WarmUpError::Rerouted)?.permit;
        let view = Arc::clone(permit.registry().upstream(run.upstream).ok_or(WarmUpError::Rerouted)?);

        let resolved = self.resolver.manifest(&permit, &Reference::Digest(run.digest)).await?;
        let mut images = manifest::index_entries(&resolved.manifest.bytes);
        // An index that calls all of its entries attestations must not pass as a whole.
        if images.iter().any(|entry| entry.subject.is_none()) {
            images.retain(|entry| entry.subject.is_none());
        }
        if images.is_empty() {
            return Ok(Vec::new());
        }

        // Clients request a platform by digest, so a rule that names a tag cannot make it wait for its first scan.
        let rules = candidates.registry.policy.for_all_clients(self.clock.now()).of_image(&run.name);
        let required = if rules.requires_only_of_tags(&run.check) {
            images.iter().map(|entry| entry.digest).collect()
        } else {
            let manifests = self.resolver.manifests();
            let stored = StoredImages { manifests: &manifests, permit: &permit, view: &view };
            choose(&images, &stored.platforms_in_use().await.map_err(|_| FetchError::FactsUnavailable)?)
        };
        Ok(listed(&images, &required))
    }
}

/// If none of `images` is in use, the one that a scanner would choose is required, so that no index passes unscanned.
fn choose(images: &[IndexEntry], in_use: &[UsedPlatform]) -> Vec<Digest> {
    let mut required: Vec<_> = in_use.iter().flat_map(|used| platforms::select(&used.platform, images)).collect();
    if required.is_empty() {
        let usual = platforms::select(&Platform::default(), images);
        required.extend(usual.first().copied().or(images.first().map(|entry| entry.digest)));
    }
    required
}

fn listed(images: &[IndexEntry], required: &[Digest]) -> Vec<ScannedPlatform> {
    let mut platforms: Vec<_> = images
        .iter()
        .map(|entry| ScannedPlatform {
            name: entry.platform.as_ref().and_then(name_of).unwrap_or_default(),
            digest: entry.digest,
            is_required: required.contains(&entry.digest),
            has_failed: false,
        })
        .collect();
    platforms.sort_by_key(|platform| !platform.is_required);
    platforms.truncate(MANIFESTS_MAX);
    platforms
}

/// The name by which a platform is found in other indexes, and shown. `None` if the publisher's text is not a plain name.
fn name_of(EntryPlatform { os, architecture, variant }: &EntryPlatform) -> Option<String> {
    const NAME_MAX: usize = 40;

    // Builders differ in whether they state the usual variant.
    let variant = variant.clone().filter(|variant| Some(variant.as_str()) != platforms::usual_variant(architecture));
    let name = Platform { os: os.clone(), architecture: architecture.clone(), variant }.to_string();
    (name.len() <= NAME_MAX && name.parse::<Platform>().is_ok()).then_some(name)
}
