//! The record of who has got which digest, and the teams by which it is grouped.

use reqwest::Method;
use roadstead_proto::clock::Clock as _;
use roadstead_proto::metadata::MetaStore as _;
use roadstead_proto::metadata::command::Command;
use serde_json::{Value, json};

use super::helpers::{DATA, DAY, SHOP, image, with_one_upstream};
use crate::support::api::ApiFixture;
use crate::support::gateway::eventually;

const TEAMS: &str = "/api/v1/groups/1/teams";

impl ApiFixture {
    /// Each client as `team who tags pulls`.
    async fn who(&self, query: &str) -> Vec<String> {
        let answer = self.maintainer().get(&format!("/api/v1/pullers?{query}")).await.body;
        let line = |puller: &Value| {
            format!("{} {} {} {}", puller["team"], puller["who"], puller["tags"], puller["pulls"]).replace('"', "")
        };
        answer["pullers"].as_array().unwrap_or_else(|| panic!("{answer}")).iter().map(line).collect()
    }

    async fn pulled_names(&self) -> Vec<Value> {
        let answer = self.maintainer().get("/api/v1/pullers").await.body;
        answer["pullers"].as_array().unwrap().iter().map(|puller| puller["name"].clone()).collect()
    }

    async fn check_as(&self, token: &str, reference: &str) {
        let (url, authorization) =
            (format!("{}/v2/app/manifests/{reference}", self.gateway.base()), format!("Bearer {token}"));
        assert_eq!(
            self.gateway.request_url(Method::HEAD, &url, &[("authorization", &authorization)]).await.status,
            200
        );
    }
}

/// One client has pulled `app:1` twice. Another has only checked its copy of that digest.
async fn with_two_clients() -> ApiFixture {
    let api = with_one_upstream().await;
    api.pull_after_a_night_with(&image(1)).await;
    api.pull_as(SHOP, "app:1").await;
    api.check_as(DATA, image(1).digest()).await;
    eventually("both are counted", async || api.who("").await.len() == 2).await;
    api
}

#[tokio::test]
async fn a_digest_or_an_image_leads_to_its_clients_also_those_that_only_checked() {
    let api = with_two_clients().await;
    let [checked, pulled] =
        ["token:rst_maintainer token:rst_maintainer [] 1", "token:rst_reader token:rst_reader [1] 2"];
    for image in [image(1).digest(), "app", "corp.example/app", &format!("other@{}", image(1).digest())] {
        assert_eq!(api.who(&format!("image={image}")).await, [checked, pulled], "{image}");
    }
    assert_eq!(api.who("image=app:1").await, [pulled]);
    assert_eq!(api.who(&format!("image={}", image(1).images()[0].digest())).await, [checked, pulled]);
    for query in ["image=app:2", "image=quay.io/app", "to=1970-01-01", &format!("image={}", image(2).digest())] {
        assert_eq!(api.who(query).await, [""; 0], "{query}");
    }
    let records = api.audited(&format!("image={}", image(1).digest()), "digest").await;
    let of_index = records.iter().filter(|record| record["digest"] == image(1).digest());
    assert_eq!(of_index.count(), 3, "two answers for the tag, and the check");
}

#[tokio::test]
async fn the_answer_is_for_maintainers_of_the_group() {
    let api = with_two_clients().await;
    api.reader().get("/api/v1/pullers").await.forbidden();
    api.other_maintainer().get("/api/v1/pullers?group_id=1").await.not_found();
    assert_eq!(api.other_maintainer().get("/api/v1/pullers").await.body["pullers"], json!([]));
    let malformed = api.maintainer().get("/api/v1/pullers?image=sha256:12").await;
    malformed.refused("image", "is not a valid digest. Enter the full digest, or at least its first 12 digits");
}

#[tokio::test]
async fn a_short_digest_is_expanded_only_within_the_group_that_knows_it() {
    let api = with_two_clients().await;
    let digest = image(1).digest().to_owned();
    for length in [12, 13] {
        let target = format!("/api/v1/pullers?image={}", &digest["sha256:".len()..][..length]);
        let answer = api.maintainer().get(&target).await.body;
        assert_eq!(answer["digest"], digest);
        assert_eq!(answer["pullers"].as_array().unwrap().len(), 2, "{answer}");

        let unknown =
            "matches no digest that is cached, recalled or was pulled in the last 90 days. Enter the full digest";
        api.other_maintainer().get(&target).await.refused("image", unknown);
    }
}

