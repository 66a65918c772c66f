//! When a download counts as stalled, so that another gateway takes it over.

use std::sync::atomic::Ordering;
use std::time::Duration;

use roadstead_upstream::UpstreamClient;

use super::hand_over::LeaderChanges;
use crate::fetch::in_flight::Download;

/// How often the progress of a download is checked within the stall timeout.
const STALL_CHECKS: u32 = 6;

/// Completes when a download has made no progress for `limit` while other gateways are streaming it from this one. One
/// of them may have a better connection to the upstream. Sending bytes to these gateways counts as progress, so that
/// they get all downloaded bytes before one of them takes over.
pub(super) async fn stalled(download: &Download, client: &UpstreamClient, limit: Duration, changes: &LeaderChanges) {
    let mut last = None;
    let mut checks = 0;
    loop {
        download.followed().await;
        let progress = download.transferred();
        // Another gateway would do no better in three cases, so they do not count as a stall. The download is buffered
        // only in memory and waits for slow clients, the upstream limits the rate, or the upstream is still preparing
        // the blob.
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
