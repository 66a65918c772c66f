//! The API lists the tags in use whose newest digest is not served.

use serde_json::{Value, json};

use super::checks::{fail_a_new_image, with_a_passed_image};
use super::cooldowns::with_held_image;
use super::helpers::{image, with_one_upstream};
use crate::support::api::ApiFixture;
use crate::support::gateway::eventually;

const WITHHELD: &str = "/api/v1/groups/1/withheld";

/// Waits until exactly one tag is listed in this state, and returns it. The use of a tag is recorded after its pull.
async fn withheld_tag(api: &ApiFixture, state: &str) -> Value {
    let mut page = Value::Null;
    eventually("the tag is listed", async || {
        page = api.reader().get(&format!("{WITHHELD}?state={state}")).await.body;
        page["total"] == 1
    })
    .await;
    page["tags"][0].clone()
}

#[tokio::test]
async fn a_tag_in_a_cooldown_is_listed_until_its_newest_digest_is_released() {
    let api = with_held_image().await;
    let held = withheld_tag(&api, "in_cooldown").await;
    assert_eq!((&held["name"], &held["tag"]), (&json!("corp.example/app"), &json!("1")));
    assert_eq!((&held["newest"], &held["served"]), (&json!(image(2).digest()), &json!(image(1).digest())));
    assert!(held["since"].as_str().unwrap() < held["until"].as_str().unwrap(), "{held}");
    assert_eq!(api.reader().get(&format!("{WITHHELD}?search=other")).await.body["total"], 0);

    api.release(&image(2)).await;
    assert_eq!(api.reader().get(WITHHELD).await.body["tags"], json!([]));
}

#[tokio::test]
async fn a_tag_is_listed_as_failed_after_the_first_failure_of_its_check() {
    let api = with_one_upstream().await;
    fail_a_new_image(&api, &with_a_passed_image(&api).await).await;

    let held = withheld_tag(&api, "failed_check").await;
    assert_eq!((&held["newest"], &held["reason"]), (&json!(image(2).digest()), &json!("no signatures found")));
}

#[tokio::test]
async fn a_recalled_platform_holds_the_tag_of_its_index_without_any_rule() {
    let api = with_one_upstream().await;
    api.pull_after_a_night_with(&image(1)).await;
    api.recall(image(1).images()[0].digest()).await;

    let held = withheld_tag(&api, "recalled").await;
    assert!(held["served"].is_null() && held["reason"].is_string(), "{held}");
}

#[tokio::test]
async fn a_tag_that_is_denied_to_one_team_is_listed_as_depending_on_the_team() {
    let api = with_one_upstream().await;
    api.pull_after_a_night_with(&image(1)).await;
    api.add_rule("deny corp.example/app for token:rst_maintainer").await;

    assert_eq!(withheld_tag(&api, "denied").await["depends_on_team"], true);
}
