//! Continues a slow body in ranges.
//!
//! ```text
//!   first response  ■■■■■■■■■■┄┄┄┄┄┄┄┄┄┄┄┄┄┄  closed once the next range delivers
//!   ranges                    ■■■■ ■■■■ ■■■■
//! ```
//!
//! A download begins as one ordinary request. So a fast source and a small object get no further ones, and a source that refuses
//! ranges delays nothing. The price is what was on its way when the first response is closed.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::read_ahead::{ByteStream, RangeRead, RangeSource, ReadAhead, speed};
use crate::memory_use::read_budget::ReadBudget;

/// Sizes are multiples of the smallest range, which is 1 MiB outside of tests.
const LARGEST_RANGE: u64 = 4;
/// A shorter rest stays on its connection.
const SHORTEST_REST: u64 = 8;
/// The memory of all ranges, and thereby the most connections.
const RANGES_OF_THE_PROCESS: u64 = 128;
const RANGES_OF_A_SOURCE: u64 = 64;
/// Ranges are so small that the rest has two full windows of them.
const RANGES_OF_THE_REST: u64 = 32;

/// How long the speed of one connection is measured.
const MEASURED_FOR: Duration = Duration::from_millis(100);
/// A rest that arrives within this time is not worth further connections.
const SHORT_WAIT: Duration = Duration::from_millis(500);
/// Requests for one range, besides one if it lags.
const ATTEMPTS: usize = 3;
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// A request that fails after this silence is not repeated: clients would not wait for three timeouts.
const SILENCE: Duration = Duration::from_secs(2);
/// Smaller pieces are copied together, because each keeps a buffer of the network in memory.
const PIECE_BYTES: usize = 64 * 1024;
/// The bytes of a slow source are passed on after this time all the same.
const PIECE_TIME: Duration = Duration::from_millis(100);

/// The memory that the ranges of all downloads share. No download waits for it: it then uses one connection.
#[derive(Debug)]
pub struct ParallelRanges {
    unit: u64,
    of_process: ReadBudget,
    of_sources: Mutex<HashMap<String, Arc<ReadBudget>>>,
}

impl ParallelRanges {
    /// `unit` is the size of the smallest range, in bytes.
    pub fn new(unit: u64) -> Self {
        Self { unit, of_process: ReadBudget::new(RANGES_OF_THE_PROCESS * unit), of_sources: Mutex::default() }
    }

    /// Returns the bytes of `body`, which is `range` of an object. If they arrive slowly, most come from `source` instead.
    /// Sources with the same `name` share a limit.
    pub fn split<E: Send + 'static>(
        &self,
        body: ByteStream<E>,
        range: Range<u64>,
        name: &str,
        source: Arc<dyn RangeSource<E>>,
    ) -> ByteStream<E> {
        if range.end.saturating_sub(range.start) < SHORTEST_REST * self.unit {
            return body;
        }
        let body = SplitBody {
            source,
            unit: self.unit,
            of_process: self.of_process.clone(),
            of_source: self.budget_of(name),
            single: Some(Connection::new(body)),
            ranges: None,
            has_failed: false,
            rest: range,
        };
        futures::stream::try_unfold(body, |mut body| async move { Ok(body.next().await?.map(|piece| (piece, body))) })
            .boxed()
    }

    fn budget_of(&self, name: &str) -> Arc<ReadBudget> {
        let mut budgets = self.of_sources.lock().unwrap_or_else(PoisonError::into_inner);
        budgets.retain(|_, budget| Arc::strong_count(budget) > 1);
        let new = || Arc::new(ReadBudget::new(RANGES_OF_A_SOURCE * self.unit));
        Arc::clone(budgets.entry(name.to_owned()).or_insert_with(new))
    }
}

/// A response with all the rest, which is read at the pace of the reader.
struct Connection<E> {
    body: ByteStream<E>,
    began: Instant,
    received: u64,
    /// How long the reader has waited for it.
    waited: Duration,
}

impl<E> Connection<E> {
    fn new(body: ByteStream<E>) -> Self {
        Self { body, began: Instant::now(), received: 0, waited: Duration::ZERO }
    }

    async fn next(&mut self) -> Result<Option<Bytes>, E> {
        let asked = Instant::now();
        let piece = self.body.try_next().await?;
        self.waited += asked.elapsed();
        self.received += piece.as_ref().map_or(0, Bytes::len) as u64;
        Ok(piece)
    }

    /// Its speed in bytes per second, if that keeps the reader waiting for `rest` bytes.
    fn speed_if_slow(&self, rest: u64) -> Option<f64> {
        let speed = speed(self.received, self.began);
        let is_awaited = self.waited >= MEASURED_FOR.max(self.began.elapsed() / 2);
        (is_awaited && rest as f64 > speed * SHORT_WAIT.as_secs_f64()).then_some(speed)
    }
}

struct Ranges<E> {
    ahead: ReadAhead<Result<Bytes, E>>,
    /// The offset of their next piece.
    at: u64,
    /// The size of each.
    bytes: u64,
}

struct SplitBody<E> {
    source: Arc<dyn RangeSource<E>>,
    unit: u64,
    of_process: ReadBudget,
    of_source: Arc<ReadBudget>,
    single: Option<Connection<E>>,
    ranges: Option<Ranges<E>>,
    /// After ranges have failed or were overtaken, the rest comes by one connection.
    has_failed: bool,
    /// What the reader has yet to get.
    rest: Range<u64>,
}

