//! Why a request to the management API failed, and what the user can do about it.

use std::error::Error as _;
use std::{io, iter};

use reqwest::StatusCode;
use roadstead_api::error::{ApiErrorCode, ErrorBody};
use roadstead_api::hazard::Hazard;
use roadstead_api::spec;
use serde_json::Value;

use crate::connection::{TOKEN_VARIABLE, TokenSource, URL_VARIABLE};
use crate::text_forms::shown;

#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    #[error("cannot set up the HTTP client")]
    Client(#[source] reqwest::Error),
    #[error(transparent)]
    Proxy(#[from] roadstead_https::ProxyError),
    #[error("cannot {action}: {url} is unreachable: {reason}; {advice}")]
    Unreachable { action: String, url: String, reason: String, advice: String },
    /// The server has answered, but with a certificate that this command does not accept.
    #[error("cannot {action}: {url} is unreachable: {reason}; {advice}")]
    Certificate { action: String, url: String, reason: String, advice: String },
    /// The connection failed after it was established, so the server may have executed the request.
    #[error(
        "cannot {action}: the connection to {url} was lost: {reason}; the server may have processed the request, so \
         check before you retry"
    )]
    ConnectionLost { action: String, url: String, reason: String },
    /// The token is missing or invalid.
    #[error("cannot {action}: {url} requires a token{advice}")]
    Unauthorized { action: String, url: String, advice: String },
    #[error(
        "cannot {action}: the token's role is too low; the audit log requires the auditor role, changes require the \
         maintainer role, and tokens, keys and other server-wide settings require the admin role"
    )]
    Forbidden { action: String },
    #[error("cannot {action}: {missing}")]
    NotFound { action: String, missing: String },
    /// The server does not have the endpoint. This says nothing about the requested object.
    #[error(
        "cannot {action}: {url} does not support this request, probably because it runs an older version of \
         Roadstead than this program; finish upgrading the server, or use the same version as the server"
    )]
    Unsupported { action: String, url: String },
    /// The request was rejected, and nothing was changed. `body` is set if the server responded with an error code.
    #[error("cannot {action}: {reason}")]
    Refused { action: String, reason: String, body: Option<Box<ErrorBody>> },
    /// The server failed to process the request.
    #[error("cannot {action}: {url} responded {reason}; see the server's log for the cause")]
    Failed { action: String, url: String, reason: String },
    /// The response does not come from Roadstead.
    #[error(
        "cannot {action}: {url} responded {what}; check that this is Roadstead's address, or set another with --url \
         or {URL_VARIABLE}"
    )]
    NotRoadstead { action: String, url: String, what: String },
}

impl ApiError {
    /// A refusal without an error code, such as one that the client makes itself.
    pub fn refused(action: impl Into<String>, reason: impl Into<String>) -> Self {
        Self::Refused { action: action.into(), reason: reason.into(), body: None }
    }

    /// The error that a preview has predicted for a request.
    pub fn of_preview(action: impl Into<String>, body: ErrorBody) -> Self {
        let action = action.into();
        if body.code == ApiErrorCode::Forbidden {
            return Self::Forbidden { action };
        }
        Self::Refused { action, reason: shown(&body.message()), body: Some(Box::new(body)) }
    }

    /// The code and the details with which the server has refused the request.
    pub fn refusal(&self) -> Option<&ErrorBody> {
        if let Self::Refused { body, .. } = self { body.as_deref() } else { None }
    }

    /// The hazards for which the server has refused a change. Empty for any other error.
    pub fn hazards(&self) -> &[Hazard] {
        self.refusal().map(|body| body.hazards.as_slice()).unwrap_or_default()
    }

