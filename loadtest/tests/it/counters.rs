//! The counters of the upstream.

use roadstead_synthetic::registry::{Effect, Fault, Kind};

use crate::registry_fixture::{REPOSITORY, RegistryFixture, blob_path, manifest_path};

#[tokio::test]
async fn every_request_is_counted_by_kind_and_name() {
    let registry = RegistryFixture::start().await;
    let layer = registry.layer().digest();
    registry.get("/v2/").await;
    registry.get(&manifest_path("1")).await.bytes().await.unwrap();
    registry.head(&manifest_path("1")).await;
    registry.get(&manifest_path(registry.image.digest())).await.bytes().await.unwrap();
    registry.get(&blob_path(layer)).await.bytes().await.unwrap();
    registry.head(&blob_path(layer)).await;
    registry.get("/v2/library/demo/tags/list").await;
    registry.upstream.push("other", "1", &registry.image);
    registry.get(&format!("/v2/other/blobs/{layer}")).await.bytes().await.unwrap();

    let counters = registry.upstream.counters();
    assert_eq!(counters.total(), 8);
    assert_eq!(counters.of(Kind::Ping), 1);
    assert_eq!(counters.of(Kind::ManifestGet), 2);
    assert_eq!(counters.of_key(Kind::ManifestGet, "library/demo:1"), 1);
    assert_eq!(counters.of_key(Kind::ManifestGet, &format!("library/demo@{}", registry.image.digest())), 1);
    assert_eq!(counters.manifest_requests(REPOSITORY, "1"), 2);
    assert_eq!(counters.blob_gets(layer), 2);
    assert_eq!(counters.of(Kind::BlobHead), 1);
    assert_eq!(counters.of_key(Kind::Tags, REPOSITORY), 1);
    assert_eq!(counters.bytes_of(layer), 200_000);
    assert_eq!(counters.status(200), 8);
    assert_eq!(counters.in_flight(Kind::BlobGet), 0);

    registry.upstream.reset_counters();
    assert_eq!(registry.upstream.counters().total(), 0);
    assert_eq!(registry.upstream.counters().bytes(), 0);
}

#[tokio::test]
async fn the_headers_of_the_last_request_are_recorded() {
    let registry = RegistryFixture::start().await;
    let request = registry.request(reqwest::Method::GET, &manifest_path("1"));
    let request = request.header("accept", "a/b").header("accept", "c/d");
    request.send().await.unwrap();
    let counters = registry.upstream.counters();
    let seen = counters.last(Kind::ManifestGet).unwrap();
    assert_eq!(seen.accept.as_deref(), Some("a/b, c/d"));
    assert_eq!(seen.authorization, None);
    assert_eq!(counters.last(Kind::BlobGet), None);
}

#[tokio::test]
async fn disconnects_of_clients_are_counted() {
    let registry = RegistryFixture::start().await;
    registry
        .upstream
        .set_faults([Fault::new(Effect::Hang { after: 1000 }), Fault::new(Effect::Hold).on(Kind::ManifestGet)]);
    let mut response = registry.get_layer().await;
    response.chunk().await.unwrap();
    drop(response);
    let counters = registry.upstream.wait_for(|counters| counters.aborted(Kind::BlobGet) == 1).await;
    assert_eq!(counters.in_flight(Kind::BlobGet), 0);

    let path = manifest_path("1");
    tokio::select! {
        _ = registry.get(&path) => panic!("the held request was answered"),
        _ = registry.upstream.wait_for(|counters| counters.in_flight(Kind::ManifestGet) == 1) => {}
    }
    registry.upstream.wait_for(|counters| counters.aborted(Kind::ManifestGet) == 1).await;
}

#[tokio::test]
async fn a_reset_keeps_requests_in_flight() {
    let registry = RegistryFixture::start().await;
    registry.upstream.set_faults([Fault::new(Effect::Hang { after: 1000 })]);
    let response = registry.get_layer().await;
    registry.upstream.reset_counters();
    assert_eq!(registry.upstream.counters().in_flight(Kind::BlobGet), 1);
    assert_eq!(registry.upstream.counters().peak_in_flight(Kind::BlobGet), 1);
    registry.upstream.release();
    response.bytes().await.unwrap();
    assert_eq!(registry.upstream.counters().in_flight(Kind::BlobGet), 0);
}

#[tokio::test]
async fn scripts_read_and_reset_the_counters() {
    let registry = RegistryFixture::start().await;
    registry.get(&manifest_path("1")).await;
    let counters = registry.get("/_control/counters").await.bytes().await.unwrap();
    let counters: serde_json::Value = serde_json::from_slice(&counters).unwrap();
    assert_eq!(counters["requests"]["manifest_get"]["library/demo:1"], 1);
    assert_eq!(counters["statuses"]["200"], 1);
    let post = |path: &str| registry.request(reqwest::Method::POST, path).send();
    assert_eq!(post("/_control/counters/reset").await.unwrap().status(), 204);
    assert_eq!(registry.upstream.counters().total(), 0);
}

#[tokio::test]
async fn scripts_set_faults() {
    let registry = RegistryFixture::start().await;
    let put = |body: &'static str| registry.request(reqwest::Method::PUT, "/_control/faults").body(body).send();
    let faults = r#"[{"kinds":["manifest_get"],"effect":{"status":{"status":503}}}]"#;
    assert_eq!(put(faults).await.unwrap().status(), 204);
    assert_eq!(registry.get(&manifest_path("1")).await.status(), 503);
    assert_eq!(put(r#"[{"effect":"no such"}]"#).await.unwrap().status(), 400);
    assert_eq!(put("[]").await.unwrap().status(), 204);
    assert_eq!(registry.get(&manifest_path("1")).await.status(), 200);
}
