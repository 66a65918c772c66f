//! Records requests to upstreams in the usage statistics. If several clients share a request, it is attributed to the
//! registry and the account of the first one.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::{BoxStream, Stream};
use http::header::CONTENT_TYPE;
use roadstead_base::http_exchange::{ExchangeError, HttpResponse};
use roadstead_base::limits::concurrency::{ClientKey, Requester};
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::{RegistryId, UpstreamId};
use roadstead_proto::image::media_type::{DOCKER_LIST, MediaType, OCI_INDEX};
use roadstead_proto::records::statistics::{Counts, HalfHour, Series, StatisticsRow, account_label};
use tokio::time::Instant;

use super::headers::header;
use super::status::is_head_inconclusive;
use crate::error::{UpstreamAnswer, UpstreamFault};
use crate::request_kind::{Purpose, RequestKind};

/// A running download is added to the usage statistics each time this many bytes have arrived. The statistics have one
/// total per half hour, so a long download must not be counted only at its end.
const COUNT_EVERY_BYTES: u64 = 16 * 1024 * 1024;

/// A callback that adds the counts of upstream requests to the usage statistics.
pub type StatisticsSink = Arc<dyn Fn(StatisticsRow) + Send + Sync>;

/// Records one upstream request in the usage statistics. The request is attributed to the virtual registry that the
/// client is pulling from.
pub(crate) struct RequestCounter {
    sink: StatisticsSink,
    clock: Arc<dyn Clock>,
    /// The registry that the request is attributed to. `None` for background work that belongs to no registry; such a
    /// request is not counted.
    registry: Option<RegistryId>,
    upstream: UpstreamId,
    client: ClientKey,
}

impl RequestCounter {
    pub(crate) fn new(
        sink: StatisticsSink,
        clock: Arc<dyn Clock>,
        upstream: UpstreamId,
        requester: &Requester,
    ) -> Self {
        Self { sink, clock, registry: requester.registry, upstream, client: requester.client.clone() }
    }

    /// Counts a request that was not sent because the upstream has asked for a pause.
    pub(crate) fn paused(&self) {
        self.add_total(Counts { paused_requests: 1, ..Counts::default() });
    }

    /// Counts a finished request, and wraps the body of a manifest or blob so that its bytes are counted as they are
    /// read. `waited` is the time until the response, without the time in this gateway's queues.
    pub(crate) fn answered(
        self,
        kind: RequestKind,
        answer: &mut Result<UpstreamAnswer<HttpResponse>, UpstreamFault>,
        waited: Duration,
    ) {
        self.add_total(request_counts(kind, answer.as_ref().err(), waited));
        let Ok(UpstreamAnswer::Here(response)) = answer else { return };

        // Docker Hub counts one pull for each platform's image, and none for the index that lists them.
        if kind == RequestKind::ManifestGet && !is_index(response) {
            let download = Counts { manifest_downloads: 1, ..Counts::default() };
            self.add_total(download);
            self.add(Series::Accounts, Some(account_name(&self.client)), download);
        }

        match kind {
            // The wait for a manifest's headers is left out of the download time. Manifests are tiny, so their latency
            // would distort the download speed.
            RequestKind::ManifestGet | RequestKind::BlobRange => self.count_body(response, Duration::ZERO),
            RequestKind::BlobGet => self.count_body(response, waited),
            _ => {}
        }
    }

    /// Wraps the response body, so that its bytes and its download time are counted as it is read. `waited` is added to
    /// the download time.
    pub(crate) fn count_body(self, response: &mut HttpResponse, waited: Duration) {
        let body = std::mem::replace(&mut response.body, futures::stream::empty().boxed());
        let counts = Counts { download_micros: micros(waited), ..Counts::default() };
        response.body = CountedBody { body, counter: self, counts, waiting_since: None }.boxed();
    }

    pub(crate) fn add_total(&self, counts: Counts) {
        self.add(Series::Totals, None, counts);
    }

    fn add(&self, series: Series, account: Option<String>, counts: Counts) {
        let Some(registry) = self.registry else { return };
        (self.sink)(StatisticsRow {
            start: HalfHour::of(self.clock.now()).start(),
            series,
            registry: Some(registry),
            upstream: Some(self.upstream),
            account,
            counts,
            ..StatisticsRow::default()
        });
    }
}

