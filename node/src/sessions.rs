//! Detects gateways that have stopped sending keep-alives to the raft leader. A gateway sends one each second to keep
//! its session (its registration in the cluster) open.
//!
//! Keep-alives are too frequent to replicate, so only the leader's memory holds them. A new leader has therefore missed
//! the earlier ones, and starts every gateway's timeout at the beginning of its term. The timeouts also restart after
//! the leader's process was paused, for example on a suspended machine.

use std::collections::HashMap;

use parking_lot::Mutex;
use roadstead_proto::cache::lease::{SESSION_TTL, SessionId};
use roadstead_proto::metadata::fleet::{Fleet, MergedSources, OutdatedSecretUse, Report};
use roadstead_proto::metadata::row::Session;
use roadstead_proto::time::Monotonic;

/// The keep-alives that gateways have sent to this member in its current term as raft leader. Empty while another
/// member leads.
#[derive(Debug, Default)]
pub(crate) struct Sessions(Mutex<Option<LeaderTerm>>);

#[derive(Debug)]
struct LeaderTerm {
    term: u64,
    /// The time since which this raft leader has been able to receive keep-alives: the start of its term, or the moment
    /// when its process resumed after a pause. A gateway's timeout never starts earlier.
    counting_since: Monotonic,
    /// When this leader last checked for gateways whose keep-alives have stopped.
    checked_at: Monotonic,
    heartbeats: HashMap<SessionId, Heartbeat>,
}

/// The last keep-alive of a gateway. If this leader has received none, `report` is `None`, and `at` is when the leader
/// first saw the gateway's session.
#[derive(Debug)]
struct Heartbeat {
    at: Monotonic,
    report: Option<Report>,
}

impl LeaderTerm {
    fn new(term: u64, now: Monotonic) -> Self {
        Self { term, counting_since: now, checked_at: now, heartbeats: HashMap::new() }
    }

    fn heartbeat(&mut self, session: SessionId, now: Monotonic) -> &mut Heartbeat {
        self.heartbeats.entry(session).or_insert(Heartbeat { at: now, report: None })
    }
}

impl Sessions {
    /// Discards all keep-alives, because this member does not lead any more.
    pub(crate) fn clear(&self) {
        *self.0.lock() = None;
    }

    /// Records that the gateway with this `session` has sent a keep-alive at `now`. `term` is the raft term in which
    /// this member is the leader.
    pub(crate) fn record_keep_alive(&self, term: u64, session: SessionId, report: &Report, now: Monotonic) {
        let heartbeat = Heartbeat { at: now, report: Some(report.clone()) };
        state_for_term(&mut self.0.lock(), term, now).heartbeats.insert(session, heartbeat);
    }

    /// Builds the status of all connected gateways from their last keep-alives. `open` lists their sessions. The caller
    /// must be the raft leader of `term`.
    pub(crate) fn fleet(&self, term: u64, open: Vec<(SessionId, Session)>, now: Monotonic) -> Fleet {
        let mut leader_term = self.0.lock();
        let leader_term = state_for_term(&mut leader_term, term, now);

        let mut merged = MergedSources::default();
        let mut secret_uses = Vec::new();
        for Heartbeat { at, report } in leader_term.heartbeats.values() {
            let Some(report) = report else { continue };
            for status in &report.circuits {
                merged.add(status, now.since(*at));
            }
            secret_uses.push((&report.outdated_secrets[..], now.since(*at)));
        }
        let outdated_secrets = OutdatedSecretUse::latest(secret_uses);

        let member = |(id, session): (SessionId, Session)| {
            let Heartbeat { at, report } = leader_term.heartbeat(id, now);
            let report = report.as_ref().map(Report::of_member);
            session.member(id, report, now.since(*at))
        };
        let gateways = open.into_iter().map(member).collect();
        Fleet { gateways, circuits: merged.into_circuits(), outdated_secrets, ..Fleet::default() }
    }

    /// Returns the sessions in `open` whose gateway has sent no keep-alive for [`SESSION_TTL`].
    pub(crate) fn expired(&self, term: u64, now: Monotonic, open: &[SessionId]) -> Vec<SessionId> {
        let mut leader_term = self.0.lock();
        let leader_term = state_for_term(&mut leader_term, term, now);

        if now.since(leader_term.checked_at) >= SESSION_TTL {
            leader_term.counting_since = now;
        }
        leader_term.checked_at = now;
        leader_term.heartbeats.retain(|session, _| open.contains(session));

        let mut expired = Vec::new();
        for &session in open {
            let silent_since = leader_term.heartbeat(session, now).at.max(leader_term.counting_since);
            if now.since(silent_since) >= SESSION_TTL {
                expired.push(session);
            }
        }
        expired
    }
}

/// Returns the keep-alives that were received in raft term `term`. If the stored ones are from another term, they are
/// discarded, and the timeouts of all gateways restart at `now`.
fn state_for_term(leader_term: &mut Option<LeaderTerm>, term: u64, now: Monotonic) -> &mut LeaderTerm {
    if leader_term.as_ref().is_none_or(|current| current.term != term) {
        *leader_term = None;
    }
    leader_term.get_or_insert_with(|| LeaderTerm::new(term, now))
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: SessionId = SessionId(1);
    const B: SessionId = SessionId(2);
    const OPEN: [SessionId; 2] = [A, B];

    fn at(seconds: u64) -> Monotonic {
        Monotonic(1_000_000 + seconds * 1000)
    }

    #[test]
    fn a_session_without_keep_alives_expires() {
        let sessions = Sessions::default();
        for second in 0..3 {
            assert_eq!(sessions.expired(1, at(second), &OPEN), []);
            sessions.record_keep_alive(1, A, &Report::default(), at(second));
        }
        assert_eq!(sessions.expired(1, at(3), &OPEN), [B]);
    }

    #[test]
    fn a_new_leader_waits_a_full_session_timeout() {
        let sessions = Sessions::default();
        for second in 0..10 {
            sessions.expired(1, at(second), &OPEN);
        }
        for second in 10..13 {
            assert_eq!(sessions.expired(2, at(second), &OPEN), [], "{second}");
        }
        assert_eq!(sessions.expired(2, at(13), &OPEN), [A, B]);
    }

    #[test]
    fn a_deposed_leader_starts_over_even_in_the_same_term() {
        let sessions = Sessions::default();
        sessions.expired(1, at(0), &OPEN);
        sessions.clear();
        assert_eq!(sessions.expired(1, at(60), &OPEN), []);
    }

    #[test]
    fn a_leader_that_was_suspended_starts_over() {
        let sessions = Sessions::default();
        sessions.record_keep_alive(1, A, &Report::default(), at(0));
        assert_eq!(sessions.expired(1, at(0), &OPEN), []);
        assert_eq!(sessions.expired(1, at(3600), &OPEN), []);
        assert_eq!(sessions.expired(1, at(3602), &OPEN), []);
        assert_eq!(sessions.expired(1, at(3603), &OPEN), [A, B]);
    }

    #[test]
    fn the_session_timeout_counts_from_the_opening() {
        let sessions = Sessions::default();
        for second in 0..9 {
            sessions.expired(1, at(second), &[]);
        }
        for second in 9..12 {
            assert_eq!(sessions.expired(1, at(second), &[A]), []);
        }
        assert_eq!(sessions.expired(1, at(12), &[A]), [A]);
    }
}
