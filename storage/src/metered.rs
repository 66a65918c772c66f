//! Metrics of a store: operations, results, bytes, time. They are measured both above and below the caches, so that the
//! difference shows what the caches saved.

use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::{BoxStream, Stream};
use opentelemetry::metrics::Meter;
use roadstead_proto::cache::entry::ObjectKey;
use roadstead_proto::time::Timestamp;
use roadstead_proto::trace::{Span, SpanKind};
use tokio::time::Instant;

use crate::blob::{BlobStore, BlobStream, ListedObject, ListingScope, ObjectStat, PutBody, SignedUrl};
use crate::error::{Operation, Result};
use crate::local_files::temp_file::TempFile;
use crate::metrics::{Outcome, TierMetrics};

/// Counts the operations of `inner`, and adds a span for each to the trace of its request.
#[derive(Debug)]
pub struct MeteredStore {
    inner: Arc<dyn BlobStore>,
    tier: &'static str,
    metrics: TierMetrics,
}

impl MeteredStore {
    /// Wraps `inner` to record its metrics. `tier`, such as `"object"`, is the label value that tells them apart from
    /// those of other storage layers.
    pub fn new(inner: Arc<dyn BlobStore>, tier: &'static str, meter: &Meter) -> Self {
        Self { inner, tier, metrics: TierMetrics::new(meter, tier) }
    }

    fn begin(&self, operation: Operation) -> MeteredOperation {
        let mut span = Span::begin(SpanKind::Internal, || format!("{} {}", self.tier, operation.name()));
        span.text("roadstead.storage.tier", self.tier);
        MeteredOperation {
            span,
            metrics: self.metrics.clone(),
            operation,
            started_at: Instant::now(),
            outcome: Outcome::Cancelled,
            bytes: 0,
        }
    }

    async fn measure<T>(&self, operation: Operation, work: impl Future<Output = Result<T>> + Send) -> Result<T> {
        let mut running = self.begin(operation);
        let result = work.await;
        running.record_duration();
        running.set_outcome(&result);
        result
    }

    async fn measure_read(&self, read: impl Future<Output = Result<BlobStream>> + Send) -> Result<BlobStream> {
        let mut running = self.begin(Operation::Get);
        let result = read.await;
        running.record_duration();
        match result {
            Ok(stream) => Ok(CountedStream { stream, running, bytes_of: Bytes::len }.boxed()),
            Err(error) => {
                running.outcome = Outcome::Failed(error.kind());
                Err(error)
            }
        }
    }
}

#[deny(clippy::missing_trait_methods, reason = "a default method would bypass the inner store")]
#[async_trait]
impl BlobStore for MeteredStore {
    async fn stat(&self, key: &ObjectKey) -> Result<ObjectStat> {
        self.measure(Operation::Stat, self.inner.stat(key)).await
    }

    async fn get(&self, key: &ObjectKey, size: u64, range: Range<u64>) -> Result<BlobStream> {
        self.measure_read(self.inner.get(key, size, range)).await
    }

    async fn get_uncached(&self, key: &ObjectKey, size: u64, range: Range<u64>) -> Result<BlobStream> {
        self.measure_read(self.inner.get_uncached(key, size, range)).await
    }

    fn reads_from_disk(&self, key: &ObjectKey, at: u64) -> bool {
        self.inner.reads_from_disk(key, at)
    }

    async fn put(&self, key: &ObjectKey, body: PutBody) -> Result<ObjectStat> {
        let mut running = self.begin(Operation::Put);
        let received = Arc::new(AtomicU64::new(0));
        let result = self.inner.put(key, count_bytes(body, Arc::clone(&received))).await;
        running.record_duration();
        running.bytes = received.load(Ordering::Relaxed);
        running.set_outcome(&result);
        result
    }

    async fn create_temp_file(&self, key: &ObjectKey) -> Result<Option<TempFile>> {
        self.inner.create_temp_file(key).await
    }

    /// The metrics count a commit as a `put`, because both store one object.
    async fn commit(&self, temp_file: TempFile) -> Result<ObjectStat> {
        let mut running = self.begin(Operation::Put);
        running.bytes = temp_file.len();
        let result = self.inner.commit(temp_file).await;
        running.record_duration();
        running.set_outcome(&result);
        result
    }

    async fn delete(&self, key: &ObjectKey) -> Result<()> {
        self.measure(Operation::Delete, self.inner.delete(key)).await
    }

    fn list(&self, scope: ListingScope) -> BoxStream<'static, Result<ListedObject>> {
        CountedStream { stream: self.inner.list(scope), running: self.begin(Operation::List), bytes_of: |_| 0 }.boxed()
    }

    async fn abort_uploads(&self, begun_before: Timestamp) -> Result<u64> {
        self.inner.abort_uploads(begun_before).await
    }

    async fn time(&self) -> Result<Option<Timestamp>> {
        self.inner.time().await
    }

    async fn presign(&self, key: &ObjectKey, ttl: Duration) -> Result<Option<SignedUrl>> {
        self.measure(Operation::Presign, self.inner.presign(key, ttl)).await
    }

    async fn probe(&self) -> Result<()> {
        self.measure(Operation::Probe, self.inner.probe()).await
    }
}

/// Counts the bytes of a body while it is read.
fn count_bytes(body: PutBody, received: Arc<AtomicU64>) -> PutBody {
    let size = body.size();
    let stream = body.into_stream().inspect(move |piece| {
        if let Ok(piece) = piece {
            received.fetch_add(piece.len() as u64, Ordering::Relaxed);
        }
    });
    PutBody::verified(stream.boxed()).with_size(size)
}

/// An operation in progress. It is counted when dropped, so that cancelled operations are counted too.
struct MeteredOperation {
    span: Span,
    metrics: TierMetrics,
    operation: Operation,
    started_at: Instant,
    outcome: Outcome,
    bytes: u64,
}

impl MeteredOperation {
    fn record_duration(&self) {
        self.metrics.record_duration(self.operation, self.started_at.elapsed());
    }

    fn set_outcome<T>(&mut self, result: &Result<T>) {
        self.outcome = match result {
            Ok(_) => Outcome::Ok,
            Err(error) => Outcome::Failed(error.kind()),
        };
    }
}

impl Drop for MeteredOperation {
    fn drop(&mut self) {
        self.metrics.record_bytes(self.operation, self.bytes);
        self.metrics.record_outcome(self.operation, self.outcome);

        let mut span = std::mem::take(&mut self.span);
        span.number("roadstead.storage.bytes", self.bytes);
        span.end(match self.outcome {
            Outcome::Failed(kind) => Some(kind.name()),
            Outcome::Ok | Outcome::Cancelled => None,
        });
    }
}

/// A stream that updates the metrics of its operation.
struct CountedStream<T> {
    stream: BoxStream<'static, Result<T>>,
    running: MeteredOperation,
    /// The bytes that an item counts as transferred. Listing entries count as none.
    bytes_of: fn(&T) -> usize,
}

impl<T> Stream for CountedStream<T> {
    type Item = Result<T>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let item = self.stream.poll_next_unpin(cx);
        match &item {
            Poll::Ready(Some(Ok(item))) => self.running.bytes += (self.bytes_of)(item) as u64,
            Poll::Ready(Some(result @ Err(_))) => self.running.set_outcome(result),
            Poll::Ready(None) if self.running.outcome == Outcome::Cancelled => self.running.outcome = Outcome::Ok,
            Poll::Ready(None) | Poll::Pending => {}
        }
        item
    }
}
