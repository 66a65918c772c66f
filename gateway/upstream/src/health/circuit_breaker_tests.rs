//! Tests of the circuit breaker. `repeats_tests.rs` tests it together with the requests that feed it.

use proptest::prelude::*;

use super::*;
use crate::request_kind::RequestKind;

const START: Monotonic = Monotonic(1_000_000);

fn down() -> UpstreamFault {
    UpstreamFault::Connection("refused".into())
}

fn status(code: u16, retry_after: Option<u64>) -> UpstreamFault {
    UpstreamFault::of_status(StatusCode::from_u16(code).unwrap(), retry_after.map(Duration::from_secs))
}

fn at(seconds: u64) -> Monotonic {
    START.after(Duration::from_secs(seconds))
}

/// The revalidation of `repository:tag`.
fn tag(image: &str) -> Subject {
    let (repository, tag) = image.split_once(':').unwrap();
    Subject::new(RequestKind::Revalidation, Purpose::Pull, &repository.parse().unwrap(), tag)
}

impl CircuitBreaker {
    /// Sends a request all of whose attempts fail.
    fn fail(&mut self, image: &str, fault: &UpstreamFault, now: Monotonic) {
        let id = self.admit(&tag(image), now).unwrap();
        for _ in 1..ATTEMPTS {
            self.record_repeat(id);
        }
        self.record_failure(id, fault, now);
        self.end(id);
    }

    fn answer(&mut self, image: &str, now: Monotonic) {
        let id = self.admit(&tag(image), now).unwrap();
        self.record_answer(id, now);
        self.end(id);
    }

    fn is_failing(&self, image: &str, now: Monotonic) -> bool {
        self.failure(tag(image).place, now).is_some()
    }

    fn opened_by(fault: &UpstreamFault) -> Self {
        let mut breaker = Self::default();
        breaker.fail("one/app:1", fault, START);
        breaker.fail("other/app:1", fault, START);
        breaker
    }
}

#[test]
fn two_failed_pulls_affect_the_narrowest_scope_that_has_both() {
    for (second, fault, expected) in [
        ("a/x:2", status(500, None), [true, false, false]),
        ("a/y:1", status(500, None), [true, true, false]),
        ("b/x:1", status(500, None), [true, true, true]),
        ("a/x:1", down(), [true, true, true]),
    ] {
        let mut breaker = CircuitBreaker::default();
        let failing =
            |breaker: &CircuitBreaker| ["a/x:3", "a/z:1", "c/x:1"].map(|image| breaker.is_failing(image, START));

        breaker.fail("a/x:1", &fault, START);
        assert_eq!(failing(&breaker), [false; 3], "one pull is not enough");

        breaker.fail(second, &fault, START);
        assert_eq!(failing(&breaker), expected, "{second} {fault}");
    }
}

#[test]
fn a_broken_repository_fails_beside_healthy_ones_and_never_takes_them_along() {
    let mut breaker = CircuitBreaker::default();
    breaker.fail("a/broken:1", &status(500, None), START);
    breaker.answer("a/healthy:1", START);
    breaker.fail("a/broken:2", &status(500, None), START);
    assert!(breaker.is_failing("a/broken:3", START));

    for second in [5, 10, 15] {
        breaker.fail("a/broken:1", &status(500, None), at(second));
    }
    let stuck = breaker.admit(&tag("a/healthy:1"), at(15)).unwrap();
    breaker.record_overdue(stuck, &UpstreamFault::timeout(Duration::from_secs(2)), at(17));

    assert!(!breaker.is_failing("a/healthy:1", at(17)));
}

#[test]
fn one_broken_tag_does_not_pause_the_others() {
    let mut breaker = CircuitBreaker::default();
    breaker.fail("a/x:broken", &status(500, None), START);
    breaker.fail("a/x:broken", &status(500, None), START);

    assert!(breaker.admit(&tag("a/x:broken"), START).is_err());
    assert_eq!(breaker.refusal(tag("a/x:1").place, START), None);
    breaker.answer("a/x:1", START);
    assert_eq!(breaker.level(START), 0);
}

#[test]
fn a_broken_image_that_wins_the_probes_does_not_keep_the_upstream_failing() {
    let mut breaker = CircuitBreaker::opened_by(&status(503, None));

    breaker.fail("popular/app:1", &status(500, None), at(5));
    assert!(breaker.admit(&tag("rare/app:1"), at(6)).is_err(), "the outage may continue");
    breaker.fail("popular/app:1", &status(500, None), at(10));
    assert!(breaker.admit(&tag("popular/app:1"), at(11)).is_err());

    breaker.answer("rare/app:1", at(11));
    assert_eq!(breaker.level(at(11)), 0);
}

#[test]
fn the_state_lapses_without_requests_and_one_more_failure_brings_it_back() {
    let mut breaker = CircuitBreaker::opened_by(&down());
    assert_eq!([9, 10].map(|second| breaker.is_failing("a:1", at(second))), [true, false]);

    breaker.fail("a:1", &down(), at(60));
    assert!(breaker.is_failing("b:1", at(60)));
}

#[test]
fn probes_follow_every_five_seconds_or_after_retry_after() {
    for (fault, seconds) in [(down(), 5), (status(503, Some(30)), 30), (status(503, Some(999_999)), 3600)] {
        let mut breaker = CircuitBreaker::opened_by(&fault);

        for probe in 1..10 {
            let refused = breaker.admit(&tag("a:1"), at(probe * seconds - 2));
            assert_eq!(refused, Err(fault.clone().paused(Duration::from_secs(2))), "{fault}");
            breaker.fail("a:1", &fault, at(probe * seconds));
        }
    }
}

#[test]
fn a_recovery_ends_only_an_earlier_pause_that_the_upstream_did_not_request() {
    for (fault, recovered_at, ends) in [(down(), 1, true), (down(), 0, false), (status(503, Some(30)), 1, false)] {
        let mut breaker = CircuitBreaker::opened_by(&fault);
        breaker.apply_recovery(at(recovered_at));
        assert_eq!(!breaker.is_failing("a:1", at(2)), ends, "{fault}");
    }
}

#[test]
fn a_resumed_download_is_never_refused_and_its_success_ends_the_state() {
    let mut breaker = CircuitBreaker::opened_by(&down());

    let id = breaker.admit(&Subject { is_resume: true, ..tag("a:1") }, at(1)).unwrap();
    breaker.record_answer(id, at(1));

    assert_eq!(breaker.level(at(1)), 0);
}

proptest! {
    /// Whatever has happened, nothing is failing ten seconds after the last request.
    #[test]
    fn the_state_rests_on_the_last_ten_seconds(steps in proptest::collection::vec((0u8..5, 0u8..6, 0u64..7), 0..80)) {
        let mut breaker = CircuitBreaker::default();
        let mut now = START;
        for (action, image, seconds) in steps {
            now = now.after(Duration::from_secs(seconds));
            let Ok(id) = breaker.admit(&tag(&format!("n{}/r{image}:1", image % 2)), now) else { continue };
            match action {
                0 => breaker.record_answer(id, now),
                1 => breaker.record_overdue(id, &down(), now),
                2 => {}
                _ => breaker.record_failure(id, &status(503, None), now),
            }
            breaker.end(id);
            prop_assert_eq!(breaker.level(now.after(Duration::from_secs(10))), 0);
        }
    }
}