fn is_index(response: &HttpResponse) -> bool {
    let media_type = header(&response.headers, &CONTENT_TYPE).and_then(|text| text.parse::<MediaType>().ok());
    media_type.is_some_and(|media_type| matches!(media_type.essence(), OCI_INDEX | DOCKER_LIST))
}

fn request_counts(kind: RequestKind, fault: Option<&UpstreamFault>, waited: Duration) -> Counts {
    let sent = Counts { upstream_requests: 1, response_micros: micros(waited), ..Counts::default() };
    match fault {
        Some(UpstreamFault::QueueFull) => Counts::default(),
        Some(UpstreamFault::Paused { .. }) => Counts { paused_requests: 1, ..Counts::default() },
        None | Some(UpstreamFault::Denied(_) | UpstreamFault::Full(_)) => sent,
        Some(_) if kind.purpose() == Purpose::Probe => sent,
        Some(fault) if kind.is_manifest_head() && is_head_inconclusive(fault) => sent,
        Some(_) => Counts { upstream_faults: 1, ..sent },
    }
}

fn account_name(client: &ClientKey) -> String {
    match client {
        ClientKey::Background => "background".to_owned(),
        ClientKey::Address(_) => "anonymous".to_owned(),
        ClientKey::Account(_, kind, account) => account_label(kind, account),
    }
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// Wraps a response body to count its bytes and its download time. Only the time spent waiting for data counts as
/// download time, so that a slow reader does not make the upstream look slow.
struct CountedBody {
    body: BoxStream<'static, Result<Bytes, ExchangeError>>,
    counter: RequestCounter,
    /// The bytes and the time that have not been added to the statistics yet.
    counts: Counts,
    waiting_since: Option<Instant>,
}

impl CountedBody {
    fn flush(&mut self) {
        self.counter.add_total(std::mem::take(&mut self.counts));
    }
}

impl Stream for CountedBody {
    type Item = Result<Bytes, ExchangeError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Poll::Ready(next) = self.body.as_mut().poll_next(context) else {
            self.waiting_since.get_or_insert_with(Instant::now);
            return Poll::Pending;
        };

        let waited = self.waiting_since.take().map_or(0, |since| micros(since.elapsed()));
        self.counts.download_micros += waited;
        match &next {
            Some(Ok(piece)) => self.counts.downloaded_bytes += piece.len() as u64,
            Some(Err(_)) => self.counts.upstream_faults += 1,
            None => {}
        }

        if next.is_none() || self.counts.downloaded_bytes >= COUNT_EVERY_BYTES {
            self.flush();
        }
        Poll::Ready(next)
    }
}

impl Drop for CountedBody {
    fn drop(&mut self) {
        self.flush();
    }
}

#[cfg(test)]
mod tests {
    use http::StatusCode;

    use super::*;

    #[test]
    fn only_failures_of_the_upstream_are_faults() {
        let status = |status| Some(UpstreamFault::of_status(status, None));
        let timeout = UpstreamFault::timeout(Duration::from_secs(1));
        for (kind, fault, requests_faults_paused) in [
            (RequestKind::ManifestGet, None, (1, 0, 0)),
            (RequestKind::ManifestGet, status(StatusCode::BAD_GATEWAY), (1, 1, 0)),
            (RequestKind::ManifestGet, status(StatusCode::TOO_MANY_REQUESTS), (1, 1, 0)),
            (RequestKind::ManifestGet, status(StatusCode::METHOD_NOT_ALLOWED), (1, 1, 0)),
            (RequestKind::ManifestHead, status(StatusCode::METHOD_NOT_ALLOWED), (1, 0, 0)),
            (RequestKind::BlobGet, Some(timeout.clone()), (1, 1, 0)),
            (RequestKind::BlobGet, Some(timeout.paused(Duration::from_secs(1))), (0, 0, 1)),
            (RequestKind::BlobGet, Some(UpstreamFault::QueueFull), (0, 0, 0)),
        ] {
            let counts = request_counts(kind, fault.as_ref(), Duration::ZERO);
            let counted = (counts.upstream_requests, counts.upstream_faults, counts.paused_requests);
            assert_eq!(counted, requests_faults_paused, "{kind:?} {fault:?}");
        }
    }
}
