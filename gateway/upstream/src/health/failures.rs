//! Decides whether a repository, a namespace or a whole upstream is *failing*. This module does no I/O, and takes the
//! current time as an argument.
//!
//! A scope is failing after five failed attempts in a row, the last of them within ten seconds. Any prompt answer ends
//! that. The state refuses no request: it only shortens waits, and saves repeats and background work.

use std::collections::BTreeMap;
use std::time::Duration;

use roadstead_base::memory::ttl_cache::Timed;
use roadstead_proto::time::Monotonic;

use super::subject::{Place, SCOPES_MAX, Scope};
use crate::error::UpstreamFault;

/// One request makes up to three attempts, so its errors are never enough.
const FAILING_AFTER: u32 = 5;
/// Only the first failures of a repository or namespace count for the scope around it. One that stays broken therefore
/// cannot make its neighbours fail.
const PASSED_ON: u32 = 3;
const FAILING_FOR: Duration = Duration::from_secs(10);

/// The failed attempts in a scope since its last prompt answer.
#[derive(Debug)]
struct Streak {
    /// Where the streak began.
    place: Place,
    count: u32,
    latest: Timed<UpstreamFault>,
}

impl Streak {
    fn is_failing(&self, now: Monotonic) -> bool {
        self.count >= FAILING_AFTER && self.latest.is_valid(now)
    }
}

/// The failures of an upstream's manifests, or of its blobs.
#[derive(Debug, Default)]
pub(super) struct Failures(BTreeMap<Scope, Streak>);

impl Failures {
    /// Whether the repository, its namespace or the upstream is failing.
    pub(super) fn is_failing(&self, place: Place, now: Monotonic) -> bool {
        place.scopes().iter().filter_map(|scope| self.0.get(scope)).any(|streak| streak.is_failing(now))
    }

    /// The latest failure in any scope that is failing.
    pub(super) fn latest(&self, now: Monotonic) -> Option<&Timed<UpstreamFault>> {
        let failing = self.0.values().filter(|streak| streak.is_failing(now));
        failing.map(|streak| &streak.latest).max_by_key(|failure| failure.at)
    }

    pub(super) fn record_failure(&mut self, place: Place, fault: &UpstreamFault, now: Monotonic) {
        if self.0.len() >= SCOPES_MAX {
            self.0.retain(|_, streak| streak.latest.is_valid(now));
        }

        let mut is_counted = true;
        for scope in place.scopes() {
            let earlier = self.0.get(&scope).map(|streak| streak.count);
            if earlier.is_none() && self.0.len() >= SCOPES_MAX && scope != Scope::Upstream {
                continue;
            }

            let count = earlier.unwrap_or(0).saturating_add(is_counted.into());
            let latest = Timed { answer: fault.clone(), at: now, ttl: FAILING_FOR };
            self.0.insert(scope, Streak { place, count, latest });
            is_counted &= count <= PASSED_ON;
        }
    }

    /// Records a prompt answer. Returns whether it has ended an outage.
    pub(super) fn record_answer(&mut self, place: Place) -> bool {
        let mut has_recovered = false;
        for scope in place.scopes().into_iter().rev() {
            if self.0.remove(&scope).is_none_or(|streak| streak.count < FAILING_AFTER) {
                continue;
            }

            // The outage of a scope explains the failures of its parts. Those that go on failing are broken by
            // themselves, so their next failures are not passed on again.
            for part in self.0.values_mut().filter(|part| part.place.scopes().contains(&scope)) {
                part.count = part.count.min(PASSED_ON);
            }
            has_recovered = true;
        }
        has_recovered
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Monotonic = Monotonic(1_000_000_000);

    fn place(repository: &str) -> Place {
        Place::of(&repository.parse().unwrap())
    }

    impl Failures {
        fn fail(&mut self, repository: &str, attempts: usize) {
            for _ in 0..attempts {
                self.record_failure(place(repository), &UpstreamFault::timeout(Duration::from_secs(4)), NOW);
            }
        }

        fn failing<const N: usize>(&self, repositories: [&str; N]) -> [bool; N] {
            repositories.map(|repository| self.is_failing(place(repository), NOW))
        }
    }

    #[test]
    fn five_failures_in_a_row_count_for_ten_seconds() {
        let mut failures = Failures::default();
        failures.fail("a/x", 4);
        failures.record_answer(place("a/x"));
        failures.fail("a/x", 4);
        assert_eq!(failures.failing(["a/x"]), [false]);

        failures.fail("a/x", 1);

        let is_failing_after = |seconds| failures.is_failing(place("a/x"), NOW.after(Duration::from_secs(seconds)));
        assert_eq!([0, 9, 10].map(is_failing_after), [true, true, false]);
    }

    #[test]
    fn a_scope_fails_only_with_two_of_its_parts() {
        let mut failures = Failures::default();

        failures.fail("a/x", 100);
        assert_eq!(failures.failing(["a/x", "a/new", "b/new"]), [true, false, false]);

        failures.fail("a/y", 100);
        assert_eq!(failures.failing(["a/x", "a/new", "b/new"]), [true, true, false]);

        failures.fail("c/x", 2);
        assert_eq!(failures.failing(["a/x", "a/new", "b/new"]), [true, true, true]);
    }

    #[test]
    fn one_answer_ends_an_outage_and_broken_repositories_do_not_bring_it_back() {
        let mut failures = Failures::default();
        failures.fail("a/x", 100);
        failures.fail("b/x", 100);

        assert!(failures.record_answer(place("c/x")));
        assert_eq!(failures.failing(["a/x", "b/x", "c/x"]), [false; 3]);

        failures.fail("a/x", 100);
        failures.fail("b/x", 100);
        assert!(!failures.record_answer(place("c/x")));
        assert_eq!(failures.failing(["a/x", "b/x", "a/new", "c/x"]), [true, true, false, false]);
    }

    #[test]
    fn an_outage_of_any_number_of_repositories_takes_bounded_memory() {
        let mut failures = Failures::default();

        for number in 0..3 * SCOPES_MAX {
            failures.fail(&format!("team{number}/app"), 1);
        }

        assert!(failures.0.len() <= SCOPES_MAX + 1);
        assert_eq!(failures.failing(["other/app"]), [true]);
    }
}
