//! The HTTP client for the management API. It applies timeouts, sends the API token, and reports errors with the action
//! that failed, as in "cannot list groups".

mod error;
mod not_found;
mod response;
mod transport;

use std::fmt::Display;

use reqwest::tls::TlsInfo;
use reqwest::{StatusCode, redirect};
use roadstead_api::client::{Client, PER_PAGE_MAX, Page, ResponseError};
use roadstead_api::endpoints::{Lines, Request};
use roadstead_api::hazard::AcceptedHazards;
use roadstead_https::{HttpVersion, Proxies, client_builder};
use roadstead_proto::certificate_expiry::expiry;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::image_reference::without_command;
use roadstead_proto::time::Timestamp;
use serde::de::DeserializeOwned;
use serde_json::Value;
use url::Url;

pub use self::error::ApiError;
use self::error::error_message;
pub use self::response::Received;
use self::transport::{Http, HttpError};
use crate::connection::{Connection, TokenSource, is_loopback};
use crate::own_secrets::is_token;
use crate::saved_logins::host_of;
use crate::text_forms::shown;
use crate::time_limits::QUERY_TIMEOUT;

/// Maximum number of bytes to read from the body of the `/readyz` response.
const READINESS_MAX: usize = 64 * 1024;

/// Client of a server's management API. The `action` of a call, such as `list groups`, is named in its error.
#[derive(Debug)]
pub struct Api {
    client: Client<Http>,
    origin: TokenSource,
    has_private_authority: bool,
}

/// The response of a server to `/readyz`.
pub struct Readiness {
    pub status: StatusCode,
    /// The body of the response: why the server is not ready, or which of its dependencies are unavailable.
    pub text: String,
    /// When the server's certificate expires. `None` without TLS.
    pub certificate_expires_at: Option<Timestamp>,
}

impl Api {
    pub fn new(connection: Connection) -> Result<Self, ApiError> {
        // Redirects are not followed, because they could send the token to another host.
        let builder = client_builder(&connection.authorities, None, HttpVersion::Auto)
            .redirect(redirect::Policy::none())
            .connect_timeout(QUERY_TIMEOUT)
            .tls_info(true)
            .user_agent(concat!("roadstead/", env!("CARGO_PKG_VERSION")));
        if !is_loopback(&connection.url) {
            Proxies::from_environment(|name| std::env::var_os(name))?;
        }

        let has_private_authority = connection.authorities.is_some();
        let client = builder.build().map_err(ApiError::Client)?;
        let Connection { url, token, origin, .. } = connection;
        let transport = Http { client, url, token, accepted: AcceptedHazards::default(), keeps_sources: false };
        Ok(Self { client: Client { transport }, origin, has_private_authority })
    }

    /// Server address without a trailing slash.
    pub fn url(&self) -> &str {
        self.address().as_str().trim_end_matches('/')
    }

