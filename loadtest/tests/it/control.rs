//! Changes to a running upstream, through `/_control/`.

use reqwest::{Method, Response};
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Change, Config};
use serde_json::{Value, json};

use crate::registry_fixture::{RegistryFixture, header, manifest_path};

/// A registry with a separate port for `/_control/`.
async fn start_registry() -> RegistryFixture {
    RegistryFixture::with(Config { control_listen: Some(([127, 0, 0, 1], 0).into()), ..Config::default() }).await
}

impl RegistryFixture {
    async fn control(&self, method: Method, setting: &str, body: &str) -> Response {
        let url = format!("{}/_control/{setting}", self.upstream.control_url().unwrap());
        self.client.request(method, url).body(body.to_owned()).send().await.unwrap()
    }

    /// Applies a change whose answer has no body.
    async fn apply(&self, method: Method, setting: &str, body: &str) {
        let answer = self.control(method, setting, body).await;
        assert_eq!(answer.status(), 204, "{setting} {body}: {}", answer.text().await.unwrap());
    }

    async fn get_json(&self, name: &str) -> Value {
        let answer = self.control(Method::GET, name, "").await;
        assert_eq!(answer.status(), 200);
        serde_json::from_slice(&answer.bytes().await.unwrap()).unwrap()
    }
}

#[tokio::test]
async fn faults_are_replaced_and_requests_are_counted() {
    let registry = start_registry().await;
    registry.apply(Method::PUT, "faults", r#"[{"kinds":["manifest_get"],"effect":{"status":{"status":503}}}]"#).await;
    assert_eq!(registry.get(&manifest_path("1")).await.status(), 503);
    registry.apply(Method::PUT, "faults", "[]").await;
    assert_eq!(registry.get(&manifest_path("1")).await.status(), 200);
    assert_eq!(registry.get_json("counters").await["requests"]["manifest_get"]["library/demo:1"], 2);
    registry.apply(Method::POST, "counters/reset", "").await;
    assert_eq!(registry.upstream.counters().total(), 0);
}

#[tokio::test]
async fn bandwidth_is_changed() {
    let registry = start_registry().await;
    registry.apply(Method::PUT, "bandwidth", r#"{"total":2000}"#).await;
    let mut slow = registry.get_layer().await;
    assert!(slow.chunk().await.unwrap().unwrap().len() <= 2000);
    registry.apply(Method::PUT, "bandwidth", "{}").await;
    while slow.chunk().await.unwrap().is_some() {}
}

#[tokio::test]
async fn images_are_created() {
    let registry = start_registry().await;
    let recipe = r#"[{"repository":"a/b","tag":"1","seed":7,"layers":[1000,2048]}]"#;
    let created = registry.control(Method::POST, "images", recipe).await;
    assert_eq!(created.status(), 201);
    let created: Value = serde_json::from_slice(&created.bytes().await.unwrap()).unwrap();
    let image = Image::builder(7).layers(&[1000, 2048]).build();
    assert_eq!(created[0]["digest"], image.digest());
    assert_eq!(created[0]["blobs"][1], json!({ "digest": image.layers()[0].digest(), "size": 1000 }));
    assert_eq!(header(&registry.head("/v2/a/b/manifests/1").await, "docker-content-digest"), Some(image.digest()));
}

#[tokio::test]
async fn the_control_stays_reachable_while_the_upstream_is_down() {
    let registry = start_registry().await;
    registry.apply(Method::POST, "down", "").await;
    assert!(registry.request(Method::GET, "/v2/").send().await.unwrap_err().is_connect());
    assert!(registry.client.get(registry.upstream.cdn_url()).send().await.unwrap_err().is_connect());
    assert_eq!(registry.get_json("counters").await["requests"], json!({}));
    registry.apply(Method::POST, "up", "").await;
    assert_eq!(registry.get("/v2/").await.status(), 200);
    // Requests and connections to `/_control/` are not counted.
    assert_eq!((registry.upstream.counters().total(), registry.upstream.counters().connections()), (1, 1));
}

#[tokio::test]
async fn a_request_cannot_close_its_own_port() {
    let registry = RegistryFixture::start().await;
    let down = registry.request(Method::POST, "/_control/down").send().await.unwrap();
    assert_eq!(down.status(), 409);
    assert!(down.text().await.unwrap().contains("--control-listen"));
    assert_eq!(registry.get("/v2/").await.status(), 200);
}

#[tokio::test]
async fn the_changes_of_a_scenario_are_applied() {
    let registry = RegistryFixture::start().await;
    let change = |fields: Value| registry.upstream.change(serde_json::from_value::<Change>(fields).unwrap());
    let faults = json!([{ "effect": { "status": { "status": 503 } } }]);
    change(json!({ "faults": faults, "quirks": [{ "effect": "omit_digest" }] })).await.unwrap();
    assert_eq!(registry.get("/v2/").await.status(), 503);
    // Replacing the faults does not change the quirks.
    change(json!({ "faults": [{ "kinds": ["blob_get"], "effect": { "hang": { "after": 10 } } }] })).await.unwrap();
    let head = registry.head(&manifest_path("1")).await;
    assert_eq!((head.status().as_u16(), header(&head, "docker-content-digest")), (200, None));
    let hanging = registry.get_layer().await;
    change(json!({ "release": true })).await.unwrap();
    assert_eq!(hanging.bytes().await.unwrap().len(), 100_000);
    change(json!({ "down": true })).await.unwrap();
    assert!(registry.request(Method::GET, "/v2/").send().await.is_err());
    change(json!({ "down": false })).await.unwrap();
    assert_eq!(registry.get("/v2/").await.status(), 200);
}

#[tokio::test]
async fn invalid_input_is_refused_with_the_reason_and_changes_nothing() {
    let registry = start_registry().await;

    for (method, setting, body, status, reason) in [
        (Method::PUT, "faults", r#"[{"effect":"no such"}]"#, 400, "unknown variant `no such`"),
        (Method::PUT, "faults", "[", 400, "EOF while parsing"),
        (Method::PUT, "faults", "", 400, "EOF while parsing"),
        (Method::PUT, "faults", r#"[{"effect":{"status":{"status":99}}}]"#, 400, "status 99"),
        (Method::POST, "images", r#"[{"repository":"a"}]"#, 400, "missing field `tag`"),
        (Method::POST, "images", r#"[{"repository":"a","tag":""}]"#, 400, "needs a repository and a tag"),
        (Method::PUT, "nothing", "", 404, "unknown endpoint: PUT /_control/nothing"),
        (Method::GET, "nothing", "", 404, "unknown endpoint: GET /_control/nothing"),
    ] {
        let refused = registry.control(method, setting, body).await;
        assert_eq!(refused.status(), status, "{setting} {body}");
        let text = refused.text().await.unwrap();
        assert!(text.contains(reason), "{setting} {body}: {text}");
    }

    assert_eq!(registry.get_layer().await.status(), 200);
    let registry_path = format!("{}/v2/", registry.upstream.control_url().unwrap());
    assert_eq!(registry.client.get(registry_path).send().await.unwrap().status(), 404);
}
