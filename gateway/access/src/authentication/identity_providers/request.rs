//! Sends one request to a CI system, with limits on time and size. The address is trusted: an admin has configured it,
//! or a configured identity provider has published it.

use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use roadstead_base::http_exchange::{ExchangeError, HttpExchange, HttpRequest};
use roadstead_proto::configuration::identity_provider::WebUrl;
use roadstead_proto::limits;
use url::Url;

/// A request to a CI system failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{host} {kind}")]
pub(super) struct ProviderError {
    host: String,
    kind: ProviderErrorKind,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum ProviderErrorKind {
    #[error("is unreachable: {0}")]
    Exchange(#[from] ExchangeError),
    #[error("did not respond within {0:?}")]
    Timeout(std::time::Duration),
    #[error("sent a response of more than {0} bytes")]
    TooLong(usize),
    /// An unexpected status. This includes redirects, which are not followed because they lead away from the configured
    /// server.
    #[error("responded with status {0}")]
    Status(StatusCode),
    #[error("sent an unusable response: {0}")]
    Content(&'static str),
    #[error("is not a valid URL")]
    Url,
    #[error("was not asked: the request was cancelled")]
    Cancelled,
}

impl ProviderError {
    pub(super) fn new(url: &Url, kind: ProviderErrorKind) -> Self {
        let host = url.host_str().unwrap_or_default();
        let host = match url.port() {
            Some(port) => format!("{host}:{port}"),
            None => host.to_owned(),
        };
        Self { host, kind }
    }

    /// Creates an error that names the provider by its configured URL.
    pub(super) fn of(url: &WebUrl, kind: ProviderErrorKind) -> Self {
        Self { host: url.to_string(), kind }
    }
}

/// A response from an identity provider or GitLab. For a GET request, `body` is read only if the status is 200.
pub(super) struct ProviderResponse {
    pub(super) status: StatusCode,
    pub(super) body: Vec<u8>,
}

/// Sends a POST request with an encoded `form`, or a GET request without one. Redirects are not followed.
pub(super) async fn send(
    exchange: &dyn HttpExchange,
    url: &Url,
    mut headers: HeaderMap,
    form: Option<String>,
    bytes_max: usize,
) -> Result<ProviderResponse, ProviderError> {
    let is_post = form.is_some();
    if is_post {
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-www-form-urlencoded"));
    }
    headers.entry(ACCEPT).or_insert(HeaderValue::from_static("application/json"));

    let timeout = limits::IDENTITY_TIMEOUT;
    let request = HttpRequest {
        method: if is_post { Method::POST } else { Method::GET },
        url: url.clone(),
        headers,
        body: form.map(Bytes::from),
        timeout,
        bulk: false,
        referred_by: None,
        group: None,
        ca: None,
        is_public_only: false,
    };

    let response = async {
        let response = exchange.send(request).await?;
        let status = response.status;
        let body = if is_post || status == StatusCode::OK {
            response.read_at_most(bytes_max).await?.ok_or(ProviderErrorKind::TooLong(bytes_max))?
        } else {
            Vec::new()
        };
        Ok::<_, ProviderErrorKind>(ProviderResponse { status, body })
    };
    match tokio::time::timeout(timeout, response).await {
        Ok(response) => response.map_err(|kind| ProviderError::new(url, kind)),
        Err(_) => Err(ProviderError::new(url, ProviderErrorKind::Timeout(timeout))),
    }
}

/// Fetches a public JSON document, and fails unless the status is 200. Any media type is accepted, because Kubernetes
/// serves its keys only as `application/jwk-set+json` (RFC 7517 section 8.5) and otherwise answers 406.
pub(super) async fn get_ok(exchange: &dyn HttpExchange, url: &Url) -> Result<Vec<u8>, ProviderError> {
    let accept = HeaderValue::from_static("application/json, application/jwk-set+json, */*;q=0.1");
    let ProviderResponse { status, body } =
        send(exchange, url, HeaderMap::from_iter([(ACCEPT, accept)]), None, limits::IDENTITY_ANSWER_MAX_BYTES).await?;
    if status == StatusCode::OK { Ok(body) } else { Err(ProviderError::new(url, ProviderErrorKind::Status(status))) }
}

pub(super) fn parse(url: &WebUrl) -> Result<Url, ProviderError> {
    Url::parse(url.as_str()).map_err(|_| ProviderError::of(url, ProviderErrorKind::Url))
}

/// Appends path segments to a URL. The URL's query and trailing slash are removed first.
pub(super) fn below(mut url: Url, segments: &[&str]) -> Url {
    url.set_query(None);
    if let Ok(mut path) = url.path_segments_mut() {
        path.pop_if_empty().extend(segments);
    }
    url
}
