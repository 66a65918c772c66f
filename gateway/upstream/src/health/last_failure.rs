//! Remembers whether the last request to an upstream failed, so that status commands can show it. Unlike the circuit
//! breaker, this blocks no requests.

use std::collections::BTreeMap;
use std::time::Duration;

use roadstead_base::memory::ttl_cache::Timed;
use roadstead_proto::time::Monotonic;

use crate::error::UpstreamFault;

/// How long a failure is shown if no further request is sent.
const SHOWN_FOR: Duration = Duration::from_mins(15);

/// The last failure of an upstream, kept separately for manifests and blobs: a successful manifest request does not
/// show that blobs can be downloaded.
#[derive(Debug, Default)]
pub(super) struct LastFailure(BTreeMap<&'static str, Timed<UpstreamFault>>);

impl LastFailure {
    /// Records how a request ended. `fault` is its error, or `None` if the upstream responded normally.
    pub(crate) fn record(&mut self, circuit: &'static str, fault: Option<&UpstreamFault>, now: Monotonic) {
        match fault {
            // An error that arises in this gateway says nothing about the upstream.
            Some(fault) if fault.is_own() || matches!(fault, UpstreamFault::Paused { .. }) => {}
            // A success, a denial or a problem with credentials clears the last failure. The denial of one image is no
            // outage, and problems with credentials are reported separately, by `CredentialGuard` and `Passwords`.
            None
            | Some(UpstreamFault::Denied(_) | UpstreamFault::CredentialsRefused(..) | UpstreamFault::NotRenewed(_)) => {
                self.0.remove(circuit);
            }
            Some(fault) => {
                self.0.insert(circuit, Timed { answer: fault.clone(), at: now, ttl: SHOWN_FOR });
            }
        }
    }

    /// Forgets the failures that happened up to `at`, the time at which the upstream was found to work again.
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
