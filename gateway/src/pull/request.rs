//! The parts of a request that handlers need, and the response that they return.

use std::net::IpAddr;

use axum::response::Response;
use http::HeaderValue;
use http::header::AUTHORIZATION;
use http::request::Parts;
use roadstead_access::authentication::credentials::{CredentialKind, Presented};
use roadstead_access::authorization::RuleRefusal;
use roadstead_base::headers::cache_status::CacheStatus;
use roadstead_base::http_server::{Authorized, IncomingRequest};
use roadstead_proto::configuration::registry::UpstreamId;

/// The parts of a request that handlers need: all but its body.
#[derive(Debug, Clone, Copy)]
pub struct RequestHead<'a> {
    pub(super) head: &'a Parts,
    /// Appears in all log lines for this request.
    pub(super) id: &'a HeaderValue,
    pub(super) client: IpAddr,
    pub(super) authorized: &'a Authorized,
}

impl RequestHead<'_> {
    /// Whether the request has a JWT. Clients use a JWT until it is refused, so a refused JWT is not a failed sign-in.
    pub(super) fn has_jwt(&self) -> bool {
        let credentials = self.head.headers.get(AUTHORIZATION).and_then(|value| Presented::parse(value.to_str().ok()?));
        credentials.is_some_and(|credentials| CredentialKind::of(credentials.secret().expose()) == CredentialKind::Jwt)
    }
}

impl<'a> From<&'a IncomingRequest> for RequestHead<'a> {
    fn from(request: &'a IncomingRequest) -> Self {
        let IncomingRequest { head, id, client, authorized, .. } = request;
        Self { head, id, client: *client, authorized }
    }
}

/// A response with what is logged about it.
pub(super) struct PullResponse {
    pub(super) response: Response,
    pub(super) cache: &'static str,
    /// The upstream that the content came from.
    pub(super) upstream: Option<UpstreamId>,
    pub(super) is_image: bool,
    /// Why the pull failed.
    pub(super) cause: Option<String>,
    pub(super) refusal: Option<Box<RuleRefusal>>,
    /// The bytes that the client is sent to the object store for.
    pub(super) redirected_bytes: u64,
}

impl PullResponse {
    pub(super) fn new(response: Response, status: CacheStatus, upstream: Option<UpstreamId>) -> Self {
        Self { cache: status.label(), upstream, ..Self::without_content(response) }
    }

    pub(super) fn without_content(response: Response) -> Self {
        Self {
            response,
            cache: "none",
            upstream: None,
            is_image: false,
            cause: None,
            refusal: None,
            redirected_bytes: 0,
        }
    }
}