    pub fn is_refused_with(&self, code: ApiErrorCode) -> bool {
        self.refusal().is_some_and(|body| body.code == code)
    }

    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::NotFound { .. })
    }

    /// Whether the same request may succeed later. A load balancer without a gateway answers in its own way.
    pub fn is_temporary(&self) -> bool {
        matches!(
            self,
            Self::Unreachable { .. }
                | Self::Certificate { .. }
                | Self::ConnectionLost { .. }
                | Self::Failed { .. }
                | Self::NotRoadstead { .. }
        )
    }

    /// Maps an error of Roadstead to an `ApiError`. `reason` is its message, made safe to print. `missing` describes
    /// the requested objects, and is used if one of them does not exist.
    pub(super) fn of_code(
        action: String,
        url: String,
        body: Box<ErrorBody>,
        reason: String,
        missing: String,
        origin: &TokenSource,
    ) -> Self {
        let status = body.code.status();
        match body.code {
            ApiErrorCode::NotFound => Self::NotFound { action, missing },
            ApiErrorCode::Forbidden => Self::Forbidden { action },
            ApiErrorCode::UnknownEndpoint | ApiErrorCode::MethodNotAllowed => Self::Unsupported { action, url },
            _ if is_refusal(status) => Self::Refused { action, reason, body: Some(body) },
            _ => Self::of_status(action, url, status, Some(reason), origin),
        }
    }

    /// Maps an HTTP error response to an `ApiError` by its status alone. `message` is the error text from the response
    /// body. A 403 or 404 without an error code comes from a different server, such as a firewall or a proxy.
    pub(super) fn of_status(
        action: String,
        url: String,
        status: StatusCode,
        message: Option<String>,
        origin: &TokenSource,
    ) -> Self {
        match status.as_u16() {
            300..=399 => Self::NotRoadstead { action, url, what: format!("{status}, a redirect") },
            401 => Self::Unauthorized { action, advice: advice_of_token(origin, &url), url },
            code @ (403 | 404) => {
                let what =
                    message.map_or_else(|| format!("{code} without a message"), |text| format!("{code}: {text}"));
                Self::NotRoadstead { action, url, what }
            }
            _ if is_refusal(status) => {
                let reason = message.unwrap_or_else(|| format!("{url} answers {status}"));
                Self::refused(action, reason)
            }
            _ => {
                let reason = message.map_or_else(|| status.to_string(), |message| format!("{status}: {message}"));
                Self::Failed { action, url, reason }
            }
        }
    }

    /// Maps a failure of the HTTP client, such as a refused connection or a timeout, to an `ApiError`.
    pub(super) fn of_transport(action: String, url: String, error: &reqwest::Error) -> Self {
        let causes = || iter::successors(error.source(), |&cause| cause.source());
        // The innermost cause is reported, because the outer errors of reqwest only say that the request failed.
        let cause =
            if error.is_timeout() { "timeout".to_owned() } else { causes().last().unwrap_or(error).to_string() };

        let reason = roadstead_https::plain_error(&cause);
        if !error.is_connect() {
            return Self::ConnectionLost { action, url, reason };
        }

        let mut io_errors = causes().filter_map(|cause| cause.downcast_ref::<io::Error>());
        let advice = if cause.contains("UnknownIssuer") {
            "set --ca or ROADSTEAD_CA to the server's CA certificate".to_owned()
        } else if let Some(advice) = roadstead_https::advice(&cause) {
            advice.to_owned()
        } else if io_errors.any(|error| error.kind() == io::ErrorKind::ConnectionRefused) {
            format!(
                "check that `roadstead serve` is running there, or set another address with --url or {URL_VARIABLE}"
            )
        } else {
            format!("check the network, and the address in --url or {URL_VARIABLE}")
        };

        if cause.contains("invalid peer certificate") {
            Self::Certificate { action, url, reason, advice }
        } else {
            Self::Unreachable { action, url, reason, advice }
        }
    }
}

fn is_refusal(status: StatusCode) -> bool {
    matches!(status.as_u16(), 400 | 409 | 413 | 422)
}

/// Text that follows "requires a token" in the error message.
fn advice_of_token(origin: &TokenSource, url: &str) -> String {
    match origin {
        TokenSource::None => format!("; set {TOKEN_VARIABLE} or --token-file"),
        TokenSource::Variable => {
            format!(
                ", and the one in {TOKEN_VARIABLE} is unknown or has expired; set {TOKEN_VARIABLE} to a valid token"
            )
        }
        TokenSource::Login => {
            format!(
                ", and the saved one is unknown or has expired; run `roadstead login --url {url}` with a valid token"
            )
        }
        TokenSource::ProviderBlock => ", and the `token` in the provider block is unknown or has expired".to_owned(),
        TokenSource::File(path) => format!(
            ", and the one in {} is unknown or has expired; provide a valid token with {TOKEN_VARIABLE} or \
             --token-file",
            path.display()
        ),
    }
}

/// Extracts the text of an error body without a known code: `{"message": text}`, `{"message": {field: [reason]}}` or `{"error": text}`.
pub(super) fn error_message(body: &[u8]) -> Option<String> {
    let body: Value = serde_json::from_slice(body).ok()?;
    let message = match body.get("message").or_else(|| body.get("error"))? {
        Value::String(text) => text.clone(),
        Value::Object(fields) => {
            let reasons = fields.iter().flat_map(|(field, reasons)| {
                let reasons = reasons.as_array().map_or(std::slice::from_ref(reasons), Vec::as_slice);
                reasons.iter().map(|reason| spec::field_message(field, reason.as_str().unwrap_or("is invalid")))
            });
            reasons.collect::<Vec<_>>().join("; ")
        }
        _ => return None,
    };
    Some(shown(&message))
}

#[cfg(test)]
#[path = "error_tests.rs"]
mod tests;
