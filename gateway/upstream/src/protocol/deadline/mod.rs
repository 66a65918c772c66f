//! The time limit of a request to an upstream.

pub mod slow_proxy_wait;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_base::http_exchange::ExchangeError;
use roadstead_base::limits::concurrency::{Requester, Requesters, SourceLimits, SourceSlot};
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::upstream::SourceId;
use tokio::time::{Instant, timeout};
use url::Url;

use crate::error::{Result, UpstreamFault};
use crate::protocol::concurrency_limits::QUEUE_TIMEOUT;
use crate::protocol::error_context::host_of;

/// Added to the timeout of an outer operation, so that the requests inside it time out first. Without a margin, their
/// timers and the outer one would expire at the same instant, and could fire in any order.
const TIMER_MARGIN: Duration = Duration::from_millis(50);

/// The time limit of an upstream request, and the clients that wait for it. The clock stops while the request is queued
/// in this gateway, because the upstream is not responsible for that time.
#[derive(Debug, Clone)]
pub struct Deadline {
    /// The original expiry time. The actual expiry is later by the time spent in queues, and by any extensions, since
    /// this deadline was created.
    until: Instant,
    total: Duration,
    delay_before: Duration,
    queued: Arc<Mutex<Waits>>,
    /// When the attempt sent its latest HTTP request. `None` while the next one is queued in this gateway.
    sent_at: Arc<Mutex<Option<Instant>>>,
    requesters: Requesters,
}

#[derive(Debug, Default)]
struct Waits {
    past: Duration,
    /// When the request entered the queue that it is waiting in. `None` while it is not queued.
    since: Option<Instant>,
    /// The total time by which [`Deadline::renew`] has extended the deadline.
    extension: Duration,
    /// The host that the latest HTTP request was sent to. A timeout error names it.
    host: Option<String>,
}

impl Waits {
    fn total(&self, now: Instant) -> Duration {
        self.past + self.since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since))
    }

    /// How far the deadline has been postponed: the time spent in queues, plus explicit extensions.
    fn delay(&self, now: Instant) -> Duration {
        self.total(now) + self.extension
    }
}

/// Exists while a request is queued, which stops its deadline's clock. Dropping the guard restarts the clock.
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
        Self::of_one(Requester::background(GroupId(0)), total)
    }

    /// A deadline after `total` from now, for an upstream request on behalf of the single client `requester`.
    pub fn of_one(requester: Requester, total: Duration) -> Self {
        Self::of(&Requesters::new(requester), total)
    }

    /// A deadline after `total` from now, for an upstream request whose result several clients (`requesters`) may
    /// share.
    pub fn of(requesters: &Requesters, total: Duration) -> Self {
        let until = Instant::now() + total;
        let requesters = requesters.clone();
        Self { until, total, delay_before: Duration::ZERO, queued: Arc::default(), sent_at: Arc::default(), requesters }
    }

    /// The same deadline for one attempt, whose silence is measured apart from that of the others.
    pub(crate) fn for_attempt(&self) -> Self {
        Self { sent_at: Arc::default(), ..self.clone() }
    }

    pub(crate) fn requesters(&self) -> &Requesters {
        &self.requesters
    }

    /// The client that caused the upstream request. Statistics attribute the request to this client.
    pub fn initiator(&self) -> Requester {
        self.requesters.initiator()
    }

    /// A deadline that expires after half of the remaining time. The other half is left for a fallback, such as the
    /// next upstream.
    #[must_use]
    pub fn half(&self) -> Self {
        let now = Instant::now();
        let total = self.remaining() / 2;
        Self { until: now + total, total, delay_before: self.queued.lock().delay(now), ..self.clone() }
    }

    /// A slightly later deadline, for an outer operation whose inner requests use `self`. The inner requests then time
    /// out first, and report their own, more specific errors.
    #[must_use]
    pub fn with_margin(&self) -> Self {
        self.later(TIMER_MARGIN)
    }

    pub(crate) fn later(&self, by: Duration) -> Self {
        Self { until: self.until + by, ..self.clone() }
    }

    /// Restarts the time limit. All renewals together extend it by at most `most`.
    fn renew(&self, most: Duration) {
        let used = self.total.saturating_sub(self.remaining());
        let mut waits = self.queued.lock();
        waits.extension = most.min(waits.extension + used);
    }

    /// The time that the upstream has taken so far.
    pub(crate) fn used(&self) -> Duration {
        self.allowed().saturating_sub(self.remaining())
    }

    fn allowed(&self) -> Duration {
        self.total + self.queued.lock().extension
    }

    /// The remaining time; zero after the deadline.
    pub fn remaining(&self) -> Duration {
        let now = Instant::now();
        let delay = self.queued.lock().delay(now).saturating_sub(self.delay_before);
        (self.until + delay).saturating_duration_since(now)
    }

    /// Remembers the host of `url` as the one being waited for, so that a timeout error can name it.
    pub(crate) fn waits_for(&self, url: &Url) {
        self.queued.lock().host = Some(host_of(url));
        *self.sent_at.lock() = Some(Instant::now());
    }

    /// Completes when an HTTP request has had no response for `limit`. A sign-in takes several of them, and each gets
    /// the whole time.
    pub(crate) async fn silent_for(&self, limit: Duration) {
        loop {
            let silence = self.sent_at.lock().map_or(Duration::ZERO, |at| at.elapsed());
            if silence >= limit {
                return;
            }
            tokio::time::sleep(limit - silence).await;
        }
    }

    /// The host that the latest HTTP request under this deadline was sent to.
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
    pub fn limit<'a, T>(&'a self, work: impl Future<Output = T> + 'a) -> impl Future<Output = Result<T>> + 'a {
        // Boxed outside of the `async` block, which would otherwise reserve space for the future twice. Thousands of
        // requests may wait.
        let mut work = Box::pin(work);
        async move {
            loop {
                // The deadline may move while this timer runs, so it is checked again when the timer fires.
                match timeout(self.remaining(), &mut work).await {
                    Ok(result) => return Ok(result),
                    Err(_) if self.remaining().is_zero() => return Err(self.over()),
                    Err(_) => {}
                }
            }
        }
    }

    /// Waits until the concurrency limits allow a request to the upstream account `source`. Each client has its own
    /// queue. A request that several clients share waits in all their queues, and takes the first free slot.
    ///
    /// # Errors
    /// [`UpstreamFault::QueueFull`] if that takes too long.
    pub(crate) async fn turn(&self, requests: &SourceLimits, source: &SourceId) -> Result<SourceSlot> {
        self.queue(|requester| requests.take(requester, source)).await
    }

    /// Calls `take` for each client that needs this request's result. Returns the first concurrency slot obtained. The
    /// deadline's clock stops during the wait.
    ///
    /// # Errors
    /// [`UpstreamFault::QueueFull`] if that takes too long.
    pub(crate) async fn queue<P, F: Future<Output = P>>(&self, take: impl Fn(Requester) -> F) -> Result<P> {
        *self.sent_at.lock() = None;
        let left = {
            let mut queued = self.queued.lock();
            queued.since = Some(Instant::now());
            QUEUE_TIMEOUT.saturating_sub(queued.past)
        };

        let _guard = QueuedGuard(self);
        timeout(left, self.requesters.first(take)).await.map_err(|_| UpstreamFault::QueueFull)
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
