//! Headers and bodies of successful pull responses.

use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures::StreamExt as _;
use http::header::{
    ACCEPT_RANGES, AGE, CACHE_CONTROL, CACHE_STATUS, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, IF_NONE_MATCH,
    LOCATION,
};
use http::{HeaderMap, HeaderValue, StatusCode};
use http_body::Body as _;
use roadstead_base::headers::cache_status::CacheStatus;
use roadstead_base::headers::content_headers::{API_VERSION, ContentHeaders};
use roadstead_cache::fetch::blob_bytes::{BlobBytes, BodyFailure};
use roadstead_proto::records::story::{Cause, Step};
use roadstead_storage::blob::SignedUrl;

use super::metrics::PullMetrics;

/// What the headers of a response depend on.
pub(super) struct ResponseHead<'a> {
    pub(super) content_headers: ContentHeaders,
    /// If set, overrides the `Content-Type` in `content_headers`. Multipart responses use this.
    pub(super) media_type: Option<&'a str>,
    pub(super) status: CacheStatus,
    /// The size of the whole body in bytes, if `content_headers` does not state it. If neither does, the response has
    /// no `Content-Length`.
    pub(super) size: Option<u64>,
    /// The half-open range that is sent; `None` for the whole.
    pub(super) range: Option<std::ops::Range<u64>>,
    /// Whether HTTP caches may keep the response indefinitely. True for content that is requested by digest.
    pub(super) immutable: bool,
    /// The value of the `Age` header: the time since the upstream last confirmed the content (RFC 9111 §5.1). `None` if
    /// the upstream confirmed it for this very request.
    pub(super) age: Option<Duration>,
}

/// Whether the client already has the content (RFC 9110 §13.1.2, weak comparison).
pub(super) fn not_modified(headers: &HeaderMap, content_headers: &ContentHeaders) -> bool {
    let values = headers.get_all(IF_NONE_MATCH).iter().filter_map(|value| value.to_str().ok());
    for candidate in values.flat_map(|value| value.split(',')).map(str::trim) {
        let etag = candidate.strip_prefix("W/").unwrap_or(candidate);
        if candidate == "*" || etag.as_bytes() == content_headers.etag().as_bytes() {
            return true;
        }
    }
    false
}

fn value(text: &str) -> HeaderValue {
    HeaderValue::from_str(text).unwrap_or_else(|_| HeaderValue::from_static(""))
}

/// A response with the headers for `head`.
pub(super) fn respond(head: &ResponseHead<'_>, body: Body) -> Response {
    let mut response = Response::new(body);
    *response.headers_mut() = head.content_headers.headers().clone();

    let headers = response.headers_mut();
    if head.status != CacheStatus::Hit {
        headers.insert(CACHE_STATUS, value(&head.status.render()));
    }
    if let Some(media_type) = head.media_type {
        headers.insert(CONTENT_TYPE, value(media_type));
    }
    if let Some(age) = head.age {
        // With the default TTL, nearly every tag has been confirmed within the last second.
        headers.insert(AGE, if age.as_secs() == 0 { HeaderValue::from_static("0") } else { age.as_secs().into() });
    }
    if head.immutable {
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("max-age=31536000, immutable"));
    }

    let length = head.range.as_ref().map(|range| range.end - range.start).or(head.size);
    if let Some(length) = length {
        headers.insert(CONTENT_LENGTH, length.into());
    }
    if let (Some(range), Some(size)) = (&head.range, head.size) {
        headers.insert(CONTENT_RANGE, value(&format!("bytes {}-{}/{size}", range.start, range.end - 1)));
        *response.status_mut() = StatusCode::PARTIAL_CONTENT;
    }

    response
}

/// Announces support for range requests.
pub(super) fn accept_ranges(mut response: Response) -> Response {
    response.headers_mut().insert(ACCEPT_RANGES, HeaderValue::from_static("bytes"));
    response
}

/// A response with a list of tags or referrers. It has no `ETag`, because lists are generated for each request.
pub(super) fn list(body: Body, media_type: &'static str, status: CacheStatus) -> Response {
    let length = body.size_hint().exact();
    let mut response = Response::new(body);
    let headers = response.headers_mut();
    headers.insert(API_VERSION.0, API_VERSION.1);
    headers.insert(CACHE_STATUS, value(&status.render()));
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    if let Some(length) = length {
        headers.insert(CONTENT_LENGTH, length.into());
    }
    response
}

/// 304, with the headers that a 200 would have had.
pub(super) fn unchanged(head: &ResponseHead<'_>) -> Response {
    let mut response = respond(head, Body::empty());
    response.headers_mut().remove(CONTENT_LENGTH);
    response.headers_mut().remove(CONTENT_RANGE);
    *response.status_mut() = StatusCode::NOT_MODIFIED;
    response
}

/// A 307 redirect to a presigned URL of the object store. It must not be cached, because the URL expires soon and
/// grants access. `None` if the URL is not a valid header value.
pub(super) fn redirected(head: &ResponseHead<'_>, url: &SignedUrl) -> Option<Response> {
    let mut location = HeaderValue::from_str(url.expose()).ok()?;
    location.set_sensitive(true);

    let mut response = respond(head, Body::empty());
    let headers = response.headers_mut();
    headers.remove(CONTENT_TYPE);
    headers.insert(CONTENT_LENGTH, 0.into());
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(LOCATION, location);
    *response.status_mut() = StatusCode::TEMPORARY_REDIRECT;
    Some(response)
}

