//! Redirects to the object store: for which clients and requests, and never without content access.

use std::time::Duration;

use reqwest::{Method, StatusCode};
use roadstead_base::config::Redirects;
use roadstead_synthetic::image::Image;

use crate::support::gateway::{GatewayFixture, blob, manifest};

fn rules(network: &str) -> Redirects {
    Redirects { min_size: 1_000, networks: vec![network.parse().unwrap()], expiry: Duration::from_secs(90) }
}

fn image() -> Image {
    Image::builder(1).layers(&[5_000, 500]).build()
}

/// A gateway over a store with presigned URLs, and an image that was pulled and stored.
async fn stored(network: &str) -> (GatewayFixture, Image) {
    let gateway = GatewayFixture::start().await.redirecting(Some(rules(network))).await;
    let image = image();
    gateway.upstream().push("a", "x", &image);
    for layer in image.layers() {
        let first = gateway.get(&blob("a", layer.digest())).await;
        assert_eq!((first.status, first.digest()), (StatusCode::OK, layer.digest().to_owned()), "a download is served");
        gateway.settle(layer.digest()).await;
    }
    (gateway, image)
}

#[tokio::test]
async fn a_large_stored_blob_is_redirected_to_the_store() {
    let (gateway, image) = stored("127.0.0.0/8").await;
    let digest = image.layers()[0].digest();
    let hex = digest.trim_start_matches("sha256:");
    for headers in [&[][..], &[("range", "bytes=10-20")][..]] {
        let answer = gateway.request(Method::GET, &blob("a", digest), headers).await;
        assert_eq!(answer.status, StatusCode::TEMPORARY_REDIRECT, "{headers:?}");
        assert_eq!(answer.header("location"), format!("https://bucket.example/{hex}?expires=90&signature=0"));
        assert_eq!(answer.header("docker-content-digest"), digest);
        assert_eq!(answer.header("cache-status"), "roadstead; hit");
        assert_eq!(answer.header("cache-control"), "no-store");
        assert_eq!((answer.header("content-length"), answer.body.len()), ("0", 0));
    }
}

#[tokio::test]
async fn other_requests_are_not_redirected() {
    let (gateway, image) = stored("127.0.0.0/8").await;
    let large = image.layers()[0].digest();
    let small = image.layers()[1].digest();
    let head = gateway.head(&blob("a", large)).await;
    assert_eq!((head.status, head.header("content-length")), (StatusCode::OK, "5000"));
    assert_eq!(gateway.get(&blob("a", small)).await.digest(), small);
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), image.digest());
    let headers = [("if-none-match", &*format!("\"{large}\""))];
    let answer = gateway.request(Method::GET, &blob("a", large), &headers).await;
    assert_eq!(answer.status, StatusCode::NOT_MODIFIED);
    let beyond = gateway.request(Method::GET, &blob("a", large), &[("range", "bytes=9000-")]).await;
    assert_eq!(beyond.status, StatusCode::RANGE_NOT_SATISFIABLE);
}

#[tokio::test]
async fn clients_of_other_networks_are_not_redirected() {
    let (gateway, image) = stored("10.0.0.0/8").await;
    let digest = image.layers()[0].digest();
    let claims = [("x-forwarded-for", "10.1.1.1"), ("forwarded", "for=10.1.1.1")];
    assert_eq!(gateway.request(Method::GET, &blob("a", digest), &claims).await.digest(), digest);
}

/// The proxy's network may be redirected, but the network of its client decides.
#[tokio::test]
async fn the_client_address_behind_a_trusted_proxy_decides() {
    let (gateway, image) = stored("10.0.0.0/8").await;
    let gateway = gateway.behind(&["127.0.0.0/8"]).await;
    let layer = blob("a", image.layers()[0].digest());
    for (forwarded_for, expected) in [
        ("10.1.1.1", StatusCode::TEMPORARY_REDIRECT),
        ("10.1.1.1, 203.0.113.7", StatusCode::OK),
        ("nobody", StatusCode::OK),
    ] {
        assert_eq!(
            gateway.request(Method::GET, &layer, &[("x-forwarded-for", forwarded_for)]).await.status,
            expected,
            "{forwarded_for}"
        );
    }
}

#[tokio::test]
async fn no_redirect_leads_from_https_to_http() {
    let (gateway, image) = stored("127.0.0.0/8").await;
    let mut gateway = gateway.behind(&["127.0.0.0/8"]).await;
    let layer = blob("a", image.layers()[0].digest());

    for (public_url, scheme_at_proxy, bucket_url, expected) in [
        (None, "http", "http://bucket.example", StatusCode::TEMPORARY_REDIRECT),
        (None, "https", "http://bucket.example", StatusCode::OK),
        (None, "https", "https://bucket.example", StatusCode::TEMPORARY_REDIRECT),
        (Some("https://images.example"), "http", "http://bucket.example", StatusCode::OK),
    ] {
        (gateway.public_url, gateway.bucket_url) = (public_url, bucket_url);
        gateway.restart().await;

        let answer = gateway.request(Method::GET, &layer, &[("x-forwarded-proto", scheme_at_proxy)]).await;
        assert_eq!(answer.status, expected, "{public_url:?}, {scheme_at_proxy} to {bucket_url}");
    }
}

#[tokio::test]
async fn redirects_are_disabled_by_default() {
    let (gateway, image) = stored("127.0.0.0/8").await;
    let gateway = gateway.redirecting(None).await;
    let digest = image.layers()[0].digest();
    assert_eq!(gateway.get(&blob("a", digest)).await.digest(), digest);
}

/// A redirect would lead to a missing object. The gateway downloads the blob again instead.
#[tokio::test]
async fn a_missing_object_is_not_redirected_to() {
    let (gateway, image) = stored("127.0.0.0/8").await;
    let digest = image.layers()[0].digest();
    let folder = gateway.folder.path().join("blobs/sha256");
    for entry in std::fs::read_dir(folder).unwrap() {
        std::fs::remove_file(entry.unwrap().path()).unwrap();
    }
    assert_eq!(gateway.get(&blob("a", digest)).await.digest(), digest);
}

#[tokio::test]
async fn without_content_access_there_is_no_redirect() {
    let gateway = GatewayFixture::closed().await.redirecting(Some(rules("127.0.0.0/8"))).await;
    let image = image();
    gateway.upstream().push("a", "x", &image);
    let answer = gateway.get(&blob("a", image.layers()[0].digest())).await;
    assert_eq!((answer.status, answer.header("location")), (StatusCode::UNAUTHORIZED, ""));
}

#[tokio::test]
async fn a_directory_store_does_not_redirect() {
    let (gateway, image) = stored("127.0.0.0/8").await;
    let gateway = gateway.unsigned().await;
    let digest = image.layers()[0].digest();
    assert_eq!(gateway.get(&blob("a", digest)).await.digest(), digest);
}
