//! Successful answers.

use axum::body::Body;
use axum::response::Response;
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue};
use roadstead_api::endpoints::{JSON_LINES, Operation};
use serde::Serialize;

use crate::error::ApiError;

#[derive(Debug)]
pub(super) struct Reply {
    body: ReplyBody,
    headers: HeaderMap,
}

#[derive(Debug)]
enum ReplyBody {
    Empty,
    Whole(Vec<u8>, HeaderValue),
    /// Lines of JSON that are sent while the work runs.
    Lines(Body),
}

impl Reply {
    /// An answer without a body.
    pub(super) fn empty() -> Self {
        Self { body: ReplyBody::Empty, headers: HeaderMap::new() }
    }

    pub(super) fn json(value: &impl Serialize) -> Result<Self, ApiError> {
        let body = serde_json::to_vec(value).map_err(|error| ApiError::Internal(error.to_string()))?;
        Ok(Self::text(body, "application/json"))
    }

    pub(super) fn text(body: Vec<u8>, content_type: &'static str) -> Self {
        Self { body: ReplyBody::Whole(body, HeaderValue::from_static(content_type)), headers: HeaderMap::new() }
    }

    /// Lines of JSON that report the progress of long work.
    pub(super) fn lines(body: Body) -> Self {
        Self { body: ReplyBody::Lines(body), headers: HeaderMap::new() }
    }

    /// Replaces the body and keeps the headers.
    #[must_use]
    pub(super) fn instead(self, body: Vec<u8>, content_type: &'static str) -> Self {
        Self { headers: self.headers, ..Self::text(body, content_type) }
    }

    #[must_use]
    pub(super) fn with(mut self, headers: HeaderMap) -> Self {
        self.headers.extend(headers);
        self
    }

    pub(super) fn render(self, endpoint: &Operation) -> Response {
        let mut response = Response::new(Body::empty());
        *response.status_mut() = endpoint.success;
        *response.headers_mut() = self.headers;
        match self.body {
            ReplyBody::Empty => {}
            ReplyBody::Whole(body, content_type) => {
                response.headers_mut().insert(CONTENT_TYPE, content_type);
                *response.body_mut() = body.into();
            }
            ReplyBody::Lines(body) => {
                response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(JSON_LINES));
                *response.body_mut() = body;
            }
        }
        // Answers depend on the caller, so they must not be cached.
        response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        response
    }
}
