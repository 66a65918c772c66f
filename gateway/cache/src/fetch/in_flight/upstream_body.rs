//! Reads a body from an upstream into a download, and resumes it when it breaks off.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::StreamExt as _;
use futures::future::poll_immediate;
use roadstead_base::config::Timeouts;
use roadstead_base::headers::loop_detection::passed_clusters;
use roadstead_proto::{limits, trace};
use roadstead_upstream::UpstreamClient;
use roadstead_upstream::error::{UpstreamAnswer, UpstreamFault, transport_fault};
use roadstead_upstream::parallel_ranges::ParallelRanges;
use roadstead_upstream::protocol::deadline::Deadline;
use roadstead_upstream::protocol::deadline::slow_proxy_wait::SlowProxyWait;
use roadstead_upstream::requests::blob_ranges::BlobRanges;
use roadstead_upstream::requests::blob_requests::{self, BlobBody};

use super::Download;
use super::retry_budget::RetryBudget;
use super::verifying_writer::VerifyingWriter;
use crate::fetch::blob_target::BlobTarget;
use crate::fetch::error::{FetchError, upstream_fault};

/// A broken download is resumed with a range request. After this many range requests have failed, the gateway requests
/// the whole blob once instead. It does not do so sooner, because a single failure may just be an expired signed URL or
/// a brief outage.
const RANGE_REFUSALS_MAX: u32 = 3;

pub(crate) struct UpstreamDownload<'a> {
    pub(crate) client: &'a Arc<UpstreamClient>,
    pub(crate) ranges: Option<&'a ParallelRanges>,
    pub(crate) timeouts: Timeouts,
    pub(crate) download: &'a Download,
}

