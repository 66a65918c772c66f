//! Requests to the identity services of clouds. The error texts are shown to the users who own the upstream, so they
//! must contain no secret.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http::StatusCode;
use http::header::CONTENT_TYPE;
use http::request::Builder;
use object_store::ClientOptions;
use object_store::client::{self as store_client, HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpService};
use roadstead_base::http_exchange::{HttpExchange, HttpRequest};
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::limits;
use roadstead_proto::time::Timestamp;
use roadstead_storage::object::hop_limit_advice;
use serde_json::Value;

const RESPONSE_MAX_BYTES: usize = 256 * 1024;
const MESSAGE_MAX_CHARS: usize = 300;

/// A user name and password for Basic authentication at a registry.
#[derive(Clone)]
pub(crate) struct Login {
    pub(crate) username: String,
    pub(crate) password: Secret,
}

/// A new password with its lifetime, or the reason why there is none.
pub(super) type RenewalResult = Result<(Login, Duration), String>;

/// The HTTP client for the identity services of clouds. The credential providers of `object_store` use it too, so that
/// all requests use the gateway's proxy and certificate authorities.
#[derive(Clone)]
pub(super) struct CloudApi {
    pub(super) exchange: Arc<dyn HttpExchange>,
    pub(super) clock: Arc<dyn Clock>,
}

pub(super) fn with_body(head: Builder, body: String) -> Result<store_client::HttpRequest, String> {
    head.body(body.into()).map_err(|error| error.to_string())
}

/// Builds a `POST` request with a URL-encoded form as its body.
pub(super) fn form_request(url: &str, fields: &[(&str, &str)]) -> Result<store_client::HttpRequest, String> {
    let body = url::form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
    with_body(http::Request::post(url).header(CONTENT_TYPE, "application/x-www-form-urlencoded"), body)
}

pub(super) fn string_field<'a>(response: &'a Value, name: &str) -> Result<&'a str, String> {
    response[name].as_str().ok_or_else(|| format!("the response has no `{name}`"))
}

/// The first line of an error message. After a wrong signature, AWS quotes the request in the further lines, including
/// its session token.
fn first_line(message: &str) -> String {
    message.chars().take_while(|char| !char.is_control()).take(MESSAGE_MAX_CHARS).collect()
}

/// The first line of the message in a JSON or XML error response. Each cloud uses a different field.
fn error_message(body: &str) -> String {
    let json: Value = serde_json::from_str(body).unwrap_or_default();
    let pointers = ["/message", "/Message", "/error/message", "/error_description", "/errors/0/message"];
    if let Some(message) = pointers.iter().find_map(|pointer| json.pointer(pointer)?.as_str()) {
        return first_line(message);
    }

    let Some((_, rest)) = body.split_once("<Message>") else { return "no reason".to_owned() };
    first_line(rest.split('<').next().unwrap_or(rest))
}

impl CloudApi {
    /// Sends a request to a cloud's identity service, and returns the response body. Any status but 2xx is an error.
    pub(super) async fn send(&self, request: store_client::HttpRequest) -> Result<Bytes, String> {
        let host = request.uri().host().unwrap_or_default().to_owned();
        let advice = hop_limit_advice(request.uri().path()).map(|advice| format!(" ({advice})")).unwrap_or_default();
        let (status, body) =
            self.exchange(request).await.map_err(|error| format!("{host} did not respond: {error}{advice}"))?;
        if status.is_success() {
            return Ok(body);
        }

        let message = error_message(&String::from_utf8_lossy(&body));
        Err(format!("{host} answers {status}: {message}"))
    }

    pub(super) async fn json(&self, request: store_client::HttpRequest) -> Result<Value, String> {
        let body = self.send(request).await?;
        serde_json::from_slice(&body).map_err(|_| "the response is not valid JSON".to_owned())
    }

    /// The lifetime of a new password that expires at `expires_at`, in Unix seconds, capped at `max_lifetime`. If the
    /// expiry is unknown, or has passed because a clock is wrong, the lifetime is `max_lifetime`.
    pub(super) fn lifetime(&self, expires_at: Option<f64>, max_lifetime: Duration) -> Duration {
        let Some(expires_at) = expires_at else { return max_lifetime };

        let remaining = Timestamp((expires_at * 1000.0) as u64).since(self.clock.now());
        if remaining.is_zero() { max_lifetime } else { remaining.min(max_lifetime) }
    }

    async fn exchange(&self, request: store_client::HttpRequest) -> Result<(StatusCode, Bytes), String> {
        let (head, body) = request.into_parts();
        let request = HttpRequest {
            url: head.uri.to_string().parse().map_err(|_| "its address is not a valid URL")?,
            body: if head.method == http::Method::GET { None } else { body.as_bytes().cloned() },
            method: head.method,
            headers: head.headers,
            timeout: limits::SMALL_REQUEST_TIMEOUT,
            bulk: false,
            referred_by: None,
            group: None,
            ca: None,
            is_public_only: false,
        };

        let response = self.exchange.send(request).await.map_err(|error| error.to_string())?;
        let status = response.status;
        let body = response.read_at_most(RESPONSE_MAX_BYTES).await.map_err(|error| error.to_string())?;
        Ok((status, body.ok_or("its response is too long")?.into()))
    }
}

impl fmt::Debug for CloudApi {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CloudApi")
    }
}

#[async_trait]
impl HttpService for CloudApi {
    async fn call(&self, request: store_client::HttpRequest) -> Result<store_client::HttpResponse, HttpError> {
        let body = self
            .send(request)
            .await
            .map_err(|error| HttpError::new(HttpErrorKind::Unknown, std::io::Error::other(error)))?;
        Ok(http::Response::new(body.into()))
    }
}

impl HttpConnector for CloudApi {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}
