//! Downloads what a client will request next: the configuration and the layers of an image whose manifest was just
//! fetched from an upstream and served.
//!
//! A prefetch is an ordinary download, with the same lease, content access and record as one that a client starts, so there is no
//! second implementation. Only its start differs: few prefetches run at once, and only while few downloads are running. A queued blob
//! holds no resources. If a client requests it first, the client starts the download at once, and the prefetch finds it running.
//! A client that requests a blob during its prefetch joins it. It then counts as that client's download, and its slot is released.
//!
//! A failed prefetch fails no pull and is not retried, because a client that needs the blob requests it. Prefetching
//! pauses while an upstream fails or results cannot be stored.

mod select_blobs;
pub mod trigger;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use roadstead_access::authorization::Permit;
use roadstead_base::config::Prefetch;
use roadstead_base::limits::concurrency::ConcurrencyLimits;
use roadstead_base::memory::bounded_cache::Cache;
use roadstead_base::metadata::snapshot::UpstreamView;
use roadstead_base::metrics::PrefetchMetrics;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::time::Monotonic;
use roadstead_proto::{limits, trace};
use roadstead_upstream::UpstreamClient;
use roadstead_upstream::health::by_source::Circuit;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::debug;

use self::select_blobs::PlannedBlob;
use super::blob_target::BlobTarget;
use super::in_flight::error::DownloadError;
use super::in_flight::{Download, DownloadState};
use super::join_or_start::RunningDownloads;
use crate::metadata_cache::MetadataCache;

/// Maximum number of queued blobs. Further ones are downloaded when a client requests them. Enough for eight images of
/// the largest kind or fifty common ones, at some 300 bytes per blob.
const PREFETCH_QUEUE_MAX: usize = 1024;
/// How long a blob may be queued. By then the client that received the manifest has requested the blob or is gone.
const PREFETCH_WAIT_MAX: Duration = Duration::from_secs(5 * 60);
/// How long prefetching pauses after a blob could not be stored. Such a blob is downloaded again when a client requests
/// it.
const PREFETCH_STORE_PAUSE: Duration = Duration::from_secs(60);
/// Number of prefetched blobs remembered as not yet requested by a client. Used for a metric.
const PREFETCHED_IN_MEMORY: u64 = 10_000;

/// Starts prefetches. See the module documentation.
pub struct Prefetcher {
    downloads: Arc<RunningDownloads>,
    client: Arc<UpstreamClient>,
    metadata: Arc<MetadataCache>,
    clock: Arc<dyn Clock>,
    metrics: PrefetchMetrics,
    tasks: TaskTracker,
    /// Limits the blobs that wait or are downloaded.
    queue: ConcurrencyLimits<GroupId>,
    /// Limits concurrent prefetches.
    running: ConcurrencyLimits<GroupId>,
    /// Cancelled when the process drains. No prefetch begins after that.
    stopped: CancellationToken,
    /// Why prefetching pauses, and until when.
    pauses: Mutex<HashMap<PrefetchPause, Monotonic>>,
    /// Prefetched blobs that no client has requested yet.
    unused: Cache<Digest, ()>,
}

struct QueuedBlob {
    /// Restricted to the upstream that the manifest came from.
    permit: Permit,
    view: Arc<UpstreamView>,
    blob: PlannedBlob,
    since: Monotonic,
}

/// Why prefetching pauses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum PrefetchPause {
    /// The upstream failed or asked for a pause. Its capacity is left to client requests.
    Upstream(UpstreamId),
    /// A prefetched blob of this group could not be stored, so a client request downloads it again.
    Store(GroupId),
}

