//! Completes an image whose manifest was served: downloads its configuration and its layers, which the client requests
//! next.
//!
//! A client does not request the layers that it already has, but the next client may need them while the upstream is
//! unavailable. So if a layer is already stored for another repository, the prefetch records that the image's
//! repository may use it too. Layers are downloaded only for a [pull](crate::pulls), and not for a client that looks up a
//! tag or reads the metadata of many images.
//!
//! A prefetch uses the same download code as a client request. Only its start differs: few prefetches run at once, and
//! only while few downloads are running. A queued blob holds no resources. If a client requests it first, the client
//! starts the download at once, and the prefetch finds it running. A client that requests a blob during its prefetch
//! joins it. The download then no longer counts towards the limit on prefetches.
//!
//! A failed prefetch fails no pull, and a later pull of the manifest repeats it. Prefetching pauses while an upstream
//! fails or results cannot be stored. If the upstream's host refuses a request because it is busy, prefetches that no
//! client has joined end at once.

mod plan;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_access::authorization::Permit;
use roadstead_base::config::Prefetch;
use roadstead_base::limits::concurrency::ConcurrencyLimits;
use roadstead_base::memory::bounded_cache::Cache;
use roadstead_base::memory::ttl_cache::TtlCache;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::Reference;
use roadstead_proto::time::{Monotonic, Timestamp};
use roadstead_proto::{limits, trace};
use roadstead_upstream::error::UpstreamAnswer;
use roadstead_upstream::health::account::Circuit;
use roadstead_upstream::parallel_ranges::SpeedUpPermit;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::debug;

use self::plan::PlannedBlob;
pub(crate) use self::plan::{has_image_layers, is_configuration};
use super::blob_target::BlobTarget;
use super::blobs::Blobs;
use super::error::FetchError;
use super::in_flight::{Download, DownloadState};
use super::manifests::Manifest;
use crate::metrics::CacheMetrics;

/// Maximum number of blobs that one group (tenant) may have queued for prefetching. This covers about fifty typical
/// images, or eight with the maximum number of layers. Each entry takes about 300 bytes. A blob that does not fit is
/// downloaded when a client requests it.
const PREFETCH_QUEUE_MAX: usize = 1024;
/// How long a blob may be queued. By then the client that received the manifest has requested the blob or is gone.
const PREFETCH_WAIT_MAX: Duration = Duration::from_mins(5);
/// How long the gateway remembers that it has prefetched an image. After that, the next pull of the manifest checks
/// again that all of the image's blobs are stored.
const CHECK_AGAIN_AFTER: Duration = Duration::from_hours(24);
/// Number of manifests whose prefetch is remembered.
const STARTED_IN_MEMORY: u64 = 100_000;
/// First pause before a prefetch is retried, if its blob is being downloaded for another repository or by another
/// gateway. The pause doubles each time.
const FIRST_RECHECK_AFTER: Duration = Duration::from_millis(500);
/// For a metric, the gateway remembers the prefetched blobs that no client has requested yet. This limits their number.
const PREFETCHED_IN_MEMORY: u64 = 10_000;

/// Downloads the configuration and the layers of an image in the background, when its manifest is served.
pub struct Prefetcher {
    blobs: Arc<Blobs>,
    clock: Arc<dyn Clock>,
    metrics: CacheMetrics,
    tasks: TaskTracker,
    /// Limits the number of blobs that are queued for prefetching or are being prefetched.
    queue: ConcurrencyLimits<GroupId>,
    /// Limits concurrent prefetches.
    running: ConcurrencyLimits<GroupId>,
    /// Cancelled when the gateway begins to shut down. No prefetch starts after that.
    stopped: CancellationToken,
    /// Why prefetching pauses, and until when.
    pauses: Mutex<HashMap<PrefetchPause, Monotonic>>,
    /// Prefetched blobs that no client has requested yet.
    unused: Cache<Digest, ()>,
    /// The manifests whose prefetch has started, so that later pulls do not start it again. The timestamp is the time
    /// when the manifest was cached. If the manifest is deleted and cached again, the timestamp no longer matches, and
    /// a new prefetch starts.
    started: TtlCache<EntryRef, (Timestamp, PrefetchScope)>,
}

