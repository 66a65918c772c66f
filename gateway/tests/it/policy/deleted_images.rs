//! An image that its upstream has deleted during the cooldown is not served when the cooldown ends.

use roadstead_synthetic::registry::Fault;

use super::cooldowns::{with_held_image, with_strictly_held_image};
use super::helpers::{SHOP, image, with_one_upstream};
use crate::support::gateway::eventually;

#[tokio::test]
async fn a_held_image_that_was_deleted_and_corrected_is_never_served() {
    let office = with_held_image().await;
    office.world.upstream().remove("app", image(2).digest());
    assert_eq!(office.pull_after_a_night_with(&image(3)).await, image(1).digest());

    office.wait_days(2).await;
    assert_eq!(office.pull_as(SHOP, "app:1").await.digest(), image(1).digest());
    office.wait_days(1).await;
    assert_eq!(office.pull_as(SHOP, "app:1").await.digest(), image(3).digest());
}

#[tokio::test]
async fn a_deletion_just_before_the_end_of_the_cooldown_is_noticed_and_a_release_overrules_it() {
    let office = with_held_image().await;
    office.pull_after_a_night_with(&image(3)).await;
    office.world.upstream().remove("app", image(2).digest());
    office.wait_days(2).await;
    assert_eq!(office.pull_as(SHOP, "app:1").await.digest(), image(1).digest());

    office.release(&image(2)).await;
    assert_eq!(office.pull_as(SHOP, "app:1").await.digest(), image(2).digest());
}

#[tokio::test]
async fn a_held_image_is_not_served_if_only_its_tag_was_deleted() {
    let office = with_held_image().await;
    office.wait_days(2).await;
    office.wait(super::helpers::DAY * 9 / 10).await;
    office.pull_as(SHOP, "app:1").await;
    office.world.upstream().remove("app", "1");
    office.wait(super::helpers::DAY / 5).await;
    assert_eq!(office.pull_as(SHOP, "app:1").await.digest(), image(1).digest());
}

#[tokio::test]
async fn an_outage_keeps_the_older_image_but_does_not_take_back_a_confirmed_one() {
    let mut office = with_held_image().await;
    office.world.upstream().set_faults([Fault::status(503, "UNAVAILABLE")]);
    office.wait_days(3).await;
    assert_eq!(office.pull_as(SHOP, "app:1").await.digest(), image(1).digest());
    assert!(office.explained("app:1").await["steps"].to_string().contains("until the upstream confirms"));

    office.world.upstream().set_faults([]);
    office.wait_days(1).await;
    assert_eq!(office.pull_after_a_night_with(&image(2)).await, image(2).digest());
    eventually("the confirmation is recorded", async || {
        !office.explained("app:1").await["steps"].to_string().contains("until the upstream")
    })
    .await;
    office.world.upstream().set_faults([Fault::status(503, "UNAVAILABLE")]);
    office.world.restart().await;
    assert_eq!(office.pull_as(SHOP, "app:1").await.digest(), image(2).digest());
}

#[tokio::test]
async fn an_upstream_that_refuses_the_held_image_has_not_confirmed_it() {
    let office = with_held_image().await;
    office.world.upstream().set_faults([Fault::status(451, "DENIED")]);
    office.wait_days(3).await;
    assert_ne!(office.request_as(SHOP, "app/manifests/1").await.header("docker-content-digest"), image(2).digest());
}

#[tokio::test]
async fn a_strict_cooldown_refuses_an_image_that_the_upstream_has_deleted_and_rolled_back() {
    let office = with_strictly_held_image().await;
    office.world.upstream().remove("app", image(2).digest());
    office.pull_after_a_night_with(&image(1)).await;
    office.pull_as(SHOP, "app:1").await;
    office.wait_days(3).await;
    assert_eq!(office.by_digest(image(2).digest()).await.status, 403);
}

#[tokio::test]
async fn a_deleted_image_is_not_served_by_digest_although_no_client_has_pulled_its_tag_since() {
    let office = with_strictly_held_image().await;
    office.world.upstream().remove("app", image(2).digest());
    office.wait_days(4).await;
    assert_eq!(office.by_digest(image(2).images()[0].digest()).await.status, 403);
    assert_eq!(office.by_digest(image(2).digest()).await.status, 403);
}

#[tokio::test]
async fn a_digest_without_a_tag_is_confirmed_once_after_a_strict_cooldown() {
    let office = with_one_upstream().await;
    office.add_rule("cooldown ** 3d strict").await;
    let [kept, deleted] = [1, 2].map(image);
    for (tag, image) in [("1", &kept), ("2", &deleted)] {
        office.world.upstream().push("app", tag, image);
        assert_eq!(office.by_digest(image.digest()).await.status, 403);
    }
    office.world.upstream().remove("app", deleted.digest());
    office.wait_days(4).await;
    assert_eq!(office.by_digest(deleted.digest()).await.status, 403);
    assert_eq!(office.by_digest(kept.digest()).await.status, 200);
    office.world.upstream().set_faults([Fault::status(503, "UNAVAILABLE")]);
    assert_eq!(office.by_digest(kept.digest()).await.status, 200);
}
