//! The token endpoint of the synthetic registry, and the record of issued tokens.

use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use http::request::Parts;
use http::{Method, StatusCode};
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::Instant;

use crate::content::mix;
use crate::registry::answer::Answer;
use crate::registry::requests::caller::{Caller, basic};
use crate::registry::{Credentials, TokenAuth, TokenField, TokenRefusal};

/// The lifetime of a token in seconds if the token response has no `expires_in`. The token specification defines this
/// default.
const DEFAULT_LIFETIME: u64 = 60;

/// The result of checking a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TokenStatus {
    Valid(Caller),
    /// Revoked or expired.
    Expired,
    /// Not issued by this server.
    Foreign,
    /// Issued, but not for this repository.
    Insufficient,
}

/// The prefix of every token issued here.
const TOKEN_PREFIX: &str = "synthetic.";

#[derive(Debug)]
struct IssuedToken {
    caller: Caller,
    /// What the token grants, as `<repository>:<action>` strings such as `library/alpine:pull`.
    access: BTreeSet<String>,
    expires: Instant,
}

#[derive(Debug, Default)]
pub(crate) struct IssuedTokens {
    issued: Mutex<HashMap<String, IssuedToken>>,
    next: AtomicU64,
}

impl IssuedTokens {
    /// Revokes all tokens issued so far.
    pub(crate) fn revoke_all(&self) {
        self.issued.lock().clear();
    }

    pub(super) fn verify(&self, token: &str, access: Option<&str>) -> TokenStatus {
        match self.issued.lock().get(token) {
            None if token.starts_with(TOKEN_PREFIX) => TokenStatus::Expired,
            None => TokenStatus::Foreign,
            Some(issued) if issued.expires <= Instant::now() => TokenStatus::Expired,
            Some(issued) if access.is_none_or(|access| issued.access.contains(access)) => {
                TokenStatus::Valid(issued.caller)
            }
            Some(_) => TokenStatus::Insufficient,
        }
    }

    fn issue(&self, caller: Caller, access: BTreeSet<String>, lifetime: Duration) -> String {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let token = format!("{TOKEN_PREFIX}{number}.{:016x}", mix(number.wrapping_add(1)));
        let issued = IssuedToken { caller, access, expires: Instant::now() + lifetime };
        self.issued.lock().insert(token.clone(), issued);
        token
    }
}

/// The parameters of a token request.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct TokenParams {
    service: Option<String>,
    scopes: Vec<String>,
    user: Option<String>,
    password: Option<String>,
}

impl TokenParams {
    /// Parses the query of a `GET` or the form of a `POST`.
    pub(crate) fn parse(form: &str) -> Self {
        let mut params = Self::default();
        for (name, value) in url::form_urlencoded::parse(form.as_bytes()) {
            match &*name {
                "service" => params.service = Some(value.into_owned()),
                // Clients send one parameter per scope on GET, but a list in one parameter is accepted too.
                "scope" => params.scopes.extend(value.split_whitespace().map(str::to_owned)),
                "username" => params.user = Some(value.into_owned()),
                "password" => params.password = Some(value.into_owned()),
                _ => {}
            }
        }
        params
    }

    fn credentials(&self) -> Option<Credentials> {
        Some(Credentials::new(self.user.clone()?, self.password.clone()?))
    }

    /// The key under which the request counters record this token request: its scopes, joined by spaces.
    pub(crate) fn key(&self) -> String {
        self.scopes.join(" ")
    }

    /// The repositories that the request asks for, each with an action.
    fn access(&self) -> impl Iterator<Item = (&str, &str)> {
        let scopes = self.scopes.iter().filter_map(|scope| scope.strip_prefix("repository:")?.rsplit_once(':'));
        scopes.flat_map(|(name, actions)| actions.split(',').map(move |action| (name, action)))
    }
}

