//! Requests for blobs of an upstream.
//!
//! A blob may already be cached for another repository. A *probe* then checks that the requested repository has it too,
//! which saves a download. A redirect alone is no proof, because registries redirect for any digest. The probe needs a
//! 200 from the registry itself, or one byte from the redirect's target. If the blob's size is known, the response must
//! also state that size. Without such proof, the blob is downloaded again.

use std::time::Duration;

use futures::StreamExt as _;
use http::header::{ACCEPT_RANGES, CONTENT_RANGE, CONTENT_TYPE, RANGE};
use http::{HeaderValue, StatusCode};
use roadstead_base::http_exchange::{ExchangeError, HttpResponse};
use roadstead_base::limits::concurrency::Requester;
use roadstead_base::oci::manifest;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::media_type::MediaType;
use roadstead_proto::image::name::RepositoryName;

use super::pacing::RequestHash;
use super::send::{FinalHop, UpstreamRequest};
use crate::client::UpstreamClient;
use crate::error::{MissKind, UpstreamAnswer, UpstreamFault, UpstreamMiss};
use crate::parallel_ranges::ByteStream;
use crate::protocol::deadline::Deadline;
use crate::protocol::deadline::slow_proxy_wait::SlowProxyWait;
use crate::protocol::headers::{content_length, header};
use crate::request_kind::RequestKind;

/// A blob up to this size is inspected to rule out that it is a manifest, because most registries also serve manifests
/// under `/blobs/`.
pub const POSSIBLE_MANIFEST_MAX_BYTES: u64 = 64 * 1024;
/// How long to wait for the body of a small blob in order to check whether it is a manifest.
const MANIFEST_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// The body of a blob while it arrives.
pub struct BlobBody {
    /// Offset of the first byte: the requested one, or 0 if the upstream ignores ranges.
    pub offset: u64,
    /// Size of the whole blob, if the upstream sends it.
    pub size: Option<u64>,
    /// The bytes from `offset` on.
    pub body: ByteStream<ExchangeError>,
    /// Whether the upstream sends the bytes. Otherwise they are copied from the cache of another region.
    pub is_from_upstream: bool,
    /// The URL and credentials for requesting further ranges of the blob. `None` if the server does not support range
    /// requests.
    pub ranges_at: Option<Box<FinalHop>>,
}

/// Fetches a blob from `offset` on.
pub async fn get(
    client: &UpstreamClient,
    view: &UpstreamView,
    repository: &RepositoryName,
    digest: &Digest,
    offset: u64,
    deadline: &Deadline,
    preparation: SlowProxyWait<'_>,
) -> Result<UpstreamAnswer<BlobBody>, UpstreamFault> {
    let mut request = UpstreamRequest::for_blob(RequestKind::BlobGet, repository, digest, deadline);
    request.preparation = Some(preparation);
    if offset > 0 {
        let range = HeaderValue::from_str(&format!("bytes={offset}-"))
            .map_err(|_| UpstreamFault::bad_answer("the Range header cannot be built"))?;
        request.headers.insert(RANGE, range);
    }

    let response = match request.send(client, view).await? {
        UpstreamAnswer::Here(response) => response,
        UpstreamAnswer::NotHere(not_here) => return Ok(UpstreamAnswer::NotHere(not_here)),
    };

    let media_type = header(&response.headers, &CONTENT_TYPE).and_then(|text| text.parse::<MediaType>().ok());
    // Some registries also serve manifests under `/blobs/`. A manifest is not accepted as a blob.
    if media_type.is_some_and(|media_type| media_type.is_manifest()) {
        return Ok(UpstreamAnswer::NotHere(UpstreamMiss::NOT_FOUND));
    }

    let length = content_length(&response.headers);
    let ignores_ranges =
        header(&response.headers, &ACCEPT_RANGES) == Some("none") || (offset > 0 && response.status == StatusCode::OK);
    let ranges_at = if ignores_ranges { None } else { request.final_hop.take().map(Box::new) };

    let (offset, size, body) = match response.status {
        StatusCode::OK if length.is_some_and(|length| length <= POSSIBLE_MANIFEST_MAX_BYTES) => {
            let Some(body) = without_manifest(response.body).await else {
                return Ok(UpstreamAnswer::NotHere(UpstreamMiss::NOT_FOUND));
            };
            (0, length, body)
        }
        StatusCode::OK => (0, length, response.body),
        StatusCode::PARTIAL_CONTENT if offset > 0 => {
            let range = header(&response.headers, &CONTENT_RANGE).and_then(parse_content_range);
            let (first, size) = range.ok_or_else(|| UpstreamFault::bad_answer("status 206 without a Content-Range"))?;
            if first != offset {
                return Err(UpstreamFault::BadAnswer(format!("status 206 from byte {first}, expected byte {offset}")));
            }
            let size = size.or(length.and_then(|length| offset.checked_add(length)));
            (offset, size, response.body)
        }
        // The blob ends exactly at `offset`, so nothing is left to read. This happens if an earlier response without
        // `Content-Length` broke off just after its last byte.
        StatusCode::RANGE_NOT_SATISFIABLE
            if offset > 0 && header(&response.headers, &CONTENT_RANGE).and_then(whole_size) == Some(offset) =>
        {
            (offset, Some(offset), futures::stream::empty().boxed())
        }
        status => return Err(UpstreamFault::of_status(status, None)),
    };

    Ok(UpstreamAnswer::Here(BlobBody { offset, size, body, is_from_upstream: true, ranges_at }))
}

