//! One-time sign-in links.
//!
//! There are two kinds. The first is printed by the server when it first starts. It contains a random code that only
//! that process knows. The second is created by the command `roadstead ui`. It contains an encrypted API token, so it
//! works at every gateway, and the metadata store records that it was used.

use std::sync::Arc;

use askama::Template;
use aws_lc_rs::digest::{SHA256, digest};
use axum::extract::State;
use axum::response::IntoResponse as _;
use axum::routing::get;
use axum::{Extension, Router};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, Method, StatusCode};
use parking_lot::Mutex;
use roadstead_api::endpoints::ui::{SIGN_IN_LINK, SIGN_IN_LINK_LIFETIME};
use roadstead_api::{Caller, v1};
use roadstead_base::secrets::encryption::Purpose;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::image::digest::encode_hex;
use roadstead_proto::time::Timestamp;

use crate::api::Api;
use crate::browser::Browser;
use crate::cookie_encryption::{seal, unseal};
use crate::error::{PageError, Result};
use crate::layout;
use crate::visit::Visit;

const PATH: &str = "/ui/sign-in/once";
const NO_WRITES: &str = "Links do not work while the metadata store is read-only. Sign in with a token instead.";

/// A one-time sign-in link: a random code, and the API token that it signs in with. It exists only in the memory of
/// this process.
pub struct SignInLink {
    code: Secret,
    token: Secret,
}

impl SignInLink {
    /// Creates a link with a new random code. `None` if the operating system provides no random bytes.
    pub fn new(token: Secret) -> Option<Self> {
        let mut bytes = [0; 16];
        getrandom::fill(&mut bytes).ok()?;
        Some(Self { code: Secret::new(encode_hex(&bytes)), token })
    }

    /// The path and query of the link.
    pub fn target(&self) -> Secret {
        Secret::new(format!("{PATH}?code={}", self.code.expose()))
    }

    /// Whether `code` is this link's code. Hashes are compared, so that the timing reveals nothing about the code.
    fn has_code(&self, code: &str) -> bool {
        digest(&SHA256, code.as_bytes()).as_ref() == digest(&SHA256, self.code.expose().as_bytes()).as_ref()
    }
}

struct UnusedLink {
    link: Mutex<Option<SignInLink>>,
    ends_at: Timestamp,
}

impl UnusedLink {
    fn new(link: Option<SignInLink>, now: Timestamp) -> Self {
        Self { link: Mutex::new(link), ends_at: now.after(SIGN_IN_LINK_LIFETIME) }
    }

    fn redeem(&self, code: &str, now: Timestamp) -> Option<Secret> {
        let mut link = self.link.lock();
        link.take_if(|link| now < self.ends_at && link.has_code(code)).map(|link| link.token)
    }
}

pub fn routes(link: Option<SignInLink>, now: Timestamp) -> Router {
    Router::new()
        .route(SIGN_IN_LINK.operation.path, get(create))
        .route(PATH, get(open).post(open))
        .with_state(Arc::new(UnusedLink::new(link, now)))
}

#[derive(Template)]
#[template(path = "sign_in_link.html")]
struct LinkPage<'a> {
    browser: &'a Browser,
    /// The name of the API token that the link signs in with.
    name: &'a str,
    /// If the browser is already signed in, the name of that account. Using the link would replace that session.
    replaced: Option<&'a str>,
    is_refused: bool,
}

/// Creates a one-time sign-in link for the token in the header `PRIVATE-TOKEN`. A session cookie is not accepted,
/// because a session could then prolong itself for ever.
async fn create(Extension(browser): Extension<Arc<Browser>>, Extension(api): Extension<Api>) -> Result {
    let token = browser.headers.get("private-token").and_then(|token| token.to_str().ok());
    let token = Secret::new(token.ok_or_else(PageError::not_found)?);
    if api.transport.with_token(&token).call(v1::WHOAMI).await?.token_id.is_none() {
        return Err(PageError::new(StatusCode::FORBIDDEN, super::OF_A_JOB));
    }

    let code =
        seal(&browser.backend.keyring, Purpose::SignInLink, browser.clock.now.after(SIGN_IN_LINK_LIFETIME), &token)?;
    Ok(([(CONTENT_TYPE, "application/json")], format!("\"{PATH}?code={code}\"")).into_response())
}