impl UpstreamDownload<'_> {
    fn upstream_failed(&self, fault: UpstreamFault) -> FetchError {
        upstream_fault(&self.download.target.view, fault)
    }

    fn deadline(&self) -> Deadline {
        Deadline::of(&self.download.requesters, self.timeouts.answer)
    }

    /// Requests the whole blob.
    pub(crate) async fn open(&self) -> Result<UpstreamAnswer<BlobBody>, FetchError> {
        let answer = self.request(0, &self.deadline()).await.map_err(|fault| self.upstream_failed(fault))?;

        if let UpstreamAnswer::Here(body) = &answer
            && let Some(size) = body.size
        {
            if size > limits::BLOB_MAX_BYTES {
                return Err(FetchError::TooLarge(limits::BLOB_MAX_BYTES));
            }
            if let Some(required) = self.download.priority.required_size()
                && size != required
            {
                return Err(FetchError::SizeChanged { before: required, now: size });
            }
        }

        Ok(answer)
    }

    async fn request(&self, offset: u64, deadline: &Deadline) -> Result<UpstreamAnswer<BlobBody>, UpstreamFault> {
        let BlobTarget { view, repository, digest, .. } = &self.download.target;
        let keeps_waiting = &|| {
            self.download.is_being_prepared.store(true, Ordering::Relaxed);
            self.download.is_awaited()
        };
        let preparation = SlowProxyWait { longest: self.timeouts.preparation, keeps_waiting };

        let answer = blob_requests::get(self.client, view, repository, digest, offset, deadline, preparation).await;
        self.download.is_being_prepared.store(false, Ordering::Relaxed);
        answer.map(|answer| answer.map(|body| self.split(body)))
    }

    /// Lets the rest of a body arrive in parallel range requests, if the upstream is faster that way.
    fn split(&self, mut body: BlobBody) -> BlobBody {
        if let (Some(ranges), Some(at), Some(size)) = (self.ranges, body.ranges_at.take(), body.size) {
            let spool = Arc::clone(&self.download.spool);
            let source = BlobRanges {
                client: Arc::clone(self.client),
                view: Arc::clone(&self.download.target.view),
                requesters: self.download.requesters.clone(),
                readers: Box::new(move || spool.readers_without_uploads()),
                passed_clusters: passed_clusters(),
                timeout: self.timeouts.answer,
                at,
                size,
                has_worked: false.into(),
            };
            body.body = ranges.split(body.body, body.offset..size, &source.host(), Arc::new(source));
        }
        body
    }

    /// Continues the download of another gateway: requests everything from `offset` on.
    pub(crate) async fn take_over(
        &self,
        offset: u64,
        size: Option<u64>,
        budget: &mut RetryBudget,
    ) -> Result<BlobBody, FetchError> {
        match self.try_resume(offset, offset, size, budget).await? {
            Ok(body) => Ok(body),
            Err(fault) => self.resume(fault, offset, size, budget).await,
        }
    }

    /// Reads an opened body to its end, and resumes it when it breaks off. If this future is dropped, the writer keeps
    /// the received bytes.
    pub(crate) async fn run(
        &self,
        writer: &mut VerifyingWriter<'_>,
        mut body: BlobBody,
        budget: &mut RetryBudget,
    ) -> Result<(), FetchError> {
        let began = (body.is_from_upstream && body.offset == 0).then(tokio::time::Instant::now);
        while let Some(fault) = self.read(writer, body).await? {
            trace::step(|| fault.step(&self.download.target.view.upstream.settings.name));
            writer.publish();
            body = self.resume(fault, writer.received_bytes(), writer.size(), budget).await?;
        }

        if let Some(began) = began {
            self.client.metrics().downloaded(self.download.target.view.upstream.id, began.elapsed());
        }
        Ok(())
    }

    /// Writes `body` to `writer`. Returns the fault if the body breaks off, and `None` if it is complete.
    async fn read(
        &self,
        writer: &mut VerifyingWriter<'_>,
        mut body: BlobBody,
    ) -> Result<Option<UpstreamFault>, FetchError> {
        let size = writer.size();
        let stated = self.download.target.size;
        // Number of bytes at the start of `body` that were already received. An upstream that ignores `Range` sends
        // them again.
        let mut skip = writer.received_bytes().saturating_sub(body.offset);
        let max_bytes = size.or(stated).unwrap_or(limits::UNSIZED_BLOB_MAX_BYTES).min(limits::BLOB_MAX_BYTES);

        loop {
            let next = match poll_immediate(body.body.next()).await {
                Some(next) => next,
                None => {
                    writer.publish();
                    body.body.next().await
                }
            };
            let mut piece = match next {
                Some(Ok(piece)) => piece,
                // The error is ignored, because all expected bytes have already arrived.
                Some(Err(_)) if stated == Some(writer.received_bytes()) => return Ok(None),
                Some(Err(error)) => return Ok(Some(transport_fault(error))),
                None => break,
            };
            if body.is_from_upstream {
                self.client.metrics().received(self.download.target.view.upstream.id, piece.len() as u64);
            }

            let repeated = skip.min(piece.len() as u64);
            skip -= repeated;
            let piece = piece.split_off(usize::try_from(repeated).unwrap_or(usize::MAX).min(piece.len()));
            if piece.is_empty() {
                self.download.repeated.fetch_add(repeated, Ordering::Relaxed);
                continue;
            }

            if writer.received_bytes() + piece.len() as u64 > max_bytes {
                return Err(FetchError::TooLarge(max_bytes));
            }
            writer.write(piece).await?;
        }

        if size.is_some_and(|size| writer.received_bytes() != size) {
            return Ok(Some(UpstreamFault::Connection("the body ended before its declared length".into())));
        }

        Ok(None)
    }

    /// Requests the rest of the body after a pause. Each request gets a fresh token and a fresh redirect.
    async fn resume(
        &self,
        mut fault: UpstreamFault,
        offset: u64,
        size: Option<u64>,
        budget: &mut RetryBudget,
    ) -> Result<BlobBody, FetchError> {
        let mut refusals = 0;
        loop {
            let Some(pause) = budget.spend(offset, fault.retry_after()) else {
                return Err(self.upstream_failed(fault));
            };

            let cause = fault.detail();
            tracing::info!(digest = %self.download.digest(), offset, cause, ?pause, "a download was interrupted; \
                 resuming it");
            tokio::time::sleep(pause).await;

            let from = if refusals < RANGE_REFUSALS_MAX { offset } else { 0 };
            match self.try_resume(from, offset, size, budget).await? {
                Ok(body) => return Ok(body),
                Err(again) => fault = again,
            }

            if from != offset {
                refusals = 0;
            } else if may_refuse_range(&fault) {
                refusals += 1;
            }
        }
    }

    /// Makes one attempt to resume the download, by requesting the blob from byte `from` on. `offset` is the number of
    /// bytes that have already arrived. After the inner error, another attempt may succeed. After the outer one,
    /// further attempts are useless.
    async fn try_resume(
        &self,
        from: u64,
        offset: u64,
        size: Option<u64>,
        budget: &mut RetryBudget,
    ) -> Result<Result<BlobBody, UpstreamFault>, FetchError> {
        match self.request(from, &self.deadline()).await {
            Ok(UpstreamAnswer::Here(body)) => {
                if body.offset < offset {
                    budget.restarts();
                }
                if let (Some(before), Some(now)) = (size, body.size)
                    && before != now
                {
                    return Err(FetchError::SizeChanged { before, now });
                }
                Ok(Ok(body))
            }
            Ok(UpstreamAnswer::NotHere(not_here)) => {
                let fault = UpstreamFault::BadAnswer(format!(
                    "began to send the blob, but now responds with {}",
                    not_here.kind.reason()
                ));
                Err(self.upstream_failed(fault))
            }
            Err(fault) => Ok(Err(fault)),
        }
    }
}

/// Whether a request may have failed because the upstream rejects its `Range` header. False for a status of 502 or
/// above, which indicates an outage instead.
fn may_refuse_range(fault: &UpstreamFault) -> bool {
    match fault {
        UpstreamFault::Status { status, .. } | UpstreamFault::RedirectTarget(status, _) => status.as_u16() < 502,
        UpstreamFault::BadAnswer(_) => true,
        _ => false,
    }
}
