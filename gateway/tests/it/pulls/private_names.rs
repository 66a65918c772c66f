//! A private registry comes before Docker Hub, and owns no names. Docker Hub still hears nothing of its images.

use reqwest::StatusCode;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Config, Fault, Kind};
use serde_json::json;

use crate::support::api::ApiFixture;
use crate::support::gateway::{GatewayFixture, blob, manifest};

async fn with_private_image(repository: &str) -> (GatewayFixture, Image) {
    let gateway = GatewayFixture::with(vec![Config::default(); 2], |settings| {
        settings[1].stands_for = Some("docker.io".parse().unwrap());
    })
    .await;
    let image = Image::builder(1).layers(&[100]).build();
    gateway.upstreams[0].push(repository, "1", &image);
    (gateway, image)
}

#[track_caller]
fn assert_hub_was_not_asked(gateway: &GatewayFixture) {
    let counters = gateway.upstreams[1].counters();
    for kind in [Kind::ManifestGet, Kind::ManifestHead, Kind::BlobGet, Kind::BlobHead, Kind::Tags, Kind::Referrers] {
        assert_eq!(counters.of(kind), 0, "{kind:?}");
    }
}

async fn look_for_signatures(gateway: &GatewayFixture, repository: &str, digest: &str) {
    assert_eq!(gateway.get(&format!("{repository}/referrers/{digest}")).await.status, StatusCode::OK);
    for suffix in ["", ".sig", ".att", ".sbom", ".referrers"] {
        let tag = digest.replace(':', "-") + suffix;
        assert_eq!(gateway.get(&manifest(repository, &tag)).await.status, StatusCode::NOT_FOUND, "{tag}");
    }
}

#[tokio::test]
async fn signatures_are_looked_up_only_at_the_source_even_before_the_first_pull() {
    let (gateway, image) = with_private_image("team/app").await;

    look_for_signatures(&gateway, "team/app", image.digest()).await;

    assert_hub_was_not_asked(&gateway);
}

#[tokio::test]
async fn signatures_of_an_unknown_image_are_looked_up_where_the_repository_came_from() {
    let (gateway, _) = with_private_image("team/signatures").await;
    assert_eq!(gateway.get(&manifest("team/signatures", "1")).await.status, StatusCode::OK);
    gateway.all_recorded().await;

    look_for_signatures(&gateway, "team/signatures", Image::builder(2).build().digest()).await;

    assert_hub_was_not_asked(&gateway);
}

#[tokio::test]
async fn a_warm_up_asks_only_the_source() {
    let (gateway, _) = with_private_image("team/app").await;
    let api = ApiFixture::over(gateway).await;

    api.maintainer().post("/api/v1/registries/1/warm_up", json!({ "images": ["team/app:1"] })).await;

    assert!(api.gateway.upstreams[0].counters().of(Kind::Referrers) > 0);
    assert_hub_was_not_asked(&api.gateway);
}

#[tokio::test]
async fn a_layer_that_the_source_cannot_deliver_is_not_requested_elsewhere() {
    for repository in ["team/app", "app"] {
        for fault in [Fault::status(404, "BLOB_UNKNOWN"), Fault::status(500, "UNKNOWN")] {
            let (gateway, image) = with_private_image(repository).await;
            gateway.upstreams[0].set_faults([fault.on(Kind::BlobGet)]);
            assert_eq!(gateway.get(&manifest(repository, "1")).await.status, StatusCode::OK);

            let layer = gateway.get(&blob(repository, image.layers()[0].digest())).await;

            assert!(!layer.status.is_success());
            assert_hub_was_not_asked(&gateway);
        }
    }
}

#[tokio::test]
async fn an_outage_of_the_private_registry_passes_no_request_on() {
    let (gateway, image) = with_private_image("team/app").await;
    gateway.upstreams[0].stop().await;

    for path in [
        manifest("team/app", image.digest()),
        blob("team/app", image.layers()[0].digest()),
        format!("team/app/referrers/{}", image.digest()),
        "team/app/tags/list".to_owned(),
    ] {
        assert!(gateway.get(&path).await.status.is_server_error(), "{path}");
    }

    assert_hub_was_not_asked(&gateway);
}
