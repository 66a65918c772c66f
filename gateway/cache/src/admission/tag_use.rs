//! What clients pull under a tag, and whether an image is stored completely for them.
//!
//! A platform is *in use* if a client has downloaded it from one of the tag's images in the last 90 days. Lookups, checks
//! and Roadstead's own downloads do not count, so a platform cannot keep itself in use.

use std::sync::Arc;

use futures::future::try_join_all;
use roadstead_access::authorization::Permit;
use roadstead_api::Platform;
use roadstead_base::oci::manifest::{self, EntryPlatform, IndexEntry};
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, Tag};
use roadstead_proto::image::tag_history::SeenDigest;
use roadstead_proto::limits;
use roadstead_proto::metadata::MetaError;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::time::Timestamp;

use crate::fetch::manifests::{Manifest, Manifests};
use crate::warm_up::{MANIFESTS_MAX, SIGNATURE_MAX_BYTES, platform};

#[derive(Debug, Default)]
pub(super) struct TagUse {
    pub(super) platforms: Vec<UsedPlatform>,
    /// The signatures that clients look for, as positions in [`Tag::signatures`].
    pub(super) signature_kinds: Vec<usize>,
    /// When a client last downloaded one of the tag's images.
    pub(super) last_pulled_at: Option<Timestamp>,
}

#[derive(Debug, Default)]
pub(super) struct UsedPlatform {
    pub(super) platform: Platform,
    /// Whether clients pull the platform's attestation too, as Docker 29 does.
    pub(super) with_attestation: bool,
}

/// How much of an image is stored for one platform.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stored {
    NotEverything,
    WithoutAttestation,
    Everything,
}

/// The cached images of one repository at one upstream. No upstream is asked.
pub(super) struct StoredImages<'a> {
    pub(super) manifests: &'a Manifests,
    pub(super) permit: &'a Permit,
    pub(super) view: &'a Arc<UpstreamView>,
}

impl TagUse {
    fn add(&mut self, platform: Platform, with_attestation: bool, pulled_at: Timestamp) {
        self.last_pulled_at = self.last_pulled_at.max(Some(pulled_at));
        match self.platforms.iter_mut().find(|used| used.platform == platform) {
            Some(used) => used.with_attestation |= with_attestation,
            None => self.platforms.push(UsedPlatform { platform, with_attestation }),
        }
    }
}

/// The platform of an index entry that is an image, and not an attestation.
pub(super) fn platform_of(entry: &IndexEntry) -> Option<Platform> {
    let EntryPlatform { os, architecture, variant } = entry.platform.clone()?;
    entry.subject.is_none().then_some(Platform { os, architecture, variant })
}

