//! Keeps the facts about digests within each group's quota, which is `entries_per_group`.
//!
//! When a group comes close to the quota, the longest-running gateway removes the rows of digests that were never served.
//! Rows of images in use are never removed. If they fill the quota, new digests cannot be checked.
//! [`crate::limit_watch`] warns before that.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use roadstead_cache::cluster::session::Session;
use roadstead_metadata::configuration_watch::Snapshots;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::limits;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::query::{Consistency, FactsCountQuery};
use roadstead_proto::metadata::{MetaError, MetaStore, MetaStoreExt as _};
use tokio::time::{Instant, sleep};
use tracing::debug;

use crate::metrics::UpkeepMetrics;

/// The share of the quota, in percent, from which a group's rows are examined.
const NEARLY_FULL: u64 = 90;
/// The least time between two examinations of a group. Each reads all of its rows.
const EXAMINE_EVERY: Duration = Duration::from_hours(1);
/// The pause between two batches, which leaves time for other commands.
const STEP_PAUSE: Duration = Duration::from_millis(100);

pub struct FactsQuota {
    pub meta: Arc<dyn MetaStore>,
    pub session: Arc<Session>,
    pub snapshots: Arc<Snapshots>,
    pub metrics: UpkeepMetrics,
    /// The most digests about which one group may have facts.
    pub limit: u64,
}

impl FactsQuota {
    /// Never returns.
    pub async fn run(self) {
        let mut examined_at = HashMap::new();
        loop {
            self.metrics.incomplete_recalls.set(self.snapshots.current().incomplete_recalls);
            if let Err(error) = self.enforce(&mut examined_at).await {
                debug!(%error, "the quotas for digest records could not be checked");
            }
            sleep(limits::CHECK_EVERY).await;
        }
    }

    async fn enforce(&self, examined_at: &mut HashMap<GroupId, Instant>) -> Result<(), MetaError> {
        if !self.session.has_oldest_session(&self.session.fleet().gateways) {
            return Ok(());
        }

        let groups: Vec<GroupId> = self.snapshots.current().groups.values().map(|group| group.id).collect();
        for group in groups {
            let count = self.meta.query(&FactsCountQuery(group), Consistency::Local).await?;
            let used = count.rows.saturating_mul(100) / self.limit.max(1);

            let is_due = examined_at.get(&group).is_none_or(|at| at.elapsed() >= EXAMINE_EVERY);
            let has_other_limit = count.limit != 0 && count.limit != self.limit;
            if has_other_limit || (used >= NEARLY_FULL && is_due) {
                self.reduce(group).await?;
                examined_at.insert(group, Instant::now());
            }
        }

        Ok(())
    }

    async fn reduce(&self, group: GroupId) -> Result<(), MetaError> {
        let limit = self.limit;
        let mut after = None;
        while let Outcome::UnusedDropped { next: Some(next) } =
            self.meta.propose(Command::LimitFacts { group, limit, after }).await?
        {
            after = Some(next);
            sleep(STEP_PAUSE).await;
        }
        Ok(())
    }
}
