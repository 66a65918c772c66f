//! The audit log, the statistics and the alerts agree on how many pulls there were, and which of them failed.

use std::time::Duration;

use reqwest::Method;
use roadstead_api::{NO_FALLBACK_HEADER, Time};
use roadstead_proto::clock::Clock as _;
use roadstead_proto::time::Timestamp;
use roadstead_synthetic::index::Index;
use roadstead_synthetic::registry::Fault;
use serde_json::{Value, json};

use crate::support::api::ApiFixture;
use crate::support::gateway::{blob, eventually, manifest};

/// `a:1` is an index, whose image has three layers.
async fn with_image() -> (ApiFixture, Index) {
    let api = ApiFixture::open().await;
    let index = Index::of_platforms(1, &[("linux", "amd64")], &[10, 11, 12]);
    api.gateway.upstream().push("a", "1", &index);
    (api, index)
}

/// The requests of `skopeo copy`. Returns whether all have succeeded.
async fn copy(api: &ApiFixture, index: &Index) -> bool {
    let image = &index.images()[0];
    let blobs = image.blobs().map(|part| blob("a", part.digest()));

    let mut has_succeeded = true;
    for path in [manifest("a", "1"), manifest("a", image.digest())].into_iter().chain(blobs) {
        has_succeeded &= api.gateway.get(&path).await.status == 200;
    }
    has_succeeded
}

async fn events(api: &ApiFixture, query: &str) -> Vec<Value> {
    api.admin().get(&format!("/api/v1/audit/events?{query}")).await.body["events"].as_array().unwrap().clone()
}

fn sum(events: &[Value], kind: &str) -> u64 {
    events.iter().filter(|event| event["kind"] == kind).map(|event| event["count"].as_u64().unwrap()).sum()
}

/// Waits until the audit log, the statistics and the alerts each have this many served and failed pulls.
async fn until_all_count(api: &ApiFixture, served: u64, failed: u64) {
    let expected = json!([served, failed]);
    eventually("the audit log has the pulls", async || {
        let events = events(api, "kind=pull").await;
        json!([sum(&events, "pull"), sum(&events, "failed_pull")]) == expected
    })
    .await;

    let total = api.admin().get("/api/v1/traffic?step=total").await.body["periods"][0].take();
    assert_eq!(json!([total["pulls"], total["failed_pulls"]]), expected, "{total}");
    let usage = api.admin().get("/api/v1/usage?group_by=image").await.each("pulls");
    assert_eq!(usage.iter().filter_map(Value::as_u64).sum::<u64>(), served);
    let recent = api.admin().get("/api/v1/attention").await.body["pulls"].take();
    assert_eq!(json!([recent["served"], recent["failed"]]), expected, "{recent}");
}

#[tokio::test]
async fn a_copy_whose_layer_fails_is_one_failed_pull() {
    let (api, index) = with_image().await;
    let layer = index.images()[0].layers()[0].digest();
    api.gateway.upstream().set_faults([Fault::status(500, "UNKNOWN").of(layer)]);

    assert!(!copy(&api, &index).await);

    until_all_count(&api, 0, 1).await;
    let [event] = &events(&api, "image=a:1&error=").await[..] else { panic!("the search for failures finds it once") };
    assert_eq!(event["records"][0]["reference"], "1");
    let pullers = api.admin().get(&format!("/api/v1/pullers?image={}", index.digest())).await.body;
    assert_eq!(pullers["pullers"][0]["pulls"], 1, "the client has got the manifest: {pullers}");
}

#[tokio::test]
async fn a_pull_that_fails_after_it_was_reported_is_taken_back() {
    let (api, index) = with_image().await;
    let image = &index.images()[0];
    api.gateway.upstream().set_faults([Fault::status(500, "UNKNOWN").of(image.layers()[0].digest())]);
    for reference in ["1", image.digest()] {
        api.gateway.get(&manifest("a", reference)).await;
    }
    until_all_count(&api, 1, 0).await;

    api.gateway.get(&blob("a", image.layers()[0].digest())).await;

    until_all_count(&api, 0, 1).await;
}

#[tokio::test]
async fn a_copy_that_retries_a_429_is_one_failed_pull() {
    let (api, _) = with_image().await;
    api.gateway.upstream().set_faults([Fault::status(429, "TOOMANYREQUESTS")]);

    // The attempts of the third copy share a record.
    for copies in 1..=3 {
        for _ in 0..5 {
            assert_eq!(api.gateway.get(&manifest("a", "1")).await.status, 429);
            api.gateway.clock.advance(Duration::from_secs(2));
        }
        until_all_count(&api, 0, copies).await;
    }
}

#[tokio::test]
async fn repeated_pulls_belong_to_the_minute_in_which_they_were_made() {
    let (api, index) = with_image().await;
    let minute = Timestamp((api.gateway.clock.now().0 / 60_000 + 1) * 60_000);
    api.gateway.clock.advance(minute.since(api.gateway.clock.now()) - Duration::from_secs(3));

    for _ in 0..60 {
        assert!(copy(&api, &index).await);
        api.gateway.clock.advance(Duration::from_millis(100));
    }

    until_all_count(&api, 60, 0).await;
    for side in ["from", "to"] {
        assert_eq!(sum(&events(&api, &format!("{side}={}", Time::from(minute))).await, "pull"), 30, "{side}");
    }
}

#[tokio::test]
async fn after_a_restart_in_an_outage_the_status_is_unknown_until_the_next_pull() {
    let (mut api, index) = with_image().await;
    api.gateway.upstream().set_faults([Fault::status(500, "UNKNOWN")]);
    assert_eq!(api.gateway.get(&manifest("a", "1")).await.status, 502);

    api.gateway.restart().await;
    let attention = api.reader().get("/api/v1/attention").await.body;
    assert_eq!(attention["unchecked"], json!(["whether the pulls that failed before the restart now succeed"]));
    assert_eq!(attention["is_complete"], false);
    assert_eq!(api.other_maintainer().get("/api/v1/attention").await.body["is_complete"], true);

    api.gateway.upstream().set_faults([]);
    assert!(copy(&api, &index).await);
    let is_known = async || api.reader().get("/api/v1/attention").await.body["is_complete"] == true;
    eventually("a pull has shown that the outage is over", is_known).await;
}

#[tokio::test]
async fn the_log_names_a_revoked_token_wherever_it_is_refused() {
    let (api, _) = with_image().await;
    let paths = ["/jwt/auth", "/v2/virtual_registries/container/1/a/manifests/1", "/api/v1/registries"];

    for (number, path) in paths.into_iter().enumerate() {
        let name = format!("pool-{number}");
        let token = api.admin().post("/api/v1/tokens", json!({ "name": name, "group_id": 1, "role": "reader" })).await;
        api.admin().delete(&format!("/api/v1/tokens/{}", token.id())).await;
        let authorization = format!("Bearer {}", token.body["token"].as_str().unwrap());
        let headers = [("authorization", authorization.as_str()), (NO_FALLBACK_HEADER, "1")];

        let url = format!("{}{path}", api.gateway.base());
        assert_eq!(api.gateway.request_url(Method::GET, &url, &headers).await.status, 401);

        let query = format!("kind=sign_in&client=127.0.0.1&who={name}");
        let records = api.maintainer().audit_records(&query).await;
        assert_eq!(records.each("outcome"), [json!("the token has been revoked")], "{path}");
        assert_eq!(api.other_maintainer().audit_records(&query).await.body, json!([]));
    }
}
