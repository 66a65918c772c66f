//! A recall holds the repository: its tags get no new images until a person ends the hold.

use std::time::Duration;

use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::limits::NOT_HERE_TTL;
use roadstead_synthetic::image::Form;
use roadstead_synthetic::index::Index;
use roadstead_synthetic::registry::Fault;
use serde_json::{Value, json};

use super::checks::{fail_a_new_image, with_a_passed_image};
use super::cooldowns::with_held_image;
use super::helpers::{DAY, DECISIONS, HOLDS, SHOP, image, with_one_upstream};
use super::recalls::{platform, with_poison};
use crate::support::api::ApiFixture;
use crate::support::gateway::eventually;

const APP: &str = "corp.example/app";
/// Separates two events. The clock stands still otherwise, and events of the same millisecond have no order.
const MOMENT: Duration = Duration::from_secs(1);

/// Holds and waiting images. Images are named by their seeds.
impl ApiFixture {
    /// The image that a tag of `app` serves, or `None` if it is refused.
    async fn served(&self, tag: &str) -> Option<u64> {
        let answer = self.by_digest(tag).await;
        if answer.status == 403 {
            return None;
        }
        assert_eq!(answer.status, 200, "{answer:?}");
        Some((1..10).find(|seed| image(*seed).digest() == answer.digest()).unwrap())
    }

    /// Points a tag of `app` to an image, and returns what the tag serves a day later.
    async fn served_after_push(&self, tag: &str, seed: u64) -> Option<u64> {
        self.gateway.all_recorded().await;
        self.gateway.upstream().push("app", tag, &image(seed));
        self.wait(DAY).await;

        let served = self.served(tag).await;
        self.until_recorded_at(UpstreamId(1), &format!("app:{tag}"), image(seed).digest()).await;
        served
    }

    /// Holds `app` by recalling an image that nobody has seen.
    async fn hold_app(&self, seed: u64) {
        self.recall(&format!("{APP}@{}", image(seed).digest())).await;
    }

    async fn accept_app(&self) {
        self.wait(MOMENT).await;
        self.accept(APP).await;
    }

    async fn review_app(&self) -> Value {
        self.gateway.all_recorded().await;
        self.wait(MOMENT).await;
        let review = self.admin().post(&format!("{HOLDS}/review"), json!({ "repository": APP })).await;
        assert_eq!(review.status, 200, "{}", review.body);
        review.body
    }

    async fn held_repositories(&self) -> Vec<Value> {
        column(&self.admin().get(HOLDS).await.body, "name")
    }

    async fn recall_in_all_groups(&self, digest: &str) {
        let recall = json!({ "digests": [digest], "reason": "it is poisoned", "all_groups": true });
        assert_eq!(self.admin().post(&format!("{DECISIONS}/recall"), recall).await.status, 200);
    }
}

fn column(rows: &Value, field: &str) -> Vec<Value> {
    rows.as_array().unwrap().iter().map(|row| row[field].clone()).collect()
}

/// `app:1` serves image 1, because image 2 is recalled and image 3 is waiting.
async fn with_waiting_image() -> ApiFixture {
    let api = with_poison().await;
    api.recall(image(2).digest()).await;
    assert_eq!(api.served_after_push("1", 3).await, Some(1));
    api
}

#[tokio::test]
async fn the_next_push_waits_until_the_repository_is_accepted() {
    let api = with_waiting_image().await;
    assert_eq!(api.explained("app:1").await["history"][0]["awaits_acceptance"], true);
    api.reader().post(&format!("{HOLDS}/accept"), json!({ "repository": APP })).await.forbidden();

    api.accept_app().await;

    assert_eq!(api.served("1").await, Some(3));
    assert_eq!(api.served_after_push("1", 4).await, Some(4));
    assert_eq!(api.served(image(2).digest()).await, None);
    let again = api.maintainer().post(&format!("{HOLDS}/accept"), json!({ "repository": APP })).await;
    again.refused("repository", "is not held");
}

