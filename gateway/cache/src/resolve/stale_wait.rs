//! How long a request that holds a stale copy of a tag waits for the upstream.

use super::result::LookupKey;
use roadstead_access::authorization::Permit;
use roadstead_base::memory::ttl_cache::TtlCache;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::limits;
use roadstead_upstream::error::UpstreamFault;
use std::time::Duration;

use roadstead_upstream::UpstreamClient;

pub(super) struct StaleWait {
    /// How long a request that holds a stale copy waits for an upstream.
    pub(super) timeout: Duration,
    /// Tags whose upstream lookup recently took longer than `timeout`. Requests for such a tag get the stale copy
    /// at once.
    pub(super) slow_lookups: TtlCache<LookupKey, ()>,
}

impl StaleWait {
    /// Completes when a request with a stale copy should stop waiting for the upstream lookup. Returns the reason for
    /// `Cache-Status`.
    pub(super) async fn elapsed(
        &self,
        client: &UpstreamClient,
        permit: &Permit,
        key: LookupKey,
        view: &UpstreamView,
    ) -> &'static str {
        if self.slow_lookups.get(&key).is_none() {
            tokio::time::sleep(self.timeout).await;

            // If requests to the upstream are queued inside this gateway, the delay may not be the upstream's fault.
            // The request then waits for one more `timeout`.
            let has_queue = || client.has_queue(permit.group(), view);
            if has_queue() {
                tokio::time::sleep(self.timeout).await;
            }
            if has_queue() {
                return UpstreamFault::QueueFull.reason();
            }

            self.slow_lookups.insert(key, (), limits::FAULT_TTL);
        }
        UpstreamFault::timeout(self.timeout).reason()
    }
}
