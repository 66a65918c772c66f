//! Finds the image of a tag that clients have last pulled, and what they have pulled with it.

use roadstead_base::oci::manifest;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, Tag};
use roadstead_proto::image::tag_history::SeenDigest;
use roadstead_proto::metadata::MetaError;
use roadstead_proto::time::Timestamp;

use crate::platforms::{StoredImages, UsedPlatform, select};

/// The downloads of clients after a certain time, as far as the gateways have reported them.
pub(super) struct RecentPulls<'a> {
    pub(super) stored: &'a StoredImages<'a>,
    pub(super) since: Timestamp,
}

impl RecentPulls<'_> {
    /// The newest image of a tag that a client has pulled for one of `platforms`.
    pub(super) async fn newest_of(
        &self,
        history: &[SeenDigest],
        platforms: &[UsedPlatform],
    ) -> Result<Option<Digest>, MetaError> {
        for seen in history {
            let Some(image) = self.stored.manifest(seen.digest).await else { continue };
            let entries = self.stored.entries(&image).await;
            let mut images: Vec<_> = platforms.iter().flat_map(|used| select(&used.platform, &entries)).collect();
            if entries.is_empty() {
                images.push(image.digest);
            }

            for digest in images {
                if self.has_image(digest).await? {
                    return Ok(Some(seen.digest));
                }
            }
        }
        Ok(None)
    }

    /// A client that only reads an image's metadata requests no layer. But a layer alone is not enough either, because
    /// other images may share it.
    async fn has_image(&self, digest: Digest) -> Result<bool, MetaError> {
        let Some(image) = self.stored.manifest(digest).await else { return Ok(false) };
        let blobs = manifest::remote_blobs(&image.bytes);
        let Some((configuration, layers)) = blobs.split_first() else { return Ok(false) };

        // A client that gets the manifest by its tag requests only the configuration by digest.
        if !self.has(Reference::Digest(digest)).await? && !self.has(Reference::Digest(configuration.digest)).await? {
            return Ok(false);
        }
        for layer in layers.iter().rev() {
            if self.has(Reference::Digest(layer.digest)).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The kinds of signature that clients have pulled for an image, as positions in [`Tag::signatures`]. Verifiers ask
    /// for its referrers first, and the requests for that list are not counted, so it is included whenever someone has
    /// asked for it.
    pub(super) async fn signature_kinds(&self, image: Digest) -> Result<Vec<usize>, MetaError> {
        let mut kinds = Vec::new();
        for (kind, tag) in Tag::signatures(&image).enumerate() {
            let is_wanted = if tag.lists_referrers() {
                self.stored.has_answer(&tag).await
            } else {
                self.has(Reference::Tag(tag)).await?
            };
            if is_wanted {
                kinds.push(kind);
            }
        }
        Ok(kinds)
    }

    async fn has(&self, reference: Reference) -> Result<bool, MetaError> {
        let StoredImages { manifests, permit, view } = self.stored;
        let downloaded_at = manifests.metadata.downloaded_at(permit.entry(view.upstream.id, reference)).await?;
        Ok(downloaded_at.is_some_and(|at| at > self.since))
    }
}