#[tokio::test]
async fn a_hold_ends_when_its_last_recall_is_undone() {
    let api = with_waiting_image().await;
    api.hold_app(9).await;

    for (undone, expected) in [(2, 2), (9, 3)] {
        api.wait(MOMENT).await;
        api.judge("undo", json!({ "digests": [image(undone).digest()] })).await;
        assert_eq!(api.served("1").await, Some(expected));
    }
}

#[tokio::test]
async fn repeating_an_admins_recall_in_one_group_releases_nothing() {
    let api = with_poison().await;
    api.recall_in_all_groups(image(2).digest()).await;
    assert_eq!(api.served_after_push("1", 3).await, Some(1));

    let effects = api.recall(image(2).digest()).await;

    assert_eq!(api.served("1").await, Some(1));
    assert!(!effects["tags"].to_string().contains(image(3).digest()), "{effects}");
}

#[tokio::test]
async fn recalling_the_index_after_its_platform_releases_nothing() {
    let api = with_poison().await;
    api.recall(&platform(&image(2), 0)).await;
    assert_eq!(api.served_after_push("1", 3).await, Some(1));

    api.recall(image(2).digest()).await;

    assert_eq!(api.served("1").await, Some(1));
}

#[tokio::test]
async fn recalling_the_last_good_image_releases_nothing() {
    let api = with_waiting_image().await;

    api.recall(image(1).digest()).await;

    assert_eq!(api.served("1").await, None);
}

#[tokio::test]
async fn an_image_that_a_pin_has_withheld_waits_whatever_becomes_of_the_pin() {
    let api = with_poison().await;
    let pin = format!("pin {APP}:1 to {}", image(2).digest());
    api.add_rule(&pin).await;
    assert_eq!(api.served_after_push("1", 3).await, Some(2));
    api.wait(MOMENT).await;

    api.recall(image(2).digest()).await;
    assert_eq!(api.served("1").await, Some(1));

    api.remove_rule(&pin).await;
    assert_eq!(api.served("1").await, Some(1));

    api.accept_app().await;
    assert_eq!(api.served("1").await, Some(3));
}

#[tokio::test]
async fn an_image_that_a_pin_has_rolled_back_waits_after_the_pin_is_removed() {
    for in_all_groups in [false, true] {
        let api = with_one_upstream().await;
        assert_eq!(api.admin().patch("/api/v1/upstreams/1", json!({ "stands_for": "ghcr.io" })).await.status, 200);
        for seed in 1..=3 {
            assert_eq!(api.served_after_push("1", seed).await, Some(seed));
        }
        let pin = format!("pin ghcr.io/app:1 to {}", image(1).digest());
        api.add_rule(&pin).await;
        api.wait(MOMENT).await;
        if in_all_groups {
            api.recall_in_all_groups(image(3).digest()).await;
        } else {
            api.recall(image(3).digest()).await;
        }

        api.remove_rule(&pin).await;
        assert_eq!(api.served("1").await, Some(1));

        api.judge("release", json!({ "images": [format!("ghcr.io/app@{}", image(2).digest())] })).await;
        assert_eq!(api.served("1").await, Some(2));
    }
}

#[tokio::test]
async fn an_image_with_many_tags_is_served_only_under_those_that_have_served_it() {
    let mut api = with_one_upstream().await;
    assert_eq!(api.served_after_push("1", 1).await, Some(1));
    let tags: Vec<_> = (0..12).map(|number| format!("build-{number}")).collect();
    for tag in &tags {
        assert_eq!(api.served_after_push(tag, 2).await, Some(2));
    }
    api.gateway.upstream().push("app", "1", &image(2));
    api.maintainer().post("/api/v1/registries/1/warm_up", json!({ "images": ["app:1"] })).await;
    api.until_recorded(&image(2)).await;
    api.gateway.restart().await;
    api.wait(MOMENT).await;

    api.hold_app(9).await;

    assert_eq!(api.served("1").await, Some(1));
    for tag in &tags {
        assert_eq!(api.served(tag).await, Some(2), "{tag}");
    }
}

