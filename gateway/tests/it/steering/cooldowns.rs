//! A tag answers with the newest digest that has been known for long enough.

use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::command::Command;
use roadstead_synthetic::image::{Form, Image};
use roadstead_synthetic::index::Index;
use roadstead_synthetic::registry::Fault;
use serde_json::json;

use super::{DAY, SHOP, image};
use crate::management_api::ManagementWorld;
use crate::support::world::{Answer, eventually};

/// With a cooldown of three days, `app:1` has had image 1 for four days, and image 2 since today.
async fn with_held_image() -> ManagementWorld {
    let office = ManagementWorld::open().await;
    office.add_rule("cooldown ** 3d").await;
    office.pull_after_a_night_with(&image(1)).await;
    office.world.clock.advance(3 * DAY);
    assert_eq!(office.pull_after_a_night_with(&image(2)).await, image(1).digest());
    office
}

impl ManagementWorld {
    async fn by_digest(&self, digest: &str) -> Answer {
        self.request_as(SHOP, &format!("app/manifests/{digest}")).await
    }
}

#[tokio::test]
async fn over_weeks_of_nightly_images_no_pull_fails_and_only_the_first_is_young() {
    let mut office = ManagementWorld::open().await;
    office.add_rule("cooldown app 3d").await;
    let outage = 12..17;
    // The nights whose image Roadstead has seen.
    let mut seen: Vec<u64> = Vec::new();
    for night in 1..=28 {
        let pulled = if outage.contains(&night) {
            office.world.upstream().set_faults([Fault::status(503, "UNAVAILABLE")]);
            office.world.clock.advance(DAY);
            office.pull_as(SHOP, "app:1").await.digest()
        } else {
            office.world.upstream().set_faults([]);
            // The upstream keeps only its newest image.
            office.world.upstream().clear();
            seen.push(night);
            office.pull_after_a_night_with(&image(night)).await
        };
        let is_served = |earlier: u64| earlier == 1 || earlier + 3 <= night;
        assert_eq!(
            pulled,
            image(seen.iter().copied().rfind(|earlier| is_served(*earlier)).unwrap()).digest(),
            "night {night}"
        );
        let images: Vec<_> =
            seen.iter().map(|earlier| (image(*earlier), if is_served(*earlier) { 200 } else { 403 })).collect();
        let manifests =
            images.iter().flat_map(|(image, status)| [(image.digest(), status), (image.images()[0].digest(), status)]);
        let check = async |(digest, status): (&str, &u16)| {
            assert_eq!(office.by_digest(digest).await.status, *status, "night {night}")
        };
        futures::future::join_all(manifests.map(check)).await;
        if night % 7 == 0 {
            office.world.restart().await;
        }
    }
}

#[tokio::test]
async fn a_held_digest_and_its_platforms_are_refused_with_their_time_and_layers_are_not() {
    let office = with_held_image().await;
    let held = image(2);
    // The second platform has not been downloaded.
    for digest in [held.digest(), held.images()[0].digest(), held.images()[1].digest()] {
        let refused = office.by_digest(digest).await;
        assert!(refused.status == 403 && refused.message().contains("held until 1970-01-09T00:16:40Z"), "{refused:?}");
        assert!(office.explained(&format!("app@{digest}")).await["refused"].as_str().unwrap().contains("held until"));
    }
    assert_eq!(
        office.request_as(SHOP, &format!("app/blobs/{}", held.images()[0].layers()[0].digest())).await.status,
        200
    );
    assert_eq!(office.by_digest(image(1).images()[1].digest()).await.status, 200, "a new platform of the old image");

    let explained = office.explained("app:1").await;
    assert_eq!(
        [&explained["digest"], &explained["history"][0]["held_until"]],
        [image(1).digest(), "1970-01-09T00:16:40.000Z"]
    );
    assert!(explained["steps"].to_string().contains("is held until 1970-01-09T00:16:40Z"), "{explained}");
}

#[tokio::test]
async fn the_first_digest_of_a_tag_is_served_and_reported_although_another_tag_holds_it() {
    let office = with_held_image().await;
    office.world.upstream().retag("app", "1.1", image(2).digest());
    let first = office.pull_as(SHOP, "app:1.1").await;
    assert!(first.header("warning").contains("this image is new, and no older one is known"), "{first:?}");
    assert_eq!(office.audited("kind=pull&image=app:1.1", "warning").await[0]["digest"], image(2).digest());

    office.world.upstream().push("app", "unpulled", &image(3));
    assert!(office.by_digest(image(3).digest()).await.header("warning").contains("this image is new"));
}

