//! What all downloads from one host share: whether more connections help, and how many the host accepts.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::plateau::Speeds;
use super::read_ahead::{ByteStream, speed};
use crate::memory_use::read_budget::ReadBudget;

/// No range starts beyond this number of connections.
const CONNECTIONS_MAX: usize = 16;
/// How many connections are opened for each one that the host has filled. Each is idle while it waits for a response, and the
/// rest shows whether the host can deliver more.
const CONNECTIONS_PER_FILLED: f64 = 2.0;
/// How long a gain counts.
pub(super) const REMEMBERED_FOR: Duration = Duration::from_secs(10 * 60);
/// The pause after the first probe without a gain. It grows fourfold with each further one.
const FIRST_PROBE_PAUSE: Duration = Duration::from_secs(1);
/// How long a host takes at most to notice that a connection was closed.
const CLOSING_TIME: Duration = Duration::from_secs(2);

/// A server that sends blobs.
#[derive(Debug, Default)]
pub struct Host {
    /// The bytes that all its connections have delivered.
    delivered: AtomicU64,
    state: Mutex<HostState>,
    pub(super) speed_up_ended: Notify,
    /// The memory for its ranges.
    pub(super) memory: OnceLock<ReadBudget>,
}

#[derive(Debug, Default)]
struct HostState {
    /// Open connections, by whether a pull could do without them.
    plain: usize,
    speed_ups: usize,
    last_speed_up_at: Option<Instant>,
    /// The speed of one connection alone and the highest of all together, and until when they count.
    gain: Option<(Speeds, Instant)>,
    /// When the last probe began, and the pause after it.
    probe: Option<(Instant, Duration)>,
    /// How many speed-ups the host accepts, and until when that counts.
    limit: Option<(usize, Instant)>,
    gave_way_at: Option<Instant>,
    /// Withdraws the open speed-ups.
    withdrawal: CancellationToken,
}

fn unexpired<T>(remembered: Option<(T, Instant)>) -> Option<T> {
    remembered.filter(|(_, until)| Instant::now() < *until).map(|(value, _)| value)
}

fn is_recent(time: Option<Instant>) -> bool {
    time.is_some_and(|time| time.elapsed() < CLOSING_TIME)
}

impl HostState {
    /// How many more speed-ups the host accepts now.
    fn room(&self) -> usize {
        let limit = if is_recent(self.gave_way_at) { 0 } else { unexpired(self.limit).unwrap_or(usize::MAX) };
        limit.saturating_sub(self.speed_ups)
    }

    /// How many connections are worth using.
    fn useful(&self) -> usize {
        let filled = unexpired(self.gain).map_or(0.0, |best| best.host / best.own);
        CONNECTIONS_MAX.min((filled * CONNECTIONS_PER_FILLED).ceil() as usize)
    }
}

impl Host {
    /// Permits a connection that no client needs, unless the host has refused as many.
    pub fn speed_up(self: &Arc<Self>) -> Option<SpeedUp> {
        let mut state = self.state.lock();
        (state.room() > 0).then(|| {
            state.speed_ups += 1;
            SpeedUp { host: Arc::clone(self), withdrawal: state.withdrawal.clone() }
        })
    }

    /// Handles a request that the host has refused because it is busy: withdraws all speed-ups, and permits a third fewer for
    /// `remembered_for`. Returns whether they may be the cause, so that the request is worth repeating.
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

    /// Counts the bytes and the connection of a response that is no speed-up.
    pub(super) fn counted<E: 'static>(self: &Arc<Self>, body: ByteStream<E>) -> ByteStream<E> {
        self.state.lock().plain += 1;
        let connection = PlainConnection(Arc::clone(self));
        body.inspect_ok(move |piece| connection.count(piece.len())).boxed()
    }

    pub(super) fn count(&self, bytes: usize) {
        self.delivered.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(super) fn mark(&self) -> Mark {
        Mark { at: Instant::now(), delivered: self.delivered.load(Ordering::Relaxed) }
    }

    /// What all connections have delivered since `mark`, in bytes per second.
    pub(super) fn speed_since(&self, mark: Mark) -> f64 {
        speed(self.mark().delivered - mark.delivered, mark.at)
    }

    /// How many connections are worth using, and how many of them can still be opened.
    pub(super) fn useful_and_free(&self) -> (usize, usize) {
        let state = self.state.lock();
        (state.useful(), state.useful().saturating_sub(state.plain + state.speed_ups).min(state.room()))
    }

    /// Whether ranges help a connection with these speeds: it is limited like the one that was probed, and the host has delivered
    /// more than now. `None` if only a probe can show that.
    pub(super) fn gains(&self, now: Speeds) -> Option<bool> {
        let best = unexpired(self.state.lock().gain).filter(|best| now.own <= 2.0 * best.own)?;
        Some(now.host <= 0.8 * best.host)
    }

    /// Permits the connections of a probe, unless the last one was too recent.
    pub(super) fn begin_probe(self: &Arc<Self>, connections: usize) -> Option<Vec<SpeedUp>> {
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

    /// Notes what all connections have delivered while a range was read.
    pub(super) fn record_speed_since(&self, mark: Mark) {
        let speed = self.speed_since(mark);
        if let Some((best, until)) = self.state.lock().gain.as_mut().filter(|(best, _)| speed > best.host) {
            best.host = speed;
            *until = Instant::now() + REMEMBERED_FOR;
        }
    }
}

/// The beginning of a measurement.
#[derive(Debug, Clone, Copy)]
pub(super) struct Mark {
    pub(super) at: Instant,
    delivered: u64,
}

struct PlainConnection(Arc<Host>);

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

/// The permission for a connection that only saves time: a range, a probe or a prefetch.
#[derive(Debug)]
pub struct SpeedUp {
    host: Arc<Host>,
    withdrawal: CancellationToken,
}

impl SpeedUp {
    /// Runs `work`, unless the permission is withdrawn first.
    pub async fn run<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        self.withdrawal.run_until_cancelled(work).await
    }
}

impl Drop for SpeedUp {
    fn drop(&mut self) {
        let mut state = self.host.state.lock();
        state.speed_ups -= 1;
        state.last_speed_up_at = Some(Instant::now());
        self.host.speed_up_ended.notify_waiters();
    }
}
