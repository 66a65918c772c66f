//! Waits for conditions that no event announces.

use std::time::{Duration, Instant};

/// The time limit for every wait. A panic explains more than a hanging test.
pub const TIMEOUT: Duration = Duration::from_secs(120);
pub const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Waits until the condition holds, for at most [`TIMEOUT`].
pub async fn eventually(description: &str, condition: impl AsyncFnMut() -> bool) {
    wait_until(description, TIMEOUT, condition).await;
}

/// Waits until the condition holds. Returns how long that took.
pub async fn wait_until(description: &str, timeout: Duration, mut condition: impl AsyncFnMut() -> bool) -> Duration {
    let began = Instant::now();
    while !condition().await {
        assert!(began.elapsed() < timeout, "timeout after {timeout:?}: {description}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    began.elapsed()
}
