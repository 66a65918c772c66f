//! Notices clients that present an outdated secret of a known token, so that the operator hears of them.
//!
//! A secret is outdated if it is refused, or if it has been replaced and expires within a day. A request with any other
//! valid secret records nothing. Neither does one with an unknown secret, so a stranger cannot raise an alert.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_base::telemetry::log_limit::LogLimit;
use roadstead_metadata::snapshot::TokenIndex;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::token::{FORMER_SECRET_KEPT, Token, TokenHash};
use roadstead_proto::metadata::fleet::{OutdatedSecretUse, SECRET_USES_MAX};
use roadstead_proto::time::{DAY, Monotonic, Timestamp};
use tracing::warn;

static LOGGED: LogLimit = LogLimit::new();

/// The recent uses of outdated secrets, at this gateway and at the others.
pub struct OutdatedSecrets {
    clock: Arc<dyn Clock>,
    /// The last use of each secret at this gateway, the latest first.
    own: Mutex<VecDeque<OwnUse>>,
    /// The uses at all gateways according to the last keep-alive, and the time that their ages are relative to.
    of_fleet: Mutex<(Vec<OutdatedSecretUse>, Monotonic)>,
}

/// A known token whose secret was refused.
#[derive(Debug)]
pub struct RejectedToken {
    /// The token as it appears to a client with this secret.
    pub token: Arc<Token>,
    pub reason: Rejection,
}

/// Why a secret no longer works.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rejection {
    Expired(Timestamp),
    Rotated,
    Revoked,
}

struct OwnUse {
    /// The token as it appears to a client with this secret.
    token: Arc<Token>,
    was_refused: bool,
    at: Monotonic,
}

impl OwnUse {
    fn report(&self, now: Monotonic) -> OutdatedSecretUse {
        OutdatedSecretUse {
            token: self.token.id,
            name: self.token.name.clone(),
            group: self.token.group,
            generation: self.token.generation(),
            was_refused: self.was_refused,
            age: now.since(self.at),
        }
    }
}

impl OutdatedSecrets {
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, own: Mutex::default(), of_fleet: Mutex::default() }
    }

    /// Notes that a secret was accepted. `token` has the expiry time and the generation of that secret.
    pub(super) fn accepted(&self, token: &Arc<Token>, tokens: &TokenIndex, client: IpAddr, now: Timestamp) {
        let is_last_day = token.expires_at.is_some_and(|expiry| expiry.since(now) <= DAY);
        if is_last_day && tokens.of(token.id).is_some_and(|current| current.generation() > token.generation()) {
            self.record(token, false, client);
        }
    }

    /// Notes that the secret with this hash was refused.
    pub(super) fn refused(&self, hash: &TokenHash, tokens: &TokenIndex, client: IpAddr) {
        if let Some(rejected) = self.identify(hash, tokens) {
            self.record(&rejected.token, true, client);
        }
    }

    /// The token that a refused secret belongs to or has belonged to. `None` for a stranger's secret.
    pub(super) fn identify(&self, hash: &TokenHash, tokens: &TokenIndex) -> Option<RejectedToken> {
        let token = tokens.presented(hash).or_else(|| tokens.former(hash))?;
        let ended_at = token.expires_at?;
        if self.clock.now().since(ended_at) >= FORMER_SECRET_KEPT {
            return None;
        }

        let reason = match tokens.of(token.id) {
            None => Rejection::Revoked,
            Some(current) if current.hash == *hash => Rejection::Expired(ended_at),
            Some(_) => Rejection::Rotated,
        };
        Some(RejectedToken { token: Arc::clone(token), reason })
    }

    fn record(&self, token: &Arc<Token>, was_refused: bool, client: IpAddr) {
        if LOGGED.allows() {
            warn!(token = token.name, %client, was_refused, "a client has presented an outdated secret");
        }

        let mut own = self.own.lock();
        own.retain(|earlier| earlier.token.hash != token.hash);
        own.push_front(OwnUse { token: Arc::clone(token), was_refused, at: self.clock.monotonic() });
        own.truncate(SECRET_USES_MAX);
    }

    /// The recent uses at this gateway, for its keep-alive.
    pub fn own_uses(&self) -> Vec<OutdatedSecretUse> {
        let now = self.clock.monotonic();
        let uses: Vec<_> = self.own.lock().iter().map(|used| used.report(now)).collect();
        OutdatedSecretUse::latest([(&uses[..], Duration::ZERO)])
    }

    /// Stores the uses at all gateways, from the response to the keep-alive that was sent at `reported_at`.
    pub fn apply(&self, uses: &[OutdatedSecretUse], reported_at: Monotonic) {
        *self.of_fleet.lock() = (uses.to_vec(), reported_at);
    }

    /// The recent uses at any gateway, the latest first. Without a quorum, those at other gateways are not updated.
    pub fn uses(&self) -> Vec<OutdatedSecretUse> {
        let own = self.own_uses();
        let (of_fleet, reported_at) = &*self.of_fleet.lock();
        let ago = self.clock.monotonic().since(*reported_at);
        OutdatedSecretUse::latest([(&own[..], Duration::ZERO), (&of_fleet[..], ago)])
    }
}
