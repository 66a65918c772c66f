//! GET and HEAD of a blob, whole or in parts.

use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use http::header::{IF_RANGE, LOCATION, RANGE};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, StatusCode, Uri};
use roadstead_proto::domain::digest::Digest;
use roadstead_proto::domain::entry::EntryRef;
use roadstead_proto::domain::image::Reference;
use roadstead_proto::domain::media::OCTET_STREAM;
use roadstead_proto::domain::registry::UpstreamId;

use super::error::{PullError, RequestedContent};
use super::hint::{fetch_error, image_name};
use super::multipart::Multipart;
use super::range::{self, Selection};
use super::redirect::{self, RedirectRequest};
use super::request::{PullResponse, RequestHead};
use super::respond::{ResponseHead, accept_ranges, not_modified, redirected, respond, stream, unchanged};
use crate::cache_status::CacheStatus;
use crate::config::Redirects;
use crate::content_headers::ContentHeaders;
use crate::fetch::blobs::Blobs;
use crate::fetch::error::FetchError;
use crate::fetch::prefetch::Prefetcher;
use crate::fetch::source::{BlobSource, UnreadableObject};
use crate::metrics::Metrics;
use crate::policy::{OngoingPermit, Permit};
use crate::usage::UsageLog;

/// Attempts to open a blob: the recorded object, and a second source if the object is unreadable.
const ATTEMPTS: usize = 2;

/// Responds to requests for blobs.
pub(super) struct BlobResponder<'a> {
    pub(super) blobs: &'a Arc<Blobs>,
    pub(super) prefetcher: Option<&'a Arc<Prefetcher>>,
    pub(super) usage: &'a UsageLog,
    pub(super) metrics: &'a Metrics,
    pub(super) redirects: Option<&'a Redirects>,
    /// The permit of the request, for the time in which the client reads the body.
    pub(super) ongoing: OngoingPermit,
}

