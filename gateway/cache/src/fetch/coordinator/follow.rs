//! Follows the download of another gateway: reads it into a local spool, verifies the digest and serves local clients.

use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::poll_immediate;
use roadstead_base::metadata::configuration_watch::Snapshots;
use roadstead_base::metrics::DownloadMetrics;
use roadstead_base::telemetry::steps;
use roadstead_proto::cache::entry::{BlobLocation, ContentAccess, ContentKind};
use roadstead_proto::cache::lease::Holder;
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::media_type::MediaType;
use roadstead_proto::{limits, trace};
use roadstead_rpc::Dialer;
use roadstead_upstream::error::UpstreamAnswer;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info};

use super::acquire_lease::lease_key;
use super::hand_over::LeaderChanges;
use super::state::{Coordination, LostHolder, State};
use crate::cluster::leases::Session;
use crate::fetch::blob_target::BlobTarget;
use crate::fetch::content_access::ContentAccessChecker;
use crate::fetch::in_flight::error::DownloadError;
use crate::fetch::in_flight::verifying_writer::VerifyingWriter;
use crate::fetch::in_flight::{AdmittedReader, Download, DownloadState, StorageResult};
use crate::fetch::peer::client::{FollowError, FollowRequest, PeerFollower};
use crate::fetch::peer::event::{FollowEvent, UpstreamRepository};
use crate::metadata_cache::AccessibleContent;

/// Follows downloads. See the module documentation.
pub struct Follower {
    pub dialer: Dialer,
    pub session: Arc<Session>,
    pub snapshots: Arc<Snapshots>,
    pub access: Arc<ContentAccessChecker>,
    pub metrics: DownloadMetrics,
    /// Cancelled when the process drains.
    pub draining: CancellationToken,
}

impl Follower {
    /// Follows `holder` until the download ends, or until the holder is lost or no longer leads.
    pub(super) async fn follow(
        &self,
        download: &Download,
        holder: &Holder,
        mut lost_at: Option<Instant>,
        changes: &mut LeaderChanges,
        writer: &mut VerifyingWriter<'_>,
    ) -> State {
        let digest = download.digest();
        let address = &holder.address;
        let key = &lease_key(&self.session, download);
        let request = FollowRequest { address, key, offset: writer.received_bytes(), gateway: self.session.gateway() };
        let followed = match PeerFollower::begin(&self.dialer, request).await {
            Ok(events) => {
                self.metrics.followed("began");
                trace::step(steps::follows);
                self.process(events, download, &mut lost_at, changes, writer).await
            }
            Err(error) => Err(error),
        };
        let outcome = match followed {
            Ok(next) => {
                self.metrics.followed(if matches!(next, State::Ended) { "ended" } else { "handed_over" });
                return next;
            }
            Err(FollowError::HandedOver) => {
                debug!(%digest, address, "another gateway no longer leads a download");
                "handed_over"
            }
            Err(error) => {
                info!(%digest, offset = writer.received_bytes(), %error, "the download of another gateway was lost");
                if matches!(error, FollowError::Broke { .. }) { "broke" } else { "unreachable" }
            }
        };
        self.metrics.followed(outcome);
        if lost_at.is_none() {
            changes.add(writer.received_bytes());
        }
        let lost = LostHolder { token: holder.token, at: lost_at.unwrap_or_else(Instant::now) };
        changes.yield_to_others().await;
        State::HolderLost(lost)
    }

