//! What all downloads from one host share: whether more connections help, and how many the host accepts.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use roadstead_storage::ReadBudget;
use roadstead_storage::read_ahead::{ByteStream, speed};

/// No further range request starts while a host has this many connections.
const CONNECTIONS_MAX: usize = 16;
/// The gateway opens this many times the connections that the measured speeds call for. For example, a host that has
/// delivered three times the speed of one connection gets six. The extra connections make up for idle time between
/// requests, and show whether the host can deliver more.
const CONNECTIONS_PER_FILLED: f64 = 2.0;
/// After a measurement has shown that parallel connections speed up downloads from a host, the result is trusted for
/// this long.
pub(super) const REMEMBERED_FOR: Duration = Duration::from_mins(10);
/// If a test shows that more connections to a host are no faster, the next test waits this long. The pause grows
/// fourfold with each further such test.
const FIRST_PROBE_PAUSE: Duration = Duration::from_secs(1);
/// How long a host takes at most to notice that a connection was closed.
const CLOSING_TIME: Duration = Duration::from_secs(2);

/// The speeds of a download and of its host, in bytes per second.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Speeds {
    /// The speed of the download's own connection.
    pub(super) own: f64,
    /// The total speed of all connections to the same host.
    pub(super) host: f64,
}

impl Speeds {
    pub(super) fn max(self, other: Self) -> Self {
        Self { own: self.own.max(other.own), host: self.host.max(other.host) }
    }
}

/// What is known about a server that sends blobs: its throughput, and its open connections. All downloads from the
/// server share it.
#[derive(Debug, Default)]
pub struct BlobHost {
    /// The bytes that all connections to this host have delivered.
    delivered: AtomicU64,
    state: Mutex<HostState>,
    pub(super) speed_up_ended: Notify,
    /// The memory budget for the ranges that are read ahead from this host.
    pub(super) memory: OnceLock<ReadBudget>,
}

#[derive(Debug, Default)]
struct HostState {
    /// The numbers of open connections: `plain` ones are needed for a download, and `speed_ups` only make one faster.
    plain: usize,
    speed_ups: usize,
    last_speed_up_at: Option<Instant>,
    /// Two measured speeds: that of one connection to the host, and the highest that all connections reached together.
    /// Their ratio shows how many parallel connections are worth opening. The `Instant` is when the measurement
    /// expires.
    gain: Option<(Speeds, Instant)>,
    /// When the last test of whether more connections are faster began, and how long after that the next test may
    /// begin.
    probe: Option<(Instant, Duration)>,
    /// How many optional connections (parallel ranges, prefetches) the host accepts, and when this limit expires.
    limit: Option<(usize, Instant)>,
    gave_way_at: Option<Instant>,
    /// Cancelled to close all optional connections (parallel ranges, prefetches) to the host.
    withdrawal: CancellationToken,
}

fn unexpired<T>(remembered: Option<(T, Instant)>) -> Option<T> {
    remembered.filter(|(_, until)| Instant::now() < *until).map(|(value, _)| value)
}

fn is_recent(time: Option<Instant>) -> bool {
    time.is_some_and(|time| time.elapsed() < CLOSING_TIME)
}

impl HostState {
    /// How many more optional connections (parallel ranges, prefetches) may be opened now.
    fn room(&self) -> usize {
        let limit = if is_recent(self.gave_way_at) { 0 } else { unexpired(self.limit).unwrap_or(usize::MAX) };
        limit.saturating_sub(self.speed_ups)
    }

    /// How many parallel connections to this host are worth using, judging by its measured speeds. Zero without a
    /// recent measurement.
    fn useful(&self) -> usize {
        let filled = unexpired(self.gain).map_or(0.0, |best| best.host / best.own);
        CONNECTIONS_MAX.min((filled * CONNECTIONS_PER_FILLED).ceil() as usize)
    }
}

impl BlobHost {
    /// Reserves an optional connection, which only makes a pull faster. Returns `None` if the host has recently
    /// reported overload, and the resulting limit on such connections is reached.
    pub fn speed_up(self: &Arc<Self>) -> Option<SpeedUpPermit> {
        let mut state = self.state.lock();
        if state.room() == 0 {
            return None;
        }

        state.speed_ups += 1;
        Some(SpeedUpPermit { host: Arc::clone(self), withdrawal: state.withdrawal.clone() })
    }

    /// Reduces the load on a host that has answered 429 or 503. Closes all optional connections (parallel ranges,
    /// prefetches), and limits them to two thirds of their previous number for the duration `remembered_for`. Returns
    /// `true` if those connections may have caused the refusal, in which case the refused request is worth repeating.
    pub fn give_way(&self, remembered_for: Duration) -> bool {
        let mut state = self.state.lock();
        if is_recent(state.gave_way_at) {
            return true;
        }

        if state.speed_ups > 0 {
            let now = Instant::now();
            state.limit = Some(((state.speed_ups * 2 / 3).max(1), now + remembered_for));
            state.gave_way_at = Some(now);
            std::mem::take(&mut state.withdrawal).cancel();
        }

        state.speed_ups > 0 || is_recent(state.last_speed_up_at)
    }

