//! Tracks whether a bucket is throttling requests, so that writes can wait for that to end.
//!
//! S3 answers `503 SlowDown` for seconds at a time while it adapts to a higher load. A write that gives up wastes a
//! download. The retry settings of `object_store` cannot wait this out, because they apply to reads and to outages too.
//! A read has a waiting pull, and a write that waits for a dead bucket keeps other downloads from starting.

use std::time::Duration;

use bytes::Bytes;
use object_store::client::{HttpError, HttpResponse};
use parking_lot::Mutex;
use reqwest::StatusCode;
use tokio::time::Instant;

/// How long a write is retried while the bucket throttles it. If no write has succeeded for this long, the bucket
/// counts as down, and further writes do not wait.
pub(super) const THROTTLING_WAIT: Duration = Duration::from_secs(30);
/// The first and the longest pause before a throttled write is retried.
const FIRST_PAUSE: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// The error codes with which S3 and Azure throttle requests. Google Cloud Storage uses status 429 instead.
const CODES: [&str; 2] = ["<Code>SlowDown", "<Code>ServerBusy"];

/// Shared by all clients of a bucket.
#[derive(Debug, Default)]
pub(super) struct Throttling(Mutex<ThrottlingState>);

#[derive(Debug, Default)]
struct ThrottlingState {
    last_refusal: Option<Instant>,
    /// The first refusal since a write has succeeded.
    first_refusal: Option<Instant>,
}

impl ThrottlingState {
    fn has_recent_refusal(&self) -> bool {
        self.last_refusal.is_some_and(|at| at.elapsed() < THROTTLING_WAIT)
    }
}

impl Throttling {
    /// Whether the bucket has recently throttled a request, and can still be expected to accept writes soon.
    pub(super) fn is_temporary(&self) -> bool {
        let state = self.0.lock();
        state.has_recent_refusal() && state.first_refusal.is_none_or(|at| at.elapsed() < THROTTLING_WAIT)
    }

    pub(super) fn refused(&self) {
        let mut state = self.0.lock();
        let now = Instant::now();
        if state.first_refusal.is_none() || !state.has_recent_refusal() {
            state.first_refusal = Some(now);
        }
        state.last_refusal = Some(now);
    }

    pub(super) fn written(&self) {
        self.0.lock().first_refusal = None;
    }
}

/// Whether `response` asks the client to slow down. The body of a 503 is read for that, and then put back.
pub(super) async fn is_throttled(response: &mut HttpResponse) -> Result<bool, HttpError> {
    if response.status() != StatusCode::SERVICE_UNAVAILABLE {
        return Ok(response.status() == StatusCode::TOO_MANY_REQUESTS);
    }

    let body = std::mem::replace(response.body_mut(), Bytes::new().into()).bytes().await?;
    let text = String::from_utf8_lossy(&body);
    let has_code = CODES.iter().any(|code| text.contains(code));
    *response.body_mut() = body.into();
    Ok(has_code)
}

/// The pause after `retries` earlier retries. It is partly random, so that concurrent writes do not retry together.
pub(super) fn pause(retries: u32) -> Duration {
    let longest = FIRST_PAUSE.saturating_mul(2_u32.saturating_pow(retries)).min(PAUSE_MAX);
    let random = f64::from(getrandom::u32().unwrap_or_default()) / f64::from(u32::MAX);
    longest.mul_f64(0.5 + random / 2.0)
}
