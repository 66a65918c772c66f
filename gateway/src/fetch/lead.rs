//! Downloads a blob from the upstream, or from another region, stores it at the same time, and then records it.

use crate::stored_objects::{StoreReservation, StoredObjects};
use std::convert::Infallible;
use std::ops::ControlFlow;
use std::sync::Arc;

use futures::StreamExt as _;
use roadstead_proto::domain::entry::{ContentKind, ObjectKey};
use roadstead_proto::domain::epoch::FencingToken;
use roadstead_proto::domain::limits;
use roadstead_proto::domain::media::MediaType;
use roadstead_proto::domain::query::Consistency;
use roadstead_storage::blob::{BlobStore, PutBody};
use roadstead_storage::error::StorageError;
use roadstead_storage::staged::Staged;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::access::ContentAccessChecker;
use super::coordinator::{Coordination, Coordinator, OtherDownloads};
use super::fill::error::FillError;
use super::fill::intake::{Intake, VerifiedContent};
use super::fill::retry_budget::RetryBudget;
use super::fill::spool::SpoolError;
use super::fill::upstream_body::UpstreamDownload;
use super::fill::{Fill, FillState, ReadLimit, StorageResult};
use super::hand_over::{Interruption, stalled};
use super::record::Recorder;
use super::record::content::DeliveredContent;
use super::region::Regions;
use crate::config::Timeouts;
use crate::metadata_cache::MetadataCache;
use crate::upstream::UpstreamClient;
use crate::upstream::blob_requests::BlobBody;
use crate::upstream::error::UpstreamAnswer;
use crate::upstream::http_exchange::ExchangeError;

/// Downloads blobs and stores them. See the module documentation.
pub(super) struct Leader {
    pub(super) client: Arc<UpstreamClient>,
    pub(super) regions: Arc<Regions>,
    pub(super) metadata: Arc<MetadataCache>,
    pub(super) store: Arc<dyn BlobStore>,
    pub(super) recorder: Arc<Recorder>,
    pub(super) access: Arc<ContentAccessChecker>,
    pub(super) coordinator: Arc<Coordinator>,
    pub(super) objects: Arc<StoredObjects>,
    pub(super) timeouts: Timeouts,
    /// Cancelled when the process drains.
    pub(super) draining: CancellationToken,
}

impl Leader {
    /// Downloads the missing bytes, stores the blob and records it. Continues if another role
    /// has to be found for the missing bytes.
    pub(super) async fn lead(
        &self,
        fill: &Fill,
        coordination: Coordination,
        others: &mut OtherDownloads,
        intake: &mut Intake<'_>,
    ) -> ControlFlow<()> {
        let (metrics, unreadable) = (self.client.metrics(), others.unreadable);
        let group = fill.target().requester.group;
        let mut reservation = self.objects.reserve(group, fill.target().size, unreadable.is_some());
        if reservation.is_none() && fill.priority().is_prefetch() {
            fill.fail(FillError::Spool(SpoolError::Unread));
            return ControlFlow::Break(());
        }
        let mut object = coordination.object(fill).filter(|_| reservation.is_some());
        let _held = object.map(|object| self.objects.hold(object));
        let unrecorded = metrics.unrecorded();
        let running = metrics.fill_began();
        let mut is_uploaded = false;
        // All bytes may have come from another gateway, which did not store them.
        if !intake.is_verified() {
            let mut budget = RetryBudget::new(&self.timeouts);
            let download = async {
                let opened = tokio::select! {
                    opened = self.open(fill, object.as_ref(), &mut reservation, intake, &mut budget) => opened,
                    () = self.stalled(fill, others) => return Err(Interruption::Stalled),
                };
                let body = match opened.map_err(Interruption::Failed)? {
                    UpstreamAnswer::Here(body) => body,
                    UpstreamAnswer::NotHere(not_here) => return Err(Interruption::NotHere(not_here)),
                };
                object = object.filter(|_| reservation.is_some());
                // A body that is written to the store's staged file needs no upload.
                let upload = (object.filter(|_| !intake.is_staged()), reservation.as_mut());
                self.download_and_upload(fill, (&coordination, others), body, intake, &mut budget, upload).await
            };
            match download.await {
                Ok(uploaded) => is_uploaded = uploaded,
                Err(interruption) => {
                    if let Some(outcome) = interruption.outcome() {
                        running.ended(outcome);
                    }
                    drop(unrecorded);
                    return interruption.apply(fill, coordination, others, intake.taken()).await;
                }
            }
        }
        let Some(content) = intake.take_verified() else {
            fill.fail(FillError::Abandoned);
            return ControlFlow::Break(());
        };
        if let Some(staged) = &content.staged {
            object = Some(*staged.key());
        }
        let size = content.size;
        let is_stored = is_uploaded || self.store(fill, object, content).await;
        running.ended(if is_stored { "stored" } else { "not_stored" });
        if let Some(object) = object.filter(|_| is_stored) {
            self.record(fill, coordination, object, size, unreadable).await;
            reservation.into_iter().for_each(StoreReservation::stored);
        }
        ControlFlow::Break(())
    }

