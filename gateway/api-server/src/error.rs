//! Renders all errors of the management API, with the statuses and bodies that GitLab's API uses, and with a stable
//! code beside them.

use std::fmt::Display;

use axum::Json;
use axum::response::{AppendHeaders, IntoResponse as _, Response};
use http::StatusCode;
use http::header::{ALLOW, RETRY_AFTER, WWW_AUTHENTICATE};
use http::request::Parts;
use roadstead_api::error::{ApiErrorCode, ERROR_CODES, ErrorBody};
use roadstead_api::hazard::Hazard;
use roadstead_api::spec::{FieldError, WHOLE_OBJECT};
use roadstead_base::http_server::request_body::BodyError;
use roadstead_proto::configuration::rule::RulesError;
use roadstead_proto::error::ErrorCode;
use roadstead_proto::limits;
use roadstead_proto::metadata::MetaError;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::refusal::Refusal;
use serde_json::{Value, json};
use tracing::warn;

use crate::steps::Staged;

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
    /// `/api/v1` has no such path.
    UnknownEndpoint,
    /// The path exists, but not for this method. Holds the allowed methods.
    Method(String),
    /// The body cannot be read, or the parameters do not fit together.
    Malformed(String),
    /// One parameter is missing, malformed or unknown. `reason` is worded to follow its name.
    Parameter {
        code: ApiErrorCode,
        name: String,
        reason: String,
    },
    /// A field has a value that fails validation, or that the current configuration does not allow.
    Refused(ApiErrorCode, FieldError),
    /// The stored password of an upstream cannot be decrypted. The text says why.
    Sealed(String),
    /// Another client changed the object at the same time.
    Changed,
    /// The request does not accept these hazards of its change.
    Hazards(Vec<Hazard>),
    /// Not a failure: the call is a [step](crate::steps), and its handler ends where it would make its change.
    Staged(Box<Staged>),
    /// The step of a transaction with this index is refused.
    InStep(usize, Box<ApiError>),
    Body(BodyError),
    /// The body of a transaction, or its command, is longer than this many bytes.
    TransactionTooLarge(usize),
    /// The body is neither JSON nor a form.
    MediaType,
    Meta(MetaError),
    /// The metadata is unavailable, and nodes report the problems that this text names. Only admins may see it.
    NodeProblems(String),
    /// A service that the call needs is unreachable or busy. The text is for the caller.
    Unavailable(&'static str),
    /// An internal error. The text is for the log.
    Internal(String),
}

impl ApiError {
    pub(super) fn missing(name: &str) -> Self {
        Self::parameter(ApiErrorCode::MissingParameter, name, "is missing")
    }

    pub(super) fn invalid(name: &str) -> Self {
        Self::invalid_because(name, "is invalid")
    }

    pub(super) fn invalid_because(name: &str, reason: impl Display) -> Self {
        Self::parameter(ApiErrorCode::InvalidParameter, name, reason)
    }

    pub(super) fn unknown(name: &str) -> Self {
        Self::parameter(ApiErrorCode::UnknownParameter, name, "is unknown")
    }

    fn parameter(code: ApiErrorCode, name: &str, reason: impl Display) -> Self {
        Self::Parameter { code, name: name.to_owned(), reason: reason.to_string() }
    }

    pub(super) fn internal(error: impl ToString) -> Self {
        Self::Internal(error.to_string())
    }

    /// Creates the internal error for a metadata command that returned the wrong kind of outcome.
    pub(super) fn unexpected(outcome: &Outcome) -> Self {
        Self::Internal(format!("unexpected outcome {outcome:?}"))
    }

    pub(super) fn field(field: &'static str, reason: impl ToString) -> Self {
        FieldError::new(field, reason.to_string()).into()
    }

    /// The error for a request that was meant for an earlier state of its object.
    pub(super) fn outdated(reason: impl Display) -> Self {
        Self::Refused(ApiErrorCode::ConcurrentChange, FieldError::new(WHOLE_OBJECT, reason))
    }

    /// The error for a command that the state machine has refused, explained by `reason`.
    pub(super) fn refusal(refusal: Refusal, reason: impl Display) -> Self {
        Self::Refused(refusal_code(refusal), FieldError::new(refusal.field().unwrap_or(WHOLE_OBJECT), reason))
    }
}

