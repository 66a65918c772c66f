//! Downloads each registry's listed images and its tags in use on a schedule, so that they are cached before clients pull them.
//! One gateway of each region does this.
//!
//! A run handles one image at a time, to be polite to upstreams. It has its interval to finish, and reports what it had to
//! leave out. Tags in use are ordered by their last revalidation, so the next run begins with those that were left out.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use roadstead_access::authentication::Principal;
use roadstead_api::Platform;
use roadstead_base::config::AnonymousPull;
use roadstead_base::limits::concurrency::ConcurrencyLimits;
use roadstead_metadata::configuration_watch::Snapshots;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::configuration::ConfigurationQuota;
use roadstead_proto::configuration::registry::{RegistryId, WarmUp as Scheduled, WarmUpRun};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::limits;
use roadstead_proto::metadata::command::{Command, UpdateRegistry};
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStore, MetaStoreExt as _};
use roadstead_proto::records::facts::InUseQuery;
use roadstead_proto::text::counted;
use roadstead_proto::time::{DAY, HOUR, Timestamp};
use roadstead_records::metrics::RegistryMetrics;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};

use roadstead_cache::cluster::session::Session;
use roadstead_cache::warm_up::{WarmImage, WarmUp, WarmUpError, WarmUpRequest};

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

/// A tag that clients have pulled lately.
struct PulledTag {
    /// The full name, with the tag.
    name: String,
    upstream: Arc<UpstreamView>,
    /// The digest of the tag that clients have pulled last.
    digest: Digest,
    last_used_at: Timestamp,
    /// When the upstream last confirmed the tag. Zero if the tag is no longer cached.
    checked_at: Timestamp,
}

/// The images that a run has not stored.
#[derive(Default)]
struct Failures {
    count: u64,
    /// The first images that were tried and have failed.
    first: Vec<(String, WarmUpError)>,
    out_of_time: u64,
    out_of_rate_budget: u64,
}

impl Failures {
    fn add(&mut self, image: &str, error: WarmUpError) {
        self.count += 1;
        match error {
            WarmUpError::OutOfTime => self.out_of_time += 1,
            WarmUpError::RateBudget => self.out_of_rate_budget += 1,
            error if self.first.len() < FAILURES_KEPT => self.first.push((image.to_owned(), error)),
            _ => {}
        }
    }

