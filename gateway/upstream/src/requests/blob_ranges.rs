//! Requests for ranges of a blob that is being downloaded. They only save time, so their faults do not count against the upstream.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::parallel_ranges::{BlobHost, ByteStream, RangeSource};
use async_trait::async_trait;
use futures::TryStreamExt as _;
use http::header::{ACCEPT_ENCODING, CONTENT_RANGE, RANGE, RETRY_AFTER};
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use roadstead_base::headers::loop_detection::{PassedClusters, with_passed_clusters};
use roadstead_base::http_exchange::{ExchangeError, HttpResponse};
use roadstead_base::limits::concurrency::Requesters;
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::RepositoryName;

use super::blob_requests::parse_content_range;
use super::send::{FinalHop, UpstreamRequest};
use crate::client::{Hop, RANGES_PAUSE, UpstreamClient};
use crate::error::UpstreamAnswer;
use crate::health::account::Circuit;
use crate::protocol::deadline::Deadline;
use crate::protocol::headers::header;
use crate::request_kind::RequestKind;

/// How long a registry gets fewer parallel range requests after it has refused one with 429. The time is long, because
/// such a limit is part of the registry's configuration, and not a passing overload.
const LIMIT_REMEMBERED_FOR: Duration = Duration::from_hours(24);

/// Requests byte ranges of a blob directly from the server that is sending it. If the registry redirected the download,
/// that is the redirect's target.
pub struct BlobRanges {
    pub client: Arc<UpstreamClient>,
    pub view: Arc<UpstreamView>,
    pub requesters: Requesters,
    /// Returns how many readers are currently consuming the download.
    pub readers: Box<dyn Fn() -> usize + Send + Sync>,
    /// The clusters that the client's request has passed through, for the `CDN-Loop` header. This list is normally a
    /// task-local value. It is copied here because each range is requested from a new task, which does not inherit
    /// task-local values.
    pub passed_clusters: Option<PassedClusters>,
    /// Time limit for the headers of each response.
    pub timeout: Duration,
    pub at: Box<FinalHop>,
    /// Size of the whole blob, in bytes.
    pub size: u64,
    /// Whether a range request has succeeded. If so, a later refusal probably means that the signed URL has expired,
    /// and not that the server lacks support for ranges.
    pub has_worked: AtomicBool,
}

impl BlobRanges {
    pub fn host(&self) -> Arc<BlobHost> {
        self.client.host(&self.at.chain.url)
    }

    fn is_at_registry(&self) -> bool {
        self.view.upstream.settings.url.is_origin_of(&self.at.chain.url)
    }

    /// Reduces or stops parallel range requests, because the server sent `response` instead of the requested range.
    fn back_off(&self, response: &HttpResponse) {
        let Self { client, view, .. } = self;
        match response.status {
            StatusCode::TOO_MANY_REQUESTS if self.is_at_registry() => {
                self.host().give_way(LIMIT_REMEMBERED_FOR);
                // `Retry-After` indicates a limit on the rate of requests, and not on connections. Fewer parallel
                // ranges would still hit that limit, so they are turned off entirely.
                if response.headers.contains_key(RETRY_AFTER) {
                    client.avoid_ranges(view, LIMIT_REMEMBERED_FOR);
                }
            }
            StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE => {
                self.host().give_way(RANGES_PAUSE);
            }
            status if status.is_success() || !self.has_worked.load(Ordering::Relaxed) => {
                client.avoid_ranges(view, RANGES_PAUSE);
            }
            _ => {}
        }
    }
}

#[async_trait]
impl RangeSource<ExchangeError> for BlobRanges {
    async fn open(&self, range: Range<u64>) -> Result<ByteStream<ExchangeError>, ExchangeError> {
        let Self { client, view, at, .. } = self;
        let count = |outcome| client.metrics.request(view.upstream.id, RequestKind::BlobRange.label(), outcome);

        let hop = Hop {
            method: Method::GET,
            url: &at.chain.url,
            headers: range_headers(&range),
            bulk: true,
            referred_by: at.chain.referred_by,
        };
        let deadline = Deadline::of(&self.requesters, self.timeout);
        let sent = Box::pin(client.send_once(view, hop, at.authorization.as_ref(), &deadline));
        let response = match self.passed_clusters.clone() {
            Some(clusters) => with_passed_clusters(clusters, sent).await,
            None => sent.await,
        };
        let mut response = response.map_err(|fault| {
            count(fault.exact_reason());
            ExchangeError::Connection(fault.detail().into())
        })?;

        if self.is_at_registry() {
            client.health.record_rate_budget(view, &response.headers);
        }

        if !is_range(&response, &range, self.size) {
            self.back_off(&response);
            count("range_refused");
            return Err(ExchangeError::Connection(
                format!("status {} instead of the requested range", response.status).into(),
            ));
        }

        self.has_worked.store(true, Ordering::Relaxed);
        count("here");
        client.counter(view, &self.requesters.initiator()).count_body(&mut response, Duration::ZERO);
        Ok(response.body)
    }

    fn readers(&self) -> usize {
        (self.readers)()
    }

    fn allows_parallel(&self) -> bool {
        let Self { client, view, .. } = self;
        let is_limit_near = self.is_at_registry()
            && (client.is_rate_budget_low(view) || client.health.has_limit(view, Circuit::Blobs, None));
        !is_limit_near && client.without_ranges.get(&view.source).is_none()
    }
}

/// Reads one small range of a blob of `size` bytes from the registry. `None` after any failure. The bytes cannot be verified.
pub async fn read(
    client: &UpstreamClient,
    view: &UpstreamView,
    (repository, digest): (&RepositoryName, &Digest),
    range: &Range<u64>,
    size: u64,
    deadline: &Deadline,
) -> Option<Vec<u8>> {
    if client.is_rate_budget_low(view) || client.without_ranges.get(&view.source).is_some() {
        return None;
    }

    let mut request = UpstreamRequest::for_blob(RequestKind::BlobRange, repository, digest, deadline);
    request.headers = range_headers(range);
    let UpstreamAnswer::Here(response) = request.send(client, view).await.ok()? else { return None };
    if !is_range(&response, range, size) {
        client.avoid_ranges(view, RANGES_PAUSE);
        return None;
    }

    let mut body = response.body;
    let length = (range.end - range.start) as usize;
    let mut bytes = Vec::with_capacity(length);
    while bytes.len() <= length
        && let Some(piece) = body.try_next().await.ok()?
    {
        bytes.extend_from_slice(&piece);
    }

    client.metrics.received(view.upstream.id, bytes.len() as u64);
    (bytes.len() == length).then_some(bytes)
}

fn range_headers(range: &Range<u64>) -> HeaderMap {
    let range = HeaderValue::try_from(format!("bytes={}-{}", range.start, range.end - 1))
        .expect("numbers are valid in a header");
    HeaderMap::from_iter([(ACCEPT_ENCODING, HeaderValue::from_static("identity")), (RANGE, range)])
}

fn is_range(response: &HttpResponse, range: &Range<u64>, size: u64) -> bool {
    let stated = header(&response.headers, &CONTENT_RANGE).and_then(parse_content_range);
    response.status == StatusCode::PARTIAL_CONTENT && stated == Some((range.start, Some(size)))
}
