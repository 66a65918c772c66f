//! A group's `deny` rule keeps the layers of a repository from being reused for other repositories.
//!
//! The rules in these tests never apply to the client that pulls. Whatever that client gets under another name is
//! recorded, and would then be served to the denied clients too.

use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Effect, Fault, Kind};
use serde_json::{Value, json};

use crate::support::api::ApiFixture;
use crate::support::gateway::{GatewayFixture, blob, manifest, read};

const SECRET: &str = "secret/app";
/// A repository that really has the layer.
const HONEST: &str = "honest/app";
/// A repository that confirms the layer in response to a HEAD request, but cannot deliver it.
const FORGED: &str = "forged/app";

fn forgery() -> Fault {
    Fault::status(404, "BLOB_UNKNOWN").on(Kind::BlobGet).in_repository(FORGED)
}

fn deny_to_guests() -> Value {
    json!({ "effect": "deny", "image": "**/secret/**", "teams": ["token:guest"] })
}

/// Gives a group these rules, and pushes one image to all three repositories.
async fn with_rules(mut api: ApiFixture, group: u64, rules: Value) -> (GatewayFixture, Image) {
    let changed = api.admin().patch(&format!("/api/v1/groups/{group}/rules"), json!({ "add": rules })).await;
    assert_eq!(changed.status, 200, "{changed:?}");
    // A gateway starts with the current configuration.
    api.gateway.restart().await;

    let image = Image::builder(1).layers(&[500_000]).build();
    for repository in [SECRET, HONEST, FORGED] {
        api.gateway.upstream().push(repository, "x", &image);
    }
    api.gateway.upstream().set_faults([forgery()]);
    (api.gateway, image)
}

async fn with_denied_image() -> (GatewayFixture, Image) {
    with_rules(ApiFixture::open().await, 1, json!([deny_to_guests()])).await
}

/// Pulls the image's layer from the secret repository, and returns its digest.
async fn store_layer<'a>(gateway: &GatewayFixture, image: &'a Image) -> &'a str {
    let layer = image.layers()[0].digest();
    assert_eq!(gateway.get(&blob(SECRET, layer)).await.digest(), layer);
    gateway.settle(layer).await;
    layer
}

#[tokio::test]
async fn another_repository_must_deliver_a_stored_layer_itself() {
    let (gateway, image) = with_denied_image().await;
    let layer = store_layer(&gateway, &image).await;

    assert_eq!(gateway.get(&blob(FORGED, layer)).await.status, 404);
    assert_eq!(gateway.get(&blob(HONEST, layer)).await.digest(), layer);
}

#[tokio::test]
async fn another_repository_cannot_read_a_running_download_at_any_gateway() {
    let (gateway, image) = with_denied_image().await;
    let second = gateway.second_gateway().await;
    let layer = image.layers()[0].digest();
    let hang = Fault::new(Effect::Hang { after: 100_000 }).on(Kind::BlobGet).in_repository(SECRET);
    gateway.upstream().set_faults([forgery(), hang]);
    let running = gateway.begin(&blob(SECRET, layer)).await;

    let path = blob(FORGED, layer);
    for url in [gateway.url(&path), second.url(&path)] {
        let response = gateway.send(reqwest::Method::GET, &url, &[]).await.unwrap();
        assert_eq!(response.status(), 404, "{url}");
    }

    gateway.upstream().release();
    read(running).await.unwrap();
}

#[tokio::test]
async fn a_prefetch_does_not_reuse_a_denied_layer() {
    let (gateway, image) = with_denied_image().await;
    let gateway = gateway.prefetching(1).await;
    let layer = store_layer(&gateway, &image).await;
    assert_eq!(gateway.get(&manifest(FORGED, "x")).await.status, 200);

    // Prefetches run in order, so the forged image is done once a later one is stored.
    let later = Image::builder(2).layers(&[1000]).build();
    gateway.upstream().push("later/app", "x", &later);
    gateway.get(&manifest("later/app", "x")).await;
    gateway.settle(later.layers()[0].digest()).await;

    assert_eq!(gateway.get(&blob(FORGED, layer)).await.status, 404);
}

#[tokio::test]
async fn the_rules_of_another_group_with_the_same_account_prevent_reuse() {
    let api = ApiFixture::open().await;
    let twin = json!({ "name": "twin", "url": api.gateway.upstream().url() });
    assert_eq!(api.admin().post("/api/v1/registries/2/upstreams", twin).await.status, 201);
    let (gateway, image) = with_rules(api, 2, json!([deny_to_guests()])).await;
    let layer = store_layer(&gateway, &image).await;

    assert_eq!(gateway.get(&blob(FORGED, layer)).await.status, 404);
}

#[tokio::test]
async fn a_layer_is_reused_only_if_it_is_always_allowed_to_everyone() {
    let name = "**/secret/app";
    for (rules, downloads) in [
        (json!([{ "effect": "deny", "image": "**/unrelated" }]), 1),
        (json!([{ "effect": "deny", "image": name, "tag": "old" }]), 1),
        (json!([deny_to_guests(), { "effect": "allow", "image": name }]), 1),
        (json!([deny_to_guests(), { "effect": "allow", "image": name, "teams": ["token:shop"] }]), 2),
        (json!([deny_to_guests(), { "effect": "allow", "image": name, "until": "2100-01-01" }]), 2),
        (json!([{ "effect": "deny", "image": name, "from": "2100-01-01" }]), 2),
    ] {
        let (gateway, image) = with_rules(ApiFixture::open().await, 1, rules.clone()).await;
        let layer = store_layer(&gateway, &image).await;

        assert_eq!(gateway.get(&blob(HONEST, layer)).await.digest(), layer);
        assert_eq!(gateway.upstream().counters().blob_gets(layer), downloads, "{rules}");
    }
}
