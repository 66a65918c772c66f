//! Continues a slow download by parallel range requests. In the diagram, time runs from left to right, and `■` marks a
//! request that delivers bytes. A probe is a short test of whether more connections are faster.
//!
//! ```text
//!   first response  ■■■■■■■■■■┄┄┄┄┄┄┄┄┄┄┄┄┄┄  closed once the next range delivers
//!   probe               ■                      only if it is unknown whether ranges help
//!   ranges                    ■■■■ ■■■■ ■■■■
//! ```
//!
//! A download begins as one ordinary request. So a fast server and a small object get no further ones, and a server
//! that refuses ranges delays nothing. The cost is that the bytes in flight are wasted when the first response is
//! closed.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use roadstead_proto::limits;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep};

use super::host::{BlobHost, ThroughputMark};
use super::plateau::{Plateau, Rounds};
use super::probe::Probes;
use roadstead_storage::ReadBudget;
use roadstead_storage::read_ahead::{ByteStream, RangeRead, RangeSource, ReadAhead};

/// The size of the largest range, in units. A unit is the size of the smallest range: 1 MiB outside of tests.
const LARGEST_RANGE: u64 = 8;
/// A download is not split into ranges if fewer units than this are left to read. A unit is the smallest range,
/// normally 1 MiB.
const SHORTEST_REST: u64 = 8;
/// The memory limits for parallel ranges: for the whole process, and for the downloads from one host. The unit is the
/// size of the smallest range, normally 1 MiB.
const RANGES_OF_THE_PROCESS: u64 = 128;
const RANGES_OF_A_HOST: u64 = 64;

/// A download switches to parallel ranges only if its remaining time exceeds this multiple of the time that its
/// connection took to reach full speed, or exceeds [`LONG_WAIT`]. A shorter download would gain nothing, because new
/// connections need time to speed up too.
const RAMPS_OF_THE_REST: u32 = 15;
const LONG_WAIT: Duration = Duration::from_secs(4);
/// A download is not split into ranges if it already sends its clients more than this many MiB per second in total. At
/// that rate the gateway is the bottleneck, and not the upstream.
const SENT_UNITS_MAX: f64 = 1024.0;
/// Maximum number of attempts to read one range. A duplicate request that is sent to overtake a slow one does not count
/// as an attempt.
const ATTEMPTS: usize = 3;
/// A request that breaks off does not count as an attempt if it delivered more than the range's size divided by this.
/// The download's first response is closed by then, and a single request for the rest would break off too.
const PROGRESS_DIVISOR: u64 = 32;
/// If a range request fails and has delivered no data for this long, the failure is treated as a timeout. Such a
/// request is not retried, because the client would give up before several timeouts had passed.
const SILENCE: Duration = Duration::from_secs(2);
/// Small chunks from the network are copied into one buffer of up to this size, because each chunk would otherwise keep
/// a whole network buffer in memory.
const PIECE_BYTES: usize = 64 * 1024;
/// Received bytes are passed on after this time even if they are fewer than `PIECE_BYTES`.
const PIECE_TIME: Duration = Duration::from_millis(100);

/// Splits slow downloads into parallel range requests, within a memory budget that all downloads share. If the budget
/// is used up, a download does not wait, and uses a single connection.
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

    /// Wraps `body`, a response from `host` that delivers `range` of an object. The result yields the same bytes. If
    /// more connections turn out to be faster, it fetches the rest from `source` with parallel range requests.
    pub fn split<E: Send + 'static>(
        &self,
        body: ByteStream<E>,
        range: Range<u64>,
        host: &Arc<BlobHost>,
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

/// A single response that delivers the whole rest of the download. It is read at the pace of the reader.
struct Connection<E> {
    body: ByteStream<E>,
    rounds: Rounds,
}

impl<E: 'static> Connection<E> {
    fn new(body: ByteStream<E>, host: &Arc<BlobHost>, unit: u64) -> Self {
        Self { body: host.counted(body), rounds: Rounds::new(host, unit / 4) }
    }
}

struct Ranges<E> {
    ahead: ReadAhead<Result<Bytes, E>>,
    /// The offset in the object of the next byte that the ranges deliver.
    at: u64,
    /// Size limit of the next range in bytes. It starts small, so that the host's speed is known soon. It then grows,
    /// because larger ranges keep their connections busier.
    largest: u64,
    /// When the consumer of the download last had to wait for bytes.
    awaited_at: Instant,
}

