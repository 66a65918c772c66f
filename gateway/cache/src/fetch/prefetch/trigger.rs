//! Whether a manifest is served for the first time, which starts its prefetch.
//!
//! The first GET starts the prefetch, and not the fetch of the manifest: docker and containerd send a HEAD request first, and so do
//! tools that only check whether a tag has moved.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use roadstead_access::authorization::Permit;
use roadstead_proto::configuration::registry::UpstreamId;

use super::Prefetcher;

/// Called for each GET that is answered with a manifest. Starts the prefetch if it is the first one since the manifest was fetched.
pub fn manifest_served(
    prefetcher: &Arc<Prefetcher>,
    permit: &Permit,
    upstream: UpstreamId,
    manifest: &[u8],
    first_serve: &FirstServe,
) {
    if first_serve.take() {
        prefetcher.queue_blobs(permit, upstream, manifest);
    }
}

/// Tracks whether content has been served since it was fetched. Clones share the state. HEAD requests do not count,
/// because clients often send one first.
#[derive(Debug, Clone)]
pub struct FirstServe(Arc<AtomicBool>);

impl FirstServe {
    pub(crate) fn new(is_new: bool) -> Self {
        Self(Arc::new(AtomicBool::new(is_new)))
    }

    /// Marks the content as served. Returns whether this was the first time.
    fn take(&self) -> bool {
        // The value is nearly always false, and the load then avoids the write.
        self.0.load(Ordering::Relaxed) && self.0.swap(false, Ordering::Relaxed)
    }
}
