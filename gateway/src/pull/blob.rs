//! GET and HEAD of a blob, whole or in parts.

use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use http::header::{CACHE_CONTROL, LOCATION};
use http::request::Parts;
use http::uri::Scheme;
use http::{HeaderValue, Method, StatusCode, Uri};
use roadstead_access::authorization::{OngoingPermit, Permit};
use roadstead_base::config::Redirects;
use roadstead_base::headers::cache_status::CacheStatus;
use roadstead_base::headers::content_headers::ContentHeaders;
use roadstead_base::http_server::HasOwnBudget;
use roadstead_cache::fetch::blob_bytes::{BlobBytes, BlobSource};
use roadstead_cache::fetch::blobs::Blobs;
use roadstead_cache::fetch::client_body::ClientBody;
use roadstead_cache::fetch::prefetch::Prefetcher;
use roadstead_cache::pulls::Pulls;
use roadstead_cache::resolve::ServeError;
use roadstead_cache::shared_content::SharedContent;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::media_type::OCTET_STREAM;
use roadstead_proto::image::name::Reference;
use roadstead_proto::limits;
use roadstead_records::statistics::UsageLog;
use tokio::time::Instant;

use super::bucket_redirect;
use super::metrics::PullMetrics;
use super::multipart::Multipart;
use super::range::{self, Selection};
use super::request::RequestHead;
use super::respond::{ResponseHead, accept_ranges, not_modified, redirected, respond, stream, unchanged};
use super::response::PullResponse;

/// Responds to requests for blobs.
pub(crate) struct BlobResponder {
    pub(crate) blobs: Arc<Blobs>,
    /// `None` if prefetching is off.
    pub(crate) prefetcher: Option<Arc<Prefetcher>>,
    pub(crate) pulls: Arc<Pulls>,
    pub(crate) shared: Arc<SharedContent>,
    pub(crate) usage: Arc<UsageLog>,
    pub(crate) metrics: PullMetrics,
    pub(crate) redirects: Option<Redirects>,
}

impl BlobResponder {
    /// `ongoing` checks `permit` again if the configuration changes while the client reads the body. `scheme` is the
    /// one that the client has used.
    pub(super) async fn respond(
        &self,
        permit: &Permit,
        ongoing: &OngoingPermit,
        digest: &Digest,
        request: RequestHead<'_>,
        scheme: &Scheme,
    ) -> Result<PullResponse, ServeError> {
        let Parts { method, headers, uri, .. } = request.head;
        let content_headers = blob_headers(digest);

        // A HEAD request, or a conditional request for a blob that the client already has, needs only the size. No
        // download is started.
        if method == Method::HEAD || not_modified(headers, &content_headers) {
            let (size, status) = self.blobs.size(permit, digest).await?;
            let head = head(&content_headers, status, size);
            let response = if not_modified(headers, &head.content_headers) {
                unchanged(&head)
            } else {
                respond(&head, Body::empty())
            };
            return Ok(PullResponse::new(accept_ranges(response), status, None));
        }

        let began = Instant::now();
        let mut source = self.blobs.find(permit, digest, &[]).await?;
        let selection = match range::requested(headers, content_headers.etag()) {
            None => Selection::Whole,
            Some(ranges) => self.select(permit, digest, &mut source, ranges).await?,
        };

        // A request for several ranges is never redirected, because an object store serves only one range per request.
        let redirects = self.redirects.as_ref().filter(|rules| {
            !matches!(selection, Selection::Parts(_))
                && bucket_redirect::applies(rules, method, request.client, source.size)
        });

        // A request for a part does not wait. It resumes a pull, or reads a few bytes that a container needs now.
        let is_whole =
            selection == Selection::Whole || source.size.is_some_and(|size| selection == Selection::Part(0..size));
        if redirects.is_some()
            && is_whole
            && let Some(stored) = Box::pin(self.blobs.wait_for_redirect(&source, began, scheme)).await
        {
            source = stored;
        }

        if let Some(rules) = redirects
            && let Some(redirected) = self.redirected(permit, digest, &source, rules, scheme).await
        {
            let redirected_bytes = match &selection {
                Selection::Part(range) => range.end - range.start,
                _ => source.size.unwrap_or_default(),
            };
            return Ok(PullResponse { redirected_bytes, ..redirected });
        }

        let size = source.size;
        let whole = 0..source.size.unwrap_or(u64::MAX);
        let ranges = match &selection {
            Selection::Whole => vec![whole],
            Selection::Part(range) => vec![range.clone()],
            Selection::Parts(parts) => parts.clone(),
        };
        let (source, bytes) = ClientBody::open(&self.blobs, ongoing, source, ranges).await?;

        // A blob's digest can be verified only at the end of its download. A range that is served during the download
        // may therefore contain unverified bytes, so HTTP caches must not store it.
        let is_unverified = !matches!(selection, Selection::Whole) && source.object().is_none();
        let mut response = self.render(digest, head(&content_headers, source.status, size), selection, bytes, uri);
        if is_unverified {
            response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        }

        self.record_use(permit, digest, source.upstream);
        response.extensions_mut().insert(HasOwnBudget);
        Ok(PullResponse::new(accept_ranges(response), source.status, Some(source.upstream)))
    }

