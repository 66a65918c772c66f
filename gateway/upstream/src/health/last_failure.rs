//! Whether the last request to a source failed. Commands show it; unlike the circuit breaker, it pauses nothing. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use roadstead_base::memory::ttl_cache::Timed;
use roadstead_proto::time::Monotonic;

use crate::error::UpstreamFault;

/// How long a failure is shown if no further request is sent.
const SHOWN_FOR: Duration = Duration::from_secs(15 * 60);

/// By circuit: an answer to a request for a manifest does not show that blobs can be downloaded.
#[derive(Debug, Default)]
pub(super) struct LastFailure(BTreeMap<&'static str, Timed<UpstreamFault>>);

impl LastFailure {
    /// Records the end of a request: its fault, or `None` for an answer.
    pub(crate) fn record(&mut self, circuit: &'static str, fault: Option<&UpstreamFault>, now: Monotonic) {
        match fault {
            // The request was not sent.
            Some(fault) if fault.is_own() || matches!(fault, UpstreamFault::Paused { .. }) => {}
            // A denial applies to one image. The credential guard knows how long credentials are refused.
            None
            | Some(UpstreamFault::Denied(_) | UpstreamFault::CredentialsRefused(_) | UpstreamFault::NotRenewed(_)) => {
                drop(self.0.remove(circuit))
            }
            Some(fault) => drop(self.0.insert(circuit, Timed { answer: fault.clone(), at: now, validity: SHOWN_FOR })),
        }
    }

    /// Forgets the failures up to the time when the source worked again.
    pub(super) fn apply_recovery(&mut self, at: Monotonic) {
        self.0.retain(|_, failure| failure.at > at);
    }

    pub(super) fn latest(&self) -> Option<&Timed<UpstreamFault>> {
        self.0.values().max_by_key(|failure| failure.at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_ends_with_an_answer_of_its_circuit_or_a_later_recovery() {
        let timeout = UpstreamFault::timeout(Duration::from_secs(1));
        let mut last = LastFailure::default();
        last.record("blobs", Some(&timeout), Monotonic(10));
        last.record("manifests", None, Monotonic(11));
        last.record("blobs", Some(&UpstreamFault::QueueFull), Monotonic(12));
        last.apply_recovery(Monotonic(9));
        assert_eq!(last.latest().map(|failure| &failure.answer), Some(&timeout));
        last.record("blobs", None, Monotonic(13));
        assert_eq!(last.latest(), None);
        last.record("blobs", Some(&timeout), Monotonic(14));
        last.apply_recovery(Monotonic(15));
        assert_eq!(last.latest(), None);
    }
}
