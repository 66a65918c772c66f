//! Runs the indexer of the audit log on the gateway that manages the region's store.

use std::error::Error;
use std::sync::Arc;

use roadstead_base::telemetry::log_limit::LogLimit;
use roadstead_proto::limits;
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::SpaceManager;

impl SpaceManager {
    /// Never returns.
    pub(super) async fn index_audit_log(&self) {
        let mut indexer = self.audit_reader.indexer(Arc::clone(&self.audit.clock));
        let failures = LogLimit::new();
        loop {
            if !self.session.is_oldest_in_region() {
                sleep(limits::FAST_CHECK_EVERY).await;
                continue;
            }
            if self.scrubber.owner.check().await.is_err() {
                sleep(limits::SLOW_CHECK_EVERY).await;
                continue;
            }

            let began = Instant::now();
            let pause = match indexer.step().await {
                // A backlog takes at most half a core from the pulls.
                Ok(true) => began.elapsed(),
                Ok(false) => limits::SLOW_CHECK_EVERY,
                Err(error) => {
                    if failures.allows() {
                        let error = &error as &dyn Error;
                        warn!(error, "the audit log could not be indexed, so searches may be slow; retrying later");
                    }
                    limits::SLOW_CHECK_EVERY
                }
            };
            sleep(pause).await;
        }
    }
}
