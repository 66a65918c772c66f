//! When a download counts as stalled, so that another gateway takes it over, and when it counts as too slow, so that
//! the clients of other repositories leave it.

use std::sync::atomic::Ordering;
use std::time::Duration;

use roadstead_upstream::UpstreamClient;
use roadstead_upstream::health::account::Circuit;

use super::handover::LeaderChanges;
use crate::fetch::in_flight::Download;

/// A download counts as stalled after this many consecutive checks without progress. The checks are spread evenly over
/// the stall timeout.
const STALL_CHECKS: u32 = 6;

/// A download is too slow if it receives less than this within `Timeouts::slow_download`, which is 10 KiB/s. The rate
/// is far below that of any usable connection, because a second download would only add to the load of a slow one.
const PROGRESS_MIN_BYTES: u64 = 100 * 1024;

/// Completes when a download has made no progress for `limit`, provided that other gateways are streaming it from this
/// gateway. One of those gateways can then take over, and may have a better connection to the upstream.
///
/// Sending bytes to the other gateways also counts as progress. They therefore receive everything that was downloaded
/// before the takeover.
pub(super) async fn stalled(download: &Download, client: &UpstreamClient, limit: Duration, changes: &LeaderChanges) {
    let mut last = None;
    let mut checks = 0;
    loop {
        download.followed().await;
        let progress = download.transferred();

        // A pause does not count as a stall if another gateway would have to wait too. The download may be waiting for
        // slow clients because it cannot buffer on disk, or for a rate limit to end, or for the upstream to prepare the
        // blob.
        let is_waiting = download.spool.is_unbacked()
            || client.pause(&download.target.view, Circuit::Blobs, &download.target.repository).is_some()
            || download.is_being_prepared.load(Ordering::Relaxed);
        let is_stuck = last == Some(progress) && !is_waiting;
        checks = if is_stuck { checks + 1 } else { 0 };
        last = Some(progress);

        let (received, ..) = progress;
        if checks >= STALL_CHECKS && changes.allows_another(received) {
            return;
        }

        tokio::time::sleep(limit / STALL_CHECKS).await;
    }
}

/// Marks `download` as too slow whenever it has made almost no progress for `limit`.
///
/// Unlike for a stall, no reason excuses a pause. Whoever controls the responses for one repository can imitate a rate
/// limit or a slow proxy, and neither need apply to another repository.
pub(super) async fn watch_speed(download: &Download, limit: Duration) -> ! {
    let mut counted_from = 0;
    let mut checks = 0;
    loop {
        tokio::time::sleep(limit / STALL_CHECKS).await;

        let (received, ..) = download.transferred();
        if received >= counted_from + PROGRESS_MIN_BYTES {
            counted_from = received;
            checks = 0;
        } else {
            checks += 1;
        }
        download.set_too_slow(checks >= STALL_CHECKS);
    }
}
