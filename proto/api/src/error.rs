//! The machine-readable part of an error response. Clients branch on it, and never on the wording of a message.
//!
//! To add an error, add its code here and to the table in `docs/reference/api.md`. If it has details, add an optional
//! field to [`ErrorBody`], as for `rule`.

use http::{HeaderName, StatusCode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::hazard::Hazard;

/// The request header that asks `/api/v4` for error codes. Without it, those endpoints respond exactly like GitLab's.
pub const ERROR_CODES: HeaderName = HeaderName::from_static("x-error-codes");

names! {
    /// Why a request failed. A code keeps its meaning in later versions, which may add more codes.
    ApiErrorCode {
        /// The request has no valid token.
        Unauthorized = "unauthorized",
        /// The token's role does not allow this operation.
        Forbidden = "forbidden",
        /// The object does not exist, or belongs to another group.
        NotFound = "not_found",
        /// This version of `/api/v1` has no such path. Whether the object exists is unknown.
        UnknownEndpoint = "unknown_endpoint",
        /// The path does not support this method.
        MethodNotAllowed = "method_not_allowed",
        /// The body cannot be parsed, or the parameters conflict with each other.
        MalformedRequest = "malformed_request",
        /// A required parameter is missing.
        MissingParameter = "missing_parameter",
        /// A parameter has the wrong type or format.
        InvalidParameter = "invalid_parameter",
        /// The endpoint has no such parameter.
        UnknownParameter = "unknown_parameter",
        /// A well-formed value is not allowed.
        InvalidValue = "invalid_value",
        /// The name, path or prefix is taken, or the object already exists.
        AlreadyExists = "already_exists",
        /// The group already has an upstream with this address, account and `owns` setting.
        DuplicateUpstream = "duplicate_upstream",
        /// The object cannot be deleted while others depend on it.
        InUse = "in_use",
        /// The change would exceed a configured limit.
        LimitReached = "limit_reached",
        /// The change would let anonymous clients use another group's credentials.
        ExposesSharedUpstream = "exposes_shared_upstream",
        /// The upstream's stored password cannot be decrypted.
        PasswordUnreadable = "password_unreadable",
        /// Another request has changed the object. Read it again and retry.
        ConcurrentChange = "concurrent_change",
        /// The change has hazards that the request does not accept. Nothing was changed.
        HazardsNotAccepted = "hazards_not_accepted",
        /// The body is too long.
        BodyTooLarge = "body_too_large",
        /// The body is neither JSON nor a form.
        UnsupportedMediaType = "unsupported_media_type",
        /// An internal error occurred. The gateway's log has the cause.
        Internal = "internal",
        /// A service that the request needs is unreachable or busy. `Retry-After` says when to retry.
        Unavailable = "unavailable",
    }
}

impl ApiErrorCode {
    /// The status of a response with this code.
    pub fn status(self) -> StatusCode {
        match self {
            Self::Unauthorized => StatusCode::UNAUTHORIZED,
            Self::Forbidden => StatusCode::FORBIDDEN,
            Self::NotFound | Self::UnknownEndpoint => StatusCode::NOT_FOUND,
            Self::MethodNotAllowed => StatusCode::METHOD_NOT_ALLOWED,
            Self::MalformedRequest
            | Self::MissingParameter
            | Self::InvalidParameter
            | Self::UnknownParameter
            | Self::InvalidValue
            | Self::AlreadyExists
            | Self::DuplicateUpstream
            | Self::InUse
            | Self::LimitReached
            | Self::ExposesSharedUpstream
            | Self::PasswordUnreadable
            | Self::ConcurrentChange => StatusCode::BAD_REQUEST,
            Self::HazardsNotAccepted => StatusCode::CONFLICT,
            Self::BodyTooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Self::UnsupportedMediaType => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            Self::Internal => StatusCode::INTERNAL_SERVER_ERROR,
            Self::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        }
    }

    /// Whether the request does not have the form that the endpoint's schema requires.
    pub fn is_malformed(self) -> bool {
        matches!(
            self,
            Self::MalformedRequest | Self::MissingParameter | Self::InvalidParameter | Self::UnknownParameter
        )
    }
}

/// The fields of an error response, in addition to `message` or `error`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ErrorBody {
    /// Why the request failed.
    pub code: ApiErrorCode,
    /// The parameter that caused the error. Absent if the error is not about a single parameter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub field: Option<String>,
    /// A human-readable explanation, such as `has already been taken`. Its wording may change.
    pub reason: String,
    /// The invalid rule, if `field` is a list of rules. Absent otherwise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rule: Option<Box<InvalidRule>>,
    /// The hazards of the change that the request does not accept. Absent for other codes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hazards: Vec<Hazard>,
    /// The step of a transaction that the error is about, counted from 0. Absent otherwise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step: Option<usize>,
}

/// The invalid rule in a list of rules.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct InvalidRule {
    /// The position of the rule in the list, counted from 1.
    pub number: usize,
    /// The invalid field of the rule; null if the error is about the rule as a whole.
    pub field: Option<String>,
    /// What is wrong with that field, such as `can't be blank`.
    pub reason: String,
}

impl ErrorBody {
    pub fn new(code: ApiErrorCode, reason: impl Into<String>) -> Self {
        Self { code, field: None, reason: reason.into(), rule: None, hazards: Vec::new(), step: None }
    }

    /// The refusal of a change with these hazards.
    pub fn of_hazards(hazards: Vec<Hazard>) -> Self {
        let messages: Vec<&str> = hazards.iter().map(|hazard| hazard.message.as_str()).collect();
        let body = Self::new(ApiErrorCode::HazardsNotAccepted, messages.join(" "));
        Self { hazards, ..body }
    }

    /// The reason together with its subject, as in `name has already been taken`.
    pub fn message(&self) -> String {
        // The API words this error as GitLab does, with the group as its subject.
        if self.code == ApiErrorCode::DuplicateUpstream {
            return "another upstream has the same URL and credentials".to_owned();
        }

        match &self.field {
            // The reason for an invalid rule begins with its own subject: `rule 2: image can't be blank`.
            Some(field) if self.rule.is_none() => format!("{field} {}", self.reason),
            _ => self.reason.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reference_lists_every_code_with_its_status() {
        let reference = include_str!("../../../docs/reference/api.md");
        for code in ApiErrorCode::ALL {
            let row = format!("| `{code}` | {} |", code.status().as_u16());
            assert!(reference.contains(&row), "{row}");
        }
    }
}
