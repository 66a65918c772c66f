//! Records the beginning and the end of sessions of the web interface. A session is known by its caller and its expiry.

use std::sync::Arc;

use http::HeaderValue;
use roadstead_api::{Caller, ObjectLine, PrincipalLine};
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::{MetaError, MetaStore};
use roadstead_proto::time::Timestamp;
use roadstead_records::audit::log::AuditLog;
use roadstead_records::audit::record::ChangeRecord;

/// See the module documentation.
#[derive(Clone)]
pub struct WebSessions {
    pub(super) meta: Arc<dyn MetaStore>,
    pub(super) audit: Arc<AuditLog>,
    pub(super) clock: Arc<dyn Clock>,
}

impl WebSessions {
    /// Writes only to the audit log, so that operators can sign in while the metadata has no quorum.
    pub async fn signed_in(&self, caller: &Caller, request: &HeaderValue) {
        self.record("sign_in", caller, request, "ok".to_owned()).await;
    }

    /// Ends a session at all gateways.
    pub async fn sign_out(&self, caller: &Caller, ends_at: Timestamp, request: &HeaderValue) -> Result<(), MetaError> {
        let result = self.meta.propose(Command::SignOut { owner: caller.identity(), ends_at }).await;
        let outcome = result.as_ref().map_or_else(MetaError::without_addresses, |_| "ok".to_owned());
        self.record("sign_out", caller, request, outcome).await;
        result.map(drop)
    }

    pub async fn is_signed_out(&self, caller: &Caller, ends_at: Timestamp) -> Result<bool, MetaError> {
        self.meta.is_signed_out(caller.identity(), ends_at).await
    }

    /// Uses up a sign-in link at all gateways, and returns whether it was unused. The check and the write are two steps, so
    /// requests of the same moment may both succeed.
    pub async fn use_link(&self, caller: &Caller, ends_at: Timestamp) -> Result<bool, MetaError> {
        let owner = format!("link {}", caller.identity());
        if self.meta.is_signed_out(owner.clone(), ends_at).await? {
            return Ok(false);
        }
        self.meta.propose(Command::SignOut { owner, ends_at }).await.map(|_| true)
    }

    async fn record(&self, action: &str, caller: &Caller, request: &HeaderValue, outcome: String) {
        let Caller { kind, name, subject, token_id, group_id, .. } = caller.clone();
        let record = ChangeRecord {
            at: self.clock.now(),
            request: request.clone(),
            principal: PrincipalLine { kind, id: token_id, name, subject },
            group: Some(GroupId(group_id)),
            action: action.to_owned(),
            object: ObjectLine::default(),
            related: Vec::new(),
            fields: Vec::new(),
            changes: Vec::new(),
            rules: None,
            outcome,
        };
        self.audit.change(record).await;
    }
}
