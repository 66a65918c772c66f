//! Watches the images that each group uses: requests the checks that they lack, and tells webhooks what has happened to
//! them. One gateway of the cluster does this.
//!
//! The metadata announces which images have [changed](changes), and a [review] derives [events] from their present
//! state. The metadata also remembers which events each webhook has had. So an image can be reviewed any number of
//! times, and a review of all images makes up for a restart or a missed announcement.
//!
//! Each group has its own task for reviews, and each webhook its own for [delivery], so that none delays another.

mod changes;
mod delivery;
mod direct_pulls;
mod events;
mod notice;
pub mod reader;
mod repository;
mod review;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use roadstead_cache::cluster::session::Session;
use roadstead_metadata::configuration_watch::Snapshots;
use roadstead_proto::configuration::registry::{Group, GroupId};
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStore, MetaStoreExt as _};
use roadstead_proto::records::checks::CheckQueueQuery;
use roadstead_proto::records::notices::OutboxesQuery;
use roadstead_records::marks::Completeness;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;
use tracing::debug;

use self::changes::GroupSignals;
pub use self::changes::ImageChanges;
use self::delivery::Delivery;
pub use self::events::HeldTakeover;
pub use self::repository::Repository;
use self::review::Reviewer;
use crate::metrics::UpkeepMetrics;
use crate::webhook_client::WebhookClient;

/// How often the tasks look for something to do. That takes no I/O.
const TICK: Duration = Duration::from_secs(1);
const MEASURE_EVERY: Duration = Duration::from_secs(15);
/// The most queued checks of one priority among which the oldest is searched.
const MEASURED_CHECKS_MAX: u64 = 10_000;

pub struct ImagesInUse {
    pub meta: Arc<dyn MetaStore>,
    pub completeness: Arc<Completeness>,
    pub session: Arc<Session>,
    pub snapshots: Arc<Snapshots>,
    pub changes: Arc<ImageChanges>,
    pub webhooks: Arc<WebhookClient>,
    pub metrics: UpkeepMetrics,
}

/// The tasks of one group. They end when this is dropped.
struct GroupTasks {
    signals: Arc<GroupSignals>,
    _reviews: AbortOnDropHandle<()>,
    deliveries: BTreeMap<String, AbortOnDropHandle<()>>,
}

/// The longest that pulls have been waiting for a check, and that a notice has been waiting for its webhook.
#[derive(Default)]
struct Waits {
    check: Duration,
    notice: Duration,
}

fn spawn(task: impl Future<Output = ()> + Send + 'static) -> AbortOnDropHandle<()> {
    AbortOnDropHandle::new(tokio::spawn(task))
}

impl ImagesInUse {
    /// Never returns.
    pub async fn run(self) {
        tokio::join!(self.supervise(), self.measure());
    }

    fn is_responsible(&self) -> bool {
        self.session.has_oldest_session(&self.session.fleet().gateways)
    }

    /// Keeps a task running for each group that has webhooks or any checks, even inherited ones, and for each webhook.
    async fn supervise(&self) {
        let mut tasks = BTreeMap::new();
        let mut adjusted_to = None;
        loop {
            let state = (self.snapshots.current().revision, self.is_responsible());
            if adjusted_to.replace(state) != Some(state) {
                self.adjust_tasks(&mut tasks, state.1);
            }
            sleep(TICK).await;
        }
    }

    fn adjust_tasks(&self, tasks: &mut BTreeMap<GroupId, GroupTasks>, is_responsible: bool) {
        let snapshot = self.snapshots.current();
        let now = self.webhooks.clock.now();
        let is_watched = |group: &Group| {
            let has_checks = || !snapshot.policies.of(group.id).required_checks(now).is_empty();
            is_responsible && (!group.webhooks.is_empty() || has_checks())
        };
        tasks.retain(|id, _| snapshot.groups.get(id).is_some_and(is_watched));

        for group in snapshot.groups.values().filter(|group| is_watched(group)) {
            let GroupTasks { signals, deliveries, .. } = tasks.entry(group.id).or_insert_with(|| self.start(group.id));
            deliveries.retain(|name, _| group.webhooks.iter().any(|webhook| webhook.name == *name));

            for webhook in &group.webhooks {
                let start = || self.start_delivery(group.id, &webhook.name, signals);
                deliveries.entry(webhook.name.clone()).or_insert_with(start);
            }
        }
    }

    fn start(&self, group: GroupId) -> GroupTasks {
        let signals = self.changes.subscribe(group);
        let reviewer = Reviewer {
            group,
            meta: Arc::clone(&self.meta),
            completeness: Arc::clone(&self.completeness),
            snapshots: Arc::clone(&self.snapshots),
            clock: Arc::clone(&self.webhooks.clock),
            signals: Arc::clone(&signals),
        };
        GroupTasks { signals, _reviews: spawn(reviewer.run()), deliveries: BTreeMap::new() }
    }

    fn start_delivery(&self, group: GroupId, webhook: &str, signals: &Arc<GroupSignals>) -> AbortOnDropHandle<()> {
        let delivery = Delivery {
            group,
            webhook: webhook.to_owned(),
            meta: Arc::clone(&self.meta),
            snapshots: Arc::clone(&self.snapshots),
            client: Arc::clone(&self.webhooks),
            signals: Arc::clone(signals),
        };
        spawn(delivery.run())
    }

    /// Keeps the gauges for the alerts about checks and notices current.
    async fn measure(&self) {
        self.metrics.check_wait.set(0);
        self.metrics.notice_wait.set(0);
        loop {
            match self.waits().await {
                Ok(waits) => {
                    self.metrics.check_wait.set(waits.check.as_secs());
                    self.metrics.notice_wait.set(waits.notice.as_secs());
                }
                Err(error) => debug!(%error, "the check and notice queues could not be read"),
            }
            sleep(MEASURE_EVERY).await;
        }
    }

    async fn waits(&self) -> Result<Waits, MetaError> {
        let mut waits = Waits::default();
        if !self.is_responsible() {
            return Ok(waits);
        }

        let snapshot = self.snapshots.current();
        let now = self.webhooks.clock.now();
        for group in snapshot.groups.values() {
            let policy = snapshot.policies.of(group.id);
            for check in policy.required_checks(now) {
                let query = CheckQueueQuery::new(group.id, check, now, MEASURED_CHECKS_MAX);
                let awaited = self.meta.query(&query, Consistency::Local).await?.awaited();
                if let Some(since) = awaited.since {
                    waits.check = waits.check.max(now.since(since));
                }
            }

            if group.webhooks.is_empty() {
                continue;
            }
            let query = OutboxesQuery { group: group.id, webhook: None };
            for outbox in self.meta.query(&query, Consistency::Local).await?.outboxes {
                waits.notice = waits.notice.max(now.since(outbox.waiting_since().unwrap_or(now)));
            }
        }
        Ok(waits)
    }
}
