//! Changes to a running upstream, through `/_control/`.

use reqwest::{Method, Response};
use roadstead_loadtest::image::Image;
use roadstead_loadtest::registry::Config;
use serde_json::{Value, json};

use crate::world::{REPOSITORY, World, header, manifest_path};

/// A world with a separate port for `/_control/`.
async fn world() -> World {
    World::with(Config { control_listen: Some(([127, 0, 0, 1], 0).into()), ..Config::default() }).await
}

impl World {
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
async fn faults_are_set_added_and_listed_with_their_counts() {
    let world = world().await;
    world.apply(Method::PUT, "faults", r#"[{"kinds":["manifest_get"],"effect":{"status":{"status":503}}}]"#).await;
    world
        .apply(
            Method::POST,
            "faults",
            r#"{"kinds":["manifest_get"],"effect":{"headers":{"headers":[["retry-after","9"]]}}}"#,
        )
        .await;
    world.apply(Method::POST, "faults", r#"[{"kinds":["ping"],"effect":"hold"}]"#).await;
    let broken = world.get(&manifest_path("1")).await;
    assert_eq!((broken.status().as_u16(), header(&broken, "retry-after")), (503, Some("9")));
    let met: Vec<u64> =
        world.get_json("faults").await.as_array().unwrap().iter().map(|fault| fault["met"].as_u64().unwrap()).collect();
    assert_eq!(met, [1, 1, 0]);
    world.apply(Method::PUT, "faults", "[]").await;
    assert_eq!(world.get(&manifest_path("1")).await.status(), 200);
    assert_eq!(world.get_json("counters").await["requests"]["manifest_get"]["library/demo:1"], 2);
    world.apply(Method::POST, "counters/reset", "").await;
    assert_eq!(world.upstream.counters().total(), 0);
}

#[tokio::test]
async fn redirects_and_their_addresses_are_changed() {
    let world = world().await;
    world.apply(Method::PUT, "redirect", r#"{"status":302}"#).await;
    let redirected = world.get_layer().await;
    assert_eq!(redirected.status(), 302);
    let location = header(&redirected, "location").unwrap();
    world.apply(Method::POST, "expire_redirects", "").await;
    assert_eq!(world.client.get(location).send().await.unwrap().status(), 403);
    world.apply(Method::PUT, "redirect", "true").await;
    assert_eq!(world.get_layer().await.status(), 307);
    world.apply(Method::PUT, "redirect", "false").await;
    assert_eq!(world.get_layer().await.status(), 200);
}

#[tokio::test]
async fn authentication_is_changed_and_tokens_are_revoked() {
    let world = world().await;
    world.apply(Method::PUT, "auth", r#"{"basic":{"user":"u","password":"p"}}"#).await;
    assert_eq!(world.get("/v2/").await.status(), 401);
    world.apply(Method::PUT, "auth", r#"{"token":{"service":"s","realm":"/t"}}"#).await;
    let scope = format!("/t?service=s&scope=repository:{REPOSITORY}:pull");
    let answer: Value = serde_json::from_slice(&world.get(&scope).await.bytes().await.unwrap()).unwrap();
    let pull = || {
        let token = answer["token"].as_str().unwrap();
        world.request(Method::HEAD, &manifest_path("1")).bearer_auth(token).send()
    };
    assert_eq!(pull().await.unwrap().status(), 200);
    world.apply(Method::POST, "revoke_tokens", "").await;
    assert_eq!(pull().await.unwrap().status(), 401);
    world.apply(Method::PUT, "auth", "\"none\"").await;
    assert_eq!(world.get("/v2/").await.status(), 200);
}

#[tokio::test]
async fn rate_limits_are_set_and_listed() {
    let world = world().await;
    world.apply(Method::PUT, "rates", r#"[{"anonymous":5,"spent":3}]"#).await;
    world.get(&manifest_path("1")).await;
    let rates = world.get_json("rates").await;
    assert_eq!((&rates[0]["anonymous_remaining"], &rates[0]["limit"]["anonymous"]), (&json!(1), &json!(5)));
}

#[tokio::test]
async fn bandwidth_is_changed_and_hanging_answers_are_released() {
    let world = world().await;
    world.apply(Method::PUT, "bandwidth", r#"{"total":2000}"#).await;
    let mut slow = world.get_layer().await;
    assert!(slow.chunk().await.unwrap().unwrap().len() <= 2000);
    world.apply(Method::PUT, "bandwidth", "{}").await;
    while slow.chunk().await.unwrap().is_some() {}
    world.apply(Method::PUT, "faults", r#"[{"effect":{"hang":{"after":10}}}]"#).await;
    let hanging = world.get_layer().await;
    world.apply(Method::POST, "release", "").await;
    assert_eq!(hanging.bytes().await.unwrap().len(), 100_000);
}

#[tokio::test]
async fn images_are_created_retagged_and_removed() {
    let world = world().await;
    let recipe = r#"{"repository":"a/b","tag":"1","seed":7,"layers":[1000,2048]}"#;
    let created = world.control(Method::POST, "images", recipe).await;
    assert_eq!(created.status(), 201);
    let created: Value = serde_json::from_slice(&created.bytes().await.unwrap()).unwrap();
    let image = Image::builder(7).layers(&[1000, 2048]).build();
    assert_eq!(created[0]["digest"], image.digest());
    assert_eq!(created[0]["blobs"][1], json!({ "digest": image.layers()[0].digest(), "size": 1000 }));
    assert_eq!(header(&world.head("/v2/a/b/manifests/1").await, "docker-content-digest"), Some(image.digest()));
    let retag = json!({ "repository": "a/b", "tag": "2", "digest": image.digest() }).to_string();
    world.apply(Method::POST, "tags", &retag).await;
    world.apply(Method::POST, "remove", r#"[{"repository":"a/b","reference":"1"}]"#).await;
    assert_eq!(world.head("/v2/a/b/manifests/1").await.status(), 404);
    assert_eq!(world.head("/v2/a/b/manifests/2").await.status(), 200);
    let unknown = world.control(Method::POST, "remove", r#"{"repository":"a/b","reference":"1"}"#).await;
    assert_eq!((unknown.status().as_u16(), unknown.text().await.unwrap()), (404, "a/b has no 1".into()));
}

#[tokio::test]
async fn the_control_stays_reachable_while_the_upstream_is_down() {
    let world = world().await;
    world.apply(Method::POST, "down", "").await;
    assert!(world.request(Method::GET, "/v2/").send().await.unwrap_err().is_connect());
    assert!(world.client.get(world.upstream.cdn_url()).send().await.unwrap_err().is_connect());
    assert_eq!(world.get_json("counters").await["requests"], json!({}));
    world.apply(Method::POST, "up", "").await;
    assert_eq!(world.get("/v2/").await.status(), 200);
    // Requests and connections to `/_control/` are not counted.
    assert_eq!((world.upstream.counters().total(), world.upstream.counters().connections()), (1, 1));
}

#[tokio::test]
async fn the_upstream_comes_back_after_a_timed_outage() {
    let world = world().await;
    world.apply(Method::POST, "down", "\"300ms\"").await;
    assert!(world.request(Method::GET, "/v2/").send().await.is_err());
    // Refused connections return at once, so this loop repeats the request until it is answered.
    while world.request(Method::GET, "/v2/").send().await.is_err() {}
    // A later change replaces a timed outage: the upstream then stays down until it is brought up.
    world.apply(Method::POST, "down", "\"1ms\"").await;
    world.apply(Method::POST, "down", "true").await;
    world.apply(Method::POST, "up", "").await;
    assert_eq!(world.get("/v2/").await.status(), 200);
}

#[tokio::test]
async fn a_request_cannot_close_its_own_port() {
    let world = World::start().await;
    let down = world.request(Method::POST, "/_control/down").send().await.unwrap();
    assert_eq!(down.status(), 409);
    assert!(down.text().await.unwrap().contains("--control-listen"));
    assert_eq!(world.get("/v2/").await.status(), 200);
}

#[tokio::test]
async fn several_changes_are_applied_together() {
    let world = world().await;
    let change = json!({
        "redirect": true,
        "rates": [{ "anonymous": 0 }],
        "quirks": [{ "effect": "omit_digest" }],
        "images": [{ "repository": "a", "tag": "1" }],
    });
    assert_eq!(world.control(Method::POST, "change", &change.to_string()).await.status(), 201);
    assert_eq!(world.get_layer().await.status(), 307);
    assert_eq!(world.get("/v2/a/manifests/1").await.status(), 429);
    let head = world.head("/v2/a/manifests/1").await;
    assert_eq!((head.status().as_u16(), header(&head, "docker-content-digest")), (200, None));
    // Replacing the faults does not change the quirks.
    world.apply(Method::PUT, "faults", "[]").await;
    assert_eq!(header(&world.head("/v2/a/manifests/1").await, "docker-content-digest"), None);
    assert_eq!(world.get_json("quirks").await[0]["fault"]["effect"], "omit_digest");
}

#[tokio::test]
async fn invalid_input_is_refused_with_the_reason_and_changes_nothing() {
    let world = world().await;
    for (method, setting, body, status, reason) in [
        (Method::PUT, "faults", r#"[{"effect":"no such"}]"#, 400, "unknown variant `no such`"),
        (Method::PUT, "faults", "[", 400, "the request body is not valid JSON"),
        (Method::PUT, "faults", "", 400, "the request body is not valid JSON"),
        (Method::POST, "faults", r#"{"effect":{"status":{"status":99}}}"#, 400, "status 99"),
        (Method::PUT, "redirect", r#"{"status":200}"#, 400, "status 200"),
        (Method::POST, "down", "\"soon\"", 400, "`soon` is not a valid duration"),
        (Method::POST, "images", r#"{"repository":"a"}"#, 400, "missing field `tag`"),
        (Method::POST, "change", r#"{"redirects":true}"#, 400, "unknown field `redirects`"),
        (Method::PUT, "nothing", "", 404, "unknown endpoint: PUT /_control/nothing"),
        (Method::GET, "nothing", "", 404, "unknown endpoint: GET /_control/nothing"),
    ] {
        let refused = world.control(method, setting, body).await;
        assert_eq!(refused.status(), status, "{setting} {body}");
        let text = refused.text().await.unwrap();
        assert!(text.contains(reason), "{setting} {body}: {text}");
    }
    assert_eq!(world.get_json("faults").await, json!([]));
    assert_eq!(world.get_layer().await.status(), 200);
    let registry_path = format!("{}/v2/", world.upstream.control_url().unwrap());
    assert_eq!(world.client.get(registry_path).send().await.unwrap().status(), 404);
}
