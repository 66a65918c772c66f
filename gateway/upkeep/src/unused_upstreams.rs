//! Removes the automatic upstreams that nobody has used for 90 days. The state machine decides which ones those are.

use std::sync::Arc;
use std::time::Duration;

use roadstead_cache::cluster::clock_check::ClockCheck;
use roadstead_proto::cache::object::ProtectedImages;
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::day::Day;
use roadstead_proto::limits;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::{MetaError, MetaStore};
use roadstead_proto::records::facts::IN_USE;
use roadstead_proto::time::Timestamp;
use roadstead_records::audit::queue::AuditLog;
use roadstead_records::audit::record::ChangeRecord;
use tokio::time::sleep;
use tracing::{debug, info};

/// Pause between two upstreams, so that other metadata writes are not held up.
const STEP_PAUSE: Duration = Duration::from_millis(50);

pub struct UnusedUpstreams {
    pub meta: Arc<dyn MetaStore>,
    pub clock_check: Arc<ClockCheck>,
    pub audit: Arc<AuditLog>,
    pub protected: Vec<ProtectedImages>,
}

impl UnusedUpstreams {
    /// Examines the upstreams once a day, for ever. Only the gateway that has been in the cluster longest does this.
    pub async fn run(self) {
        let ClockCheck { clock, session, snapshots, .. } = &*self.clock_check;
        let mut completed_on = None;

        loop {
            sleep(limits::FAST_CHECK_EVERY).await;
            let today = Some(Day::of(clock.now()));
            if completed_on == today
                || session.is_unavailable()
                || !session.has_oldest_session(&session.fleet().gateways)
            {
                continue;
            }

            let unused_since = clock.now().before(IN_USE);
            let has_old = snapshots.configuration().upstreams.iter().any(|upstream| is_old(upstream, unused_since));
            // A clock that runs ahead must not make upstreams look unused.
            if has_old && self.clock_check.confirmed().await.is_none() {
                continue;
            }

            match self.remove(unused_since).await {
                Ok(()) => completed_on = today,
                Err(error) => debug!(%error, "unused upstreams could not be removed; retrying later"),
            }
        }
    }

    async fn remove(&self, unused_since: Timestamp) -> Result<(), MetaError> {
        let configuration = self.clock_check.snapshots.configuration();
        for upstream in configuration.upstreams.iter().filter(|upstream| is_old(upstream, unused_since)) {
            let command =
                Command::ExpireAutomaticUpstream { id: upstream.id, unused_since, protected: self.protected.clone() };
            if self.meta.propose(command).await? == Outcome::UpstreamExpired(true) {
                let host = &upstream.settings.name;
                info!(host, "an automatic upstream was removed, because nobody has used it for 90 days");
                let record = ChangeRecord::by_system(self.clock_check.clock.now(), "upstream.expire", "ok".to_owned());
                let record = record.about("upstream", Some(upstream.id.0), Some(host.clone()));
                self.audit.access_change(ChangeRecord { group: Some(upstream.group), ..record }, None).await;
            }
            sleep(STEP_PAUSE).await;
        }
        Ok(())
    }
}

fn is_old(upstream: &Upstream, unused_since: Timestamp) -> bool {
    upstream.settings.is_automatic() && upstream.created_at < unused_since
}
