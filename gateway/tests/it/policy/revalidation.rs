//! Rules and explanations while every pull revalidates its tag, and an unchanged tag is rarely recorded.

use std::time::Duration;

use roadstead_api::{Explanation, forecast};
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::metadata::MetaStoreExt as _;
use roadstead_proto::metadata::query::{Consistency, TagEntryQuery};
use roadstead_proto::time::Timestamp;
use roadstead_synthetic::registry::Fault;

use super::checks::with_a_passed_image;
use super::cooldowns::with_held_image;
use super::helpers::{DAY, SHOP, image, with_one_upstream};
use crate::support::api::ApiFixture;
use crate::support::gateway::eventually;

const TWO_SECONDS: Duration = Duration::from_secs(2);

async fn digest_after(api: &ApiFixture, pause: Duration) -> String {
    api.wait(pause).await;
    let digest = api.pull_as(SHOP, "app:1").await.digest();
    api.gateway.all_recorded().await;
    digest
}

async fn status_after(api: &ApiFixture, pause: Duration) -> u16 {
    api.wait(pause).await;
    let status = api.request_as(SHOP, "app/manifests/1").await.status.as_u16();
    api.gateway.all_recorded().await;
    status
}

async fn headline(api: &ApiFixture) -> String {
    let explained: Explanation = serde_json::from_value(api.explained("app:1").await).unwrap();
    forecast::headline(&explained, &|_| String::new()).0
}

async fn recorded_at(api: &ApiFixture) -> Timestamp {
    let query = TagEntryQuery::new(UpstreamId(1), &"app".parse().unwrap(), &"1".parse().unwrap());
    api.gateway.meta.query(&query, Consistency::Local).await.unwrap().unwrap().checked_at
}

#[tokio::test]
async fn a_cooldown_ends_on_time_between_two_recordings() {
    let api = with_held_image().await;

    assert_eq!(digest_after(&api, 3 * DAY - TWO_SECONDS).await, image(1).digest());
    assert_eq!(digest_after(&api, TWO_SECONDS).await, image(2).digest());
}

#[tokio::test]
async fn each_of_several_quick_pushes_is_checked_before_it_is_served() {
    let api = with_one_upstream().await;
    let worker = with_a_passed_image(&api).await;

    for seed in 2..5 {
        api.gateway.upstream().push("app", "1", &image(seed));
        assert_eq!(digest_after(&api, TWO_SECONDS).await, image(seed - 1).digest());

        worker.finish(&image(seed), true, &[]).await;
        eventually("the image is served", async || digest_after(&api, TWO_SECONDS).await == image(seed).digest()).await;
    }
}

#[tokio::test]
async fn a_pin_outlasts_a_push_and_a_deletion() {
    let api = with_one_upstream().await;
    api.pull_after_a_night_with(&image(1)).await;
    api.add_rule(&format!("pin corp.example/app:1 to {}", image(1).digest())).await;

    api.gateway.upstream().push("app", "1", &image(2));
    assert_eq!(digest_after(&api, TWO_SECONDS).await, image(1).digest());

    api.gateway.upstream().remove("app", "1");
    for _ in 0..3 {
        assert_eq!(digest_after(&api, DAY).await, image(1).digest());
    }
}

#[tokio::test]
async fn a_refused_tag_is_recorded_as_rarely_as_any_other_and_its_correction_is_served_at_once() {
    let api = with_one_upstream().await;
    api.pull_after_a_night_with(&image(1)).await;
    api.recall_without_hold(image(1).digest()).await;
    let first_recorded_at = recorded_at(&api).await;

    for _ in 0..5 {
        assert_eq!(status_after(&api, 10 * TWO_SECONDS).await, 403);
    }
    assert_eq!(recorded_at(&api).await, first_recorded_at);

    api.gateway.upstream().push("app", "1", &image(2));
    assert_eq!(digest_after(&api, TWO_SECONDS).await, image(2).digest());
}

#[tokio::test]
async fn a_deleted_tag_is_explained_as_pulls_find_it() {
    let api = with_one_upstream().await;
    api.pull_after_a_night_with(&image(1)).await;
    api.wait(TWO_SECONDS).await;
    assert_eq!(headline(&api).await, "is cached, and the next pull will revalidate it.");

    api.gateway.upstream().remove("app", "1");
    assert_eq!(status_after(&api, TWO_SECONDS).await, 404);
    api.wait(TWO_SECONDS).await;
    assert_eq!(headline(&api).await, "is no longer available at “first”.");

    api.gateway.upstream().set_faults([Fault::status(503, "UNAVAILABLE")]);
    assert_eq!(status_after(&api, TWO_SECONDS).await, 200);
    assert_eq!(headline(&api).await, "is cached, but “first” is failing.");
}

#[tokio::test]
async fn a_deleted_tag_under_a_cooldown_is_explained_as_served_for_a_day() {
    let api = with_held_image().await;
    api.gateway.upstream().remove("app", "1");

    assert_eq!(digest_after(&api, TWO_SECONDS).await, image(1).digest());
    assert_eq!(headline(&api).await, "is cached, but “first” no longer serves it.");

    assert_eq!(status_after(&api, DAY).await, 404);
    assert_eq!(headline(&api).await, "is no longer available at “first”.");
}

#[tokio::test]
async fn a_tag_is_not_explained_as_served_after_a_day_of_rejections() {
    let api = with_one_upstream().await;
    api.pull_after_a_night_with(&image(1)).await;
    api.gateway.upstream().set_faults([Fault::status(401, "UNAUTHORIZED").on_manifests()]);

    assert_eq!(status_after(&api, TWO_SECONDS).await, 200);
    assert_eq!(api.explained("app:1").await["freshness"], "stale");

    assert_ne!(status_after(&api, DAY).await, 200);
    api.wait(TWO_SECONDS).await;
    assert_eq!(api.explained("app:1").await["freshness"], "expired");
}
