//! A gauge shows how close the fullest group is to each limit.

use roadstead_proto::configuration::registry::{GroupId, RegistryId};
use roadstead_proto::configuration::upstream::{AutomaticHost, AutomaticLimits};
use roadstead_proto::limits::GROUP_RULES_MAX;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::query::{Consistency, EntryCountsQuery};
use roadstead_proto::metadata::{MetaStore as _, MetaStoreExt as _};
use serde_json::json;

use super::helpers::{RULES, image, rule, with_one_upstream};
use crate::support::api::ApiFixture;
use crate::support::gateway::eventually;

/// The value of the gauge for a limit, or `None` if it has no such series.
async fn usage(api: &ApiFixture, limit: &str) -> Option<u64> {
    let series = format!("roadstead_limit_usage_percent{{limit=\"{limit}\"}} ");
    let metrics = api.gateway.metrics().await;
    metrics.lines().find_map(|line| line.strip_prefix(series.as_str())?.parse().ok())
}

#[tokio::test]
async fn the_gauge_has_the_usage_of_the_fullest_group() {
    let mut api = with_one_upstream().await;
    api.pull_after_a_night_with(&image(1)).await;
    api.add_registry(&[1]).await;
    let numbers = 0..GROUP_RULES_MAX * 3 / 100;
    let rules: Vec<_> = numbers.map(|number| rule(&format!("deny corp.example/old{number}"))).collect();
    assert_eq!(api.admin().patch(RULES, json!({ "add": rules })).await.status, 200);

    // The first group has two registries, and the other has one.
    api.gateway.limits.registries_per_group = 2;
    api.gateway.limits.entries_per_group = 50;
    api.gateway.limits.configuration_per_group = 100;
    api.gateway.restart().await;
    eventually("the limits are measured", async || usage(&api, "registries").await == Some(100)).await;
    eventually("the rules are counted", async || usage(&api, "rules").await == Some(3)).await;

    assert_eq!(usage(&api, "webhooks").await, Some(0));
    assert!(usage(&api, "group_configuration").await > Some(100));
    for limit in ["cache_entries", "digests"] {
        let percent = usage(&api, limit).await.unwrap();
        assert!((1..80).contains(&percent), "{limit}: {percent}");
    }
}

#[tokio::test]
async fn automatic_upstreams_are_counted_for_each_client_and_group_and_in_all() {
    let mut api = with_one_upstream().await;
    assert_eq!(api.admin().patch("/api/v1/registries/1", json!({ "auto_upstreams": true })).await.status, 200);
    for number in 0..50 {
        let host = AutomaticHost::new(&format!("host-{number}.example").parse().unwrap()).unwrap();
        let settings = host.settings(if number < 40 { "token:shop" } else { "token:data" }.to_owned());
        let creation =
            Command::CreateAutomaticUpstream { registry: RegistryId(1), settings, limits: AutomaticLimits::DEFAULT };
        api.gateway.meta.propose(creation).await.unwrap();
    }

    api.gateway.restart().await;

    for (limit, percent) in
        [("client_automatic_upstreams", 20), ("group_automatic_upstreams", 5), ("automatic_upstreams", 1)]
    {
        eventually(limit, async || usage(&api, limit).await == Some(percent)).await;
    }
}

#[tokio::test]
async fn a_cache_that_has_filled_its_quota_is_not_near_a_limit() {
    let mut api = with_one_upstream().await;
    api.pull_after_a_night_with(&image(1)).await;
    let counts = api.gateway.meta.query(&EntryCountsQuery, Consistency::Local).await.unwrap();
    let entries = counts.0.iter().flat_map(|(_, count)| count.costs(GroupId(1))).map(|(_, cost)| cost).sum();

    api.gateway.limits.entries_per_group = entries;
    api.gateway.restart().await;

    eventually("the entries are measured", async || usage(&api, "cache_entries").await > Some(0)).await;
    assert!(usage(&api, "cache_entries").await < Some(80));
}
