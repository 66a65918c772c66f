//! Deletes cached images according to the age limit in each group's cleanup policy.
//!
//! In each region, the longest-running gateway starts a cleanup when one is due, or when another region has begun one.
//! The metadata store selects the images to delete. It keeps images that are configured as protected, and images that a
//! rule still serves because it pins a tag or delays its updates.

use std::sync::Arc;

use roadstead_proto::cache::object::{Evicted, ProtectedImages};
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::limits;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStore};
use roadstead_proto::time::Timestamp;
use roadstead_records::audit::queue::AuditLog;
use roadstead_records::audit::record::ChangeRecord;
use roadstead_records::statistics::UsageLog;
use tracing::{debug, info};

use super::store_space::evict;
use crate::metrics::UpkeepMetrics;
use roadstead_cache::cluster::clock_check::ClockCheck;

pub struct AgeLimits {
    pub meta: Arc<dyn MetaStore>,
    /// This gateway's recent uses of cached content that are not yet written to the metadata store.
    pub usage: Arc<UsageLog>,
    pub audit: Arc<AuditLog>,
    pub clock_check: Arc<ClockCheck>,
    pub metrics: UpkeepMetrics,
    pub protected: Vec<ProtectedImages>,
}

impl AgeLimits {
    /// Checks once a minute whether a group's cleanup of old images is due. Never returns.
    pub async fn run(self) {
        self.clock_check.session.until_fleet_is_known().await;
        loop {
            if let Err(error) = self.run_due_cleanups().await {
                debug!(%error, "the age limits could not be applied; retrying later");
            }
            tokio::time::sleep(limits::CHECK_EVERY).await;
        }
    }

    /// Runs the cleanups that are due, and continues those that this region has not finished.
    async fn run_due_cleanups(&self) -> Result<(), MetaError> {
        let ClockCheck { clock, session, snapshots, .. } = &*self.clock_check;
        if !session.is_oldest_in_region() {
            return Ok(());
        }

        for policy in self.meta.configuration(Consistency::Local).await?.cleanup_policies {
            if !policy.is_due(clock.now()) && policy.unfinished_run(session.region()).is_none() {
                continue;
            }

            let group = snapshots.current().group_path(policy.group);
            let Some(confirmed) = self.clock_check.confirmed().await else {
                info!(group, "a cleanup is postponed until the bucket or an upstream confirms this gateway's clock");
                continue;
            };

            // Recent pulls are first reported to the metadata store. Otherwise the cleanup would treat their images as
            // unused.
            self.usage.send().await;
            let region = session.region().clone();
            let protected = self.protected.clone();
            let step = Command::EvictUnused { region, group: policy.group, protected, confirmed };
            let Evicted { objects, bytes, .. } = evict(&*self.meta, step).await?;

            self.metrics.evicted_objects.add(objects);
            self.metrics.evicted_bytes.add(bytes);
            if objects > 0 {
                info!(group, objects, bytes, "images that exceed the age limit of their group were evicted");
            }

            let previous_start = policy.last_run.as_ref().map(|run| run.at);
            let policies = self.meta.configuration(Consistency::Local).await?.cleanup_policies;
            let updated = policies.into_iter().find(|updated| updated.group == policy.group);
            if let Some(run) = updated.and_then(|updated| updated.last_run)
                && policy.settings.notify_on_success
                && previous_start != Some(run.at)
            {
                self.notify(policy.group, run.at).await;
            }
        }
        Ok(())
    }

    /// Writes an audit record of a finished cleanup. The record takes the place of the email that GitLab's cleanup
    /// policies send.
    async fn notify(&self, group: GroupId, at: Timestamp) {
        let record = ChangeRecord::by_system(at, "cleanup_policy.run", "ok".to_owned());
        self.audit.change(ChangeRecord { group: Some(group), ..record.about("cleanup_policy", None, None) }).await;
    }
}
