//! Calls to the management API, within the process.

use std::net::IpAddr;
use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use http::header::{CONTENT_TYPE, HOST};
use http::{Extensions, HeaderMap, HeaderValue, Method, Request, StatusCode};
use http_body_util::BodyExt as _;
use roadstead_gateway::server::{Authorized, IncomingRequest, RequestHandler};
use roadstead_proto::domain::secret::Secret;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::{PageError, Result};
use crate::fields::Fields;

/// The common part of the paths in `/api/v4`.
pub const V4: &str = "/api/v4/virtual_registries/container";

/// Headers that tell the API at which address the browser reaches the gateway, and through which proxies.
const PASSED_HEADERS: [&str; 5] = ["host", "forwarded", "x-forwarded-for", "x-forwarded-host", "x-forwarded-proto"];

/// Lists of settings are read up to 2,000 entries.
const LIST_PAGES_MAX: u32 = 20;

/// The management API as one visitor calls it. Its audit records have the address and the request ID of the browser.
#[derive(Clone)]
pub struct Api {
    handler: Arc<dyn RequestHandler>,
    headers: HeaderMap,
    extensions: Extensions,
    request_id: HeaderValue,
    client: IpAddr,
    authorized: Authorized,
}

/// One page of a list.
pub struct Paged<T> {
    pub entries: Vec<T>,
    pub headers: HeaderMap,
}

impl<T> Paged<T> {
    /// A header such as `x-total` or `x-next-page`.
    pub fn number(&self, header: &str) -> Option<u64> {
        self.headers.get(header)?.to_str().ok()?.parse().ok()
    }
}

impl Api {
    /// Calls without credentials.
    pub fn new(handler: Arc<dyn RequestHandler>, request: &IncomingRequest) -> Self {
        let head = &request.head;
        let passed = head.headers.iter().filter(|(name, _)| PASSED_HEADERS.contains(&name.as_str()));
        let mut headers: HeaderMap = passed.map(|(name, value)| (name.clone(), value.clone())).collect();
        if let Some(host) = head.uri.authority().and_then(|host| host.as_str().parse().ok()) {
            headers.insert(HOST, host);
        }
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        Self {
            handler,
            headers,
            extensions: head.extensions.clone(),
            request_id: request.id.clone(),
            client: request.client,
            authorized: request.authorized.clone(),
        }
    }

    /// Calls with a token. One that cannot be a header is left out, and the API answers 401.
    #[must_use]
    pub fn with_token(mut self, token: &Secret) -> Self {
        if let Ok(mut value) = HeaderValue::from_str(token.expose()) {
            value.set_sensitive(true);
            self.headers.insert("private-token", value);
        }
        self
    }

    /// The address of the browser, and the ID of its request.
    pub fn origin(&self) -> (IpAddr, &HeaderValue) {
        (self.client, &self.request_id)
    }

    /// `target` is a path with its query, which [`Fields::link`] builds.
    pub async fn get<T: DeserializeOwned>(&self, target: &str) -> Result<T> {
        parse(self.call(Method::GET, target, Bytes::new()).await?).await
    }

    pub async fn page<T: DeserializeOwned>(&self, target: &str) -> Result<Paged<T>> {
        let response = self.call(Method::GET, target, Bytes::new()).await?;
        Ok(Paged { headers: response.headers().clone(), entries: parse(response).await? })
    }

    /// All pages of a list.
    pub async fn list<T: DeserializeOwned>(&self, path: &str, query: Fields) -> Result<Vec<T>> {
        let query = query.with("per_page", 100);
        let mut entries = Vec::new();
        for number in 1..=LIST_PAGES_MAX {
            let page = self.page(&query.clone().with("page", number).link(path)).await?;
            let is_last = page.number("x-next-page").is_none();
            entries.extend(page.entries);
            if is_last {
                break;
            }
        }
        Ok(entries)
    }

    /// Sends JSON, and reads the answer. `IgnoredAny` accepts every answer.
    pub async fn send<T: DeserializeOwned>(&self, method: Method, path: &str, body: &impl Serialize) -> Result<T> {
        parse(self.start(method, path, body).await?).await
    }

    /// Sends JSON, and leaves the answer unread.
    pub async fn start(&self, method: Method, path: &str, body: &impl Serialize) -> Result<Response> {
        let mut body = serde_json::to_value(body).map_err(PageError::internal)?;
        // A field that is `None` stays as it is.
        if let Some(fields) = body.as_object_mut() {
            fields.retain(|_, value| !value.is_null());
        }
        self.call(method, path, body.to_string().into()).await
    }

    pub async fn delete(&self, path: &str) -> Result<()> {
        self.call(Method::DELETE, path, Bytes::new()).await.map(drop)
    }

    /// Returns a successful response unread.
    pub async fn call(&self, method: Method, target: &str, body: Bytes) -> Result<Response> {
        let (mut head, ()) = Request::new(()).into_parts();
        head.method = method;
        head.uri = target.parse().map_err(|_| PageError::new(StatusCode::BAD_REQUEST, "the text is too long"))?;
        head.headers = self.headers.clone();
        head.extensions = self.extensions.clone();
        let request = IncomingRequest {
            head,
            body: Body::from(body),
            id: self.request_id.clone(),
            client: self.client,
            authorized: self.authorized.clone(),
        };
        let response = self.handler.answer(request).await;
        match response.status() {
            status if status.is_success() => Ok(response),
            status => Err(PageError::of_api(status, &read(response).await?)),
        }
    }
}

async fn read(response: Response) -> Result<Bytes> {
    Ok(response.into_body().collect().await.map_err(PageError::internal)?.to_bytes())
}

async fn parse<T: DeserializeOwned>(response: Response) -> Result<T> {
    let body = read(response).await?;
    serde_json::from_slice(if body.is_empty() { b"null" } else { &body }).map_err(PageError::internal)
}
