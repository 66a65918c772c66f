//! The running downloads of this gateway. Requests for the same blob of a source share one.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use roadstead_base::headers::loop_detection;
use roadstead_base::telemetry::steps;
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::configuration::upstream::SourceId;
use roadstead_proto::epoch::FencingToken;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::trace::{self, Span, SpanKind};
use roadstead_upstream::UpstreamClient;
use roadstead_upstream::health::by_source::Circuit;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::blob_target::BlobTarget;
use super::coordinator::{Coordination, Coordinator, State};
use super::error::{FetchError, upstream_fault};
use super::in_flight::error::DownloadError;
use super::in_flight::priority::DownloadPriority;
use super::in_flight::{AdmittedReader, Download};
use super::spool::{SpoolError, SpoolReader, SpoolSpace};
use crate::metadata_cache::MetadataCache;

/// The clients that share a download.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SharedBy {
    /// Those of all gateways of the region. Only such a download asks for the lease and is stored.
    Region,
    /// Those of this gateway, because the store fails to read the objects of the blob.
    Gateway,
    /// Those of one repository at this gateway, because its upstream has not confirmed access to the running download.
    Repository,
}

/// The last part is set for [`SharedBy::Repository`].
type DownloadKey = (SourceId, Digest, Option<(UpstreamId, RepositoryName)>);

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
    /// Set if the request has access. Its position is tracked by the spool.
    pub(super) reader: Option<SpoolReader>,
    /// Whether this request started the download.
    pub(super) is_first: bool,
}

/// Removes the download from the running ones when its task ends, also after a panic.
struct DownloadGuard {
    downloads: Arc<RunningDownloads>,
    download: Arc<Download>,
}

impl Drop for DownloadGuard {
    fn drop(&mut self) {
        if self.download.has_no_bytes() && !self.download.is_refused() {
            self.downloads.metadata.failures.download_failed(self.download.target().entry());
        }
        if let Some(cause) = self.download.damage() {
            let target = self.download.target();
            self.downloads.metadata.failures.download_damaged(&target.view, target.entry(), cause);
        }
        self.downloads.remove(&self.download);
        // Takes effect only if the task ended without a result: a final state stays.
        self.download.abandon();
        self.download.priority().end();
    }
}

