//! Follows the download of another gateway: reads it into a local spool, verifies the digest and serves local clients.

use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::poll_immediate;
use roadstead_proto::domain::entry::{BlobLocation, ContentAccess, ContentKind};
use roadstead_proto::domain::limits;
use roadstead_proto::domain::media::MediaType;
use roadstead_proto::rpc::Dialer;
use roadstead_proto::trace;
use roadstead_storage::blob::BlobStore;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info};

use super::access::ContentAccessChecker;
use super::coordinator::{Coordinator, HAND_OVER_PAUSE, OtherDownloads, PeerDownload};
use super::fill::error::FillError;
use super::fill::intake::Intake;
use super::fill::{AdmittedReader, Fill, FillState, StorageResult};
use super::peer::event::{FollowEvent, UpstreamRepository};
use super::peer::follow::{FollowError, FollowRequest, PeerFollower};
use super::read_stored::read_stored;
use super::target::BlobTarget;
use crate::metadata_cache::AccessibleContent;
use crate::metrics::Metrics;
use crate::steps;
use crate::upstream::error::UpstreamAnswer;

/// Follows downloads. See the module documentation.
pub(super) struct Follower {
    pub(super) dialer: Dialer,
    pub(super) store: Arc<dyn BlobStore>,
    pub(super) access: Arc<ContentAccessChecker>,
    pub(super) coordinator: Arc<Coordinator>,
    pub(super) metrics: Metrics,
    /// Cancelled when the process drains.
    pub(super) draining: CancellationToken,
}

impl Follower {
    /// Follows `peer` until the download ends. Continues if the peer is lost or leads no longer.
    pub(super) async fn follow(
        &self,
        fill: &Fill,
        peer: &PeerDownload,
        others: &mut OtherDownloads,
        intake: &mut Intake<'_>,
    ) -> ControlFlow<()> {
        let digest = fill.digest();
        let address = &peer.address;
        let request = FollowRequest {
            address,
            key: &self.coordinator.lease_key(fill),
            offset: intake.taken(),
            begin: peer.begin.clone(),
            gateway: self.coordinator.session.gateway(),
        };
        let followed = match PeerFollower::begin(&self.dialer, request).await {
            Ok(events) => {
                self.metrics.followed("began");
                trace::step(steps::follows);
                self.process(events, fill, peer.holder.is_some(), others, intake).await
            }
            Err(error) => Err(error),
        };
        let outcome = match followed {
            Ok(()) => {
                self.metrics.followed("ended");
                return ControlFlow::Break(());
            }
            Err(FollowError::HandedOver) => {
                debug!(%digest, address, "another gateway no longer leads a download");
                "handed_over"
            }
            Err(error) => {
                info!(%digest, offset = intake.taken(), %error, "the download of another gateway was lost");
                if matches!(error, FollowError::Broke { .. }) { "broke" } else { "unreachable" }
            }
        };
        self.metrics.followed(outcome);
        others.lost(peer, intake.taken());
        if others.has_stalled {
            tokio::time::sleep(HAND_OVER_PAUSE).await;
        }
        ControlFlow::Continue(())
    }

