//! Decides when a bucket is too slow to be useful, so that a pull is better served by the upstream.
//!
//! Only the time in which a response body is awaited counts, so a slow client has no effect. The bytes of all reads
//! count together: on a busy link each read is slow, but the upstream would be no faster.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::error::TooSlow;

/// The bucket is too slow if all reads together get fewer bytes per second. A layer of 100 MB would take over four
/// minutes.
const SPEED_MIN: u64 = 400 * 1024;
/// How long a read waits before it judges the speed. This outlasts the start of a connection and a few lost packets.
const SLOW_BUCKET_WAIT: Duration = Duration::from_secs(10);
/// The same for a bucket that was too slow a moment ago. Reads still try it, which is how its recovery is noticed.
const SLOW_BUCKET_WAIT_AGAIN: Duration = Duration::from_secs(2);
/// How long a bucket counts as slow after a read has found it so.
pub const SLOW_BUCKET_REMEMBERED: Duration = Duration::from_mins(1);

/// What a read does if the bucket is too slow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum IfSlow {
    Fail,
    Wait,
}

/// What all reads of a bucket know about its speed.
#[derive(Debug, Default)]
pub(super) struct ReadSpeed {
    received: AtomicU64,
    slow_at: Mutex<Option<Instant>>,
}

impl ReadSpeed {
    pub(super) fn is_slow(&self) -> bool {
        self.slow_at.lock().is_some_and(|at| at.elapsed() < SLOW_BUCKET_REMEMBERED)
    }
}

/// Measures the bucket's speed during one read.
pub(super) struct SpeedCheck {
    speed: Arc<ReadSpeed>,
    if_slow: IfSlow,
    /// How long this read has waited since it last judged the speed.
    waited: Duration,
    /// The bytes that all reads had received by then.
    received_before: u64,
}

impl SpeedCheck {
    pub(super) fn new(speed: &Arc<ReadSpeed>, if_slow: IfSlow) -> Self {
        let received_before = speed.received.load(Ordering::Relaxed);
        Self { speed: Arc::clone(speed), if_slow, waited: Duration::ZERO, received_before }
    }

    /// Notes that `bytes` have arrived after a wait of `waited`.
    pub(super) fn count(&mut self, bytes: u64, waited: Duration) {
        self.speed.received.fetch_add(bytes, Ordering::Relaxed);
        self.waited += waited;
    }

    /// Decides whether the read should wait for more bytes.
    pub(super) fn judge(&mut self) -> Result<(), TooSlow> {
        let has_waited_enough =
            self.waited >= SLOW_BUCKET_WAIT || (self.waited >= SLOW_BUCKET_WAIT_AGAIN && self.speed.is_slow());
        if !has_waited_enough {
            return Ok(());
        }

        let total = self.speed.received.load(Ordering::Relaxed);
        let received = total - std::mem::replace(&mut self.received_before, total);
        let waited = std::mem::take(&mut self.waited);
        let bytes_per_second = (received as f64 / waited.as_secs_f64()) as u64;
        if bytes_per_second >= SPEED_MIN {
            return Ok(());
        }

        *self.speed.slow_at.lock() = Some(Instant::now());
        match self.if_slow {
            IfSlow::Fail => Err(TooSlow { bytes_per_second }),
            IfSlow::Wait => Ok(()),
        }
    }
}
