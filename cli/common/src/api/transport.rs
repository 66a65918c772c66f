//! Sends the requests of the typed management API client over HTTP, with the caller's token and a timeout.

use std::time::Duration;

use bytes::Bytes;
use http::header::ACCEPT;
use http::{HeaderValue, Request, Response};
use roadstead_api::client::{ResponseError, Transport};
use roadstead_api::embedded_secrets::has_secret;
use roadstead_api::endpoints::JSON_LINES;
use roadstead_api::hazard::{ACCEPT_HAZARDS, AcceptedHazards, KEEP_SOURCES};
use roadstead_proto::configuration::secret::Secret;
use url::Url;

use crate::implied_server;
use crate::time_limits::CALL_TIMEOUT;

/// Timeout of long operations that stream their progress, such as downloading or verifying many images.
const WORK_TIMEOUT: Duration = Duration::from_hours(7 * 24);

#[derive(Debug, Clone)]
pub(super) struct Http {
    pub(super) client: reqwest::Client,
    pub(super) url: Url,
    pub(super) token: Option<Secret>,
    pub(super) accepted: AcceptedHazards,
    pub(super) keeps_sources: bool,
}

pub(super) enum HttpError {
    Connection(reqwest::Error),
    Response(ResponseError),
    /// The request was not sent, because its body contains the caller's own API token, for example as the password of
    /// an upstream.
    RevealsToken,
}

impl From<reqwest::Error> for HttpError {
    fn from(error: reqwest::Error) -> Self {
        Self::Connection(error)
    }
}

impl From<ResponseError> for HttpError {
    fn from(error: ResponseError) -> Self {
        Self::Response(error)
    }
}

impl Transport for Http {
    type Body = reqwest::Body;
    type Error = HttpError;

    async fn send(&self, request: Request<Bytes>) -> Result<Response<reqwest::Body>, HttpError> {
        let (mut head, body) = request.into_parts();
        if let Some(token) = &self.token {
            if has_secret(&String::from_utf8_lossy(&body), token.expose()) {
                return Err(HttpError::RevealsToken);
            }

            // Sensitive header values are omitted from debug output.
            let mut value = HeaderValue::from_str(token.expose()).expect("a token has been checked");
            value.set_sensitive(true);
            head.headers.insert("private-token", value);
        }

        if self.accepted != AcceptedHazards::default() {
            let kinds = HeaderValue::from_str(&self.accepted.to_string()).expect("the names of kinds are ASCII");
            head.headers.insert(ACCEPT_HAZARDS, kinds);
        }
        if self.keeps_sources {
            head.headers.insert(KEEP_SOURCES, HeaderValue::from_static("true"));
        }

        if !head.method.is_safe() {
            implied_server::announce();
        }

        let is_long_work = head.headers.get(ACCEPT).is_some_and(|accepted| accepted == JSON_LINES);
        let url = format!("{}{}", self.url.as_str().trim_end_matches('/'), head.uri);
        let request = self.client.request(head.method, url).headers(head.headers).body(body);
        let timeout = if is_long_work { WORK_TIMEOUT } else { CALL_TIMEOUT };
        let response = request.timeout(timeout).send().await?;
        Ok(response.into())
    }
}