impl BlobResponder<'_> {
    pub(super) async fn respond(
        &self,
        permit: &Permit,
        digest: &Digest,
        request: RequestHead<'_>,
    ) -> Result<PullResponse, PullError> {
        let Parts { method, headers, uri, .. } = request.head;
        let failed = |error| {
            fetch_error(permit, RequestedContent::Blob, image_name(permit, &Reference::Digest(*digest)), None, error)
        };
        let content_headers = blob_headers(digest);
        // A client that already has the blob gets a response without a download.
        if method == Method::HEAD || not_modified(headers, &content_headers) {
            let (size, status) = self.blobs.size(permit, digest).await.map_err(failed)?;
            let head = head(&content_headers, status, size, None);
            let response = if not_modified(headers, &head.content_headers) {
                unchanged(&head)
            } else {
                respond(&head, Body::empty())
            };
            return Ok(PullResponse::new(accept_ranges(response), status, None));
        }
        let mut unreadable = None;
        for _ in 0..ATTEMPTS {
            let source = self.blobs.find(permit, digest, unreadable).await.map_err(failed)?;
            let selection = selection(headers, &content_headers, &source)?;
            // An object store serves one range per request.
            if !matches!(selection, Selection::Parts(_))
                && let Some(redirected) = self.redirected(permit, digest, &source, request).await
            {
                return Ok(redirected);
            }
            let (upstream, status) = (source.upstream, source.status);
            match self.open(digest, &content_headers, source, selection, uri).await {
                Ok(response) => {
                    self.record_use(permit, digest, upstream);
                    return Ok(PullResponse::new(accept_ranges(response), status, Some(upstream)));
                }
                Err(object) => unreadable = Some(object),
            }
        }
        Err(failed(FetchError::Abandoned))
    }

    /// The response with the selected part of a blob. Returns when the first bytes are available.
    async fn open(
        &self,
        digest: &Digest,
        content_headers: &ContentHeaders,
        source: BlobSource,
        selection: Selection,
        uri: &Uri,
    ) -> Result<Response, UnreadableObject> {
        let (size, status) = (source.size, source.status);
        let body = |bytes, length| stream(bytes, length, status.label(), self.metrics.clone());
        match selection {
            Selection::Whole => {
                let whole = 0..size.unwrap_or(u64::MAX);
                let bytes = self.blobs.open(&self.ongoing, source, vec![whole]).await?;
                let mut response = respond(&head(content_headers, status, size, None), body(bytes, size));
                // Some clients (ollama) expect a redirect and require a Location header. Here it is the URL of the
                // request.
                if let Some(location) =
                    uri.path_and_query().and_then(|target| HeaderValue::from_str(target.as_str()).ok())
                {
                    response.headers_mut().insert(LOCATION, location);
                }
                Ok(response)
            }
            Selection::Part(range) => {
                let length = range.end - range.start;
                let bytes = self.blobs.open(&self.ongoing, source, vec![range.clone()]).await?;
                Ok(respond(&head(content_headers, status, size, Some(range)), body(bytes, Some(length))))
            }
            Selection::Parts(parts) => {
                let bytes = self.blobs.open(&self.ongoing, source, parts.clone()).await?;
                let multipart = Multipart::new(digest, size.unwrap_or_default(), parts);
                let (length, media_type) = (multipart.length, multipart.media_type.clone());
                let head = ResponseHead {
                    media_type: Some(&media_type),
                    size: Some(length),
                    ..head(content_headers, status, None, None)
                };
                let mut response = respond(&head, body(multipart.body(bytes), Some(length)));
                *response.status_mut() = StatusCode::PARTIAL_CONTENT;
                Ok(response)
            }
        }
    }

    fn record_use(&self, permit: &Permit, digest: &Digest, upstream: UpstreamId) {
        self.usage.record_download(
            permit.group(),
            EntryRef { upstream, repository: permit.repository().clone(), reference: Reference::Digest(*digest) },
        );
        if self.prefetcher.is_some_and(|prefetcher| prefetcher.blob_served(digest)) {
            self.usage.send_soon();
        }
    }

    /// Redirects the client to the object store, if the rules apply to it and the blob is stored.
    async fn redirected(
        &self,
        permit: &Permit,
        digest: &Digest,
        source: &BlobSource,
        request: RequestHead<'_>,
    ) -> Option<PullResponse> {
        let redirect_request =
            RedirectRequest { method: &request.head.method, client: request.client, size: source.size };
        let rules = redirect::decide(self.redirects, redirect_request)?;
        let url = self.blobs.presign(source, rules.expiry).await?;
        let response = redirected(&head(&blob_headers(digest), source.status, None, None), &url)?;
        self.record_use(permit, digest, source.upstream);
        Some(PullResponse::new(response, source.status, Some(source.upstream)))
    }
}

/// The part of a blob that the request selects.
fn selection(
    headers: &HeaderMap,
    content_headers: &ContentHeaders,
    source: &BlobSource,
) -> Result<Selection, PullError> {
    // `Content-Range` needs the size of the blob. Clients also accept the whole blob.
    let Some(size) = source.size else { return Ok(Selection::Whole) };
    // If-Range with another validator: the client has a part of other content, and needs the whole blob.
    if headers.get(IF_RANGE).is_some_and(|value| value != content_headers.etag()) {
        return Ok(Selection::Whole);
    }
    let value = headers.get(RANGE).map(|value| value.to_str().unwrap_or("bytes"));
    range::select(value, size).map_err(|range::Unsatisfiable| PullError::Range { size })
}

fn blob_headers(digest: &Digest) -> ContentHeaders {
    ContentHeaders::of(digest, OCTET_STREAM, None)
}

fn head(
    content_headers: &ContentHeaders,
    status: CacheStatus,
    size: Option<u64>,
    range: Option<std::ops::Range<u64>>,
) -> ResponseHead<'static> {
    ResponseHead {
        content_headers: content_headers.clone(),
        media_type: None,
        status,
        size,
        range,
        immutable: true,
        age: None,
    }
}
