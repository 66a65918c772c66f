//! When a download counts as stalled, so that another gateway takes it over.

use std::sync::atomic::Ordering;
use std::time::Duration;

use roadstead_upstream::UpstreamClient;

use super::hand_over::LeaderChanges;
use crate::fetch::in_flight::Download;

/// How often the progress of a download is compared within the time after which it counts as stalled.
const STALL_CHECKS: u32 = 6;

/// Completes when other gateways have waited in vain for `limit`, and may have a better connection to the upstream. They first get
/// all that has arrived, so that the upstream does not send it again.
pub(super) async fn stalled(download: &Download, client: &UpstreamClient, limit: Duration, changes: &LeaderChanges) {
    let mut last = None;
    let mut checks = 0;
    loop {
        download.followed().await;
        let progress = download.transferred();
        // An unbacked spool waits for its readers. A rate limit applies to all gateways, and so does a slow proxy.
        let is_waiting = download.spool().is_unbacked()
            || client.is_rate_limited(&download.target().view)
            || download.is_being_prepared.load(Ordering::Relaxed);
        checks = if last.replace(progress) == Some(progress) && !is_waiting { checks + 1 } else { 0 };
        if checks >= STALL_CHECKS && changes.allows_another(progress.0) {
            return;
        }
        tokio::time::sleep(limit / STALL_CHECKS).await;
    }
}
