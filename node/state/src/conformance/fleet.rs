//! Checks the status reports that gateways exchange through their keep-alives.

use std::time::Duration;

use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::metadata::fleet::{RateReading, Report, SourceStatus};
use roadstead_proto::metadata::{Leases, MetaStore};

use super::helpers::*;

pub(super) async fn a_keep_alive_returns_the_fleet<S: MetaStore + Leases>(store: &S) {
    let first = prepared(store).await;
    let second = session(store, "gateway-2").await;
    let report = Report { draining: true, downloads: 3, requests: 5, ..Report::default() };
    store.keep_alive(second, &report).await.expect("alive");
    let fleet = store.keep_alive(first, &Report::default()).await.expect("alive");
    assert_eq!(fleet.gateways.iter().map(|member| member.session).collect::<Vec<_>>(), [first, second]);
    assert_eq!(fleet.gateways[0].report, Some(Report::default()));
    assert_eq!(fleet.gateways[1].report, Some(report));
    assert_eq!(fleet.gateways[1].registration, registration("gateway-2"));
    store.close_session(second).await.expect("closed");
    let fleet = store.keep_alive(first, &Report::default()).await.expect("alive");
    assert_eq!(fleet.gateways.iter().map(|member| member.session).collect::<Vec<_>>(), [first]);
}

pub(super) async fn the_status_of_sources_is_merged<S: MetaStore + Leases>(store: &S) {
    let first = prepared(store).await;
    let second = session(store, "gateway-2").await;
    let source = upstream(store, 1).await.source();
    let status = |remaining, age, token_pause: Option<Duration>| {
        let window = Duration::from_secs(3600);
        let age = Duration::from_secs(age);
        let rate = RateReading { limit: Some(100), remaining, window, age };
        SourceStatus { rate: Some(rate), token_pause, ..SourceStatus::new(GroupId(1), source.clone()) }
    };
    let pause = Duration::from_secs(600);
    let older = Report { circuits: vec![status(9, 60, Some(pause))], ..Report::default() };
    let newer = Report { circuits: vec![status(7, 1, None)], ..Report::default() };
    store.keep_alive(first, &older).await.expect("alive");
    let fleet = store.keep_alive(second, &newer).await.expect("alive");
    let [merged] = &fleet.circuits[..] else { panic!("expected one source, got {:?}", fleet.circuits) };
    assert_eq!(merged.source, source);
    assert_eq!(merged.rate.as_ref().map(|rate| rate.remaining), Some(7), "the latest reading");
    assert!(merged.token_pause.is_some_and(|left| left <= pause && left > pause / 2), "the longest pause: {merged:?}");
}
