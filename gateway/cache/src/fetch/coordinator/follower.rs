//! Streams a blob from another gateway that is downloading it. The bytes are buffered here, verified against the
//! digest, and served to this gateway's clients.

use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::poll_immediate;
use roadstead_base::telemetry::steps;
use roadstead_metadata::configuration_watch::Snapshots;
use roadstead_proto::cache::entry::{BlobLocation, ContentAccess, ContentKind};
use roadstead_proto::cache::lease::Holder;
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::media_type::MediaType;
use roadstead_proto::{limits, trace};
use roadstead_rpc::Dialer;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info};

use super::handover::LeaderChanges;
use super::lease::lease_key;
use super::state::{Coordination, CoordinatorState, LostHolder};
use crate::cluster::session::Session;
use crate::fetch::blob_target::BlobTarget;
use crate::fetch::content_access::{ContentAccessChecker, ReuseDecision};
use crate::fetch::error::{FetchError, upstream_fault};
use crate::fetch::in_flight::verifying_writer::VerifyingWriter;
use crate::fetch::in_flight::{AdmittedReader, Download, DownloadState, StorageResult};
use crate::fetch::peer::client::{FollowError, PeerFollower};
use crate::fetch::peer::event::{FollowEvent, UpstreamRepository};
use crate::metadata_cache::AccessibleContent;
use crate::metrics::CacheMetrics;

/// Streams a blob from the other gateway that is already downloading it, instead of downloading it from the upstream.
pub struct Follower {
    pub dialer: Dialer,
    pub session: Arc<Session>,
    pub snapshots: Arc<Snapshots>,
    pub access: Arc<ContentAccessChecker>,
    pub metrics: CacheMetrics,
    /// Cancelled when the process drains.
    pub draining: CancellationToken,
}

