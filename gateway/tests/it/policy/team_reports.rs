//! Reports and background work consider every team that may pull an image, and every team of a client.

use serde_json::{Value, json};

use super::helpers::{DATA, DAY, HARDENED, SHOP, image, with_one_upstream, with_python};
use crate::support::api::ApiFixture;
use crate::support::gateway::{eventually, pause_time};
use crate::support::webhook_receiver::Receiver;

const WARM_UP: &str = "/api/v1/registries/1/warm_up";

async fn set_teams(api: &ApiFixture, teams: Value) {
    let changed = api.admin().patch("/api/v1/groups/1/teams", json!({ "teams": teams })).await;
    assert_eq!(changed.status, 200, "{changed:?}");
}

/// Only the team `platform` may pull `app:1`. Its one token has done so, and is also in the team `shop`.
async fn with_a_private_image() -> ApiFixture {
    let api = with_one_upstream().await;
    let (both, other) = (format!("token:{SHOP}"), format!("token:{DATA}"));
    set_teams(&api, json!({ "platform": [both], "shop": [both, other] })).await;
    api.add_rule("deny corp.example/**").await;
    api.add_rule("allow corp.example/** for platform").await;

    api.pull_after_a_night_with(&image(1)).await;
    eventually("the pull is counted", async || pullers(&api, "").await != json!([])).await;
    api
}

async fn pullers(api: &ApiFixture, query: &str) -> Value {
    api.admin().get(&format!("/api/v1/pullers?{query}")).await.body["pullers"].clone()
}

async fn withheld_tags(api: &ApiFixture) -> Value {
    api.reader().get("/api/v1/groups/1/withheld").await.body["tags"].clone()
}

async fn listed_image(api: &ApiFixture) -> Value {
    api.admin().get("/api/v1/images").await.body["images"][0].clone()
}

#[tokio::test]
async fn a_tag_that_one_team_may_pull_is_reported_as_that_team_gets_it() {
    let api = with_a_private_image().await;
    assert_eq!(withheld_tags(&api).await, json!([]));
    let listed = listed_image(&api).await;
    assert_eq!((&listed["state"], &listed["denied"]), (&json!("serving"), &json!(false)));

    api.add_rule("cooldown corp.example/** 3d for platform").await;
    api.pull_after_a_night_with(&image(2)).await;
    let withheld = withheld_tags(&api).await;
    assert_eq!((&withheld[0]["state"], &withheld[0]["served"]), (&json!("in_cooldown"), &json!(image(1).digest())));
    assert_eq!((&withheld[1], &listed_image(&api).await["state"]), (&Value::Null, &json!("in_cooldown")));

    api.remove_rule("allow corp.example/** for platform").await;
    assert_eq!(withheld_tags(&api).await[0]["state"], "denied");
    assert_eq!(listed_image(&api).await["denied"], true);
}

#[tokio::test]
async fn scheduled_and_manual_warm_ups_fetch_an_image_that_only_one_team_may_pull() {
    pause_time();
    let api = with_a_private_image().await;

    api.gateway.upstream().push("app", "1", &image(2));
    api.maintainer().put(WARM_UP, json!({ "images": [], "pulled_days": 7 })).await;
    let last_run = async || api.reader().get(WARM_UP).await.body["last_run"].clone();
    eventually("the run ends", async || !last_run().await.is_null()).await;
    assert_eq!(last_run().await["failed"], 0);
    eventually("the new image is stored", async || api.is_stored(&image(2)).await).await;

    api.gateway.upstream().push("app", "2", &image(3));
    api.maintainer().post(WARM_UP, json!({ "images": ["app:2"] })).await;
    eventually("the maintainer's image is stored", async || api.is_stored(&image(3)).await).await;
    assert_eq!(api.request_as(DATA, "app/manifests/2").await.status, 403);
}

#[tokio::test]
async fn a_warm_up_also_fetches_the_replacement_that_one_team_gets() {
    let api = with_python().await;
    api.add_rule("replace docker.io/library/python:3.9 with dhi.io/python:3.13 for shop").await;

    let lines = api.maintainer().post(WARM_UP, json!({ "images": ["docker.io/library/python:3.9"] })).await;
    assert_eq!(lines.each("digest").last(), Some(&json!(image(1).digest())));

    api.gateway.upstreams[HARDENED].stop().await;
    assert_eq!(api.pull_as(SHOP, "all/dhi.io/python:3.13").await.digest(), image(2).digest());
}

#[tokio::test]
async fn a_client_is_found_under_each_of_its_teams_and_explained_by_a_member_of_only_one() {
    let api = with_a_private_image().await;
    for team in ["platform", "shop"] {
        assert_eq!(pullers(&api, &format!("team={team}")).await[0]["who"], format!("token:{SHOP}"), "{team}");
        api.audited(&format!("kind=pull&who=team:{team}"), "image").await;
    }

    assert!(api.explained("app:1&team=platform").await["refused"].is_null());
    assert!(api.explained("app:1&team=shop").await["refused"].is_string());
}

#[tokio::test]
async fn the_webhook_of_each_team_of_a_client_gets_its_notices() {
    pause_time();
    let api = with_a_private_image().await;
    let (webhooks, teams) = ("/api/v1/groups/1/webhooks", ["platform", "shop"]);
    let receivers = [Receiver::start().await, Receiver::start().await];
    for (team, receiver) in teams.iter().zip(&receivers) {
        api.maintainer().put(webhooks, json!({ "name": team, "teams": [team], "address": receiver.address })).await;
    }

    api.recall_without_hold(image(1).digest()).await;
    eventually("the notices wait", async || api.maintainer().get(webhooks).await.each("pending") == [1, 1]).await;
    api.wait(DAY).await;
    for (team, receiver) in teams.iter().zip(&receivers) {
        eventually("the notice arrives", async || !receiver.notices().is_empty()).await;
        assert_eq!(receiver.notices()[0]["teams"], json!([team]));
    }
}
