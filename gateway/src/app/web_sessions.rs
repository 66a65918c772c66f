//! Records the beginning and the end of sessions of the web interface. A session is identified by its caller and its
//! expiry.

use std::sync::Arc;

use http::HeaderValue;
use roadstead_api::{Caller, PrincipalLine};
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::query::{Consistency, SignOutQuery};
use roadstead_proto::metadata::{MetaError, MetaStore, MetaStoreExt as _};
use roadstead_proto::time::Timestamp;
use roadstead_records::audit::queue::AuditLog;
use roadstead_records::audit::record::ChangeRecord;

/// Records sign-ins and sign-outs of the web interface, and tells whether a session was signed out.
#[derive(Clone)]
pub struct WebSessions {
    pub(super) meta: Arc<dyn MetaStore>,
    pub(super) audit: Arc<AuditLog>,
    pub(super) clock: Arc<dyn Clock>,
}

impl WebSessions {
    /// Records a sign-in to the web interface. This writes only to the audit log, so that operators can sign in while
    /// the metadata has no quorum.
    pub async fn signed_in(&self, caller: &Caller, request: &HeaderValue) {
        self.record("sign_in", caller, request, "ok".to_owned()).await;
    }

    /// Signs a user out of the web interface at all gateways. `caller` and the expiry time `ends_at` identify the
    /// browser session.
    pub async fn sign_out(&self, caller: &Caller, ends_at: Timestamp, request: &HeaderValue) -> Result<(), MetaError> {
        let result = self.meta.propose(Command::SignOut { owner: caller.identity(), ends_at }).await;
        let outcome = match &result {
            Ok(_) => "ok".to_owned(),
            Err(error) => error.without_addresses(),
        };
        self.record("sign_out", caller, request, outcome).await;
        result.map(drop)
    }

    pub async fn is_signed_out(&self, caller: &Caller, ends_at: Timestamp) -> Result<bool, MetaError> {
        self.meta.query(&SignOutQuery { owner: caller.identity(), ends_at }, Consistency::Local).await
    }

    /// Marks a single-use sign-in link as used, for all gateways. Returns whether it was still unused. The check and
    /// the write are not atomic, so two simultaneous requests may both succeed.
    pub async fn use_link(&self, caller: &Caller, ends_at: Timestamp) -> Result<bool, MetaError> {
        let owner = format!("link {}", caller.identity());
        let query = SignOutQuery { owner: owner.clone(), ends_at };
        if self.meta.query(&query, Consistency::Local).await? {
            return Ok(false);
        }

        self.meta.propose(Command::SignOut { owner, ends_at }).await?;
        Ok(true)
    }

    async fn record(&self, action: &str, caller: &Caller, request: &HeaderValue, outcome: String) {
        let Caller { kind, name, subject, token_id, group_id, .. } = caller.clone();
        let record = ChangeRecord {
            request: request.clone(),
            principal: PrincipalLine { kind, id: token_id, name, subject },
            group: Some(GroupId(group_id)),
            ..ChangeRecord::by_system(self.clock.now(), action, outcome)
        };
        self.audit.change(record).await;
    }
}
