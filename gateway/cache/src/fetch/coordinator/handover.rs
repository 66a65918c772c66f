//! The reasons why a gateway stops downloading a blob from the upstream, and how it passes the download to another
//! gateway.

use std::time::Duration;

use roadstead_upstream::error::UpstreamMiss;
use tracing::{info, warn};

use super::state::{Coordination, CoordinatorState};
use crate::fetch::error::FetchError;
use crate::fetch::in_flight::{Download, DownloadState, Followable};

/// How long a gateway waits after giving up a download, so that another gateway can acquire the download's lease first.
/// It can be short, because the other gateways are notified at once.
const HAND_OVER_PAUSE: Duration = Duration::from_millis(500);
/// How many times a stalled download may be passed on to another gateway. If three gateways in a row receive nothing,
/// the upstream must be the cause. The third gateway then keeps waiting until its timeout, in case the upstream is only
/// slow.
const LEADER_CHANGES_MAX: u32 = 2;

/// Counts how often a download has moved to another gateway without receiving any further bytes.
#[derive(Default)]
pub(super) struct LeaderChanges {
    offset: u64,
    count: u32,
    /// Whether this gateway has already tried to download the blob and stopped because the upstream sent nothing.
    has_stalled_here: bool,
}

impl LeaderChanges {
    pub(super) fn add(&mut self, offset: u64) {
        self.count = if self.offset == offset { self.count + 1 } else { 1 };
        self.offset = offset;
    }

    /// Whether the download may move to another gateway once more. False if it has moved too often while stuck at byte
    /// `offset`.
    pub(super) fn allows_another(&self, offset: u64) -> bool {
        self.offset != offset || self.count < LEADER_CHANGES_MAX
    }

    /// Pauses if this gateway's own attempt at the download has stalled, so that another gateway acquires the download
    /// lease first.
    pub(super) async fn yield_to_others(&self) {
        if self.has_stalled_here {
            tokio::time::sleep(HAND_OVER_PAUSE).await;
        }
    }
}

/// Why a download stopped before its end.
pub(super) enum Interruption {
    NotHere(UpstreamMiss),
    Failed(FetchError),
    /// This process is shutting down. Another gateway is streaming the download from it, and can take it over.
    HandedOver,
    /// No bytes arrive from the upstream. Another gateway is streaming the download from this one, and can take it
    /// over.
    Stalled,
    /// This gateway's registration with the cluster has expired, and its download lease with it. Another gateway may be
    /// downloading the blob by now.
    LeaseLost,
}

impl Interruption {
    /// Label for metrics.
    pub(super) fn outcome(&self) -> &'static str {
        match self {
            Self::NotHere(_) => "abandoned",
            Self::Failed(failure) => failure.download_outcome(),
            Self::HandedOver => "handed_over",
            Self::Stalled => "stalled",
            Self::LeaseLost => "lease_lost",
        }
    }

    /// Decides the next state after a download was interrupted at byte `offset`. A miss or a failure ends the download.
    /// In the other cases, another gateway may continue it.
    pub(super) async fn next_state(
        self,
        download: &Download,
        coordination: Coordination,
        changes: &mut LeaderChanges,
        offset: u64,
    ) -> CoordinatorState {
        let digest = download.digest();
        let upstream = &download.target.view.label;
        match self {
            Self::NotHere(not_here) => download.enter(DownloadState::NotHere(not_here)),
            Self::Failed(failure) => download.fail(failure),
            Self::HandedOver => return hand_over(download, coordination).await,
            Self::Stalled => {
                warn!(%digest, %upstream, offset, "a download is receiving no data from its upstream; if other \
                     gateways work, check this gateway's network");
                changes.add(offset);
                changes.has_stalled_here = true;
                return hand_over(download, coordination).await;
            }
            Self::LeaseLost => {
                info!(%digest, offset, "the lease of a download was lost: looking for the gateway that holds it");
                return CoordinatorState::AcquireLease(None);
            }
        }
        CoordinatorState::Ended
    }
}

/// Passes the download to another gateway. If local clients are still reading the blob, this gateway then streams the
/// rest from that gateway.
async fn hand_over(download: &Download, coordination: Coordination) -> CoordinatorState {
    info!(digest = %download.digest(), "handing a download over to another gateway");

    // Other gateways are streaming this download. The download lease is released before they are told to stop, so that
    // one of them can acquire it.
    let released = if let Coordination::Leased(lease) = coordination { Some(lease.release()) } else { None };
    download.set_followable(Followable::No);
    if !download.spool.is_read() {
        download.enter(DownloadState::Failed(FetchError::Abandoned));
        return CoordinatorState::Ended;
    }

    if let Some(released) = released {
        released.await;
    }
    tokio::time::sleep(HAND_OVER_PAUSE).await;
    CoordinatorState::AcquireLease(None)
}
