//! Handles a request to the web interface: checks its origin and session cookie, reads its form, runs the page handler,
//! and adds security headers.

use std::sync::Arc;

use async_trait::async_trait;
use axum::body::Body;
use axum::response::{IntoResponse as _, Redirect, Response};
use axum::{Extension, Router};
use http::header::{CONTENT_TYPE, ORIGIN, SET_COOKIE};
use http::request::Parts;
use http::{Method, Request, StatusCode};
use roadstead_api::{Caller, v1};
use roadstead_base::http_server::{IncomingRequest, RequestHandler};
use roadstead_gateway::Backend;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::limits;
use roadstead_proto::time::Timestamp;
use tower::ServiceExt as _;

use crate::api::{Api, InProcess};
use crate::browser::{Browser, PREFERENCE_LIFETIME, THEME, local_target};
use crate::components::{HazardPage, accepted_hazards};
use crate::cookie_encryption::SESSION;
use crate::csrf::is_same_origin;
use crate::error::{PageError, Result};
use crate::fields::Fields;
use crate::sign_in::{self, SignInLink};
use crate::submissions::Submissions;
use crate::visit::Visit;
use crate::{assets, banner, documentation, layout, pages, security_headers};

const NO_METADATA: &str =
    "Your session cannot be verified, because no metadata node is responding. Run “roadstead cluster status”.";

/// Maximum size of a form from a signed-in visitor, in bytes. The largest forms hold CA certificates or a list of
/// images.
const FORM_MAX: usize = 256 * 1024;
/// Maximum size of a form with a pasted log, in bytes. GitLab's runners cut a job's log at 4 MB by default, and a form's
/// encoding can double that.
const LOG_FORM_MAX: usize = 8 * 1024 * 1024;
/// Maximum size of a form from a visitor who is not signed in, in bytes. The largest such form is the sign-in with a
/// token.
const PUBLIC_FORM_MAX: usize = 16 * 1024;

/// Answers the requests below `/ui`.
pub struct WebInterface {
    backend: Backend,
    router: Router,
    submissions: Submissions,
    /// The operator's message, as HTML.
    banner: Option<Arc<str>>,
}

impl WebInterface {
    pub fn new(backend: Backend) -> Self {
        Self::with_link(backend, None)
    }

    /// Creates the web interface with an optional one-time sign-in link. The lifetime of the link begins with this
    /// call.
    pub fn with_link(backend: Backend, link: Option<SignInLink>) -> Self {
        let sign_in = sign_in::routes(link, &backend);
        let router = pages::routes()
            .merge(sign_in)
            .merge(documentation::routes())
            .route("/ui/theme", axum::routing::post(set_theme));
        Self {
            backend,
            router: router.fallback(|_: Visit| async { PageError::not_found() }),
            submissions: Submissions::default(),
            banner: None,
        }
    }

    /// Shows a message in Markdown at the top of every page, including those that need no sign-in.
    #[must_use]
    pub fn with_banner(self, markdown: Option<&str>) -> Self {
        let html = markdown.map(banner::render).filter(|html| !html.is_empty());
        Self { banner: html.map(Arc::from), ..self }
    }

    async fn respond(&self, request: IncomingRequest) -> Response {
        let uri = &request.head.uri;
        if matches!(uri.path(), "/" | "/ui") {
            return Redirect::temporary("/ui/").into_response();
        }
        if let Some(asset) = uri.path().strip_prefix(assets::PREFIX).and_then(|name| assets::serve(name, uri.query())) {
            return asset;
        }

        let api = Api { transport: InProcess::new(Arc::clone(&self.backend.api), &request) };
        let IncomingRequest { mut head, body, .. } = request;
        let mut browser = Browser::new(&self.backend, &head, Fields::default(), self.banner.clone());
        let signed_in = match self.admit(&api, &head, body, &mut browser).await {
            Ok(signed_in) => signed_in,
            Err(error) => return error_page(&browser, None, &error),
        };

        let browser = Arc::new(browser);
        let caller = signed_in.as_ref().map(|(_, caller, _)| caller.clone());
        if let Some((api, caller, session_ends_at)) = signed_in {
            let api = api.transport.accepting(&accepted_hazards(&browser.form));
            head.extensions.insert(Visit { api, caller, browser: Arc::clone(&browser), session_ends_at });
        }
        head.extensions.insert(api);
        head.extensions.insert(Arc::clone(&browser));
        let routed = self.router.clone().oneshot(Request::from_parts(head, Body::empty()));
        let handler = Box::pin(async move {
            let Ok(response) = routed.await;
            response
        });
        let mut response = self.submissions.once(&browser, handler).await.into_response();

        match response.extensions_mut().remove::<PageError>() {
            Some(error) => error_page(&browser, caller.as_ref(), &error),
            // The router itself rejects a wrong method or a non-numeric path parameter without HTML. The visitor gets
            // "Page not found" instead.
            None if response.status().is_client_error() && !is_html(&response) => {
                error_page(&browser, caller.as_ref(), &PageError::not_found())
            }
            None => response,
        }
    }

