//! Tests of the reports that gateways exchange.

use http::HeaderValue;
use proptest::prelude::*;
use roadstead_metadata::snapshot::UpstreamCredentials;
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::configuration::upstream::{Upstream, UpstreamSettings};
use roadstead_proto::epoch::Epoch;
use roadstead_proto::metadata::fleet::{MergedSources, RateReading};
use roadstead_proto::time::Timestamp;

use super::*;

const NOW: Monotonic = Monotonic(1_000_000_000);
const HOUR: Duration = Duration::from_secs(3600);
const STAGGER: Duration = Duration::from_secs(3);

fn breakers() -> HealthRecords {
    HealthRecords::new(STAGGER, UpstreamMetrics::default())
}

fn view() -> UpstreamView {
    let settings = UpstreamSettings::new("first", "http://127.0.0.1:1".parse().unwrap());
    let id = UpstreamId(1);
    let group = GroupId(1);
    let epoch = Epoch(1);
    let upstream = Upstream { id, group, settings, epoch, created_at: Timestamp(0), updated_at: Timestamp(0) };
    UpstreamView::new(upstream, Arc::default(), UpstreamCredentials::Anonymous)
}

fn repository() -> RepositoryName {
    "library/alpine".parse().unwrap()
}

/// A 429 from the token endpoint.
fn general_limit(retry_after: Option<Duration>) -> UpstreamFault {
    UpstreamFault::of_status(StatusCode::TOO_MANY_REQUESTS, retry_after).for_whole_upstream()
}

fn at(seconds: u64) -> Monotonic {
    NOW.after(Duration::from_secs(seconds))
}

/// The rate limit headers of Docker Hub.
fn headers(remaining: u64, identity: &str) -> HeaderMap {
    let mut headers = HeaderMap::new();
    headers.insert("ratelimit-limit", HeaderValue::from_static("100;w=21600"));
    headers.insert("ratelimit-remaining", format!("{remaining};w=21600").parse().unwrap());
    headers.insert("docker-ratelimit-source", identity.parse().unwrap());
    headers
}

fn rate_status(remaining: u64, age: u64) -> SourceStatus {
    let rate = RateReading { limit: Some(100), remaining, window: 6 * HOUR, age: Duration::from_secs(age) };
    let source = view().source;
    SourceStatus { rate: Some(rate), ..SourceStatus::new(GroupId(1), source) }
}

fn wait_status(seconds: u64) -> SourceStatus {
    let wait = RetryAfter { left: Duration::from_secs(seconds), status: 429 };
    SourceStatus { manifests: Some(wait), ..SourceStatus::new(GroupId(1), view().source) }
}

impl HealthRecords {
    fn receive_429(&self, retry_after: u64, now: Monotonic) {
        let health = self.sources.get_or_default(&key(&view()));
        health.lock().manifests.pause_for_limit(&general_limit(Some(Duration::from_secs(retry_after))), now);
    }

    /// What is left of the rate limit, and the remaining waits for manifests and for blobs.
    fn effects(&self, now: Monotonic) -> (Option<u64>, Option<Duration>, Option<Duration>) {
        let waits = |circuit| self.refusal(&view(), circuit, &repository(), now).and_then(|fault| fault.retry_after());
        let budget = self.rate_budget(&view()).filter(|budget| budget.is_valid(now));
        (budget.map(|budget| budget.answer.remaining), waits(Circuit::Manifests), waits(Circuit::Blobs))
    }
}

#[test]
fn a_gateway_applies_the_rate_budget_and_the_wait_that_another_one_reports() {
    let one = breakers();
    let other = breakers();
    one.record_rate_budget(&view(), &headers(0, "203.0.113.7"), NOW);
    one.receive_429(60, at(1));
    other.apply(&one.report(at(10)), at(10), at(10));
    assert_eq!(other.effects(at(10)), (Some(0), Some(Duration::from_secs(51) + STAGGER), None));
    assert!(
        other.refusal(&view(), Circuit::Manifests, &repository(), at(63)).is_some(),
        "the gateway that received the 429 probes first"
    );
    assert!(other.refusal(&view(), Circuit::Manifests, &repository(), at(64)).is_none());
    assert_eq!(other.report(at(10)), [], "received reports are not passed on");
}

#[test]
fn only_a_newer_reading_replaces_the_current_one() {
    let breakers = breakers();
    breakers.apply(&[rate_status(20, 60)], NOW, NOW);
    assert_eq!(breakers.effects(NOW).0, Some(20));
    breakers.apply(&[rate_status(10, 61)], NOW, NOW);
    assert_eq!(breakers.effects(NOW).0, Some(20), "older");
    breakers.apply(&[rate_status(5, 59)], NOW, NOW);
    assert_eq!(breakers.effects(NOW).0, Some(5), "newer");
    breakers.apply(&[rate_status(0, 6 * 3600)], NOW, NOW);
    assert_eq!(breakers.effects(NOW).0, Some(5), "from a window that has ended");
    breakers.record_rate_budget(&view(), &headers(20, "203.0.113.7"), NOW);
    assert_eq!(breakers.effects(NOW).0, Some(20), "from a response to this gateway");
}

