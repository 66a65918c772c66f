//! Streams one or several ranges of a blob to a client. The bytes come from a stored object or a running download, and
//! this source can change in the middle of the response.
//!
//! A body continues from another source if a stored object cannot be read to its end: because it is damaged, because
//! the store fails, or because it was deleted while this gateway had no contact to the metadata. It also changes its
//! source if the registry no longer uses the upstream that the bytes came from, or if the source was closed because the
//! client stalled. Closing it ensures that a stalled client does not keep a deleted object or a temporary file alive.
//!
//! If the bucket is far too slow, a body continues from the upstream, and returns to the bucket only if that fails. If
//! the disk that buffers its download stalls, it continues from a new download.
//!
//! Finally, a body leaves another repository's download if that is too slow or fails. The bytes that it has sent were
//! never verified, so it continues only if the new source has the same bytes.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::ops::Range;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes};
use futures::StreamExt as _;
use futures::stream::unfold;
use parking_lot::Mutex;
use roadstead_access::authorization::OngoingPermit;
use roadstead_base::headers::cache_status::CacheStatus;
use roadstead_base::telemetry::steps;
use roadstead_proto::cache::entry::ObjectKey;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::limits::CHUNK_BYTES;
use roadstead_proto::trace;
use tokio::time::Instant;
use tracing::warn;

use super::blob_bytes::{BlobBytes, BlobSource, BodyFailure, ByteOrigin, DownloadRead};
use super::blobs::{Blobs, BucketUse, ReadFailure};
use super::error::FetchError;
use crate::stored_objects::{ClientRead, SlowClientLimit};

/// Ranges that are at most this far apart are read in one request. The store loads whole chunks, so separate requests
/// would load the same chunk again.
const GAP_MAX: u64 = CHUNK_BYTES;

/// A response body fails after this many stored copies of its blob were unreadable: the original object, its
/// replacement, and the object of a later download.
const UNREADABLE_MAX: usize = 3;

pub struct ClientBody {
    blobs: Arc<Blobs>,
    permit: OngoingPermit,
    digest: Digest,
    /// The ranges that are still to be sent.
    ranges: VecDeque<Range<u64>>,
    source: Arc<ReleasableSource>,
    /// The smallest range that covers all bytes sent from the current source.
    sent: Option<Range<u64>>,
    /// The upstream whose cached copy or download is being read.
    upstream: UpstreamId,
    /// The objects that could not be read to their end.
    unreadable: Vec<ObjectKey>,
    bucket: BucketUse,
}

impl ClientBody {
    /// Opens the bytes of `ranges`, one range after the other. For a stored object, this waits for the first bytes. If
    /// `source` cannot be read, another copy or a download is used. The one that was opened is returned with the bytes.
    pub async fn open(
        blobs: &Arc<Blobs>,
        permit: &OngoingPermit,
        mut source: BlobSource,
        ranges: Vec<Range<u64>>,
    ) -> Result<(BlobSource, BlobBytes), FetchError> {
        let mut permit = permit.clone();
        match (&source.origin, &ranges[..]) {
            (ByteOrigin::Stored(location, _), [first, ..])
                if source.status == CacheStatus::Hit
                    && blobs.reader.store.reads_from_disk(&location.key, first.start) =>
            {
                source.status = CacheStatus::Disk;
            }
            (ByteOrigin::Download(read), [range]) => {
                if let Some(far_ranges) = &blobs.far_ranges
                    && let Some(permit) = permit.current()
                    && let Some(bytes) = Box::pin(far_ranges.read(permit, &source, &read.download, range)).await
                {
                    return Ok((source, futures::stream::iter([Ok(bytes)]).boxed()));
                }
            }
            _ => {}
        }

        let digest = source.digest();
        let upstream = source.upstream;
        let ranges = VecDeque::from(ranges);
        let blobs = Arc::clone(blobs);
        let releasable = Arc::new(ReleasableSource::new());
        let mut body = Self {
            blobs,
            permit,
            digest,
            ranges,
            source: releasable,
            sent: None,
            upstream,
            unreadable: Vec::new(),
            bucket: BucketUse::Preferred,
        };

        let source = body.continue_from(Some(source), None).await?;
        body.blobs.objects.add_client(Arc::downgrade(&body.source) as _);

        let bytes = unfold(body, |mut body| async move {
            let item = body.next().await?;
            Some((item, body))
        });
        Ok((source, bytes.boxed()))
    }