    /// Processes the events of the peer until the fill has ended.
    async fn process(
        &self,
        mut events: PeerFollower,
        fill: &Fill,
        is_leased: bool,
        others: &mut OtherDownloads,
        intake: &mut Intake<'_>,
    ) -> Result<(), FollowError> {
        let target = fill.target();
        // The upstream and repository that the peer downloads for.
        let mut downloads_for = None;
        while let Some(event) = self.next_event(&mut events, intake).await? {
            let is_receiving = intake.is_open() && !intake.is_verified();
            match event {
                FollowEvent::Opened { size, who, began } => {
                    // Without a lease, the metadata has not checked that the peer knows the upstream's current configuration.
                    if !is_leased && began.is_some_and(|began| began.0 < target.view.upstream.epoch.0) {
                        return Err(FollowError::HandedOver);
                    }
                    match self.may_read(target, &who, size, intake.is_open()).await {
                        UpstreamAnswer::Here(true) => {}
                        UpstreamAnswer::Here(false) => {
                            others.is_separate = true;
                            return Err(FollowError::HandedOver);
                        }
                        UpstreamAnswer::NotHere(not_here) => {
                            fill.enter(FillState::NotHere(not_here));
                            return Ok(());
                        }
                    }
                    if let Some(began) = began {
                        fill.began_at(began);
                    }
                    others.reached();
                    if opened(fill, size, intake).is_break() {
                        return Ok(());
                    }
                    downloads_for = Some(who);
                }
                FollowEvent::Data(piece) if is_receiving => {
                    if let Err(failure) = take(piece, target, intake).await {
                        fill.fail(failure);
                        return Ok(());
                    }
                }
                FollowEvent::Verified(size) if is_receiving => {
                    if intake.taken() != size {
                        return Err(FollowError::HandedOver);
                    }
                    if let Err(failure) = intake.finish().await {
                        fill.fail(failure);
                        return Ok(());
                    }
                    fill.enter(FillState::Verified { size });
                }
                // The bytes of a fill that is complete, or that has none, change nothing.
                FollowEvent::Data(_) | FollowEvent::Verified(_) => {}
                FollowEvent::Recorded(location) => {
                    if let Some(who) = &downloads_for {
                        self.recorded(fill, location, who).await;
                    }
                    return Ok(());
                }
                FollowEvent::NotHere(not_here, (upstream, repository))
                    if target.is_of(upstream, &repository) && !intake.is_open() =>
                {
                    fill.enter(FillState::NotHere(not_here));
                    return Ok(());
                }
                FollowEvent::Stored(content) => {
                    let read = read_stored(&*self.store, &self.access, fill, *content, others, intake).await;
                    return if read.is_break() { Ok(()) } else { Err(FollowError::HandedOver) };
                }
                // The answer was given to another repository, so this one asks the upstream itself.
                FollowEvent::NotHere(..) | FollowEvent::Gone => return Err(FollowError::HandedOver),
                FollowEvent::Failed(fault) if fault.may_be_local() && others.may_change_leader(intake.taken()) => {
                    return Err(FollowError::HandedOver);
                }
                FollowEvent::Failed(fault) => {
                    fill.fail(FillError::Upstream { upstream: target.view.upstream.settings.name.clone(), fault });
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Whether a repository may read what a peer downloads. For another repository, its own upstream has to confirm the blob,
    /// unless the download has begun with that confirmation.
    async fn may_read(
        &self,
        target: &BlobTarget,
        (upstream, repository): &UpstreamRepository,
        size: Option<u64>,
        is_begun: bool,
    ) -> UpstreamAnswer<bool> {
        if target.is_of(*upstream, repository) {
            return UpstreamAnswer::Here(true);
        }
        let view = self.coordinator.snapshots.current().upstream(*upstream);
        let may_share = view.is_some_and(|view| target.may_share(&view, repository));
        if may_share && !is_begun { self.access.confirms(target, size).await } else { UpstreamAnswer::Here(may_share) }
    }

    /// The next event. Before it waits, local clients get what has arrived. `None` if the process is draining and only the storage
    /// result is outstanding.
    async fn next_event(
        &self,
        events: &mut PeerFollower,
        intake: &mut Intake<'_>,
    ) -> Result<Option<FollowEvent>, FollowError> {
        if let Some(event) = poll_immediate(pin!(events.next())).await {
            return event.map(Some);
        }
        intake.publish();
        tokio::select! {
            event = events.next() => event.map(Some),
            () = self.draining.cancelled(), if intake.is_verified() => Ok(None),
        }
    }

    /// Handles the storage result of the peer.
    async fn recorded(&self, fill: &Fill, location: Option<BlobLocation>, (upstream, repository): &UpstreamRepository) {
        let Some(location) = location else { return fill.set_storage_result(StorageResult::NotStored) };
        let target = fill.target();
        if target.is_of(*upstream, repository) {
            let access = ContentAccess {
                size: location.size,
                media_type: MediaType::octet_stream(),
                kind: ContentKind::Blob,
                sha1: None,
                created_at: location.stored_at,
                upstream_epoch: target.view.upstream.epoch,
            };
            self.access.stored(fill, AccessibleContent { access, location: Some(location) }).await;
        } else {
            fill.set_storage_result(StorageResult::Stored(location));
            let reader = AdmittedReader { target: target.clone(), began: fill.began().unwrap_or_default() };
            self.access.record(&reader).await;
            self.access.record_readers(fill).await;
        }
    }
}

/// Handles the answer of the peer's upstream. `Break` if the fill has ended.
fn opened(fill: &Fill, size: Option<u64>, intake: &mut Intake<'_>) -> ControlFlow<()> {
    if !intake.is_open() {
        fill.enter(FillState::Receiving { size });
        // No staged file: the leader stores the blob.
        intake.open(size, None);
    } else if let (Some(before), Some(now)) = (intake.size(), size)
        && before != now
    {
        fill.fail(FillError::SizeChanged { before, now });
        return ControlFlow::Break(());
    }
    ControlFlow::Continue(())
}

/// Takes a piece from the peer, unless the blob would become larger than it may be.
async fn take(piece: Bytes, target: &BlobTarget, intake: &mut Intake<'_>) -> Result<(), FillError> {
    let most = intake.size().or(target.size).unwrap_or(limits::UNSIZED_BLOB_MAX_BYTES);
    if intake.taken() + piece.len() as u64 > most {
        return Err(FillError::TooLarge(most));
    }
    intake.take(piece).await
}
