//! The endpoints for the list of cached images, the tags of one, and its deletion.

use std::time::Duration;

use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::Fault;
use serde_json::{Value, json};

use crate::support::api::ApiFixture;
use crate::support::gateway::{blob, eventually, manifest};

const PURGE: &str = "/api/v1/upstreams/1/purge_image";

/// Has pulled `app:1` and `app:2` with a layer of 100 kB each, and `team/app:1` with one of 300 kB.
async fn with_images() -> ApiFixture {
    let api = ApiFixture::open().await;
    for (seed, repository, tag, size) in
        [(1, "app", "1", 100_000), (2, "app", "2", 100_000), (3, "team/app", "1", 300_000)]
    {
        let image = Image::builder(seed).layers(&[size]).build();
        api.gateway.upstream().push(repository, tag, &image);
        assert_eq!(api.gateway.get(&manifest(repository, tag)).await.status, 200);
        for content in image.blobs() {
            assert_eq!(api.gateway.get(&blob(repository, content.digest())).await.status, 200);
        }
    }

    let objects = async || api.admin().get("/api/v1/storage").await.body["uses"][0]["objects"].clone();
    eventually("all objects are recorded", async || objects().await == 9).await;
    eventually("all tags and pulls are listed", async || {
        // A change ends the listing that the gateway keeps.
        assert_eq!(api.admin().put("/api/v1/upstreams/1/filters", json!({ "filters": [] })).await.status, 200);
        each(&list(&api, "").await["images"], "pulls") == [2, 1] && tags(&api).await.len() == 2
    })
    .await;
    api
}

async fn list(api: &ApiFixture, query: &str) -> Value {
    api.reader().get(&format!("/api/v1/images?{query}")).await.body
}

async fn names(api: &ApiFixture, query: &str) -> Vec<Value> {
    each(&list(api, query).await["images"], "image")
}

async fn tags(api: &ApiFixture) -> Vec<Value> {
    each(&api.reader().get("/api/v1/registries/1/image?image=app").await.body["tags"], "tag")
}

fn each(list: &Value, field: &str) -> Vec<Value> {
    list.as_array().unwrap().iter().map(|row| row[field].clone()).collect()
}

#[tokio::test]
async fn images_are_sorted_and_found_by_name_and_digest() {
    let api = with_images().await;
    assert_eq!(names(&api, "order_by=bytes").await, ["team/app", "app"]);
    assert_eq!(names(&api, "per_page=1&page=2").await, ["team/app"]);
    assert_eq!(names(&api, "search=TEAM").await, ["team/app"]);
    assert_eq!(names(&api, "image=app").await, ["app"]);
    assert!(names(&api, "only=unused").await.is_empty());
    assert_eq!(
        list(&api, "search=taem/app").await["similar"],
        format!("{}/team/app", &api.gateway.upstream().url()["http://".len()..])
    );

    let details = api.reader().get("/api/v1/registries/1/image?image=team/app").await.body;
    let digest = details["newest_digest"].as_str().unwrap();
    let found = list(&api, &format!("digest={}", &digest["sha256:".len()..][..12])).await;
    assert_eq!(each(&found["images"], "digest"), [digest]);
}

#[tokio::test]
async fn one_image_is_described_as_in_the_list_of_all() {
    let api = with_images().await;
    let listed = &list(&api, "").await["images"][0];

    let details = api.reader().get("/api/v1/registries/1/image?image=app").await.body;
    let by_full_name = list(&api, &format!("image={}", listed["name"].as_str().unwrap())).await;

    assert_eq!(by_full_name["total_images"], 1);
    for field in ["name", "bytes", "shared_bytes", "pulls", "pulled_tags", "last_used_at"] {
        assert_eq!(each(&details["stored"], field), [listed[field].clone()], "{field}");
        assert_eq!(each(&by_full_name["images"], field), [listed[field].clone()], "{field}");
    }
}

#[tokio::test]
async fn the_list_counts_pulled_tags_and_marks_denied_images() {
    let api = with_images().await;
    let rules = json!({ "filters": [{ "effect": "deny", "image": "team/app" }] });
    assert_eq!(api.admin().put("/api/v1/upstreams/1/filters", rules).await.status, 200);
    let images = &list(&api, "").await["images"];
    assert_eq!(each(images, "pulled_tags"), [2, 1]);
    assert_eq!(each(images, "denied"), [false, true]);
}

#[tokio::test]
async fn the_list_marks_an_image_that_a_rule_with_a_host_denies() {
    let api = with_images().await;
    let settings = json!({ "stands_for": "quay.io", "filters": [{ "effect": "deny", "image": "quay.io/team/app" }] });
    assert_eq!(api.admin().patch("/api/v1/upstreams/1", settings).await.status, 200);
    assert_eq!(each(&list(&api, "").await["images"], "denied"), [false, true]);
}

#[tokio::test]
async fn an_image_is_failing_from_a_failed_pull_until_the_next_good_one() {
    let api = with_images().await;
    let failing = async || each(&api.maintainer().get("/api/v1/images?only=failing").await.body["images"], "image");
    api.gateway.clock.advance(Duration::from_secs(1));
    assert_eq!(api.gateway.get(&manifest("team/app", "absent")).await.status, 404);
    api.gateway.upstream().set_faults([Fault::status(500, "UNKNOWN")]);
    assert!(api.gateway.get(&manifest("app", "3")).await.status.is_server_error());
    eventually("the failure is listed", async || failing().await == ["app"]).await;
    assert!(names(&api, "only=failing").await.is_empty(), "a reader does not see failed pulls");

    api.gateway.clock.advance(Duration::from_secs(1));
    assert_eq!(api.gateway.get(&manifest("app", "1")).await.status, 200);
    eventually("the good pull is counted", async || failing().await.is_empty()).await;
}

#[tokio::test]
async fn a_purged_image_leaves_the_list_at_once() {
    let api = with_images().await;
    let purged = api.maintainer().post(PURGE, json!({ "image": "app", "reference": "1" })).await;
    assert_eq!(purged.body, json!({ "entries": 1, "is_complete": true }));
    assert_eq!(tags(&api).await, ["2"]);
    assert_eq!(api.maintainer().post(PURGE, json!({ "image": "app" })).await.status, 200);
    assert_eq!(names(&api, "").await, ["team/app"]);
}

#[tokio::test]
async fn a_group_learns_nothing_of_the_images_of_another() {
    let api = with_images().await;
    let list = api.other_maintainer().get("/api/v1/images?search=apq").await.body;
    assert_eq!((&list["total_images"], &list["total_bytes"], &list["similar"]), (&json!(0), &json!(0), &Value::Null));
    let details = api.other_maintainer().get("/api/v1/registries/2/image?image=app").await.body;
    assert_eq!((&details["tags"], &details["teams"]), (&json!([]), &json!([])));
}

#[tokio::test]
async fn a_request_for_one_image_does_not_reveal_the_hosts_of_another_group() {
    let api = with_images().await;
    let upstream = json!({ "name": "secret", "url": "http://127.0.0.1:1", "stands_for": "secret.example" });
    assert_eq!(api.admin().post("/api/v1/registries/2/upstreams", upstream).await.status, 201);

    let unknown = list(&api, "image=unknown.example/app").await;
    assert_eq!(unknown["total_images"], 0);
    for host in ["secret.example", "127.0.0.1:1"] {
        assert_eq!(list(&api, &format!("image={host}/app")).await, unknown, "{host}");
    }
}