    async fn next(&mut self) -> Option<Result<Bytes, BodyFailure>> {
        loop {
            while self.ranges.front()?.is_empty() {
                self.ranges.pop_front();
            }

            let range = self.ranges.front()?;
            let item = poll_fn(|context| self.source.poll_next(range, context)).await;

            let Some(permit) = self.permit.current() else { return Some(Err(BodyFailure::AccessEnded)) };
            let item = if permit.allows(self.upstream) {
                item
            } else {
                self.source.take();
                SourceItem::Elsewhere
            };

            let failure = match item {
                SourceItem::Bytes(Some(Ok(piece))) => {
                    let range = self.ranges.front_mut()?;
                    let start = range.start;
                    range.start += piece.len() as u64;

                    let sent = self.sent.get_or_insert(start..start);
                    *sent = sent.start.min(start)..sent.end.max(range.start);
                    return Some(Ok(piece));
                }
                SourceItem::Bytes(None) => return None,
                SourceItem::Bytes(Some(Err(BodyFailure::Download(FetchError::Upstream { fault, .. })))) => {
                    // A shared download may have been started through another group's upstream, whose name this client
                    // must not see. The name in the error is therefore replaced with that of the client's own upstream.
                    let own = permit.registry().upstream(self.upstream);
                    let upstream = own.map(|view| view.upstream.settings.name.clone()).unwrap_or_default();
                    Some(FetchError::Upstream { upstream, fault }.into())
                }
                SourceItem::Bytes(Some(Err(failure))) => Some(failure),
                SourceItem::Elsewhere => None,
            };
            if let Err(failure) = self.reopen(failure).await {
                return Some(Err(failure));
            }
        }
    }

    /// Opens the bytes of the remaining ranges. The current stored object or download is reused, unless it has failed
    /// or was closed because the client stalled.
    async fn reopen(&mut self, failure: Option<BodyFailure>) -> Result<(), BodyFailure> {
        let mut source = self.source.take();
        let mut unreadable = None;
        // A download also reports a failure if it stops because another gateway has stored the blob. That does not fail
        // the response: the download is dropped, and the rest is read from the stored object.
        if let Some(failure) = &failure
            && source.take_if(|source| source.is_stored_meanwhile()).is_none()
        {
            let Some(failed) = source.take() else { return Err(failure.clone()) };
            match (&failed.origin, failure) {
                (ByteOrigin::Download(read), _) => {
                    let was_bucket_avoided = self.return_to_bucket();
                    if read.can_be_replaced_after(failure) {
                        // Boxed, because the future is large and few bodies need it.
                        let is_replaced = Box::pin(self.replace(read, failed.size)).await;
                        return if is_replaced { Ok(()) } else { Err(failure.clone()) };
                    }

                    let has_other_source = was_bucket_avoided || failure.is_disk_stall();
                    if !has_other_source || !read.can_be_continued_after(failure) {
                        return Err(failure.clone());
                    }
                }
                (ByteOrigin::Stored(location, _), BodyFailure::Storage(error)) if error.is_too_slow() => {
                    unreadable = Some(self.blobs.reader.too_slow(location.key, error));
                }
                (ByteOrigin::Stored(location, _), _) => {
                    warn!(object = %location.key, error = %failure, "failed to read a stored object completely; \
                         continuing from another source");
                    trace::step(|| steps::unreadable(failure));
                    unreadable = Some(ReadFailure::Unreadable(location.key));
                }
            }
        }

        match self.continue_from(source, unreadable).await {
            Ok(_) => Ok(()),
            Err(_) => Err(failure.unwrap_or(BodyFailure::Download(FetchError::Abandoned))),
        }
    }

    /// Leaves another repository's download, and continues from the client's own repository. `size` is the size that
    /// was announced to the client. Returns false if the body cannot be completed.
    async fn replace(&mut self, left: &DownloadRead, size: Option<u64>) -> bool {
        self.blobs.downloads.leave(&left.target);
        let Some(permit) = self.permit.current() else { return false };
        let Ok(mut source) = self.blobs.find(permit, &self.digest, &[]).await else { return false };

        if let Some(size) = size {
            source.promise_size(size);
            if source.size != Some(size) {
                return false;
            }
        }
        if let Some(sent) = self.sent.clone() {
            let Ok(bytes) = self.blobs.reader.read(source.clone(), sent.clone(), self.bucket).await else {
                return false;
            };
            if !begin_alike(left.bytes(sent.clone()), bytes, sent.end - sent.start).await {
                return false;
            }
        }

        self.continue_from(Some(source), None).await.is_ok()
    }

