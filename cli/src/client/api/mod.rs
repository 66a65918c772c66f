//! Sends requests to the management API: timeouts, the token, pages and limits of responses.
//!
//! | file | what it holds |
//! |---|---|
//! | `error.rs` | the error and its text for each status, and for each failure of the connection |
//! | `received.rs` | a decoded response together with its JSON |

mod error;
mod received;

use std::fmt::Display;
use std::time::Duration;

use reqwest::tls::TlsInfo;
use reqwest::{Client, Method, Response, StatusCode, redirect};
use roadstead_gateway::secret_parts::has_secret;
use roadstead_https::{HttpVersion, Proxies, client_builder};
use roadstead_proto::domain::image_reference::without_command;
use roadstead_proto::domain::secret::Secret;
use roadstead_proto::domain::time::Timestamp;
use roadstead_proto::rpc::identity::expiry;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use url::Url;

pub(super) use self::error::ApiError;
use self::error::error_message;
pub(super) use self::received::Received;
use super::connection::{Connection, TokenSource, is_loopback};
use super::logins::host_of;
use super::not_found;
use crate::written::shown;

/// Long enough for a connection test, which waits for the upstream.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Longest time of a download or verification of many images. Its progress is shown.
const WORK_TIMEOUT: Duration = Duration::from_secs(7 * 24 * 3600);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The largest page that the server returns.
const PER_PAGE: &str = "100";
/// Limit for a response body in bytes. No response of the API comes close.
const BODY_MAX: usize = 64 * 1024 * 1024;

/// Client of a server's management API.
#[derive(Debug)]
pub(super) struct Api {
    client: Client,
    url: Url,
    token: Option<Secret>,
    origin: TokenSource,
    has_private_authority: bool,
}

/// The response of a server to `/readyz`.
pub(super) struct Readiness {
    pub(super) status: StatusCode,
    /// The reason, or the dependencies that are unavailable.
    pub(super) text: String,
    /// `None` without TLS.
    pub(super) certificate_expires_at: Option<Timestamp>,
}

impl Api {
    pub(super) fn new(connection: Connection) -> Result<Self, ApiError> {
        // A redirect could send the token to another host.
        let mut builder = client_builder(&connection.authorities, None, HttpVersion::Auto)
            .redirect(redirect::Policy::none())
            .connect_timeout(CONNECT_TIMEOUT)
            .tls_info(true)
            .user_agent(concat!("roadstead/", env!("CARGO_PKG_VERSION")));
        if is_loopback(&connection.url) {
            // A proxy would look for a loopback address on its own machine.
            builder = builder.no_proxy();
        } else {
            Proxies::from_environment(|name| std::env::var_os(name))?;
        }
        let has_private_authority = connection.authorities.is_some();
        let client = builder.build().map_err(ApiError::Client)?;
        let Connection { url, token, origin, .. } = connection;
        Ok(Self { client, url, token, origin, has_private_authority })
    }

    /// Server address without a trailing slash.
    pub(super) fn url(&self) -> &str {
        self.url.as_str().trim_end_matches('/')
    }

