//! Whether pulls succeed.
//!
//! [`definition`] decides whose errors count, [`crate::pulls`] which requests belong to the same pull, and [`window`] when
//! so many have failed that someone must act.
//! The overview, `status`, `doctor`, `why`, the statistics, the metrics and the alerts all get their numbers from here.
//! No decision has a list of causes to watch for, so a cause that nobody has foreseen is reported like any other.
//!
//! A pull does no work for this module: it is counted later, by the task that writes the audit log.

pub(crate) mod definition;
mod served_images;
mod window;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_base::metrics::KeyValue;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::{GroupId, RegistryId, UpstreamId};
use roadstead_proto::image::name::{RepositoryName, Tag};
use roadstead_proto::records::statistics::{Counts, HalfHour, Series, StatisticsRow};
use roadstead_proto::records::story::Story;
use roadstead_proto::time::{Monotonic, Timestamp};
use tokio::sync::watch;

use self::definition::Ending;
use self::served_images::ServedImages;
use self::window::{Failure, Window};
pub use self::window::{PULLS_COUNTED_FOR, Tally};
use crate::metrics::{RecordMetrics, server_causes};
use crate::statistics::Statistics;

/// How long a reader waits for failures that have not been counted. That takes 20 ms, unless the disk has stalled.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// The row of statistics for one failed pull.
pub(crate) fn failed_pull_row(registry: RegistryId, at: Timestamp) -> StatisticsRow {
    StatisticsRow {
        start: HalfHour::of(at).start(),
        series: Series::Totals,
        registry: Some(registry),
        counts: Counts { failed_pulls: 1, ..Counts::default() },
        ..StatisticsRow::default()
    }
}

/// How many failed requests have entered the queue of the audit log, and how many have left it.
#[derive(Debug, Clone, Copy, Default)]
struct Backlog {
    entered: u64,
    left: u64,
}

/// Counts the pulls that this gateway has served, and those that have failed.
pub struct PullHealth {
    window: Mutex<Window>,
    backlog: watch::Sender<Backlog>,
    served_images: ServedImages,
    statistics: Arc<Statistics>,
    started_at: Monotonic,
    clock: Arc<dyn Clock>,
    metrics: RecordMetrics,
}

impl PullHealth {
    pub fn new(statistics: Arc<Statistics>, clock: Arc<dyn Clock>, metrics: RecordMetrics) -> Self {
        Self {
            window: Mutex::default(),
            backlog: watch::Sender::default(),
            served_images: ServedImages::default(),
            statistics,
            started_at: clock.monotonic(),
            clock,
            metrics,
        }
    }

    /// Learns from the statistics which images were served before this gateway started. A restart would otherwise hide
    /// an outage in which those images are not found.
    pub async fn load(self: Arc<Self>) {
        self.served_images.load(&self.statistics, self.clock.now()).await;
    }

    /// Notes that an image was served. `pulls` is zero if the requests only continued a pull, as those for layers do.
    pub(crate) fn add_served(
        &self,
        group: GroupId,
        upstream: UpstreamId,
        repository: &RepositoryName,
        tag: Option<&Tag>,
        pulls: u64,
    ) {
        self.served_images.insert(Some(group), Some(upstream), repository, tag);
        self.window.lock().add_served(self.clock.monotonic(), group, pulls);
    }

    /// Takes back a pull that was served `age` ago, because it also counts as failed.
    pub(crate) fn remove_served(&self, group: GroupId, age: Duration) {
        self.window.lock().remove_served(self.clock.monotonic(), group, age);
    }

    /// Counts a failed pull, with the request that has made it fail.
    pub(crate) fn add_failure(&self, story: &Story, ending: &Ending) {
        let failure = Failure::of(story, || ending.is_listed || self.served_images.is_lost(story, &ending.upstreams));
        self.window.lock().add_failure(self.clock.monotonic(), story.group, failure);
        self.metrics.failed_pulls.add(story.cause.name(), 1);
    }

    /// Counts a pull that has failed at the token endpoint, before it named an image's tag or digest. `registry` is the
    /// registry whose statistics count it.
    pub(crate) fn add_failed_sign_in(&self, story: &Story, ending: &Ending, registry: Option<RegistryId>) {
        self.add_failure(story, ending);
        if let Some(registry) = registry {
            self.statistics.add(failed_pull_row(registry, story.at));
        }
    }

    /// Notes that a failed request waits to be counted.
    pub(crate) fn enter_backlog(&self) {
        self.backlog.send_modify(|backlog| backlog.entered += 1);
    }

    pub(crate) fn leave_backlog(&self) {
        self.backlog.send_modify(|backlog| backlog.left += 1);
    }

    /// Waits until the requests that have failed so far are counted, and their stories can be found.
    pub async fn catch_up(&self) {
        let mut backlog = self.backlog.subscribe();
        let entered = backlog.borrow().entered;
        let caught_up = async { backlog.wait_for(|backlog| backlog.left >= entered).await.is_ok() };
        let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, caught_up).await;
    }

    /// Sums up the last five minutes, for one group or for all.
    pub fn tally(&self, group: Option<GroupId>) -> Tally {
        self.window.lock().tally(self.clock.monotonic(), group)
    }

    /// Whether this gateway has run for less than the five minutes that a tally covers otherwise.
    pub fn has_just_started(&self) -> bool {
        self.clock.monotonic().since(self.started_at) < PULLS_COUNTED_FOR
    }

    /// Updates `roadstead_recent_pulls`. One gateway among many may see too few pulls to judge, so the alert applies
    /// the thresholds of [`Tally::is_failing`] to the sums of a region too.
    pub fn export(&self) {
        let tally = self.tally(None);
        let set = |outcome, pulls| self.metrics.recent_pulls.set_with(KeyValue::new("outcome", outcome), pulls);

        set("served", tally.served);
        for cause in server_causes() {
            set(cause.name(), tally.symptoms.get(&cause).copied().unwrap_or(0));
        }
    }
}