/// The response to `/v2/`, by which clients recognise a registry.
pub(super) fn ping() -> Response {
    let mut response = Response::new(Body::from(Bytes::from_static(b"{}")));
    response.headers_mut().insert(API_VERSION.0, API_VERSION.1);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

/// Why a response body was aborted, for the audit log. The text has no addresses, because readers of the log may not be
/// allowed to know the internal network.
pub(super) fn abort_cause(error: &axum::Error) -> String {
    BodyFailure::of(error).map_or("cut_short", BodyFailure::reason).to_owned()
}

/// Describes why a response body was aborted, for the diagnostic record of the pull that `roadstead why` shows.
pub(super) fn abort_step(error: &axum::Error) -> Step {
    match BodyFailure::of(error) {
        Some(failure) => failure.step(),
        None => Step::failure(Cause::DamagedContent, "The blob is shorter than its manifest states."),
    }
}

/// Turns a stream of blob bytes into a response body, and counts them in the metrics. An error or an early end aborts
/// the connection, so that an incomplete body never looks complete.
pub(super) fn stream(bytes: BlobBytes, expected: Option<u64>, label: &'static str, metrics: PullMetrics) -> Body {
    let counted = futures::stream::try_unfold((bytes, 0u64, metrics), move |(mut bytes, sent, metrics)| async move {
        let failure = match bytes.next().await {
            Some(Ok(chunk)) => {
                let sent = sent + chunk.len() as u64;
                metrics.sent(chunk.len() as u64, label);
                return Ok(Some((chunk, (bytes, sent, metrics))));
            }
            None if expected.is_none_or(|expected| sent == expected) => return Ok(None),
            None => {
                let missing = expected.unwrap_or_default().saturating_sub(sent);
                std::io::Error::other(format!("the body ended {missing} bytes early"))
            }
            Some(Err(error)) => std::io::Error::other(error),
        };

        // hyper writes its buffer while the body is pending, and discards it when the body fails. Clients resume a
        // response that broke off, but containerd gives up if it has not even received the headers.
        tokio::task::yield_now().await;
        Err(failure)
    });
    Body::from_stream(counted)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use roadstead_proto::image::digest::Digest;
    use roadstead_proto::image::media_type::JSON;

    use super::*;

    #[tokio::test]
    async fn a_body_that_fails_at_once_delivers_its_headers_and_its_bytes() {
        let failing = async || {
            let bytes = futures::stream::iter([Ok(Bytes::from("begun")), Err(BodyFailure::AccessEnded)]);
            stream(bytes.boxed(), Some(10), "miss", PullMetrics::new(&opentelemetry::global::meter("test")))
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move { axum::serve(listener, axum::Router::new().fallback(failing)).await });
        let client = reqwest::Client::builder().no_proxy().tls_certs_only([]).build().unwrap();

        let mut response = client.get(url).send().await.unwrap();

        assert_eq!(response.chunk().await.unwrap(), Some(Bytes::from("begun")));
        assert!(response.chunk().await.is_err());
    }

    proptest! {
        /// Not modified exactly if one of the listed entity tags matches, weak or strong, on any number of header
        /// lines.
        #[test]
        fn the_entity_tag_matches_in_any_list(
            tags in proptest::collection::vec((0_usize..7, any::<bool>()), 0..5),
            space in "[ \t]{0,2}",
            separate_lines: bool,
        ) {
            let digest = Digest::sha256(b"content");
            let other = Digest::sha256(b"other");
            let candidates = [
                format!("\"{digest}\""),
                format!("\"{other}\""),
                digest.to_string(),
                format!("\"{}\"", digest.hex()),
                format!("\"{digest}"),
                format!("\"{}\"", digest.to_string().to_uppercase()),
                "\"\"".to_owned(),
            ];

            let prefix = |weak: bool| if weak { "W/" } else { "" };
            let listed: Vec<String> =
                tags.iter().map(|(index, weak)| format!("{}{}", prefix(*weak), candidates[*index])).collect();
            let lines = if separate_lines { listed } else { vec![listed.join(&format!("{space},{space}"))] };
            let mut headers = HeaderMap::new();
            for line in lines {
                headers.append(IF_NONE_MATCH, HeaderValue::from_str(&line).expect("a header"));
            }

            let expected = tags.iter().any(|(index, _)| *index == 0);
            prop_assert_eq!(not_modified(&headers, &ContentHeaders::of(&digest, JSON, None)), expected);
        }

        #[test]
        fn other_header_values_match_only_as_a_wildcard(text in "[ -~]{0,40}") {
            let digest = Digest::sha256(b"content");
            let mut headers = HeaderMap::new();
            headers.insert(IF_NONE_MATCH, HeaderValue::from_str(&text).expect("a header"));
            let is_wildcard = text.split(',').any(|candidate| candidate.trim() == "*");
            prop_assert_eq!(not_modified(&headers, &ContentHeaders::of(&digest, JSON, None)), is_wildcard);
        }
    }
}