/// Records that a blob has turned out to be damaged, as `cause` describes.
pub fn record_damage(
    client: &UpstreamClient,
    view: &UpstreamView,
    (repository, digest): (&RepositoryName, &Digest),
    requester: &Requester,
    cause: String,
) {
    let request = RequestHash::new(view, RequestKind::BlobGet, repository, (&format!("blobs/{digest}"), None));
    client.record_damage(view, request, requester, &UpstreamFault::Damaged(cause));
}

/// Asks whether the repository has a blob, without downloading it: first by HEAD, then by a GET of one byte.
/// `Here(Some(size))` confirms the blob. `Here(None)` means that the result is inconclusive or the size is not the
/// `expected` one; the caller must then download the blob to find out.
///
/// A redirect alone shows nothing: registries also redirect names that they do not know, and authentication proxies redirect every
/// request to a login page.
pub async fn probe(
    client: &UpstreamClient,
    view: &UpstreamView,
    repository: &RepositoryName,
    digest: &Digest,
    expected: Option<u64>,
    deadline: &Deadline,
) -> UpstreamAnswer<Option<u64>> {
    let is_expected = |size: &u64| expected.is_none_or(|expected| expected == *size);

    let half = deadline.half();
    let head = UpstreamRequest::for_blob(RequestKind::BlobHead, repository, digest, &half);
    // A length of 0 is ignored, because some servers answer HEAD with the length of the empty response.
    if let Ok(UpstreamAnswer::Here(response)) = head.send(client, view).await
        && response.status == StatusCode::OK
        && let Some(size @ 1..) = content_length(&response.headers).filter(is_expected)
    {
        return UpstreamAnswer::Here(Some(size));
    }

    let half = deadline.half();
    let mut first_byte = UpstreamRequest::for_blob(RequestKind::BlobProbe, repository, digest, &half);
    first_byte.headers.insert(RANGE, HeaderValue::from_static("bytes=0-0"));
    let size = |response: HttpResponse| match response.status {
        // The server has ignored the range, so the response may be something else, such as a login page. It counts as
        // the blob only if its length is the expected size.
        StatusCode::OK => expected.and(content_length(&response.headers)),
        _ => header(&response.headers, &CONTENT_RANGE).and_then(whole_size),
    };
    match first_byte.send(client, view).await {
        Ok(UpstreamAnswer::Here(response)) => UpstreamAnswer::Here(size(response).filter(is_expected)),
        Ok(UpstreamAnswer::NotHere(miss)) if miss.kind == MissKind::NotFound => UpstreamAnswer::NotHere(miss),
        Ok(UpstreamAnswer::NotHere(_)) | Err(_) => UpstreamAnswer::Here(None),
    }
}

/// Returns the body unless it is a manifest. The body is buffered for this check. If it is too slow or breaks off, it
/// is returned unchecked.
async fn without_manifest(body: ByteStream<ExchangeError>) -> Option<ByteStream<ExchangeError>> {
    let mut chunks = Vec::new();
    let mut buffered = Vec::new();
    let deadline = Deadline::after(MANIFEST_CHECK_TIMEOUT);
    // The body is fused, because the stream that this function returns polls it again, even if it has already ended.
    let mut body = body.fuse();

    while let Ok(Some(chunk)) = tokio::time::timeout(deadline.remaining(), body.next()).await {
        match &chunk {
            Ok(bytes) => buffered.extend_from_slice(bytes),
            Err(_) => buffered.clear(),
        }
        let is_done = chunk.is_err() || buffered.len() as u64 > POSSIBLE_MANIFEST_MAX_BYTES;
        chunks.push(chunk);
        if is_done {
            break;
        }
    }

    if manifest::is_manifest(&buffered) {
        return None;
    }
    Some(futures::stream::iter(chunks).chain(body).boxed())
}

/// Parses a `Content-Range` of the form `bytes <first>-<last>/<size or *>`. Returns the first offset and the total
/// size.
pub(super) fn parse_content_range(text: &str) -> Option<(u64, Option<u64>)> {
    let (range, size) = text.strip_prefix("bytes ")?.split_once('/')?;
    let (first, last) = range.split_once('-')?;
    let first = number(first)?;
    let last = number(last)?;
    let size = if size == "*" { None } else { Some(number(size)?) };
    // A valid range is not empty, and ends before the end of the blob.
    (first <= last && size.is_none_or(|size| last < size)).then_some((first, size))
}

/// Parses a number that consists of digits only. `str::parse` alone would also accept a leading `+`.
fn number(text: &str) -> Option<u64> {
    if !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    text.parse().ok()
}

/// The complete size in a `Content-Range`, also in that of an unsatisfied range (`bytes */0`).
fn whole_size(text: &str) -> Option<u64> {
    let (_, size) = text.strip_prefix("bytes ")?.split_once('/')?;
    number(size)
}

#[cfg(test)]
#[path = "blob_requests_tests.rs"]
mod tests;
