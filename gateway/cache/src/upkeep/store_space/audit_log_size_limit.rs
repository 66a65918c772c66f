//! The audit log's part of the space. Images never take it, and records never take that of images.

use std::time::Duration;

use roadstead_base::config::StorageLimit;
use roadstead_proto::day::Day;
use roadstead_records::audit::{AUDIT_MAX_BYTES, StoredDays};
use roadstead_storage::free_space::{Volume, volume_of};
use tokio::time::{sleep, timeout};
use tracing::debug;

use super::SpaceManager;
use super::eviction_thresholds::{VOLUME_IN_USE, percent};

/// Share of the audit log in percent: what images leave free, because no layers are stored above 95 %.
const AUDIT_PART: u64 = 5;
/// How often the size of the log is checked. Its records of a day have a limit of their own.
const CHECK_EVERY: Duration = Duration::from_secs(600);
/// Until the gateways of the region are known, and whether a day has ended.
const CHECK_AGAIN: Duration = Duration::from_secs(1);

/// What the audit log may take of a budget.
fn audit_limit_of_budget(budget: u64) -> u64 {
    percent(budget, AUDIT_PART)
}

/// What the audit log may take of a volume. Other files make no difference, so that they do not displace records.
fn audit_limit_of_volume(volume: Volume) -> u64 {
    audit_limit_of_budget(percent(volume.total, VOLUME_IN_USE))
}

impl SpaceManager {
    /// Sets the limit of the audit log, and deletes the oldest records beyond it.
    pub(super) async fn limit_audit_log(&self) {
        let mut days = StoredDays::default();
        loop {
            let members = self.session.region_members();
            self.audit.space.set_limit(self.audit_limit(), members.len());
            if self.session.has_oldest_session(&members)
                && self.scrubber.owner.check().await.is_ok()
                && let Err(error) = self.audit.apply(&mut days).await
            {
                debug!(%error, "the size of the audit log could not be checked");
            }
            if members.is_empty() {
                sleep(CHECK_AGAIN).await;
            } else {
                drop(timeout(CHECK_EVERY, self.until_another_day()).await);
            }
        }
    }

    async fn until_another_day(&self) {
        let today = Day::of(self.audit.clock.now());
        while Day::of(self.audit.clock.now()) == today {
            sleep(CHECK_AGAIN).await;
        }
    }

    fn audit_limit(&self) -> u64 {
        match &self.settings.limit {
            StorageLimit::Budget(bytes) => audit_limit_of_budget(*bytes),
            StorageLimit::Volume(path) => volume_of(path).map_or(AUDIT_MAX_BYTES, audit_limit_of_volume),
            StorageLimit::Unlimited => AUDIT_MAX_BYTES,
        }
    }
}
