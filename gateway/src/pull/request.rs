//! The parts of a pull request that handlers need.

use std::net::IpAddr;

use http::HeaderValue;
use http::header::AUTHORIZATION;
use http::request::Parts;
use roadstead_access::authentication::credential_kind::CredentialKind;
use roadstead_access::authentication::credentials::PresentedCredentials;
use roadstead_base::http_server::{Authorized, IncomingRequest};

/// The parts of a request that handlers need: all but its body.
#[derive(Debug, Clone, Copy)]
pub struct RequestHead<'a> {
    pub(super) head: &'a Parts,
    /// The request ID, which appears in all log lines for this request.
    pub(super) id: &'a HeaderValue,
    pub(super) client: IpAddr,
    pub(super) authorized: &'a Authorized,
}

/// Whether the request's credentials are a JWT. A refused JWT does not count as a failed sign-in, because clients
/// normally keep using one until it has expired and is refused.
pub(super) fn has_jwt(head: &Parts) -> bool {
    credentials(head).is_some_and(|sent| CredentialKind::of(sent.secret().expose()) == CredentialKind::Jwt)
}

/// `None` if the request has no credentials, or malformed ones.
pub(super) fn credentials(head: &Parts) -> Option<PresentedCredentials> {
    PresentedCredentials::parse(head.headers.get(AUTHORIZATION)?.to_str().ok()?)
}

impl<'a> From<&'a IncomingRequest> for RequestHead<'a> {
    fn from(request: &'a IncomingRequest) -> Self {
        let IncomingRequest { head, id, client, authorized, .. } = request;
        Self { head, id, client: *client, authorized }
    }
}
