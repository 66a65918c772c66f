//! Sign-in by OpenID Connect. An encrypted cookie holds the state of the unfinished sign-in while the browser is at the
//! provider.

use std::sync::Arc;

use askama::Template;
use axum::response::{IntoResponse as _, Redirect};
use axum::routing::get;
use axum::{Extension, Router};
use http::StatusCode;
use http::header::SET_COOKIE;
use roadstead_access::authentication::identity_providers::code_flow::{SignInAttempt, SignInError};
use roadstead_proto::configuration::secret::Secret;

use crate::api::Api;
use crate::browser::Browser;
use crate::cookie_encryption::{ATTEMPT, Unsealed};
use crate::error::{PageError, Result};
use crate::fields::Fields;
use crate::layout;

/// The URL that begins a sign-in. It is opened by a link and not by a form, because the content security policy
/// `form-action 'self'` would block a form's redirect to the provider.
pub const PATH: &str = "/ui/sign-in/oidc";
const CALLBACK: &str = "/ui/sign-in/callback";

/// Maximum length of the URL to return to after the sign-in. It is stored in a cookie, and browsers drop cookies above
/// 4 KiB.
const NEXT_MAX: usize = 1000;
const CODE_MAX: usize = 8 * 1024;
const QUOTED_CHARACTERS_MAX: usize = 300;

pub fn routes() -> Router {
    Router::new().route(PATH, get(begin)).route(CALLBACK, get(finish))
}

enum Failure {
    /// The OAuth `state` in the callback does not belong to a sign-in from this browser, or the sign-in has expired.
    NoAttempt,
    /// The provider sent an error instead of a code.
    Denied(String),
    SignIn(SignInError),
}

#[derive(Template)]
#[template(path = "sign_in_failed.html")]
struct FailurePage {
    headline: String,
    advice: String,
    claims: Vec<(String, String)>,
    /// The URL that starts the sign-in again.
    again: String,
}

/// The HTTP status, the headline and the advice for the page that reports a failed sign-in.
fn explain(failure: &Failure) -> (StatusCode, String, String) {
    let (status, headline, advice) = match failure {
        Failure::NoAttempt => (
            StatusCode::BAD_REQUEST,
            "Expired sign-in",
            "The sign-in took more than 10 minutes, or was started in another tab, in another browser or at another \
             address."
                .to_owned(),
        ),
        Failure::Denied(words) => (
            StatusCode::FORBIDDEN,
            "Sign-in denied",
            format!("The identity provider responded with “{words}”. Unless you cancelled, send this to an admin."),
        ),
        Failure::SignIn(SignInError::NoProvider { issuer, client_id }) => (
            StatusCode::SERVICE_UNAVAILABLE,
            "Single sign-on not configured",
            format!(
                "Ask an admin to sign in with a token and add an identity provider in Settings. It needs the issuer \
                 {issuer}, the audience {client_id} and a sign-in rule."
            ),
        ),
        Failure::SignIn(SignInError::Unavailable(_)) => (
            StatusCode::BAD_GATEWAY,
            "Identity provider unavailable",
            "This is not a problem with your account, and you can still sign in with a token. The gateway’s log has \
             the details."
                .to_owned(),
        ),
        Failure::SignIn(SignInError::Refused(code)) if code == "invalid_grant" => (
            StatusCode::FORBIDDEN,
            "Sign-in rejected",
            "The identity provider responded with “invalid_grant”: the sign-in has expired or was used before."
                .to_owned(),
        ),
        Failure::SignIn(SignInError::Refused(code)) => (
            StatusCode::BAD_GATEWAY,
            "Single sign-on error",
            format!(
                "The identity provider responded with “{code}”. This is not a problem with your account. Ask an admin \
                 to check the client ID and the client secret."
            ),
        ),
        Failure::SignIn(SignInError::IdToken(reason)) => (
            StatusCode::BAD_GATEWAY,
            "Invalid ID token",
            format!(
                "Roadstead rejected the provider’s ID token: {reason}. Ask an admin to check the provider’s settings \
                 and the gateway’s clock."
            ),
        ),
        Failure::SignIn(SignInError::NoRule { name, .. }) => (
            StatusCode::FORBIDDEN,
            "Access denied",
            format!(
                "No sign-in rule gives you access as {name}. Ask an admin to add one in Settings, and send them the \
                 claims below."
            ),
        ),
    };
    (status, headline.to_owned(), advice)
}

