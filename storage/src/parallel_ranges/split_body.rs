//! Continues a slow body in ranges.
//!
//! ```text
//!   first response  ■■■■■■■■■■┄┄┄┄┄┄┄┄┄┄┄┄┄┄  closed once the next range delivers
//!   probe               ■                      only if it is unknown whether ranges help
//!   ranges                    ■■■■ ■■■■ ■■■■
//! ```
//!
//! A download begins as one ordinary request. So a fast source and a small object get no further ones, and a source that refuses
//! ranges delays nothing. The price is what was on its way when the first response is closed.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::host::Host;
use super::plateau::{Plateau, Rounds};
use super::probe::Probes;
use super::read_ahead::{ByteStream, RangeRead, RangeSource, ReadAhead};
use crate::memory_use::read_budget::ReadBudget;

/// Sizes are multiples of the smallest range, which is 1 MiB outside of tests.
const LARGEST_RANGE: u64 = 8;
/// A shorter rest stays on its connection.
const SHORTEST_REST: u64 = 8;
/// The memory of all ranges.
const RANGES_OF_THE_PROCESS: u64 = 128;
const RANGES_OF_A_HOST: u64 = 64;

/// Ranges cost the bytes in flight, and have to speed up. So the rest must take this many times as long as the first connection took
/// to speed up, or [`LONG_WAIT`].
const RAMPS_OF_THE_REST: u32 = 15;
const LONG_WAIT: Duration = Duration::from_secs(4);
/// If the clients of a download get so many units a second together, the gateway is their limit, and not the source.
const SENT_UNITS_MAX: f64 = 1024.0;
/// A reader that has not had to wait for this long gets only the next range in advance.
const SLOW_READER_AFTER: Duration = Duration::from_secs(2);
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
    memory: ReadBudget,
}

impl ParallelRanges {
    /// `unit` is the size of the smallest range, in bytes.
    pub fn new(unit: u64) -> Self {
        Self { unit, memory: ReadBudget::new(RANGES_OF_THE_PROCESS * unit) }
    }

    /// Returns the bytes of `body`, which is `range` of an object at `host`. If more connections help, most come from `source` instead.
    pub fn split<E: Send + 'static>(
        &self,
        body: ByteStream<E>,
        range: Range<u64>,
        host: &Arc<Host>,
        source: Arc<dyn RangeSource<E>>,
    ) -> ByteStream<E> {
        if range.end.saturating_sub(range.start) < SHORTEST_REST * self.unit {
            return host.counted(body);
        }
        let of_host = host.memory.get_or_init(|| ReadBudget::new(RANGES_OF_A_HOST * self.unit));
        let body = SplitBody {
            source,
            host: Arc::clone(host),
            unit: self.unit,
            memory: [of_host.clone(), self.memory.clone()],
            single: Some(Connection::new(body, host, self.unit)),
            probes: Probes::new(&range, self.unit / 4),
            ranges: None,
            has_failed: false,
            rest: range,
        };
        futures::stream::try_unfold(body, |mut body| async move { Ok(body.next().await?.map(|piece| (piece, body))) })
            .boxed()
    }
}

/// A response with all the rest, which is read at the pace of the reader.
struct Connection<E> {
    body: ByteStream<E>,
    rounds: Rounds,
}

impl<E: 'static> Connection<E> {
    fn new(body: ByteStream<E>, host: &Arc<Host>, unit: u64) -> Self {
        Self { body: host.counted(body), rounds: Rounds::new(host, unit / 4) }
    }
}

struct Ranges<E> {
    ahead: ReadAhead<Result<Bytes, E>>,
    /// The offset of their next piece.
    at: u64,
    /// The size of the next range. The first ones soon show what the host delivers; larger ones keep their connections busier.
    largest: u64,
    /// When the reader last had to wait for bytes.
    awaited_at: Instant,
}

struct SplitBody<E> {
    source: Arc<dyn RangeSource<E>>,
    host: Arc<Host>,
    unit: u64,
    memory: [ReadBudget; 2],
    single: Option<Connection<E>>,
    probes: Probes,
    ranges: Option<Ranges<E>>,
    /// After ranges have failed or were overtaken, the rest comes by one connection.
    has_failed: bool,
    /// What the reader has yet to get.
    rest: Range<u64>,
}

