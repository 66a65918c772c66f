//! Downloads a blob from the upstream, or from another region, stores it at the same time, and then records it.

use std::convert::Infallible;
use std::ops::ControlFlow;
use std::sync::Arc;

use futures::StreamExt as _;
use roadstead_proto::domain::entry::ObjectKey;
use roadstead_proto::domain::epoch::FencingToken;
use roadstead_proto::domain::lease::Delivered;
use roadstead_proto::domain::limits;
use roadstead_proto::domain::media::MediaType;
use roadstead_proto::domain::query::Consistency;
use roadstead_proto::trace;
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
use super::record::{RecordTarget, Recorder};
use super::region::Regions;
use crate::config::Timeouts;
use crate::metadata_cache::MetadataCache;
use crate::steps;
use crate::stored_objects::{StoreReservation, StoredObjects};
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

#[derive(Clone, Copy)]
struct Download<'a> {
    fill: &'a Fill,
    coordination: &'a Coordination,
    others: &'a OtherDownloads,
}

/// Where the bytes of a download are stored.
struct Destination {
    /// `None` for an uncoordinated download.
    key: Option<ObjectKey>,
    /// `None` if the store has no room.
    reservation: Option<StoreReservation>,
}

impl Destination {
    /// `None` if the bytes are only served.
    fn object(&self) -> Option<ObjectKey> {
        self.key.filter(|_| self.reservation.is_some())
    }

    /// Drops the reservation if the store has no room for this size.
    fn resize(&mut self, size: Option<u64>) {
        self.reservation.take_if(|reservation| size.is_some_and(|size| !reservation.resize(size)));
    }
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
        // Reserve room in the store.
        let unreadable = others.unreadable;
        let reservation = self.objects.reserve(fill.target().requester.group, fill.target().size, unreadable.is_some());
        if reservation.is_none() && fill.priority().is_prefetch() {
            fill.fail(FillError::Spool(SpoolError::Unread));
            return ControlFlow::Break(());
        }
        if reservation.is_none() {
            trace::step(|| steps::not_stored("the store or the group has reached its limit"));
        }
        let mut destination = Destination { key: coordination.object(fill), reservation };
        let _held = destination.object().map(|object| self.objects.hold(object));
        let unrecorded = self.client.metrics().unrecorded();
        let running = self.client.metrics().fill_began();

        // Download. All bytes may have come from another gateway, which did not store them.
        let download = Download { fill, coordination: &coordination, others };
        let downloaded =
            if intake.is_verified() { Ok(false) } else { self.download(download, intake, &mut destination).await };
        let is_uploaded = match downloaded {
            Ok(is_uploaded) => is_uploaded,
            Err(interruption) => {
                if let Some(outcome) = interruption.outcome() {
                    running.ended(outcome);
                }
                if matches!(&interruption, Interruption::Failed(failure) if failure.is_damage())
                    && fill.copied().is_none()
                {
                    self.client.count_damage(&fill.target().view, &fill.target().requester);
                }
                drop(unrecorded);
                return interruption.apply(fill, coordination, others, intake.taken()).await;
            }
        };

        // Store what was not uploaded on the way.
        let Some(content) = intake.take_verified() else {
            fill.fail(FillError::Abandoned);
            return ControlFlow::Break(());
        };
        let object = content.staged.as_ref().map(|staged| *staged.key()).or(destination.object());
        let size = content.size;
        let is_stored = is_uploaded || self.store(fill, object, content).await;
        running.ended(if is_stored { "stored" } else { "not_stored" });

