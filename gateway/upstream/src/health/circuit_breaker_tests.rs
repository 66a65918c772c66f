//! Tests of the circuit breaker.

use proptest::prelude::*;
use roadstead_base::http_exchange::{ConnectionError, ConnectionErrorKind};

use super::*;
use crate::request_kind::RequestKind;

const START: Monotonic = Monotonic(1_000_000);

fn down() -> UpstreamFault {
    UpstreamFault::Connection("refused".into())
}

fn limited(retry_after: Option<u64>) -> UpstreamFault {
    UpstreamFault::of_status(StatusCode::TOO_MANY_REQUESTS, retry_after.map(Duration::from_secs)).for_whole_upstream()
}

fn status(code: u16) -> UpstreamFault {
    UpstreamFault::of_status(StatusCode::from_u16(code).unwrap(), None)
}

fn at(seconds: u64) -> Monotonic {
    START.after(Duration::from_secs(seconds))
}

/// A manifest in a repository of its own.
fn image(number: u64) -> Subject {
    tag(&format!("repository{number}"), 0)
}

fn tag(repository: &str, number: u64) -> Subject {
    Subject::new(RequestKind::ManifestGet, &repository.parse().unwrap(), &format!("manifests/{number}"))
}

impl CircuitBreaker {
    fn refuses_all(&self, now: Monotonic) -> bool {
        self.refusal(&"any".parse().unwrap(), now).is_some()
    }

    fn request(&mut self, subject: u64, result: RequestResult, now: Monotonic) {
        let admission = self.admit(&image(subject), Attempt::First, now).unwrap();
        self.record(admission, result, now);
    }

    fn opened_by(fault: &UpstreamFault) -> Self {
        let mut breaker = Self::default();
        for subject in 0..u64::from(limits::BREAKER_FAULTS) {
            if breaker.level() == 0 {
                breaker.request(subject, RequestResult::Fault(fault.clone()), START);
            }
        }
        assert_eq!(breaker.level(), 2, "{fault}");
        breaker
    }
}

#[test]
fn which_faults_count() {
    for (fault, counts) in [
        (down(), true),
        (UpstreamFault::timeout(Duration::from_secs(2)), true),
        (limited(None), true),
        (status(429), false),
        (status(500), true),
        (status(503), true),
        (status(501), false),
        (status(403), false),
        (status(418), false),
        (UpstreamFault::CredentialsRefused(StatusCode::UNAUTHORIZED, None), false),
        (UpstreamFault::RedirectTarget(StatusCode::FORBIDDEN, String::new()), false),
        (UpstreamFault::BadAnswer("x".into()), false),
    ] {
        assert_eq!(counts_as_failure(&fault), counts, "{fault}");
    }
}

#[test]
fn consecutive_faults_open_the_breaker_and_an_answer_resets_the_count() {
    let mut breaker = CircuitBreaker::default();
    for round in 0..20 {
        for subject in 1..u64::from(limits::BREAKER_FAULTS) {
            breaker.request(subject, RequestResult::Fault(down()), START);
        }
        assert_eq!(breaker.level(), 0, "{round}");
        breaker.request(0, RequestResult::Answered, START);
    }
    assert_eq!(CircuitBreaker::opened_by(&status(502)).level(), 2);
}

#[test]
fn faults_of_one_subject_open_the_breaker_only_if_the_connection_failed() {
    for (fault, opens) in
        [(status(500), false), (UpstreamFault::timeout(Duration::from_secs(20)), false), (down(), true)]
    {
        let mut breaker = CircuitBreaker::default();
        for _ in 0..limits::BREAKER_FAULTS {
            breaker.request(7, RequestResult::Fault(fault.clone()), START);
        }
        assert_eq!(breaker.level() == 2, opens, "{fault}");
    }
}

#[test]
fn a_broken_connection_is_one_fault_however_many_requests_it_carried() {
    let reset = UpstreamFault::Connection(ConnectionError { kind: ConnectionErrorKind::Broken, text: "reset".into() });
    let mut breaker = CircuitBreaker::default();

    for connection in 1..=limits::BREAKER_FAULTS {
        let first = u64::from(connection) * 8;
        let running: Vec<_> =
            (first..first + 8).map(|subject| breaker.admit(&image(subject), Attempt::First, START).unwrap()).collect();
        for permit in running {
            breaker.record(permit, RequestResult::Fault(reset.clone()), START);
        }

        assert_eq!(breaker.level() == 2, connection == limits::BREAKER_FAULTS, "{connection}");
    }
}

#[test]
fn faults_in_one_repository_pause_only_that_repository() {
    let mut breaker = CircuitBreaker::default();
    let fail = |breaker: &mut CircuitBreaker, subject: Subject, now| {
        let permit = breaker.admit(&subject, Attempt::First, now).unwrap();
        breaker.record(permit, RequestResult::Fault(status(500)), now);
    };

    for number in 0..u64::from(limits::BREAKER_FAULTS) {
        fail(&mut breaker, tag("broken", number), START);
    }
    assert!(breaker.admit(&tag("broken", 9), Attempt::First, at(4)).is_err());
    assert!(!breaker.refuses_all(at(4)));

    fail(&mut breaker, tag("broken", 9), at(5));
    assert!(breaker.admit(&tag("broken", 10), Attempt::First, at(14)).is_err(), "the pause has doubled");
    assert!(!breaker.refuses_all(at(14)));

    fail(&mut breaker, image(1), at(14));
    assert!(breaker.refuses_all(at(14)), "a second repository shows that the upstream is down");
}