    /// Refuses a form from another site, checks the session cookie, and reads the form from the body.
    async fn admit(
        &self,
        api: &Api,
        head: &Parts,
        body: Body,
        browser: &mut Browser,
    ) -> Result<Option<(Api, Caller, Timestamp)>> {
        let is_form = head.method != Method::GET && head.method != Method::HEAD;
        if is_form && !is_same_origin(&head.headers, &browser.base_url) {
            let message = format!("This form can only be submitted from {}. Nothing was changed.", browser.base_url);
            return Err(PageError::new(StatusCode::FORBIDDEN, message));
        }

        let signed_in = self.session(api, browser).await?;
        if is_form {
            let (limit, advice) = match head.uri.path() {
                _ if signed_in.is_none() => (PUBLIC_FORM_MAX, ""),
                "/ui/why" | "/ui/search" => {
                    (LOG_FORM_MAX, " Paste the end of the log, or pipe it to “roadstead why -”.")
                }
                _ => (FORM_MAX, ""),
            };
            let body = tokio::time::timeout(limits::REQUEST_BODY_TIMEOUT, axum::body::to_bytes(body, limit)).await;
            let Ok(Ok(form)) = body else {
                let message =
                    format!("The form is incomplete, or larger than {}.{advice}", crate::format::bytes(limit as u64));
                return Err(PageError::new(StatusCode::PAYLOAD_TOO_LARGE, message));
            };
            browser.form = Fields::parse(&form);
        }

        Ok(signed_in)
    }

    /// Authenticates the visitor by the session cookie. `None` if there is no such cookie, or if the session has ended.
    async fn session(&self, api: &Api, browser: &Browser) -> Result<Option<(Api, Caller, Timestamp)>> {
        let Some(cookie) = SESSION.get(browser) else { return Ok(None) };
        let Some((token_id, token)) = cookie.content.expose().split_once(' ') else { return Ok(None) };

        let api = api.transport.with_token(&Secret::new(token));
        let caller = match api.call(v1::WHOAMI).await {
            Err(error) if error.status == StatusCode::UNAUTHORIZED => return Ok(None),
            caller => caller?,
        };

        let has_ended = match self.backend.sessions.is_signed_out(&caller, cookie.ends_at).await {
            // The session also ends if the token's ID differs from the one in the cookie. A revoked token can be
            // created again with the same value but a new ID, and that must not revive its old sessions.
            Ok(is_signed_out) => is_signed_out || caller.token_id != token_id.parse().ok(),
            // Signing out is allowed while the metadata store is unreachable, so that the browser can at least delete
            // its cookie.
            Err(_) if browser.uri.path() == sign_in::SIGN_OUT => false,
            Err(_) => return Err(PageError::new(StatusCode::SERVICE_UNAVAILABLE, NO_METADATA)),
        };

        Ok((!has_ended).then_some((api, caller, cookie.ends_at)))
    }
}

#[async_trait]
impl RequestHandler for WebInterface {
    async fn answer(&self, request: IncomingRequest) -> Response {
        let mut response = self.respond(request).await;
        security_headers::add(response.headers_mut());
        response
    }
}

fn is_html(response: &Response) -> bool {
    response.headers().get(CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(b"text/html"))
}

fn error_page(browser: &Browser, caller: Option<&Caller>, error: &PageError) -> Response {
    if error.status == StatusCode::UNAUTHORIZED {
        if browser.is_partial() {
            return (StatusCode::NO_CONTENT, [("hx-refresh", "true")]).into_response();
        }

        // After the sign-in, the visitor returns to the requested URL. That is skipped for a form, whose URL may accept
        // only POST.
        let is_form = browser.headers.contains_key(ORIGIN);
        let next = if is_form || browser.target() == "/ui/" { "" } else { browser.target() };
        return Redirect::to(&Fields::of("next", next).link(sign_in::PATH)).into_response();
    }

    if !error.hazards().is_empty() {
        let page = HazardPage::new(error.hazards(), &browser.form, browser.uri.path(), &browser.clock);
        return layout::render(browser, caller, "Make this change?", &page)
            .unwrap_or_else(|error| error.status.into_response());
    }

    match layout::render(browser, caller, error.title(), error) {
        Ok(page) => (error.status, page).into_response(),
        Err(error) => error.status.into_response(),
    }
}

async fn set_theme(Extension(browser): Extension<Arc<Browser>>) -> Response {
    let requested = browser.form.text("theme");
    let theme = if matches!(requested, "light" | "dark") { requested } else { "" };
    let cookie = browser.set_cookie(THEME, theme, PREFERENCE_LIFETIME);
    ([(SET_COOKIE, cookie)], Redirect::to(local_target(browser.form.text("next")))).into_response()
}
