//! Delivers the requests of the typed client over HTTP.

use std::time::Duration;

use bytes::Bytes;
use http::header::ACCEPT;
use http::{HeaderValue, Request, Response};
use roadstead_api::client::{ResponseError, Transport};
use roadstead_api::endpoints::JSON_LINES;
use roadstead_api::secret_parts::has_secret;
use roadstead_proto::configuration::secret::Secret;
use url::Url;

/// Long enough for a connection test, which waits for the upstream.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Longest time of a download or verification of many images. Its progress is shown.
const WORK_TIMEOUT: Duration = Duration::from_secs(7 * 24 * 3600);

#[derive(Debug)]
pub(super) struct Http {
    pub(super) client: reqwest::Client,
    pub(super) url: Url,
    pub(super) token: Option<Secret>,
}

pub(super) enum HttpError {
    Connection(reqwest::Error),
    Response(ResponseError),
    /// The request was not sent, because its body contains the caller's token.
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
        let is_long_work = head.headers.get(ACCEPT).is_some_and(|accepted| accepted == JSON_LINES);
        let url = format!("{}{}", self.url.as_str().trim_end_matches('/'), head.uri);
        let request = self.client.request(head.method, url).headers(head.headers).body(body);
        Ok(request.timeout(if is_long_work { WORK_TIMEOUT } else { REQUEST_TIMEOUT }).send().await?.into())
    }
}