pub(crate) fn answer(
    auth: &TokenAuth,
    issued_tokens: &IssuedTokens,
    head: &Parts,
    params: &TokenParams,
    exists: &dyn Fn(&str) -> bool,
) -> Answer {
    let post = head.method == Method::POST;
    if post && let Some(status) = auth.post {
        let status = StatusCode::from_u16(status).unwrap_or(StatusCode::METHOD_NOT_ALLOWED);
        return Answer::error(status, "UNSUPPORTED", "the token endpoint does not support POST");
    }
    if !auth.service.is_empty() && params.service.as_deref() != Some(&auth.service) {
        return Answer::error(StatusCode::BAD_REQUEST, "UNSUPPORTED", "unknown service");
    }

    let credentials = basic(&head.headers).or_else(|| if post { params.credentials() } else { None });
    let is_user = credentials.is_some() && credentials == auth.credentials;
    if !is_user && (credentials.is_some() || !auth.anonymous) {
        return Answer::refused(401);
    }

    let is_allowed = |(name, _): &(&str, &str)| {
        let is_hidden = auth.missing_is_private && !exists(name);
        !is_hidden && (is_user || !auth.private.contains(*name))
    };
    let (granted, refused): (Vec<_>, Vec<_>) = params.access().partition(is_allowed);
    match auth.refusal {
        TokenRefusal::Unauthorized if !refused.is_empty() => return Answer::refused(401),
        TokenRefusal::Forbidden if !refused.is_empty() => return Answer::refused(403),
        _ => {}
    }

    let lifetime = Duration::from_secs(auth.expires_in.unwrap_or(DEFAULT_LIFETIME));
    let caller = if is_user { Caller::SignedIn } else { Caller::Anonymous };
    let token = issued_tokens.issue(
        caller,
        granted.iter().map(|(name, action)| format!("{name}:{action}")).collect(),
        lifetime,
    );

    let mut body = json!({});
    // A `POST` request (the OAuth 2 flow) gets the token only as `access_token`, whatever `auth.field` says.
    if auth.field != TokenField::AccessToken && !post {
        body["token"] = json!(token);
    }
    if auth.field != TokenField::Token || post {
        body["access_token"] = json!(token);
    }
    if let Some(seconds) = auth.expires_in {
        body["expires_in"] = json!(seconds);
    }
    Answer::json(StatusCode::OK, &body)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scopes_are_parsed_from_repeated_parameters_and_lists() {
        let params = TokenParams::parse(
            "service=s&scope=repository%3Aa%2Fb%3Apull&scope=repository:c:pull,push+repository:d:push",
        );
        assert_eq!(params.service.as_deref(), Some("s"));
        assert_eq!(params.access().collect::<Vec<_>>(), [("a/b", "pull"), ("c", "pull"), ("c", "push"), ("d", "push")]);
        assert_eq!(params.key(), "repository:a/b:pull repository:c:pull,push repository:d:push");
    }

    #[test]
    fn a_token_is_valid_for_its_repositories_until_it_expires() {
        let issued_tokens = IssuedTokens::default();
        let valid = issued_tokens.issue(Caller::SignedIn, ["a".to_owned()].into(), Duration::from_secs(60));
        let expired = issued_tokens.issue(Caller::Anonymous, ["a".to_owned()].into(), Duration::ZERO);
        assert_eq!(issued_tokens.verify(&valid, Some("a")), TokenStatus::Valid(Caller::SignedIn));
        assert_eq!(issued_tokens.verify(&valid, None), TokenStatus::Valid(Caller::SignedIn));
        assert_eq!(issued_tokens.verify(&valid, Some("b")), TokenStatus::Insufficient);
        assert_eq!(issued_tokens.verify(&expired, Some("a")), TokenStatus::Expired);
        assert_eq!(issued_tokens.verify("ghp_secret", None), TokenStatus::Foreign);
        issued_tokens.revoke_all();
        assert_eq!(issued_tokens.verify(&valid, Some("a")), TokenStatus::Expired);
    }
}