struct SplitBody<E> {
    source: Arc<dyn RangeSource<E>>,
    host: Arc<BlobHost>,
    unit: u64,
    memory: [ReadBudget; 2],
    single: Option<Connection<E>>,
    probes: Probes,
    ranges: Option<Ranges<E>>,
    /// Set once ranges have failed, or were slower than the single connection. The rest is then read by one connection.
    has_failed: bool,
    /// The part of the object that was not yet returned to the reader.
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
                    let body = self.source.open(self.rest.clone()).await?;
                    self.single = Some(Connection::new(body, &host, self.unit));
                    continue;
                }
                (Some(single), None) => {
                    let piece = single.body.try_next().await?;
                    return Ok(piece.inspect(|piece| self.advance(piece, asked_at)));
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

    /// Records a chunk that arrived on the download's original connection. If that connection has stopped speeding up,
    /// decides whether to test more connections or to switch to parallel ranges.
    fn advance(&mut self, piece: &Bytes, asked_at: Instant) {
        self.rest.start += piece.len() as u64;

        // Parallel ranges are abandoned if the original connection has already read past the end of all of them. That
        // happens if the server is so slow to answer new requests that ranges cannot help.
        let overtaken = self.ranges.take_if(|ranges| ranges.ahead.end() <= Some(self.rest.start));
        self.has_failed |= overtaken.is_some();
        if self.ranges.is_some() || self.has_failed {
            return;
        }
        let Some(single) = &mut self.single else { return };

        let plateau = if self.probes.running.is_some() {
            single.rounds.skip(&self.host, piece.len() as u64, asked_at.elapsed());
            self.probes.running.take_if(|(task, _)| task.is_finished()).map(|(_, plateau)| plateau)
        } else {
            single.rounds.add(&self.host, piece.len() as u64, asked_at.elapsed())
        };
        if let Some(plateau) = plateau {
            let bursts = single.rounds.bursts();
            self.consider_ranges(plateau, bursts);
        }
    }

    fn consider_ranges(&mut self, plateau: Plateau, bursts: watch::Receiver<ThroughputMark>) {
        let bytes_in = |time: Duration| (plateau.speeds.own * time.as_secs_f64()) as u64;
        let rest = self.rest.end.saturating_sub(self.rest.start);
        let shortest_wait = LONG_WAIT.min(RAMPS_OF_THE_REST * plateau.ramp);
        let is_short = rest < (SHORTEST_REST * self.unit).max(bytes_in(shortest_wait));
        let sent_units = self.source.readers() as f64 * plateau.speeds.own / self.unit as f64;
        if is_short || sent_units > SENT_UNITS_MAX || !self.source.allows_parallel() {
            return;
        }

        if self.host.gains(plateau.speeds).is_none() {
            self.probes.start(&self.host, &self.source, plateau, bursts, rest);
        }

        let (_, free) = self.host.useful_and_free();
        if self.host.gains(plateau.speeds) == Some(true) && free > 1 {
            // The first range starts ahead of the current position, because the original connection keeps delivering
            // while the new one speeds up. The offset is aligned to `unit`, because a bucket's objects are read in
            // whole blocks.
            let lead = bytes_in(plateau.ramp).clamp(self.unit, LARGEST_RANGE * self.unit / 2);
            let at = (self.rest.start + lead).next_multiple_of(self.unit);
            let largest = bytes_in(2 * plateau.ramp);
            self.ranges = Some(Ranges { ahead: ReadAhead::default(), at, largest, awaited_at: Instant::now() });
        }
    }

    /// Handles a chunk of the earliest running range; `None` marks the end of that range. Returns the chunk without the
    /// bytes that were already delivered.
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

    /// Starts a range on each free connection, as far as the server and the memory budget allow. If no range is
    /// running, one is started even without a free connection.
    fn start_ranges(&mut self) {
        let Some(Ranges { ahead, at, largest, awaited_at }) = &mut self.ranges else { return };
        loop {
            let (useful, free) = self.host.useful_and_free();
            let is_wanted = match ahead.count() {
                0 => useful > 0,
                1 => free > 0,
                _ => free > 0 && awaited_at.elapsed() < limits::SLOW_READER_AFTER,
            };
            let start = ahead.end().unwrap_or(*at);
            if !is_wanted || start >= self.rest.end {
                break;
            }

            // Choose the size of the next range. The running ranges together may use half of this host's memory budget;
            // the other half holds finished ranges until they are consumed. Near the end of the object, the remaining
            // bytes are divided evenly, so that all ranges finish together.
            let share = (RANGES_OF_A_HOST * self.unit / 2).min(self.rest.end - start) / useful as u64;
            let bytes = (share.min(*largest) / self.unit).clamp(1, LARGEST_RANGE) * self.unit;

            let memory: Option<Vec<_>> = self.memory.iter().map(|budget| budget.try_take(bytes)).collect();
            let Some(memory) = memory else { break };
            if !self.source.allows_parallel() {
                break;
            }
            let Some(speed_up) = self.host.speed_up() else { break };

            let range = start..self.rest.end.min(start + bytes);
            let host = Arc::clone(&self.host);
            let source = Arc::clone(&self.source);
            ahead.push(range.clone(), memory, |read, pieces| {
                Box::pin(async move {
                    speed_up.run(read_range(&host, source, range, read, pieces)).await;
                })
            });
        }

        self.ranges.take_if(|ranges| ranges.ahead.first().is_none());
    }
}

/// Reads a range, and sends its bytes to `pieces`. If the range fails, it normally ends early without an error, and the
/// caller falls back to one request for the rest of the object. A timeout is sent to `pieces` as an error instead,
/// because the fallback could make the client wait through a second timeout.
async fn read_range<E: Send>(
    host: &BlobHost,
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
    let mut attempts = 0;

    while attempts < ATTEMPTS {
        let offset = rest.start;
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
            drop(pieces.send(Err(error)));
            return;
        }
        if rest.is_empty() || !source.allows_parallel() {
            break;
        }

        if rest.start - offset <= bytes / PROGRESS_DIVISOR {
            attempts += 1;
        }
        sleep(limits::RESUME_BACKOFF).await;
    }

    if let Some(since) = first_byte_at {
        host.record_speed_since(mark);
        read.end(bytes, since);
        drop(pieces.send(Ok(unsent.into())));
    }
}
