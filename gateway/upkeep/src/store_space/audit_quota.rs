//! Limits the audit log's share of the object store. Images and audit records never displace each other.

use roadstead_base::config::StorageLimit;
use roadstead_proto::day::Day;
use roadstead_proto::limits;
use roadstead_records::audit::{AUDIT_MAX_BYTES, StoredDays};
use tokio::time::{sleep, timeout};
use tracing::debug;

use super::eviction_thresholds::{VOLUME_IN_USE, percent};
use super::{SpaceManager, measure_volume};

/// The audit log's share of the store, in percent. Images cannot take this space, because no layers are stored once the
/// store is 95 % full.
const AUDIT_PART: u64 = 5;

impl SpaceManager {
    /// Sets the limit of the audit log, and deletes the oldest records beyond it.
    pub(super) async fn limit_audit_log(&self) {
        let mut days = StoredDays::default();
        loop {
            let members = self.session.region_members();
            self.audit.space.set_limit(self.audit_limit().await, members.len());
            if self.session.has_oldest_session(&members)
                && self.scrubber.owner.check().await.is_ok()
                && let Err(error) = self.audit.apply(&mut days).await
            {
                debug!(%error, "the size of the audit log could not be checked");
            }

            if members.is_empty() {
                sleep(limits::FAST_CHECK_EVERY).await;
            } else {
                // The size is checked only rarely. In between, a separate limit on the bytes per day bounds the audit
                // log's growth.
                drop(timeout(limits::SLOW_CHECK_EVERY, self.until_another_day()).await);
            }
        }
    }

    async fn until_another_day(&self) {
        let today = Day::of(self.audit.clock.now());
        while Day::of(self.audit.clock.now()) == today {
            sleep(limits::FAST_CHECK_EVERY).await;
        }
    }

    /// The size limit of the audit log. On a volume, it is based on the total size and not on the free space, so audit
    /// records are not deleted when other files fill the volume.
    async fn audit_limit(&self) -> u64 {
        let budget = match &self.settings.limit {
            StorageLimit::Budget(bytes) => Some(*bytes),
            StorageLimit::Volume(path) => {
                measure_volume(path).await.ok().map(|volume| percent(volume.total, VOLUME_IN_USE))
            }
            StorageLimit::Unlimited => None,
        };
        budget.map_or(AUDIT_MAX_BYTES, |budget| percent(budget, AUDIT_PART))
    }
}
