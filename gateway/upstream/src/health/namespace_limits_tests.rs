//! Tests of the pauses and trials of limited namespaces.

use std::ops::Range;

use http::StatusCode;

use super::*;

const START: Monotonic = Monotonic(1_000_000);
const EXEMPT: u64 = u64::MAX;

fn at(seconds: u64) -> Monotonic {
    START.after(Duration::from_secs(seconds))
}

fn refused(retry_after: Option<u64>) -> Evidence {
    Evidence::Refused(UpstreamFault::of_status(StatusCode::TOO_MANY_REQUESTS, retry_after.map(Duration::from_secs)))
}

impl NamespaceLimits {
    /// Sends a request that ends at once. Returns `None` if it is not let through.
    fn request(&mut self, namespace: u64, evidence: Evidence, now: Monotonic) -> Option<Admission> {
        let namespace = NamespaceKey(namespace);
        if self.refusal(namespace, now).is_some() {
            return None;
        }

        let admission = self.admit(namespace, now);
        self.record(namespace, admission, evidence, now);
        Some(admission)
    }

    /// Requests each namespace every second, and returns the seconds in which the upstream had to refuse a request.
    fn retry(&mut self, namespaces: Range<u64>, retry_after: Option<u64>, seconds: Range<u64>) -> Vec<u64> {
        let mut sent = Vec::new();
        for second in seconds {
            for namespace in namespaces.clone() {
                if self.request(namespace, refused(retry_after), at(second)).is_some() {
                    sent.push(second);
                }
            }
        }
        sent
    }
}

#[test]
fn the_pause_of_a_namespace_starts_short_and_grows_to_a_minute() {
    let sent = NamespaceLimits::default().retry(0..1, None, 0..250);

    assert_eq!(sent, [0, 1, 2, 4, 7, 13, 25, 49, 97, 157, 217]);
}

#[test]
fn retry_after_is_honoured_exactly_within_limits() {
    for (retry_after, expected) in [(0, [0, 1, 2]), (7, [0, 7, 14]), (999_999, [0, 3600, 7200])] {
        let sent = NamespaceLimits::default().retry(0..1, Some(retry_after), 0..expected[2] + 1);

        assert_eq!(sent, expected);
    }
}

#[test]
fn five_hundred_namespaces_share_their_trials_and_others_are_served() {
    for retry_after in [None, Some(1)] {
        let mut limits = NamespaceLimits::default();

        let first_requests = limits.retry(0..500, retry_after, 0..1);
        let trials = limits.retry(0..500, retry_after, 1..600);

        assert_eq!(first_requests.len(), 500);
        assert!((110..130).contains(&trials.len()), "{trials:?}");
        assert_eq!(limits.request(EXEMPT, Evidence::Served, at(600)), Some(Admission::Doubtful));
        assert_eq!(limits.request(EXEMPT, Evidence::Served, at(600)), Some(Admission::Normal));
        assert_eq!(limits.retry(0..500, retry_after, 600..630).len(), 6, "an exempt namespace ends no limit");
    }
}

#[test]
fn one_successful_trial_releases_all_namespaces() {
    let mut limits = NamespaceLimits::default();
    limits.retry(0..500, None, 0..600);

    let mut served = 0;
    for namespace in 0..500 {
        served += usize::from(limits.request(namespace, Evidence::Served, at(660)).is_some());
    }

    assert_eq!(served, 500);
}

#[test]
fn a_recently_served_namespace_gets_its_first_trial_without_a_turn() {
    let mut limits = NamespaceLimits::default();
    limits.request(EXEMPT, Evidence::Served, START);
    let last_trial = *limits.retry(0..500, None, 0..300).last().unwrap();

    limits.request(EXEMPT, refused(None), at(last_trial));

    assert_eq!(limits.request(499, refused(None), at(last_trial + 1)), None);
    assert_eq!(limits.request(EXEMPT, Evidence::Served, at(last_trial + 1)), Some(Admission::Trial));
}

#[test]
fn beyond_the_remembered_namespaces_only_served_ones_bypass_the_ration() {
    let mut limits = NamespaceLimits::default();
    limits.request(EXEMPT, Evidence::Served, START);

    let sent = limits.retry(0..5000, None, 0..60);

    assert!(sent.len() < NAMESPACES_MAX + 20, "{}", sent.len());
    assert_eq!(limits.request(EXEMPT, Evidence::Served, at(59)), Some(Admission::Normal));
}

#[test]
fn a_passing_refusal_does_not_put_a_namespace_behind_busy_ones() {
    let mut limits = NamespaceLimits::default();
    limits.retry(0..10, None, 0..300);

    let served_at = (300..400).find(|&second| {
        limits.retry(0..10, None, second..second + 1);
        let is_over = second >= 308;
        let evidence = if is_over { Evidence::Served } else { refused(None) };
        limits.request(EXEMPT, evidence, at(second)).is_some() && is_over
    });

    assert!(served_at.is_some_and(|second| second < 320), "{served_at:?}");
}

#[test]
fn a_namespace_that_never_gets_a_trial_is_asked_again_eventually() {
    let mut limits = NamespaceLimits::default();
    let forgotten = LIMIT_FORGOTTEN_AFTER.as_secs() + 1;
    limits.request(EXEMPT, refused(None), START);
    limits.retry(0..500, None, 0..forgotten);

    assert_eq!(limits.request(EXEMPT, Evidence::Served, at(forgotten)), Some(Admission::Doubtful));
}

#[test]
fn one_trial_runs_at_a_time_and_an_inconclusive_one_is_replaced() {
    let mut limits = NamespaceLimits::default();
    let namespace = NamespaceKey(0);
    limits.retry(0..1, None, 0..100);

    assert_eq!(limits.admit(namespace, at(160)), Admission::Trial);
    assert!(limits.refusal(namespace, at(200)).is_some());

    limits.record(namespace, Admission::Trial, Evidence::Inconclusive, at(161));
    assert_eq!(limits.request(0, refused(None), at(161)), Some(Admission::Trial));
}

/// Amazon ECR Public allows one pull a second across all namespaces. A pause of the whole upstream for five seconds
/// after each 429 would serve one image every five seconds.
#[test]
fn a_limit_by_the_second_is_used_for_at_least_every_second_pull() {
    for images in [2, 4, 20, 100] {
        let mut limits = NamespaceLimits::default();
        let mut waiting: Vec<u64> = (0..images).collect();

        let mut second = 0;
        while !waiting.is_empty() {
            let mut is_used = false;
            waiting.retain(|namespace| {
                let evidence = if is_used { refused(None) } else { Evidence::Served };
                let is_served = limits.request(*namespace, evidence, at(second)).is_some() && !is_used;
                is_used |= is_served;
                !is_served
            });
            second += 1;
        }

        assert!(second <= 2 * images, "{images} images took {second} s");
    }
}
