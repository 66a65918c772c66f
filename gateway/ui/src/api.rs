//! Calls to the management API, within the process.

use std::net::IpAddr;
use std::ops::Range;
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

/// A list is read at once up to this many entries. [`List::rows`] reads the others.
const LIST_MAX: usize = 2000;
const PER_PAGE: usize = 100;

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

/// The first 2,000 entries of a list, which the caller may sort.
pub struct List<T> {
    pub entries: Vec<T>,
    pub total: usize,
    path: &'static str,
    query: Fields,
}

impl<T: Clone + DeserializeOwned> List<T> {
    pub fn is_complete(&self) -> bool {
        self.entries.len() >= self.total
    }

    /// The rows of one page of a table. Its size must divide that of the API's pages.
    pub async fn rows(&self, api: &Api, rows: Range<usize>) -> Result<Vec<T>> {
        if let Some(entries) = self.entries.get(rows.clone()) {
            return Ok(entries.to_vec());
        }
        let page: Vec<T> = api.get(&self.page(rows.start / PER_PAGE + 1)).await?;
        Ok(page.into_iter().skip(rows.start % PER_PAGE).take(rows.len()).collect())
    }
}

impl<T> List<T> {
    fn page(&self, number: usize) -> String {
        self.query.clone().with("per_page", PER_PAGE).with("page", number).link(self.path)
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

    /// The first 2,000 entries of a list.
    pub async fn list<T: DeserializeOwned>(&self, path: &'static str, query: Fields) -> Result<Vec<T>> {
        Ok(self.long_list(path, query).await?.entries)
    }

    /// For a table that leads to all entries.
    pub async fn long_list<T: DeserializeOwned>(&self, path: &'static str, query: Fields) -> Result<List<T>> {
        let mut list = List { entries: Vec::new(), total: 0, path, query };
        for number in 1..=LIST_MAX / PER_PAGE {
            let page = self.page(&list.page(number)).await?;
            let is_last = page.number("x-next-page").is_none();
            let total = page.number("x-total").and_then(|total| total.try_into().ok());
            list.entries.extend(page.entries);
            list.total = total.unwrap_or(list.entries.len());
            if is_last {
                break;
            }
        }
        Ok(list)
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

#[cfg(test)]
mod tests {
    use axum::response::IntoResponse as _;

    use super::*;

    /// An API whose list has the numbers below this one.
    struct Numbers(usize);

    #[async_trait::async_trait]
    impl RequestHandler for Numbers {
        async fn answer(&self, request: IncomingRequest) -> Response {
            let page: usize = Fields::parse(request.head.uri.query().unwrap().as_bytes()).parsed("page").unwrap();
            let numbers: Vec<usize> = ((page - 1) * PER_PAGE..self.0.min(page * PER_PAGE)).collect();
            let next = if page * PER_PAGE < self.0 { (page + 1).to_string() } else { String::new() };
            let headers = [("x-total", self.0.to_string()), ("x-next-page", next)];
            (headers, serde_json::to_string(&numbers).unwrap()).into_response()
        }
    }

    #[tokio::test]
    async fn the_rows_after_the_first_two_thousand_are_read_from_the_api() {
        let api = Api {
            handler: Arc::new(Numbers(2152)),
            headers: HeaderMap::new(),
            extensions: Extensions::new(),
            request_id: HeaderValue::from_static("-"),
            client: IpAddr::from([127, 0, 0, 1]),
            authorized: Authorized::default(),
        };
        let list: List<usize> = api.long_list("/numbers", Fields::default()).await.unwrap();
        assert_eq!((list.entries.len(), list.total, list.is_complete()), (2000, 2152, false));
        for rows in [1950..2000, 2000..2050, 2050..2100, 2150..2152] {
            assert_eq!(list.rows(&api, rows.clone()).await.unwrap(), rows.collect::<Vec<_>>());
        }
    }
}