#[tokio::test]
async fn an_image_that_a_rule_has_withheld_waits_after_the_rule_is_removed() {
    let api = with_poison().await;
    let rule = format!("require {APP} passes signed");
    api.add_rule(&rule).await;
    api.release(&image(2)).await;
    assert_eq!(api.served_after_push("1", 3).await, Some(2));
    api.wait(MOMENT).await;
    api.hold_app(9).await;

    api.remove_rule(&rule).await;

    assert_eq!(api.served("1").await, Some(2));
}

#[tokio::test]
async fn an_image_that_only_a_warm_up_has_fetched_waits() {
    let api = with_poison().await;
    api.gateway.upstream().push("app", "1", &image(3));
    api.maintainer().post("/api/v1/registries/1/warm_up", json!({ "images": ["app:1"] })).await;
    api.until_recorded(&image(3)).await;
    api.wait(MOMENT).await;

    api.recall(image(2).digest()).await;

    assert_eq!(api.served("1").await, Some(1));
}

#[tokio::test]
async fn a_hold_covers_all_tags_but_neither_digests_nor_signatures() {
    let api = with_poison().await;
    assert_eq!(api.served_after_push("latest", 4).await, Some(4));
    api.recall(image(2).digest()).await;

    assert_eq!(api.served_after_push("latest", 3).await, Some(4));
    assert_eq!(api.served_after_push("new", 3).await, None);
    assert_eq!(api.served_after_push("copy", 1).await, None, "the tag had not served it before");
    assert_eq!(api.by_digest("missing").await.status, 404);

    assert_eq!(api.served(image(3).digest()).await, Some(3));
    let signature_tag = format!("{}.sig", image(3).digest().replace(':', "-"));
    api.gateway.upstream().push("app", &signature_tag, &image(5).images()[0]);
    assert_eq!(api.by_digest(&signature_tag).await.status, 200);
}

#[tokio::test]
async fn a_recall_without_a_hold_starts_none_and_ends_none() {
    let api = with_poison().await;
    assert_eq!(api.recall_without_hold(image(2).digest()).await["holds"], json!([]));
    assert_eq!(api.served_after_push("1", 3).await, Some(3));

    api.recall(image(3).digest()).await;
    assert_eq!(api.served_after_push("1", 4).await, Some(1));

    api.recall_without_hold(image(3).digest()).await;
    assert_eq!(api.served("1").await, Some(1));
}

#[tokio::test]
async fn a_tag_without_an_earlier_image_is_refused_with_the_way_out_and_rechecked_soon() {
    let api = with_one_upstream().await;
    api.pull_after_a_night_with(&image(1)).await;
    api.recall(image(1).digest()).await;

    api.gateway.upstream().push("app", "1", &image(2));
    api.wait(NOT_HERE_TTL).await;
    let message = api.by_digest("1").await.message();
    assert!(
        message.contains("it is poisoned") && message.contains("roadstead image accept corp.example/app"),
        "{message}"
    );
    api.until_recorded(&image(2)).await;

    api.accept_app().await;
    assert_eq!(api.served("1").await, Some(2));
}

#[tokio::test]
async fn a_repository_is_held_once_when_the_recalled_digest_first_appears_in_it() {
    let mut api = with_one_upstream().await;
    assert_eq!(api.recall(image(2).digest()).await["holds"], json!([]));
    assert_eq!(api.served_after_push("1", 1).await, Some(1));
    let pullers = async || api.maintainer().get("/api/v1/pullers").await.body.to_string();
    eventually("the pull is counted", async || pullers().await.contains(SHOP)).await;

    assert_eq!(api.served_after_push("1", 2).await, Some(1));
    eventually("the repository is held", async || api.held_repositories().await == [APP]).await;
    assert_eq!(api.served_after_push("1", 3).await, Some(1));

    api.accept_app().await;
    api.evict_all().await;
    api.gateway.restart().await;
    assert_eq!(api.served_after_push("again", 2).await, None);
    assert_eq!(api.served_after_push("1", 4).await, Some(4));
}

#[tokio::test]
async fn a_recall_holds_the_repository_that_it_names() {
    let api = with_one_upstream().await;

    let effects = api.recall(&format!("{APP}@{}", image(2).digest())).await;

    assert_eq!(column(&effects["holds"], "name"), [APP]);
    assert_eq!(api.served_after_push("1", 3).await, None);
}