    /// The part of a blob that a `Range` header selects.
    async fn select(
        &self,
        permit: &Permit,
        digest: &Digest,
        source: &mut BlobSource,
        ranges: &str,
    ) -> Result<Selection, ServeError> {
        // A 206 response needs the blob's size for `Content-Range`, so an unknown size is looked up. Falling back to a
        // 200 with the whole blob would be unsafe: containerd requests several ranges in parallel, and assumes that all
        // are honoured if the first one was, possibly by another gateway.
        if source.size.is_none()
            && let Ok((Some(size @ 1..), _)) = Box::pin(self.blobs.size(permit, digest)).await
        {
            source.promise_size(size);
        }

        let Some(size) = source.size else { return Ok(Selection::Whole) };
        let selection = range::select(Some(ranges), size).map_err(|range::Unsatisfiable| ServeError::Range { size })?;

        // While a large blob is still being downloaded, `Range: bytes=0-` gets a 200 instead of a 206. A 206 would make
        // containerd request the rest in parallel ranges, which cannot arrive faster than the download. If the cache
        // has no room for the blob, each of those ranges would even download it again.
        let is_large_download = source.object().is_none() && size > limits::SPOOL_MEMORY_PER_DOWNLOAD;
        if is_large_download && selection == Selection::Part(0..size) {
            return Ok(Selection::Whole);
        }

        Ok(selection)
    }

    /// Builds the response with the selected part of a blob. `whole` describes the headers of a response with the whole
    /// blob.
    fn render(
        &self,
        digest: &Digest,
        whole: ResponseHead<'_>,
        selection: Selection,
        bytes: BlobBytes,
        uri: &Uri,
    ) -> Response {
        let size = whole.size;
        let status = whole.status;
        let body = |bytes, length| stream(bytes, length, status.label(), self.metrics.clone());

        match selection {
            Selection::Whole => {
                let mut response = respond(&whole, body(bytes, size));
                // Some clients (ollama) expect a redirect and require a Location header. Here it is the URL of the
                // request.
                if let Some(target) = uri.path_and_query()
                    && let Ok(location) = HeaderValue::from_str(target.as_str())
                {
                    response.headers_mut().insert(LOCATION, location);
                }
                response
            }
            Selection::Part(range) => {
                let length = range.end - range.start;
                respond(&ResponseHead { range: Some(range), ..whole }, body(bytes, Some(length)))
            }
            Selection::Parts(parts) => {
                let multipart = Multipart::new(digest, size.unwrap_or_default(), parts);
                let length = multipart.length;
                let media_type = multipart.media_type.clone();
                let head = ResponseHead { media_type: Some(&media_type), size: Some(length), ..whole };
                let mut response = respond(&head, body(multipart.body(bytes), Some(length)));
                *response.status_mut() = StatusCode::PARTIAL_CONTENT;
                response
            }
        }
    }

    fn record_use(&self, permit: &Permit, digest: &Digest, upstream: UpstreamId) {
        self.usage.record_download(permit.group(), permit.entry(upstream, Reference::Digest(*digest)));
        self.pulls.blob_downloaded(permit, upstream, digest);
        self.shared.served(permit, upstream, digest, None);
        if self.prefetcher.as_ref().is_some_and(|prefetcher| prefetcher.blob_served(digest)) {
            self.usage.send_soon();
        }
    }

    /// Redirects the client to the object store, if the blob is stored.
    async fn redirected(
        &self,
        permit: &Permit,
        digest: &Digest,
        source: &BlobSource,
        rules: &Redirects,
        scheme: &Scheme,
    ) -> Option<PullResponse> {
        let url = self.blobs.reader.presign(source, rules.expiry, scheme).await?;
        let response = redirected(&head(&blob_headers(digest), source.status, None), &url)?;
        self.record_use(permit, digest, source.upstream);
        Some(PullResponse::new(response, source.status, Some(source.upstream)))
    }
}

fn blob_headers(digest: &Digest) -> ContentHeaders {
    ContentHeaders::of(digest, OCTET_STREAM, None)
}

fn head(content_headers: &ContentHeaders, status: CacheStatus, size: Option<u64>) -> ResponseHead<'static> {
    ResponseHead {
        content_headers: content_headers.clone(),
        media_type: None,
        status,
        size,
        range: None,
        immutable: true,
        age: None,
    }
}
