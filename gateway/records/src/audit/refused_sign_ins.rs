//! Records refused sign-ins. A client's first one in a minute gets a record of its own, and its others share one.
//! Attempts are not limited: tokens are too long to be guessed, and a limit would let a client lock out the others at its
//! address.

use std::net::IpAddr;
use std::sync::Arc;

use http::HeaderValue;
use roadstead_access::authentication::AuthenticatedPrincipal;
use roadstead_access::authentication::outdated_secrets::{RejectedToken, Rejection};
use roadstead_api::{PrincipalLine, UNKNOWN_PRINCIPAL};
use roadstead_base::telemetry::log_limit::LogLimit;
use roadstead_proto::clock::Clock;
use tracing::warn;

use super::queue::{AuditLog, QueuedEvent};
use super::record::ChangeRecord;

pub struct RefusedSignIns {
    audit: Arc<AuditLog>,
    clock: Arc<dyn Clock>,
    warnings: LogLimit,
}

impl RefusedSignIns {
    pub fn new(audit: Arc<AuditLog>, clock: Arc<dyn Clock>) -> Self {
        Self { audit, clock, warnings: LogLimit::new() }
    }

    /// Records a refused sign-in. Like a pull, it never waits for the audit log. `rejected` is the token whose outdated
    /// secret the client has sent, if it is known.
    pub fn add(&self, client: IpAddr, request: &HeaderValue, rejected: Option<&RejectedToken>) {
        if self.warnings.allows() {
            warn!(%client, ?request, "sign-ins with wrong credentials were refused; the audit log has all of them");
        }

        let mut record = ChangeRecord {
            request: request.clone(),
            principal: PrincipalLine {
                kind: UNKNOWN_PRINCIPAL.to_owned(),
                name: client.to_string(),
                ..Default::default()
            },
            ..ChangeRecord::by_system(self.clock.now(), "sign_in", "wrong credentials were refused".to_owned())
        };
        if let Some(RejectedToken { token, reason }) = rejected {
            let outcome = match reason {
                Rejection::Expired(_) => "the token has expired",
                Rejection::Rotated => "the token has been rotated, and its previous secret was refused",
                Rejection::Revoked => "the token has been revoked",
            };
            record.principal = AuthenticatedPrincipal::of_token(token).name().into();
            record.group = Some(token.group);
            record.change.outcome = outcome.to_owned();
            record.change.client = Some(client.to_string());
        }
        self.audit.send(QueuedEvent::Change(Box::new(record)));
    }
}