#[tokio::test]
async fn a_recall_holds_the_repository_from_which_an_evicted_digest_was_pulled() {
    let api = with_poison().await;
    let pullers = async || api.maintainer().get("/api/v1/pullers").await.body.to_string();
    eventually("the pull is counted", async || pullers().await.contains(image(2).digest())).await;
    api.evict_all().await;

    let effects = api.recall(image(2).digest()).await;

    assert_eq!(effects["uncached"], json!([image(2).digest()]));
    assert_eq!(api.served_after_push("new", 3).await, None);
}

#[tokio::test]
async fn a_copy_in_another_repository_does_not_keep_an_evicted_digest_from_holding_its_own() {
    let mut api = with_poison().await;
    let pullers = async || api.maintainer().get("/api/v1/pullers").await.body.to_string();
    eventually("the pull is counted", async || pullers().await.contains(image(2).digest())).await;
    api.evict_all().await;
    api.gateway.restart().await;
    api.gateway.upstream().push("decoy", "1", &image(2));
    api.pull_as(SHOP, "decoy:1").await;
    api.until_recorded_at(UpstreamId(1), "decoy:1", image(2).digest()).await;

    let effects = api.recall(image(2).digest()).await;

    assert_eq!(column(&effects["holds"], "name"), [APP, "corp.example/decoy"]);
}

#[tokio::test]
async fn a_crafted_index_gets_no_other_repository_held() {
    let api = with_one_upstream().await;
    api.gateway.upstream().push("other", "1", &image(1));
    api.pull_as(SHOP, "other:1").await;
    api.until_recorded_at(UpstreamId(1), "other:1", image(1).digest()).await;
    let crafted = Index::new(Form::Oci, vec![image(1).images()[0].clone(), image(2).images()[1].clone()]);
    api.pull_after_a_night_with(&crafted).await;

    api.recall(crafted.digest()).await;

    api.gateway.upstream().push("other", "1", &image(3));
    api.wait(DAY).await;
    assert_eq!(api.pull_as(SHOP, "other:1").await.digest(), image(3).digest());
    assert_eq!(api.held_repositories().await, [APP]);
}

#[tokio::test]
async fn an_image_in_its_cooldown_keeps_waiting() {
    let api = with_held_image().await;
    api.hold_app(9).await;

    api.wait_days(4).await;
    assert_eq!(api.served("1").await, Some(1));

    api.accept_app().await;
    assert_eq!(api.served("1").await, Some(2));
}

#[tokio::test]
async fn an_image_that_passes_its_check_during_the_hold_keeps_waiting() {
    let api = with_one_upstream().await;
    let worker = with_a_passed_image(&api).await;
    fail_a_new_image(&api, &worker).await;
    api.hold_app(9).await;

    api.wait(Duration::from_mins(1)).await;
    worker.finish(&image(2), true, &[]).await;
    eventually("the pass is known", async || api.served(image(2).digest()).await.is_some()).await;
    assert_eq!(api.served("1").await, Some(1));

    api.accept_app().await;
    assert_eq!(api.served("1").await, Some(2));
}

#[tokio::test]
async fn a_release_or_a_pin_lets_one_image_through_and_the_hold_stays() {
    let api = with_waiting_image().await;

    api.release(&image(3)).await;
    assert_eq!(api.served("1").await, Some(3));
    assert_eq!(api.served_after_push("1", 4).await, Some(3));

    api.add_rule(&format!("pin {APP}:1 to {}", image(4).digest())).await;
    assert_eq!(api.served("1").await, Some(4));
    assert_eq!(api.served_after_push("new", 4).await, None);
}

#[tokio::test]
async fn an_image_that_waited_is_not_served_until_the_upstream_confirms_it() {
    let api = with_waiting_image().await;
    api.gateway.upstream().set_faults([Fault::status(503, "UNAVAILABLE")]);

    api.accept_app().await;
    assert_eq!(api.served("1").await, Some(1));

    api.gateway.upstream().set_faults([]);
    api.wait(DAY).await;
    eventually("the image is confirmed", async || api.served("1").await == Some(3)).await;
}

