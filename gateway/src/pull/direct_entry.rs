//! Answers at the [direct entry](roadstead_proto::configuration::direct_entry) of enforcing runners: with a redirect to the
//! origin or with an error, and never with content.
//!
//! It never asks a client to sign in, because containerd would then send the job's password for the origin. It records only
//! redirects. Every other pull has just failed at the first entry, which has recorded it.

use std::time::Instant;

use axum::body::Body;
use axum::response::Response;
use http::header::{ACCEPT, CACHE_CONTROL, LOCATION, WARNING};
use http::request::Parts;
use http::{HeaderValue, Method, StatusCode};
use roadstead_access::authentication::{AuthenticatedPrincipal, Principal};
use roadstead_access::authorization::direct::{DirectDecision, DirectRequest};
use roadstead_access::authorization::split_prefix;
use roadstead_api::DIRECT_CACHE_STATUS;
use roadstead_base::headers::content_headers::DOCKER_CONTENT_DIGEST;
use roadstead_base::http_server::{Authentication, IncomingRequest, request_body};
use roadstead_base::oci::pull_path::{self, ApiBase};
use roadstead_proto::configuration::direct_entry::{
    ANONYMOUS_TICKET, BEFORE_ORIGIN_HEADER, DIRECT_PATH, TICKET_HEADER,
};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::Reference;

use super::client_limit::client_key;
use super::error::{DirectError, PullError, render};
use super::request::RequestHead;
use super::response::{NO_CONTENT, PullResponse};
use super::route::{self, Operation, Pull, PullRequest, RouteError};
use super::{PullHandler, log_level, origin_url, respond};

/// Whether a request is for the direct entry. If an origin gives an upload a relative address, containerd continues it at
/// Roadstead's host without the entry's path, but with its headers.
pub(crate) fn is_for_direct_entry(head: &Parts) -> bool {
    below_entry(head.uri.path()).is_some() || (is_upload(head) && head.headers.contains_key(TICKET_HEADER))
}

/// Splits a path into the part that selects the registry, and the part that follows the entry's own.
fn below_entry(path: &str) -> Option<(ApiBase, &str)> {
    let (base, rest) = ApiBase::split(path);
    Some((base, rest.strip_prefix(DIRECT_PATH).filter(|rest| rest.starts_with('/'))?))
}

fn is_upload(head: &Parts) -> bool {
    matches!(head.method, Method::POST | Method::PUT | Method::PATCH)
}

/// Whether a push asks if the origin has its manifest. It accepts just that manifest's type, and a pull all that it knows.
fn is_part_of_push(head: &Parts) -> bool {
    let accepted = head.headers.get(ACCEPT).and_then(|value| value.to_str().ok()?.split_once(", "));
    head.method == Method::HEAD && accepted.is_some_and(|(_, others)| others == "*/*")
}

/// Whether an error would let the engine get a manifest from the origin. Most versions of containerd and Docker heed
/// `capabilities` only when they resolve a name, and try every host in the file to download what they have resolved.
fn would_fall_back(head: &Parts) -> bool {
    let reference = head.uri.path().rsplit_once("/manifests/").map(|(_, reference)| reference);
    head.method == Method::GET
        && head.headers.contains_key(BEFORE_ORIGIN_HEADER)
        && reference.is_some_and(|reference| reference.parse::<Digest>().is_ok())
}