    /// Requests the missing bytes and prepares the intake. Drops the reservation if the store has no room for the size that the
    /// upstream states.
    async fn open(
        &self,
        fill: &Fill,
        object: Option<&ObjectKey>,
        reservation: &mut Option<StoreReservation>,
        intake: &mut Intake<'_>,
        budget: &mut RetryBudget,
    ) -> Result<UpstreamAnswer<BlobBody>, FillError> {
        let upstream = self.upstream(fill);
        let mut reserve = |size: Option<u64>| {
            reservation.take_if(|reservation| size.is_some_and(|size| !reservation.resize(size)));
            reservation.is_some()
        };
        if intake.is_open() {
            reserve(intake.size());
            let offset = intake.taken();
            info!(digest = %fill.digest(), offset, "taking over a download");
            return match self.open_copy(fill, offset).await {
                Some(body) => Ok(UpstreamAnswer::Here(body)),
                None => upstream.take_over(offset, intake.size(), budget).await.map(UpstreamAnswer::Here),
            };
        }
        let body = match self.open_copy(fill, 0).await {
            Some(body) => body,
            None => match upstream.open().await? {
                UpstreamAnswer::Here(body) => body,
                not_here @ UpstreamAnswer::NotHere(_) => return Ok(not_here),
            },
        };
        fill.enter(FillState::Receiving { size: body.size });
        let has_room = reserve(body.size);
        let object = object.filter(|_| has_room);
        // A prefetch has no reader, and without a file in the store its bytes would not be kept.
        let staged = self.stage(fill, object, body.size).await.map_err(|_| FillError::Spool(SpoolError::Unread))?;
        intake.open(body.size, staged);
        Ok(UpstreamAnswer::Here(body))
    }

    fn upstream<'a>(&'a self, fill: &'a Fill) -> UpstreamDownload<'a> {
        UpstreamDownload { client: &self.client, timeouts: self.timeouts, fill }
    }

    /// Opens another region's copy for the missing bytes, if content access permits it. If the copy breaks off, the
    /// upstream is asked for the rest.
    async fn open_copy(&self, fill: &Fill, offset: u64) -> Option<BlobBody> {
        if self.regions.is_empty() {
            return None;
        }
        let target = fill.target();
        let views = std::slice::from_ref(&target.view);
        let read = self.metadata.look_up_among(views, &target.repository, &target.digest, Consistency::Local);
        let looked_up = read.await.ok()?;
        let (_, access) = looked_up.elsewhere.with_access.into_iter().next()?;
        if fill.priority().required_size().is_some_and(|size| size != access.size) {
            return None;
        }
        let copy = self.regions.open(&looked_up.elsewhere.copies, offset).await?;
        debug!(digest = %fill.digest(), object = %copy.location.key, offset, "copying from another region");
        fill.copies_under(access);
        let body = copy.bytes.map(|item| item.map_err(|error| ExchangeError::Connection(error.to_string())));
        Some(BlobBody { offset, size: Some(copy.location.size), body: body.boxed(), is_from_upstream: false })
    }

    /// Downloads and uploads at the same time: the upload reads the spool. Returns whether the upload succeeded.
    async fn download_and_upload(
        &self,
        fill: &Fill,
        (coordination, others): (&Coordination, &OtherDownloads),
        body: BlobBody,
        intake: &mut Intake<'_>,
        budget: &mut RetryBudget,
        (upload, reservation): (Option<ObjectKey>, Option<&mut StoreReservation>),
    ) -> Result<bool, Interruption> {
        let interrupted = CancellationToken::new();
        let growing = reservation.filter(|_| intake.size().or(fill.target().size).is_none());
        let downloading = async {
            let upstream = self.upstream(fill);
            let downloaded = tokio::select! {
                downloaded = upstream.run(intake, body, budget) => downloaded,
                () = self.is_to_hand_over(fill) => {
                    interrupted.cancel();
                    return Err(Interruption::HandedOver);
                }
                () = self.stalled(fill, others) => {
                    interrupted.cancel();
                    return Err(Interruption::Stalled);
                }
                () = coordination.lost() => {
                    interrupted.cancel();
                    return Err(Interruption::LeaseLost);
                }
            };
            let verified = match downloaded {
                Ok(()) => intake.finish().await,
                Err(failure) => Err(failure),
            };
            match verified {
                Ok(()) => {
                    fill.enter(FillState::Verified { size: intake.taken() });
                    Ok(())
                }
                Err(failure) => {
                    // Also ends the upload, which reads from the fill.
                    fill.enter(FillState::Failed(failure.clone()));
                    Err(Interruption::Failed(failure))
                }
            }
        };
        let downloading = async {
            tokio::select! {
                downloaded = downloading => downloaded,
                never = self.coordinator.acquire_later(fill, coordination, others.unreadable) => match never {},
                never = reserve_received(fill, growing, &interrupted) => match never {},
            }
        };
        let uploading = interrupted.run_until_cancelled(self.upload(fill, upload));
        let (downloaded, is_uploaded) = tokio::join!(downloading, uploading);
        downloaded.map(|()| is_uploaded.unwrap_or(false))
    }

