//! The blob downloads that are running on this gateway. Concurrent requests for the same blob from the same upstream
//! registry share one download.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use roadstead_base::headers::loop_detection;
use roadstead_base::telemetry::steps;
use roadstead_proto::configuration::upstream::SourceId;
use roadstead_proto::epoch::FencingToken;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::trace::{self, Span, SpanKind};
use roadstead_upstream::UpstreamClient;
use roadstead_upstream::health::account::Circuit;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::info;

use super::blob_target::BlobTarget;
use super::coordinator::{Coordination, Coordinator, CoordinatorState};
use super::error::{FetchError, upstream_fault};
use super::in_flight::Download;
use super::in_flight::priority::DownloadPriority;
use super::spool::{SpoolError, SpoolReader, SpoolSpace};
use crate::metadata_cache::MetadataCache;

/// The clients that share a download.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SharedBy {
    /// The clients of all gateways in the region share the download.
    Region,
    /// Only the clients of this gateway share the download, which takes no lease and is not stored. Used when the
    /// object store fails to read the stored blob, or is too slow.
    Gateway,
    /// Only the region's clients of one repository share the download. Used when the blob is already being downloaded
    /// for another repository, and this repository may not read that download or has left it.
    Repository,
}

/// Identifies a running download.
type DownloadKey = (SourceId, Digest);

/// Starts downloads and keeps the running ones.
pub struct RunningDownloads {
    running: Mutex<HashMap<DownloadKey, Arc<Download>>>,
    space: SpoolSpace,
    coordinator: Coordinator,
    client: Arc<UpstreamClient>,
    metadata: Arc<MetadataCache>,
    tasks: TaskTracker,
    aborted: CancellationToken,
}

/// A request that takes part in a download.
pub(super) struct JoinedDownload {
    pub(super) download: Arc<Download>,
    /// Reads the downloaded bytes for this request. `None` if the request may not read them yet.
    pub(super) reader: Option<SpoolReader>,
    /// Whether this request started the download.
    pub(super) is_first: bool,
}

/// Removes the download from the running ones when it fails or its task ends, also after a panic.
struct DownloadGuard {
    downloads: Arc<RunningDownloads>,
    download: Arc<Download>,
}

impl Drop for DownloadGuard {
    fn drop(&mut self) {
        let Self { download, downloads } = &*self;
        let (failures, target) = (&downloads.metadata.failures, &download.target);
        let error = download.error();
        if download.has_no_bytes() && error.as_ref().is_none_or(|error| error.denial().is_none()) {
            failures.download_failed(target.entry());
        }
        if download.has_ended() && !download.is_foreign_to(target) {
            downloads.metadata.note_download(&target.view, &target.repository, target.digest, error.as_ref());
        }

        self.downloads.remove(&self.download);
        // Fails the download if its task ended without a result. A download that has a result keeps it.
        self.download.abandon();
        self.download.priority.end();
    }
}

fn key(target: &BlobTarget, shared_by: SharedBy) -> DownloadKey {
    let source = match shared_by {
        SharedBy::Repository => target.repository_source(),
        SharedBy::Region | SharedBy::Gateway => target.source(),
    };
    (source, target.digest)
}

impl RunningDownloads {
    pub fn new(
        coordinator: Coordinator,
        space: SpoolSpace,
        client: Arc<UpstreamClient>,
        metadata: Arc<MetadataCache>,
        tasks: TaskTracker,
    ) -> Self {
        Self {
            running: Mutex::default(),
            space,
            coordinator,
            client,
            metadata,
            tasks,
            aborted: CancellationToken::new(),
        }
    }

    /// Prepares for the end of the process: prefetches are cancelled, client downloads run to their end.
    pub fn drain(&self) {
        self.coordinator.draining().cancel();
    }

    /// Aborts all downloads at shutdown. A download that kept running would register this gateway with the cluster
    /// again and acquire new leases.
    pub fn abort(&self) {
        self.aborted.cancel();
    }

    /// Waits until few enough downloads are running to start a background download (a prefetch or a warm-up).
    pub async fn quiet(&self) {
        self.coordinator.limits.quiet().await;
    }

    /// The running download of `digest` from `source` (a remote registry and the account used there), if there is one.
    pub(super) fn find(&self, source: &SourceId, digest: &Digest) -> Option<Arc<Download>> {
        self.running.lock().get(&(source.clone(), *digest)).cloned()
    }

    /// Removes `download` from the map of running downloads. A newer download of the same blob is left in the map.
    pub(super) fn remove(&self, download: &Arc<Download>) {
        let mut running = self.running.lock();
        let key = (download.source.clone(), download.digest());
        if running.get(&key).is_some_and(|current| Arc::ptr_eq(current, download)) {
            running.remove(&key);
        }
    }

    /// Notes that a client of `target` has left another repository's download, which was too slow or has failed. For a
    /// while, its repository then downloads the blob separately. Otherwise the other repository could capture each
    /// retry by starting a new download first.
    pub(super) fn leave(&self, target: &BlobTarget) {
        info!(digest = %target.digest, upstream = %target.view.label, repository = %target.repository,
            "another repository's download of a blob is too slow or has failed; downloading it separately");
        self.metadata.failures.download_left(target.entry());
    }

