//! Decides which clients of a download wait until the blob is stored, so that they can be redirected to the bucket.
//!
//! If hundreds of clients streamed a new layer, they would take the gateway's bandwidth from the upload that makes
//! redirects possible. So only the first few stream it. Waiting is only an optimisation: a client whose wait ends for
//! any other reason reads the download like the first ones.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use roadstead_storage::blob::SignedUrl;
use tokio::sync::OnceCell;
use tokio::time::Instant;

/// This many clients of each gateway stream a download at once, so that a lone client and its retry never wait.
const FIRST_CLIENTS: usize = 2;
/// The speed of a download is judged only after this time, because connections start slowly.
const SPEED_KNOWN_AFTER: Duration = Duration::from_secs(3);
/// Nobody waits for a download that will take this many times as long as the wait. The margin is wide, because
/// releasing a crowd by mistake costs far more than waiting in vain.
const TOO_LONG_FACTOR: f64 = 3.0;

/// The clients of one download that could be redirected if its blob were stored.
#[derive(Default)]
pub(crate) struct Crowd {
    clients: AtomicUsize,
    deadline: OnceLock<Instant>,
    first_bytes_at: OnceLock<Instant>,
    /// Whether this gateway downloads the blob without storing it.
    is_unstored: AtomicBool,
    /// Shows whether the store signs URLs, and for which scheme. Only one client asks, because that can take a request to
    /// the cloud provider.
    pub(crate) sample_url: OnceCell<Option<SignedUrl>>,
}

impl Crowd {
    /// Counts a client whose request began at `began`, and returns until when it may wait. `None` for the first few.
    ///
    /// All waits end `wait` after the first one began, so a client that retries does not start again.
    pub(crate) fn join(&self, began: Instant, wait: Duration) -> Option<Instant> {
        if self.clients.fetch_add(1, Ordering::Relaxed) < FIRST_CLIENTS {
            return None;
        }

        let shared = *self.deadline.get_or_init(|| Instant::now() + wait);
        Some(shared.min(began + wait))
    }

    /// Notes that bytes of the blob have arrived.
    pub(super) fn note_bytes(&self) {
        self.first_bytes_at.get_or_init(Instant::now);
    }

    /// Notes that the download will not be stored.
    pub(crate) fn set_unstored(&self) {
        self.is_unstored.store(true, Ordering::Relaxed);
    }

    /// Whether a download that has `received` bytes of `size` will not be stored, or will take far longer than `wait`.
    pub(crate) fn waits_in_vain(&self, received: u64, size: u64, wait: Duration) -> bool {
        if self.is_unstored.load(Ordering::Relaxed) {
            return true;
        }

        let elapsed = self.first_bytes_at.get().map(Instant::elapsed).unwrap_or_default();
        let share = received as f64 / size as f64;
        elapsed >= SPEED_KNOWN_AFTER && elapsed.as_secs_f64() > share * TOO_LONG_FACTOR * wait.as_secs_f64()
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const WAIT: Duration = Duration::from_secs(20);

    #[tokio::test(start_paused = true)]
    async fn a_wait_counts_from_its_request_and_does_not_restart() {
        let crowd = Crowd::default();
        let began = Instant::now();
        assert_eq!([crowd.join(began, WAIT), crowd.join(began, WAIT)], [None, None]);

        advance(Duration::from_secs(10)).await;
        let first_wait = Instant::now();
        assert_eq!(crowd.join(began, WAIT), Some(began + WAIT), "the upstream took 10 s to answer");

        advance(Duration::from_secs(15)).await;
        assert_eq!(crowd.join(Instant::now(), WAIT), Some(first_wait + WAIT), "a retry");
    }

    #[tokio::test(start_paused = true)]
    async fn nobody_waits_for_a_download_that_will_take_over_a_minute() {
        let crowd = Crowd::default();
        advance(Duration::from_secs(10)).await;
        assert!(!crowd.waits_in_vain(0, 100, WAIT), "there is nothing to stream yet");

        crowd.note_bytes();
        advance(Duration::from_secs(1)).await;
        assert!(!crowd.waits_in_vain(1, 100, WAIT), "it has only just begun");

        advance(Duration::from_secs(4)).await;
        assert!(!crowd.waits_in_vain(10, 100, WAIT), "50 s in total");
        assert!(crowd.waits_in_vain(5, 100, WAIT), "100 s in total");
    }
}
