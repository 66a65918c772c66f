//! Authenticates a request, or answers it with a challenge.

use http::header::{HOST, WWW_AUTHENTICATE};
use http::{HeaderMap, StatusCode};

use super::caller::{Caller, after_scheme, basic};
use super::route::Route;
use super::token::{IssuedTokens, TokenStatus};
use crate::content::Content;
use crate::registry::answer::Answer;
use crate::registry::{Auth, TokenAuth, TokenRefusal};

const UNAUTHORIZED_PAGE: &str = "<!doctype html><html><title>401 Unauthorized</title><h1>Unauthorized</h1></html>";

/// Returns the caller, or the answer that refuses the request.
pub(crate) fn authenticate(
    auth: &Auth,
    tokens: &IssuedTokens,
    headers: &HeaderMap,
    scheme: &str,
    route: &Route,
) -> Result<Caller, Box<Answer>> {
    match auth {
        Auth::None => Ok(Caller::Anonymous),
        Auth::Basic(expected) if basic(headers).as_ref() == Some(expected) => Ok(Caller::SignedIn),
        Auth::Basic(_) => Err(Box::new(unauthorized("Basic realm=\"synthetic\""))),
        Auth::Token(auth) => {
            let action = if matches!(route, Route::Tags { .. }) { &auth.list_action } else { "pull" };
            let access = route.repository().map(|name| format!("{name}:{action}"));
            let access = access.as_deref();

            let error = match after_scheme(headers, "bearer").map(|token| tokens.verify(token, access)) {
                _ if auth.refuses_blob_head && matches!(route, Route::Blob { head: true, .. }) => None,
                Some(TokenStatus::Valid(caller)) => return Ok(caller),
                Some(TokenStatus::Insufficient) if auth.refusal == TokenRefusal::LaterForbidden => {
                    let message = "caller does not have the required capabilities";
                    return Err(Box::new(Answer::error(StatusCode::FORBIDDEN, "FORBIDDEN", message)));
                }
                Some(TokenStatus::Insufficient) => Some("insufficient_scope"),
                Some(TokenStatus::Foreign) => match auth.foreign_token {
                    Some(status) => return Err(Box::new(Answer::refused(status))),
                    None => Some("invalid_token"),
                },
                Some(TokenStatus::Expired) => Some("invalid_token"),
                None => None,
            };

            let challenge = challenge(auth, headers, scheme, access, error);
            if auth.html_challenge && *route == Route::Ping {
                let page = Content::literal(UNAUTHORIZED_PAGE);
                let answer = Answer::new(StatusCode::UNAUTHORIZED, "text/html; charset=utf-8", page);
                return Err(Box::new(answer.with(WWW_AUTHENTICATE, &challenge)));
            }
            Err(Box::new(unauthorized(&challenge)))
        }
    }
}

/// The host by which the client addresses this server.
pub(crate) fn host(headers: &HeaderMap) -> &str {
    headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or("127.0.0.1")
}

fn challenge(auth: &TokenAuth, headers: &HeaderMap, scheme: &str, access: Option<&str>, error: Option<&str>) -> String {
    let host = host(headers);
    let realm_host = auth.realm_host.as_ref().map(|name| match host.rsplit_once(':') {
        Some((_, port)) => format!("{name}:{port}"),
        None => name.clone(),
    });
    let host = realm_host.as_deref().unwrap_or(host);

    let path = &auth.realm;
    let mut challenge = format!("Bearer realm=\"{scheme}://{host}{path}\"");
    let service = (!auth.service.is_empty()).then_some(auth.service.as_str());
    let scope = auth.challenge_scope.clone().or_else(|| access.map(|access| format!("repository:{access}")));
    for (name, value) in [("service", service), ("scope", scope.as_deref()), ("error", error)] {
        if let Some(value) = value {
            challenge.push_str(&format!(",{name}=\"{value}\""));
        }
    }
    challenge
}

fn unauthorized(challenge: &str) -> Answer {
    Answer::error(StatusCode::UNAUTHORIZED, "UNAUTHORIZED", "authentication required").with(WWW_AUTHENTICATE, challenge)
}
