//! Downloads each registry's listed images and its tags in use on a schedule, so that they are cached before clients pull them.
//! One gateway of each region does this.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use roadstead_access::authentication::Principal;
use roadstead_api::{Platform, WARM_UP_IMAGES_MAX};
use roadstead_base::limits::concurrency::ConcurrencyLimits;
use roadstead_metadata::configuration_watch::Snapshots;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::configuration::ConfigurationQuota;
use roadstead_proto::configuration::registry::{RegistryId, UpstreamId, WarmUp as Scheduled, WarmUpRun};
use roadstead_proto::day::Day;
use roadstead_proto::limits;
use roadstead_proto::metadata::command::{Command, UpdateRegistry};
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStore};
use roadstead_proto::records::statistics::{Series, StatisticsQuery, StatisticsRow};
use roadstead_proto::time::HOUR;
use roadstead_records::metrics::RegistryMetrics;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};

use roadstead_cache::cluster::session::Session;
use roadstead_cache::warm_up::{WarmUp, WarmUpError, WarmUpRequest};

/// How often the gateway checks whether a scheduled download of images (warm-up) is due.
const DUE_CHECK_EVERY: Duration = Duration::from_secs(10);
/// Most scheduled image downloads (warm-ups) that run at once. A limit is needed, because a group may schedule one for
/// each of a thousand registries.
const RUNS_MAX: usize = 32;
const RUNS_OF_A_GROUP_MAX: usize = 4;
/// How long a finished warm-up (a scheduled download of images) keeps its concurrency slot. The pause limits how often
/// results are saved. That matters because each saved result makes all gateways reload the configuration.
const PAUSE_AFTER_RUN: Duration = Duration::from_secs(1);
/// Maximum number of failed images that are logged for one warm-up (a download of images in advance). A scheduled
/// warm-up also saves that many in the configuration. The limit is low, because every gateway holds the configuration
/// in memory.
pub const FAILURES_KEPT: usize = 10;
const ERROR_CHARACTERS_MAX: usize = 300;

#[derive(Clone)]
pub struct WarmUpSchedule {
    pub warm_up: Arc<WarmUp>,
    pub meta: Arc<dyn MetaStore>,
    pub session: Arc<Session>,
    pub snapshots: Arc<Snapshots>,
    pub metrics: RegistryMetrics,
    /// The most bytes that the configuration of one group may take.
    pub configuration_per_group: u64,
}

/// The latest scheduled download of a registry's images. Dropping this value cancels the download if it still runs.
struct LastWarmUp {
    scheduled: Scheduled,
    began: Instant,
    task: AbortOnDropHandle<()>,
}

impl LastWarmUp {
    fn is_current(&self, scheduled: &Scheduled) -> bool {
        // A scheduled download is not started again while the previous one is unfinished. So a queued download keeps
        // its place in the queue.
        let is_due = self.task.is_finished() && self.began.elapsed() >= HOUR * scheduled.every_hours;
        self.scheduled.has_settings_of(scheduled) && !is_due
    }
}

impl WarmUpSchedule {
    /// Runs the scheduled warm-ups, for ever. A list of images is downloaded at once when it is new or
    /// changed, and when this gateway takes the work over from another. That is cheap: stored images cost only one
    /// request for each tag.
    pub async fn run(self) {
        let mut last: HashMap<RegistryId, LastWarmUp> = HashMap::new();
        let runs = ConcurrencyLimits::new(RUNS_MAX, RUNS_OF_A_GROUP_MAX);
        loop {
            sleep(DUE_CHECK_EVERY).await;

            if !self.session.is_oldest_in_region() {
                last.clear();
                continue;
            }

            let snapshot = self.snapshots.current();
            let scheduled =
                |id: &RegistryId| snapshot.registries.get(id).and_then(|view| view.registry.warm_up.as_ref());
            last.retain(|id, last| scheduled(id).is_some_and(|scheduled| last.is_current(scheduled)));

            for (id, view) in &snapshot.registries {
                if let Some(scheduled) = &view.registry.warm_up
                    && !last.contains_key(id)
                {
                    let schedule = self.clone();
                    let id = *id;
                    let list = scheduled.clone();
                    let runs = runs.clone();
                    let group = view.registry.group;
                    let task = AbortOnDropHandle::new(tokio::spawn(async move {
                        let _slot = runs.take(&group).await;
                        let _ = timeout(HOUR * list.every_hours, schedule.download(id, &list)).await;
                        sleep(PAUSE_AFTER_RUN).await;
                    }));
                    last.insert(id, LastWarmUp { scheduled: scheduled.clone(), began: Instant::now(), task });
                }
            }
        }
    }

