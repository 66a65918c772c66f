//! Downloads a blob from the upstream, or from another region, stores it at the same time, and then records it.

use std::sync::Arc;

use futures::StreamExt as _;
use roadstead_base::config::Timeouts;
use roadstead_base::telemetry::steps;
use roadstead_proto::cache::entry::ObjectKey;
use roadstead_proto::cache::lease::FetchedContent;
use roadstead_proto::image::media_type::MediaType;
use roadstead_proto::{limits, trace};
use roadstead_storage::blob::{BlobStore, PutBody};
use roadstead_storage::disk_tier::DiskTier;
use roadstead_storage::error::StorageError;
use roadstead_storage::local_files::temp_file::TempFile;
use roadstead_upstream::UpstreamClient;
use roadstead_upstream::error::UpstreamAnswer;
use roadstead_upstream::parallel_ranges::ParallelRanges;
use roadstead_upstream::requests::blob_requests::{BlobBody, record_damage};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::handover::{Interruption, LeaderChanges};
use super::lease::lease_key;
use super::region_copy::open_copy;
use super::stalled_download::stalled;
use super::state::{Coordination, CoordinatorState};
use crate::cluster::session::{HeldLease, Session};
use crate::fetch::blob_target::BlobTarget;
use crate::fetch::content_access::ContentAccessChecker;
use crate::fetch::error::FetchError;
use crate::fetch::in_flight::retry_budget::RetryBudget;
use crate::fetch::in_flight::upstream_body::UpstreamDownload;
use crate::fetch::in_flight::verifying_writer::{VerifiedContent, VerifyingWriter};
use crate::fetch::in_flight::{Download, DownloadState, ReadLimit, StorageResult};
use crate::fetch::other_regions::Regions;
use crate::fetch::record::{RecordTarget, Recorder};
use crate::fetch::spool::SpoolError;
use crate::metadata_cache::MetadataCache;
use crate::metrics::CacheMetrics;
use crate::stored_objects::{StoreAs, StoreReservation, StoredObjects};

/// Downloads a blob from the upstream or another region, stores it, and records it in the metadata.
pub struct Leader {
    pub client: Arc<UpstreamClient>,
    pub ranges: Option<ParallelRanges>,
    pub regions: Arc<Regions>,
    pub metadata: Arc<MetadataCache>,
    pub store: Arc<dyn BlobStore>,
    pub disk: Option<Arc<DiskTier>>,
    pub recorder: Arc<Recorder>,
    pub access: Arc<ContentAccessChecker>,
    pub session: Arc<Session>,
    pub objects: Arc<StoredObjects>,
    pub timeouts: Timeouts,
    pub metrics: CacheMetrics,
    /// Cancelled when the process begins to shut down.
    pub draining: CancellationToken,
}

/// The context of one attempt by this gateway to download a blob from the upstream. A download can need several
/// attempts: another gateway may take it over, and later hand it back.
#[derive(Clone, Copy)]
struct DownloadAttempt<'a> {
    download: &'a Download,
    lease: Option<&'a HeldLease>,
    changes: &'a LeaderChanges,
}

/// Where the bytes of a download are stored.
struct Destination {
    /// The key of the object. `None` if the download has no lease and is not stored.
    key: Option<ObjectKey>,
    /// The space that is reserved for the blob in the object store. `None` if the store has no room.
    reservation: Option<StoreReservation>,
}

impl Destination {
    /// The key of the object to write. `None` if the bytes are served and not stored.
    fn object(&self) -> Option<ObjectKey> {
        if self.reservation.is_some() { self.key } else { None }
    }

    /// Adjusts the reserved space in the object store to `size`. If the store has no room for that, the reservation is
    /// dropped and the blob is not stored.
    fn resize(&mut self, size: Option<u64>) {
        if let Some(size) = size
            && let Some(reservation) = &mut self.reservation
            && !reservation.resize(size)
        {
            self.reservation = None;
        }
    }
}