#[test]
fn an_open_breaker_returns_the_fault_and_the_remaining_time() {
    let mut breaker = CircuitBreaker::opened_by(&limited(Some(30)));
    let refused = breaker.admit(&image(1), Attempt::First, at(12)).unwrap_err();
    assert_eq!(refused, limited(Some(30)).paused(Duration::from_secs(18)));
}

#[test]
fn the_pause_follows_retry_after_or_doubles_up_to_a_limit() {
    for (fault, seconds) in [
        (limited(Some(30)), [30, 30, 30, 30, 30, 30, 30, 30]),
        (limited(Some(0)), [1; 8]),
        (limited(Some(999_999_999)), [3600; 8]),
        (limited(None), [5, 10, 20, 40, 80, 160, 300, 300]),
        (down(), [5, 10, 20, 40, 60, 60, 60, 60]),
        (UpstreamFault::of_status(StatusCode::SERVICE_UNAVAILABLE, Some(Duration::from_secs(7))), [7; 8]),
    ] {
        let mut breaker = CircuitBreaker::opened_by(&fault);
        let mut now = START;

        for seconds in seconds {
            let pause = Duration::from_secs(seconds);
            assert!(breaker.refuses_all(Monotonic(now.after(pause).0 - 1)), "{fault}: before {seconds}");
            now = now.after(pause);
            assert!(!breaker.refuses_all(now), "{fault}: after {seconds}");
            breaker.request(1, RequestResult::Fault(fault.clone()), now);
        }
    }
}

#[test]
fn a_broken_image_that_wins_the_probes_does_not_keep_the_breaker_open() {
    let mut breaker = CircuitBreaker::opened_by(&status(503));
    breaker.request(7, RequestResult::Fault(status(500)), at(5));
    assert!(breaker.admit(&image(8), Attempt::First, at(6)).is_err(), "the outage may continue");
    breaker.request(7, RequestResult::Fault(status(500)), at(15));
    assert!(breaker.admit(&image(7), Attempt::First, at(16)).is_err());
    breaker.request(8, RequestResult::Answered, at(16));
    assert_eq!(breaker.level(), 0);
}

#[test]
fn a_half_open_breaker_admits_one_probe() {
    let mut breaker = CircuitBreaker::opened_by(&down());
    let probe = breaker.admit(&image(1), Attempt::First, at(5)).unwrap();
    assert_eq!(breaker.level(), 1);
    let refused = breaker.admit(&image(2), Attempt::First, at(5)).unwrap_err();
    assert_eq!(refused.retry_after(), Some(BREAKER_PROBE_WAIT), "the probe ends soon");
    breaker.record(probe, RequestResult::Abandoned, at(5));
    let probe = breaker.admit(&image(2), Attempt::First, at(5)).unwrap();
    breaker.record(probe, RequestResult::Answered, at(6));
    assert_eq!(breaker.level(), 0);
    breaker.request(3, RequestResult::Fault(down()), at(6));
    assert_eq!(breaker.level(), 0, "the count starts again");
}

#[test]
fn results_of_requests_from_before_the_opening_are_ignored() {
    let mut breaker = CircuitBreaker::default();
    let early = breaker.admit(&image(1), Attempt::First, START).unwrap();
    breaker.request(2, RequestResult::Fault(limited(Some(60))), START);
    breaker.record(early, RequestResult::Answered, at(1));
    assert_eq!(breaker.level(), 2);
}

#[test]
fn resumed_downloads_are_never_refused_and_their_success_closes_the_breaker() {
    let mut breaker = CircuitBreaker::opened_by(&down());
    let resumed = breaker.admit(&image(1), Attempt::Resume, at(1)).unwrap();
    breaker.record(resumed, RequestResult::Fault(down()), at(1));
    assert!(!breaker.refuses_all(at(5)), "its failure does not extend the pause");
    let resumed = breaker.admit(&image(1), Attempt::Resume, at(2)).unwrap();
    breaker.record(resumed, RequestResult::Answered, at(2));
    assert_eq!(breaker.level(), 0);
}

#[test]
fn a_recovery_ends_only_an_earlier_pause_that_the_upstream_did_not_request() {
    for (fault, recovered_at, ends) in [(down(), 1, true), (down(), 0, false), (limited(Some(30)), 1, false)] {
        let mut breaker = CircuitBreaker::opened_by(&fault);
        breaker.apply_recovery(at(recovered_at));
        assert_eq!(!breaker.refuses_all(at(2)), ends, "{fault}");
    }
}

proptest! {
    /// After any sequence of results, the breaker admits a request again within the longest pause.
    #[test]
    fn the_breaker_never_stays_open_for_ever(steps in proptest::collection::vec((0u8..6, 0u64..4, 0u64..90), 0..80)) {
        let mut breaker = CircuitBreaker::default();
        let mut now = START;
        for (action, subject, seconds) in steps {
            now = now.after(Duration::from_secs(seconds));
            let attempt = if action == 5 { Attempt::Resume } else { Attempt::First };
            let Ok(admission) = breaker.admit(&image(subject), attempt, now) else { continue };
            let result = match action {
                0 => RequestResult::Answered,
                1 => RequestResult::Abandoned,
                2 => RequestResult::Fault(limited(Some(seconds * 100))),
                _ => RequestResult::Fault(down()),
            };
            breaker.record(admission, result, now);
            prop_assert!(!breaker.refuses_all(now.after(limits::BREAKER_RETRY_AFTER_MAX)));
        }
    }
}
