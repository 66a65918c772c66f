//! The audit log's part of the space. Images never take it, and records never take that of images.

use std::time::Duration;

use roadstead_base::config::StorageLimit;
use roadstead_proto::day::Day;
use roadstead_records::audit::{AUDIT_MAX_BYTES, StoredDays};
use roadstead_storage::free_space::volume_of;
use tokio::time::{sleep, timeout};
use tracing::debug;

use super::limit::{audit_limit_of_budget, audit_limit_of_volume};
use super::{SpaceManager, owner};

/// How often the size of the log is checked. Its records of a day have a limit of their own.
const CHECK_EVERY: Duration = Duration::from_secs(600);
/// Until the gateways of the region are known, and whether a day has ended.
const CHECK_AGAIN: Duration = Duration::from_secs(1);

impl SpaceManager {
    /// Sets the limit of the audit log, and deletes the oldest records beyond it.
    pub(super) async fn limit_audit_log(&self) {
        let mut days = StoredDays::default();
        loop {
            let members = self.session.region_members();
            self.audit.space.set_limit(self.audit_limit(), members.len());
            if self.session.has_oldest_session(&members)
                && owner::check(&*self.meta, &*self.store, self.session.region()).await.is_ok()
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
