//! Reads response bodies up to a size limit.

use bytes::Bytes;
use futures::StreamExt as _;
use http::header::CONTENT_ENCODING;
use roadstead_base::http_exchange::HttpResponse;
use roadstead_base::limits::buffer_memory::Buffer;

use super::headers::{content_length, header};
use crate::error::{Result, UpstreamFault, transport_fault};

/// Reads a body of at most `max` bytes and checks it against `Content-Length`. `content` is what error messages call
/// the body, such as "token".
pub(crate) async fn read_body(response: HttpResponse, body: Buffer, max: u64, content: &str) -> Result<Bytes> {
    read_filtered(response, body, max, content, Ok).await
}

/// Like [`read_body`], but keeps only what `filter` returns for each chunk. The limit applies to the bytes that are
/// kept.
pub(crate) async fn read_filtered(
    response: HttpResponse,
    mut body: Buffer,
    max: u64,
    content: &str,
    filter: impl FnMut(Bytes) -> Result<Bytes>,
) -> Result<Bytes> {
    read_into(response, &mut body, max, content, filter).await?;
    Ok(body.into_bytes())
}

/// Like [`read_body`], but accepts a response that breaks off if `is_complete` shows that nothing is missing.
/// containerd accepts such a response too, because it reads no further than the end of the content.
pub(crate) async fn read_verifiable_body(
    response: HttpResponse,
    mut body: Buffer,
    max: u64,
    content: &str,
    is_complete: impl Fn(&[u8]) -> bool,
) -> Result<Bytes> {
    let read = read_into(response, &mut body, max, content, Ok).await;
    let bytes = body.into_bytes();
    match read {
        Err(UpstreamFault::Connection(_) | UpstreamFault::Timeout(_)) if is_complete(&bytes) => Ok(bytes),
        read => read.map(|()| bytes),
    }
}

async fn read_into(
    mut response: HttpResponse,
    body: &mut Buffer,
    max: u64,
    content: &str,
    mut filter: impl FnMut(Bytes) -> Result<Bytes>,
) -> Result<()> {
    // A compressed body is refused. The request did not allow compression, and a compressed manifest would have a
    // different digest.
    if header(&response.headers, &CONTENT_ENCODING).is_some_and(|encoding| !encoding.eq_ignore_ascii_case("identity")) {
        return Err(UpstreamFault::BadAnswer(format!(
            "the {content} is compressed, although the request does not allow that"
        )));
    }

    let expected_length = content_length(&response.headers);
    let mut length = 0;
    while let Some(chunk) = response.body.next().await {
        let chunk = chunk.map_err(transport_fault)?;
        length += chunk.len() as u64;

        let chunk = filter(chunk)?;
        if body.len() as u64 + chunk.len() as u64 > max {
            return Err(UpstreamFault::BadAnswer(format!("the {content} is larger than {max} bytes")));
        }
        body.push(&chunk)?;
    }

    // A manifest that is requested by tag may have no digest to check against, so a truncated body could be cached as
    // the tag's new content.
    if expected_length.is_some_and(|expected_length| expected_length != length) {
        return Err(UpstreamFault::Connection(format!("the {content} ended before its Content-Length").into()));
    }
    Ok(())
}

#[cfg(test)]
#[path = "response_body_tests.rs"]
mod tests;