async fn open(
    State(link): State<Arc<UnusedLink>>,
    Extension(browser): Extension<Arc<Browser>>,
    Extension(api): Extension<Api>,
    visit: Option<Extension<Visit>>,
    method: Method,
) -> Result {
    let code = browser.query.text("code");
    let sealed = match unseal(&browser.backend.keyring, Purpose::SignInLink, browser.clock.now, code) {
        Some(sealed) => match api.transport.with_token(&sealed.content).call(v1::WHOAMI).await {
            Err(error) if error.status == StatusCode::UNAUTHORIZED => return refusal(&browser),
            caller => Some((caller?, sealed)),
        },
        None => None,
    };

    let name = sealed.as_ref().map_or("admin", |(caller, _)| &caller.name);
    let is_other =
        |current: &&Caller| sealed.as_ref().is_none_or(|(caller, _)| caller.identity() != current.identity());
    let replaced = visit.as_ref().map(|visit| &visit.caller).filter(is_other).map(|caller| caller.name.as_str());

    // A POST counts as the visitor's confirmation, because `WebInterface` has already refused forms from other sites.
    let is_confirmed = method == Method::POST;
    if !is_confirmed && (replaced.is_some() || !is_direct(&method, &browser.headers)) {
        return layout::render(
            &browser,
            None,
            "Sign in",
            &LinkPage { browser: &browser, name, replaced, is_refused: false },
        );
    }

    let token = match &sealed {
        Some((caller, sealed)) => {
            let used = browser.backend.sessions.use_link(caller, sealed.ends_at).await;
            let was_unused = used.map_err(|_| PageError::new(StatusCode::SERVICE_UNAVAILABLE, NO_WRITES))?;
            was_unused.then(|| sealed.content.clone())
        }
        None => link.redeem(code, browser.clock.now),
    };

    let Some(token) = token else { return refusal(&browser) };
    match super::enter(&browser, api, &token, "").await {
        Err(error) if error.status == StatusCode::UNAUTHORIZED => refusal(&browser),
        entered => entered,
    }
}

/// The page for a link that has been used or has expired, or whose token no longer works. A 401 would lead to the sign-in
/// form, and from there back to the link.
fn refusal(browser: &Browser) -> Result {
    let page = LinkPage { browser, name: "", replaced: None, is_refused: true };
    Ok((StatusCode::FORBIDDEN, layout::render(browser, None, "Sign in", &page)?).into_response())
}

/// Whether the visitor opened the sign-in link directly, for example from a terminal or the address bar. Only such a
/// request signs in without a confirmation page. A click on another site, a preview or a prefetch must not use up the
/// one-time code.
fn is_direct(method: &Method, headers: &HeaderMap) -> bool {
    let is_from_outside = headers.get("sec-fetch-site").is_some_and(|site| site == "none");
    method == Method::GET && is_from_outside && !headers.contains_key("sec-purpose")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_code_works_once_and_expires() {
        let began = Timestamp(1000);
        let link = SignInLink::new(Secret::new("rst_admin")).unwrap();
        let code = link.code.expose().to_owned();
        let link = UnusedLink::new(Some(link), began);
        assert_eq!(link.redeem("", began), None);
        assert_eq!(link.redeem(&code, began.after(SIGN_IN_LINK_LIFETIME)), None);
        assert_eq!(link.redeem(&code, began), Some(Secret::new("rst_admin")));
        assert_eq!(link.redeem(&code, began), None);
    }
}
