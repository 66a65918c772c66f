//! Errors, stories, the audit log and reports name an image with its host, also if the pull has failed.

use roadstead_proto::configuration::registry::UpstreamId;
use serde_json::{Value, json};

use super::helpers::{HARDENED, HUB, SHOP, image, with_python};
use crate::support::api::ApiFixture;
use crate::support::gateway::{Answer, eventually};

/// What the story and the audit record of a failed pull of `team/store` call the image.
async fn recorded_names(api: &ApiFixture, failed: &Answer) -> [Value; 2] {
    let story = api.admin().story(failed.header("x-request-id")).await;
    let records = api.audited("kind=pull&image=team/store", "status").await;
    [story["name"].clone(), records[0]["name"].clone()]
}

/// Both hosts have `team/store:1`, and a client has pulled it from each.
async fn with_one_path_at_two_hosts() -> ApiFixture {
    let api = with_python().await;
    for (upstream, host) in [(HUB, "docker.io"), (HARDENED, "dhi.io")] {
        api.gateway.upstreams[upstream].push("team/store", "1", &image(3 + upstream as u64));
        api.pull_as(SHOP, &format!("all/{host}/team/store:1")).await;
    }
    api
}

#[tokio::test]
async fn a_missing_image_is_reported_with_the_host_that_the_client_wrote() {
    let api = with_python().await;
    let missing = api.request_as(SHOP, "all/dhi.io/team/store/manifests/2").await;
    assert_eq!(missing.status, 404);
    assert!(missing.message().contains("dhi.io/team/store:2"), "{}", missing.message());
    assert_eq!(recorded_names(&api, &missing).await, ["dhi.io/team/store"; 2]);
}

#[tokio::test]
async fn a_missing_image_of_a_docker_mirror_is_recorded_at_docker_hub() {
    let api = with_python().await;
    let missing = api.request_as(SHOP, "team/store/manifests/2").await;
    assert_eq!(missing.status, 404);
    assert_eq!(recorded_names(&api, &missing).await, ["docker.io/team/store"; 2]);
}

#[tokio::test]
async fn a_denied_pull_is_recorded_with_its_full_name() {
    let api = with_python().await;
    api.add_rule("deny dhi.io/team/store").await;
    let denied = api.request_as(SHOP, "all/dhi.io/team/store/manifests/2").await;
    assert_eq!(denied.status, 403);
    assert!(denied.message().contains("dhi.io/team/store:2"), "{}", denied.message());
    assert_eq!(recorded_names(&api, &denied).await, ["dhi.io/team/store"; 2]);
}

#[tokio::test]
async fn a_name_that_was_searched_at_two_hosts_has_no_full_name() {
    let api = with_python().await;
    let missing = api.request_as(SHOP, "all/team/store/manifests/2").await;
    assert_eq!(missing.status, 404);
    assert_eq!(recorded_names(&api, &missing).await, [Value::Null, Value::Null]);
}

#[tokio::test]
async fn why_shows_no_host_without_a_token() {
    let api = with_python().await;
    let missing = api.gateway.get_url(&format!("{}/v2/team/store/manifests/2", api.gateway.base())).await;
    let request = missing.header("x-request-id");
    assert_eq!(api.admin().story(request).await["name"], "docker.io/team/store");
    assert_eq!(api.client(None).story(request).await["name"], Value::Null);
}

#[tokio::test]
async fn a_filter_with_a_host_selects_only_the_image_of_that_host() {
    let api = with_one_path_at_two_hosts().await;
    let names = async |filter: &str| {
        let mut names = api.admin().get(&format!("/api/v1/usage?group_by=image&image={filter}")).await.each("name");
        names.sort_by_key(Value::to_string);
        names.dedup();
        names
    };

    let both = ["dhi.io/team/store", "docker.io/team/store"];
    eventually("both pulls are recorded", async || names("team/store").await == both).await;
    for name in both {
        assert_eq!(names(name).await, [name]);
        let records = api.audited(&format!("image={name}"), "name").await;
        assert!(records.iter().all(|record| record["name"] == name), "{records:?}");
    }
}

#[tokio::test]
async fn a_host_without_an_upstream_selects_no_image_of_another_host() {
    let api = with_one_path_at_two_hosts().await;
    let audited = async |filter: &str| {
        let page = api.admin().get(&format!("/api/v1/audit/events?image={filter}")).await.body;
        Vec::from_iter(page["events"].as_array().unwrap().iter().map(|event| event["records"][0]["name"].clone()))
    };
    eventually("both pulls are recorded", async || audited("team/store").await.len() == 2).await;

    assert!(audited("quay.io/team/store").await.is_empty());
    assert_eq!(api.admin().get("/api/v1/usage?image=quay.io/team/store").await.body, json!([]));

    assert_eq!(api.admin().delete("/api/v1/upstreams/1").await.status, 204);
    for filter in ["docker.io/team/store", "index.docker.io/team/store:1"] {
        assert_eq!(audited(filter).await, ["docker.io/team/store"], "{filter}");
    }
}

#[tokio::test]
async fn an_image_is_purged_and_audited_by_its_full_name() {
    let api = with_python().await;
    api.pull_as(SHOP, "library/python:3.9").await;
    api.until_recorded_at(UpstreamId(1), "library/python:3.9", image(1).digest()).await;
    let fields = json!({ "image": "docker.io/library/python", "reference": "3.9" });
    assert_eq!(api.maintainer().post("/api/v1/upstreams/1/purge_image", fields).await.body["entries"], 1);
    let deleted = async || {
        let changes = api.audited("kind=change", "action").await;
        changes.into_iter().find(|change| change["action"] == "cache_entry.delete")
    };
    eventually("the deletion is recorded", async || deleted().await.is_some()).await;
    assert_eq!(deleted().await.unwrap()["object"]["name"], "docker.io/library/python:3.9");
}

#[tokio::test]
async fn why_and_the_audit_log_keep_to_the_host_that_is_asked_about() {
    let api = with_python().await;
    for host in ["docker.io", "dhi.io"] {
        let missing = api.request_as(SHOP, &format!("all/{host}/team/store/manifests/2")).await;
        api.admin().story(missing.header("x-request-id")).await;
    }
    for (host, name) in [("docker.io", "docker.io/team/store"), ("dhi.io", "dhi.io/team/store")] {
        let why = api.admin().get(&format!("/api/v1/why?text=cache.example.com/all/{name}:2")).await.body;
        assert_eq!(Vec::from_iter(why["stories"].as_array().unwrap().iter().map(|story| &story["name"])), [name]);
        assert_eq!(api.explained(&format!("{name}:2")).await["last_failure"]["name"], name);
        let records = api.audited(&format!("kind=pull&image={host}"), "status").await;
        assert_eq!(Vec::from_iter(records.iter().map(|record| &record["name"])), [name]);
    }
}