    /// Processes the events of the holder. Clears `lost_at` when the holder begins to send the blob.
    async fn process(
        &self,
        mut events: PeerFollower,
        download: &Download,
        lost_at: &mut Option<Instant>,
        changes: &LeaderChanges,
        writer: &mut VerifyingWriter<'_>,
    ) -> Result<State, FollowError> {
        let target = download.target();
        // The upstream and repository that the holder downloads for.
        let mut downloads_for = None;
        while let Some(event) = self.next_event(&mut events, writer).await? {
            let is_receiving = writer.is_open() && !writer.is_verified();
            match event {
                FollowEvent::Opened { size, from, began } => {
                    match self.may_read(target, &from, size, writer.is_open()).await {
                        UpstreamAnswer::Here(true) => {}
                        UpstreamAnswer::Here(false) => return Ok(State::Lead(Coordination::Uncoordinated)),
                        UpstreamAnswer::NotHere(not_here) => {
                            download.enter(DownloadState::NotHere(not_here));
                            break;
                        }
                    }
                    download.began_at(began);
                    *lost_at = None;
                    if let Err(failure) = open(download, size, writer) {
                        return Ok(State::failed(download, failure));
                    }
                    downloads_for = Some(from);
                }
                FollowEvent::Data(piece) if is_receiving => {
                    if let Err(failure) = take(piece, target, writer).await {
                        return Ok(State::failed(download, failure));
                    }
                }
                FollowEvent::Verified(size) if is_receiving => {
                    if writer.received_bytes() != size {
                        return Err(FollowError::HandedOver);
                    }
                    if let Err(failure) = writer.finish().await {
                        return Ok(State::failed(download, failure));
                    }
                    download.enter(DownloadState::Verified { size });
                }
                // The bytes of a download that is complete, or that has not begun, change nothing.
                FollowEvent::Data(_) | FollowEvent::Verified(_) => {}
                FollowEvent::Recorded(location) => {
                    if let Some(from) = &downloads_for {
                        self.recorded(download, location, from).await;
                    }
                    break;
                }
                FollowEvent::NotHere(not_here, (upstream, repository))
                    if target.is_of(upstream, &repository) && !writer.is_open() =>
                {
                    download.enter(DownloadState::NotHere(not_here));
                    break;
                }
                // The answer was given to another repository, so this one asks the upstream itself.
                FollowEvent::NotHere(..) | FollowEvent::Gone => return Err(FollowError::HandedOver),
                // The cause may be the network of the holder, so this gateway tries itself.
                FollowEvent::Failed(fault)
                    if fault.may_be_local() && changes.allows_another(writer.received_bytes()) =>
                {
                    return Err(FollowError::HandedOver);
                }
                // An error response or wrong bytes would be the same for this gateway, so the upstream is not asked again.
                FollowEvent::Failed(fault) => {
                    let upstream = target.view.upstream.settings.name.clone();
                    return Ok(State::failed(download, DownloadError::Upstream { upstream, fault }));
                }
            }
        }
        Ok(State::Ended)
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
        let view = self.snapshots.current().upstream(*upstream);
        let may_share = view.is_some_and(|view| target.may_share(&view, repository));
        if may_share && !is_begun { self.access.confirms(target, size).await } else { UpstreamAnswer::Here(may_share) }
    }

    /// The next event. Before it waits, local clients get what has arrived. `None` if the process is draining and only the storage
    /// result is outstanding.
    async fn next_event(
        &self,
        events: &mut PeerFollower,
        writer: &mut VerifyingWriter<'_>,
    ) -> Result<Option<FollowEvent>, FollowError> {
        if let Some(event) = poll_immediate(pin!(events.next())).await {
            return event.map(Some);
        }
        writer.publish();
        tokio::select! {
            event = events.next() => event.map(Some),
            () = self.draining.cancelled(), if writer.is_verified() => Ok(None),
        }
    }

    /// Handles the storage result of the peer.
    async fn recorded(
        &self,
        download: &Download,
        location: Option<BlobLocation>,
        (upstream, repository): &UpstreamRepository,
    ) {
        let Some(location) = location else { return download.set_storage_result(StorageResult::NotStored) };
        let target = download.target();
        if target.is_of(*upstream, repository) {
            let access = ContentAccess {
                size: location.size,
                media_type: MediaType::octet_stream(),
                kind: ContentKind::Blob,
                sha1: None,
                created_at: location.stored_at,
                create_revision: Revision::default(),
                upstream_epoch: target.view.upstream.epoch,
            };
            self.access.stored(download, AccessibleContent { access, location: Some(location) }).await;
        } else {
            download.spool().keep(self.access.objects.hold(location.key));
            download.set_storage_result(StorageResult::Stored(location));
            let reader = AdmittedReader { target: target.clone(), began: download.began().unwrap_or_default() };
            self.access.record(&reader).await;
            self.access.record_readers(download).await;
        }
    }
}

/// Prepares for a body of the size that the holder's upstream has stated.
fn open(download: &Download, size: Option<u64>, writer: &mut VerifyingWriter<'_>) -> Result<(), DownloadError> {
    if !writer.is_open() {
        download.enter(DownloadState::Receiving { size });
        // No temporary file: the leader stores the blob.
        writer.open(size, None);
    } else if let (Some(before), Some(now)) = (writer.size(), size)
        && before != now
    {
        return Err(DownloadError::SizeChanged { before, now });
    }
    Ok(())
}

/// Takes a piece from the peer, unless the blob would become larger than it may be.
async fn take(piece: Bytes, target: &BlobTarget, writer: &mut VerifyingWriter<'_>) -> Result<(), DownloadError> {
    let most = writer.size().or(target.size).unwrap_or(limits::UNSIZED_BLOB_MAX_BYTES);
    if writer.received_bytes() + piece.len() as u64 > most {
        return Err(DownloadError::TooLarge(most));
    }
    writer.write(piece).await
}
