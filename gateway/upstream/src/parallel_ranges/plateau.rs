//! Detects when a connection has stopped speeding up. As in BBR, the speed is measured in rounds, and has stopped
//! growing after several rounds with less than 25 % growth (draft-ietf-ccwg-bbr, "Exiting Acceleration Based on
//! Bandwidth Plateau").
//!
//! A round should last at least one round trip, but the round-trip time is unknown. TCP slow start needs four round
//! trips for the first 256 KiB, so from then on a quarter of the connection's age is at least one round trip. A round
//! therefore lasts that long (between 50 ms and 1 s), or longer until it covers at least 256 KiB.

use std::time::Duration;

use tokio::time::Instant;

use super::connections_per_host::{Host, Mark, Speeds};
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
    began: Mark,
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
    pub(super) fn new(host: &Host, round_bytes: u64) -> Self {
        let began = host.mark();
        Self {
            opened_at: began.at,
            round_bytes,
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

    /// Records that `bytes` have arrived after a wait of `waited`. Returns the measured speeds if this ends a
    /// measurement interval, and the connection has stopped speeding up.
    pub(super) fn add(&mut self, host: &Host, bytes: u64, waited: Duration) -> Option<Plateau> {
        self.received += bytes;
        self.waited += waited;
        let took = self.began.at.elapsed();
        let round = ((self.began.at - self.opened_at) / 4).clamp(SHORTEST_ROUND, LONGEST_ROUND);
        if took < round || self.received < self.round_bytes {
            return None;
        }
        let now = Speeds { own: speed(self.received, self.began.at), host: host.speed_since(self.began) };
        let is_reader_slow = self.waited < took / 2;
        let grows = now.own > GROWTH * self.best.own || now.host > GROWTH * self.best.host;
        self.without_growth = if grows || is_reader_slow { 0 } else { self.without_growth + 1 };
        self.restart(host);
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
        let host_before = Some(self.sustained).filter(|before| *before > GROWTH * speeds.host);
        (host_before.is_some() || now.own <= SLOW_GROWTH * last.own).then_some(Plateau { speeds, ramp, host_before })
    }

    /// Discards the current measurement interval, and begins a new one.
    pub(super) fn restart(&mut self, host: &Host) {
        self.began = host.mark();
        self.received = 0;
        self.waited = Duration::ZERO;
    }
}
