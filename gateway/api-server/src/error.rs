//! Renders all errors of the management API, with the statuses and bodies that GitLab's API uses.

use axum::Json;
use axum::response::{AppendHeaders, IntoResponse, Response};
use http::StatusCode;
use http::header::{ALLOW, RETRY_AFTER, WWW_AUTHENTICATE};
use roadstead_api::spec::FieldError;
use roadstead_base::http_server::request_body::BodyError;
use roadstead_proto::error::ErrorCode;
use roadstead_proto::limits;
use roadstead_proto::metadata::MetaError;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::refusal::Refusal;
use serde_json::{Value, json};
use tracing::warn;

/// Why a call is refused.
#[derive(Debug)]
pub(super) enum ApiError {
    /// Credentials are missing or invalid.
    Unauthorized,
    /// The caller's role is too low.
    Forbidden,
    /// The object does not exist, or belongs to another group. Both cases get the same response, so that callers learn
    /// nothing about other groups.
    NotFound,
    /// The path exists, but not for this method. Holds the allowed methods.
    Method(String),
    /// A parameter is missing or malformed. The text names it.
    Malformed(String),
    /// A field has a value that fails validation.
    Refused {
        field: &'static str,
        reason: String,
    },
    /// The stored password of an upstream cannot be decrypted. The text says why.
    Sealed(String),
    /// Another client changed the object at the same time.
    Changed,
    Body(BodyError),
    /// The body is neither JSON nor a form.
    MediaType,
    Meta(MetaError),
    /// A service that the call needs is unreachable or busy. The text is for the caller.
    Unavailable(&'static str),
    /// An internal error. The text is for the log.
    Internal(String),
}

impl ApiError {
    pub(super) fn missing(name: &str) -> Self {
        Self::Malformed(format!("{name} is missing"))
    }

    pub(super) fn invalid(name: &str) -> Self {
        Self::Malformed(format!("{name} is invalid"))
    }

    pub(super) fn unknown(name: &str) -> Self {
        Self::Malformed(format!("{name} is unknown"))
    }

    pub(super) fn internal(error: impl ToString) -> Self {
        Self::Internal(error.to_string())
    }

    /// Creates the internal error for a metadata command that returned the wrong kind of outcome.
    pub(super) fn unexpected(outcome: &Outcome) -> Self {
        Self::Internal(format!("unexpected outcome {outcome:?}"))
    }

    pub(super) fn field(field: &'static str, reason: impl ToString) -> Self {
        Self::Refused { field, reason: reason.to_string() }
    }
}

impl From<FieldError> for ApiError {
    fn from(FieldError { field, reason }: FieldError) -> Self {
        Self::Refused { field, reason }
    }
}

impl From<MetaError> for ApiError {
    fn from(error: MetaError) -> Self {
        match error {
            MetaError::Refused(refusal) => refusal.into(),
            error => Self::Meta(error),
        }
    }
}

impl From<Refusal> for ApiError {
    fn from(refusal: Refusal) -> Self {
        if refusal == Refusal::Changed {
            return Self::Changed;
        }

        match refusal.code() {
            ErrorCode::NotFound => Self::NotFound,
            _ => Self::field(refusal.field().unwrap_or("base"), refusal),
        }
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let (status, body) = rendering(&self);
        let header = match self {
            Self::Unauthorized => Some((WWW_AUTHENTICATE, "Bearer realm=\"roadstead\"".to_owned())),
            Self::Method(allowed) => Some((ALLOW, allowed)),
            _ if status == StatusCode::SERVICE_UNAVAILABLE => {
                Some((RETRY_AFTER, limits::RETRY_AFTER_DEFAULT.as_secs().to_string()))
            }
            _ => None,
        };
        (status, AppendHeaders(header), Json(body)).into_response()
    }
}

fn message(status: StatusCode, text: impl std::fmt::Display) -> (StatusCode, Value) {
    (status, json!({ "message": format!("{} {text}", status.as_u16()) }))
}

fn unavailable(cause: &str) -> (StatusCode, Value) {
    message(StatusCode::SERVICE_UNAVAILABLE, format_args!("Service Unavailable: {cause}"))
}

fn malformed(text: &str) -> (StatusCode, Value) {
    (StatusCode::BAD_REQUEST, json!({ "error": text }))
}

fn rendering(error: &ApiError) -> (StatusCode, Value) {
    let internal =
        || message(StatusCode::INTERNAL_SERVER_ERROR, "Internal Server Error: the gateway's log has the cause");
    match error {
        ApiError::Unauthorized => message(StatusCode::UNAUTHORIZED, "Unauthorized"),
        ApiError::Forbidden => message(StatusCode::FORBIDDEN, "Forbidden"),
        ApiError::NotFound => message(StatusCode::NOT_FOUND, "Not found"),
        ApiError::Method(_) => message(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed"),
        ApiError::Malformed(text) => malformed(text),
        ApiError::Refused { field, reason } => (StatusCode::BAD_REQUEST, json!({ "message": { *field: [reason] } })),
        ApiError::Sealed(why) => rendering(&ApiError::field("password", format_args!("cannot be read ({why})"))),
        ApiError::Changed => rendering(&ApiError::field("base", Refusal::Changed)),
        ApiError::Body(BodyError::TooLarge) => {
            message(StatusCode::PAYLOAD_TOO_LARGE, format_args!("Body longer than {} bytes", limits::API_BODY_MAX))
        }
        ApiError::Body(BodyError::Broken) => malformed("the body is incomplete"),
        ApiError::Body(BodyError::Busy) => unavailable("too many requests are running"),
        ApiError::MediaType => message(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "Unsupported Media Type: send application/json, application/x-www-form-urlencoded or multipart/form-data",
        ),
        ApiError::Unavailable(cause) => unavailable(cause),
        ApiError::Meta(error) => {
            warn!(%error, "a management request failed: no answer from the metadata");
            match error.code() {
                ErrorCode::Unavailable | ErrorCode::NotLeader => unavailable(
                    "the metadata nodes are unavailable or have a full disk; a change may or may not have been made",
                ),
                _ => internal(),
            }
        }
        ApiError::Internal(error) => {
            warn!(%error, "a management request failed");
            internal()
        }
    }
}
