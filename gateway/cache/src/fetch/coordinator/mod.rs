//! Decides where the bytes of a download come from: the upstream, the gateway that holds the lease, or the object
//! store.
//!
//! Each download has one task, which belongs to no client. It moves through the states of `CoordinatorState`. In the diagram, each
//! arrow is a change of state, labelled with its cause:
//!
//! ```text
//!                ┌─ granted, or the metadata takes no writes ─► Lead ──────────┐
//!   AcquireLease ┼─ another gateway holds it ─────────────────► Follow ────────┼─► Ended
//!        ▲       └─ the blob is stored by now ────────────────► ReadFromStore ─┤
//!        └─────────── handed over, lease or holder lost, object unreadable ────┘
//! ```
//!
//! Only the lease decides which gateway downloads. While the metadata grants no leases, each gateway downloads for its
//! own clients and records the result later.

mod follower;
mod handover;
mod leader;
mod lease;
mod region_copy;
mod stalled_download;
mod state;
mod store_reader;

use roadstead_upstream::health::account::Circuit;
use tokio_util::sync::CancellationToken;

pub use self::follower::Follower;
use self::handover::LeaderChanges;
pub use self::leader::Leader;
pub use self::lease::LeaseAcquirer;
use self::stalled_download::watch_speed;
pub(super) use self::state::{Coordination, CoordinatorState};
use self::store_reader::read_from_store;
use super::blob_target::BlobTarget;
use super::download_limits::{DownloadLimits, DownloadSlot};
use super::in_flight::verifying_writer::VerifyingWriter;
use super::in_flight::{Download, Followable};

/// Runs the blob downloads of this gateway. For each one, it requests the lease (the exclusive right to download). It
/// then fetches the blob from the upstream, from the gateway that has the lease, or from the object store.
pub struct Coordinator {
    acquirer: LeaseAcquirer,
    leader: Leader,
    follower: Follower,
    pub(super) limits: DownloadLimits,
}

impl Coordinator {
    pub fn new(acquirer: LeaseAcquirer, leader: Leader, follower: Follower) -> Self {
        Self { acquirer, leader, follower, limits: DownloadLimits::new() }
    }

    /// Cancelled when the process begins to shut down.
    pub(super) fn draining(&self) -> &CancellationToken {
        &self.leader.draining
    }

    /// Runs a download from `state` to its end. If it fails, `on_failure` is called before its files are removed, which has
    /// to wait for the disk.
    pub(super) async fn run(&self, download: &Download, state: CoordinatorState, on_failure: impl FnOnce()) {
        // The wait for a slot does not make a download too slow, because a second download would have to wait too.
        let slot = self.limits.lead(&download.requesters, &download.target.view.source).await;

        // The clients may have left during that wait. At an upstream that hangs, their downloads would pile up.
        let BlobTarget { view, repository, .. } = &download.target;
        if !download.is_awaited() && self.leader.client.is_failing(view, Circuit::Blobs, repository) {
            return;
        }

        tokio::select! {
            biased;
            () = self.run_states(download, state, slot, on_failure) => {}
            never = watch_speed(download, self.leader.timeouts.slow_download) => never,
        }
    }

    async fn run_states(
        &self,
        download: &Download,
        mut state: CoordinatorState,
        slot: DownloadSlot,
        on_failure: impl FnOnce(),
    ) {
        let source = &download.target.view.source;
        let mut slot = Some(slot);
        let mut writer = VerifyingWriter::new(download, self.leader.disk.as_ref(), self.leader.timeouts.standstill);
        let mut changes = LeaderChanges::default();

        loop {
            state = match state {
                CoordinatorState::AcquireLease(lost) => {
                    download.set_followable(Followable::Undecided);
                    self.acquirer.acquire(download, lost, writer.is_open()).await
                }
                CoordinatorState::Lead(coordination) => {
                    if slot.is_none() {
                        slot = Some(self.limits.lead(&download.requesters, source).await);
                    }
                    if !writer.is_open() {
                        download.set_foreign(false);
                    }
                    let followable = if coordination.lease().is_some() { Followable::Yes } else { Followable::No };
                    download.set_followable(followable);
                    self.leader.lead(download, coordination, &mut changes, &mut writer).await
                }
                CoordinatorState::Follow { holder, lost_at } => {
                    // This gateway now streams the blob from another gateway, so it frees its slot in the limit on
                    // upstream downloads. Otherwise two gateways could deadlock: each could fill its slots with
                    // downloads that wait for the other.
                    drop(slot.take());
                    let _following = self.limits.follow(&download.requesters, source).await;
                    // While this gateway streams the blob from another gateway, no gateway may stream it from here.
                    // Otherwise two gateways could wait for each other.
                    download.set_followable(Followable::No);
                    self.follower.follow(download, &holder, lost_at, &mut changes, &mut writer).await
                }
                CoordinatorState::ReadFromStore(content) => {
                    let Leader { store, access, .. } = &self.leader;
                    read_from_store(&**store, access, download, *content, &mut writer).await
                }
                CoordinatorState::Ended => break,
            };
        }

        if download.failure().is_some() {
            on_failure();
        }
        writer.close().await;
    }
}