impl StoredImages<'_> {
    pub(super) async fn manifest(&self, digest: Digest) -> Option<Manifest> {
        self.manifests.cached(self.permit, self.view, &digest).await
    }

    /// What clients have recently pulled from the images of a tag. `served` is the image that they get now.
    pub(super) async fn tag_use(&self, history: &[SeenDigest], served: Digest) -> Result<TagUse, MetaError> {
        let since = self.manifests.clock.now().before(limits::PULLERS_KEPT);
        // An image was pulled under the tag until the next newer one took its place.
        let recent = history.iter().take_while(|seen| seen.last_seen_at >= since).count() + 1;

        let mut tag_use = TagUse::default();
        for (position, seen) in history.iter().enumerate() {
            if position >= recent && seen.digest != served {
                continue;
            }
            let Some(image) = self.manifest(seen.digest).await else { continue };

            let before = tag_use.last_pulled_at;
            self.add_pulls(&mut tag_use, &image, since).await?;
            if tag_use.last_pulled_at > before && tag_use.signature_kinds.is_empty() {
                tag_use.signature_kinds = self.signature_kinds(seen.digest, since).await?;
            }
        }
        Ok(tag_use)
    }

    async fn add_pulls(&self, tag_use: &mut TagUse, image: &Manifest, since: Timestamp) -> Result<(), MetaError> {
        let entries = self.entries(image).await;
        if entries.is_empty() {
            // A client that gets the manifest by its tag requests only the configuration by digest.
            let configuration = manifest::remote_blobs(&image.bytes).first().map(|blob| blob.digest);
            for digest in [Some(image.digest), configuration].into_iter().flatten() {
                if let Some(at) = self.pulled_at(Reference::Digest(digest), since).await? {
                    tag_use.add(Platform::default(), false, at);
                }
            }
            return Ok(());
        }

        let reads = entries.iter().map(|entry| self.pulled_at(Reference::Digest(entry.digest), since));
        let times = try_join_all(reads.collect::<Vec<_>>()).await?;
        let pulled: Vec<_> = entries.iter().zip(times).filter_map(|(entry, at)| Some((entry, at?))).collect();
        for (entry, at) in &pulled {
            if let Some(platform) = platform_of(entry) {
                let with_attestation = pulled.iter().any(|(other, _)| other.subject == Some(entry.digest));
                tag_use.add(platform, with_attestation, *at);
            }
        }
        Ok(())
    }

    /// The kinds of signature that clients have pulled for an image. Verifiers ask for its referrers first, and the
    /// requests for that list are not counted, so it is included whenever someone has asked for it.
    async fn signature_kinds(&self, image: Digest, since: Timestamp) -> Result<Vec<usize>, MetaError> {
        let mut kinds = Vec::new();
        for (kind, tag) in Tag::signatures(&image).enumerate() {
            let is_wanted = if tag.lists_referrers() {
                self.has_answer(&tag).await
            } else {
                self.pulled_at(Reference::Tag(tag), since).await?.is_some()
            };
            if is_wanted {
                kinds.push(kind);
            }
        }
        Ok(kinds)
    }

    async fn pulled_at(&self, reference: Reference, since: Timestamp) -> Result<Option<Timestamp>, MetaError> {
        let entry = self.permit.entry(self.view.upstream.id, reference);
        Ok(self.manifests.metadata.downloaded_at(entry).await?.filter(|at| *at >= since))
    }

    /// The entries of an index, with those of its cached inner indexes in their place. Empty for a single image.
    pub(super) async fn entries(&self, image: &Manifest) -> Vec<IndexEntry> {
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

    /// How much is stored of what a client of `used` pulls from `image`, whose [`Self::entries`] are given.
    pub(super) async fn stored_for(&self, image: &Manifest, entries: &[IndexEntry], used: &UsedPlatform) -> Stored {
        let selected = if entries.is_empty() { vec![image.digest] } else { platform::select(&used.platform, entries) };

        // Several entries can match, such as those for the versions of Windows. A client pulls one of them.
        let mut best = Stored::NotEverything;
        for digest in selected {
            if !self.has_blobs(digest, u64::MAX).await {
                continue;
            }

            let mut stored = Stored::Everything;
            for attestation in platform::attestations(&[digest], entries) {
                if used.with_attestation && !self.has_attestation(attestation).await {
                    stored = Stored::WithoutAttestation;
                }
            }
            best = best.max(stored);
        }
        best
    }

    /// Whether an attestation is stored, and its referrers are known.
    pub(super) async fn has_attestation(&self, digest: Digest) -> bool {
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
    pub(super) async fn has_answer(&self, tag: &Tag) -> bool {
        let metadata = &self.manifests.metadata;
        let repository = self.permit.repository();
        let upstream = (Arc::clone(self.view), metadata.tag(self.view, repository, tag));
        drop(metadata.read_tag(&upstream, repository, tag, Consistency::Local).await);

        let (_, cached) = upstream;
        let epoch = self.view.upstream.epoch;
        cached.is_missing(epoch) || cached.entry().is_some_and(|entry| entry.upstream_epoch == epoch)
    }
}