impl From<FieldError> for ApiError {
    fn from(error: FieldError) -> Self {
        Self::Refused(ApiErrorCode::InvalidValue, error)
    }
}

impl From<RulesError> for ApiError {
    fn from(error: RulesError) -> Self {
        FieldError::from(error).into()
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
            _ => Self::refusal(refusal, refusal),
        }
    }
}

fn refusal_code(refusal: Refusal) -> ApiErrorCode {
    match refusal {
        Refusal::NameTaken
        | Refusal::PathTaken
        | Refusal::TokenTaken
        | Refusal::PrefixInUse(_)
        | Refusal::PrefixReserved
        | Refusal::HasCleanupPolicy(_)
        | Refusal::AlreadyLinked => ApiErrorCode::AlreadyExists,
        Refusal::DuplicateUpstream(_) => ApiErrorCode::DuplicateUpstream,
        Refusal::FirstGroup
        | Refusal::HasRegistries
        | Refusal::HasUpstreams
        | Refusal::HasTokens
        | Refusal::HasJobRules => ApiErrorCode::InUse,
        Refusal::OpensSharedUpstream(_) | Refusal::OpenElsewhere(_) => ApiErrorCode::ExposesSharedUpstream,
        Refusal::Changed | Refusal::EpochChanged => ApiErrorCode::ConcurrentChange,
        _ if refusal.code() == ErrorCode::ResourceExhausted => ApiErrorCode::LimitReached,
        _ => ApiErrorCode::InvalidValue,
    }
}

/// Whether a response may have error codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ErrorFormat {
    /// Only the fields that GitLab's API has.
    GitLab,
    WithCodes,
}

impl ErrorFormat {
    pub(super) fn of(head: &Parts) -> Self {
        let is_gitlab = head.uri.path().split('/').nth(2) == Some("v4");
        let asks_for_codes = head.headers.get(ERROR_CODES).is_some_and(|value| value == "true");
        if is_gitlab && !asks_for_codes { Self::GitLab } else { Self::WithCodes }
    }
}

impl ApiError {
    pub(super) fn render(self, format: ErrorFormat) -> Response {
        let error = self.body();
        let status = error.code.status();
        let header = match self {
            Self::Unauthorized => Some((WWW_AUTHENTICATE, "Bearer realm=\"roadstead\"".to_owned())),
            Self::Method(allowed) => Some((ALLOW, allowed)),
            _ if status == StatusCode::SERVICE_UNAVAILABLE => {
                Some((RETRY_AFTER, limits::RETRY_AFTER_DEFAULT.as_secs().to_string()))
            }
            _ => None,
        };

        let mut body = match format {
            ErrorFormat::GitLab => json!({}),
            ErrorFormat::WithCodes => json!(error),
        };
        let (key, value) = gitlab_field(&error);
        body[key] = value;
        (status, AppendHeaders(header), Json(body)).into_response()
    }

