//! The pages for signing in and out.
//!
//! A session is an encrypted cookie that every gateway can read, so signing in writes nothing to the metadata store.
//! The cookie holds the visitor's API token. After a sign-in by OpenID Connect, it holds a JWT issued for the web
//! interface instead.
//!
//! Each request checks the session again. The session ends if its token is revoked, or if the rule that gave the OIDC
//! user a role is removed. It also ends with a sign-out, which is recorded in the metadata store.

mod link;
mod provider;

use std::sync::Arc;

use askama::Template;
use axum::response::{IntoResponse as _, Redirect};
use axum::routing::{get, post};
use axum::{Extension, Router};
use http::header::SET_COOKIE;
use http::{HeaderValue, StatusCode};
use roadstead_api::v1;
use roadstead_gateway::Backend;
use roadstead_proto::configuration::secret::Secret;

pub use self::link::SignInLink;
use crate::api::Api;
use crate::browser::{Browser, local_target};
use crate::components::Command;
use crate::cookie_encryption::SESSION;
use crate::error::{PageError, Result};
use crate::fields::Fields;
use crate::layout;
use crate::visit::Visit;

pub const PATH: &str = "/ui/sign-in";
pub const SIGN_OUT: &str = "/ui/sign-out";

const UNKNOWN: &str = "This token is unknown, revoked or expired, or it is a login token, which can only pull images.";
const OF_A_JOB: &str = "CI job tokens cannot be used to sign in to the web interface.";
const NOT_SIGNED_OUT: &str = "You are signed out in this browser, but the metadata store could not record that, so \
                              any copy of your session cookie is still valid. If a copy may exist, ask an admin to \
                              end your sessions.";

/// The routes for signing in and out. They work without a session cookie.
pub fn routes(link: Option<SignInLink>, backend: &Backend) -> Router {
    let routes = Router::new().route(PATH, get(show).post(with_token)).route(SIGN_OUT, post(sign_out));
    routes.merge(provider::routes()).merge(link::routes(link, backend.clock.now()))
}

#[derive(Template)]
#[template(path = "sign_in.html")]
struct SignIn<'a> {
    browser: &'a Browser,
    /// The name of the identity provider, and the link that begins a sign-in there.
    provider: Option<(String, String)>,
    refusal: Option<&'a str>,
}

fn page(browser: &Browser, refusal: Option<&str>) -> Result {
    let provider = browser.backend.provider.as_ref().map(|provider| {
        let link = Fields::of("next", browser.query.text("next")).link(provider::PATH);
        (provider.provider_name().unwrap_or_else(|| "single sign-on".to_owned()), link)
    });
    layout::render(browser, None, "Sign in", &SignIn { browser, provider, refusal })
}

async fn show(Extension(browser): Extension<Arc<Browser>>, visit: Option<Extension<Visit>>) -> Result {
    let mut response = page(&browser, None)?;

    // If the browser still has the cookie of an ended session, delete it. The cookie may hold a revoked token, and each
    // request with that token would count as a failed sign-in.
    if visit.is_none() && SESSION.get(&browser).is_some() {
        response.headers_mut().append(SET_COOKIE, SESSION.delete(&browser));
    }
    Ok(response)
}

async fn with_token(Extension(browser): Extension<Arc<Browser>>, Extension(api): Extension<Api>) -> Result {
    let token = Secret::new(browser.form.text("token"));
    let refusal = match enter(&browser, api, &token, browser.query.text("next")).await {
        Err(error) if error.status == StatusCode::UNAUTHORIZED => UNKNOWN,
        Err(error) if error.status == StatusCode::FORBIDDEN => OF_A_JOB,
        entered => return entered,
    };
    Ok((StatusCode::FORBIDDEN, page(&browser, Some(refusal))?).into_response())
}

/// Begins a session with `token`, for every sign-in method. The cookie is always a new one, which prevents session
/// fixation.
async fn enter(browser: &Browser, api: Api, token: &Secret, next: &str) -> Result {
    let api = api.transport.with_token(token);
    let caller = api.call(v1::WHOAMI).await?;
    if caller.kind == "job" {
        return Err(PageError::new(StatusCode::FORBIDDEN, OF_A_JOB));
    }

    let cookie = session_cookie(browser, caller.token_id, token)?;
    let (_, request_id) = api.transport.origin();
    browser.backend.sessions.signed_in(&caller, request_id).await;
    Ok(([(SET_COOKIE, cookie)], Redirect::to(local_target(next))).into_response())
}

/// The `Set-Cookie` value that begins a session. `token_id` is `None` for a person who signed in with OpenID Connect.
pub fn session_cookie(browser: &Browser, token_id: Option<u64>, token: &Secret) -> Result<HeaderValue> {
    let token_id = token_id.map(|id| id.to_string()).unwrap_or_default();
    SESSION.set(browser, &Secret::new(format!("{token_id} {}", token.expose())))
}

async fn sign_out(Extension(browser): Extension<Arc<Browser>>, visit: Option<Extension<Visit>>) -> Result {
    let cookie = [(SET_COOKIE, SESSION.delete(&browser))];
    if let Some(Extension(visit)) = visit {
        let (_, request_id) = visit.api.transport.origin();
        let signed_out = browser.backend.sessions.sign_out(&visit.caller, visit.session_ends_at, request_id).await;
        if signed_out.is_err() {
            let error = PageError::new(StatusCode::SERVICE_UNAVAILABLE, NOT_SIGNED_OUT);
            let page = layout::render(&browser, None, error.title(), &error)?;
            return Ok((error.status, cookie, page).into_response());
        }
    }

    Ok((cookie, Redirect::to(PATH)).into_response())
}
