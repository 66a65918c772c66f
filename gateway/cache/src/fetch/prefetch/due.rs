//! Whether serving a manifest starts its prefetch.
//!
//! A GET starts the prefetch, and not the fetch of the manifest: docker and containerd send a HEAD request first, and so do
//! tools that only check whether a tag has moved.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use roadstead_proto::clock::Clock;
use roadstead_proto::time::Monotonic;

const NEVER: u64 = u64::MAX;

/// From when a GET of a manifest starts its prefetch: at once for a manifest that this gateway has just loaded, and again after a
/// prefetch that left the image incomplete. Clones share the time.
#[derive(Debug, Clone, Default)]
pub struct PrefetchDue(Arc<AtomicU64>);

impl PrefetchDue {
    /// Whether the caller has to start the prefetch. Only one caller gets `true`.
    pub(super) fn take(&self, clock: &dyn Clock) -> bool {
        let due = self.0.load(Ordering::Relaxed);
        due != NEVER && Monotonic(due) <= clock.monotonic() && self.0.swap(NEVER, Ordering::Relaxed) != NEVER
    }

    pub(super) fn again_at(&self, time: Monotonic) {
        self.0.store(time.0, Ordering::Relaxed);
    }
}