    pub(super) fn is_giving_way(&self) -> bool {
        is_recent(self.state.lock().gave_way_at)
    }

    /// Wraps the body of an ordinary response, so that its connection and its bytes count in the host's totals.
    pub(super) fn counted<E: 'static>(self: &Arc<Self>, body: ByteStream<E>) -> ByteStream<E> {
        self.state.lock().plain += 1;
        let connection = PlainConnection(Arc::clone(self));
        body.inspect_ok(move |piece| connection.count(piece.len())).boxed()
    }

    pub(super) fn count(&self, bytes: usize) {
        self.delivered.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(super) fn mark(&self) -> ThroughputMark {
        ThroughputMark { at: Instant::now(), delivered: self.delivered.load(Ordering::Relaxed) }
    }

    /// The total speed of all connections to the host since `mark`, in bytes per second.
    fn speed_since(&self, mark: ThroughputMark) -> f64 {
        speed(self.mark().bytes_since(mark), mark.at)
    }

    /// Returns how many parallel connections to this host would speed downloads up, and how many more may be opened
    /// now.
    pub(super) fn useful_and_free(&self) -> (usize, usize) {
        let state = self.state.lock();
        let unused = state.useful().saturating_sub(state.plain + state.speed_ups);
        (state.useful(), unused.min(state.room()))
    }

    /// Whether parallel ranges would speed up a download, given its current speeds `now`. They would if the host's
    /// total speed is clearly below its best measured one. Returns `None` if a new measurement is needed: the last one
    /// has expired, or was taken on a much slower connection.
    pub(super) fn gains(&self, now: Speeds) -> Option<bool> {
        let best = unexpired(self.state.lock().gain).filter(|best| now.own <= 2.0 * best.own)?;
        Some(now.host <= 0.8 * best.host)
    }

    /// Reserves `connections` connections for a probe, which tests whether more connections are faster. Returns `None`
    /// if the last probe was too recent, or if the host accepts too few connections.
    pub(super) fn begin_probe(self: &Arc<Self>, connections: usize) -> Option<Vec<SpeedUpPermit>> {
        let mut state = self.state.lock();
        if state.room() <= connections || state.probe.is_some_and(|(began, pause)| began.elapsed() < pause) {
            return None;
        }

        let pause = state.probe.map_or(FIRST_PROBE_PAUSE, |(_, pause)| REMEMBERED_FOR.min(4 * pause));
        state.probe = Some((Instant::now(), pause));
        drop(state);

        (0..connections).map(|_| self.speed_up()).collect()
    }

    pub(super) fn record_gain(&self, speeds: Speeds, remembered_for: Duration) {
        let mut state = self.state.lock();
        state.gain = Some((speeds, Instant::now() + remembered_for));
        state.probe = None;
    }

    /// Raises the host's highest known total speed, if its connections were faster than that since `mark`.
    pub(super) fn record_speed_since(&self, mark: ThroughputMark) {
        let speed = self.speed_since(mark);
        if let Some((best, until)) = self.state.lock().gain.as_mut()
            && speed > best.host
        {
            best.host = speed;
            *until = Instant::now() + REMEMBERED_FOR;
        }
    }
}

/// The start of a speed measurement: the time, and the bytes that the host had delivered until then.
#[derive(Debug, Clone, Copy)]
pub(super) struct ThroughputMark {
    pub(super) at: Instant,
    delivered: u64,
}

impl ThroughputMark {
    /// The same moment, before the last `bytes` were counted.
    pub(super) fn before(self, bytes: u64) -> Self {
        Self { delivered: self.delivered - bytes, ..self }
    }

    pub(super) fn bytes_since(self, earlier: Self) -> u64 {
        self.delivered - earlier.delivered
    }
}

struct PlainConnection(Arc<BlobHost>);

impl PlainConnection {
    fn count(&self, bytes: usize) {
        self.0.count(bytes);
    }
}

impl Drop for PlainConnection {
    fn drop(&mut self) {
        self.0.state.lock().plain -= 1;
    }
}

/// The permission for an optional connection, which only saves time: a parallel range, a speed test or a prefetch. It
/// is withdrawn if the host reports overload.
#[derive(Debug)]
pub struct SpeedUpPermit {
    host: Arc<BlobHost>,
    withdrawal: CancellationToken,
}

impl SpeedUpPermit {
    /// Runs `work` on the optional connection. Cancels it and returns `None` if the host reports overload first.
    pub async fn run<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        self.withdrawal.run_until_cancelled(work).await
    }
}

impl Drop for SpeedUpPermit {
    fn drop(&mut self) {
        let mut state = self.host.state.lock();
        state.speed_ups -= 1;
        state.last_speed_up_at = Some(Instant::now());
        self.host.speed_up_ended.notify_waiters();
    }
}
