//! How fast bodies are sent.

use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use tokio::time::{Instant, sleep_until};

use crate::registry::Bandwidth;

/// If a timer fires late, the sender briefly exceeds its bandwidth limit so that the average rate stays correct. This
/// is the longest delay that it makes up for.
const CATCH_UP: Duration = Duration::from_millis(50);

/// The size of the chunks in which a body is sent if no bandwidth limit is set.
const FULL_CHUNK: usize = 256 * 1024;

/// Enforces a bandwidth limit. It tracks when the bytes sent so far would finish transferring at the permitted rate.
#[derive(Debug, Default)]
pub(crate) struct Pacer {
    busy_until: Mutex<Option<Instant>>,
}

impl Pacer {
    /// Reserves the time to send this many bytes at `rate`. Returns the instant at which they count as sent.
    fn reserve(&self, rate: u64, bytes: u64, now: Instant) -> Instant {
        let duration = Duration::from_secs_f64(bytes as f64 / rate.max(1) as f64);
        let mut busy_until = self.busy_until.lock();
        let idle_since = now.checked_sub(CATCH_UP).unwrap_or(now);
        let start = busy_until.map_or(now, |busy| busy.max(idle_since));
        *busy_until.insert(start + duration)
    }
}

/// The bandwidth limits of the server, and the `Pacer` that enforces the total limit across all connections.
#[derive(Debug, Default)]
pub(crate) struct BandwidthLimiter {
    bandwidth: RwLock<Bandwidth>,
    shared: Pacer,
}

impl BandwidthLimiter {
    pub(crate) fn set(&self, bandwidth: Bandwidth) {
        *self.bandwidth.write() = bandwidth;
    }

    fn bandwidth(&self) -> Bandwidth {
        *self.bandwidth.read()
    }

    /// The size of the chunks in which a body is sent. Under a bandwidth limit, a chunk holds about 20 ms of data
    /// (between 1 and 64 KiB), so that the flow is even.
    pub(crate) fn chunk(&self) -> usize {
        let Bandwidth { total, per_connection } = self.bandwidth();
        let Some(rate) = total.into_iter().chain(per_connection).min() else {
            return FULL_CHUNK;
        };
        usize::try_from(rate / 50).unwrap_or(FULL_CHUNK).clamp(1024, 64 * 1024)
    }

    /// Waits for as long as sending this many bytes takes, under the shared limit and the limit of the connection.
    pub(crate) async fn send(&self, connection: &Pacer, bytes: u64) {
        let Bandwidth { total, per_connection } = self.bandwidth();
        let now = Instant::now();
        let shared = total.map(|rate| self.shared.reserve(rate, bytes, now));
        let per_connection_end = per_connection.map(|rate| connection.reserve(rate, bytes, now));
        if let Some(sent_at) = shared.max(per_connection_end) {
            sleep_until(sent_at).await;
        }
    }
}

/// The bandwidth limit of a single answer.
#[derive(Debug)]
pub(crate) struct AnswerLimiter {
    rate: u64,
    pacer: Pacer,
}

impl AnswerLimiter {
    pub(crate) fn new(bytes_per_second: u64) -> Self {
        Self { rate: bytes_per_second.max(1), pacer: Pacer::default() }
    }

    /// The size of the chunks in which the body is sent: about 20 ms of data at this rate. A chunk may be a single
    /// byte, so that tests can simulate a trickling response.
    pub(crate) fn chunk(&self) -> u64 {
        (self.rate / 50).clamp(1, FULL_CHUNK as u64)
    }

    /// Sleeps for as long as sending `bytes` takes at the bandwidth limit of this response.
    pub(crate) async fn send(&self, bytes: u64) {
        sleep_until(self.pacer.reserve(self.rate, bytes, Instant::now())).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_sent_at_the_rate() {
        let pacer = Pacer::default();
        let start = Instant::now();
        let sent_after = |bytes, now| pacer.reserve(1000, bytes, now).duration_since(start);
        assert_eq!(sent_after(100, start), Duration::from_millis(100));
        assert_eq!(sent_after(100, start), Duration::from_millis(200));
        // Woken 20 ms late: the schedule still holds.
        assert_eq!(sent_after(100, start + Duration::from_millis(220)), Duration::from_millis(300));
        // Idle for a second: only the catch-up time is recovered.
        assert_eq!(sent_after(100, start + Duration::from_millis(1300)), Duration::from_millis(1350));
    }

    #[test]
    fn chunks_follow_the_slower_limit() {
        let limiter = BandwidthLimiter::default();
        assert_eq!(limiter.chunk(), FULL_CHUNK);
        limiter.set(Bandwidth { total: Some(10_000_000), per_connection: Some(100_000) });
        assert_eq!(limiter.chunk(), 2000);
        limiter.set(Bandwidth::total(10_000_000));
        assert_eq!(limiter.chunk(), 64 * 1024);
    }
}