    async fn stalled(&self, fill: &Fill, others: &OtherDownloads) {
        stalled(fill, &self.client, self.timeouts.takeover, others).await;
    }

    /// Completes when the process is draining and another gateway could continue the download.
    async fn is_to_hand_over(&self, fill: &Fill) {
        self.draining.cancelled().await;
        fill.followed().await;
    }

    /// The store's staged file for a body that exceeds the memory of a spool. Without one, the body goes through the
    /// spool folder.
    ///
    /// # Errors
    /// If the store has no file for a prefetch.
    async fn stage(
        &self,
        fill: &Fill,
        object: Option<&ObjectKey>,
        size: Option<u64>,
    ) -> Result<Option<Staged>, StorageError> {
        let object = object.filter(|_| size.is_none_or(|size| size > limits::SPOOL_MEMORY_PER_FILL));
        let Some(object) = object else { return Ok(None) };
        match self.store.stage(object).await {
            Err(error) if fill.priority().is_prefetch() => Err(error),
            Err(error) => {
                warn!(%object, %error, "the store has no file for a download: it is written to the spool folder");
                Ok(None)
            }
            staged => staged,
        }
    }

    /// Turns the staged file into the object, or uploads a body that was held in memory.
    async fn store(&self, fill: &Fill, object: Option<ObjectKey>, content: VerifiedContent) -> bool {
        match content.staged {
            Some(staged) => self.recorder.commit(staged).await,
            None => content.is_whole && self.upload(fill, object).await,
        }
    }

    async fn upload(&self, fill: &Fill, object: Option<ObjectKey>) -> bool {
        let Some(object) = object else { return false };
        let Some(reader) = fill.spool().attach() else { return false };
        reader.set_upload();
        let size = fill.size().or(fill.target().size);
        let bytes = fill.stream(reader, 0..u64::MAX, ReadLimit::Parts(size));
        let body = bytes.map(|item| item.map_err(FillError::into_body_error)).boxed();
        self.recorder.upload(&object, PutBody::verified(body).with_size(size)).await
    }

    async fn record(
        &self,
        fill: &Fill,
        coordination: Coordination,
        object: ObjectKey,
        size: u64,
        unreadable: Option<FencingToken>,
    ) {
        let (target, copied) = (fill.target(), fill.copied());
        let content = DeliveredContent {
            entry: target.entry(),
            upstream_epoch: target.view.upstream.epoch,
            object,
            size,
            media_type: copied.map_or_else(MediaType::octet_stream, |access| access.media_type.clone()),
            kind: ContentKind::Blob,
            // A second hash would cost as much as all other processing of a byte. Code that displays the SHA-1 computes
            // it from the stored object.
            sha1: None,
            children: Vec::new(),
            unreadable,
            copied: copied.is_some(),
            group: target.requester.group,
            is_prefetched: fill.priority().is_prefetch(),
            began: fill.began().unwrap_or_default(),
        };
        let lease = match coordination {
            Coordination::Leased(lease) => Some(lease),
            Coordination::Deferred { lease, .. } => lease.into_inner(),
            Coordination::Uncoordinated => return fill.set_storage_result(StorageResult::NotStored),
        };
        let recorded = match lease {
            Some(lease) => self.recorder.record(lease, content, None).await,
            None => Some(self.recorder.record_later(self.coordinator.lease_key(fill), content, None)),
        };
        match recorded {
            Some(content) => self.access.stored(fill, content).await,
            None => fill.set_storage_result(StorageResult::NotStored),
        }
    }
}

/// Reserves room for a body of unknown size as it arrives. If there is none, the rest is neither uploaded nor written to a file.
async fn reserve_received(
    fill: &Fill,
    reservation: Option<&mut StoreReservation>,
    upload: &CancellationToken,
) -> Infallible {
    if let Some(reservation) = reservation {
        fill.until_received(|bytes| !reservation.resize(bytes)).await;
        info!(digest = %fill.digest(), "the store has no room for a download of unknown size: it is served and not stored");
        upload.cancel();
        fill.spool().unback();
    }
    std::future::pending().await
}