    /// Reduces pasted text to the image name without this server's host. For example,
    /// `docker pull cache.example/all/alpine` becomes `all/alpine`.
    pub fn without_own_host<'a>(&self, image: &'a str) -> &'a str {
        let image = without_command(image);
        let rest = image.strip_prefix(&self.host()).and_then(|rest| rest.strip_prefix('/'));
        rest.unwrap_or(image)
    }

    /// The host of the server as it appears in image names, with the port unless it is the default.
    pub fn host(&self) -> String {
        host_of(self.address())
    }

    pub fn address(&self) -> &Url {
        &self.client.transport.url
    }

    pub fn has_token(&self) -> bool {
        self.client.transport.token.is_some()
    }

    pub fn token(&self) -> Option<&Secret> {
        self.client.transport.token.as_ref()
    }

    /// A client of the same server that presents another token. `None` if the text cannot be a token.
    pub fn with_token(&self, token: Secret) -> Option<Self> {
        if !is_token(&token) {
            return None;
        }

        let transport = Http { token: Some(token), ..self.client.transport.clone() };
        Some(Self { client: Client { transport }, origin: TokenSource::None, ..*self })
    }

    /// A client of the same server whose changes may have these kinds of hazards.
    #[must_use]
    pub fn accepting(&self, accepted: AcceptedHazards) -> Self {
        let transport = Http { accepted, ..self.client.transport.clone() };
        Self { client: Client { transport }, origin: self.origin.clone(), ..*self }
    }

    /// A client of the same server whose changes never make it forget the source of a private name.
    #[must_use]
    pub fn keeping_sources(&self) -> Self {
        let transport = Http { keeps_sources: true, ..self.client.transport.clone() };
        Self { client: Client { transport }, origin: self.origin.clone(), ..*self }
    }

    pub fn accepted(&self) -> &AcceptedHazards {
        &self.client.transport.accepted
    }

    /// Whether an additional certificate authority is configured for the server. Container clients then probably need
    /// that authority too.
    pub fn has_private_authority(&self) -> bool {
        self.has_private_authority
    }

    pub async fn call<T: DeserializeOwned>(
        &self,
        action: impl Display,
        request: Request<T>,
    ) -> Result<Received<T>, ApiError> {
        let failed = self.failure(action.to_string(), &request);
        let json = self.client.call(request.read_as()).await;
        json.and_then(Received::decode).map_err(failed)
    }

    /// Like [`Self::call`], but does not keep the response as JSON, which is slow for a long one.
    pub async fn read<T: DeserializeOwned>(&self, action: impl Display, request: Request<T>) -> Result<T, ApiError> {
        let failed = self.failure(action.to_string(), &request);
        self.client.call(request).await.map_err(failed)
    }

    /// Passes the parts of a long response to `consume`, until that returns `false`.
    pub async fn stream<T>(
        &self,
        action: impl Display,
        request: Request<T>,
        consume: impl FnMut(&[u8]) -> bool,
    ) -> Result<(), ApiError> {
        let failed = self.failure(action.to_string(), &request);
        self.client.stream(request.read_as(), consume).await.map_err(failed)
    }

    /// Reads all pages of a list.
    pub async fn list<T: DeserializeOwned>(
        &self,
        action: impl Display,
        request: Request<Vec<T>>,
    ) -> Result<Received<Vec<T>>, ApiError> {
        self.list_first(usize::MAX, action, request).await
    }

    pub async fn list_first<T: DeserializeOwned>(
        &self,
        most: usize,
        action: impl Display,
        request: Request<Vec<T>>,
    ) -> Result<Received<Vec<T>>, ApiError> {
        let failed = self.failure(action.to_string(), &request);
        let page = self.client.list::<Value>(request.read_as(), most).await;
        page.and_then(|page| Received::decode(page.entries.into())).map_err(failed)
    }

    /// Fetches one page of a paginated list. Page numbers start at 1.
    pub async fn page<T: DeserializeOwned>(
        &self,
        number: usize,
        action: impl Display,
        request: Request<Vec<T>>,
    ) -> Result<Page<T>, ApiError> {
        let failed = self.failure(action.to_string(), &request);
        self.client.page(request.page(number, PER_PAGE_MAX)).await.map_err(failed)
    }

    /// Starts a long operation whose response is a stream of JSON lines with its progress. Calls `on_line` for every
    /// line.
    pub async fn lines<T: DeserializeOwned>(
        &self,
        action: impl Display,
        request: Request<Lines<T>>,
        mut on_line: impl FnMut(T),
    ) -> Result<(), ApiError> {
        let failed = self.failure(action.to_string(), &request);
        let read = async {
            let mut lines = self.client.lines(request).await?;
            while let Some(line) = lines.next().await? {
                on_line(line);
            }
            Ok(())
        };
        read.await.map_err(failed)
    }

    /// Asks the server whether it is ready.
    pub async fn readiness(&self, action: impl Display) -> Result<Readiness, ApiError> {
        let failed = |error| ApiError::of_transport(action.to_string(), self.url().to_owned(), &error);
        let mut response =
            self.client.transport.client.get(format!("{}/readyz", self.url())).send().await.map_err(failed)?;

        let tls = response.extensions().get::<TlsInfo>().and_then(TlsInfo::peer_certificate);
        let certificate_expires_at = tls.and_then(|certificate| expiry(&certificate.into()));

        let mut text = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(failed)?
            && text.len() < READINESS_MAX
        {
            text.extend_from_slice(&chunk);
        }

        Ok(Readiness { status: response.status(), text: String::from_utf8_lossy(&text).into(), certificate_expires_at })
    }

    /// Sends a GET request without the token, as a container client does before it signs in. Redirects are not followed.
    pub async fn probe(&self, action: impl Display, url: &str) -> Result<reqwest::Response, ApiError> {
        let request = self.client.transport.client.get(url).timeout(QUERY_TIMEOUT);
        request.send().await.map_err(|error| ApiError::of_transport(action.to_string(), url.to_owned(), &error))
    }

    /// Returns the function that describes a failure of `request`. It is built before sending consumes the request.
    fn failure<T>(&self, action: String, request: &Request<T>) -> impl FnOnce(HttpError) -> ApiError + use<'_, T> {
        // The message for a 404, which names the objects that the request refers to.
        let missing = not_found::describe(request.operation.path, &request.arguments);
        let url = self.url().to_owned();

        move |error| match error {
            HttpError::Connection(error) => ApiError::of_transport(action, url, &error),
            HttpError::RevealsToken => {
                let reason = "a password contains the token of this command, which the upstream would receive";
                ApiError::refused(action, reason)
            }
            HttpError::Response(ResponseError::UrlTooLong) => {
                ApiError::refused(action, "the arguments are too long for a URL")
            }
            HttpError::Response(ResponseError::Unexpected(what)) => {
                ApiError::NotRoadstead { action, url, what: shown(&what) }
            }
            HttpError::Response(ResponseError::Api(body)) => {
                let reason = self.without_token(&shown(&body.message()));
                ApiError::of_code(action, url, body, reason, missing, &self.origin)
            }
            HttpError::Response(ResponseError::Status { status, body }) => {
                let message = error_message(&body).map(|text| self.without_token(&text));
                ApiError::of_status(action, url, status, message, &self.origin)
            }
        }
    }

    /// Removes the token from an error message, because the error page of a proxy may quote the request headers.
    fn without_token(&self, message: &str) -> String {
        match self.token() {
            Some(token) => message.replace(token.expose(), "[token]"),
            None => message.to_owned(),
        }
    }
}
