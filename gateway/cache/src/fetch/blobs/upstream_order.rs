//! Which upstreams of a registry are asked for a blob, and in which order.
//!
//! Manifests are not served as blobs. containerd falls back to the blob endpoint when it cannot get a manifest, and
//! keeps the media type of that answer with the image.

use std::sync::Arc;

use roadstead_access::authorization::Permit;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::cache::entry::ContentKind;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::Reference;

use crate::fetch::blob_target::BlobTarget;
use crate::fetch::other_regions::Regions;
use crate::metadata_cache::{AccessibleContent, DigestLookup, MetadataCache};

/// What the metadata says about a blob, for the upstreams of one pull.
#[derive(Clone, Copy)]
pub(super) struct BlobCandidates<'a> {
    pub(super) metadata: &'a MetadataCache,
    pub(super) regions: &'a Regions,
    pub(super) permit: &'a Permit,
    pub(super) digest: &'a Digest,
    pub(super) looked_up: &'a DigestLookup,
}

impl<'a> BlobCandidates<'a> {
    /// The first upstream that is known to have this blob in the requested repository, together with the stored copy.
    pub(super) fn stored(&self) -> Option<&'a (Arc<UpstreamView>, AccessibleContent)> {
        self.looked_up.known.iter().find(|(view, _)| !self.is_manifest(view))
    }

    /// The upstreams to ask for the blob, in order. An upstream comes first if another region has cached the blob from
    /// it, because copying needs no upstream request. Upstreams whose download has just failed come last, so that the
    /// client's retry goes to another upstream.
    pub(super) fn in_order(&self) -> Vec<Arc<UpstreamView>> {
        let Self { metadata, permit, digest, looked_up, .. } = *self;
        let mut views = metadata.likely_first(permit, digest, looked_up);
        views.retain(|view| !self.is_manifest(view));

        let failed_at = |view: &UpstreamView| {
            metadata.failures.download_failed_at(&permit.entry(view.upstream.id, Reference::Digest(*digest)))
        };
        views.sort_by_cached_key(|view| (!self.has_copy(view), failed_at(view)));
        views
    }

    pub(super) fn target(&self, view: &Arc<UpstreamView>) -> BlobTarget {
        let repository = self.permit.repository().clone();
        let stated = || self.metadata.descriptor(view, &repository, self.digest).map(|child| child.size);
        let size = self.looked_up.access(view).map(|access| access.size).or_else(stated);
        BlobTarget {
            view: Arc::clone(view),
            repository,
            digest: *self.digest,
            size,
            requester: self.permit.requester(),
        }
    }

    /// Whether the blob can be copied from another region's bucket instead of being downloaded from the upstream
    /// `view`. The bucket must be readable now, and the upstream must be known to have the blob in this repository.
    pub(super) fn has_copy(&self, view: &UpstreamView) -> bool {
        self.looked_up.access(view).is_some() && self.regions.may_have(&self.looked_up.elsewhere.copies)
    }

    /// Whether the digest is known to be a manifest at this upstream, and not a blob. If a parent manifest refers to
    /// the digest, its descriptor decides. Otherwise the digest is a manifest if it was once fetched as one.
    fn is_manifest(&self, view: &UpstreamView) -> bool {
        let Self { metadata, permit, digest, looked_up, .. } = *self;
        let named = metadata.descriptor(view, permit.repository(), digest).map(|child| child.kind);
        let fetched = || metadata.cached(view, permit.repository(), digest).map(|content| content.access.kind);
        let recorded = || looked_up.access(view).map(|access| access.kind);
        named.or_else(fetched).or_else(recorded) == Some(ContentKind::Manifest)
    }
}
