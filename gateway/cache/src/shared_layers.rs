//! Content that images of several upstreams of a registry name, such as a common base layer.
//!
//! A request for a digest does not say which image it is for, so the first upstream with content access serves it. The others then
//! get their own access in the background. Their images stay complete if the entry of the first one is deleted, or a rule
//! excludes it.

use std::sync::Arc;
use std::time::Duration;

use roadstead_access::authorization::Permit;
use roadstead_base::headers::loop_detection;
use roadstead_base::limits::concurrency::{ClientKey, ConcurrencyLimits};
use roadstead_base::memory::ttl_cache::Remembered;
use roadstead_proto::cache::entry::{ContentKind, EntryRef};
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::Reference;
use roadstead_proto::limits;
use tracing::debug;

use crate::fetch::manifests::entry_of;
use crate::warm_up::WarmUp;

/// When a pull repeats an attempt that has failed.
const RETRY_AFTER: Duration = Duration::from_secs(60);
/// Most digests of a group that wait or are fetched: the layers of the largest image. Later pulls fetch the rest.
const PENDING_MAX: usize = 128;

pub struct SharedContent {
    warm_up: Arc<WarmUp>,
    attempts: Remembered<EntryRef, ()>,
    pending: ConcurrencyLimits<GroupId>,
}

impl SharedContent {
    pub fn new(warm_up: Arc<WarmUp>, clock: Arc<dyn Clock>) -> Self {
        let attempts = Remembered::new(limits::NEGATIVE_ANSWERS_MAX, clock);
        Self { warm_up, attempts, pending: ConcurrencyLimits::new(8 * PENDING_MAX, PENDING_MAX) }
    }

    /// Fetches a digest that one upstream has served for the others whose manifests name it. Never waits. `manifest` is
    /// the content, if it is one.
    pub fn served(&self, permit: &Permit, by: UpstreamId, digest: &Digest, manifest: Option<&[u8]>) {
        let metadata = &self.warm_up.metadata;
        let repository = permit.repository();
        for view in permit.registry().upstreams.iter().filter(|view| view.upstream.id != by) {
            let Some(child) = metadata.descriptor(view, repository, digest) else { continue };
            let entry = entry_of(view, repository, Reference::Digest(*digest));
            if metadata.cached(view, repository, digest).is_some() || self.attempts.get(&entry).is_some() {
                continue;
            }
            let Some(place) = self.pending.try_take(&permit.group()) else { return };
            // The client requests them before the manifest is fetched.
            metadata.insert_children(
                view,
                repository,
                &manifest.map(roadstead_base::oci::manifest::children).unwrap_or_default(),
            );
            self.attempts.insert(entry.clone(), (), RETRY_AFTER);
            let warm_up = Arc::clone(&self.warm_up);
            let permit = permit.at(view).for_client(ClientKey::Background, None);
            let attempts = self.attempts.clone();
            let upstream = Arc::clone(&view.label);
            tokio::spawn(loop_detection::carried(async move {
                let fetched = match child.kind {
                    ContentKind::Manifest => {
                        warm_up.resolver.manifest(&permit, &entry.reference).await.map(drop).map_err(Into::into)
                    }
                    ContentKind::Blob => warm_up.blob(&permit, &child.digest, child.size, false, |_| ()).await,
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
