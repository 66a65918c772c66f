//! Decides which upstreams of a plan are asked for the signatures and referrers of a manifest: those that have supplied
//! it. Any other upstream would learn the digest of an image that may be private.

use std::sync::Arc;

use roadstead_access::authorization::Permit;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::Tag;

use super::Resolver;

impl Resolver {
    /// The permit with which `tag` is looked up. It differs from `permit` only for a signature tag.
    pub(crate) async fn permit_for(&self, permit: &Permit, tag: &Tag) -> Permit {
        // The lister has chosen this upstream already.
        let is_chosen = tag.is_referrers() && permit.registry().upstreams.len() == 1;
        match tag.subject() {
            Some(subject) if !is_chosen => Box::pin(self.permit_for_signatures(permit, &subject)).await,
            _ => permit.clone(),
        }
    }

    /// Reduces `permit` to the upstreams that have supplied `subject`. It stays whole if none has, as when signatures have a
    /// repository of their own.
    ///
    /// This also caches that manifest, if it exists. A Kubernetes admission controller asks for signatures before the
    /// image is pulled, and the answer "there is no signature" is stored only if the manifest is cached. A slow lookup
    /// continues in the background.
    pub(crate) async fn permit_for_signatures(&self, permit: &Permit, subject: &Digest) -> Permit {
        let permit = reduced(permit, self.suppliers(permit, subject).await);
        self.digests.probe(&permit, subject, self.tags.timeouts.stale).await;
        reduced(&permit, self.suppliers(&permit, subject).await)
    }

    /// The upstreams that have supplied `subject`. If there is no choice, the metadata is not read.
    async fn suppliers(&self, permit: &Permit, subject: &Digest) -> Vec<Arc<UpstreamView>> {
        if permit.registry().upstreams.len() <= 1 {
            return Vec::new();
        }

        let metadata = &self.tags.manifests.metadata;
        metadata.suppliers(permit, subject, &metadata.look_up(permit, subject).await.unwrap_or_default())
    }
}

fn reduced(permit: &Permit, suppliers: Vec<Arc<UpstreamView>>) -> Permit {
    if suppliers.is_empty() { permit.clone() } else { permit.among(suppliers) }
}
