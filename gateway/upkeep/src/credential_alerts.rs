//! Records in the audit log when an upstream refuses its stored credentials. Until the credentials are changed, nothing
//! new is pulled from that upstream.

use std::sync::Arc;

use roadstead_api::ObjectLine;
use roadstead_proto::clock::Clock;
use roadstead_records::audit::queue::AuditLog;
use roadstead_records::audit::record::ChangeRecord;
use roadstead_upstream::authentication::refused_password_backoff::RefusedCredentials;
use tokio::sync::mpsc;

pub async fn run(
    mut refusals: mpsc::UnboundedReceiver<RefusedCredentials>,
    audit: Arc<AuditLog>,
    clock: Arc<dyn Clock>,
) {
    while let Some(refused) = refusals.recv().await {
        let RefusedCredentials { upstream, group, name, status, .. } = refused;
        let record = ChangeRecord {
            group: Some(group),
            object: ObjectLine { kind: "upstream".to_owned(), id: Some(upstream.0), name: Some(name) },
            ..ChangeRecord::by_system(
                clock.now(),
                "upstream.sign_in",
                format!("the upstream refused its stored credentials ({status})"),
            )
        };
        audit.change(record).await;
    }
}