impl Leader {
    /// Downloads the bytes of the blob that this gateway does not have yet, stores the blob, and records it in the
    /// metadata.
    pub(super) async fn lead(
        &self,
        download: &Download,
        coordination: Coordination,
        changes: &mut LeaderChanges,
        writer: &mut VerifyingWriter<'_>,
    ) -> CoordinatorState {
        // Reserve room in the store.
        let store_as = if download.replaces().is_some() { StoreAs::Replacement } else { StoreAs::New };
        let reservation = self.objects.reserve(download.target.requester.group, download.target.size, store_as);
        if reservation.is_none() && download.priority.is_prefetch() {
            return CoordinatorState::failed(download, FetchError::Spool(SpoolError::Unread));
        }
        if reservation.is_none() && !self.objects.has_other_owner() {
            trace::step(|| steps::not_stored("the store or the group has reached its limit"));
        }

        let mut destination = Destination { key: coordination.object(download), reservation };
        if destination.object().is_none() {
            download.crowd.set_unstored();
        }
        let _held = destination.object().map(|object| self.objects.hold(object));
        let unrecorded = self.metrics.unrecorded.begin();
        let running = self.metrics.downloads_running.begin();

        // Download the missing bytes. None are missing if this gateway has already received the whole blob from another
        // gateway, and that gateway has not stored it.
        let turn = DownloadAttempt { download, lease: coordination.lease(), changes };
        let downloaded =
            if writer.is_verified() { Ok(false) } else { self.download(turn, writer, &mut destination).await };
        let is_uploaded = match downloaded {
            Ok(is_uploaded) => is_uploaded,
            Err(interruption) => {
                self.metrics.downloads.add(interruption.outcome(), 1);
                if let Interruption::Failed(failure) = &interruption
                    && failure.is_damage()
                    && download.copied().is_none()
                {
                    let BlobTarget { view, repository, digest, requester, .. } = &download.target;
                    record_damage(&self.client, view, (repository, digest), requester, failure.to_string());
                }
                drop(unrecorded);
                return interruption.next_state(download, coordination, changes, writer.received_bytes()).await;
            }
        };

        // Store the blob. Nothing is left to do if it was already uploaded to the object store while it arrived.
        let Some(content) = writer.take_verified() else {
            return CoordinatorState::failed(download, FetchError::Abandoned);
        };
        let object = content.temp_file.as_ref().map(|temp_file| *temp_file.key()).or(destination.object());
        let size = content.size;
        let is_stored = is_uploaded || self.store(download, object, content).await;
        let outcome = if is_stored { "stored" } else { "not_stored" };
        self.metrics.downloads.add(outcome, 1);
        drop(running);

        // Record the object in the metadata.
        if is_stored && let Some(object) = object {
            self.record(download, coordination, object, size).await;
            if let Some(reservation) = destination.reservation {
                reservation.stored();
            }
        }
        CoordinatorState::Ended
    }

    /// Downloads the missing bytes of the blob, and uploads them to the object store as they arrive. Returns whether
    /// the upload succeeded.
    async fn download(
        &self,
        turn: DownloadAttempt<'_>,
        writer: &mut VerifyingWriter<'_>,
        destination: &mut Destination,
    ) -> Result<bool, Interruption> {
        let download = turn.download;
        let mut budget = RetryBudget::new(&self.timeouts);
        let has_body = false;
        let opened = tokio::select! {
            opened = self.open(download, destination, writer, &mut budget) => opened.map_err(Interruption::Failed)?,
            interruption = self.interrupted(turn, has_body) => return Err(interruption),
        };
        let body = match opened {
            UpstreamAnswer::Here(body) => body,
            UpstreamAnswer::NotHere(not_here) => return Err(Interruption::NotHere(not_here)),
        };

        // If the blob is written directly to a temporary file of the object store, no separate upload is needed.
        let object = if writer.has_temp_file() { None } else { destination.object() };
        let upload = self.upload(download, object);
        let stop_upload = CancellationToken::new();
        let is_size_known = writer.size().or(download.target.size).is_some();
        let growing = if is_size_known { None } else { destination.reservation.as_mut() };
        let receive = async {
            tokio::select! {
                received = self.receive(turn, body, writer, &mut budget, &stop_upload) => received,
                never = reserve_received(download, growing, &stop_upload) => never,
            }
        };

        let (received, is_uploaded) = tokio::join!(receive, stop_upload.run_until_cancelled(upload));
        received.map(|()| is_uploaded == Some(true))
    }

