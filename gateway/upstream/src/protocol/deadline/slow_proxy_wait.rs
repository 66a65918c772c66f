//! Waits for a registry that sends nothing until it has fetched the whole blob itself. A proxy repository of Nexus does
//! that, for minutes.
//!
//! A silent registry is either down or busy with this blob. If it answers a request for `/v2/` meanwhile, it is busy.
//! The wait then does not count as a failure, and lasts as long as the blob is needed.

use std::time::Duration;

use roadstead_base::limits::concurrency::Requesters;

use super::Deadline;
use crate::error::UpstreamFault;

const SHORTEST_PAUSE: Duration = Duration::from_millis(10);

/// Lets a blob request wait beyond its deadline, for a registry that sends nothing until it has fetched the whole blob
/// itself.
#[derive(Clone, Copy)]
pub struct SlowProxyWait<'a> {
    pub longest: Duration,
    /// Returns whether the blob is still needed. It is called repeatedly while the registry is still fetching the blob
    /// itself.
    pub keeps_waiting: &'a (dyn Fn() -> bool + Sync),
}

impl SlowProxyWait<'_> {
    /// Gives a silent registry half of the remaining time to respond. Then returns the deadline for a request for
    /// `/v2/`, which checks whether the registry is up.
    pub(crate) async fn until_ping(deadline: &Deadline) -> Deadline {
        pause(deadline).await;
        Deadline::of(&Requesters::new(deadline.initiator()), deadline.remaining())
    }

    /// Whether the result of the request for `/v2/` shows that the registry is up. A 4xx status counts as up, because a
    /// reverse proxy may refuse that path.
    pub(crate) fn is_up<T>(ping: &Result<T, UpstreamFault>) -> bool {
        match ping {
            Ok(_) | Err(UpstreamFault::RateLimited { .. }) => true,
            Err(UpstreamFault::Status { status, .. }) => status.is_client_error(),
            Err(_) => false,
        }
    }

    /// Keeps extending the deadline as long as `keeps_waiting` says that the blob is still needed. Never returns.
    pub(crate) async fn renew(self, deadline: &Deadline) -> ! {
        loop {
            if (self.keeps_waiting)() {
                deadline.renew(self.longest);
            }
            pause(deadline).await;
        }
    }
}

async fn pause(deadline: &Deadline) {
    tokio::time::sleep(SHORTEST_PAUSE.max(deadline.remaining() / 2)).await;
}
