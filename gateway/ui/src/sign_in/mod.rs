//! The pages that begin and end a session.
//!
//! | file | what it decides or holds |
//! |---|---|
//! | `mod.rs` | the sign-in page, sign-in by token, and sign-out |
//! | `provider` | sign-in by OpenID Connect, and what a visitor reads when it fails |
//! | `link` | the link of the first start, which signs the operator in once |

mod link;
mod provider;

use std::sync::Arc;

use askama::Template;
use axum::response::{IntoResponse as _, Redirect};
use axum::routing::{get, post};
use axum::{Extension, Router};
use http::StatusCode;
use http::header::SET_COOKIE;
use roadstead_gateway::Backend;
use roadstead_gateway::api::Caller;
use roadstead_proto::domain::secret::Secret;

pub use self::link::SignInLink;
use crate::api::Api;
use crate::browser::{Browser, local_target};
use crate::components::Command;
use crate::error::Result;
use crate::fields::Fields;
use crate::layout;
use crate::sealed_cookie::SESSION;
use crate::signed_out::SignedOut;
use crate::visit::Visit;

pub const PATH: &str = "/ui/sign-in";

const UNKNOWN: &str =
    "This token is unknown, revoked or expired. Login tokens, which are for pulls only, do not sign in here.";
const OF_A_JOB: &str = "This is the token of a CI job. It does not sign in here.";

/// Routes that need no session.
pub fn routes(link: Option<SignInLink>, backend: &Backend, signed_out: Arc<SignedOut>) -> Router {
    let routes = Router::new().route(PATH, get(show).post(with_token));
    let routes = routes.route("/ui/sign-out", post(sign_out).layer(Extension(signed_out)));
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

fn page(backend: &Backend, browser: &Browser, refusal: Option<&str>) -> Result {
    let provider = backend.provider.as_ref().map(|provider| {
        let link = Fields::default().with("next", browser.query.text("next")).link(provider::PATH);
        (provider.provider_name().unwrap_or_else(|| "single sign-on".to_owned()), link)
    });
    layout::render(browser, None, "Sign in", &SignIn { browser, provider, refusal })
}

async fn show(
    Extension(backend): Extension<Backend>,
    Extension(browser): Extension<Arc<Browser>>,
    visit: Option<Extension<Visit>>,
) -> Result {
    let mut response = page(&backend, &browser, None)?;
    // Each request with the cookie of a revoked token would count as a refused sign-in.
    if visit.is_none() && SESSION.get(&backend.keyring, &browser).is_some() {
        response.headers_mut().append(SET_COOKIE, SESSION.delete(&browser));
    }
    Ok(response)
}

async fn with_token(
    Extension(backend): Extension<Backend>,
    Extension(browser): Extension<Arc<Browser>>,
    Extension(api): Extension<Api>,
) -> Result {
    let token = Secret::new(browser.form.text("token"));
    let refusal = match api.with_token(&token).get::<Caller>("/api/v1/whoami").await {
        Ok(Caller { token_id: Some(_), .. }) => return enter(&backend, &browser, &token, browser.query.text("next")),
        Ok(_) => OF_A_JOB,
        Err(error) if error.status == StatusCode::UNAUTHORIZED => UNKNOWN,
        Err(error) => return Err(error),
    };
    Ok((StatusCode::FORBIDDEN, page(&backend, &browser, Some(refusal))?).into_response())
}

/// Begins a session. Its cookie is always a new one, so a cookie that was planted before gains nothing.
fn enter(backend: &Backend, browser: &Browser, token: &Secret, next: &str) -> Result {
    let cookie = SESSION.set(&backend.keyring, browser, token)?;
    Ok(([(SET_COOKIE, cookie)], Redirect::to(local_target(next))).into_response())
}

async fn sign_out(
    Extension(backend): Extension<Backend>,
    Extension(browser): Extension<Arc<Browser>>,
    Extension(signed_out): Extension<Arc<SignedOut>>,
    visit: Option<Extension<Visit>>,
) -> Result {
    if let Some((Extension(visit), session)) = visit.zip(SESSION.get(&backend.keyring, &browser)) {
        signed_out.add(&visit.caller, session.id);
    }
    Ok(([(SET_COOKIE, SESSION.delete(&browser))], Redirect::to(PATH)).into_response())
}