fn key(target: &BlobTarget, shared_by: SharedBy) -> DownloadKey {
    (
        target.source(),
        target.digest,
        (shared_by == SharedBy::Repository).then(|| (target.view.upstream.id, target.repository.clone())),
    )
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
    pub(super) fn drain(&self) {
        self.coordinator.draining().cancel();
    }

    /// Ends all downloads. One that outlived the session would open another, and take leases with it.
    pub(super) fn abort(&self) {
        self.aborted.cancel();
    }

    /// Waits until few enough downloads are running for a prefetch to start.
    pub(super) async fn quiet(&self) {
        self.coordinator.limits.quiet().await;
    }

    /// The running download of a digest from a source.
    pub(super) fn find(&self, source: &SourceId, digest: &Digest) -> Option<Arc<Download>> {
        self.running.lock().get(&(source.clone(), *digest, None)).cloned()
    }

    /// The downloads that visible groups have started and that have received bytes, oldest first.
    pub fn list(&self, is_visible: impl Fn(GroupId) -> bool) -> Vec<roadstead_api::Download> {
        let mut downloads: Vec<Arc<Download>> = self.running.lock().values().cloned().collect();
        downloads.retain(|download| is_visible(download.target().requester.group) && download.transferred().0 > 0);
        downloads.sort_by_key(|download| download.requested_at);
        let describe = |download: &Arc<Download>| {
            let BlobTarget { view, repository, digest, size, .. } = download.target();
            // Readers have no group. If other groups take part, only the accounts of the visible ones are counted.
            let groups = download.requesters().groups();
            let visible = groups.iter().filter(|group| is_visible(**group)).count();
            let clients = if visible == groups.len() { download.clients() } else { visible };
            roadstead_api::Download {
                image: repository.to_string(),
                digest: digest.to_string(),
                upstream_id: view.upstream.id.0,
                upstream: view.upstream.settings.name.clone(),
                received_bytes: download.transferred().0,
                total_bytes: download.size().or(*size),
                duration_ms: u64::try_from(download.requested_at.elapsed().as_millis()).unwrap_or(u64::MAX),
                clients: clients as u64,
            }
        };
        downloads.iter().map(describe).collect()
    }

    /// Removes a download from the running ones, unless another one has replaced it.
    pub(super) fn remove(&self, download: &Arc<Download>) {
        let mut running = self.running.lock();
        for repository in [None, key(download.target(), SharedBy::Repository).2] {
            let key = (download.source.clone(), download.digest(), repository);
            if running.get(&key).is_some_and(|current| Arc::ptr_eq(current, download)) {
                running.remove(&key);
            }
        }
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
        // The reader is dropped at once, so that the spool never waits for it.
        let joined =
            self.join_or_start(target, DownloadPriority::prefetch(size), SharedBy::Region, unreadable, false).ok()?;
        joined.is_first.then_some(joined.download)
    }

    /// Joins the running download of a digest from a source, or starts one. A client that joins a prefetch turns it into a
    /// client download. With a copy in another region, the upstream may not be needed, so its circuit breaker is ignored.
    /// `unreadable` is the missing or damaged object that the download replaces.
    pub(super) fn join_or_start(
        self: &Arc<Self>,
        target: &BlobTarget,
        priority: DownloadPriority,
        shared_by: SharedBy,
        unreadable: Option<FencingToken>,
        has_copy: bool,
    ) -> Result<JoinedDownload, FetchError> {
        let view = &target.view;
        let key = key(target, shared_by);
        let (joined, state) = {
            let mut running = self.running.lock();
            let current = running.get(&key);
            if let Some(download) = current
                && download.spool().has_beginning()
                && target.may_share(&download.target().view, &download.target().repository)
            {
                download.requesters().add(&target.requester);
                if !priority.began_as_prefetch() {
                    download.priority().promote();
                }
                // What another repository downloads is not shown.
                if download.target().is_of(view.upstream.id, &target.repository) {
                    trace::step(|| steps::joined_download(&view.upstream.settings.name));
                }
                // The spool must not wait for a reader that has no access yet.
                let has_access = download.admits(view.upstream.id, &target.repository);
                let reader = has_access.then(|| download.spool().attach()).flatten();
                return Ok(JoinedDownload { download: Arc::clone(download), reader, is_first: false });
            }
            if !has_copy && let Some(fault) = self.client.open_fault(view, Circuit::Blobs, &target.requester) {
                return Err(upstream_fault(view, fault));
            }
            if !has_copy && let Some(fault) = self.metadata.failures.repeated_damage(view, &target.entry()) {
                trace::step(|| fault.step(&view.upstream.settings.name));
                return Err(upstream_fault(view, fault));
            }
            // A running download holds the lease. It has dropped its beginning, or this repository may not read it.
            let asks_for_lease = current.is_none() && shared_by == SharedBy::Region;
            let state = if asks_for_lease { State::AcquireLease } else { State::Lead(Coordination::Uncoordinated) };
            let download = Arc::new(Download::new(
                target.clone(),
                self.metadata.generation(),
                self.space.spool(target.requester.group),
                priority,
                unreadable,
            ));
            let reader = download.spool().attach().ok_or(DownloadError::Spool(SpoolError::Passed))?;
            running.insert(key, Arc::clone(&download));
            (JoinedDownload { download, reader: Some(reader), is_first: true }, state)
        };
        let download = Arc::clone(&joined.download);
        let draining = self.coordinator.draining().clone();
        let abandoned_prefetch = async move {
            draining.cancelled().await;
            if !download.priority().is_prefetch() {
                std::future::pending::<()>().await;
            }
        };
        // Made before the task, which may be abandoned before it runs at all.
        let guard = DownloadGuard { downloads: Arc::clone(self), download: Arc::clone(&joined.download) };
        self.tasks.spawn(trace::carried(loop_detection::carried(async move {
            let mut span = Span::begin(SpanKind::Internal, || "download".to_owned());
            span.text("roadstead.digest", guard.download.digest());
            tokio::select! {
                () = guard.downloads.coordinator.run(&guard.download, state) => {}
                () = abandoned_prefetch => {}
                () = guard.download.priority().abandoned.cancelled() => {}
                () = guard.downloads.aborted.cancelled() => {}
            }
            span.end(guard.download.failure());
            if shared_by == SharedBy::Repository {
                guard.downloads.record_access(&guard.download).await;
            }
        })));
        Ok(joined)
    }

    /// Ends a prefetch, unless a client has joined it.
    pub(super) fn abandon_prefetch(&self, download: &Arc<Download>) {
        // Clients join under the same lock.
        let mut running = self.running.lock();
        if download.priority().is_prefetch() {
            running.retain(|_, other| !Arc::ptr_eq(other, download));
            download.priority().abandoned.cancel();
        }
    }

    /// The bytes of a download for one repository are not stored a second time, but they prove that it has the blob.
    async fn record_access(&self, download: &Download) {
        let Some(began) = download.began().filter(|_| !download.has_no_bytes()) else { return };
        let reader = AdmittedReader { target: download.target().clone(), began };
        // A shared download that is still running records its readers when it ends.
        if self.find(&download.source, &download.digest()).is_none_or(|shared| shared.admit(reader.clone())) {
            self.coordinator.access().record(&reader).await;
        }
    }
}