    /// Opens `source`, or first looks the blob up if `source` is `None`. If a stored object is unreadable, this retries
    /// with another copy or a new download. It is the only place that retries after an unreadable object.
    async fn continue_from(
        &mut self,
        mut source: Option<BlobSource>,
        mut unreadable: Option<ReadFailure>,
    ) -> Result<BlobSource, FetchError> {
        loop {
            match unreadable {
                Some(ReadFailure::Unreadable(object)) => self.unreadable.push(object),
                Some(ReadFailure::TooSlow(object)) => self.bucket = BucketUse::Avoided(object),
                None => {}
            }
            if self.unreadable.len() >= UNREADABLE_MAX {
                return Err(FetchError::Abandoned);
            }

            let found = match source.take() {
                Some(source) => source,
                None => {
                    self.sent = None;
                    // Boxed, because the future is large and few bodies need it.
                    Box::pin(self.find(unreadable)).await?
                }
            };
            match OpenSource::open(&self.blobs, found.clone(), &self.ranges, self.bucket).await {
                Ok(opened) => {
                    self.upstream = found.upstream;
                    self.source.set(opened);
                    return Ok(found);
                }
                Err(failure) => unreadable = Some(failure),
            }
        }
    }

    /// Looks for a source of the remaining bytes. `last` says why the previous source was left, if that was a stored
    /// object.
    async fn find(&mut self, last: Option<ReadFailure>) -> Result<BlobSource, FetchError> {
        let permit = self.permit.current().ok_or(FetchError::Abandoned)?;
        if let BucketUse::Avoided(object) = self.bucket {
            match self.blobs.bypass(permit, &object).await {
                Ok(source) => return Ok(source),
                Err(_) => self.bucket = BucketUse::LastResort,
            }
        }

        let unreadable = if matches!(last, Some(ReadFailure::Unreadable(_))) { &self.unreadable[..] } else { &[] };
        self.blobs.find(permit, &self.digest, unreadable).await
    }

    /// Makes a slow bucket the last resort after a download has failed. Returns false if no bucket was being avoided.
    fn return_to_bucket(&mut self) -> bool {
        let is_avoided = matches!(self.bucket, BucketUse::Avoided(_));
        if is_avoided {
            self.bucket = BucketUse::LastResort;
        }
        is_avoided
    }
}

/// Whether both streams deliver the same first `length` bytes.
async fn begin_alike(mut one: BlobBytes, mut other: BlobBytes, mut length: u64) -> bool {
    let mut of_one = Bytes::new();
    let mut of_other = Bytes::new();
    while length > 0 {
        for (piece, bytes) in [(&mut of_one, &mut one), (&mut of_other, &mut other)] {
            if piece.is_empty() {
                let Some(Ok(next)) = bytes.next().await else { return false };
                *piece = next;
            }
        }

        let common = of_one.len().min(of_other.len());
        if of_one.split_to(common) != of_other.split_to(common) {
            return false;
        }
        length = length.saturating_sub(common as u64);
    }
    true
}

/// A stored object or a download, with the open stream of its bytes.
struct OpenSource {
    source: BlobSource,
    bytes: BlobBytes,
    /// The offset in the blob of `piece`, which holds bytes that were read and not yet sent.
    at: u64,
    piece: Bytes,
    end: u64,
}

impl OpenSource {
    /// Opens one byte stream that covers the first of `ranges`, and any following ranges that are separated by small
    /// gaps.
    async fn open(
        blobs: &Blobs,
        source: BlobSource,
        ranges: &VecDeque<Range<u64>>,
        bucket: BucketUse,
    ) -> Result<Self, ReadFailure> {
        let Range { start, end } = first_run(ranges);
        let bytes = blobs.reader.read(source.clone(), start..end, bucket).await?;
        Ok(Self { source, bytes, at: start, piece: Bytes::new(), end })
    }

