//! The circuit breaker of a bucket. While the bucket does not answer, requests fail at once, so that pulls go to the upstream
//! without waiting. Probes in the background find out when it answers again.
//!
//! Pulls are never used as probes, because such a pull would have to wait.

use std::sync::{Arc, Weak};
use std::time::Duration;

use object_store::{ObjectStore, ObjectStoreExt as _};
use parking_lot::{Mutex, MutexGuard};
use roadstead_proto::limits;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};
use tracing::{info, warn};

use crate::paths;

/// The circuit breaker opens after this many consecutive failed reads: two requests with four attempts each.
const FAILURES_MAX: u32 = 8;
/// How often an unavailable bucket is probed. A probe does not wait for the previous one, which may hang although the
/// bucket has recovered.
const BUCKET_PROBE_EVERY: Duration = Duration::from_secs(1);
/// Most concurrent probe requests to a bucket that does not answer.
const PROBES_MAX: usize = 32;
/// The circuit breaker opens if two response bodies stall within this time. A single stall may just be a dead
/// connection.
const STALLS_WITHIN: Duration = Duration::from_secs(30);

/// The circuit breaker of a bucket: makes requests fail at once while the bucket does not answer.
pub(super) struct Breaker {
    /// The URL of the bucket, for the log.
    bucket: String,
    /// A client of the bucket that bypasses this breaker.
    probed: Arc<dyn ObjectStore>,
    state: Mutex<BreakerState>,
}

#[derive(Default)]
struct BreakerState {
    /// The fault that opened the breaker.
    opened_by: Option<String>,
    answered_at: Option<Instant>,
    stalled_at: Option<Instant>,
    /// The number of reads that have failed since the bucket last answered.
    failures: u32,
}

impl std::fmt::Debug for Breaker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Breaker").field("bucket", &self.bucket).finish_non_exhaustive()
    }
}

impl Breaker {
    pub(super) fn new(bucket: String, probed: Arc<dyn ObjectStore>) -> Arc<Self> {
        Arc::new(Self { bucket, probed, state: Mutex::default() })
    }

    /// The error message for a request if the breaker is open. `None` if requests may be sent.
    pub(super) fn refusal(&self) -> Option<String> {
        let state = self.state.lock();
        let cause = state.opened_by.as_ref()?;
        Some(format!("requests to the bucket are paused after an earlier fault: {cause}"))
    }

    pub(super) fn answered(&self) {
        let mut state = self.state.lock();
        state.answered_at = Some(Instant::now());
        state.failures = 0;
    }

    /// Records a failed request. Only failed reads can open the breaker, because a full bucket can still be read.
    pub(super) fn failed(self: &Arc<Self>, is_read: bool, cause: String) {
        let mut state = self.state.lock();
        state.failures = state.failures.saturating_add(is_read.into());
        if state.failures >= FAILURES_MAX {
            self.open(state, cause, Duration::ZERO);
        }
    }

    /// Records a request that timed out, and opens the circuit breaker. The breaker stays closed if the bucket has
    /// answered any other request since `sent_at`.
    pub(super) fn timed_out(self: &Arc<Self>, sent_at: Instant, cause: String) {
        let state = self.state.lock();
        if state.answered_at.is_none_or(|at| at <= sent_at) {
            self.open(state, cause, Duration::ZERO);
        }
    }

    /// Notes a response whose body has stalled.
    pub(super) fn stalled(self: &Arc<Self>, cause: String) {
        let mut state = self.state.lock();
        if state.stalled_at.replace(Instant::now()).is_some_and(|at| at.elapsed() < STALLS_WITHIN) {
            // The breaker waits before it probes the bucket. A probe is a HEAD request, so it could succeed at once and
            // close the breaker while response bodies still stall.
            self.open(state, cause, limits::BUCKET_RETRY_PAUSE);
        }
    }

    fn open(self: &Arc<Self>, mut state: MutexGuard<'_, BreakerState>, cause: String, pause: Duration) {
        if state.opened_by.is_none() {
            warn!(
                bucket = self.bucket,
                cause = roadstead_https::plain_error(&cause),
                "the bucket is failing: requests to it are paused until it recovers, and pulls are served from the \
                 upstreams"
            );
            state.opened_by = Some(cause);
            tokio::spawn(close_when_answered(Arc::downgrade(self), pause));
        }
    }
}

/// Probes the bucket until it answers, or until the store is dropped.
async fn close_when_answered(breaker: Weak<Breaker>, pause: Duration) {
    sleep(pause).await;

    let mut probes = JoinSet::new();
    let mut ticks = interval(BUCKET_PROBE_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = ticks.tick(), if probes.len() < PROBES_MAX => {
                let Some(client) = breaker.upgrade().map(|breaker| Arc::clone(&breaker.probed)) else { return };
                probes.spawn(async move { client.head(&paths::MARKER.into()).await });
            }
            Some(probed) = probes.join_next() => {
                // "Access denied" and "not found" close the breaker too: the bucket is reachable, and later requests
                // report these errors themselves.
                if !matches!(probed, Err(_) | Ok(Err(object_store::Error::Generic { .. }))) {
                    break;
                }
            }
        }
    }

    if let Some(breaker) = breaker.upgrade() {
        breaker.answered();
        breaker.state.lock().opened_by = None;
        info!(bucket = breaker.bucket, "the bucket has recovered");
    }
}
