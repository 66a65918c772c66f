//! Whether pulls succeed.
//!
//! [`definition`] decides what a failed pull is, [`open_pulls`] which requests belong to the same one, and [`window`]
//! when so many have failed that someone must act.
//! The overview, `status`, `doctor`, `why`, the statistics, the metrics and the alerts all get their numbers from here.
//! No decision has a list of causes to watch for, so a cause that nobody has foreseen is reported like any other.
//!
//! A successful pull does no work for this module: it is counted later, by the task that writes the audit log.

pub(crate) mod definition;
mod open_pulls;
mod served_images;
mod window;

use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use roadstead_base::metrics::KeyValue;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::{GroupId, RegistryId, UpstreamId};
use roadstead_proto::image::name::{RepositoryName, Tag};
use roadstead_proto::records::statistics::{Counts, HalfHour, Series, StatisticsRow};
use roadstead_proto::records::story::{Cause, Story};
use roadstead_proto::time::Monotonic;

use self::definition::Ending;
pub(crate) use self::open_pulls::Part;
use self::open_pulls::{OpenPulls, Request};
use self::served_images::ServedImages;
pub use self::window::Tally;
use self::window::{Failure, PULLS_COUNTED_FOR, Window};
use crate::metrics::{RecordMetrics, server_causes};
use crate::statistics::Statistics;

/// Counts the pulls that this gateway has served, and those that have failed.
pub struct PullHealth {
    window: Mutex<Window>,
    open_pulls: OpenPulls,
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
            open_pulls: OpenPulls::default(),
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

    /// Notes that a client has received a manifest that was not in memory, so it has begun another pull.
    pub(crate) fn begin_pull(&self, client: IpAddr, repository: &RepositoryName) {
        self.open_pulls.close(client, repository);
    }

    /// Counts a request that has had a problem, if it is the first of a failed pull. Returns its part in that pull, or
    /// `None` if it belongs to no failed pull.
    ///
    /// `registry` is the registry whose statistics count the failure.
    pub(crate) fn add_problem(&self, story: &Story, ending: &Ending, registry: Option<RegistryId>) -> Option<Part> {
        let now = self.clock.monotonic();
        let request = |is_symptom| Request { story, ending, is_symptom, at: now };
        if !definition::is_failed_pull(story, ending) {
            // containerd looks for a refused manifest among the blobs. The record of that 404 would hide the refusal.
            let is_aftermath = definition::is_probe(story, ending) && self.open_pulls.is_aftermath(&request(false));
            return is_aftermath.then_some(Part::Aftermath);
        }

        let failure = Failure::of(story, || ending.is_listed || self.served_images.is_lost(story, &ending.upstreams));
        let part = self.open_pulls.add(&request(failure != Failure::NeverServed));
        if part != Part::First {
            return Some(part);
        }

        self.window.lock().add_failure(now, story.group, failure);
        self.metrics.failed_pulls.add(story.cause.name(), 1);

        // The statistics count the refusals of rules from the audit records, which name the rule.
        if registry.is_some() && !matches!(story.cause, Cause::Rule | Cause::CheckPending) {
            self.statistics.add(StatisticsRow {
                start: HalfHour::of(story.at).start(),
                series: Series::Totals,
                registry,
                counts: Counts { failed_pulls: 1, ..Counts::default() },
                ..StatisticsRow::default()
            });
        }
        Some(Part::First)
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