#[tokio::test]
async fn an_image_that_waited_is_no_fallback_while_the_correction_is_in_its_cooldown() {
    let api = with_waiting_image().await;
    api.add_rule("cooldown corp.example/app 3d").await;
    api.wait_days(4).await;
    assert_eq!(api.served("1").await, Some(1));
    assert_eq!(api.served_after_push("1", 4).await, Some(1));

    api.accept_app().await;
    assert_eq!(api.served("1").await, Some(1));
    assert_eq!(api.explained("app:1").await["history"][1]["awaits_confirmation"], true);

    api.wait_days(3).await;
    assert_eq!(api.served("1").await, Some(4));
}

#[tokio::test]
async fn a_tag_is_revalidated_after_the_hold_whatever_its_ttl() {
    for seconds in [0, 1, 3600] {
        let api = with_waiting_image().await;
        let changed = api.admin().patch("/api/v1/upstreams/1", json!({ "ttl_seconds": seconds })).await;
        assert_eq!(changed.status, 200, "{changed:?}");
        api.wait(MOMENT).await;
        assert_eq!(api.served("1").await, Some(1));

        api.accept_app().await;

        assert_eq!(api.served("1").await, Some(3), "a TTL of {seconds} seconds");
    }
}

#[tokio::test]
async fn an_image_that_waited_does_not_get_through_by_being_pushed_again_during_a_second_hold() {
    let api = with_waiting_image().await;
    assert_eq!(api.served_after_push("1", 4).await, Some(1));
    api.accept_app().await;
    assert_eq!(api.pull_after_a_night_with(&image(5)).await, image(5).digest());

    api.hold_app(9).await;

    assert_eq!(api.served_after_push("1", 3).await, Some(5));
    assert_eq!(api.served_after_push("1", 6).await, Some(5));
    api.gateway.upstream().set_faults([Fault::status(503, "UNAVAILABLE")]);
    api.accept_app().await;
    assert_eq!(api.served("1").await, Some(5));
}

#[tokio::test]
async fn a_hold_outlasts_an_eviction_a_restart_and_a_metadata_outage() {
    let mut api = with_waiting_image().await;
    api.evict_all().await;
    api.gateway.restart().await;
    assert_eq!(api.served("1").await, Some(1));

    api.gateway.meta.set_outage(true);
    api.gateway.upstream().push("app", "new", &image(4));

    assert_eq!(api.served("1").await, Some(1));
    assert_ne!(api.by_digest("new").await.status, 200);
}

#[tokio::test]
async fn deleting_the_repository_from_the_cache_does_not_end_its_hold() {
    let mut api = with_waiting_image().await;

    let deleted = api.maintainer().post("/api/v1/upstreams/1/purge_image", json!({ "image": "app" })).await;
    assert_eq!(deleted.status, 200, "{deleted:?}");
    api.gateway.restart().await;

    assert_ne!(api.served("1").await, Some(3));
    assert_eq!(api.held_repositories().await, [APP]);
}

#[tokio::test]
async fn only_an_admin_ends_a_hold_in_all_groups_and_other_groups_do_not_learn_its_name() {
    let api = with_one_upstream().await;
    assert_eq!(api.admin().patch("/api/v1/upstreams/1", json!({ "stands_for": "ghcr.io" })).await.status, 200);
    api.pull_after_a_night_with(&image(1)).await;
    api.recall_in_all_groups(image(1).digest()).await;
    assert_eq!(api.held_repositories().await, ["ghcr.io/app"]);

    for path in ["/api/v1/groups/2/holds", "/api/v1/attention"] {
        let answer = api.other_maintainer().get(path).await;
        assert!(answer.status == 200 && !answer.body.to_string().contains("ghcr.io/app"), "{answer:?}");
    }

    let path = format!("{HOLDS}/accept");
    let accept = |all_groups: bool| json!({ "repository": "ghcr.io/app", "all_groups": all_groups });
    let reason = "is held in all groups, so only an admin can accept it, with --all-groups";
    api.maintainer().post(&path, accept(false)).await.refused("repository", reason);
    api.maintainer().post(&path, accept(true)).await.forbidden();
    assert_eq!(api.served_after_push("1", 2).await, None);

    api.wait(MOMENT).await;
    assert_eq!(api.admin().post(&path, accept(true)).await.status, 200);
    assert_eq!(api.served("1").await, Some(2));
}

