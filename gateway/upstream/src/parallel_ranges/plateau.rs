//! Detects when a connection has stopped speeding up. As in BBR, the speed is measured in rounds, and has stopped
//! growing after several rounds with less than 25 % growth (draft-ietf-ccwg-bbr, "Exiting Acceleration Based on
//! Bandwidth Plateau").
//!
//! A round should last at least one round trip, but the round-trip time is unknown. TCP slow start needs four round
//! trips for the first 256 KiB, so from then on a quarter of the connection's age is at least one round trip. A round
//! therefore lasts that long (between 50 ms and 1 s), or longer until it covers at least 256 KiB.
//!
//! Many servers throttle by sending a burst and then pausing. An interval that cuts through a burst can be wrong by a
//! factor of two, so every measurement runs from the start of one burst to the start of another. On a smooth
//! connection, almost every chunk counts as a burst.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use super::host::{BlobHost, Speeds, ThroughputMark};
use roadstead_storage::read_ahead::speed;

const SHORTEST_ROUND: Duration = Duration::from_millis(50);
const LONGEST_ROUND: Duration = Duration::from_secs(1);
const GROWTH: f64 = 1.25;
const ROUNDS_WITHOUT_GROWTH: u32 = 2;
/// A connection counts as still speeding up if its speed grows by more than this factor in one measurement interval.
/// The factor is small so that slow growth is detected: when bandwidth becomes free, TCP speeds up by only 1 to 2 % per
/// interval.
const SLOW_GROWTH: f64 = 1.005;

/// The measurements of a connection whose speed has stopped growing, although its reader could consume more.
#[derive(Debug, Clone, Copy)]
pub(super) struct Plateau {
    pub(super) speeds: Speeds,
    /// How long the connection took to reach its speed. A further connection is expected to take as long.
    pub(super) ramp: Duration,
    /// The host's total speed earlier in this download, if it was clearly higher than now. Such a drop means that
    /// packets were lost, or that other downloads have ended.
    pub(super) host_before: Option<f64>,
}

/// Measures the speed of one connection in consecutive intervals (rounds), to detect when it stops growing.
#[derive(Debug)]
pub(super) struct Rounds {
    opened_at: Instant,
    /// A measurement interval (round) lasts until at least this many bytes have arrived.
    round_bytes: u64,
    /// How many chunks the connection has delivered.
    chunks: u64,
    /// The start of the latest burst.
    burst: watch::Sender<ThroughputMark>,
    began: ThroughputMark,
    received: u64,
    /// How long the consumer of the download has waited for bytes in the current measurement interval.
    waited: Duration,
    last: Speeds,
    best: Speeds,
    /// The highest total speed that the host has kept up for two measurement intervals in a row, in bytes per second.
    sustained: f64,
    grew_at: Instant,
    without_growth: u32,
    ramp: Option<Duration>,
}

impl Rounds {
    pub(super) fn new(host: &BlobHost, round_bytes: u64) -> Self {
        let began = host.mark();
        Self {
            opened_at: began.at,
            round_bytes,
            chunks: 0,
            burst: watch::Sender::new(began),
            began,
            received: 0,
            waited: Duration::ZERO,
            last: Speeds::default(),
            best: Speeds::default(),
            sustained: 0.0,
            grew_at: began.at,
            without_growth: 0,
            ramp: None,
        }
    }

    /// Announces the start of each burst.
    pub(super) fn bursts(&self) -> watch::Receiver<ThroughputMark> {
        self.burst.subscribe()
    }

    /// Records a chunk of `bytes` that arrived after a wait of `waited`. Returns the measured speeds if this ends a
    /// round, and the connection has stopped speeding up.
    pub(super) fn add(&mut self, host: &BlobHost, bytes: u64, waited: Duration) -> Option<Plateau> {
        self.waited += waited;
        let plateau = self.detect_burst(host, bytes, waited).and_then(|start| self.end_round(start));
        self.received += bytes;
        plateau
    }

    /// Records a chunk that arrived during a probe. The probe distorts the speeds, so no round ends.
    pub(super) fn skip(&mut self, host: &BlobHost, bytes: u64, waited: Duration) {
        if let Some(start) = self.detect_burst(host, bytes, waited) {
            self.restart(start);
        }
        self.received += bytes;
    }

    /// Returns the moment just before a chunk, unless the chunk followed its predecessor much sooner than usual.
    fn detect_burst(&mut self, host: &BlobHost, bytes: u64, waited: Duration) -> Option<ThroughputMark> {
        self.chunks += 1;
        let mean_interval = self.opened_at.elapsed().div_f64(self.chunks as f64);
        // A stall inflates the mean, after which a smooth connection would look like one endless burst.
        if waited < mean_interval / 2 && self.burst.borrow().at.elapsed() < LONGEST_ROUND {
            return None;
        }

        let start = host.mark().before(bytes);
        self.burst.send_replace(start);
        Some(start)
    }

    /// Ends the round at `end`, if it has lasted long enough.
    fn end_round(&mut self, end: ThroughputMark) -> Option<Plateau> {
        let took = end.at - self.began.at;
        let round = ((self.began.at - self.opened_at) / 4).clamp(SHORTEST_ROUND, LONGEST_ROUND);
        if took < round || self.received < self.round_bytes {
            return None;
        }

        let now = Speeds {
            own: speed(self.received, self.began.at),
            host: speed(end.bytes_since(self.began), self.began.at),
        };
        let is_reader_slow = self.waited < took / 2;
        let grows = now.own > GROWTH * self.best.own || now.host > GROWTH * self.best.host;
        self.without_growth = if grows || is_reader_slow { 0 } else { self.without_growth + 1 };

        self.restart(end);
        if grows {
            self.best = self.best.max(now);
            self.grew_at = self.began.at;
        }
        let last = std::mem::replace(&mut self.last, now);
        self.sustained = self.sustained.max(last.host.min(now.host));
        if self.without_growth < ROUNDS_WITHOUT_GROWTH {
            return None;
        }

        let ramp = *self.ramp.get_or_insert((self.grew_at - self.opened_at).max(2 * SHORTEST_ROUND));
        // The faster of the last two measurement intervals is used, because a lost packet delays the bytes behind it
        // and makes one interval look slow.
        let speeds = last.max(now);
        let host_before = (self.sustained > GROWTH * speeds.host).then_some(self.sustained);
        let has_stopped_growing = now.own <= SLOW_GROWTH * last.own;
        (host_before.is_some() || has_stopped_growing).then_some(Plateau { speeds, ramp, host_before })
    }

    /// Discards the current measurement interval, and begins a new one.
    fn restart(&mut self, start: ThroughputMark) {
        self.began = start;
        self.received = 0;
        self.waited = Duration::ZERO;
    }
}
