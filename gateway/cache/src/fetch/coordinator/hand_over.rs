//! Why a leading gateway stops its download, and how it lets another one continue.

use std::time::Duration;

use roadstead_upstream::error::UpstreamMiss;
use tracing::{info, warn};

use super::state::{Coordination, State};
use crate::fetch::in_flight::error::DownloadError;
use crate::fetch::in_flight::{Download, DownloadState};

/// Pause after releasing a lease, so that another gateway can acquire it. The others are notified of the release at once.
const HAND_OVER_PAUSE: Duration = Duration::from_millis(500);
/// Most changes of the leader without progress. If the third leader gets nothing either, the cause is the upstream. That leader
/// keeps the download until it times out, so that a slow upstream can still answer.
const LEADER_CHANGES_MAX: u32 = 2;

/// Counts how often a download has changed its leader without getting further.
#[derive(Default)]
pub(super) struct LeaderChanges {
    offset: u64,
    count: u32,
    /// Whether this gateway has led the download and got nothing.
    has_stalled_here: bool,
}

impl LeaderChanges {
    pub(super) fn add(&mut self, offset: u64) {
        self.count = if self.offset == offset { self.count + 1 } else { 1 };
        self.offset = offset;
    }

    /// Whether another gateway should try to get the bytes from `offset` on.
    pub(super) fn allows_another(&self, offset: u64) -> bool {
        self.offset != offset || self.count < LEADER_CHANGES_MAX
    }

    /// Lets the other gateways acquire the lease first, if this one has already stalled as the leader.
    pub(super) async fn yield_to_others(&self) {
        if self.has_stalled_here {
            tokio::time::sleep(HAND_OVER_PAUSE).await;
        }
    }
}

/// Why a download stopped before its end.
pub(super) enum Interruption {
    NotHere(UpstreamMiss),
    Failed(DownloadError),
    /// The process drains, and another gateway follows.
    HandedOver,
    /// Nothing arrives, and another gateway follows.
    Stalled,
    /// Another gateway may hold the lease.
    LeaseLost,
}

impl Interruption {
    /// Label for metrics. `None` if there was nothing to download.
    pub(super) fn outcome(&self) -> Option<&'static str> {
        match self {
            Self::NotHere(_) => None,
            Self::Failed(failure) => Some(failure.reason()),
            Self::HandedOver => Some("handed_over"),
            Self::Stalled => Some("stalled"),
            Self::LeaseLost => Some("lease_lost"),
        }
    }

    /// Ends the download, unless another gateway may supply the bytes from `offset` on.
    pub(super) async fn next_state(
        self,
        download: &Download,
        coordination: Coordination,
        changes: &mut LeaderChanges,
        offset: u64,
    ) -> State {
        let digest = download.digest();
        let upstream = &download.target().view.label;
        match self {
            Self::NotHere(not_here) => download.enter(DownloadState::NotHere(not_here)),
            Self::Failed(failure) => download.fail(failure),
            Self::HandedOver => return hand_over(download, coordination).await,
            Self::Stalled => {
                warn!(%digest, %upstream, offset, "a download gets nothing from its upstream; if other gateways do, check the network of this one");
                changes.add(offset);
                changes.has_stalled_here = true;
                return hand_over(download, coordination).await;
            }
            Self::LeaseLost => {
                info!(%digest, offset, "the lease of a download was lost: looking for the gateway that holds it");
                return State::AcquireLease;
            }
        }
        State::Ended
    }
}

/// Lets another gateway continue the download. This gateway follows it if it still has readers.
async fn hand_over(download: &Download, coordination: Coordination) -> State {
    info!(digest = %download.digest(), "handing a download over to another gateway");
    // Releases the lease before the followers are notified.
    let released = if let Coordination::Leased(lease) = coordination { Some(lease.release()) } else { None };
    download.set_can_be_followed(Some(false));
    if !download.spool().is_read() {
        download.enter(DownloadState::Failed(DownloadError::Abandoned));
        return State::Ended;
    }
    if let Some(released) = released {
        released.await;
    }
    tokio::time::sleep(HAND_OVER_PAUSE).await;
    State::AcquireLease
}