#[tokio::test]
async fn a_recall_lists_the_later_images_and_the_review_lists_those_that_wait() {
    let api = with_poison().await;
    assert_eq!(api.served_after_push("later", 3).await, Some(3));

    let effects = api.recall(image(2).digest()).await;
    assert_eq!(column(&effects["later"]["images"], "digest"), [image(3).digest()]);

    api.served_after_push("1", 4).await;
    api.served_after_push("new", 5).await;
    let waiting = &api.review_app().await["waiting"];
    assert_eq!(column(waiting, "image"), ["corp.example/app:new", "corp.example/app:1"]);
    assert_eq!(column(waiting, "digest"), [image(5).digest(), image(4).digest()]);
}

#[tokio::test]
async fn the_review_finds_a_second_tag_that_moved_within_its_ttl() {
    let api = with_poison().await;
    api.use_long_ttl().await;
    assert_eq!(api.served_after_push("other", 3).await, Some(3));
    api.recall(image(2).digest()).await;
    api.gateway.upstream().push("app", "other", &image(4));

    let review = api.review_app().await;

    assert_eq!(column(&review["waiting"], "image"), ["corp.example/app:other"]);
    assert_eq!(column(&review["waiting"], "digest"), [image(4).digest()]);
    assert_eq!((&review["checked_tags"], &review["gaps"]), (&json!(2), &json!([])));
    assert_eq!(api.served("other").await, Some(3));
}

#[tokio::test]
async fn the_review_neither_names_nor_moves_the_tag_of_another_group() {
    let api = with_poison().await;
    api.use_long_ttl().await;
    api.admin().post("/api/v1/registry_upstreams", json!({ "registry_id": 2, "upstream_id": 1 })).await;
    api.gateway.upstream().push("app", "theirs", &image(2));
    let theirs = api.request_as("rst_admin", "virtual_registries/container/2/app/manifests/theirs").await;
    assert_eq!(theirs.digest(), image(2).digest());
    api.gateway.all_recorded().await;

    let recall = json!({ "digests": [image(2).digest()], "reason": "it is poisoned" });
    let name =
        api.other_maintainer().post("/api/v1/groups/2/decisions/recall", recall).await.body["holds"][0]["name"].take();
    for tag in ["1", "theirs"] {
        api.gateway.upstream().push("app", tag, &image(3));
    }
    api.wait(MOMENT).await;

    let review = api.other_maintainer().post("/api/v1/groups/2/holds/review", json!({ "repository": name })).await.body;

    assert_eq!(column(&review["waiting"], "image"), [format!("{}:theirs", name.as_str().unwrap())]);
    assert_eq!(review["checked_tags"], 1);
    assert_eq!(api.served("1").await, Some(2));
}

#[tokio::test]
async fn the_review_lists_an_image_that_was_in_cooldown_when_the_hold_began() {
    let api = with_held_image().await;
    api.wait(MOMENT).await;
    api.hold_app(9).await;

    assert_eq!(column(&api.review_app().await["waiting"], "digest"), [image(2).digest()]);
}

#[tokio::test]
async fn the_review_reports_a_tag_that_moved_back_to_an_earlier_image() {
    let api = with_poison().await;
    api.hold_app(9).await;
    api.gateway.upstream().push("app", "1", &image(1));

    let review = api.review_app().await;

    assert_eq!(column(&review["returned"], "digest"), [image(1).digest()]);
    assert_eq!(review["waiting"], json!([]));
}

