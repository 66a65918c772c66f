//! Decides which upstreams are asked for the signatures and referrers of a manifest: those that have supplied it. Any
//! other upstream would learn the name and digest of an image that may be private.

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

    /// Reduces `permit` to the upstreams that are asked about `subject`.
    ///
    /// This also caches that manifest, if it exists. A Kubernetes admission controller asks for signatures before the
    /// image is pulled, and the answer "there is no signature" is stored only if the manifest is cached. A slow lookup
    /// continues in the background.
    pub(crate) async fn permit_for_signatures(&self, permit: &Permit, subject: &Digest) -> Permit {
        let mut sources = self.sources(permit, subject).await;
        if sources.is_empty() {
            sources = self.possible_sources(permit).await;
        }
        let permit = reduced(permit, sources);

        self.digests.probe(&permit, subject, self.tags.stale_wait.timeout).await;
        let sources = self.sources(&permit, subject).await;
        if sources.is_empty() { permit } else { reduced(&permit, sources) }
    }

    /// The upstreams that have supplied `subject`. If there is no choice, the metadata is not read.
    async fn sources(&self, permit: &Permit, subject: &Digest) -> Vec<Arc<UpstreamView>> {
        let (metadata, upstreams) = (&self.tags.copies.metadata, &permit.registry().upstreams);
        if upstreams.len() <= 1 {
            return upstreams.clone();
        }

        let lookup = metadata.look_up(permit, subject).await.unwrap_or_default();
        metadata.sources(permit, subject, &lookup)
    }

    /// The upstreams to ask if none has supplied the manifest, as when signatures have a repository of their own. Public
    /// registries are left out if the repository has come only from private upstreams so far.
    async fn possible_sources(&self, permit: &Permit) -> Vec<Arc<UpstreamView>> {
        let (metadata, upstreams) = (&self.tags.copies.metadata, &permit.registry().upstreams);
        let mut with_repository = Vec::new();
        for view in upstreams {
            if metadata.has_fetched_from(view, permit.repository()).await.unwrap_or(false) {
                with_repository.push(view);
            }
        }

        let would_leak = |view: &UpstreamView| {
            !with_repository.is_empty() && with_repository.iter().all(|source| source.is_private_towards(view))
        };
        upstreams.iter().filter(|view| !would_leak(view)).cloned().collect()
    }
}

fn reduced(permit: &Permit, upstreams: Vec<Arc<UpstreamView>>) -> Permit {
    if upstreams.len() < permit.registry().upstreams.len() { permit.among(upstreams) } else { permit.clone() }
}
