//! The read rate of a slow client.

use std::time::{Duration, Instant};

/// Limits a reader to a fixed number of bytes per second.
#[derive(Debug)]
pub(crate) struct Pace {
    rate: u64,
    began: Instant,
    bytes_read: u64,
}

impl Pace {
    /// `rate` bytes per second, starting at `began`.
    pub(crate) fn new(rate: u64, began: Instant) -> Self {
        Self { rate: rate.max(1), began, bytes_read: 0 }
    }

    /// Returns how long to wait at `now`, after this many more bytes were read.
    pub(crate) fn record(&mut self, bytes: usize, now: Instant) -> Duration {
        self.bytes_read += bytes as u64;
        let due = self.began + Duration::from_secs_f64(self.bytes_read as f64 / self.rate as f64);
        due.saturating_duration_since(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_are_limited_to_the_rate() {
        let start = Instant::now();
        let mut pace = Pace::new(1000, start);
        assert_eq!(pace.record(100, start), Duration::from_millis(100));
        assert_eq!(pace.record(100, start + Duration::from_millis(150)), Duration::from_millis(50));
        // A late reader does not wait until it has caught up.
        assert_eq!(pace.record(100, start + Duration::from_millis(500)), Duration::ZERO);
    }
}
