//! The error type of page handlers, and the error page that it is rendered as.

use askama::Template;
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use roadstead_api::client::ResponseError;
use roadstead_api::error::{ApiErrorCode, ErrorBody, InvalidRule};
use roadstead_api::hazard::Hazard;

use crate::components::Prose;

pub const RULES_CONFLICT: &str = "Your change was not saved, because someone else made a change at the same time. \
                                  Review the current rules below, and try again.";

/// An error of the management API, or of a page.
#[derive(Debug, Clone, Template)]
#[template(path = "error.html")]
pub struct PageError {
    pub status: StatusCode,
    /// The name of the form field or API parameter whose value was refused, if the error is about one.
    pub field: Option<String>,
    pub message: String,
    /// The code and the details, if this is an error of the management API.
    api: Option<Box<ErrorBody>>,
}

pub type Result<T = Response> = std::result::Result<T, PageError>;

impl PageError {
    pub fn new(status: StatusCode, message: impl ToString) -> Self {
        Self { status, field: None, message: message.to_string(), api: None }
    }

    pub fn not_found() -> Self {
        Self::new(StatusCode::NOT_FOUND, "")
    }

    pub fn internal(error: impl std::fmt::Display) -> Self {
        tracing::warn!(%error, "a page of the web interface failed");
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, "An internal error occurred. See the gateway’s log for details.")
    }

    /// The error for an invalid value in the form field `name`.
    pub fn field(name: &str, message: impl ToString) -> Self {
        Self { field: Some(name.to_owned()), ..Self::new(StatusCode::BAD_REQUEST, message) }
    }

    fn of_api(body: Box<ErrorBody>) -> Self {
        let status = body.code.status();
        if body.code == ApiErrorCode::DuplicateUpstream {
            return Self { status, field: None, message: body.message(), api: Some(body) };
        }

        let message = match status.as_u16() {
            // The error page explains these statuses itself.
            401 | 403 | 404 | 405 => String::new(),
            _ if body.code.is_malformed() => body.message(),
            _ => body.reason.clone(),
        };
        Self { status, field: body.field.clone(), message, api: Some(body) }
    }

    pub fn has_code(&self, code: ApiErrorCode) -> bool {
        self.api.as_ref().is_some_and(|body| body.code == code)
    }

    /// The hazards for which the API has refused a change. Empty for any other error.
    pub fn hazards(&self) -> &[Hazard] {
        self.api.as_ref().map(|body| body.hazards.as_slice()).unwrap_or_default()
    }

    /// The rule that the API has refused in a list of rules.
    pub fn invalid_rule(&self) -> Option<&InvalidRule> {
        self.api.as_ref()?.rule.as_deref()
    }

    /// Whether the API refused a change because the object was modified after the page had read it (`if_updated_at`).
    pub fn is_conflict(&self) -> bool {
        self.has_code(ApiErrorCode::ConcurrentChange)
    }

    pub fn title(&self) -> &'static str {
        match self.status.as_u16() {
            403 => "Access denied",
            404 | 405 => "Page not found",
            400..500 => "Invalid request",
            _ => "Server error",
        }
    }

    /// The error message as a sentence. If the error is about a form field, the sentence begins with the field's name.
    pub fn reason(&self) -> String {
        let Some(field) = self.field.as_deref() else { return self.sentence() };
        // The field is not named twice.
        let has_subject = self.invalid_rule().is_some() || self.message.starts_with(field);
        if has_subject {
            return self.sentence();
        }

        // The API words its reasons to follow the name of the field. Those of a page may be whole sentences.
        let separator = if self.api.is_some() { " " } else { ": " };
        crate::format::sentence(&format!("{}{separator}{}", field.replace('_', " "), self.message))
    }

    /// The message with a capital letter and a full stop.
    pub fn sentence(&self) -> String {
        crate::format::sentence(&self.message)
    }
}

impl From<askama::Error> for PageError {
    fn from(error: askama::Error) -> Self {
        Self::internal(error)
    }
}

impl From<ResponseError> for PageError {
    fn from(error: ResponseError) -> Self {
        match error {
            ResponseError::Api(body) => Self::of_api(body),
            ResponseError::Status { status, .. } => Self::new(status, ""),
            ResponseError::Unexpected(what) => Self::internal(format_args!("the management API answers {what}")),
            ResponseError::UrlTooLong => Self::new(StatusCode::BAD_REQUEST, "the text is too long"),
        }
    }
}

impl From<axum::Error> for PageError {
    fn from(error: axum::Error) -> Self {
        Self::internal(error)
    }
}

/// The response only carries the error as an extension. `WebInterface` renders it, because that needs the page layout.
impl IntoResponse for PageError {
    fn into_response(self) -> Response {
        (self.status, axum::Extension(self)).into_response()
    }
}

/// Turns a 404 error into `Ok(None)`.
pub fn optional<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.status == StatusCode::NOT_FOUND => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_the_api_keep_their_field_and_cause() {
        for (code, field, reason, message) in [
            (ApiErrorCode::InvalidValue, Some("url"), "is not http or https", "is not http or https"),
            (ApiErrorCode::MissingParameter, Some("name"), "is missing", "name is missing"),
            (ApiErrorCode::Unavailable, None, "the store is unreachable", "the store is unreachable"),
            (ApiErrorCode::NotFound, None, "Not found", ""),
        ] {
            let body = ErrorBody { field: field.map(str::to_owned), ..ErrorBody::new(code, reason) };
            let error = PageError::of_api(Box::new(body));
            assert_eq!((error.field.as_deref(), error.message.as_str()), (field, message), "{code}");
        }
    }
}