fn failure_page(browser: &Browser, failure: Failure, next: &str) -> Result {
    let (status, headline, advice) = explain(&failure);
    let claims = match failure {
        Failure::SignIn(SignInError::NoRule { claims, .. }) => claims,
        _ => Vec::new(),
    };

    let page = FailurePage { headline, advice, claims, again: Fields::of("next", next).link(PATH) };
    Ok((status, layout::render(browser, None, "Not signed in", &page)?).into_response())
}

async fn begin(Extension(browser): Extension<Arc<Browser>>) -> Result {
    let provider = browser.backend.provider.as_ref().ok_or_else(PageError::not_found)?;
    let next = browser.query.text("next");
    let next = if next.len() <= NEXT_MAX { next } else { "" };

    let (url, attempt) = match provider.begin(format!("{}{CALLBACK}", browser.base_url)).await {
        Ok(begun) => begun,
        Err(error) => return failure_page(&browser, Failure::SignIn(error), next),
    };

    let content = Secret::new(serde_json::to_string(&(attempt, next)).map_err(PageError::internal)?);
    let cookie = ATTEMPT.set(&browser, &content)?;
    Ok(([(SET_COOKIE, cookie)], Redirect::to(url.as_str())).into_response())
}

async fn finish(Extension(browser): Extension<Arc<Browser>>, Extension(api): Extension<Api>) -> Result {
    let provider = browser.backend.provider.as_ref().ok_or_else(PageError::not_found)?;
    let query = &browser.query;

    let parse = |cookie: Unsealed| serde_json::from_str::<(SignInAttempt, String)>(cookie.content.expose()).ok();
    let attempt = ATTEMPT.get(&browser).and_then(parse);
    // Checking `state` prevents login CSRF: another site can send the browser here with the code of its own account,
    // but it does not know the state.
    let Some((attempt, next)) = attempt.filter(|(attempt, _)| attempt.state == query.text("state")) else {
        return failure_page(&browser, Failure::NoAttempt, "");
    };

    let code = query.text("code");
    let mut response = if code.is_empty() || code.len() > CODE_MAX {
        let words = query.optional("error_description").or_else(|| query.optional("error")).unwrap_or_default();
        failure_page(&browser, Failure::Denied(words.chars().take(QUOTED_CHARACTERS_MAX).collect()), &next)?
    } else {
        let (client, request) = api.transport.origin();
        match provider.finish(&attempt, code, client, request).await {
            Ok(token) => super::enter(&browser, api, &token, &next).await?,
            Err(error) => failure_page(&browser, Failure::SignIn(error), &next)?,
        }
    };

    response.headers_mut().append(SET_COOKIE, ATTEMPT.delete(&browser));
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_says_who_can_correct_it_and_names_no_internal_address() {
        for (error, status, part) in [
            (SignInError::Unavailable("10.0.0.7 is unreachable".into()), 502, "The gateway’s log"),
            (SignInError::Refused("invalid_client".into()), 502, "check the client ID"),
            (SignInError::Refused("invalid_grant".into()), 403, "was used before"),
            (SignInError::NoRule { name: "ada".into(), claims: Vec::new() }, 403, "as ada. Ask an admin"),
        ] {
            let (found, _, advice) = explain(&Failure::SignIn(error));
            assert_eq!(found, status, "{advice}");
            assert!(advice.contains(part) && !advice.contains("10.0.0.7"), "{advice}");
        }
    }
}
