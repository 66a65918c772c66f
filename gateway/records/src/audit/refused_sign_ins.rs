//! Refused sign-ins, by client. The first one is logged and recorded in the audit log at once, later ones are
//! summed up once a minute. Attempts are not limited: tokens are too long to be guessed, and a limit would let a client
//! lock out the others at its address.

use std::net::IpAddr;
use std::sync::Arc;

use http::HeaderValue;
use parking_lot::Mutex;
use roadstead_api::PrincipalLine;
use roadstead_base::headers::client_address::ClientNetwork;
use roadstead_base::memory::bounded_cache::Cache;
use roadstead_proto::clock::Clock;
use roadstead_proto::limits;
use roadstead_proto::time::Monotonic;
use tracing::warn;

use crate::audit::queue::AuditLog;
use crate::audit::record::{ChangeRecord, UNKNOWN};
use crate::audit::repeated_events::MERGE_FOR;

#[derive(Default)]
struct RefusalCount {
    recorded_at: Option<Monotonic>,
    /// The number of refused sign-ins since `recorded_at`.
    refused: u64,
}

/// Counts refused sign-ins by client, and records them in the audit log at most once a minute for each client.
pub struct RefusedSignIns {
    by_client: Cache<ClientNetwork, Arc<Mutex<RefusalCount>>>,
    audit: Arc<AuditLog>,
    clock: Arc<dyn Clock>,
}

impl RefusedSignIns {
    pub fn new(audit: Arc<AuditLog>, clock: Arc<dyn Clock>) -> Self {
        Self { by_client: Cache::new(limits::NEGATIVE_ANSWERS_MAX), audit, clock }
    }

    /// Records a refused sign-in.
    pub async fn add(&self, client: IpAddr, request: &HeaderValue) {
        let now = self.clock.monotonic();
        let count = self.by_client.get_or_default(&client.into());
        let times = {
            let mut count = count.lock();
            count.refused += 1;
            let is_due = count.recorded_at.is_none_or(|at| now.since(at) >= MERGE_FOR);
            if !is_due {
                return;
            }

            count.recorded_at = Some(now);
            std::mem::take(&mut count.refused)
        };

        warn!(%client, times, ?request, "sign-ins with wrong credentials were refused");
        let outcome = format!("wrong credentials were refused, {times} since the last record");
        let record = ChangeRecord {
            request: request.clone(),
            principal: PrincipalLine { kind: UNKNOWN.to_owned(), name: client.to_string(), ..Default::default() },
            ..ChangeRecord::by_system(self.clock.now(), "sign_in", outcome)
        };
        self.audit.change(record).await;
    }
}
