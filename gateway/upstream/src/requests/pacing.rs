//! Keeps the retries of clients from reaching an upstream more than once a second for each tag, blob or list.
//!
//! Within that second, a request that has something to fall back on gets the last failure again. Any other request
//! waits for the rest of the second, and pulls join it meanwhile. If a failing upstream has asked for a longer wait with
//! `Retry-After`, that takes the place of the second.

use std::sync::Arc;
use std::time::Duration;

use roadstead_base::memory::ttl_cache::TtlCache;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::clock::Clock;
use roadstead_proto::image::name::RepositoryName;

use super::repeats::REPEAT_PAUSE_MAX;
use crate::error::{Result, UpstreamFault};
use crate::health::rate_limits::RETRY_AFTER_MAX;
use crate::health::subject::hash;
use crate::protocol::deadline::Deadline;
use crate::request_kind::RequestKind;

/// How long a failure may stand in for another request for the same content.
pub const FAILURE_REUSED_FOR: Duration = Duration::from_secs(1);

/// Identifies equal requests. Saving an upstream changes the keys of its requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct RequestHash(u64);

impl RequestHash {
    pub(crate) fn new(
        view: &UpstreamView,
        kind: RequestKind,
        repository: &RepositoryName,
        (path, query): (&str, Option<&str>),
    ) -> Self {
        // Hosts without an upstream share one ID.
        let upstream = (view.upstream.id, view.upstream.updated_at.0, view.pulling_group(), &view.source);
        Self(hash((upstream, kind, repository, path, query)))
    }
}

pub(crate) struct Pacing {
    failures: TtlCache<RequestHash, UpstreamFault>,
    clock: Arc<dyn Clock>,
}

impl Pacing {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { failures: TtlCache::bounded(&clock), clock }
    }

    /// Waits until a request may be sent.
    ///
    /// # Errors
    /// The request's last failure, if it `may_reuse` that, or if the wait is too long.
    pub(crate) async fn wait(&self, request: RequestHash, may_reuse: bool, deadline: &Deadline) -> Result<()> {
        let Some(failure) = self.failures.last(&request) else { return Ok(()) };
        let left = failure.until().since(self.clock.monotonic());
        if !left.is_zero() {
            if may_reuse || left > REPEAT_PAUSE_MAX {
                let is_requested = failure.ttl > FAILURE_REUSED_FOR;
                return Err(if is_requested { failure.answer.paused(left) } else { failure.answer });
            }
            deadline.queue(|_| tokio::time::sleep(left)).await?;
        }

        self.failures.remove(&request);
        Ok(())
    }

    /// Records that a request has failed after `took`. A failure that is being reused is not extended.
    pub(crate) fn record(&self, request: RequestHash, fault: &UpstreamFault, took: Duration, is_failing: bool) {
        if !fault.applies_to_others() || self.failures.get(&request).is_some() {
            return;
        }

        let requested = if is_failing { fault.retry_after().unwrap_or_default() } else { Duration::ZERO };
        let pause = FAILURE_REUSED_FOR.saturating_sub(took).max(requested.min(RETRY_AFTER_MAX));
        self.failures.insert(request, fault.clone(), pause);
    }
}
