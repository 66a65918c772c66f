//! What a client is told if the origin denies access to a repository.

use reqwest::Method;
use roadstead_api::NO_FALLBACK_HEADER;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::Profile;

use crate::support::gateway::{GatewayFixture, manifest};

/// Like Docker Hub, the upstream denies access to every repository but `bitnami/redis`.
async fn with_hub() -> GatewayFixture {
    let configs = vec![Profile::DockerHub.config()];
    let gateway = GatewayFixture::with(configs, |settings| settings[0].stands_for = "docker.io".parse().ok()).await;
    gateway.upstream().push("bitnami/redis", "7", &Image::builder(1).build());
    gateway
}

#[tokio::test]
async fn an_enforcing_runner_gets_a_status_line_that_says_what_to_do() {
    let gateway = with_hub().await;
    let url = gateway.url("acme/app/manifests/1?ns=docker.io");

    // The second request gets the remembered answer.
    for _ in 0..2 {
        let response = gateway.send(Method::HEAD, &url, &[(NO_FALLBACK_HEADER, "true")]).await.unwrap();

        assert_eq!(response.status(), 403);
        let phrase = response.extensions().get::<hyper::ext::ReasonPhrase>().unwrap();
        let phrase = String::from_utf8_lossy(phrase.as_bytes());
        assert!(
            phrase.contains("is private") && phrase.contains("ask an admin") && !phrase.contains("..."),
            "{phrase}"
        );
    }
    assert_eq!(gateway.get(&manifest("docker.io/acme/app", "1")).await.code(), "DENIED");
}

#[tokio::test]
async fn everything_else_is_not_found() {
    let gateway = with_hub().await;
    let signature = format!("acme/app/manifests/sha256-{}.sig?ns=docker.io", "a".repeat(64));

    for (case, path) in [
        ("a missing tag", "bitnami/redis/manifests/8?ns=docker.io"),
        ("a mistyped official image", "library/alpnie/manifests/3?ns=docker.io"),
        ("a signature", signature.as_str()),
        ("a name without an origin", "acme/app/manifests/1"),
    ] {
        assert_eq!(gateway.request(Method::HEAD, path, &[(NO_FALLBACK_HEADER, "true")]).await.status, 404, "{case}");
    }
    assert_eq!(gateway.head("acme/app/manifests/1?ns=docker.io").await.status, 404, "the client can fall back");
}
