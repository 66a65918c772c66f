//! Tests of the reports that gateways exchange.

use http::HeaderValue;
use proptest::prelude::*;
use roadstead_metadata::snapshot::UpstreamCredentials;
use roadstead_proto::clock::ManualClock;
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::configuration::upstream::{Upstream, UpstreamSettings};
use roadstead_proto::epoch::Epoch;
use roadstead_proto::metadata::fleet::{MergedSources, RateReading};
use roadstead_proto::time::Timestamp;

use super::*;

const NOW: Monotonic = Monotonic::START;
const HOUR: Duration = Duration::from_secs(3600);

/// Records whose clock shows [`at`] `seconds`.
fn records_at(seconds: u64) -> HealthRecords {
    let clock = ManualClock::at(Timestamp(1));
    clock.advance(at(seconds).since(clock.monotonic()));
    HealthRecords::new(UpstreamMetrics::default(), Arc::new(clock))
}

fn view() -> UpstreamView {
    let settings = UpstreamSettings::new("first", "http://127.0.0.1:1".parse().unwrap());
    let id = UpstreamId(1);
    let group = GroupId(1);
    let epoch = Epoch(1);
    let upstream = Upstream { id, group, settings, epoch, created_at: Timestamp(0), updated_at: Timestamp(0) };
    UpstreamView::new(upstream, Arc::default(), UpstreamCredentials::Anonymous)
}

fn at(seconds: u64) -> Monotonic {
    NOW.after(24 * HOUR + Duration::from_secs(seconds))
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
    SourceStatus { token_pause: Some(Duration::from_secs(seconds)), ..SourceStatus::new(GroupId(1), view().source) }
}

impl HealthRecords {
    fn receive_429(&self, retry_after: Option<u64>) {
        let fault = UpstreamFault::of_status(StatusCode::TOO_MANY_REQUESTS, retry_after.map(Duration::from_secs));
        self.token_recorder(&view())(Some(&fault.of_token_service()));
    }

    /// What is left of the rate limit, and the seconds for which no token is requested.
    fn effects(&self) -> (Option<u64>, Option<u64>) {
        let wait = self.token_pause(&view()).and_then(|fault| fault.retry_after());
        (self.rate_budget(&view()).map(|budget| budget.answer.remaining), wait.map(|wait| wait.as_secs()))
    }
}

#[test]
fn a_gateway_applies_the_rate_budget_and_the_wait_that_another_one_reports() {
    let (one, other) = (records_at(0), records_at(10));
    one.record_rate_budget(&view(), &headers(0, "203.0.113.7"));
    one.receive_429(Some(60));

    other.apply(&one.report(at(10)), at(10));

    assert_eq!(other.effects(), (Some(0), Some(50)));
    assert_eq!(other.report(at(10)), [], "received reports are not passed on");
}

#[test]
fn a_token_service_without_retry_after_gets_a_pause_after_three_refusals_in_a_row() {
    let records = records_at(0);
    records.receive_429(None);
    records.token_recorder(&view())(None);

    let pauses = [(); 3].map(|()| {
        records.receive_429(None);
        records.effects().1
    });

    assert_eq!(pauses, [None, None, Some(1)]);
}

#[test]
fn only_a_newer_reading_replaces_the_current_one() {
    let records = records_at(0);
    for (remaining, age, expected) in [(20, 60, 20), (10, 61, 20), (5, 59, 5), (0, 6 * 3600, 5)] {
        records.apply(&[rate_status(remaining, age)], at(0));
        assert_eq!(records.effects().0, Some(expected), "{age} s old");
    }

    records.record_rate_budget(&view(), &headers(20, "203.0.113.7"));
    assert_eq!(records.effects().0, Some(20), "from a response to this gateway");
}

#[test]
fn reports_of_gateways_that_are_counted_separately_are_ignored() {
    let records = records_at(0);
    records.record_rate_budget(&view(), &headers(100, "203.0.113.7"));
    let foreign = SourceStatus { counted: Some("203.0.113.8".into()), ..rate_status(0, 0) };
    let wait = SourceStatus { counted: Some("203.0.113.8".into()), ..wait_status(60) };

    records.apply(&[foreign.clone(), wait], at(1));
    assert_eq!(records.effects(), (Some(100), None));

    records.apply(&[SourceStatus { counted: Some("203.0.113.7".into()), ..foreign }], at(1));
    assert_eq!(records.effects().0, Some(0));
}

#[test]
fn a_gateways_own_report_changes_nothing_when_it_comes_back() {
    let records = records_at(0);
    records.record_rate_budget(&view(), &headers(10, "203.0.113.7"));
    records.receive_429(Some(30));
    let report = records.report(at(2));
    let before = records.effects();

    records.apply(&report, at(2));

    assert_eq!((records.effects(), records.report(at(2))), (before, report));
}

#[test]
fn the_limit_of_one_group_does_not_affect_another() {
    let records = records_at(0);
    let mut other = view();
    other.upstream.group = GroupId(2);

    records.receive_429(Some(3600));
    records.apply(&[wait_status(60)], at(0));

    assert!(records.token_pause(&view()).is_some());
    assert!(records.token_pause(&other).is_none());
}

fn source_status() -> impl Strategy<Value = SourceStatus> {
    let rate = proptest::option::of((0u64..100, 0u64..30_000)).prop_map(|rate| {
        let reading = |(remaining, age)| rate_status(remaining, age).rate;
        rate.and_then(reading)
    });
    let pause = proptest::option::of((0u64..100).prop_map(Duration::from_secs));
    (rate, pause).prop_map(|(rate, token_pause)| SourceStatus {
        rate,
        token_pause,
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
        let [in_order, shuffled, merged] = [seconds; 3].map(records_at);

        in_order.apply(&statuses, at(0));
        for index in order {
            if !statuses.is_empty() {
                shuffled.apply(&[statuses[index.index(statuses.len())].clone()], at(0));
            }
        }
        for status in statuses.iter().rev() { shuffled.apply(std::slice::from_ref(status), at(0)); }
        let mut all = MergedSources::default();
        for status in statuses.iter() { all.add(status, Duration::ZERO); }
        merged.apply(&all.into_circuits(), at(0));

        prop_assert_eq!(shuffled.effects(), in_order.effects());
        prop_assert_eq!(merged.effects(), in_order.effects());
    }

    #[test]
    fn no_report_pauses_tokens_for_more_than_an_hour(seconds in any::<u32>()) {
        let records = records_at(3600);
        records.apply(&[wait_status(seconds.into())], at(0));
        prop_assert_eq!(records.effects().1, None);
    }
}