impl<E: Send + 'static> SplitBody<E> {
    async fn next(&mut self) -> Result<Option<Bytes>, E> {
        let host = Arc::clone(&self.host);
        let asked_at = Instant::now();
        loop {
            let speed_up_ended = host.speed_up_ended.notified();
            self.start_ranges();
            let reached = self.ranges.as_mut().filter(|ranges| ranges.at <= self.rest.start);
            let of_range = match (&mut self.single, reached) {
                (None, None) if self.rest.is_empty() => return Ok(None),
                (None, None) => {
                    self.single = Some(Connection::new(self.source.open(self.rest.clone()).await?, &host, self.unit));
                    continue;
                }
                (Some(single), None) => {
                    return Ok(single.body.try_next().await?.inspect(|piece| self.advance(piece, asked_at)));
                }
                (Some(single), Some(ranges)) => tokio::select! {
                    biased;
                    piece = ranges.ahead.next_item() => piece.and_then(Result::ok),
                    piece = single.body.try_next() => return Ok(piece?.inspect(|piece| self.advance(piece, asked_at))),
                },
                (None, Some(ranges)) => {
                    if ranges.ahead.is_waiting() {
                        ranges.awaited_at = Instant::now();
                    }
                    tokio::select! {
                        biased;
                        piece = ranges.ahead.next_item() => piece.transpose()?,
                        () = speed_up_ended => continue,
                    }
                }
            };
            if let Some(piece) = self.take_from_range(of_range) {
                return Ok(Some(piece));
            }
        }
    }

    /// Counts a piece of the single connection, and begins a probe or ranges if that has reached its plateau.
    fn advance(&mut self, piece: &Bytes, asked_at: Instant) {
        self.rest.start += piece.len() as u64;
        // The source takes so long to answer that ranges would only make it slower.
        self.has_failed |= self.ranges.take_if(|ranges| ranges.ahead.end() <= Some(self.rest.start)).is_some();
        let Some(single) = self.single.as_mut().filter(|_| self.ranges.is_none() && !self.has_failed) else { return };
        let plateau = match self.probes.running.take_if(|(task, _)| task.is_finished()) {
            Some((_, plateau)) => {
                single.rounds.restart(&self.host);
                Some(plateau)
            }
            None if self.probes.running.is_some() => None,
            None => single.rounds.add(&self.host, piece.len() as u64, asked_at.elapsed()),
        };
        if let Some(plateau) = plateau {
            self.consider_ranges(plateau);
        }
    }

    fn consider_ranges(&mut self, plateau: Plateau) {
        let bytes_in = |time: Duration| (plateau.speeds.own * time.as_secs_f64()) as u64;
        let rest = self.rest.end.saturating_sub(self.rest.start);
        let is_short =
            rest < (SHORTEST_REST * self.unit).max(bytes_in(LONG_WAIT.min(RAMPS_OF_THE_REST * plateau.ramp)));
        let sent_units = self.source.readers() as f64 * plateau.speeds.own / self.unit as f64;
        if is_short || sent_units > SENT_UNITS_MAX || !self.source.allows_parallel() {
            return;
        }
        if self.host.gains(plateau.speeds).is_none() {
            self.probes.start(&self.host, &self.source, plateau, rest);
        }
        let (_, free) = self.host.useful_and_free();
        if self.host.gains(plateau.speeds) == Some(true) && free > 1 {
            // The single connection gets as far while the first range speeds up. A bucket is read in whole blocks.
            let lead = bytes_in(plateau.ramp).clamp(self.unit, LARGEST_RANGE * self.unit / 2);
            let at = (self.rest.start + lead).next_multiple_of(self.unit);
            let largest = bytes_in(2 * plateau.ramp);
            self.ranges = Some(Ranges { ahead: ReadAhead::new(), at, largest, awaited_at: Instant::now() });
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
            ranges.largest += self.unit;
        } else {
            self.has_failed = !self.host.is_giving_way();
            self.ranges = None;
        }
        None
    }

    /// Starts a range on each free connection, as far as the source and the memory allow. The next range needs no free one.
    fn start_ranges(&mut self) {
        let Some(Ranges { ahead, at, largest, awaited_at }) = &mut self.ranges else { return };
        loop {
            let (useful, free) = self.host.useful_and_free();
            let is_wanted = match ahead.len() {
                0 => useful > 0,
                1 => free > 0,
                _ => free > 0 && awaited_at.elapsed() < SLOW_READER_AFTER,
            };
            let start = ahead.end().unwrap_or(*at);
            if !is_wanted || start >= self.rest.end {
                break;
            }
            // Half of the memory is left for ranges that wait for the reader. The last ones are smaller, and end together.
            let share = (RANGES_OF_A_HOST * self.unit / 2).min(self.rest.end - start) / useful as u64;
            let bytes = (share.min(*largest) / self.unit).clamp(1, LARGEST_RANGE) * self.unit;
            let memory: Option<Vec<_>> = self.memory.iter().map(|budget| budget.try_take(bytes)).collect();
            let Some(memory) = memory.filter(|_| self.source.allows_parallel()) else { break };
            let Some(speed_up) = self.host.speed_up() else { break };
            let range = start..self.rest.end.min(start + bytes);
            let (host, source) = (Arc::clone(&self.host), Arc::clone(&self.source));
            ahead.push(range.clone(), memory, |read, pieces| {
                Box::pin(async move {
                    speed_up.run(read_range(&host, source, range, read, pieces)).await;
                })
            });
        }
        self.ranges.take_if(|ranges| ranges.ahead.first().is_none());
    }
}

/// Sends the bytes of a range to `pieces`. A range that fails only ends early: the request for the rest reports the error.
/// Only a timeout is passed on, because that request would wait for another one.
async fn read_range<E: Send>(
    host: &Host,
    source: Arc<dyn RangeSource<E>>,
    mut rest: Range<u64>,
    read: Arc<RangeRead>,
    pieces: mpsc::UnboundedSender<Result<Bytes, E>>,
) {
    let bytes = rest.end - rest.start;
    let mark = host.mark();
    let mut first_byte_at = None;
    let mut unsent = Vec::new();
    let mut sent_at: Option<Instant> = None;
    for _ in 0..ATTEMPTS {
        let mut active_at = Instant::now();
        let mut take = |piece: Bytes| {
            active_at = Instant::now();
            first_byte_at.get_or_insert(active_at);
            host.count(piece.len());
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
        host.record_speed_since(mark);
        read.end(bytes, since);
        drop(pieces.send(Ok(unsent.into())));
    }
}
