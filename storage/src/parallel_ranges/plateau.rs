//! Finds out when a connection has stopped speeding up, as BBR does: by rounds without a growth of a quarter
//! (draft-ietf-ccwg-bbr, "Exiting Acceleration Based on Bandwidth Plateau").
//!
//! The round-trip time is unknown. But slow start takes four round trips for the first 256 KiB, so a round that has so many bytes and
//! a quarter of the connection's age spans at least one.

use std::time::Duration;

use tokio::time::Instant;

use super::host::{Host, Mark};
use super::read_ahead::speed;

const SHORTEST_ROUND: Duration = Duration::from_millis(50);
const LONGEST_ROUND: Duration = Duration::from_secs(1);
const GROWTH: f64 = 1.25;
const ROUNDS_WITHOUT_GROWTH: u32 = 2;
/// A connection that was left alone on its link gains a percent or two in each round, until it fills the link.
const SLOW_GROWTH: f64 = 1.005;

/// In bytes per second.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Speeds {
    /// Of one connection.
    pub(super) own: f64,
    /// Of all connections to its host.
    pub(super) host: f64,
}

impl Speeds {
    fn max(self, other: Self) -> Self {
        Self { own: self.own.max(other.own), host: self.host.max(other.host) }
    }
}

/// A connection that keeps its reader waiting, and gets no faster.
#[derive(Debug, Clone, Copy)]
pub(super) struct Plateau {
    pub(super) speeds: Speeds,
    /// How long it took to speed up. A further connection takes as long.
    pub(super) ramp: Duration,
    /// The speed of its host before packets were lost or other downloads ended, if that was clearly higher.
    pub(super) host_before: Option<f64>,
}

/// Measures one connection.
#[derive(Debug)]
pub(super) struct Rounds {
    opened_at: Instant,
    /// The least that a round has.
    round_bytes: u64,
    began: Mark,
    received: u64,
    /// How long the reader has waited in this round.
    waited: Duration,
    last: Speeds,
    best: Speeds,
    /// The host's highest speed that has lasted for two rounds.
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

    /// Counts a piece for which the reader has `waited`. Returns the plateau at the end of each round on it.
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
        // The faster of two rounds, because a lost packet holds up the bytes behind it.
        let speeds = last.max(now);
        let host_before = Some(self.sustained).filter(|before| *before > GROWTH * speeds.host);
        (host_before.is_some() || now.own <= SLOW_GROWTH * last.own).then_some(Plateau { speeds, ramp, host_before })
    }

    /// Begins the next round now.
    pub(super) fn restart(&mut self, host: &Host) {
        self.began = host.mark();
        self.received = 0;
        self.waited = Duration::ZERO;
    }
}