    async fn download(&self, registry: RegistryId, scheduled: &Scheduled) {
        let platforms: Vec<Platform> = scheduled.platforms.iter().filter_map(|text| text.parse().ok()).collect();
        let label =
            self.snapshots.current().registries.get(&registry).map(|view| Arc::clone(&view.label)).unwrap_or_default();
        // The gateway itself requests these images, and has no token. So anonymous pulls are allowed here, whatever the
        // registry's setting.
        let request =
            WarmUpRequest { principal: &Principal::Anonymous, anonymous_pull: true, registry, platforms: &platforms };

        let mut run = WarmUpRun::default();
        let mut report_failure = |image: &str, error: WarmUpError| {
            self.metrics.warmed_up(registry, "failed");
            run.failed += 1;
            if run.images.len() < FAILURES_KEPT {
                warn!(registry = %label, image, error = error.detail(), "an image could not be downloaded ahead: the next scheduled warm-up tries it again");
                run.images.push(image.to_owned());
                run.errors.push(error.to_string().chars().take(ERROR_CHARACTERS_MAX).collect());
            }
        };

        let pulled = self.pulled_tags(registry, scheduled).await.unwrap_or_else(|error| {
            report_failure("the tags in use", WarmUpError::Statistics(error.to_string()));
            Vec::new()
        });
        let listed = scheduled.images.iter().map(|name| (name, None));
        let mut stored = Vec::new();
        for (name, source) in listed.chain(pulled.iter().map(|(name, source)| (name, Some(source)))) {
            if source.is_some_and(|view| self.warm_up.client.is_rate_budget_low(view)) {
                report_failure(name, WarmUpError::RateBudget);
                continue;
            }
            match self.warm_up.image(request, name, |_| ()).await {
                Ok(image) => stored.push((name, image)),
                Err(error) => report_failure(name, error),
            }
        }

        for (name, image) in stored {
            if self.warm_up.is_deleted(&image).await {
                report_failure(name, WarmUpError::Deleted);
            } else {
                self.metrics.warmed_up(registry, "stored");
            }
        }

        info!(registry = %label, images = scheduled.images.len() + pulled.len(), failed = run.failed, "a scheduled warm-up has ended");
        run.ended_at = self.warm_up.clock.now().0;
        if let Err(error) = self.save(registry, scheduled, run).await {
            warn!(registry = %label, %error, "the result of a warm-up could not be saved: the previous one is shown until the next run");
        }
    }

    /// The tags that clients have pulled lately, the most pulled first. Each has its full name and its upstream.
    async fn pulled_tags(
        &self,
        id: RegistryId,
        scheduled: &Scheduled,
    ) -> Result<Vec<(String, Arc<UpstreamView>)>, MetaError> {
        let Some(days) = scheduled.pulled_days else { return Ok(Vec::new()) };

        let today = Day::of(self.warm_up.clock.now());
        let query = StatisticsQuery {
            registry: Some(id.0),
            by_upstream: true,
            by_image: true,
            most_pulled_first: true,
            ..StatisticsQuery::total(Series::Images, today.before(days).start(), today.after(1).start())
        };
        let rows = self.meta.statistics(&query, Consistency::Local).await?.rows;

        let snapshot = self.snapshots.current();
        // Clients can invent tags, which then count as failed pulls.
        let was_served = |row: &&StatisticsRow| row.counts().pulls > 0 || row.counts().tag_lookups > 0;
        let tags = rows.iter().filter(was_served).filter(|row| !row.tag.is_empty()).filter_map(|row| {
            let view = snapshot.registries.get(&id)?.upstream(UpstreamId(row.upstream?))?;
            Some((format!("{}/{}:{}", view.host, row.repository, row.tag), Arc::clone(view)))
        });
        Ok(tags.take(WARM_UP_IMAGES_MAX).collect())
    }

    /// Saves the result of a run in the registry's configuration. If the group's quota has no room for the failed
    /// images, only their number is saved.
    async fn save(&self, registry: RegistryId, scheduled: &Scheduled, run: WarmUpRun) -> Result<(), MetaError> {
        let update = |run| {
            let with_result = Scheduled { last_run: Some(run), ..scheduled.clone() };
            Command::UpdateRegistry(UpdateRegistry { warm_up: Some(Some(with_result)), ..UpdateRegistry::of(registry) })
        };

        let counted = WarmUpRun { failed: run.failed, ended_at: run.ended_at, ..WarmUpRun::default() };
        let quota = ConfigurationQuota { per_group: self.configuration_per_group, total: limits::CONFIGURATION_MAX };
        let checked = Command::Within { quota, open_shared_upstreams: false, command: Box::new(update(run)) };
        match self.meta.propose(checked).await {
            Err(MetaError::Refused(_)) => self.meta.propose(update(counted)).await.map(drop),
            saved => saved.map(drop),
        }
    }
}