impl Follower {
    /// Streams the blob from `holder`, the gateway that is downloading it. Returns the next state when the download
    /// ends, or when that gateway becomes unreachable or gives the download up.
    pub(super) async fn follow(
        &self,
        download: &Download,
        holder: &Holder,
        mut lost_at: Option<Instant>,
        changes: &mut LeaderChanges,
        writer: &mut VerifyingWriter<'_>,
    ) -> CoordinatorState {
        let digest = download.digest();
        let address = &holder.address;
        let key = &lease_key(&self.session, download);
        let offset = writer.received_bytes();

        let followed = match PeerFollower::begin(&self.dialer, address, key, offset, self.session.gateway()).await {
            Ok(events) => {
                self.metrics.followed.add("began", 1);
                trace::step(steps::follows);
                self.process_events(events, download, &mut lost_at, changes, writer).await
            }
            Err(error) => Err(error),
        };

        let outcome = match followed {
            Ok(next) => {
                let outcome = if matches!(next, CoordinatorState::Ended) { "ended" } else { "handed_over" };
                self.metrics.followed.add(outcome, 1);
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
        self.metrics.followed.add(outcome, 1);

        if lost_at.is_none() {
            changes.add(writer.received_bytes());
        }
        let lost = LostHolder { token: holder.token, at: lost_at.unwrap_or_else(Instant::now) };
        changes.yield_to_others().await;
        CoordinatorState::AcquireLease(Some(lost))
    }

    /// Processes the messages from the gateway that is downloading the blob. When that gateway begins to send the blob,
    /// this clears `lost_at`, the time since which it has been unreachable.
    async fn process_events(
        &self,
        mut events: PeerFollower,
        download: &Download,
        lost_at: &mut Option<Instant>,
        changes: &LeaderChanges,
        writer: &mut VerifyingWriter<'_>,
    ) -> Result<CoordinatorState, FollowError> {
        let target = &download.target;
        // The upstream and repository for which the other gateway is downloading the blob.
        let mut downloads_for = None;
        while let Some(event) = self.next_event(&mut events, writer).await? {
            let is_receiving = writer.is_open() && !writer.is_verified();
            match event {
                FollowEvent::Leading((upstream, repository)) => {
                    if !target.is_of(upstream, &repository) {
                        download.set_foreign(true);
                    } else if !writer.is_open() {
                        download.set_foreign(false);
                    }
                }
                FollowEvent::Opened { size, from, began } => {
                    match self.may_read(target, &from, size, writer.is_open()).await {
                        ReuseDecision::Admitted => {}
                        ReuseDecision::MustDownload => return Ok(CoordinatorState::Lead(Coordination::Uncoordinated)),
                        ReuseDecision::NotHere(not_here) => {
                            download.enter(DownloadState::NotHere(not_here));
                            break;
                        }
                    }

                    download.began_at(began);
                    *lost_at = None;
                    if let Err(failure) = open_writer(download, size, writer) {
                        return Ok(CoordinatorState::failed(download, failure));
                    }
                    downloads_for = Some(from);
                }
                FollowEvent::Data(piece) if is_receiving => {
                    if let Err(failure) = write_within_limit(piece, target, writer).await {
                        return Ok(CoordinatorState::failed(download, failure));
                    }
                }
                FollowEvent::Verified(size) if is_receiving => {
                    if writer.received_bytes() != size {
                        return Err(FollowError::HandedOver);
                    }
                    if let Err(failure) = writer.finish().await {
                        return Ok(CoordinatorState::failed(download, failure));
                    }
                    download.enter(DownloadState::Verified { size });
                }
                // Data and verification messages are ignored before the blob's body has begun, and after it has been
                // verified.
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
                // Either the other gateway has given up its download, or it got "not found" for a different repository
                // than this request's. In both cases, this gateway tries to download the blob itself.
                FollowEvent::NotHere(..) | FollowEvent::Gone => return Err(FollowError::HandedOver),
                // The download has failed on another gateway. The cause may be that gateway's network, so this gateway
                // tries to download the blob itself.
                FollowEvent::Failed(fault)
                    if fault.may_be_local() && changes.allows_another(writer.received_bytes()) =>
                {
                    return Err(FollowError::HandedOver);
                }
                // Another gateway got an error response or wrong bytes from the upstream. This gateway would get the
                // same, so it does not ask the upstream again.
                FollowEvent::Failed(fault) => {
                    return Ok(CoordinatorState::failed(download, upstream_fault(&target.view, fault)));
                }
            }
        }

        Ok(CoordinatorState::Ended)
    }

    /// Decides whether `target` may use the bytes that another gateway is downloading from `upstream` and `repository`.
    /// If `target` is for a different repository, its own upstream must confirm that it has the blob too. `is_begun`
    /// means that the transfer is already running, so this was confirmed earlier.
    async fn may_read(
        &self,
        target: &BlobTarget,
        (upstream, repository): &UpstreamRepository,
        size: Option<u64>,
        is_begun: bool,
    ) -> ReuseDecision {
        if target.is_of(*upstream, repository) {
            return ReuseDecision::Admitted;
        }

        let view = self.snapshots.current().upstream(*upstream);
        let may_share = view.is_some_and(|view| target.may_share(&view, repository));
        if !may_share || !self.access.group_rules_allow_reuse(target, repository) {
            return ReuseDecision::MustDownload;
        }

        if is_begun { ReuseDecision::Admitted } else { self.access.confirms(target, size).await }
    }

    /// Returns the next message from the gateway that is downloading the blob. Before waiting, this makes the bytes
    /// received so far available to local clients. Returns `None` if this process is shutting down and already has the
    /// whole blob. It then does not wait to learn where the blob was stored.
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

    /// Handles the other gateway's message about where it has stored the blob. `location` is `None` if the blob was not
    /// stored.
    async fn recorded(
        &self,
        download: &Download,
        location: Option<BlobLocation>,
        (upstream, repository): &UpstreamRepository,
    ) {
        let Some(location) = location else { return download.set_storage_result(StorageResult::NotStored) };
        let target = &download.target;
        if target.is_of(*upstream, repository) {
            let access = ContentAccess {
                size: location.size,
                media_type: MediaType::octet_stream(),
                kind: ContentKind::Blob,
                created_at: location.stored_at,
                create_revision: Revision::default(),
                upstream_epoch: target.view.upstream.epoch,
            };
            self.access.stored(download, AccessibleContent { access, location: Some(location) }).await;
        } else {
            download.spool.keep(self.access.objects.hold(location.key));
            download.set_storage_result(StorageResult::Stored(location));
            let reader = AdmittedReader { target: target.clone(), began: download.began().unwrap_or_default() };
            self.access.record(&reader).await;
            self.access.record_readers(download).await;
        }
    }
}

/// Prepares the writer for the blob's bytes. `size` is the size that the upstream stated to the downloading gateway.
fn open_writer(download: &Download, size: Option<u64>, writer: &mut VerifyingWriter<'_>) -> Result<(), FetchError> {
    if !writer.is_open() {
        download.enter(DownloadState::Receiving { size });
        // No temporary file in the store is needed, because the gateway that holds the lease stores the blob.
        writer.open(size, None);
    } else if let (Some(before), Some(now)) = (writer.size(), size)
        && before != now
    {
        return Err(FetchError::SizeChanged { before, now });
    }
    Ok(())
}

/// Writes bytes from the other gateway, unless they would exceed the blob's size or the limit for blobs of unknown
/// size.
async fn write_within_limit(
    piece: Bytes,
    target: &BlobTarget,
    writer: &mut VerifyingWriter<'_>,
) -> Result<(), FetchError> {
    let max_bytes = writer.size().or(target.size).unwrap_or(limits::UNSIZED_BLOB_MAX_BYTES);
    if writer.received_bytes() + piece.len() as u64 > max_bytes {
        return Err(FetchError::TooLarge(max_bytes));
    }
    writer.write(piece).await
}
