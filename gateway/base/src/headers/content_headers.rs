//! The response headers that describe a manifest or blob. They are built once and reused for every response.

use std::sync::Arc;

use bytes::Bytes;
use http::header::{CACHE_STATUS, CONTENT_LENGTH, CONTENT_TYPE, ETAG};
use http::{HeaderMap, HeaderName, HeaderValue};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::media_type::OCTET_STREAM;

use super::cache_status::CacheStatus;

/// The header for the digest of a body (distribution API).
pub const DOCKER_CONTENT_DIGEST: HeaderName = HeaderName::from_static("docker-content-digest");
/// The header by which older clients recognise a registry.
pub const API_VERSION: (HeaderName, HeaderValue) =
    (HeaderName::from_static("docker-distribution-api-version"), HeaderValue::from_static("registry/2.0"));
/// Number of headers in the largest response. Reserving room for them avoids reallocation.
const HEADERS: usize = 14;

#[derive(Debug, Clone)]
pub struct ContentHeaders(Arc<HeaderValues>);

#[derive(Debug, Clone)]
struct HeaderValues {
    etag: HeaderValue,
    media_type: HeaderValue,
    headers: HeaderMap,
}

impl ContentHeaders {
    /// Builds the headers for a digest. Without a `size` there is no `Content-Length`.
    pub fn of(digest: &Digest, media_type: &str, size: Option<u64>) -> Self {
        let value = |text: String| {
            HeaderValue::from_maybe_shared(Bytes::from(text)).expect("a digest is letters, digits and a colon")
        };
        let etag = value(format!("\"{digest}\""));
        let media_type = HeaderValue::from_str(media_type).unwrap_or(HeaderValue::from_static(OCTET_STREAM));

        let mut headers = HeaderMap::with_capacity(HEADERS);
        headers.insert(API_VERSION.0, API_VERSION.1);
        headers.insert(DOCKER_CONTENT_DIGEST, value(digest.to_string()));
        headers.insert(ETAG, etag.clone());
        headers.insert(CACHE_STATUS, HeaderValue::from_static(CacheStatus::HIT));
        headers.insert(CONTENT_TYPE, media_type.clone());
        if let Some(size) = size {
            headers.insert(CONTENT_LENGTH, size.into());
        }

        Self(Arc::new(HeaderValues { etag, media_type, headers }))
    }

    /// Frees the unused room for further headers, about 2 kB. Use this for headers that are cached.
    #[must_use]
    pub fn shrunk(self) -> Self {
        // `HeaderMap` has no `shrink_to_fit`, but its clone allocates only the entries that are in use.
        Self(Arc::new(HeaderValues::clone(&self.0)))
    }

    /// The headers for a response that serves the whole manifest or blob from the cache.
    pub fn headers(&self) -> &HeaderMap {
        &self.0.headers
    }

    pub fn media_type(&self) -> &HeaderValue {
        &self.0.media_type
    }

    pub fn etag(&self) -> &HeaderValue {
        &self.0.etag
    }
}
