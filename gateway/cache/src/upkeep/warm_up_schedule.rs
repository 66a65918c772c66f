//! Downloads the images that virtual registries are configured to keep warm. One gateway of each region does this.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use roadstead_access::authentication::Principal;
use roadstead_api::Platform;
use roadstead_base::limits::concurrency::ConcurrencyLimits;
use roadstead_base::metadata::configuration_watch::Snapshots;
use roadstead_base::metrics::RegistryMetrics;
use roadstead_proto::configuration::ConfigurationQuota;
use roadstead_proto::configuration::registry::{RegistryId, WarmUp as Scheduled, WarmUpRun};
use roadstead_proto::limits;
use roadstead_proto::metadata::command::{Command, UpdateRegistry};
use roadstead_proto::metadata::{MetaError, MetaStore};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};

use crate::cluster::leases::Session;
use crate::warm_up::{WarmUp, WarmUpError, WarmUpRequest};

/// How often the gateway checks whether a warm-up is due.
const CHECK_EVERY: Duration = Duration::from_secs(10);
const HOUR: Duration = Duration::from_secs(3600);
/// Concurrent runs. A group may have a list for each of a thousand registries.
const RUNS_MAX: usize = 32;
const RUNS_OF_A_GROUP_MAX: usize = 4;
/// How long a run keeps its slot after its end. Its result makes all gateways load the configuration.
const PAUSE_AFTER_RUN: Duration = Duration::from_secs(1);
/// The failures of a warm-up that are logged. Those of a scheduled one are also part of the configuration, which every gateway holds.
pub const FAILURES_KEPT: usize = 10;
const ERROR_CHARACTERS_MAX: usize = 300;

#[derive(Clone)]
pub struct WarmUpSchedule {
    pub warm_up: Arc<WarmUp>,
    pub meta: Arc<dyn MetaStore>,
    pub session: Arc<Session>,
    pub snapshots: Arc<Snapshots>,
    pub metrics: RegistryMetrics,
    /// In bytes.
    pub configuration_per_group: u64,
}

/// The last warm-up of a registry. It is cancelled when this is dropped.
struct LastWarmUp {
    scheduled: Scheduled,
    began: Instant,
    task: AbortOnDropHandle<()>,
}

impl LastWarmUp {
    fn is_current(&self, scheduled: &Scheduled) -> bool {
        // A run that waits for its turn keeps its place in the queue.
        let is_due = self.task.is_finished() && self.began.elapsed() >= HOUR * scheduled.every_hours;
        self.scheduled.has_settings_of(scheduled) && !is_due
    }
}

impl WarmUpSchedule {
    /// Works until `stop`. A new or changed list is downloaded at once, and also when this gateway takes over: images that are
    /// stored cost only a request for each tag.
    pub async fn run(self, stop: CancellationToken) {
        let mut last: HashMap<RegistryId, LastWarmUp> = HashMap::new();
        let runs = ConcurrencyLimits::new(RUNS_MAX, RUNS_OF_A_GROUP_MAX);
        while stop.run_until_cancelled(tokio::time::sleep(CHECK_EVERY)).await.is_some() {
            let is_responsible = self.session.has_oldest_session(&self.session.region_members());
            let snapshot = self.snapshots.current();
            let scheduled =
                |id: &RegistryId| snapshot.registries.get(id).and_then(|view| view.registry.warm_up.as_ref());
            last.retain(|id, last| is_responsible && scheduled(id).is_some_and(|scheduled| last.is_current(scheduled)));
            for (id, view) in snapshot.registries.iter().filter(|_| is_responsible) {
                if let (Some(scheduled), false) = (&view.registry.warm_up, last.contains_key(id)) {
                    let schedule = self.clone();
                    let id = *id;
                    let list = scheduled.clone();
                    let runs = runs.clone();
                    let group = view.registry.group;
                    let task = AbortOnDropHandle::new(tokio::spawn(async move {
                        let _slot = runs.take(&group).await;
                        let _ = tokio::time::timeout(HOUR * list.every_hours, schedule.download(id, &list)).await;
                        tokio::time::sleep(PAUSE_AFTER_RUN).await;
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
        // The gateway itself needs no token.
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
        let mut stored = Vec::new();
        for name in &scheduled.images {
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
        info!(registry = %label, images = scheduled.images.len(), failed = run.failed, "a scheduled warm-up has ended");
        run.ended_at = self.warm_up.clock.now().0;
        if let Err(error) = self.save(registry, scheduled, run).await {
            warn!(registry = %label, %error, "the result of a warm-up could not be saved: the previous one is shown until the next run");
        }
    }

    /// If the configuration has no room for the failures, only their number is saved.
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
