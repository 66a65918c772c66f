//! Hazards concern the images in use, whatever the statistics say.

use roadstead_proto::clock::Clock as _;
use roadstead_proto::configuration::registry::{RegistryId, UpstreamId};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::records::statistics::{Counts, Series, StatisticsRow};
use roadstead_proto::time::DAY;

use crate::support::api::ApiFixture;
use crate::support::gateway::GatewayFixture;

/// A gateway whose Docker Hub served `library/app:1` to a project of the team `shop` this many days ago.
async fn with_a_pull(days_ago: u32) -> ApiFixture {
    let mut gateway = GatewayFixture::as_docker_hub().await;
    gateway.stop().await;
    gateway.clock.advance(DAY);

    let counts = Counts { lookups: 1, last_pulled_at: Some(gateway.clock.now()), ..Counts::default() };
    let pull = StatisticsRow {
        series: Series::Digests,
        registry: Some(RegistryId(1)),
        upstream: Some(UpstreamId(1)),
        repository: "library/app".parse().ok(),
        tag: "1".parse().ok(),
        digest: Some(Digest::sha256(b"image")),
        account: Some("job:shop/web".to_owned()),
        counts,
        ..StatisticsRow::default()
    };
    gateway.meta.propose(Command::RecordStatistics(vec![pull])).await.unwrap();

    gateway.clock.advance(days_ago * DAY);
    gateway.start_again().await;
    ApiFixture::over(gateway).await
}

async fn is_hazard(api: &ApiFixture, rule: &str) -> bool {
    let trial = api.admin().get(&format!("/api/v1/groups/default/rules/trial?rule={rule}")).await;
    !trial.body["hazards"].as_array().unwrap_or_else(|| panic!("{trial:?}")).is_empty()
}

#[tokio::test]
async fn an_image_is_in_use_for_90_days() {
    for (days_ago, expected) in [(89, true), (91, false)] {
        assert_eq!(is_hazard(&with_a_pull(days_ago).await, "deny **").await, expected, "{days_ago}");
    }
}

#[tokio::test]
async fn a_rule_for_a_team_is_a_hazard_only_if_that_team_uses_the_image() {
    let api = with_a_pull(0).await;
    assert!(is_hazard(&api, "deny ** for shop").await);
    assert!(!is_hazard(&api, "deny ** for data").await);
}

#[tokio::test]
async fn full_records_do_not_turn_a_rule_for_unused_images_into_a_hazard() {
    let api = with_a_pull(0).await;
    // Rows without labels are what remains of pulls that found no room.
    let lost = |series: Series| StatisticsRow {
        start: api.gateway.clock.now(),
        series,
        registry: Some(RegistryId(1)),
        counts: Counts { pulls: 1, ..Counts::default() },
        ..StatisticsRow::default()
    };
    let rows = vec![lost(Series::Images), lost(Series::Digests)];
    api.gateway.meta.propose(Command::RecordStatistics(rows)).await.unwrap();

    assert!(!is_hazard(&api, "deny docker.io/unused/**").await);
    assert!(!is_hazard(&api, "deny docker.io/unused/** for data").await);
    assert!(is_hazard(&api, "deny ** for data").await, "the team's pull may be among the lost ones");
}