/// Only a success keeps an engine from trying the next host. It then finds the manifest missing, and the pull fails.
fn empty_manifest() -> Response {
    let warning = "299 - \"Roadstead has not served this manifest; `roadstead why IMAGE` shows the reason\"";
    let mut response = Response::new(Body::empty());
    response.headers_mut().insert(WARNING, HeaderValue::from_static(warning));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

fn redirect(location: &str) -> Result<Response, PullError> {
    let location = HeaderValue::from_str(location).map_err(|_| PullError::Route(RouteError::Unknown))?;
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::TEMPORARY_REDIRECT;
    response.headers_mut().insert(LOCATION, location);
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

/// Rules are about pulls, so every upload goes to its origin.
fn redirect_upload(head: &Parts) -> Result<Response, PullError> {
    let (host, query) = head.uri.query().and_then(origin_url::split_query).ok_or(DirectError::PushWithoutHost)?;
    let origin = origin_url::of_host(&host).ok_or(DirectError::NoHost)?;
    let path = below_entry(head.uri.path()).map_or(head.uri.path(), |(_, path)| path);
    if !path.starts_with('/') {
        return Err(PullError::Route(RouteError::Unknown));
    }
    redirect(&format!("{origin}{path}{query}"))
}

impl PullHandler {
    /// Handles a request for which [`is_for_direct_entry`] holds.
    pub(crate) async fn serve_direct(&self, mut incoming: IncomingRequest) -> Response {
        let started = Instant::now();
        let body = std::mem::take(&mut incoming.body);
        let request = RequestHead::from(&incoming);

        let (cache, response) = match self.answer_direct(request, body, started).await {
            Ok(response) if response.status().is_redirection() => (DIRECT_CACHE_STATUS, response),
            Ok(response) => (NO_CONTENT, response),
            Err(_) if would_fall_back(request.head) => (NO_CONTENT, empty_manifest()),
            Err(error) => (NO_CONTENT, render(&error, request.id)),
        };
        self.metrics.answered("direct", response.status().as_u16(), cache, started.elapsed());
        log_level::answered(request, response.status(), cache);
        response
    }

    async fn answer_direct(
        &self,
        request: RequestHead<'_>,
        body: Body,
        started: Instant,
    ) -> Result<Response, PullError> {
        let head = request.head;
        let principal = self.holder_of_ticket(head)?;
        // Origins see tickets, so their holders get no more room than strangers.
        let client = client_key(&principal, request.client);
        let _slots = self.authorizer.unfinished.admit(&client, Authentication::Anonymous, &head.headers)?;

        if is_upload(head) {
            request_body::discard(body).await;
            return redirect_upload(head);
        }

        let (base, path) = below_entry(head.uri.path()).ok_or(PullError::Route(RouteError::Unknown))?;
        match route::parse(&head.method, &format!("{base}{path}"), head.uri.query()).map_err(PullError::Route)? {
            PullRequest::Ping(_) => Ok(respond::ping()),
            PullRequest::Pull(pull) => self.redirect_pull(pull, principal, request, started).await,
        }
    }

    fn holder_of_ticket(&self, head: &Parts) -> Result<Principal, PullError> {
        let ticket = head.headers.get(TICKET_HEADER).and_then(|value| value.to_str().ok());
        let snapshot = self.authorizer.snapshots.current();
        if ticket == Some(ANONYMOUS_TICKET) {
            let is_admitted = self.authorizer.anonymous_pull.for_request(head).is_possible()
                || snapshot.registries.values().any(|view| view.registry.anonymous_pull);
            return if is_admitted { Ok(Principal::Anonymous) } else { Err(DirectError::Ticket.into()) };
        }

        let now = self.authorizer.clock.now();
        let token = ticket.and_then(|ticket| snapshot.tokens.of_ticket(ticket.parse().ok()?));
        let token = token.filter(|token| token.expires_at.is_none_or(|end| now < end)).ok_or(DirectError::Ticket)?;
        if !self.authorizer.snapshots.contact().accepts_tokens_for_pulls() {
            return Err(PullError::Disconnected);
        }
        Ok(Principal::Authenticated(AuthenticatedPrincipal::of_token(token)))
    }

    async fn redirect_pull(
        &self,
        pull: Pull,
        principal: Principal,
        request: RequestHead<'_>,
        started: Instant,
    ) -> Result<Response, PullError> {
        // The job chooses the image's name, which must not select a registry with other rules.
        let host = pull.namespace.as_ref().filter(|_| pull.is_to_mirror).ok_or(DirectError::NoHost)?;
        let (kind, reference) = match &pull.operation {
            Operation::Manifest(reference) => ("manifests", reference.clone()),
            Operation::Blob(digest) => ("blobs", Reference::Digest(*digest)),
            Operation::Tags(_) | Operation::Referrers { .. } => return Err(DirectError::Declined.into()),
        };
        let path = format!("/v2/{}/{kind}/{reference}", pull.repository);

        if let Some(own) = self.own_address_of(&pull, request.head) {
            return redirect(&format!("{own}{path}"));
        }

        let origin = origin_url::of_host(host).ok_or(DirectError::NoHost)?;
        let direct = DirectRequest::new(host, &pull.repository, reference).ok_or(DirectError::NoHost)?;
        match self.decide_direct(&pull, &direct, &principal, request).await? {
            DirectDecision::Redirect => {}
            DirectDecision::Refuse(denial) => {
                // A push goes on after a 404 for its HEAD, and so does a search for signatures. Neither gets anything.
                let is_signature = direct.reference().tag().is_some_and(|tag| tag.subject().is_some());
                if request.head.method == Method::HEAD || is_signature {
                    return Err(DirectError::Withheld(denial).into());
                }
                return Err(PullError::Denied { name: pull.name(&pull.repository), denial });
            }
            DirectDecision::Decline | DirectDecision::Ask(_) => return Err(DirectError::Declined.into()),
        }

        let mut response = redirect(&format!("{origin}{path}"))?;
        let is_image = kind == "manifests" && direct.reference().tag().is_none_or(|tag| tag.subject().is_none());
        if !is_image || is_part_of_push(request.head) {
            return Ok(response);
        }

        if let Some(Ok(digest)) = direct.reference().digest().map(|digest| digest.to_string().parse()) {
            response.headers_mut().insert(DOCKER_CONTENT_DIGEST, digest);
        }
        let pull = Pull { repository: direct.repository().clone(), ..pull };
        let audited = self.audited_pull(pull, Some(direct.full_name()), principal, request, started, true);
        Ok(self
            .audited(PullResponse { cache: DIRECT_CACHE_STATUS, ..PullResponse::without_content(response) }, audited)
            .map(axum::body::Body::new))
    }

    /// Roadstead's address, if the image is named with that and a prefix. The engine then pulls it like any other client.
    pub(super) fn own_address_of(&self, pull: &Pull, head: &Parts) -> Option<String> {
        let own = origin_url::of_own_host(pull.namespace.as_ref()?, &self.authorizer.public_url.of(head))?;
        let has_prefix = split_prefix(&self.authorizer.snapshots.current(), &pull.repository, None, None).is_some()
            || matches!(pull_path::split(pull.repository.as_str()), Ok((Some(_), _)));
        has_prefix.then_some(own)
    }
}