enum PrefetchDecision {
    /// The prefetch started this download.
    Leads(Arc<Download>),
    /// No download, for this reason.
    Nothing(&'static str),
}

impl Prefetcher {
    pub fn new(
        downloads: Arc<RunningDownloads>,
        client: Arc<UpstreamClient>,
        metadata: Arc<MetadataCache>,
        clock: Arc<dyn Clock>,
        metrics: PrefetchMetrics,
        tasks: TaskTracker,
        settings: Prefetch,
    ) -> Arc<Self> {
        let at_once = settings.at_once.get();
        Arc::new(Self {
            downloads,
            client,
            metadata,
            clock,
            metrics,
            tasks,
            queue: ConcurrencyLimits::new(PREFETCH_QUEUE_MAX * 3 / 2, PREFETCH_QUEUE_MAX),
            // One group alone uses what is configured. If its downloads stall, others still get half as much.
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

    /// Queues the blobs of a manifest that was fetched from an upstream and is now served. Never waits: blobs that do
    /// not fit into the queue are dropped.
    fn queue_blobs(self: &Arc<Self>, permit: &Permit, upstream: UpstreamId, manifest: &[u8]) {
        let Some(view) = permit.registry().upstream(upstream) else { return };
        let permit = permit.at(view);
        let since = self.clock.monotonic();
        for blob in select_blobs::plan(manifest) {
            let Some(place) = self.queue.try_take(&view.pulling_group()) else {
                self.count("full");
                continue;
            };
            let queued = QueuedBlob { permit: permit.clone(), view: Arc::clone(view), blob, since };
            let prefetcher = Arc::clone(self);
            self.tasks.spawn(trace::in_background(async move {
                let outcome = prefetcher.run(&queued).await;
                debug!(digest = %queued.blob.digest, upstream = %queued.view.label, outcome, "prefetch");
                prefetcher.count(outcome);
                drop(place);
            }));
        }
    }

    /// Notes that a client receives a blob. Returns whether it is the first one to receive a prefetched blob.
    pub fn blob_served(&self, digest: &Digest) -> bool {
        let is_first = self.unused.contains_key(digest) && self.unused.remove(digest).is_some();
        if is_first {
            self.metrics.used();
        }
        is_first
    }

    fn count(&self, outcome: &'static str) {
        self.metrics.ended(outcome);
    }

    /// Waits until the prefetch may start, and then runs it.
    async fn run(&self, queued: &QueuedBlob) -> &'static str {
        let turn = async {
            let permit = self.running.take(&queued.view.pulling_group()).await;
            self.downloads.quiet().await;
            permit
        };
        match self.stopped.run_until_cancelled(turn).await {
            Some(_slot) => self.prefetch(queued).await,
            None => "draining",
        }
    }

    async fn prefetch(&self, queued: &QueuedBlob) -> &'static str {
        let QueuedBlob { permit, view, blob, since } = queued;
        let now = self.clock.monotonic();
        if now.since(*since) > PREFETCH_WAIT_MAX {
            return "late";
        }
        // A prefetch does not probe the circuit breaker either: that is left to requests that need the answer.
        let is_available = self.client.is_available(view, Circuit::Blobs);
        if !is_available || self.is_in_the_way(PrefetchPause::Upstream(view.upstream.id), now) {
            return "upstream_failing";
        }
        if self.is_in_the_way(PrefetchPause::Store(view.pulling_group()), now) {
            return "store_failing";
        }
        let download = match self.start(permit, view, blob).await {
            PrefetchDecision::Leads(download) => download,
            PrefetchDecision::Nothing(reason) => return reason,
        };
        // Inserted at the start, because a client may request the blob while it is being prefetched.
        self.unused.insert(blob.digest, ());
        let _running = self.metrics.running();
        if !download.priority().ended_as_prefetch().await {
            return "promoted";
        }
        let is_kept = self.metadata.cached(view, permit.repository(), &blob.digest).is_some();
        let ended = download.answered().await;
        if let (DownloadState::Verified { size }, true) = (&ended, is_kept) {
            self.metrics.fetched(*size);
            return "fetched";
        }
        self.unused.remove(&blob.digest);
        match ended {
            DownloadState::AlreadyStored(_) => "stored",
            DownloadState::NotHere(_) => "not_here",
            DownloadState::Verified { .. } => {
                self.avoid(PrefetchPause::Store(view.pulling_group()), PREFETCH_STORE_PAUSE);
                "not_stored"
            }
            // The lease holder stores the blob for all gateways.
            DownloadState::Failed(DownloadError::Elsewhere) => "elsewhere",
            DownloadState::Failed(failure) => {
                debug!(digest = %blob.digest, upstream = %view.label, failure = failure.detail(), "a prefetch failed");
                if matches!(failure, DownloadError::Spool(_)) {
                    self.avoid(PrefetchPause::Store(view.pulling_group()), PREFETCH_STORE_PAUSE);
                }
                if let DownloadError::Upstream { fault, .. } = failure {
                    let pause = fault.retry_after().unwrap_or_default().max(limits::FAULT_TTL);
                    self.avoid(PrefetchPause::Upstream(view.upstream.id), pause);
                }
                "failed"
            }
            DownloadState::Pending | DownloadState::Receiving { .. } => "failed",
        }
    }

    fn pauses(&self) -> MutexGuard<'_, HashMap<PrefetchPause, Monotonic>> {
        // A poisoned lock stays usable: every critical section only inserts or removes.
        self.pauses.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_in_the_way(&self, trouble: PrefetchPause, now: Monotonic) -> bool {
        self.pauses().get(&trouble).is_some_and(|until| now < *until)
    }

    fn avoid(&self, trouble: PrefetchPause, pause: Duration) {
        let now = self.clock.monotonic();
        let mut pauses = self.pauses();
        pauses.retain(|_, until| now < *until);
        pauses.insert(trouble, now.after(pause));
    }

    /// Starts the download of a blob, unless it is stored, already downloading, or known to be missing.
    async fn start(&self, permit: &Permit, view: &Arc<UpstreamView>, blob: &PlannedBlob) -> PrefetchDecision {
        let metadata = &self.metadata;
        let repository = permit.repository();
        let digest = &blob.digest;
        if metadata.cached(view, repository, digest).is_some() {
            return PrefetchDecision::Nothing("stored");
        }
        let Ok(looked_up) = metadata.look_up(permit.registry(), repository, digest).await else {
            // The result could not be recorded and would be downloaded again.
            return PrefetchDecision::Nothing("no_metadata");
        };
        // Another repository has delivered the blob, and this one may share it, so a client request needs only a HEAD.
        if !looked_up.known.is_empty() || !looked_up.may_share.is_empty() {
            return PrefetchDecision::Nothing("stored");
        }
        let view = Arc::clone(view);
        let repository = repository.clone();
        let requester = permit.requester();
        let target = BlobTarget { view, repository, digest: *digest, size: Some(blob.size), requester };
        if metadata.failures.get(&target.view, &target.request_key()).is_some() {
            return PrefetchDecision::Nothing("not_here");
        }
        let download = self.downloads.prefetch(&target, blob.size, looked_up.unreadable);
        download.map_or(PrefetchDecision::Nothing("running"), PrefetchDecision::Leads)
    }
}