#[test]
fn reports_of_gateways_that_are_counted_separately_are_ignored() {
    let breakers = breakers();
    breakers.record_rate_budget(&view(), &headers(100, "203.0.113.7"), NOW);
    let foreign = SourceStatus { counted: Some("203.0.113.8".into()), ..rate_status(0, 0) };
    let wait = SourceStatus { counted: Some("203.0.113.8".into()), ..wait_status(60) };
    breakers.apply(&[foreign.clone(), wait], at(1), at(1));
    assert_eq!(breakers.effects(at(1)), (Some(100), None, None));
    breakers.apply(&[SourceStatus { counted: Some("203.0.113.7".into()), ..foreign }], at(1), at(1));
    assert_eq!(breakers.effects(at(1)).0, Some(0));
}

#[test]
fn a_gateways_own_report_changes_nothing_when_it_comes_back() {
    let breakers = breakers();
    breakers.record_rate_budget(&view(), &headers(10, "203.0.113.7"), NOW);
    breakers.receive_429(30, NOW);
    let report = breakers.report(at(2));
    let before = breakers.effects(at(2));
    breakers.apply(&report, at(2), at(2));
    assert_eq!((breakers.effects(at(2)), breakers.report(at(2))), (before, report.clone()));
}

#[test]
fn a_reported_wait_keeps_its_status_and_its_circuit() {
    let breakers = breakers();
    let wait = RetryAfter { left: Duration::from_secs(50), status: 503 };
    let blobs = SourceStatus { blobs: Some(wait), manifests: None, ..wait_status(0) };
    breakers.apply(&[blobs], NOW, NOW);
    let Some(UpstreamFault::Paused { fault, .. }) = breakers.refusal(&view(), Circuit::Blobs, &repository(), at(1))
    else {
        panic!("the breaker is closed")
    };
    assert_eq!(*fault, UpstreamFault::of_status(StatusCode::SERVICE_UNAVAILABLE, None));
    assert_eq!(breakers.effects(at(1)).1, None, "only blobs");
}

#[test]
fn the_limit_of_one_group_does_not_affect_another() {
    let breakers = breakers();
    let one = view();
    let mut other = view();
    other.upstream.group = GroupId(2);
    breakers.receive_429(3600, NOW);
    assert!(breakers.refusal(&one, Circuit::Manifests, &repository(), at(1)).is_some());
    assert!(breakers.refusal(&other, Circuit::Manifests, &repository(), at(1)).is_none());
    // A wait that another gateway reports for the first group does not affect the other group either.
    breakers.apply(&[wait_status(60)], at(2), at(2));
    assert!(breakers.refusal(&other, Circuit::Manifests, &repository(), at(3)).is_none());
}

fn source_status() -> impl Strategy<Value = SourceStatus> {
    let rate = proptest::option::of((0u64..100, 0u64..30_000)).prop_map(|rate| {
        let reading = |(remaining, age)| rate_status(remaining, age).rate;
        rate.and_then(reading)
    });
    let wait = || {
        let parts = proptest::option::of((0u64..100, prop_oneof![Just(429u16), Just(503)]));
        parts.prop_map(|wait| wait.map(|(seconds, status)| RetryAfter { left: Duration::from_secs(seconds), status }))
    };
    (rate, wait(), wait()).prop_map(|(rate, blobs, manifests)| SourceStatus {
        rate,
        blobs,
        manifests,
        ..SourceStatus::new(GroupId(1), view().source)
    })
}

proptest! {
    /// The result does not depend on the order, repetition or route of the reports. The exception is a budget that several reports
    /// call used up: a gateway keeps the first one that it gets.
    #[test]
    fn the_order_of_reports_does_not_matter(
        statuses in proptest::collection::vec(source_status(), 0..8),
        order in proptest::collection::vec(any::<prop::sample::Index>(), 0..16),
        seconds in 0u64..120,
    ) {
        let rates = statuses.iter().filter_map(|status| status.rate.as_ref());
        prop_assume!(rates.filter(|rate| rate.remaining == 0).count() <= 1);

        let in_order = breakers();
        let shuffled = breakers();
        let merged = breakers();

        in_order.apply(&statuses, NOW, NOW);
        for index in order {
            if !statuses.is_empty() {
                shuffled.apply(&[statuses[index.index(statuses.len())].clone()], NOW, NOW);
            }
        }
        for status in statuses.iter().rev() { shuffled.apply(std::slice::from_ref(status), NOW, NOW); }
        let mut all = MergedSources::default();
        for status in statuses.iter() { all.add(status, Duration::ZERO); }
        merged.apply(&all.into_circuits(), NOW, NOW);

        let effects = in_order.effects(at(seconds));
        prop_assert_eq!(shuffled.effects(at(seconds)), effects);
        prop_assert_eq!(merged.effects(at(seconds)), effects);
    }

    /// Whatever other gateways report, requests are admitted again after the longest wait and the stagger.
    #[test]
    fn requests_are_admitted_after_the_longest_wait(seconds in any::<u32>()) {
        let breakers = breakers();
        breakers.apply(&[wait_status(seconds.into())], NOW, NOW);
        let end = NOW.after(limits::BREAKER_RETRY_AFTER_MAX + STAGGER);
        prop_assert!(breakers.refusal(&view(), Circuit::Manifests, &repository(), end).is_none());
    }
}