impl<E: Send + 'static> SplitBody<E> {
    async fn next(&mut self) -> Result<Option<Bytes>, E> {
        loop {
            let reached = self.ranges.as_mut().filter(|ranges| ranges.at <= self.rest.start);
            let of_range = match (&mut self.single, reached) {
                (None, None) if self.rest.is_empty() => return Ok(None),
                (None, None) => {
                    self.single = Some(Connection::new(self.source.open(self.rest.clone()).await?));
                    continue;
                }
                (Some(single), None) => return Ok(single.next().await?.inspect(|piece| self.advance(piece))),
                (Some(single), Some(ranges)) => tokio::select! {
                    biased;
                    piece = ranges.ahead.next_item() => piece.and_then(Result::ok),
                    piece = single.next() => return Ok(piece?.inspect(|piece| self.advance(piece))),
                },
                (None, Some(ranges)) => ranges.ahead.next_item().await.transpose()?,
            };
            if let Some(piece) = self.take_from_range(of_range) {
                return Ok(Some(piece));
            }
        }
    }

    /// Counts a piece of the single connection, and starts ranges behind it if it is slow.
    fn advance(&mut self, piece: &Bytes) {
        self.rest.start += piece.len() as u64;
        let rest = self.rest.end.saturating_sub(self.rest.start);
        // The source takes so long to answer that ranges would only make it slower.
        self.has_failed |= self.ranges.take_if(|ranges| ranges.ahead.end() <= Some(self.rest.start)).is_some();
        if self.ranges.is_none()
            && !self.has_failed
            && rest >= SHORTEST_REST * self.unit
            && let Some(speed) = self.single.as_ref().and_then(|single| single.speed_if_slow(rest))
        {
            let bytes =
                (rest / RANGES_OF_THE_REST).next_multiple_of(self.unit).clamp(self.unit, LARGEST_RANGE * self.unit);
            // On a boundary, because a bucket is read in whole blocks.
            let at = (self.rest.start + bytes).next_multiple_of(self.unit);
            self.ranges = Some(Ranges { ahead: ReadAhead::new(speed), at, bytes });
            self.fill_window();
        }
    }

    /// Handles a piece of the first range, or its end. Returns the bytes that the reader does not have yet.
    fn take_from_range(&mut self, piece: Option<Bytes>) -> Option<Bytes> {
        let ranges = self.ranges.as_mut()?;
        if let Some(piece) = piece {
            self.single = None;
            let known = (self.rest.start - ranges.at).min(piece.len() as u64);
            ranges.at += piece.len() as u64;
            self.rest.start = self.rest.start.max(ranges.at);
            return Some(piece.slice(known as usize..)).filter(|new| !new.is_empty());
        }
        if ranges.ahead.first().is_some_and(|first| first.end == ranges.at) {
            ranges.ahead.pop();
            self.fill_window();
        } else {
            self.has_failed = true;
            self.ranges = None;
        }
        None
    }

    /// Starts as many ranges as the window, the source and the memory allow.
    fn fill_window(&mut self) {
        let Some(Ranges { ahead, at, bytes }) = &mut self.ranges else { return };
        while ahead.window() > 1 && ahead.has_room() && self.source.allows_parallel() {
            let start = ahead.end().unwrap_or(*at);
            let range = start..self.rest.end.min(start + *bytes);
            let memory: Option<Vec<_>> =
                [&*self.of_source, &self.of_process].iter().map(|budget| budget.try_take(*bytes)).collect();
            let Some(memory) = memory.filter(|_| !range.is_empty()) else { break };
            let source = Arc::clone(&self.source);
            ahead.push(range.clone(), memory, |read, pieces| Box::pin(read_range(source, range, read, pieces)));
        }
        self.ranges.take_if(|ranges| ranges.ahead.first().is_none());
    }
}

/// Sends the bytes of a range to `pieces`. A range that fails only ends early: the request for the rest reports the error.
/// Only a timeout is passed on, because that request would wait for another one.
async fn read_range<E: Send>(
    source: Arc<dyn RangeSource<E>>,
    mut rest: Range<u64>,
    read: Arc<RangeRead>,
    pieces: mpsc::UnboundedSender<Result<Bytes, E>>,
) {
    let bytes = rest.end - rest.start;
    let mut first_byte_at = None;
    let mut unsent = Vec::new();
    let mut sent_at: Option<Instant> = None;
    for _ in 0..ATTEMPTS {
        let mut active_at = Instant::now();
        let mut take = |piece: Bytes| {
            active_at = Instant::now();
            first_byte_at.get_or_insert(active_at);
            unsent.extend_from_slice(&piece);
            if unsent.len() >= PIECE_BYTES || sent_at.is_none_or(|at| active_at - at >= PIECE_TIME) {
                sent_at = Some(active_at);
                drop(pieces.send(Ok(std::mem::take(&mut unsent).into_boxed_slice().into())));
            }
        };
        if let Err(error) = read.run(&*source, &mut rest, &mut take).await
            && active_at.elapsed() >= SILENCE
        {
            return drop(pieces.send(Err(error)));
        }
        if rest.is_empty() || !source.allows_parallel() {
            break;
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    if let Some(since) = first_byte_at {
        read.end(bytes, since);
        drop(pieces.send(Ok(unsent.into())));
    }
}