    /// Reads the upstream's response body to its end and verifies the digest. Stops early if the download has to move
    /// to another gateway.
    async fn receive(
        &self,
        turn: DownloadAttempt<'_>,
        body: BlobBody,
        writer: &mut VerifyingWriter<'_>,
        budget: &mut RetryBudget,
        stop_upload: &CancellationToken,
    ) -> Result<(), Interruption> {
        let download = turn.download;
        let upstream = self.upstream(download);
        let has_body = true;
        let received = tokio::select! {
            received = upstream.run(writer, body, budget) => Ok(received),
            interruption = self.interrupted(turn, has_body) => Err(interruption),
        };
        let verified = match received {
            Ok(Ok(())) => writer.finish().await,
            Ok(Err(failure)) => Err(failure),
            Err(interruption) => {
                stop_upload.cancel();
                return Err(interruption);
            }
        };

        // Publishes the result to all readers of the download. The upload to the object store is one of them, so a
        // failure also ends the upload.
        let state = match &verified {
            Ok(()) => DownloadState::Verified { size: writer.received_bytes() },
            Err(failure) => DownloadState::Failed(failure.clone()),
        };
        download.enter(state);
        verified.map_err(Interruption::Failed)
    }

    /// Requests the missing bytes of the blob. Then prepares `writer` and the reserved space in the object store for
    /// the size that the response states.
    async fn open(
        &self,
        download: &Download,
        destination: &mut Destination,
        writer: &mut VerifyingWriter<'_>,
        budget: &mut RetryBudget,
    ) -> Result<UpstreamAnswer<BlobBody>, FetchError> {
        let upstream = self.upstream(download);
        let copy_from = |offset| open_copy(&self.regions, &self.metadata, self.ranges.as_ref(), download, offset);
        if writer.is_open() {
            destination.resize(writer.size());
            let offset = writer.received_bytes();
            info!(digest = %download.digest(), offset, "taking over a download");
            return match copy_from(offset).await {
                Some(body) => Ok(UpstreamAnswer::Here(body)),
                None => upstream.take_over(offset, writer.size(), budget).await.map(UpstreamAnswer::Here),
            };
        }

        let body = match copy_from(0).await {
            Some(body) => body,
            None => match upstream.open().await? {
                UpstreamAnswer::Here(body) => body,
                not_here @ UpstreamAnswer::NotHere(_) => return Ok(not_here),
            },
        };

        download.enter(DownloadState::Receiving { size: body.size });
        destination.resize(body.size);

        // If the temporary file cannot be created, a client's download continues without it, but a prefetch fails here.
        // The only purpose of a prefetch is to store the blob.
        let temp_file = self.create_temp_file(download, destination.object().as_ref(), body.size).await;
        let temp_file = temp_file.map_err(|_| FetchError::Spool(SpoolError::Unread))?;
        writer.open(body.size, temp_file);
        Ok(UpstreamAnswer::Here(body))
    }

    fn upstream<'a>(&'a self, download: &'a Download) -> UpstreamDownload<'a> {
        UpstreamDownload { client: &self.client, ranges: self.ranges.as_ref(), timeouts: self.timeouts, download }
    }

    /// Completes when another gateway should take over the download. That is the case if the download has stalled, if
    /// this gateway is shutting down while others stream from it, or if it has lost its lease (the exclusive right to
    /// download the blob). Until the response body has begun (`has_body`), only a stall is detected.
    ///
    /// Never completes for a download without a lease, because such a download cannot be taken over.
    async fn interrupted(
        &self,
        DownloadAttempt { download, lease, changes }: DownloadAttempt<'_>,
        has_body: bool,
    ) -> Interruption {
        let Some(lease) = lease else { return std::future::pending().await };
        let is_drained = async {
            self.draining.cancelled().await;
            download.followed().await;
        };
        tokio::select! {
            () = stalled(download, &self.client, self.timeouts.takeover, changes) => Interruption::Stalled,
            () = is_drained, if has_body => Interruption::HandedOver,
            () = lease.lost(), if has_body => Interruption::LeaseLost,
        }
    }

