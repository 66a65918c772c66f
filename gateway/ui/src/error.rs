//! The error type of page handlers, and the error page that it is rendered as.

use askama::Template;
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use roadstead_api::client::ResponseError;
use roadstead_proto::metadata::refusal::Refusal;
use serde_json::Value;

pub const RULES_CONFLICT: &str = "Your change was not saved, because another one was made at the same time. Check the current rules below, and repeat it.";

/// An error of the management API, or of a page.
#[derive(Debug, Clone, Template)]
#[template(path = "error.html")]
pub struct PageError {
    pub status: StatusCode,
    /// The name of the form field or API parameter whose value was refused, if the error is about one.
    pub field: Option<String>,
    pub message: String,
}

pub type Result<T = Response> = std::result::Result<T, PageError>;

impl PageError {
    pub fn new(status: StatusCode, message: impl ToString) -> Self {
        Self { status, field: None, message: message.to_string() }
    }

    pub fn not_found() -> Self {
        Self::new(StatusCode::NOT_FOUND, "")
    }

    pub fn internal(error: impl std::fmt::Display) -> Self {
        tracing::warn!(%error, "a page of the web interface failed");
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, "The gateway’s log has the cause.")
    }

    /// The error for an invalid value in the form field `name`.
    pub fn field(name: &str, message: impl ToString) -> Self {
        Self { field: Some(name.to_owned()), ..Self::new(StatusCode::BAD_REQUEST, message) }
    }

    /// Converts an error response of the management API, given its status and its JSON body.
    pub fn of_api(status: StatusCode, body: &[u8]) -> Self {
        let body: Value = serde_json::from_slice(body).unwrap_or_default();
        if let Some((field, reasons)) = body["message"].as_object().and_then(|fields| fields.iter().next()) {
            let reason = reasons[0].as_str().unwrap_or_default();
            return Self { field: Some(field.clone()), ..Self::new(status, reason) };
        }

        if let Some(text) = body["error"].as_str() {
            return Self { field: text.split(' ').next().map(str::to_owned), ..Self::new(status, text) };
        }

        // The API's message looks like `503 Service Unavailable: <cause>`. The status is stripped, and only the cause
        // is kept.
        let text = body["message"].as_str().unwrap_or_default();
        Self::new(status, text.split_once(": ").map_or("", |(_, cause)| cause))
    }

    /// Whether the API refused a change because the object was modified after the page had read it (`if_updated_at`).
    pub fn is_conflict(&self) -> bool {
        self.message == Refusal::Changed.to_string()
    }

    pub fn title(&self) -> &'static str {
        match self.status.as_u16() {
            403 => "Not allowed",
            404 | 405 => "Not found",
            400..500 => "Refused",
            _ => "Failed",
        }
    }

    /// The error message as a sentence. If the error is about a form field, the sentence begins with the field's name.
    pub fn reason(&self) -> String {
        let Some(field) = self.field.as_deref() else { return self.sentence() };
        let has_subject = field == "base" || self.message.starts_with(field) || self.message.starts_with("rule ");
        if has_subject {
            return self.sentence();
        }

        crate::format::sentence(&format!("{}: {}", field.replace('_', " "), self.message))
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
            ResponseError::Status { status, body } => Self::of_api(status, &body),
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
        for (body, field, message) in [
            (r#"{"message":{"url":["is not http or https"]}}"#, Some("url"), "is not http or https"),
            (r#"{"error":"name is missing"}"#, Some("name"), "name is missing"),
            (r#"{"message":"503 Service Unavailable: the store is unreachable"}"#, None, "the store is unreachable"),
            (r#"{"message":"404 Not found"}"#, None, ""),
            ("<html>", None, ""),
        ] {
            let error = PageError::of_api(StatusCode::BAD_REQUEST, body.as_bytes());
            assert_eq!((error.field.as_deref(), error.message.as_str()), (field, message), "{body}");
        }
    }
}
