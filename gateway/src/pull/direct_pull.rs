//! Gathers what [the decision about a direct pull](roadstead_access::authorization::direct) needs, for both entries of an
//! enforcing runner.

use http::request::Parts;
use roadstead_access::authentication::Principal;
use roadstead_access::authorization::direct::{self, DirectDecision, DirectRequest, Origin, OriginQuestion};
use roadstead_access::authorization::{AccessError, registry_access};
use roadstead_api::NO_FALLBACK_HEADER;
use roadstead_base::oci::pull_path::NO_REGISTRY;
use roadstead_cache::fetch::error::FetchError;
use roadstead_cache::first_use::{Goal, NotCreated, NotServed};
use roadstead_proto::cache::source::SourceKey;
use roadstead_proto::configuration::direct_entry::ANNOUNCES_DIRECT_ENTRY;
use roadstead_proto::configuration::registry::RegistryId;

use super::PullHandler;
use super::client_limit::client_key;
use super::error::{DirectError, PullError};
use super::request::RequestHead;
use super::route::{Operation, Pull};

/// Whether the client will try a direct entry next.
fn has_direct_entry(pull: &Pull, head: &Parts) -> bool {
    head.headers.get(NO_FALLBACK_HEADER).is_some_and(|value| value == ANNOUNCES_DIRECT_ENTRY)
        && pull.is_to_mirror
        && pull.with_host.is_none()
}

/// Whether `error` leaves open that the origin is closed to Roadstead.
fn may_be_closed(error: &PullError) -> bool {
    match error {
        PullError::UnknownNamespace { reason: Some(why), .. } => {
            means_closed(&why.reason) || matches!(why.reason, NotCreated::NeedsManifest)
        }
        PullError::UnknownNamespace { reason: None, .. } | PullError::Fetch { error: FetchError::NotFound, .. } => true,
        _ => false,
    }
}

/// Whether a host got no upstream because it has refused access, or because Roadstead may not connect to it.
fn means_closed(reason: &NotCreated) -> bool {
    matches!(
        reason,
        NotCreated::NotServed(NotServed::Refused | NotServed::NotPublic)
            | NotCreated::Ineligible(_)
            | NotCreated::BehindProxy
            | NotCreated::NeedsToken
    )
}

impl PullHandler {
    /// The error that the first entry sends in place of `error`, if the client will try its direct entry next.
    ///
    /// Engines print the error of the first entry, so that has to say why the direct pull will be refused. If it will be
    /// redirected, the result is [`DirectError::Continued`], which is no failure.
    pub(super) async fn before_direct_entry(
        &self,
        pull: &Pull,
        error: &PullError,
        principal: &Principal,
        request: RequestHead<'_>,
    ) -> Option<PullError> {
        if !has_direct_entry(pull, request.head) || error.is_about_credentials() {
            return None;
        }

        let reference = match &pull.operation {
            Operation::Manifest(_) | Operation::Blob(_) => pull.operation.reference()?,
            Operation::Tags(_) | Operation::Referrers { .. } => return None,
        };
        let is_signature = reference.tag().is_some_and(|tag| tag.subject().is_some());
        let is_image = matches!(pull.operation, Operation::Manifest(_)) && !is_signature;
        if self.own_address_of(pull, request.head).is_some() {
            return Some(DirectError::Continued { is_image: false }.into());
        }
        if !may_be_closed(error) {
            return None;
        }

        let direct = DirectRequest::new(pull.namespace.as_ref()?, &pull.repository, reference)?;
        match self.decide_direct(pull, &direct, principal, request).await.ok()? {
            DirectDecision::Redirect => Some(DirectError::Continued { is_image }.into()),
            DirectDecision::Refuse(denial) if !is_signature => {
                Some(PullError::Denied { name: pull.name(&pull.repository), denial })
            }
            DirectDecision::Refuse(_) | DirectDecision::Decline | DirectDecision::Ask(_) => None,
        }
    }

    /// Asks the origin if necessary. The result is never [`DirectDecision::Ask`].
    pub(super) async fn decide_direct(
        &self,
        pull: &Pull,
        direct: &DirectRequest,
        principal: &Principal,
        request: RequestHead<'_>,
    ) -> Result<DirectDecision, PullError> {
        let authorizer = &self.authorizer;
        let registry = authorizer.registry_of(pull).unwrap_or(NO_REGISTRY);
        // The configuration may change while the origin is asked, so each decision reads it anew.
        let decide = |origin: Option<&Origin>| -> Result<DirectDecision, PullError> {
            let snapshot = authorizer.snapshots.current();
            let anonymous_pull = authorizer.anonymous_pull.for_request(request.head);
            let renewed = principal.renewed(&snapshot);
            if renewed.name().kind != principal.name().kind {
                return Err(DirectError::Ticket.into());
            }

            match registry_access(&snapshot, &renewed, registry, anonymous_pull) {
                Ok(access) => Ok(direct::decide(&snapshot, &access, direct, origin, authorizer.clock.now())),
                Err(AccessError::UnknownRegistry) => Err(PullError::UnknownRegistry),
                Err(AccessError::SignIn) => Err(DirectError::Ticket.into()),
            }
        };

        match decide(None)? {
            DirectDecision::Ask(question) => {
                let origin = self.ask_origin(question, registry, direct, principal, request).await;
                decide(Some(&origin))
            }
            decision => Ok(decision),
        }
    }

    async fn ask_origin(
        &self,
        question: OriginQuestion,
        registry: RegistryId,
        direct: &DirectRequest,
        principal: &Principal,
        request: RequestHead<'_>,
    ) -> Origin {
        let is_closed = match question {
            OriginQuestion::NoUpstream => true,
            OriginQuestion::Upstreams(candidates) => {
                let candidates = (*candidates).for_client(&client_key(principal, request.client), None);
                self.resolver.is_closed(&candidates).await
            }
            OriginQuestion::FirstUse(wanted) => {
                let creator = self.authorizer.creator(principal, request);
                let probed = self.authorizer.first_uses.run(&wanted, &creator, Goal::Probe).await;
                probed.is_err_and(|reason| means_closed(&reason))
            }
        };
        if !is_closed {
            return Origin::NotClosed;
        }

        let key = SourceKey { registry, repository: direct.repository().clone() };
        self.resolver.sources.of(&key).await.map_or(Origin::NotClosed, |source| Origin::Closed { source })
    }
}
