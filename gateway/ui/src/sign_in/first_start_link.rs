//! The link of the first start, which signs the operator in once.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use askama::Template;
use axum::extract::State;
use axum::response::IntoResponse as _;
use axum::routing::get;
use axum::{Extension, Router};
use http::{HeaderMap, Method, StatusCode};
use ring::digest::{SHA256, digest};
use roadstead_gateway::Backend;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::image::digest::encode_hex;
use roadstead_proto::time::Timestamp;

use crate::api::Api;
use crate::browser::Browser;
use crate::error::Result;
use crate::layout;

const PATH: &str = "/ui/sign-in/once";

/// A random code that stands for a token. It exists only in the memory of this process.
pub struct SignInLink {
    code: Secret,
    token: Secret,
}

impl SignInLink {
    pub const LIFETIME: Duration = Duration::from_secs(15 * 60);

    /// `None` if the operating system returns no random bytes.
    pub fn new(token: Secret) -> Option<Self> {
        let mut bytes = [0; 16];
        getrandom::fill(&mut bytes).ok()?;
        Some(Self { code: Secret::new(encode_hex(&bytes)), token })
    }

    /// The path and query of the link.
    pub fn target(&self) -> Secret {
        Secret::new(format!("{PATH}?code={}", self.code.expose()))
    }

    /// Compares hashes, so that the duration reveals nothing of the code.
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
        Self { link: Mutex::new(link), ends_at: now.after(SignInLink::LIFETIME) }
    }

    fn redeem(&self, code: &str, now: Timestamp) -> Option<Secret> {
        let mut link = self.link.lock().unwrap_or_else(PoisonError::into_inner);
        link.take_if(|link| now < self.ends_at && link.has_code(code)).map(|link| link.token)
    }
}

pub fn routes(link: Option<SignInLink>, now: Timestamp) -> Router {
    Router::new().route(PATH, get(open).post(open)).with_state(Arc::new(UnusedLink::new(link, now)))
}

#[derive(Template)]
#[template(path = "sign_in_link.html")]
struct LinkPage<'a> {
    browser: &'a Browser,
    is_refused: bool,
}

async fn open(
    State(link): State<Arc<UnusedLink>>,
    Extension(backend): Extension<Backend>,
    Extension(browser): Extension<Arc<Browser>>,
    Extension(api): Extension<Api>,
    method: Method,
) -> Result {
    let page = |is_refused| layout::render(&browser, None, "Sign in", &LinkPage { browser: &browser, is_refused });
    if !is_intended(&method, &browser.headers) {
        return page(false);
    }
    match link.redeem(browser.query.text("code"), browser.clock.now) {
        Some(token) => super::enter(&backend, &browser, api, &token, "").await,
        None => Ok((StatusCode::FORBIDDEN, page(true)?).into_response()),
    }
}

/// Whether the visitor opened the link from outside the browser, or confirmed it with the form, whose origin `serve` has
/// checked. A link on another site, a preview and a prefetch neither sign in nor use the code up.
fn is_intended(method: &Method, headers: &HeaderMap) -> bool {
    let is_direct = headers.get("sec-fetch-site").is_some_and(|site| site == "none");
    method == Method::POST || (method == Method::GET && is_direct && !headers.contains_key("sec-purpose"))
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
        assert_eq!(link.redeem(&code, began.after(SignInLink::LIFETIME)), None);
        assert_eq!(link.redeem(&code, began), Some(Secret::new("rst_admin")));
        assert_eq!(link.redeem(&code, began), None);
    }
}
