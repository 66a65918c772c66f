//! How many requests a gateway sends to upstreams at once, and how long further ones wait in a queue.

use std::time::Duration;

use roadstead_base::limits::concurrency::SourceLimits;

/// Concurrent requests to upstreams that wait for response headers.
const REQUESTS_MAX: usize = 768;
const REQUESTS_OF_A_GROUP_MAX: usize = 256;
/// Most concurrent requests of one client to one account at an upstream registry.
const REQUESTS_OF_A_CLIENT_MAX: usize = 128;

/// Longest time that an upstream request may be queued behind this gateway's concurrency limits.
pub(crate) const QUEUE_TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) fn request_slots() -> SourceLimits {
    SourceLimits::new(REQUESTS_MAX, REQUESTS_OF_A_GROUP_MAX, REQUESTS_OF_A_CLIENT_MAX)
}
