//! Limits concurrent blob downloads. A download for a client starts as soon as the limit allows it. A prefetch starts
//! only while few downloads are running.

use roadstead_base::limits::concurrency::{Requesters, SourceLimits, SourceSlot};
use roadstead_proto::configuration::upstream::SourceId;
use roadstead_proto::limits;
use tokio::sync::watch;

/// The maximum number of concurrent blob downloads. Further ones wait. Besides its main buffer, each uses about 1 MiB
/// for bytes that are being read, hashed, written or sent to a slow client. In a measurement, 300 concurrent requests
/// used 338 MiB in total. Many machines that start at once typically need only a few dozen distinct layers.
const DOWNLOADS_MAX: usize = 256;

/// Limits concurrent downloads, which bounds memory however many blobs are requested at once.
#[derive(Debug)]
pub(super) struct DownloadLimits {
    leads: SourceLimits,
    /// Limits the downloads that this gateway streams from other gateways. This is separate from the limit on downloads
    /// from upstreams. With a single limit, two gateways could deadlock: each could fill all its slots with downloads
    /// that wait for the other.
    follows: SourceLimits,
    /// The number of downloads that are running or waiting for the concurrency limit.
    running: watch::Sender<usize>,
}

/// Permission to download. Dropping it lets the next download start.
pub(super) struct DownloadSlot {
    // Fields are dropped in order, so the concurrency slot is free before the count of running downloads decreases.
    _held: SourceSlot,
    _running: RunningDownload,
}

/// Maximum number of concurrent downloads from upstreams for one group (tenant).
const DOWNLOADS_OF_A_GROUP_MAX: usize = 160;

/// Counts a download until dropped.
struct RunningDownload(watch::Sender<usize>);

impl RunningDownload {
    fn begin(count: &watch::Sender<usize>) -> Self {
        count.send_modify(|running| *running += 1);
        Self(count.clone())
    }
}

impl Drop for RunningDownload {
    fn drop(&mut self) {
        self.0.send_modify(|running| *running -= 1);
    }
}

impl DownloadLimits {
    pub(super) fn new() -> Self {
        let leads = SourceLimits::new(DOWNLOADS_MAX, DOWNLOADS_OF_A_GROUP_MAX, limits::DOWNLOADS_OF_A_SOURCE_MAX);
        // When this gateway streams blobs from other gateways, a single group (tenant) or upstream may use all slots.
        // The other gateways already apply the stricter limits, each for itself, and this gateway may need the blobs of
        // all of them at once.
        let follows = SourceLimits::new(DOWNLOADS_MAX, DOWNLOADS_MAX, DOWNLOADS_MAX);
        Self { leads, follows, running: watch::Sender::new(0) }
    }

    /// Waits until the concurrency limits allow a download from the upstream account `source`.
    ///
    /// Every client in `requesters` waits for a slot under its own limits, and the first slot to become free is used.
    /// So a client that has reached its limit does not delay a blob that other clients want too.
    pub(super) async fn lead(&self, requesters: &Requesters, source: &SourceId) -> DownloadSlot {
        self.take(&self.leads, requesters, source).await
    }

    /// Waits until the concurrency limit allows streaming one more blob from another gateway.
    pub(super) async fn follow(&self, requesters: &Requesters, source: &SourceId) -> DownloadSlot {
        self.take(&self.follows, requesters, source).await
    }

    async fn take(&self, limits: &SourceLimits, requesters: &Requesters, source: &SourceId) -> DownloadSlot {
        // Waiting downloads count too, so that no prefetch starts before them.
        let running = RunningDownload::begin(&self.running);
        let held = requesters.first(|requester| limits.take(requester, source)).await;
        DownloadSlot { _held: held, _running: running }
    }

    /// Waits until few enough downloads are running for a prefetch to start.
    pub(super) async fn quiet(&self) {
        let mut running = self.running.subscribe();
        // The error is ignored: `wait_for` fails only if the sender is dropped, and `self` owns the sender.
        drop(running.wait_for(|running| *running < limits::PREFETCH_BUSY).await);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use roadstead_proto::configuration::registry::GroupId;
    use roadstead_proto::configuration::upstream::{CredentialId, RegistryBaseUrl};

    use super::*;
    use roadstead_base::limits::concurrency::{ClientKey, Requester};

    fn group(id: u64) -> Requesters {
        Requesters::new(Requester::background(GroupId(id)))
    }

    fn source(number: u8) -> SourceId {
        SourceId {
            base: RegistryBaseUrl::from_stored("https://one:443".to_owned()),
            credential: CredentialId([number; 16]),
        }
    }

    #[tokio::test]
    async fn a_group_whose_downloads_stall_does_not_delay_a_blob_that_another_group_requests() {
        let downloads = DownloadLimits::new();
        let mut stalled = Vec::new();
        for number in 0..DOWNLOADS_OF_A_GROUP_MAX {
            let number = u8::try_from(number).unwrap();
            let client = ClientKey::Address([10, 0, 0, number].into());
            let requester = Requester { client, ..Requester::background(GroupId(1)) };
            stalled.push(downloads.lead(&Requesters::new(requester), &source(number)).await);
            tokio::task::yield_now().await;
        }
        let requesters = group(1);
        let public = source(200);
        let mut shared = Box::pin(downloads.lead(&requesters, &public));
        assert!(shared.as_mut().now_or_never().is_none());
        requesters.add(&Requester::background(GroupId(2)));
        shared.await;
    }

    #[tokio::test]
    async fn prefetches_start_while_few_downloads_are_running() {
        let downloads = DownloadLimits::new();
        let mut held = Vec::new();
        for _ in 1..limits::PREFETCH_BUSY {
            held.push(downloads.lead(&group(1), &source(1)).await);
        }
        assert_eq!(downloads.quiet().now_or_never(), Some(()));
        held.push(downloads.lead(&group(1), &source(1)).await);
        let quiet = downloads.quiet();
        tokio::pin!(quiet);
        assert_eq!(quiet.as_mut().now_or_never(), None);
        held.pop();
        quiet.await;
    }
}
