//! Successful answers.

pub(crate) mod progress;

use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue};
use roadstead_api::endpoints::Operation;
use serde::Serialize;

use crate::error::ApiError;

#[derive(Debug, Default)]
pub(super) struct Reply {
    body: Body,
    headers: HeaderMap,
}

impl Reply {
    pub(super) fn new(body: impl Into<Body>, content_type: &'static str) -> Self {
        let headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static(content_type))]);
        Self { body: body.into(), headers }
    }

    /// An answer without a body.
    pub(super) fn empty() -> Self {
        Self::default()
    }

    pub(super) fn json(value: &impl Serialize) -> Result<Self, ApiError> {
        let body = serde_json::to_vec(value).map_err(ApiError::internal)?;
        Ok(Self::new(body, "application/json"))
    }

    #[must_use]
    pub(super) fn with(mut self, headers: HeaderMap) -> Self {
        self.headers.extend(headers);
        self
    }

    pub(super) fn render(self, endpoint: &Operation) -> Response {
        // Answers depend on the caller, so they must not be cached.
        (endpoint.success, self.headers, [(CACHE_CONTROL, "no-store")], self.body).into_response()
    }
}