    fn poll_next(&mut self, range: &Range<u64>, context: &mut Context<'_>) -> Poll<SourceItem> {
        if !(self.at..self.end).contains(&range.start) {
            return Poll::Ready(SourceItem::Elsewhere);
        }

        loop {
            let gap = (range.start - self.at).min(self.piece.len() as u64);
            self.piece.advance(gap as usize);
            self.at += gap;
            if !self.piece.is_empty() {
                let length = (range.end - range.start).min(self.piece.len() as u64);
                self.at += length;
                return Poll::Ready(SourceItem::Bytes(Some(Ok(self.piece.split_to(length as usize)))));
            }

            match ready!(self.bytes.poll_next_unpin(context)) {
                Some(Ok(piece)) => self.piece = piece,
                end => return Poll::Ready(SourceItem::Bytes(end)),
            }
        }
    }
}

/// Merges the first range with the following ones, as long as each gap is at most `GAP_MAX` bytes.
fn first_run(ranges: &VecDeque<Range<u64>>) -> Range<u64> {
    let mut run = ranges.front().cloned().unwrap_or_default();
    for next in ranges.iter().skip(1) {
        if !(run.end..=run.end.saturating_add(GAP_MAX)).contains(&next.start) {
            break;
        }
        run.end = next.end;
    }
    run
}

enum SourceItem {
    /// The next bytes of the range, a failure, or the end of the blob.
    Bytes(Option<Result<Bytes, BodyFailure>>),
    /// The byte stream was closed because the client stalled, or it does not cover the requested range. The caller has
    /// to open a new one.
    Elsewhere,
}

/// The stored object or download that a response body reads. A background task can close it if the client stalls. The
/// body cannot do that itself, because it is not polled while the client reads nothing.
struct ReleasableSource(Mutex<SourceUse>);

struct SourceUse {
    source: Option<OpenSource>,
    read_at: Instant,
    /// Whether the response body is waiting for bytes from the store or the download. The client is then not the cause
    /// of the delay.
    is_awaited: bool,
    /// Bytes that the client has read since `counted_from`.
    read_bytes: u64,
    counted_from: Instant,
}

impl ReleasableSource {
    fn new() -> Self {
        let source = None;
        let now = Instant::now();
        Self(Mutex::new(SourceUse { source, read_at: now, is_awaited: false, read_bytes: 0, counted_from: now }))
    }

    fn poll_next(&self, range: &Range<u64>, context: &mut Context<'_>) -> Poll<SourceItem> {
        let mut current = self.0.lock();
        let Some(source) = &mut current.source else { return Poll::Ready(SourceItem::Elsewhere) };
        let polled = source.poll_next(range, context);
        if let Poll::Ready(SourceItem::Bytes(Some(Ok(piece)))) = &polled {
            current.read_bytes += piece.len() as u64;
        }

        current.read_at = Instant::now();
        current.is_awaited = polled.is_pending();
        polled
    }

    fn take(&self) -> Option<BlobSource> {
        self.0.lock().source.take().map(|opened| opened.source)
    }

    fn set(&self, source: OpenSource) {
        self.0.lock().source = Some(source);
    }
}

impl ClientRead for ReleasableSource {
    fn object(&self) -> Option<ObjectKey> {
        self.0.lock().source.as_ref()?.source.kept_object()
    }

    fn release_beyond(&self, patience: SlowClientLimit) {
        let mut current = self.0.lock();
        let is_slow = match patience {
            SlowClientLimit::Pause(duration) => current.read_at.elapsed() >= duration,
            SlowClientLimit::Speed(bytes_per_second) => {
                let read = std::mem::take(&mut current.read_bytes);
                let duration = current.counted_from.elapsed();
                current.counted_from = Instant::now();
                (read as f64) < duration.as_secs_f64() * bytes_per_second as f64
            }
        };

        let released = if is_slow && !current.is_awaited { current.source.take() } else { None };
        // The source is dropped after the lock is released, because dropping it can take other locks.
        drop(current);
        drop(released);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn close_ranges_are_read_together() {
        let run = |ranges: &[Range<u64>]| first_run(&ranges.iter().cloned().collect());
        assert_eq!(run(&[5..6, 6..8, 8 + GAP_MAX..9 + GAP_MAX, 0..1]), 5..9 + GAP_MAX);
        assert_eq!(run(&[5..6, 7 + GAP_MAX..8 + GAP_MAX]), 5..6);
        assert_eq!(run(&[5..6, 2..3]), 5..6);
    }
}
