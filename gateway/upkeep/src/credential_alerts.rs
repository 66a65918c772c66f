//! Records in the audit log when an upstream refuses its stored credentials. Until the credentials are changed, nothing
//! new is pulled from that upstream.

use std::sync::Arc;

use roadstead_proto::clock::Clock;
use roadstead_records::audit::queue::AuditLog;
use roadstead_records::audit::record::ChangeRecord;
use roadstead_upstream::authentication::credential_guard::RefusedCredentials;
use tokio::sync::mpsc;

pub async fn run(
    mut refusals: mpsc::UnboundedReceiver<RefusedCredentials>,
    audit: Arc<AuditLog>,
    clock: Arc<dyn Clock>,
) {
    while let Some(refused) = refusals.recv().await {
        let RefusedCredentials { upstream, group, name, status, .. } = refused;
        let outcome = format!("the upstream refused its stored credentials ({status})");
        let record = ChangeRecord::by_system(clock.now(), "upstream.sign_in", outcome);
        let record = record.about("upstream", Some(upstream.0), Some(name));
        audit.change(ChangeRecord { group: Some(group), ..record }).await;
    }
}
