//! Finds out whether an image is stored completely for the clients of a platform.

use std::collections::HashSet;
use std::sync::Arc;

use roadstead_access::authorization::Permit;
use roadstead_api::Platform;
use roadstead_base::oci::manifest::{self, IndexEntry};
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::Tag;
use roadstead_proto::metadata::query::Consistency;

use super::{MANIFESTS_MAX, SIGNATURE_MAX_BYTES, UsedPlatform, attestations, select};
use crate::fetch::manifests::{Manifest, Manifests};

/// How much of an image is stored for one platform.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stored {
    NotEverything,
    WithoutAttestation,
    Everything,
}

/// The cached images of one repository at one upstream. No upstream is asked.
pub(crate) struct StoredImages<'a> {
    pub(crate) manifests: &'a Manifests,
    pub(crate) permit: &'a Permit,
    pub(crate) view: &'a Arc<UpstreamView>,
}

impl StoredImages<'_> {
    pub(crate) async fn manifest(&self, digest: Digest) -> Option<Manifest> {
        self.manifests.cached(self.permit, self.view, &digest).await
    }

    /// The entries of an index, with those of its cached inner indexes in their place. Empty for a single image.
    pub(crate) async fn entries(&self, image: &Manifest) -> Vec<IndexEntry> {
        let mut entries = manifest::index_entries(&image.bytes);
        let mut inner_indexes = image.traits.inner_indexes.clone();
        for _ in 0..MANIFESTS_MAX {
            let Some(digest) = inner_indexes.pop() else { break };
            if let Some(inner) = self.manifest(digest).await {
                entries.retain(|entry| entry.digest != digest);
                entries.extend(manifest::index_entries(&inner.bytes));
                inner_indexes.extend(&inner.traits.inner_indexes);
            }
        }

        entries.truncate(MANIFESTS_MAX);
        entries
    }

    /// The digests of the manifests and blobs that `image` consists of, as far as its manifests are stored.
    pub(crate) async fn parts(&self, image: &Manifest) -> HashSet<Digest> {
        let children = |manifest: &Manifest| manifest::children(&manifest.bytes).into_iter().map(|child| child.digest);
        let mut parts: HashSet<_> = children(image).collect();
        for entry in self.entries(image).await {
            parts.insert(entry.digest);
            parts.extend(self.manifest(entry.digest).await.iter().flat_map(children));
        }
        parts
    }

    /// Whether the manifests are stored that a client of `platform` requests for the image `digest`.
    pub(crate) async fn has_manifests(&self, digest: Digest, platform: &Platform) -> bool {
        let Some(image) = self.manifest(digest).await else { return false };
        for selected in select(platform, &self.entries(&image).await) {
            if self.manifest(selected).await.is_none() {
                return false;
            }
        }
        true
    }

    /// Whether the image `digest` is stored for all of `platforms` that it has.
    pub(crate) async fn is_complete(&self, digest: Digest, platforms: &[UsedPlatform]) -> bool {
        let Some(image) = self.manifest(digest).await else { return false };
        let entries = self.entries(&image).await;
        for used in platforms.iter().filter(|used| used.is_offered_by(&entries)) {
            if self.stored_for(&image, &entries, used).await == Stored::NotEverything {
                return false;
            }
        }
        true
    }

    /// How much is stored of what a client of `used` pulls from `image`, whose [`Self::entries`] are given.
    pub(crate) async fn stored_for(&self, image: &Manifest, entries: &[IndexEntry], used: &UsedPlatform) -> Stored {
        let selected = if entries.is_empty() { vec![image.digest] } else { select(&used.platform, entries) };

        // Several entries can match, such as those for the versions of Windows. A client pulls one of them.
        let mut best = Stored::NotEverything;
        for digest in selected {
            if !self.has_blobs(digest, u64::MAX).await {
                continue;
            }

            let mut stored = Stored::Everything;
            for attestation in attestations(&[digest], entries) {
                if used.with_attestation && !self.has_attestation(attestation).await {
                    stored = Stored::WithoutAttestation;
                }
            }
            best = best.max(stored);
        }
        best
    }

    /// Whether an attestation is stored, and its referrers are known.
    pub(crate) async fn has_attestation(&self, digest: Digest) -> bool {
        if !self.has_blobs(digest, SIGNATURE_MAX_BYTES).await {
            return false;
        }

        // A client asks for them in one of two ways.
        for tag in Tag::signatures(&digest).filter(Tag::lists_referrers) {
            if self.has_answer(&tag).await {
                return true;
            }
        }
        false
    }

    /// Whether a manifest is stored with all of its blobs that have at most `size_max` bytes.
    async fn has_blobs(&self, digest: Digest, size_max: u64) -> bool {
        let Some(image) = self.manifest(digest).await else { return false };
        let metadata = &self.manifests.metadata;
        for blob in manifest::remote_blobs(&image.bytes) {
            if blob.size > size_max || metadata.cached(self.view, self.permit.repository(), &blob.digest).is_some() {
                continue;
            }

            let found = metadata.look_up(self.permit, &blob.digest).await;
            if !found.is_ok_and(|found| found.access(self.view).is_some()) {
                return false;
            }
        }
        true
    }

    /// Whether it is known if the upstream has a signature tag.
    pub(crate) async fn has_answer(&self, tag: &Tag) -> bool {
        let metadata = &self.manifests.metadata;
        let repository = self.permit.repository();
        let upstream = (Arc::clone(self.view), metadata.tag(self.view, repository, tag));
        drop(metadata.read_tag(&upstream, repository, tag, Consistency::Local).await);

        let (_, cached) = upstream;
        let epoch = self.view.upstream.epoch;
        cached.is_missing(epoch) || cached.entry().is_some_and(|entry| entry.upstream_epoch == epoch)
    }
}
