//! Records in the audit log when an upstream refuses its stored credentials. Until these are changed, nothing new is
//! pulled from it.

use std::sync::Arc;

use http::HeaderValue;
use roadstead_api::{ObjectLine, PrincipalLine};
use roadstead_proto::clock::Clock;
use roadstead_records::audit::log::AuditLog;
use roadstead_records::audit::record::ChangeRecord;
use roadstead_upstream::authentication::refused_password_backoff::RefusedCredentials;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

pub async fn run(
    mut refusals: mpsc::UnboundedReceiver<RefusedCredentials>,
    audit: Arc<AuditLog>,
    clock: Arc<dyn Clock>,
    stop: CancellationToken,
) {
    while let Some(Some(refused)) = stop.run_until_cancelled(refusals.recv()).await {
        let RefusedCredentials { upstream, group, name, status, .. } = refused;
        let record = ChangeRecord {
            at: clock.now(),
            request: HeaderValue::from_static("-"),
            principal: PrincipalLine::system(),
            group: Some(group),
            action: "upstream.sign_in".to_owned(),
            object: ObjectLine { kind: "upstream".to_owned(), id: Some(upstream.0), name: Some(name) },
            related: Vec::new(),
            fields: Vec::new(),
            changes: Vec::new(),
            rules: None,
            outcome: format!("the upstream refused its stored credentials ({status})"),
        };
        audit.change(record).await;
    }
}