    /// What the caller is told. A cause that the caller must not see is logged instead.
    pub(super) fn body(&self) -> ErrorBody {
        let internal = || ErrorBody::new(ApiErrorCode::Internal, "the gateway's log has the cause");
        let unavailable = |cause: &str| ErrorBody::new(ApiErrorCode::Unavailable, cause);
        match self {
            Self::Unauthorized => ErrorBody::new(ApiErrorCode::Unauthorized, "Unauthorized"),
            Self::Forbidden => ErrorBody::new(ApiErrorCode::Forbidden, "Forbidden"),
            Self::NotFound => ErrorBody::new(ApiErrorCode::NotFound, "Not found"),
            Self::UnknownEndpoint => ErrorBody::new(
                ApiErrorCode::UnknownEndpoint,
                "Unknown endpoint: check the path, and that the client is not newer than the server",
            ),
            Self::Method(_) => ErrorBody::new(ApiErrorCode::MethodNotAllowed, "Method Not Allowed"),
            Self::Malformed(text) => ErrorBody::new(ApiErrorCode::MalformedRequest, text),
            Self::Parameter { code, name, reason } => {
                ErrorBody { field: Some(name.clone()), ..ErrorBody::new(*code, reason) }
            }
            Self::Refused(code, FieldError { field, reason, rule }) => ErrorBody {
                field: (*field != WHOLE_OBJECT).then(|| (*field).to_owned()),
                rule: rule.clone(),
                ..ErrorBody::new(*code, reason)
            },
            Self::Sealed(why) => ErrorBody {
                field: Some("password".to_owned()),
                ..ErrorBody::new(ApiErrorCode::PasswordUnreadable, format!("cannot be read ({why})"))
            },
            Self::Changed => ErrorBody::new(ApiErrorCode::ConcurrentChange, Refusal::Changed.to_string()),
            Self::Hazards(hazards) => ErrorBody::of_hazards(hazards.clone()),
            Self::Staged(_) => internal(),
            Self::InStep(index, error) => ErrorBody { step: Some(*index), ..error.body() },
            Self::TransactionTooLarge(max) => ErrorBody::new(
                ApiErrorCode::BodyTooLarge,
                format!(
                    "The transaction is longer than {} KiB, which is more than the configuration has room for: declare \
                     fewer or smaller objects",
                    max / 1024
                ),
            ),
            Self::Body(BodyError::TooLarge) => {
                ErrorBody::new(ApiErrorCode::BodyTooLarge, format!("Body longer than {} bytes", limits::API_BODY_MAX))
            }
            Self::Body(BodyError::Broken) => ErrorBody::new(ApiErrorCode::MalformedRequest, "the body is incomplete"),
            Self::Body(BodyError::Busy) => unavailable("too many requests are running"),
            Self::MediaType => ErrorBody::new(
                ApiErrorCode::UnsupportedMediaType,
                "send application/json, application/x-www-form-urlencoded or multipart/form-data",
            ),
            Self::Unavailable(cause) => unavailable(cause),
            Self::Meta(error) => {
                warn!(%error, "a management request failed: the metadata nodes did not respond");
                match error.code() {
                    ErrorCode::Unavailable | ErrorCode::NotLeader => unavailable(
                        "the metadata nodes are unavailable, or have a full or stalled disk; a change may or may not have been \
                         made. An admin can find the cause with `roadstead status`",
                    ),
                    _ => internal(),
                }
            }
            Self::NodeProblems(problems) => {
                warn!(problems, "a management request failed: the metadata nodes did not respond");
                unavailable(&format!(
                    "the metadata is unavailable, and a change may or may not have been made. {problems}"
                ))
            }
            Self::Internal(error) => {
                warn!(%error, "a management request failed");
                internal()
            }
        }
    }
}

/// The name and the value of the one field by which GitLab's API reports an error.
fn gitlab_field(error: &ErrorBody) -> (&'static str, Value) {
    if error.code.is_malformed() {
        return ("error", error.message().into());
    }

    let (status, reason) = (error.code.status(), &error.reason);
    let message = match status.as_u16() {
        400 => {
            let field = error.field.as_deref().unwrap_or(WHOLE_OBJECT);
            json!({ field: [reason] })
        }
        415 | 500 | 503 => format!("{status}: {reason}").into(),
        number => format!("{number} {reason}").into(),
    };
    ("message", message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_keep_the_bodies_of_gitlab() {
        let changed = "it was changed by another request: read it again and retry";
        let media_type = "415 Unsupported Media Type: send application/json, application/x-www-form-urlencoded or multipart/form-data";

        for (error, key, value) in [
            (ApiError::NotFound, "message", json!("404 Not found")),
            (ApiError::Method(String::new()), "message", json!("405 Method Not Allowed")),
            (ApiError::missing("name"), "error", json!("name is missing")),
            (Refusal::NameTaken.into(), "message", json!({ "name": ["has already been taken"] })),
            (ApiError::Changed, "message", json!({ "base": [changed] })),
            (ApiError::MediaType, "message", json!(media_type)),
            (ApiError::Unavailable("no quorum"), "message", json!("503 Service Unavailable: no quorum")),
            (
                ApiError::internal("secret"),
                "message",
                json!("500 Internal Server Error: the gateway's log has the cause"),
            ),
        ] {
            assert_eq!(gitlab_field(&error.body()), (key, value));
        }
    }
}