    /// Starts a prefetch. `None` if the blob is already downloading.
    pub(super) fn prefetch(
        self: &Arc<Self>,
        target: &BlobTarget,
        size: u64,
        unreadable: Option<FencingToken>,
    ) -> Option<Arc<Download>> {
        if self.running.lock().contains_key(&key(target, SharedBy::Region)) {
            return None;
        }

        // `joined` includes a reader of the downloaded bytes, which a prefetch does not need. The reader is dropped on
        // return, so that the download never waits for it.
        let priority = DownloadPriority::prefetch(size);
        let has_copy = false;
        let joined = self.join_or_start(target, priority, SharedBy::Region, unreadable, has_copy).ok()?;
        joined.is_first.then_some(joined.download)
    }

    /// Joins the running download of the blob `target`, or starts one. If a client joins a prefetch, the prefetch
    /// becomes a normal download.
    ///
    /// `has_copy` is true if another region stores the blob. The download then starts even if the upstream has asked
    /// for a pause. `unreadable` is set if the blob's stored copy is missing or damaged, and identifies that copy
    /// so that the download can replace it.
    pub(super) fn join_or_start(
        self: &Arc<Self>,
        target: &BlobTarget,
        priority: DownloadPriority,
        shared_by: SharedBy,
        unreadable: Option<FencingToken>,
        has_copy: bool,
    ) -> Result<JoinedDownload, FetchError> {
        let view = &target.view;
        let own_key = key(target, SharedBy::Repository);
        let has_left = self.metadata.failures.has_left_download(&target.entry());
        let (joined, state) = {
            let mut running = self.running.lock();
            let is_separate = shared_by == SharedBy::Region && (has_left || running.contains_key(&own_key));
            let key = if is_separate { own_key } else { key(target, shared_by) };
            let current = running.get(&key);
            if let Some(download) = current
                && download.spool.has_beginning()
                && target.may_share(&download.target.view, &download.target.repository)
            {
                download.requesters.add(&target.requester);
                if !priority.began_as_prefetch() {
                    download.priority.promote();
                }
                // The trace of a request must not reveal that another repository is downloading the blob.
                if download.target.is_of(view.upstream.id, &target.repository) {
                    trace::step(|| steps::joined_download(&view.upstream.settings.name));
                }

                // A request gets a reader only if its repository may read this download. Otherwise it could slow the
                // download down, which may have to wait for its slowest reader.
                let has_access = download.admits(view.upstream.id, &target.repository);
                let reader = if has_access { download.spool.attach() } else { None };
                return Ok(JoinedDownload { download: Arc::clone(download), reader, is_first: false });
            }

            if !has_copy && let Some(fault) = self.client.pause(view, Circuit::Blobs, &target.repository) {
                self.client.note_not_sent(view, Circuit::Blobs, &target.requester, &fault);
                return Err(upstream_fault(view, fault));
            }

            // Only one download of a blob can hold the lease (the exclusive right to download and store the blob). So
            // the new download does not ask for it if another one is running here (`current`). That happens when this
            // request could not join the other download, for example because its first bytes were already discarded.
            let asks_for_lease = current.is_none() && shared_by != SharedBy::Gateway;
            let state = if asks_for_lease {
                CoordinatorState::AcquireLease(None)
            } else {
                CoordinatorState::Lead(Coordination::Uncoordinated)
            };
            let download = Arc::new(Download::new(
                target.clone(),
                key.0.clone(),
                self.metadata.generation(),
                self.space.spool(target.requester.group),
                priority,
                unreadable,
            ));
            let reader = download.spool.attach().ok_or(FetchError::Spool(SpoolError::Passed))?;
            running.insert(key, Arc::clone(&download));
            (JoinedDownload { download, reader: Some(reader), is_first: true }, state)
        };

        self.spawn_task(&joined, state);
        Ok(joined)
    }

    /// Spawns the task that runs a new download from `state` to its end.
    fn spawn_task(self: &Arc<Self>, joined: &JoinedDownload, state: CoordinatorState) {
        let download = Arc::clone(&joined.download);
        let draining = self.coordinator.draining().clone();
        let abandoned_prefetch = async move {
            draining.cancelled().await;
            if !download.priority.is_prefetch() {
                std::future::pending::<()>().await;
            }
        };

        // The guard is created outside the task, so that it also cleans up if the task is dropped before it first runs.
        let guard = DownloadGuard { downloads: Arc::clone(self), download: Arc::clone(&joined.download) };
        self.tasks.spawn(trace::carried(loop_detection::carried(async move {
            let (downloads, download) = (Arc::clone(&guard.downloads), Arc::clone(&guard.download));
            let mut span = Span::begin(SpanKind::Internal, || "download".to_owned());
            span.text("roadstead.digest", download.digest());

            // A client that retries at once must not join the download that has just failed.
            let mut guard = Some(guard);
            tokio::select! {
                () = downloads.coordinator.run(&download, state, || drop(guard.take())) => {}
                () = abandoned_prefetch => {}
                () = download.priority.abandoned.cancelled() => {}
                () = downloads.aborted.cancelled() => {}
            }
            span.end(download.failure());
        })));
    }

    /// Ends a prefetch, unless a client has joined it.
    pub(super) fn abandon_prefetch(&self, download: &Arc<Download>) {
        // Clients join under this lock too, so none can join between the check and the cancellation.
        let mut running = self.running.lock();
        if download.priority.is_prefetch() {
            running.retain(|_, other| !Arc::ptr_eq(other, download));
            download.priority.abandoned.cancel();
        }
    }
}