        // Record the object in the metadata.
        if let Some(object) = object.filter(|_| is_stored) {
            self.record(fill, coordination, object, size, unreadable).await;
            destination.reservation.into_iter().for_each(StoreReservation::stored);
        }
        ControlFlow::Break(())
    }

    /// Downloads the missing bytes, and uploads them from the spool at the same time. Returns whether the upload succeeded.
    async fn download(
        &self,
        download: Download<'_>,
        intake: &mut Intake<'_>,
        destination: &mut Destination,
    ) -> Result<bool, Interruption> {
        let Download { fill, coordination, others } = download;
        let mut budget = RetryBudget::new(&self.timeouts);
        let opened = tokio::select! {
            opened = self.open(fill, destination, intake, &mut budget) => opened.map_err(Interruption::Failed)?,
            () = self.stalled(download) => return Err(Interruption::Stalled),
        };
        let body = match opened {
            UpstreamAnswer::Here(body) => body,
            UpstreamAnswer::NotHere(not_here) => return Err(Interruption::NotHere(not_here)),
        };

        // A body that is written to the store's staged file needs no upload.
        let upload = self.upload(fill, destination.object().filter(|_| !intake.is_staged()));
        let stop_upload = CancellationToken::new();
        let growing = destination.reservation.as_mut().filter(|_| intake.size().or(fill.target().size).is_none());
        let receive = async {
            tokio::select! {
                received = self.receive(download, body, intake, &mut budget, &stop_upload) => received,
                never = self.coordinator.acquire_later(fill, coordination, others.unreadable) => match never {},
                never = reserve_received(fill, growing, &stop_upload) => match never {},
            }
        };
        let (received, is_uploaded) = tokio::join!(receive, stop_upload.run_until_cancelled(upload));
        received.map(|()| is_uploaded == Some(true))
    }

    /// Reads the body to its end and verifies it, unless another gateway is to continue.
    async fn receive(
        &self,
        download: Download<'_>,
        body: BlobBody,
        intake: &mut Intake<'_>,
        budget: &mut RetryBudget,
        stop_upload: &CancellationToken,
    ) -> Result<(), Interruption> {
        let fill = download.fill;
        let upstream = self.upstream(fill);
        let received = tokio::select! {
            received = upstream.run(intake, body, budget) => Ok(received),
            () = self.is_to_hand_over(fill) => Err(Interruption::HandedOver),
            () = self.stalled(download) => Err(Interruption::Stalled),
            () = download.coordination.lost() => Err(Interruption::LeaseLost),
        };
        let verified = match received.inspect_err(|_| stop_upload.cancel())? {
            Ok(()) => intake.finish().await,
            Err(failure) => Err(failure),
        };
        // A failure also ends the upload, which reads from the fill.
        fill.enter(verified.clone().map_or_else(FillState::Failed, |()| FillState::Verified { size: intake.taken() }));
        verified.map_err(Interruption::Failed)
    }

    /// Requests the missing bytes, and prepares the intake and the destination for the size that the upstream states.
    async fn open(
        &self,
        fill: &Fill,
        destination: &mut Destination,
        intake: &mut Intake<'_>,
        budget: &mut RetryBudget,
    ) -> Result<UpstreamAnswer<BlobBody>, FillError> {
        let upstream = self.upstream(fill);
        if intake.is_open() {
            destination.resize(intake.size());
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
        destination.resize(body.size);
        // A prefetch has no reader, and without a file in the store its bytes would not be kept.
        let staged = self.stage(fill, destination.object().as_ref(), body.size).await;
        intake.open(body.size, staged.map_err(|_| FillError::Spool(SpoolError::Unread))?);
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

    async fn stalled(&self, Download { fill, others, .. }: Download<'_>) {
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
                trace::step(|| steps::not_stored(&error));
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
        let target = fill.target();
        let copied = fill.copied();
        let content = Delivered {
            media_type: copied.map_or_else(MediaType::octet_stream, |access| access.media_type.clone()),
            unreadable,
            copied: copied.is_some(),
            is_prefetched: fill.priority().is_prefetch(),
            ..self.recorder.delivered(object, size, target.requester.group)
        };
        let began = fill.began().unwrap_or_default();
        let target = RecordTarget { entry: target.entry(), upstream_epoch: target.view.upstream.epoch, began };
        let lease = match coordination {
            Coordination::Leased(lease) => Some(lease),
            Coordination::Deferred { lease, .. } => lease.into_inner(),
            Coordination::Uncoordinated => return fill.set_storage_result(StorageResult::NotStored),
        };
        let recorded = match lease {
            Some(lease) => self.recorder.record(lease, target, content, None).await,
            None => Some(self.recorder.record_later(self.coordinator.lease_key(fill), target, content, None)),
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