/// How much a prefetch does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PrefetchScope {
    /// Downloads nothing. If a blob is already stored for another repository, records that the image's repository may
    /// use it too.
    StoredBlobs,
    /// Downloads the image's blobs that are not stored. For those that are, records that the image's repository may use
    /// them.
    AllBlobs,
}

struct QueuedBlob {
    /// The authorisation of the pull that triggered the prefetch. It is restricted to the manifest's upstream.
    permit: Permit,
    view: Arc<UpstreamView>,
    blob: PlannedBlob,
    scope: PrefetchScope,
    since: Monotonic,
}

/// Why prefetching pauses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum PrefetchPause {
    /// The upstream has failed or asked for a pause. Prefetches from it are suspended, so that only client requests
    /// reach it.
    Upstream(UpstreamId),
    /// A prefetched blob of this group (tenant) could not be stored. Further prefetches would be wasted, because their
    /// blobs would have to be downloaded again.
    Store(GroupId),
}

/// How the prefetch of a blob has ended, with its label in the metrics.
#[derive(Debug, Clone, Copy)]
enum PrefetchOutcome {
    /// Nothing is left to do: the blob is cached, a client is downloading it, or the upstream does not have it.
    Done(&'static str),
    /// Try again later: the blob is being downloaded for another repository or by another gateway, or the upstream's
    /// host accepts no further connection.
    Later(&'static str),
    Failed(&'static str),
}

impl Prefetcher {
    pub fn new(
        blobs: Arc<Blobs>,
        clock: Arc<dyn Clock>,
        metrics: CacheMetrics,
        tasks: TaskTracker,
        settings: Prefetch,
    ) -> Arc<Self> {
        let at_once = settings.at_once.get();
        Arc::new(Self {
            blobs,
            started: TtlCache::new(STARTED_IN_MEMORY, Arc::clone(&clock)),
            clock,
            metrics,
            tasks,
            queue: ConcurrencyLimits::new(PREFETCH_QUEUE_MAX * 3 / 2, PREFETCH_QUEUE_MAX),
            // One group (tenant) may run the configured number of prefetches. The limit for all groups is 1.5 times
            // that, so that other groups can still prefetch if the downloads of one group stall.
            running: ConcurrencyLimits::new(at_once + at_once.div_ceil(2), at_once),
            stopped: CancellationToken::new(),
            pauses: Mutex::default(),
            unused: Cache::new(PREFETCHED_IN_MEMORY),
        })
    }

    /// Begins no more prefetches.
    pub fn stop(&self) {
        self.stopped.cancel();
    }

    /// Called when a manifest is served. Queues its blobs for prefetching, unless that was done before. Never waits.
    pub fn manifest_served(
        self: &Arc<Self>,
        permit: &Permit,
        upstream: UpstreamId,
        manifest: &Manifest,
        scope: PrefetchScope,
    ) {
        let entry = permit.entry(upstream, Reference::Digest(manifest.digest));
        let is_started = self
            .started
            .get(&entry)
            .is_some_and(|(created_at, started)| created_at == manifest.created_at && started >= scope);
        if is_started {
            return;
        }

        let started = (manifest.created_at, scope);
        self.started.insert(entry.clone(), started, CHECK_AGAIN_AFTER);

        let Some(view) = permit.registry().upstream(upstream) else { return };
        let permit = permit.at(view);
        let since = self.clock.monotonic();
        for blob in plan::plan(&manifest.bytes) {
            let Some(place) = self.queue.try_take(&view.pulling_group()) else {
                self.finish(PrefetchOutcome::Failed("full"), entry.clone(), started);
                continue;
            };

            let queued = QueuedBlob { permit: permit.clone(), view: Arc::clone(view), blob, scope, since };
            let prefetcher = Arc::clone(self);
            let entry = entry.clone();
            self.tasks.spawn(trace::in_background(async move {
                let outcome = prefetcher.stopped.run_until_cancelled(prefetcher.prefetch_with_retries(&queued)).await;
                debug!(digest = %queued.blob.digest, upstream = %queued.view.label, ?outcome, "prefetch");
                prefetcher.finish(outcome.unwrap_or(PrefetchOutcome::Failed("draining")), entry, started);
                drop(place);
            }));
        }
    }

    /// Notes that a client receives a blob. Returns whether it is the first one to receive a prefetched blob.
    pub fn blob_served(&self, digest: &Digest) -> bool {
        let is_first = self.unused.contains_key(digest) && self.unused.remove(digest).is_some();
        if is_first {
            self.metrics.prefetches_used.add(1);
        }
        is_first
    }

    fn finish(&self, outcome: PrefetchOutcome, manifest: EntryRef, started: (Timestamp, PrefetchScope)) {
        if !matches!(outcome, PrefetchOutcome::Done(_)) {
            self.started.insert(manifest, started, limits::REFETCH_PAUSE);
        }

        let (PrefetchOutcome::Done(label) | PrefetchOutcome::Later(label) | PrefetchOutcome::Failed(label)) = outcome;
        self.metrics.prefetches.add(label, 1);
    }

    /// Prefetches a blob as soon as the concurrency limit allows.
    ///
    /// If the blob is already being downloaded for another repository or by another gateway, this pauses and tries
    /// again. When an attempt finds the blob stored, it only records that the repository in `queued` may use the blob
    /// too.
    async fn prefetch_with_retries(&self, queued: &QueuedBlob) -> PrefetchOutcome {
        let mut pause = FIRST_RECHECK_AFTER;
        loop {
            let slot = self.running.take(&queued.view.pulling_group()).await;
            self.blobs.downloads.quiet().await;
            let outcome = self.prefetch(queued).await;
            if !matches!(outcome, PrefetchOutcome::Later(_)) || pause > PREFETCH_WAIT_MAX / 2 {
                return outcome;
            }

            drop(slot);
            tokio::time::sleep(pause).await;
            pause *= 2;
        }
    }

    async fn prefetch(&self, queued: &QueuedBlob) -> PrefetchOutcome {
        let QueuedBlob { permit, view, blob, scope, since } = queued;
        let Blobs { metadata, client, access, downloads, .. } = &*self.blobs;
        let repository = permit.repository();
        if metadata.cached(view, repository, &blob.digest).is_some() {
            return PrefetchOutcome::Done("stored");
        }

        let now = self.clock.monotonic();
        if now.since(*since) > PREFETCH_WAIT_MAX {
            return PrefetchOutcome::Failed("late");
        }

        // The prefetch is skipped if the metadata is unavailable. The blob could not be recorded there, and would have
        // to be downloaded again.
        let Ok(looked_up) = metadata.look_up(permit, &blob.digest).await else {
            return PrefetchOutcome::Failed("no_metadata");
        };
        if !looked_up.known.is_empty() {
            return PrefetchOutcome::Done("stored");
        }

        let target = BlobTarget {
            view: Arc::clone(view),
            repository: repository.clone(),
            digest: blob.digest,
            size: Some(blob.size),
            requester: permit.requester(),
        };
        let may_share = access.may_reuse_stored(&target, &looked_up);
        if *scope == PrefetchScope::StoredBlobs && !may_share {
            return PrefetchOutcome::Done("not_needed");
        }

        // Prefetches are skipped while an upstream is failing. Only client requests test whether it has recovered.
        if !client.is_available(view, Circuit::Blobs, &target.repository)
            || self.is_paused(PrefetchPause::Upstream(view.upstream.id), now)
        {
            return PrefetchOutcome::Failed("upstream_failing");
        }
        if self.is_paused(PrefetchPause::Store(view.pulling_group()), now) {
            return PrefetchOutcome::Failed("store_failing");
        }
        if metadata.failures.get(view, &target.request_key()).is_some() {
            return PrefetchOutcome::Done("not_here");
        }

        if may_share {
            match access.obtain(&target, &looked_up).await {
                UpstreamAnswer::Here(Some(_)) => return PrefetchOutcome::Done("shared"),
                UpstreamAnswer::NotHere(_) => return PrefetchOutcome::Done("not_here"),
                UpstreamAnswer::Here(None) if *scope == PrefetchScope::StoredBlobs => {
                    return PrefetchOutcome::Failed("failed");
                }
                // The blob is stored for another repository, but the upstream has not confirmed that this repository
                // contains it. Only a download can prove that.
                UpstreamAnswer::Here(None) => {}
            }
        }

        let Some(speed_up) = client.speed_up(view) else { return PrefetchOutcome::Later("limited") };
        if let Some(download) = downloads.prefetch(&target, blob.size, looked_up.unreadable) {
            return self.await_download(&download, speed_up).await;
        }
        match downloads.find(&target.source(), &blob.digest) {
            Some(running) if running.admits(view.upstream.id, repository) => PrefetchOutcome::Done("running"),
            _ => PrefetchOutcome::Later("elsewhere"),
        }
    }

    /// Waits until a prefetch download ends, or until a client requests the blob and so takes the download over.
    async fn await_download(&self, download: &Arc<Download>, speed_up: SpeedUpPermit) -> PrefetchOutcome {
        let BlobTarget { view, repository, digest, .. } = &download.target;

        // `unused` lets a metric count the prefetched blobs that clients go on to request. The blob is added before its
        // download ends, because a client may request it in the meantime.
        self.unused.insert(*digest, ());
        let _running = self.metrics.prefetches_running.begin();

        let ended = || download.priority.ended_as_prefetch();
        if speed_up.run(ended()).await.is_none() {
            self.pause(PrefetchPause::Upstream(view.upstream.id), limits::FAULT_TTL);
            self.blobs.downloads.abandon_prefetch(download);
        }
        drop(speed_up);
        if !ended().await {
            return PrefetchOutcome::Done("promoted");
        }

        let is_kept = self.blobs.metadata.cached(view, repository, digest).is_some();
        let ended = download.answered().await;
        if is_kept && let DownloadState::Verified { size } = &ended {
            self.metrics.prefetch_bytes.add(*size);
            return PrefetchOutcome::Done("fetched");
        }

        self.unused.remove(digest);
        match ended {
            DownloadState::AlreadyStored(_) => PrefetchOutcome::Done("stored"),
            DownloadState::NotHere(_) => PrefetchOutcome::Done("not_here"),
            DownloadState::Verified { .. } => {
                self.pause(PrefetchPause::Store(view.pulling_group()), limits::REFETCH_PAUSE);
                PrefetchOutcome::Failed("not_stored")
            }
            DownloadState::Failed(FetchError::Elsewhere) => PrefetchOutcome::Later("elsewhere"),
            DownloadState::Failed(failure) => {
                debug!(%digest, upstream = %view.label, failure = failure.detail(), "a prefetch failed");
                self.pause_after_failure(view, &failure);
                PrefetchOutcome::Failed("failed")
            }
            DownloadState::Pending | DownloadState::Receiving { .. } => PrefetchOutcome::Failed("failed"),
        }
    }

    /// Pauses the prefetches that would fail for the same reason.
    fn pause_after_failure(&self, view: &UpstreamView, failure: &FetchError) {
        match failure {
            FetchError::Spool(_) => self.pause(PrefetchPause::Store(view.pulling_group()), limits::REFETCH_PAUSE),
            // A longer wait that the upstream has asked for is kept by its client, for the namespaces that it concerns.
            FetchError::Upstream { .. } => self.pause(PrefetchPause::Upstream(view.upstream.id), limits::FAULT_TTL),
            _ => {}
        }
    }

    fn is_paused(&self, cause: PrefetchPause, now: Monotonic) -> bool {
        self.pauses.lock().get(&cause).is_some_and(|until| now < *until)
    }

    fn pause(&self, cause: PrefetchPause, pause: Duration) {
        let now = self.clock.monotonic();
        let mut pauses = self.pauses.lock();
        pauses.retain(|_, until| now < *until);
        pauses.insert(cause, now.after(pause));
    }
}