    /// What is logged and saved. The images that were left out are summed up by reason, and come first, so that other
    /// failures cannot hide them.
    fn summary(self) -> Vec<(String, WarmUpError)> {
        let left_out = [(self.out_of_time, WarmUpError::OutOfTime), (self.out_of_rate_budget, WarmUpError::RateBudget)];

        let mut summary = Vec::new();
        for (images, reason) in left_out {
            if images > 0 {
                summary.push((counted(images, "image"), reason));
            }
        }
        summary.extend(self.first);
        summary.truncate(FAILURES_KEPT);
        summary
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
                        schedule.download(id, &list).await;
                        sleep(PAUSE_AFTER_RUN).await;
                    }));
                    last.insert(id, LastWarmUp { scheduled: scheduled.clone(), began: Instant::now(), task });
                }
            }
        }
    }

    async fn download(&self, registry: RegistryId, scheduled: &Scheduled) {
        let deadline = Instant::now() + HOUR * scheduled.every_hours;
        let platforms: Vec<Platform> = scheduled.platforms.iter().filter_map(|text| text.parse().ok()).collect();
        let label =
            self.snapshots.current().registries.get(&registry).map(|view| Arc::clone(&view.label)).unwrap_or_default();
        // The gateway itself requests these images, and has no token. So anonymous pulls are allowed here, whatever the
        // registry's setting.
        let request = WarmUpRequest {
            principal: &Principal::Anonymous,
            anonymous_pull: AnonymousPull::On,
            registry,
            platforms: &platforms,
        };

        let mut failures = Failures::default();
        let mut report_failure = |image: &str, error: WarmUpError| {
            self.metrics.warmed_up(registry, "failed");
            failures.add(image, error);
        };

        let pulled = self.pulled_tags(registry, scheduled).await.unwrap_or_else(|error| {
            report_failure("the tags in use", WarmUpError::Metadata(error.to_string()));
            Vec::new()
        });
        let mut images: Vec<(&str, Option<&PulledTag>)> = Vec::new();
        images.extend(scheduled.images.iter().map(|name| (name.as_str(), None)));
        images.extend(pulled.iter().map(|tag| (tag.name.as_str(), Some(tag))));

        let mut stored = Vec::new();
        for (name, tag) in images {
            match self.download_image(request, name, tag, deadline).await {
                Ok(image) => stored.push((name, image)),
                Err(error) => report_failure(name, error),
            }
        }

        for (name, image) in stored {
            if Instant::now() < deadline && self.warm_up.is_deleted(&image).await {
                report_failure(name, WarmUpError::Deleted);
            } else {
                self.metrics.warmed_up(registry, "stored");
            }
        }

        let ended_at = self.warm_up.clock.now();
        let mut run = WarmUpRun { failed: failures.count, ended_at, ..WarmUpRun::default() };
        for (image, error) in failures.summary() {
            warn!(registry = %label, image = image.as_str(), error = error.detail(), "failed to warm an image; the \
                 next scheduled warm-up retries it");
            run.images.push(image);
            run.errors.push(error.to_string().chars().take(ERROR_CHARACTERS_MAX).collect());
        }

        info!(registry = %label, images = scheduled.images.len() + pulled.len(), failed = run.failed, "a scheduled warm-up has ended");
        if let Err(error) = self.save(registry, scheduled, run).await {
            warn!(registry = %label, %error, "the result of a warm-up could not be saved: the previous one is shown until the next run");
        }
    }

    /// Downloads one image before `deadline`. `pulled` is `None` for an image of the schedule's list.
    async fn download_image(
        &self,
        request: WarmUpRequest<'_>,
        name: &str,
        pulled: Option<&PulledTag>,
        deadline: Instant,
    ) -> Result<WarmImage, WarmUpError> {
        if Instant::now() >= deadline {
            return Err(WarmUpError::OutOfTime);
        }
        if pulled.is_some_and(|tag| self.warm_up.client.is_rate_budget_low(&tag.upstream)) {
            return Err(WarmUpError::RateBudget);
        }

        let in_time = match pulled {
            Some(tag) => timeout_at(deadline, self.warm_up.tag_in_use(request, name, tag.digest)).await,
            None => timeout_at(deadline, self.warm_up.image(request, name, |_| ())).await,
        };
        in_time.unwrap_or(Err(WarmUpError::OutOfTime))
    }

    /// The tags of all images that the registry's group has pulled lately from the registry's upstreams, the least
    /// recently revalidated first.
    async fn pulled_tags(&self, id: RegistryId, scheduled: &Scheduled) -> Result<Vec<PulledTag>, MetaError> {
        let Some(days) = scheduled.pulled_days else { return Ok(Vec::new()) };
        let Some(registry) = self.snapshots.current().registries.get(&id).cloned() else { return Ok(Vec::new()) };

        let now = self.warm_up.clock.now();
        let mut by_name: BTreeMap<String, PulledTag> = BTreeMap::new();
        let mut query =
            InUseQuery { group: registry.registry.group, name: None, now, with_platforms: true, after: None };
        loop {
            let page = self.meta.query(&query, Consistency::Local).await?;
            for image in &page.images {
                let Some(upstream) = registry.upstream(image.upstream) else { continue };
                if now.since(image.last_used_at) > DAY * days {
                    continue;
                }

                for tag in &image.facts.tags {
                    // A tag that has moved appears with each of its digests.
                    let name = format!("{}/{}:{tag}", upstream.host, image.repository);
                    if by_name.get(&name).is_some_and(|other| other.last_used_at >= image.last_used_at) {
                        continue;
                    }

                    let cached = image.tag_entries.iter().find(|cached| cached.tag == *tag);
                    let pulled = PulledTag {
                        name: name.clone(),
                        upstream: Arc::clone(upstream),
                        digest: image.facts.digest,
                        last_used_at: image.last_used_at,
                        checked_at: cached.map_or(Timestamp(0), |cached| cached.entry.checked_at),
                    };
                    by_name.insert(name, pulled);
                }
            }

            query.after = page.next;
            if query.after.is_none() {
                break;
            }
        }

        let mut tags: Vec<PulledTag> = by_name.into_values().collect();
        tags.sort_by_key(|tag| tag.checked_at);
        Ok(tags)
    }

    /// Saves the result of a run in the registry's configuration. If the group's quota has no room for the failed
    /// images, only their number is saved.
    async fn save(&self, registry: RegistryId, scheduled: &Scheduled, run: WarmUpRun) -> Result<(), MetaError> {
        let update = |run| {
            let with_result = Scheduled { last_run: Some(run), ..scheduled.clone() };
            Command::UpdateRegistry(UpdateRegistry { warm_up: Some(Some(with_result)), ..UpdateRegistry::of(registry) })
        };

        let count_only = WarmUpRun { failed: run.failed, ended_at: run.ended_at, ..WarmUpRun::default() };
        let quota = ConfigurationQuota { per_group: self.configuration_per_group, total: limits::CONFIGURATION_MAX };
        let checked = Command::Within {
            quota,
            open_shared_upstreams: false,
            if_unchanged_since: None,
            remembers_removals: true,
            keeps_cooldowns: true,
            searched_max: None,
            command: Box::new(update(run)),
        };
        match self.meta.propose(checked).await {
            Err(MetaError::Refused(_)) => self.meta.propose(update(count_only)).await.map(drop),
            saved => saved.map(drop),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_failures_do_not_hide_the_images_that_were_left_out() {
        let mut failures = Failures::default();
        for _ in 0..20 {
            failures.add("team/app:1", WarmUpError::Unconfirmed);
        }
        for _ in 0..1500 {
            failures.add("team/app:2", WarmUpError::OutOfTime);
        }
        assert_eq!(failures.count, 1520);

        let summary = failures.summary();
        assert_eq!(summary.len(), FAILURES_KEPT);
        assert_eq!([summary[0].0.as_str(), summary[1].0.as_str()], ["1,500 images", "team/app:1"]);
        assert!(matches!(summary[0].1, WarmUpError::OutOfTime));
    }
}
