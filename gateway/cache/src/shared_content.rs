//! Handles content that belongs to images of several upstreams of a registry, such as a common base layer.
//!
//! A request for a digest does not say which image it is for, so it is served through the first upstream that is known
//! to have the digest. The digest is then cached for the other upstreams too, in the background. Their images thus stay
//! complete if the first upstream's entry is deleted, or if a rule excludes that upstream.

use std::sync::Arc;

use roadstead_access::authorization::Permit;
use roadstead_base::headers::loop_detection;
use roadstead_base::limits::concurrency::{ClientKey, ConcurrencyLimits};
use roadstead_base::memory::ttl_cache::TtlCache;
use roadstead_proto::cache::entry::{ContentKind, EntryRef};
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::Reference;
use roadstead_proto::limits;
use tracing::debug;

use crate::stored_objects::StoreAs;
use crate::warm_up::WarmUp;

/// Maximum number of background fetches that one group (tenant) may have queued or running. This is enough for the
/// layers of the largest image. Digests beyond the limit are fetched after later pulls.
const PENDING_MAX: usize = 128;

pub struct SharedContent {
    warm_up: Arc<WarmUp>,
    attempts: TtlCache<EntryRef, ()>,
    pending: ConcurrencyLimits<GroupId>,
}

impl SharedContent {
    pub fn new(warm_up: Arc<WarmUp>, clock: Arc<dyn Clock>) -> Self {
        let attempts = TtlCache::new(limits::NEGATIVE_ANSWERS_MAX, clock);
        Self { warm_up, attempts, pending: ConcurrencyLimits::new(8 * PENDING_MAX, PENDING_MAX) }
    }

    /// Called after the upstream `by` has served `digest`. Images at the registry's other upstreams may contain the
    /// same digest, for example as a common base layer. This caches the digest for those upstreams too, in the
    /// background. `manifest` holds the bytes if the content is a manifest.
    pub fn served(&self, permit: &Permit, by: UpstreamId, digest: &Digest, manifest: Option<&[u8]>) {
        let metadata = &self.warm_up.metadata;
        let repository = permit.repository();
        for view in permit.registry().upstreams.iter().filter(|view| view.upstream.id != by) {
            let Some(child) = metadata.descriptor(view, repository, digest) else { continue };
            let entry = permit.entry(view.upstream.id, Reference::Digest(*digest));
            if metadata.cached(view, repository, digest).is_some() || self.attempts.get(&entry).is_some() {
                continue;
            }
            let Some(place) = self.pending.try_take(&permit.group()) else { return };

            // If the content is a manifest, note right away that this upstream also refers to the manifest's children,
            // such as its layers. The client will request them before the background fetch of the manifest ends.
            let children = manifest.map(roadstead_base::oci::manifest::children).unwrap_or_default();
            metadata.insert_children(view, repository, &children);
            self.attempts.insert(entry.clone(), (), limits::REFETCH_PAUSE);

            let warm_up = Arc::clone(&self.warm_up);
            let permit = permit.at(view).for_client(ClientKey::Background, None);
            let attempts = self.attempts.clone();
            let upstream = Arc::clone(&view.label);
            tokio::spawn(loop_detection::carried(async move {
                let fetched = match child.kind {
                    ContentKind::Manifest => {
                        warm_up.resolver.manifest(&permit, &entry.reference).await.map(drop).map_err(Into::into)
                    }
                    ContentKind::Blob => warm_up.blob(&permit, &child.digest, child.size, StoreAs::New, |_| ()).await,
                };
                if let Err(error) = fetched {
                    debug!(%error, %upstream, digest = %child.digest, "cannot fetch shared content");
                } else {
                    attempts.remove(&entry);
                }
                drop(place);
            }));
        }
    }
}
