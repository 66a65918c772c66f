//! How long a request that holds a stale copy of a tag waits for the upstream.

use std::sync::Arc;
use std::time::Duration;

use roadstead_access::authorization::Permit;
use roadstead_base::limits::concurrency::{ConcurrencyLimits, Slot};
use roadstead_base::memory::ttl_cache::TtlCache;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::limits;
use roadstead_upstream::UpstreamClient;
use roadstead_upstream::error::UpstreamFault;

use super::result::LookupKey;

/// Most lookups that run at slow upstreams without a client waiting for them. The rest of a group's upstream requests
/// are left to pulls that have no copy.
const BACKGROUND_LOOKUPS_MAX: usize = 256;
const BACKGROUND_LOOKUPS_OF_A_GROUP_MAX: usize = 64;

pub(super) struct StaleWait {
    /// How long a request that holds a stale copy waits for an upstream that is not known to be slow.
    pub(super) timeout: Duration,
    client: Arc<UpstreamClient>,
    /// Tags whose upstream lookup recently took longer than `timeout`.
    slow_lookups: TtlCache<LookupKey, ()>,
    background: ConcurrencyLimits<GroupId>,
}

impl StaleWait {
    pub(super) fn new(timeout: Duration, client: Arc<UpstreamClient>, clock: Arc<dyn Clock>) -> Self {
        Self {
            timeout,
            client,
            slow_lookups: TtlCache::new(limits::NEGATIVE_ANSWERS_MAX, clock),
            background: ConcurrencyLimits::new(BACKGROUND_LOOKUPS_MAX, BACKGROUND_LOOKUPS_OF_A_GROUP_MAX),
        }
    }

    /// How long a request waits for a lookup that it has started at a slow upstream. If that has recovered in the
    /// meantime, the client gets its answer.
    pub(super) fn brief(&self) -> Duration {
        self.timeout / 10
    }

    /// The reason for `Cache-Status` if a request does not wait for the upstream.
    pub(super) fn reason(&self) -> &'static str {
        UpstreamFault::timeout(self.timeout).reason()
    }

    /// How long a request that has an answer to fall back on waits for these upstreams.
    pub(super) fn patience(&self, upstreams: &[Arc<UpstreamView>]) -> Duration {
        if upstreams.iter().any(|view| self.client.has_queue(view.pulling_group(), view)) {
            self.brief()
        } else {
            self.timeout
        }
    }

    /// Whether a lookup is expected to be slow. It asks the upstreams of `permit` down to `holder`, which has the copy.
    pub(super) fn is_slow(&self, permit: &Permit, key: &LookupKey, holder: &UpstreamView) -> bool {
        let mut higher = permit.registry().upstreams.iter().take_while(|view| view.upstream.id != holder.upstream.id);
        self.client
            .failure(holder, roadstead_upstream::health::source::Circuit::Manifests, permit.repository())
            .is_some()
            || higher.any(|view| self.client.has_queue(view.pulling_group(), view))
            || self.slow_lookups.get(key).is_some()
    }

    /// The permission to run a lookup that no client waits for. `None` if too many are running.
    pub(super) fn background_slot(&self, permit: &Permit) -> Option<Slot> {
        self.background.try_take(&permit.group())
    }

    /// Completes when a request with a stale copy should stop waiting for the upstream lookup. Returns the reason for
    /// `Cache-Status`.
    pub(super) async fn elapsed(&self, permit: &Permit, key: LookupKey, holder: &UpstreamView) -> &'static str {
        tokio::time::sleep(self.timeout).await;

        // If requests to the upstream are queued inside this gateway, the delay may not be the upstream's fault. The
        // request then waits for one more `timeout`.
        let has_queue = || self.client.has_queue(permit.group(), holder);
        if has_queue() {
            tokio::time::sleep(self.timeout).await;
        }
        if has_queue() {
            return UpstreamFault::QueueFull.reason();
        }

        self.slow_lookups.insert(key, (), limits::FAULT_TTL);
        self.reason()
    }
}
