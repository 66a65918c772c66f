//! An image that its upstream has deleted during the cooldown is not served when the cooldown ends.

use roadstead_synthetic::registry::Fault;

use super::cooldowns::{with_held_image, with_strictly_held_image};
use super::helpers::{SHOP, image, with_one_upstream};
use crate::support::gateway::eventually;

#[tokio::test]
async fn a_held_image_that_was_deleted_and_corrected_is_never_served() {
    let api = with_held_image().await;
    api.gateway.upstream().remove("app", image(2).digest());
    assert_eq!(api.pull_after_a_night_with(&image(3)).await, image(1).digest());

    api.wait_days(2).await;
    assert_eq!(api.pull_as(SHOP, "app:1").await.digest(), image(1).digest());
    api.wait_days(1).await;
    assert_eq!(api.pull_as(SHOP, "app:1").await.digest(), image(3).digest());
}

#[tokio::test]
async fn a_deletion_just_before_the_end_of_the_cooldown_is_noticed_and_a_release_overrules_it() {
    let api = with_held_image().await;
    api.pull_after_a_night_with(&image(3)).await;
    api.gateway.upstream().remove("app", image(2).digest());
    api.wait_days(2).await;
    assert_eq!(api.pull_as(SHOP, "app:1").await.digest(), image(1).digest());

    api.release(&image(2)).await;
    assert_eq!(api.pull_as(SHOP, "app:1").await.digest(), image(2).digest());
}

#[tokio::test]
async fn a_held_image_is_not_served_if_only_its_tag_was_deleted() {
    let api = with_held_image().await;
    api.wait_days(2).await;
    api.wait(super::helpers::DAY * 9 / 10).await;
    api.pull_as(SHOP, "app:1").await;
    api.gateway.upstream().remove("app", "1");
    api.wait(super::helpers::DAY / 5).await;
    assert_eq!(api.pull_as(SHOP, "app:1").await.digest(), image(1).digest());
}

#[tokio::test]
async fn an_outage_keeps_the_older_image_but_does_not_take_back_a_confirmed_one() {
    let mut api = with_held_image().await;
    api.gateway.upstream().set_faults([Fault::status(503, "UNAVAILABLE")]);
    api.wait_days(3).await;
    assert_eq!(api.pull_as(SHOP, "app:1").await.digest(), image(1).digest());
    assert!(api.explained("app:1").await["steps"].to_string().contains("until the upstream confirms"));

    api.gateway.upstream().set_faults([]);
    api.wait_days(1).await;
    assert_eq!(api.pull_after_a_night_with(&image(2)).await, image(2).digest());
    eventually("the confirmation is recorded", async || {
        !api.explained("app:1").await["steps"].to_string().contains("until the upstream")
    })
    .await;
    api.gateway.upstream().set_faults([Fault::status(503, "UNAVAILABLE")]);
    api.gateway.restart().await;
    assert_eq!(api.pull_as(SHOP, "app:1").await.digest(), image(2).digest());
}

#[tokio::test]
async fn an_upstream_that_refuses_the_held_image_has_not_confirmed_it() {
    let api = with_held_image().await;
    api.gateway.upstream().set_faults([Fault::status(451, "DENIED")]);
    api.wait_days(3).await;
    assert_ne!(api.request_as(SHOP, "app/manifests/1").await.header("docker-content-digest"), image(2).digest());
}

#[tokio::test]
async fn a_strict_cooldown_refuses_an_image_that_the_upstream_has_deleted_and_rolled_back() {
    let api = with_strictly_held_image().await;
    api.gateway.upstream().remove("app", image(2).digest());
    api.pull_after_a_night_with(&image(1)).await;
    api.pull_as(SHOP, "app:1").await;
    api.wait_days(3).await;
    assert_eq!(api.by_digest(image(2).digest()).await.status, 403);
}

#[tokio::test]
async fn a_deleted_image_is_not_served_by_digest_although_no_client_has_pulled_its_tag_since() {
    let api = with_strictly_held_image().await;
    api.gateway.upstream().remove("app", image(2).digest());
    api.wait_days(4).await;
    assert_eq!(api.by_digest(image(2).images()[0].digest()).await.status, 403);
    assert_eq!(api.by_digest(image(2).digest()).await.status, 403);
}

#[tokio::test]
async fn a_digest_without_a_tag_is_confirmed_once_after_a_strict_cooldown() {
    let api = with_one_upstream().await;
    api.add_rule("cooldown ** 3d strict").await;
    let [kept, deleted] = [1, 2].map(image);
    for (tag, image) in [("1", &kept), ("2", &deleted)] {
        api.gateway.upstream().push("app", tag, image);
        assert_eq!(api.by_digest(image.digest()).await.status, 403);
    }
    api.gateway.upstream().remove("app", deleted.digest());
    api.wait_days(4).await;
    assert_eq!(api.by_digest(deleted.digest()).await.status, 403);
    assert_eq!(api.by_digest(kept.digest()).await.status, 200);
    api.gateway.upstream().set_faults([Fault::status(503, "UNAVAILABLE")]);
    assert_eq!(api.by_digest(kept.digest()).await.status, 200);
}
