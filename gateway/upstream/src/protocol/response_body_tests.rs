//! Tests of body limits.

use std::sync::Arc;

use http::header::CONTENT_LENGTH;
use http::{HeaderMap, HeaderValue, StatusCode};
use roadstead_base::limits::buffer_memory::BufferOwner;
use roadstead_proto::configuration::registry::GroupId;

use super::*;

#[tokio::test]
async fn a_body_is_checked_against_its_headers_and_the_limit() {
    let read = |encoding: &'static str, length: &'static str, chunks: &'static [&'static [u8]]| {
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_ENCODING, HeaderValue::from_static(encoding));
        headers.insert(CONTENT_LENGTH, HeaderValue::from_static(length));
        let body = futures::stream::iter(chunks).map(|chunk| Ok(Bytes::from_static(chunk))).boxed();
        let buffer = Buffer::new(&Arc::default(), BufferOwner::Group(GroupId(1)));
        read_body(
            HttpResponse { status: StatusCode::OK, headers, remote: None, certificate: None, body },
            buffer,
            4,
            "list",
        )
    };

    assert_eq!(read("identity", "4", &[b"ab", b"cd"]).await.ok().as_deref(), Some(&b"abcd"[..]));
    assert!(
        matches!(read("identity", "5", &[b"abc", b"de"]).await, Err(UpstreamFault::BadAnswer(_))),
        "larger than the limit"
    );
    assert!(
        matches!(read("identity", "4", &[b"abc"]).await, Err(UpstreamFault::Connection(_))),
        "shorter than its Content-Length"
    );
    assert!(matches!(read("gzip", "2", &[b"ab"]).await, Err(UpstreamFault::BadAnswer(_))), "compressed");
}