#[tokio::test]
async fn the_review_checks_a_moving_tag_among_many_and_says_that_it_left_some_out() {
    let api = with_poison().await;
    for commit in 0..60 {
        let tag = format!("commit-{commit}");
        api.wait(MOMENT).await;
        api.gateway.upstream().push("app", &tag, &image(3));
        assert_eq!(api.served(&tag).await, Some(3));
    }
    api.hold_app(9).await;
    api.gateway.upstream().push("app", "1", &image(4));

    let review = api.review_app().await;

    assert_eq!(column(&review["waiting"], "digest"), [image(4).digest()]);
    assert_eq!(review["checked_tags"], 50);
    assert!(review["gaps"].to_string().contains("50 most recently pulled of 61 tags"), "{review}");
}

#[tokio::test]
async fn without_the_upstream_the_review_says_so_and_the_repository_can_be_accepted() {
    let api = with_waiting_image().await;
    api.gateway.upstream().set_faults([Fault::status(503, "UNAVAILABLE")]);

    let review = api.review_app().await;

    assert_eq!(column(&review["waiting"], "digest"), [image(3).digest()]);
    assert_eq!(review["checked_tags"], 0);
    assert!(review["gaps"].to_string().contains("Could not check 1: "), "{review}");
    api.accept_app().await;
}

#[tokio::test]
async fn the_review_does_not_wait_long_for_a_silent_upstream() {
    let api = with_waiting_image().await;
    api.gateway.upstream().push("app", "new", &image(4));
    assert_eq!(api.served("new").await, None);
    api.gateway.upstream().set_faults([Fault::latency(DAY).of("1")]);

    let review = api.review_app().await;

    assert_eq!(review["checked_tags"], 1);
    assert_eq!(review["gaps"], json!(["Could not check 1: the upstream did not answer in time."]));
}

#[tokio::test]
async fn the_review_checks_and_lists_a_tag_once_for_all_registries() {
    let api = with_waiting_image().await;
    api.add_registry(&[1]).await;

    let review = api.review_app().await;

    assert_eq!(column(&review["waiting"], "digest"), [image(3).digest()]);
    assert_eq!(review["checked_tags"], 1);
}

#[tokio::test]
async fn only_someone_who_may_accept_starts_a_review_and_an_admins_covers_other_groups() {
    let api = with_poison().await;
    api.recall_in_all_groups(image(2).digest()).await;
    api.gateway.upstream().push("app", "1", &image(3));
    api.wait(MOMENT).await;
    let path = format!("{HOLDS}/review");
    let request = |all_groups: bool| json!({ "repository": APP, "all_groups": all_groups });

    api.reader().post(&path, request(false)).await.forbidden();
    api.maintainer().post(&path, request(true)).await.forbidden();
    assert_eq!(api.maintainer().post(&path, request(false)).await.status, 400);

    let empty = api.admin().post("/api/v1/groups", json!({ "path": "empty" })).await.id();
    let review = api.admin().post(&format!("/api/v1/groups/{empty}/holds/review"), request(true)).await.body;
    assert_eq!(column(&review["waiting"], "digest"), [image(3).digest()]);
}

#[tokio::test]
async fn the_list_of_recalls_names_their_images_with_or_without_a_hold() {
    let api = with_poison().await;
    api.gateway.all_recorded().await;
    api.recall_without_hold(image(2).digest()).await;
    api.hold_app(9).await;

    let mut listed = api.reader().get(DECISIONS).await.body;
    listed.as_array_mut().unwrap().retain(|decision| decision["cause"].is_null());
    assert_eq!(column(&listed, "image"), [APP, APP]);
}

#[tokio::test]
async fn a_hold_is_one_item_that_needs_attention_however_many_tags_wait() {
    let api = with_waiting_image().await;
    for tag in ["a", "b", "c"] {
        assert_eq!(api.served_after_push(tag, 3).await, None);
    }
    let items = async || {
        let attention = api.admin().get("/api/v1/attention").await.body;
        let mut items = attention["items"].as_array().unwrap().clone();
        items.retain(|item| item["kind"] == "repository_held" || item["kind"] == "tags_stuck");
        json!(items)
    };

    assert_eq!(column(&items().await, "command"), ["roadstead image accept corp.example/app --group default"]);

    api.accept_app().await;
    let left = items().await.to_string();
    assert!(!left.contains("repository_held") && !left.contains("accepts the repository"), "{left}");
}