    /// The name of an image without a pull command, and without the host of this server.
    pub(super) fn without_own_host<'a>(&self, image: &'a str) -> &'a str {
        let image = without_command(image);
        let rest = image.strip_prefix(&host_of(self.address())).and_then(|rest| rest.strip_prefix('/'));
        rest.unwrap_or(image)
    }

    pub(super) fn address(&self) -> &Url {
        &self.url
    }

    pub(super) fn has_token(&self) -> bool {
        self.token.is_some()
    }

    /// Whether the server has a certificate that other machines may not trust.
    pub(super) fn has_private_authority(&self) -> bool {
        self.has_private_authority
    }

    pub(super) async fn get<T: DeserializeOwned>(
        &self,
        action: impl Display,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<Received<T>, ApiError> {
        let response = self.send(&action, Method::GET, path, query, None).await?;
        let json = self.json(&action, response).await?;
        self.decode(&action, json)
    }

    /// Fetches a list page by page.
    pub(super) async fn list<T: DeserializeOwned>(
        &self,
        action: impl Display,
        path: &str,
        query: &[(&str, &str)],
        most: usize,
    ) -> Result<Received<Vec<T>>, ApiError> {
        let mut items = Vec::new();
        let mut page = "1".to_owned();
        loop {
            let query = [&[("per_page", PER_PAGE), ("page", &page)], query].concat();
            let response = self.send(&action, Method::GET, path, &query, None).await?;
            let next =
                response.headers().get("x-next-page").and_then(|next| next.to_str().ok()).unwrap_or("").to_owned();
            let Value::Array(more) = self.json(&action, response).await? else {
                return Err(self.not_roadstead(&action, "something other than a list"));
            };
            items.extend(more);
            // A `next` that does not increase would cause an endless loop.
            let later = next.parse::<u64>().is_ok_and(|next| page.parse().is_ok_and(|page: u64| next > page));
            if !later || items.len() >= most {
                items.truncate(most);
                return self.decode(&action, items.into());
            }
            page = next;
        }
    }

    /// Sends a change and returns the new state.
    pub(super) async fn change<T: DeserializeOwned>(
        &self,
        action: impl Display,
        method: Method,
        path: &str,
        fields: &impl Serialize,
    ) -> Result<Received<T>, ApiError> {
        let fields = serde_json::to_vec(fields).expect("request types are valid JSON");
        let response = self.send(&action, method, path, &[], Some(fields)).await?;
        let json = self.json(&action, response).await?;
        self.decode(&action, json)
    }

    /// Starts long work. `each` gets the lines that report its progress.
    pub(super) async fn lines<T: DeserializeOwned>(
        &self,
        action: impl Display,
        path: &str,
        fields: &impl Serialize,
        mut each: impl FnMut(T),
    ) -> Result<(), ApiError> {
        let fields = serde_json::to_vec(fields).expect("request types are valid JSON");
        let mut response = self.send_within(WORK_TIMEOUT, &action, Method::POST, path, &[], Some(fields)).await?;
        let mut received = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(|error| self.failure(&action, &error))? {
            received.extend_from_slice(&chunk);
            while let Some(end) = received.iter().position(|byte| *byte == b'\n') {
                let line = serde_json::from_slice(&received[..end]);
                each(line.map_err(|_| self.not_roadstead(&action, "with a line that is no JSON"))?);
                received.drain(..=end);
            }
            if received.len() > BODY_MAX {
                return Err(self.not_roadstead(&action, "with a line that is too long"));
            }
        }
        Ok(())
    }

    pub(super) async fn delete(&self, action: impl Display, path: &str) -> Result<(), ApiError> {
        self.send(&action, Method::DELETE, path, &[], None).await.map(|_| ())
    }

    /// Asks the server whether it is ready.
    pub(super) async fn readiness(&self, action: impl Display) -> Result<Readiness, ApiError> {
        let response = self.client.get(self.at("/readyz")).send().await;
        let response = response.map_err(|error| self.failure(&action, &error))?;
        let tls = response.extensions().get::<TlsInfo>().and_then(TlsInfo::peer_certificate);
        let certificate_expires_at = tls.and_then(|certificate| expiry(&certificate.into()).ok());
        let status = response.status();
        let text = String::from_utf8_lossy(&self.body(&action, response).await?).into_owned();
        Ok(Readiness { status, text, certificate_expires_at })
    }

    fn at(&self, path: &str) -> String {
        format!("{}{path}", self.url())
    }

    async fn send(
        &self,
        action: &impl Display,
        method: Method,
        path: &str,
        query: &[(&str, &str)],
        body: Option<Vec<u8>>,
    ) -> Result<Response, ApiError> {
        self.send_within(REQUEST_TIMEOUT, action, method, path, query, body).await
    }

    async fn send_within(
        &self,
        timeout: Duration,
        action: &impl Display,
        method: Method,
        path: &str,
        query: &[(&str, &str)],
        body: Option<Vec<u8>>,
    ) -> Result<Response, ApiError> {
        let stray = |_| self.not_roadstead(action, "nothing: the path is invalid");
        let mut url = Url::parse(&self.at(path)).map_err(stray)?;
        if !query.is_empty() {
            url.query_pairs_mut().extend_pairs(query);
        }
        let mut request = self.client.request(method, url).header("accept", "application/json");
        if let Some(token) = &self.token {
            // Sensitive header values are omitted from debug output.
            let mut value = http::HeaderValue::from_str(token.expose()).expect("a token has been checked");
            value.set_sensitive(true);
            request = request.header("private-token", value);
        }
        let missing = not_found::describe(path, query, body.as_deref().unwrap_or_default());
        if let Some(body) = body {
            let has_token = |token: &Secret| has_secret(&String::from_utf8_lossy(&body), token.expose());
            if self.token.as_ref().is_some_and(has_token) {
                let reason =
                    "a password contains the token of this command, which the upstream would receive".to_owned();
                return Err(ApiError::Refused { action: action.to_string(), reason });
            }
            request = request.header("content-type", "application/json").body(body);
        }
        let response = request.timeout(timeout).send().await.map_err(|error| self.failure(action, &error))?;
        if response.status().is_success() { Ok(response) } else { Err(self.refused(action, response, missing).await) }
    }

    async fn json(&self, action: &impl Display, response: Response) -> Result<Value, ApiError> {
        let kind = response.headers().get("content-type").and_then(|kind| kind.to_str().ok()).unwrap_or("").to_owned();
        let body = self.body(action, response).await?;
        serde_json::from_slice(&body)
            .map_err(|_| self.not_roadstead(action, &format!("with {} instead of JSON", shown(&kind))))
    }

    fn decode<T: DeserializeOwned>(&self, action: &impl Display, json: Value) -> Result<Received<T>, ApiError> {
        let value = T::deserialize(&json).map_err(|error| {
            self.not_roadstead(action, &format!("with unexpected JSON: {}", shown(&error.to_string())))
        })?;
        Ok(Received { value, json })
    }

    async fn body(&self, action: &impl Display, mut response: Response) -> Result<Vec<u8>, ApiError> {
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(|error| self.failure(action, &error))? {
            body.extend_from_slice(&chunk);
            if body.len() > BODY_MAX {
                return Err(self.not_roadstead(action, "with a body that is too long"));
            }
        }
        Ok(body)
    }

    async fn refused(&self, action: &impl Display, response: Response, missing: String) -> ApiError {
        let status = response.status();
        // Without a body, the status describes the error.
        let body = self.body(action, response).await.unwrap_or_default();
        let message = error_message(&body).map(|message| self.without_token(&message));
        ApiError::of_status(action.to_string(), self.url().to_owned(), status, message, missing, &self.origin)
    }

    fn failure(&self, action: &impl Display, error: &reqwest::Error) -> ApiError {
        ApiError::of_transport(action.to_string(), self.url().to_owned(), error)
    }

    fn not_roadstead(&self, action: &impl Display, what: &str) -> ApiError {
        ApiError::NotRoadstead { action: action.to_string(), url: self.url().to_owned(), what: what.to_owned() }
    }

    /// Removes the token from foreign text: a proxy's error page may quote the request.
    fn without_token(&self, text: &str) -> String {
        match &self.token {
            Some(token) => text.replace(token.expose(), "[token]"),
            None => text.to_owned(),
        }
    }
}

/// Encodes a value as one path segment: the group `a/b` becomes `a%2Fb`.
pub(super) fn segment(text: &str) -> String {
    let mut segment = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte) {
            segment.push(char::from(byte));
        } else {
            segment.push_str(&format!("%{byte:02X}"));
        }
    }
    segment
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_one_path_segment() {
        for (text, written) in [("default", "default"), ("a/b", "a%2Fb"), ("1", "1"), ("ä b?#%", "%C3%A4%20b%3F%23%25")]
        {
            assert_eq!(segment(text), written);
        }
    }
}