#[tokio::test]
async fn a_new_team_has_a_past_and_a_rule_can_name_it() {
    let api = with_two_clients().await;
    api.maintainer().patch(TEAMS, json!({ "teams": { "shop": ["token:*reader"], "gone": ["a"] } })).await;
    let teams = api.maintainer().patch(TEAMS, json!({ "teams": { "gone": [] } })).await;
    assert_eq!(teams.body, json!({ "teams": { "shop": ["token:*reader"] } }));
    assert_eq!(api.who("team=shop").await, ["shop token:rst_reader [1] 2"]);
    assert_eq!(api.audited("kind=pull&who=team:shop", "image").await[0]["principal"]["name"], "rst_reader");

    api.add_rule("deny corp.example/app for shop").await;
    assert_eq!(api.request_as(SHOP, "app/manifests/1").await.status, 403);
    assert_eq!(api.request_as(DATA, "app/manifests/1").await.status, 200);
    let refused = api.maintainer().patch(TEAMS, json!({ "teams": { "a*": ["b"] } })).await;
    refused.refused("teams", "must not have names that contain `*`, `:` or `,`");
}

#[tokio::test]
async fn a_pull_is_forgotten_after_90_days_and_an_older_period_is_called_incomplete() {
    let api = with_two_clients().await;
    api.gateway.clock.advance(89 * DAY);
    api.wait_days(1).await;
    api.check_as(DATA, image(1).digest()).await;
    eventually("the check is counted", async || api.who("").await[0].ends_with('2')).await;
    api.wait_days(2).await;
    api.gateway.meta.propose(Command::Sweep(api.gateway.clock.now())).await.unwrap();
    assert_eq!(api.who("").await, ["token:rst_maintainer token:rst_maintainer [] 2"]);
    let answer = api.maintainer().get("/api/v1/pullers?from=1970-01-02").await.body;
    assert_eq!(answer["missing"], json!(["Pull records are kept for only 90 days."]));
}

#[tokio::test]
async fn an_index_leads_to_the_clients_that_got_only_one_of_its_platforms() {
    let api = with_one_upstream().await;
    api.pull_after_a_night_with(&image(1)).await;
    api.check_as(DATA, image(1).images()[0].digest()).await;

    let of_index = format!("image={}", image(1).digest());
    let has_client = async || api.who(&of_index).await.iter().any(|line| line.starts_with("token:rst_maintainer"));
    eventually("the client of the platform is listed", has_client).await;
}

#[tokio::test]
async fn a_pull_keeps_its_name_when_the_upstream_gets_another_host() {
    let api = with_two_clients().await;

    assert_eq!(api.admin().patch("/api/v1/upstreams/1", json!({ "stands_for": "new.example" })).await.status, 200);
    api.check_as(DATA, image(1).digest()).await;

    eventually("the new pull is counted", async || api.who("image=new.example/app").await.len() == 1).await;
    assert_eq!(api.who("image=corp.example/app").await.len(), 2);
    assert_eq!(api.pulled_names().await, ["corp.example/app", "new.example/app", "corp.example/app"]);
}

#[tokio::test]
async fn a_pull_keeps_its_name_when_the_upstream_is_deleted() {
    let api = with_two_clients().await;

    assert_eq!(api.admin().delete("/api/v1/upstreams/1").await.status, 204);

    assert_eq!(api.pulled_names().await, ["corp.example/app"; 2]);
    assert_eq!(api.who("image=corp.example/app").await.len(), 2);
    assert_eq!(api.who("image=quay.io/app").await, [""; 0]);
}

#[tokio::test]
async fn a_long_answer_continues_at_its_cursor_and_a_csv_file_has_all_pages() {
    let api = with_two_clients().await;
    let page = async |query: &str| api.maintainer().get(&format!("/api/v1/pullers?image=app&limit=1{query}")).await;

    let first = page("").await.body;
    let second = page(&format!("&cursor={}", first["next_cursor"].as_str().unwrap())).await.body;

    assert_eq!(
        [&first["pullers"][0]["who"], &second["pullers"][0]["who"]],
        ["token:rst_maintainer", "token:rst_reader"]
    );
    assert_eq!(second["next_cursor"], Value::Null);
    page("&cursor=x").await.refused("cursor", "is not valid. Pass the `next_cursor` of the previous response");

    let url = format!("{}/api/v1/pullers?image=app&limit=1&format=csv", api.gateway.base());
    let csv = api.gateway.request_url(Method::GET, &url, &[("authorization", &format!("Bearer {DATA}"))]).await;
    assert_eq!(String::from_utf8_lossy(&csv.body).matches(",served").count(), 2);
}
