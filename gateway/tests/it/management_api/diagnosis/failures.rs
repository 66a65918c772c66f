//! What fails at one gateway is shown by all, and by the names of upstreams and groups.

use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Auth, Config, Credentials, Fault};
use serde_json::{Value, json};

use crate::support::api::{ApiClient, ApiFixture, v4};
use crate::support::gateway::{GatewayFixture, blob, eventually, manifest};

const EXPLAIN: &str = "/api/v1/explain?registry_id=1&image=a:1";

fn requiring(password: &str) -> Auth {
    Auth::Basic(Credentials::new("robot", password))
}

/// The stored password is `stored`, and the upstream wants another one.
async fn with_wrong_password() -> ApiFixture {
    let config = Config { auth: requiring("other"), ..Config::default() };
    let gateway = GatewayFixture::with(vec![config], |settings| {
        settings[0].credentials = Some(GatewayFixture::credentials("robot", "stored"))
    })
    .await;
    gateway.upstream().push("a", "1", &Image::builder(1).build());
    ApiFixture::over(gateway).await
}

async fn failure(client: ApiClient<'_>) -> Value {
    client.get("/api/v1/upstreams").await.body[0]["failure"].clone()
}

#[tokio::test]
async fn a_password_that_another_gateway_found_refused_is_shown_until_it_works() {
    let api = with_wrong_password().await;
    let second = api.gateway.second_gateway().await;
    assert_eq!(failure(api.reader()).await, Value::Null);
    assert_eq!(api.gateway.get_url(&second.url(&manifest("a", "1"))).await.status, 502);
    eventually("the report has arrived", async || failure(api.reader()).await["gateway"] == "second").await;
    let explained = api.reader().get(EXPLAIN).await.body["upstreams"][0]["failure"].clone();
    assert_eq!(explained["cause"], "refused the stored credentials (401 Unauthorized)");
    assert_eq!(explained["refuses_credentials"], true);

    api.gateway.upstream().set_auth(requiring("stored"));
    api.gateway.clock.advance(std::time::Duration::from_secs(2));
    assert_eq!(api.reader().post(&v4("upstreams/1/test"), json!({})).await.body["success"], true);
    assert_eq!(failure(api.reader()).await, Value::Null);
}

#[tokio::test]
async fn a_failed_connection_test_counts_only_with_the_stored_settings() {
    let api = with_wrong_password().await;
    let test = async |fields| api.maintainer().post(&v4("upstreams/1/test"), fields).await.body["success"].clone();
    assert_eq!(test(json!({ "username": "robot", "password": "guess" })).await, false);
    assert_eq!(failure(api.reader()).await, Value::Null);
    assert_eq!(test(json!({})).await, false);
    assert_eq!(failure(api.reader()).await["refuses_credentials"], true);
}

#[tokio::test]
async fn storing_the_refused_password_of_another_group_does_not_confirm_it() {
    let api = with_wrong_password().await;
    assert_eq!(api.gateway.get(&manifest("a", "1")).await.status, 502);
    let guess =
        json!({ "name": "guess", "url": api.gateway.upstream().url(), "username": "robot", "password": "stored" });
    let created = api.other_maintainer().post("/api/v1/registries/2/upstreams", guess).await;
    assert_eq!((created.status, &created.body["failure"]), (201, &Value::Null));
    assert_eq!(failure(api.reader()).await["refuses_credentials"], true);
}

#[tokio::test]
async fn failed_requests_of_one_group_stay_unknown_to_another() {
    let api = ApiFixture::open().await;
    api.admin().post("/api/v1/registry_upstreams", json!({ "registry_id": 2, "upstream_id": 1 })).await;
    api.gateway.upstream().set_faults([Fault::status(500, "UNKNOWN").on_manifests()]);
    assert_eq!(api.gateway.get(&manifest("a", "1")).await.status, 502);
    assert_eq!(failure(api.reader()).await["cause"], "responded with 500 Internal Server Error");
    assert_eq!(failure(api.other_maintainer()).await, Value::Null);

    api.gateway.upstream().set_faults([]);
    assert_eq!(api.gateway.get(&manifest("b", "1")).await.status, 404);
    assert_eq!(failure(api.reader()).await, Value::Null);
}

#[tokio::test]
async fn a_layer_that_just_failed_at_another_gateway_is_the_last_failure_of_its_image() {
    let api = ApiFixture::open().await;
    let second = api.gateway.second_gateway().await;
    let image = Image::builder(1).layers(&[1000]).build();
    api.gateway.upstream().push("a", "1", &image);
    assert_eq!(api.gateway.get(&manifest("a", "1")).await.status, 200);
    api.gateway.tag_recorded("a", "1").await;
    api.gateway.upstream().set_faults([Fault::status(400, "UNKNOWN")]);
    assert_eq!(api.gateway.get_url(&second.url(&blob("a", image.layers()[0].digest()))).await.status, 502);
    let last_failure = async |path| api.maintainer().get(path).await.body["last_failure"].clone();
    eventually("the story has arrived", async || last_failure(EXPLAIN).await["gateway"] == "second").await;
    assert_eq!(last_failure("/api/v1/explain?registry_id=1&image=a:2").await, Value::Null);
    let delay = async || api.reader().get("/api/v1/pulled?registry_id=1&image=a").await.body["delay_seconds"].clone();
    eventually("`doctor --pull` is told to wait for the records of the other gateway", async || delay().await == 60)
        .await;
}

#[tokio::test]
async fn the_series_of_an_upstream_follow_its_name_and_end_with_it() {
    let api = ApiFixture::open().await;
    let counted = async |labels| api.gateway.counted("roadstead_upstream_requests_total", labels).await;
    api.gateway.get(&manifest("a", "1")).await;
    for (name, labels) in [("old", r#"group="default",upstream="old""#), ("new", r#"group="default",upstream="new""#)] {
        assert_eq!(api.maintainer().patch(&v4("upstreams/1"), json!({ "name": name })).await.status, 200);
        assert!(counted(labels).await, "{}", api.gateway.metrics().await);
    }
    assert!(!counted("old").await);
    assert_eq!(api.maintainer().delete(&v4("upstreams/1")).await.status, 204);
    assert!(!counted("").await);
}
