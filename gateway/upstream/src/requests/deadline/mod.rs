//! The time limit of a request to an upstream.

pub mod preparation;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_base::http_exchange::ExchangeError;
use roadstead_base::limits::concurrency::{Requester, Requesters, SourceLimits, SourceSlot};
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::upstream::SourceId;
use tokio::time::Instant;
use url::Url;

use crate::error::UpstreamFault;
use crate::requests::concurrency_limits::QUEUE_TIMEOUT;
use crate::requests::named_host::host_of;

/// How much later than its deadline a request may notice it. Two timers for the same time fire in any order.
const TIMER_MARGIN: Duration = Duration::from_millis(50);

/// The time limit of a request for some clients. It stands still while the request waits for its turn in this gateway,
/// because that time is not the upstream's.
#[derive(Debug, Clone)]
pub struct Deadline {
    /// The end, without the delay since `delay_before`.
    until: Instant,
    total: Duration,
    delay_before: Duration,
    queued: Arc<Mutex<Waits>>,
    requesters: Requesters,
}

#[derive(Debug, Default)]
struct Waits {
    past: Duration,
    /// When the current wait began.
    since: Option<Instant>,
    /// The time that [`Deadline::renew`] has added.
    extension: Duration,
    /// The host that was asked last.
    host: Option<String>,
}

impl Waits {
    fn total(&self, now: Instant) -> Duration {
        self.past + self.since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since))
    }

    /// How far the deadline has moved.
    fn delay(&self, now: Instant) -> Duration {
        self.total(now) + self.extension
    }
}

/// Ends a wait on drop.
struct QueuedGuard<'a>(&'a Deadline);

impl Drop for QueuedGuard<'_> {
    fn drop(&mut self) {
        let mut queued = self.0.queued.lock();
        queued.past = queued.total(Instant::now());
        queued.since = None;
    }
}

impl Deadline {
    /// A deadline after `total` from now, for a request that waits in no queue.
    pub fn after(total: Duration) -> Self {
        Self::of(&Requesters::new(Requester::background(GroupId(0))), total)
    }

    /// A deadline after `total` from now, for a request that these clients wait for.
    pub fn of(requesters: &Requesters, total: Duration) -> Self {
        let until = Instant::now() + total;
        Self { until, total, delay_before: Duration::ZERO, queued: Arc::default(), requesters: requesters.clone() }
    }

    /// The client that the request is counted for.
    pub fn initiator(&self) -> Requester {
        self.requesters.initiator()
    }

    /// A deadline after half of the remaining time, for an upstream that is asked before another one.
    #[must_use]
    pub fn half(&self) -> Self {
        let now = Instant::now();
        let total = self.remaining() / 2;
        Self { until: now + total, total, delay_before: self.queued.lock().delay(now), ..self.clone() }
    }

    /// A slightly later deadline, for work that contains requests with this one. They then report their own timeouts.
    #[must_use]
    pub fn with_margin(&self) -> Self {
        self.later(TIMER_MARGIN)
    }

    pub(super) fn later(&self, by: Duration) -> Self {
        Self { until: self.until + by, ..self.clone() }
    }

    /// Gives the request its whole time again, as far as all renewals together add at most `most`.
    fn renew(&self, most: Duration) {
        let used = self.total.saturating_sub(self.remaining());
        let mut waits = self.queued.lock();
        waits.extension = most.min(waits.extension + used);
    }

    /// The time that the upstream has taken so far.
    pub(super) fn used(&self) -> Duration {
        self.allowed().saturating_sub(self.remaining())
    }

    fn allowed(&self) -> Duration {
        self.total + self.queued.lock().extension
    }

    /// The remaining time; zero after the deadline.
    pub fn remaining(&self) -> Duration {
        let now = Instant::now();
        (self.until + self.queued.lock().delay(now).saturating_sub(self.delay_before)).saturating_duration_since(now)
    }

    /// Notes the host whose response is awaited from now on.
    pub(crate) fn waits_for(&self, url: &Url) {
        self.queued.lock().host = Some(host_of(url));
    }

    /// The host that was asked last.
    pub(crate) fn host(&self) -> Option<String> {
        self.queued.lock().host.clone()
    }

    /// The fault to report after the deadline.
    pub fn over(&self) -> UpstreamFault {
        match self.host() {
            Some(host) => UpstreamFault::Timeout(format!("{} (host {host})", ExchangeError::timeout(self.allowed()))),
            None => UpstreamFault::timeout(self.allowed()),
        }
    }

    /// Runs work until the deadline.
    ///
    /// # Errors
    /// [`Self::over`] after the deadline.
    pub fn limit<'a, T>(
        &'a self,
        work: impl Future<Output = T> + 'a,
    ) -> impl Future<Output = Result<T, UpstreamFault>> + 'a {
        // Boxed outside of the `async` block, which would otherwise keep room for it twice. Thousands of requests may wait.
        let mut work = Box::pin(work);
        async move {
            loop {
                // The deadline may have moved when this time is over.
                match tokio::time::timeout(self.remaining(), &mut work).await {
                    Ok(result) => return Ok(result),
                    Err(_) if self.remaining().is_zero() => return Err(self.over()),
                    Err(_) => {}
                }
            }
        }
    }

    /// Waits until one of the clients may send a request to a source.
    ///
    /// # Errors
    /// [`UpstreamFault::QueueFull`] if that takes too long.
    pub(crate) async fn turn(&self, requests: &SourceLimits, source: &SourceId) -> Result<SourceSlot, UpstreamFault> {
        self.queue(|requester| requests.take(requester, source)).await
    }

    /// Waits for the first slot that one of the clients gets.
    ///
    /// # Errors
    /// [`UpstreamFault::QueueFull`] if that takes too long.
    pub(crate) async fn queue<P, F: Future<Output = P>>(
        &self,
        take: impl Fn(Requester) -> F,
    ) -> Result<P, UpstreamFault> {
        let left = {
            let mut queued = self.queued.lock();
            queued.since = Some(Instant::now());
            QUEUE_TIMEOUT.saturating_sub(queued.past)
        };
        let _guard = QueuedGuard(self);
        tokio::time::timeout(left, self.requesters.first(take)).await.map_err(|_| UpstreamFault::QueueFull)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn time_in_queues_does_not_count() {
        let deadline = Deadline::after(Duration::from_secs(2));
        let half = deadline.half();
        let began = Instant::now();
        let request = half.limit(async {
            half.queue(|_| tokio::time::sleep(Duration::from_secs(10))).await?;
            tokio::time::sleep(Duration::from_secs(5)).await;
            Ok::<_, UpstreamFault>(())
        });
        assert_eq!(request.await, Err(half.over()));
        assert_eq!((began.elapsed().as_secs(), deadline.remaining().as_secs()), (11, 1));
        let never = deadline.queue(|_| std::future::pending::<()>()).await;
        assert_eq!((never, began.elapsed().as_secs()), (Err(UpstreamFault::QueueFull), 21), "20 s in queues in all");
        assert_eq!(deadline.remaining().as_secs(), 1);
    }
}