    /// Creates a temporary file in the object store for a blob that may not fit in memory. If this returns `None`, a
    /// large blob is buffered in the gateway's own directory for temporary files.
    ///
    /// # Errors
    /// If the file cannot be created and the download is a prefetch.
    async fn create_temp_file(
        &self,
        download: &Download,
        object: Option<&ObjectKey>,
        size: Option<u64>,
    ) -> Result<Option<TempFile>, StorageError> {
        let Some(object) = object else { return Ok(None) };
        if size.is_some_and(|size| size <= limits::SPOOL_MEMORY_PER_DOWNLOAD) {
            return Ok(None);
        }

        match self.store.create_temp_file(object).await {
            Err(error) if download.priority.is_prefetch() => Err(error),
            Err(error) => {
                warn!(%object, %error, "cannot create a file in the store for a download; writing it to the spool \
                                        directory");
                trace::step(|| steps::not_stored(&error));
                Ok(None)
            }
            temp_file => temp_file,
        }
    }

    /// Stores a verified blob, and returns whether that succeeded. A blob in a temporary file of the object store is
    /// committed in place. Any other blob is uploaded.
    async fn store(&self, download: &Download, object: Option<ObjectKey>, content: VerifiedContent) -> bool {
        match content.temp_file {
            Some(temp_file) => self.recorder.commit(temp_file).await,
            None => content.is_whole && self.upload(download, object).await,
        }
    }

    async fn upload(&self, download: &Download, object: Option<ObjectKey>) -> bool {
        let Some(object) = object else { return false };
        let Some(reader) = download.spool.attach() else { return false };
        reader.set_upload();

        let size = download.size().or(download.target.size);
        let bytes = download.stream(reader, 0..u64::MAX, ReadLimit::Parts(size));
        let body = bytes.map(|item| item.map_err(FetchError::into_body_error)).boxed();
        self.recorder.upload(&object, PutBody::verified(body).with_size(size)).await
    }

    async fn record(&self, download: &Download, coordination: Coordination, object: ObjectKey, size: u64) {
        let target = &download.target;
        let copied = download.copied();
        let media_type = match copied {
            Some(access) => access.media_type.clone(),
            None => MediaType::octet_stream(),
        };
        let content = FetchedContent {
            media_type,
            unreadable: download.replaces(),
            copied: copied.is_some(),
            is_prefetched: download.priority.is_prefetch(),
            ..self.recorder.fetched(object, size, target.requester.group)
        };
        let began = download.began().unwrap_or_default();
        let target = RecordTarget { entry: target.entry(), upstream_epoch: target.view.upstream.epoch, began };

        let recorded = match coordination {
            Coordination::Leased(lease) => self.recorder.record(lease, target, content, None).await,
            Coordination::Deferred(_) => {
                Some(self.recorder.record_later(lease_key(&self.session, download), target, content, None))
            }
            Coordination::Uncoordinated => None,
        };
        match recorded {
            Some(content) => self.access.stored(download, content).await,
            None => download.set_storage_result(StorageResult::NotStored),
        }
    }
}

/// Grows the reservation in the store while a body of unknown size arrives. If the store has no more room, the rest of
/// the body is neither uploaded nor written to a file.
async fn reserve_received(
    download: &Download,
    reservation: Option<&mut StoreReservation>,
    upload: &CancellationToken,
) -> ! {
    if let Some(reservation) = reservation {
        download.until_received(|bytes| !reservation.resize(bytes)).await;
        info!(digest = %download.digest(), "the store has no room for a download of unknown size; serving it without \
                                            storing it");
        upload.cancel();
        download.spool.unback();
    }
    std::future::pending().await
}
