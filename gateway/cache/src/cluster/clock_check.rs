//! Reports clocks that are wrong. Before anything is deleted by age, the local time is checked against a reference
//! clock: that of the bucket, or else that of the upstreams.

use std::sync::Arc;
use std::time::Duration;

use roadstead_base::reference_clock::{ReferenceClock, TimeSource};
use roadstead_metadata::configuration_watch::Snapshots;
use roadstead_proto::limits;
use roadstead_proto::time::{Timestamp, WrongClock};
use roadstead_storage::blob::BlobStore;
use roadstead_upstream::UpstreamClient;
use roadstead_upstream::requests::connection_test;
use tokio::sync::Mutex;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::cluster::session::Session;
use crate::metrics::CacheMetrics;

/// The minimum interval between two attempts to read the time from the bucket or the upstreams.
const ASK_EVERY: Duration = Duration::from_mins(1);
/// The maximum number of upstreams that are asked for their time in one attempt to check the local clock.
const ASKED_UPSTREAMS_MAX: usize = 3;

/// Reports wrong clocks, and reads the reference clock from the bucket or the upstreams.
pub struct ClockCheck {
    pub clock: Arc<ReferenceClock>,
    pub session: Arc<Session>,
    pub store: Arc<dyn BlobStore>,
    pub client: Arc<UpstreamClient>,
    pub snapshots: Arc<Snapshots>,
    pub metrics: CacheMetrics,
    /// When the bucket or the upstreams were last asked for the time. The lock is held during these requests.
    pub asked_at: Mutex<Option<Instant>>,
}

impl ClockCheck {
    /// Lists the wrong clocks. A clock in the cluster is wrong if it differs from the raft leader's. This gateway's
    /// clock is also compared with that of the bucket or the upstreams.
    pub fn wrong_clocks(&self) -> Vec<WrongClock> {
        let mut wrong = self.session.fleet().wrong_clocks.clone();
        if let Some(Err(own)) = self.clock.compare() {
            wrong.push(own);
        }
        wrong
    }

    /// Returns the local time, but only if the clock of the bucket or of an upstream agrees with it. If the last
    /// reading does not agree, a new one is requested first, at most once per `ASK_EVERY`.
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

    /// Reads the object store's clock and records it as the reference for the local clock. Returns whether that
    /// succeeded.
    async fn ask_bucket(&self) -> bool {
        let Ok(Ok(Some(time))) = tokio::time::timeout(limits::SMALL_REQUEST_TIMEOUT, self.store.time()).await else {
            return false;
        };
        self.clock.record(TimeSource::Bucket, "the bucket".to_owned(), time);
        true
    }

    async fn ask_upstreams(&self) {
        let snapshot = self.snapshots.current();
        let mut upstreams: Vec<_> = snapshot.registries.values().flat_map(|registry| &registry.upstreams).collect();
        upstreams.retain(|view| !view.upstream.settings.is_automatic());
        upstreams.sort_by_key(|view| view.upstream.id);
        upstreams.dedup_by_key(|view| view.upstream.id);

        let asked = upstreams.into_iter().take(ASKED_UPSTREAMS_MAX);
        let requests: Vec<_> = asked.map(|view| connection_test::ask_for_time(&self.client, view)).collect();
        futures::future::join_all(requests).await;
    }

    /// Reads the bucket's clock periodically and reports wrong clocks, for ever.
    pub async fn run(self: Arc<Self>) {
        let read_bucket = async {
            loop {
                self.ask_bucket().await;
                tokio::time::sleep(limits::SLOW_CHECK_EVERY).await;
            }
        };
        tokio::join!(self.report(), read_bucket);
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

            self.metrics.wrong_clocks.set(wrong.len() as u64);
            reported = wrong;
            tokio::time::sleep(limits::FAST_CHECK_EVERY).await;
        }
    }
}
