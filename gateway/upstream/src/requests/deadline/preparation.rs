//! Waits for a registry that sends nothing until it has the whole blob itself, as a proxy repository of Nexus does for minutes.
//!
//! A silent registry is either down or busy with this blob. If it answers `/v2/` meanwhile, it is busy. The wait then does not count
//! for the circuit breaker, and lasts as long as the blob is awaited.

use std::convert::Infallible;
use std::time::Duration;

use roadstead_base::limits::concurrency::Requesters;

use super::Deadline;
use crate::error::UpstreamFault;

const SHORTEST_PAUSE: Duration = Duration::from_millis(10);

/// How long a request waits beyond its deadline while the registry prepares the blob.
#[derive(Clone, Copy)]
pub struct Preparation<'a> {
    pub longest: Duration,
    /// Called again and again once the registry is known to be busy. Returns whether the blob is still awaited.
    pub keeps_waiting: &'a (dyn Fn() -> bool + Sync),
}

impl Preparation<'_> {
    /// Waits for half of the remaining time. Returns a deadline for the request for `/v2/`.
    pub(crate) async fn until_ping(deadline: &Deadline) -> Deadline {
        pause(deadline).await;
        Deadline::of(&Requesters::new(deadline.initiator()), deadline.remaining())
    }

    /// Whether the result of that request shows that the registry is up. A reverse proxy may refuse the path.
    pub(crate) fn is_up<T>(ping: &Result<T, UpstreamFault>) -> bool {
        match ping {
            Ok(_) | Err(UpstreamFault::RateLimited { .. }) => true,
            Err(UpstreamFault::Status { status, .. }) => status.is_client_error(),
            Err(_) => false,
        }
    }

    /// Renews the deadline while the blob is awaited.
    pub(crate) async fn renew(self, deadline: &Deadline) -> Infallible {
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
