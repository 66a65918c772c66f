//! A private registry comes before Docker Hub, and owns no names. Docker Hub still hears nothing of its images.

use std::time::Duration;

use reqwest::StatusCode;
use roadstead_proto::configuration::upstream::{OnError, UpstreamSettings};
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Config, Fault, Kind};
use serde_json::json;

use crate::support::api::ApiFixture;
use crate::support::gateway::{GatewayFixture, blob, follow_origin, manifest};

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

/// The private upstream has served `REPOSITORY:1`, and only Docker Hub has `REPOSITORY:2`. `adjust` changes the former.
async fn with_tag_at_hub(repository: &str, adjust: fn(&mut UpstreamSettings)) -> (GatewayFixture, Image) {
    let mut gateway = GatewayFixture::with(vec![Config::default(); 2], |settings| {
        follow_origin(settings);
        settings[1].stands_for = Some("docker.io".parse().unwrap());
        adjust(&mut settings[0]);
    })
    .await;
    let [ours, theirs] = [1, 2].map(|seed| Image::builder(seed).layers(&[100]).build());
    gateway.upstreams[0].push(repository, "1", &ours);
    gateway.upstreams[1].push(repository, "2", &theirs);

    assert_eq!(gateway.get(&manifest(repository, "1")).await.status, StatusCode::OK);
    gateway.restart().await;
    (gateway, theirs)
}

#[tokio::test]
async fn what_a_private_repository_lacks_is_not_requested_from_docker_hub() {
    let (gateway, theirs) = with_tag_at_hub("team/app", |_| {}).await;

    let by_tag = gateway.get(&manifest("team/app", "2")).await;
    assert_eq!(by_tag.status, StatusCode::NOT_FOUND);
    assert!(by_tag.message().contains("forget-source team/app"), "{by_tag:?}");
    for path in [manifest("team/app", theirs.digest()), blob("team/app", theirs.layers()[0].digest())] {
        assert_eq!(gateway.get(&path).await.status, StatusCode::NOT_FOUND, "{path}");
        assert_eq!(gateway.head(&path).await.status, StatusCode::NOT_FOUND, "{path}");
    }
    assert_hub_was_not_asked(&gateway);

    // A pull that names Docker Hub does not open the name without the host.
    assert_eq!(gateway.get(&manifest("docker.io/team/app", "2")).await.status, StatusCode::OK);
    assert_eq!(gateway.get(&manifest("team/app", "2")).await.status, StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn mirrors_and_hardened_images_fall_through_to_docker_hub() {
    let deliberate: [(_, fn(&mut UpstreamSettings)); 4] = [
        ("library/alpine", |_| {}),
        ("team/app", |first| first.stands_for = "docker.io".parse().ok()),
        ("team/app", |first| first.fall_through = true),
        ("team/app", |first| first.on_error = OnError::Next),
    ];
    for (number, (repository, adjust)) in deliberate.into_iter().enumerate() {
        let (gateway, theirs) = with_tag_at_hub(repository, adjust).await;

        assert_eq!(gateway.get(&manifest(repository, "2")).await.digest(), theirs.digest(), "{number}");
    }
}

#[tokio::test]
async fn a_tag_from_docker_hub_keeps_working_when_the_private_upstream_gets_its_repository() {
    let (mut gateway, theirs) = with_tag_at_hub("team/app", |_| {}).await;
    gateway.upstreams[1].push("vendor/tool", "2", &theirs);
    assert_eq!(gateway.get(&manifest("vendor/tool", "2")).await.status, StatusCode::OK);
    gateway.upstreams[0].push("vendor/tool", "1", &Image::builder(3).build());
    assert_eq!(gateway.get(&manifest("vendor/tool", "1")).await.status, StatusCode::OK);

    gateway.restart().await;
    let newer = Image::builder(4).layers(&[100]).build();
    gateway.upstreams[1].push("vendor/tool", "2", &newer);
    gateway.clock.advance(Duration::from_hours(1));

    assert_eq!(gateway.get(&manifest("vendor/tool", "2")).await.digest(), newer.digest());
    assert_eq!(gateway.get(&blob("vendor/tool", newer.layers()[0].digest())).await.status, StatusCode::OK);
}

#[tokio::test]
async fn a_shared_upstream_keeps_its_names_from_a_public_registry_before_it() {
    let (gateway, image) = with_private_image("team/app").await;
    let api = ApiFixture::over(gateway).await;
    assert_eq!(api.admin().patch("/api/v1/upstreams/1", json!({ "owns": ["team/**"] })).await.status, 200);
    let hub = json!({ "name": "hub", "url": api.gateway.upstreams[1].url(), "stands_for": "docker.io" });
    assert_eq!(api.admin().post("/api/v1/registries/2/upstreams", hub).await.status, 201);
    api.admin().post("/api/v1/registry_upstreams", json!({ "registry_id": 2, "upstream_id": 1 })).await;

    let pulled = api.request_as("rst_admin", "virtual_registries/container/2/team/app/manifests/1").await;

    assert_eq!(pulled.digest(), image.digest());
    assert_hub_was_not_asked(&api.gateway);
}
