//! Creates the upstream for a pull whose host has none yet, or says why it gets none.

use std::sync::Arc;

use http::request::Parts;
use roadstead_access::authentication::Principal;
use roadstead_access::authorization::{Candidates, FirstUse};
use roadstead_base::config::AnonymousPull;
use roadstead_base::http_server::Authentication;
use roadstead_cache::first_use::{Creator, Goal, NotCreated};
use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::configuration::registry::RegistryId;
use roadstead_proto::image::namespace::Namespace;

use super::authorizer::PullAuthorizer;
use super::client_limit::client_key;
use super::error::{NoUpstream, PullError};
use super::reports_denied_access;
use super::request::RequestHead;
use super::route::{Operation, Pull};

/// The error for a host without an upstream. `reason` is `None` if the registry creates no upstreams.
pub(super) fn no_upstream(
    snapshot: &Snapshot,
    pull: &Pull,
    head: &Parts,
    registry_id: RegistryId,
    host: Namespace,
    reason: Option<NotCreated>,
) -> PullError {
    let Some(view) = snapshot.registries.get(&registry_id) else { return PullError::UnknownRegistry };
    let argument = snapshot.registry_argument(registry_id);
    let reason = reason.map(|reason| {
        let message = reason.message(&host, &argument);
        Box::new(NoUpstream { reason, message, reports_denied_access: reports_denied_access(pull, &head.headers) })
    });

    if pull.with_host.is_some() {
        return PullError::UnknownHost(host, argument, reason);
    }
    let registry = Arc::clone(&view.label);
    PullError::UnknownNamespace { registry_id, registry, namespace: host, has_path: pull.registry.is_some(), reason }
}

impl PullAuthorizer {
    pub(super) fn creator(&self, principal: &Principal, request: RequestHead<'_>) -> Creator {
        // Any client can send the headers of a local request. Only with the setting `Local` can no other one arrive.
        let is_on_this_machine =
            self.anonymous_pull == AnonymousPull::Local || request.client.to_canonical().is_loopback();
        Creator {
            principal: principal.clone(),
            address: Some(request.client),
            is_local: is_on_this_machine && AnonymousPull::Local.for_request(request.head).is_possible(),
            request: Some(request.id.clone()),
        }
    }

    /// Creates the upstream that a pull needs, and then lists the pull's candidates.
    pub(super) async fn create_upstream(
        &self,
        pull: &Pull,
        wanted: FirstUse,
        principal: &Principal,
        request: RequestHead<'_>,
    ) -> Result<Candidates, PullError> {
        let authentication = match principal {
            Principal::Authenticated(_) => Authentication::SignedIn,
            Principal::Anonymous => Authentication::Anonymous,
        };
        let _slots =
            self.unfinished.admit(&client_key(principal, request.client), authentication, &request.head.headers)?;

        let goal = match pull.operation {
            Operation::Manifest(_) | Operation::Tags(_) => Goal::Create,
            Operation::Blob(_) | Operation::Referrers { .. } => Goal::CatchUp,
        };
        let Err(reason) = self.first_uses.run(&wanted, &self.creator(principal, request), goal).await else {
            return self.authorize(pull, request).await.1;
        };

        Err(match wanted.if_unavailable {
            Some(denial) if !reason.is_temporary() => PullError::Denied { name: pull.name(&pull.repository), denial },
            _ => {
                let (registry, host) = (wanted.registry.id, wanted.host.name().clone());
                no_upstream(&self.snapshots.current(), pull, request.head, registry, host, Some(reason))
            }
        })
    }
}