#[tokio::test]
async fn a_strict_cooldown_refuses_new_tags_and_unknown_digests_but_no_signature() {
    let office = ManagementWorld::open().await;
    office.add_rule("cooldown ** 3d strict").await;
    let signature = Image::artifact(7, "application/vnd.example.signature", image(1).manifest(), 10);
    office.world.upstream().push("app", "1", &image(1));
    office.world.upstream().push("app", "unpulled", &image(2));
    office.world.upstream().push("app", "signature", &signature);
    assert!(office.request_as(SHOP, "app/manifests/1").await.message().contains("held until 1970-01-04T00:16:40Z"));
    assert_eq!(office.by_digest(image(2).digest()).await.status, 403);
    assert_eq!(office.by_digest(signature.digest()).await.status, 200);

    office.add_rule(&format!("release app@{}", image(2).digest())).await;
    assert_eq!(office.by_digest(image(2).images()[0].digest()).await.status, 200, "the platform of a released index");
    office.until_recorded(&image(1)).await;
    office.world.clock.advance(3 * DAY);
    assert_eq!(office.pull_as(SHOP, "app:1").await.digest(), image(1).digest());
}

#[tokio::test]
async fn the_platforms_of_an_untagged_index_are_served_when_its_strict_cooldown_has_ended() {
    let office = ManagementWorld::open().await;
    office.add_rule("cooldown ** 3d strict").await;
    office.world.upstream().push("app", "unpulled", &image(1));
    assert_eq!(office.by_digest(image(1).digest()).await.status, 403);
    eventually("the index is recorded", async || {
        office.explained(&format!("app@{}", image(1).digest())).await["stored"] == true
    })
    .await;
    office.world.clock.advance(3 * DAY);
    assert_eq!(office.pull_as(SHOP, &format!("app:{}", image(1).digest())).await.digest(), image(1).digest());
}

#[tokio::test]
async fn a_released_image_is_served_at_once_and_the_audit_log_says_who_released_it() {
    let office = with_held_image().await;
    let release = format!("release app@{}", image(2).digest());
    office.add_rule(&release).await;
    assert_eq!(office.pull_as(SHOP, "app:1").await.digest(), image(2).digest());
    let record = &office.audited("kind=change", "rules").await[0];
    assert_eq!(record["principal"]["name"], "rst_maintainer");
    assert_eq!(record["rules"]["added"], json!([format!("{release} until 1970-01-10")]));
}

#[tokio::test]
async fn the_served_and_the_held_image_are_not_evicted_while_one_is_held() {
    let office = with_held_image().await;
    office.evict_all().await;
    assert!(office.is_stored(&image(1)).await && office.is_stored(&image(2)).await);
    office.world.clock.advance(3 * DAY);
    office.evict_all().await;
    assert!(!office.is_stored(&image(1)).await && !office.is_stored(&image(2)).await);
}

#[tokio::test]
async fn a_purge_ends_no_cooldown_even_if_the_older_image_is_gone() {
    let mut office = with_held_image().await;
    let purge = async |office: &mut ManagementWorld| {
        office.world.meta.propose(Command::PurgeUpstream(UpstreamId(1))).await.unwrap();
        office.world.restart().await;
    };
    purge(&mut office).await;
    assert_eq!(office.pull_as(SHOP, "app:1").await.digest(), image(1).digest());

    office.world.upstream().remove("app", image(1).digest());
    purge(&mut office).await;
    let refused = office.request_as(SHOP, "app/manifests/1").await;
    assert!(refused.status == 403 && refused.message().contains("roadstead tag release"), "{refused:?}");
}

#[tokio::test]
async fn a_platform_that_the_old_image_shares_with_the_held_one_is_served() {
    let office = with_held_image().await;
    let mixed = Index::new(Form::Oci, vec![image(3).images()[0].clone(), image(1).images()[1].clone()]);
    office.pull_after_a_night_with(&mixed).await;
    assert_eq!(office.by_digest(mixed.images()[1].digest()).await.status, 200);
    assert_eq!(office.by_digest(mixed.images()[0].digest()).await.status, 403);
}

#[tokio::test]
async fn a_cooldown_applies_again_after_an_exception_with_an_end() {
    let office = with_held_image().await;
    office.add_rule("cooldown ** 0s until 1970-01-07").await;
    assert_eq!(office.pull_as(SHOP, "app:1").await.digest(), image(2).digest());
    office.world.clock.advance(DAY);
    assert_eq!(office.pull_as(SHOP, "app:1").await.digest(), image(1).digest());
}

#[tokio::test]
async fn deleting_a_tag_from_the_cache_does_not_release_its_held_image() {
    let mut office = with_held_image().await;
    let purged =
        office.admin().post("/api/v1/upstreams/1/purge_image", json!({ "image": "app", "reference": "1" })).await;
    assert_eq!(purged.status, 200, "{}", purged.body);
    assert!(!office.is_stored(&image(2)).await);
    office.world.restart().await;
    assert_eq!(office.pull_as(SHOP, "app:1").await.digest(), image(1).digest());
}
