//! Reports wrong clocks, and asks the bucket or the upstreams for the time before something is deleted by age.

use std::sync::Arc;
use std::time::Duration;

use roadstead_base::metadata::configuration_watch::Snapshots;
use roadstead_base::metrics::ClusterMetrics;
use roadstead_base::reference_clock::{ReferenceClock, TimeSource};
use roadstead_proto::time::{Timestamp, WrongClock};
use roadstead_storage::blob::BlobStore;
use roadstead_upstream::UpstreamClient;
use roadstead_upstream::requests::connection_test;
use tokio::sync::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::cluster::leases::Session;

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// Shortest interval between two rounds of requests for the time.
const ASK_EVERY: Duration = Duration::from_secs(60);
/// How often the clock of the bucket is read. Each reading writes an object.
const READ_BUCKET_EVERY: Duration = Duration::from_secs(600);
/// How long the bucket may take to tell its time.
const STORE_TIMEOUT: Duration = Duration::from_secs(5);
/// Most upstreams that are asked for the time in one round.
const ASKED_UPSTREAMS_MAX: usize = 3;

/// See the module documentation.
pub struct ClockCheck {
    pub clock: Arc<ReferenceClock>,
    pub session: Arc<Session>,
    pub store: Arc<dyn BlobStore>,
    pub client: Arc<UpstreamClient>,
    pub snapshots: Arc<Snapshots>,
    pub metrics: ClusterMetrics,
    /// When servers were last asked for the time. Locked while they are.
    pub asked_at: Mutex<Option<Instant>>,
}

impl ClockCheck {
    /// The clocks that differ from that of the raft leader, and that of this gateway if it differs from the reference clock.
    pub fn wrong_clocks(&self) -> Vec<WrongClock> {
        self.session.fleet().wrong_clocks.iter().cloned().chain(self.clock.compare().and_then(Result::err)).collect()
    }

    /// The current time, if the reference clock agrees with it. Otherwise that clock is read again first.
    pub async fn confirmed(&self) -> Option<Timestamp> {
        let mut asked_at = self.asked_at.lock().await;
        if self.clock.confirmed().is_none() && asked_at.is_none_or(|at| at.elapsed() >= ASK_EVERY) {
            *asked_at = Some(Instant::now());
            if !self.ask_bucket().await {
                self.ask_upstreams().await;
            }
        }
        self.clock.confirmed()
    }

    /// Returns whether the store has told its time.
    async fn ask_bucket(&self) -> bool {
        let Ok(Ok(Some(time))) = tokio::time::timeout(STORE_TIMEOUT, self.store.time()).await else { return false };
        self.clock.record(TimeSource::Bucket, "the bucket".to_owned(), time);
        true
    }

    async fn ask_upstreams(&self) {
        let snapshot = self.snapshots.current();
        let mut upstreams: Vec<_> = snapshot.registries.values().flat_map(|registry| &registry.upstreams).collect();
        upstreams.sort_by_key(|view| view.upstream.id);
        upstreams.dedup_by_key(|view| view.upstream.id);
        let asked = upstreams.into_iter().take(ASKED_UPSTREAMS_MAX);
        let requests: Vec<_> = asked.map(|view| connection_test::ask_for_time(&self.client, view)).collect();
        futures::future::join_all(requests).await;
    }

    /// Works until `stop`.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        let read_bucket = async {
            loop {
                self.ask_bucket().await;
                tokio::time::sleep(READ_BUCKET_EVERY).await;
            }
        };
        stop.run_until_cancelled(async { tokio::join!(self.report(), read_bucket) }).await;
    }

    async fn report(&self) {
        let mut reported: Vec<WrongClock> = Vec::new();
        loop {
            let wrong = self.wrong_clocks();
            for clock in wrong.iter().filter(|clock| reported.iter().all(|known| known.owner != clock.owner)) {
                warn!("{clock}: check the time synchronisation (NTP) of both machines");
            }
            if wrong.is_empty() && !reported.is_empty() {
                info!("all clocks agree again");
            }
            self.metrics.wrong_clocks(wrong.len());
            reported = wrong;
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }
}
