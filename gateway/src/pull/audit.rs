//! Records a pull in the audit log.

use std::sync::Arc;
use std::time::Instant;

use axum::response::Response;
use roadstead_access::authentication::Principal;
use roadstead_base::headers::content_headers::DOCKER_CONTENT_DIGEST;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::name::Reference;
use roadstead_records::audit::audited_requests::is_audited;
use roadstead_records::audit::body::AuditedBody;
use roadstead_records::audit::record::{AuditedPull, PullOutcome};

use super::request::RequestHead;
use super::response::PullResponse;
use super::route::{Operation, Pull};
use super::{PullHandler, may_fall_back, respond};

impl PullHandler {
    /// The audit record of a request. `None` for lists, which are not audited.
    pub(super) fn audited_pull(
        &self,
        pull: Pull,
        name: Option<FullName>,
        principal: Principal,
        request: RequestHead<'_>,
        started: Instant,
        is_authorized: bool,
    ) -> Option<AuditedPull> {
        let may_fall_back = may_fall_back(&pull, &request.head.headers);
        let registry = self.authorizer.registry_of(&pull)?;
        let operation = pull.operation.label();
        let reference = match pull.operation {
            Operation::Manifest(reference) => reference,
            Operation::Blob(digest) => Reference::Digest(digest),
            Operation::Tags(_) | Operation::Referrers { .. } => return None,
        };

        Some(AuditedPull {
            request: request.id.clone(),
            has_access: is_authorized || self.authorizer.has_access(&principal, registry, request.head),
            principal,
            registry,
            repository: pull.repository,
            name,
            reference,
            requested: None,
            operation,
            method: request.head.method.clone(),
            client: request.client,
            may_fall_back,
            began: started,
        })
    }

    /// Wraps the body of a response, so that the pull is written to the audit log when the body ends.
    pub(super) fn audited(&self, response: PullResponse, pull: Option<AuditedPull>) -> Response<AuditedBody> {
        let PullResponse {
            response,
            cache,
            upstream,
            is_image,
            cause,
            unknown_host,
            refusal,
            warning,
            redirected_bytes,
            other_image,
        } = response;

        let status = response.status().as_u16();
        let Some(mut pull) = pull.filter(|pull| is_audited(pull, status)) else {
            return response.map(|body| AuditedBody::new(body, Arc::clone(&self.audit), None, respond::abort_cause));
        };
        if let Some(other) = other_image {
            other.rename(&mut pull);
        }

        let digest = response.headers().get(DOCKER_CONTENT_DIGEST).cloned();
        let outcome = PullOutcome {
            status,
            cache,
            upstream,
            digest,
            is_image,
            error: cause,
            unknown_host,
            refusal,
            warning,
            redirected_bytes,
        };
        response
            .map(|body| AuditedBody::new(body, Arc::clone(&self.audit), Some((pull, outcome)), respond::abort_cause))
    }
}
