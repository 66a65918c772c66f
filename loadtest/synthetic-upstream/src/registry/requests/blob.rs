//! Answers `GET` and `HEAD` of a blob, at the registry and at the simulated CDN that it redirects to.

use http::header::{ACCEPT_RANGES, AUTHORIZATION, CONTENT_RANGE, ETAG, LOCATION, RANGE};
use http::request::Parts;
use http::{HeaderMap, Method, StatusCode};

use super::auth::host;
use super::range::{self, RequestedRange};
use crate::content::Content;
use crate::image::Blob;
use crate::registry::Redirect;
use crate::registry::answer::{Answer, DOCKER_CONTENT_DIGEST};
use crate::registry::repositories::Repository;

const MEDIA_TYPE: &str = "application/octet-stream";

/// The registry's answer with the content of the blob.
pub(crate) fn answer(repository: &Repository, digest: &str, headers: &HeaderMap, ignore_range: bool) -> Answer {
    match repository.blob(digest) {
        Some(blob) => content(blob, headers, ignore_range)
            .with(DOCKER_CONTENT_DIGEST, digest)
            .with(ETAG, &format!("\"{digest}\"")),
        None => unknown(),
    }
}

/// The simulated CDN that blob requests are redirected to: its address, and the signature that its URLs must carry.
#[derive(Clone, Debug)]
pub(crate) struct CdnOrigin {
    pub(crate) scheme: &'static str,
    pub(crate) host: Option<String>,
    pub(crate) port: u16,
    pub(crate) signature: u64,
}

impl CdnOrigin {
    /// The base URL of the CDN. Unless a host name is configured, it uses the name from `host`, the client's `Host`
    /// header.
    pub(crate) fn base(&self, host: &str) -> String {
        let client_host = host.rsplit_once(':').map_or(host, |(name, _)| name);
        let name = self.host.as_deref().unwrap_or(client_host);
        format!("{}://{name}:{}", self.scheme, self.port)
    }
}

/// Responds to a blob request with a redirect to the simulated CDN, or with 404 if the repository does not have the
/// blob.
pub(crate) fn redirect(
    repository: &Repository,
    digest: &str,
    headers: &HeaderMap,
    redirect: Redirect,
    cdn: &CdnOrigin,
) -> Answer {
    if repository.blob(digest).is_none() {
        return unknown();
    }

    let status = StatusCode::from_u16(redirect.status).unwrap_or(StatusCode::TEMPORARY_REDIRECT);
    let location = format!("{}/blobs/{digest}?signature={}", cdn.base(host(headers)), cdn.signature);
    Answer::empty(status).with(LOCATION, &location)
}

/// Answers a request to the simulated CDN, which behaves like an object store with presigned URLs. `signature` is the
/// one that is currently valid.
pub(crate) fn presigned(blob: Option<&Blob>, head: &Parts, signature: u64, ignore_range: bool) -> Answer {
    if head.headers.contains_key(AUTHORIZATION) {
        return s3_error(StatusCode::BAD_REQUEST, "InvalidArgument", "Only one auth mechanism allowed");
    }
    // Like an S3 URL that is presigned for GET, the URL is refused for HEAD.
    if head.method == Method::HEAD || head.uri.query().unwrap_or_default() != format!("signature={signature}") {
        return s3_error(StatusCode::FORBIDDEN, "SignatureDoesNotMatch", "The signature does not match");
    }

    match blob {
        Some(blob) => content(blob, &head.headers, ignore_range),
        None => s3_error(StatusCode::NOT_FOUND, "NoSuchKey", "The specified key does not exist"),
    }
}

fn content(blob: &Blob, headers: &HeaderMap, ignore_range: bool) -> Answer {
    let len = blob.size();
    let range_header = if ignore_range { None } else { headers.get(RANGE).and_then(|value| value.to_str().ok()) };

    let whole = |status| Answer::new(status, MEDIA_TYPE, blob.content().clone()).counted_as(blob.digest());
    let answer = match range::parse(range_header, len) {
        RequestedRange::Whole => whole(StatusCode::OK),
        RequestedRange::Part(part) => {
            let content_range = format!("bytes {}-{}/{len}", part.start, part.end - 1);
            whole(StatusCode::PARTIAL_CONTENT).with(CONTENT_RANGE, &content_range).part(part)
        }
        RequestedRange::Multiple => Answer::error(StatusCode::BAD_REQUEST, "UNSUPPORTED", "one range at a time"),
        RequestedRange::Unsatisfiable => {
            Answer::error(StatusCode::RANGE_NOT_SATISFIABLE, "UNSUPPORTED", "no such range")
                .with(CONTENT_RANGE, &format!("bytes */{len}"))
        }
    };

    if ignore_range { answer } else { answer.with(ACCEPT_RANGES, "bytes") }
}

pub(crate) fn unknown() -> Answer {
    Answer::error(StatusCode::NOT_FOUND, "BLOB_UNKNOWN", "blob unknown to registry")
}

fn s3_error(status: StatusCode, code: &str, message: &str) -> Answer {
    let text = format!("<?xml version=\"1.0\"?><Error><Code>{code}</Code><Message>{message}</Message></Error>");
    Answer::new(status, "application/xml", Content::literal(text))
}
