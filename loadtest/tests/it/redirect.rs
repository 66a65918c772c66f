//! Redirects of blobs to another origin.

use reqwest::Method;
use roadstead_synthetic::content::digest_of;
use roadstead_synthetic::registry::{Config, Kind, Redirect};

use crate::registry_fixture::{RegistryFixture, header, manifest_path};

async fn start_registry(redirect: Redirect) -> RegistryFixture {
    RegistryFixture::with(Config { redirect: Some(redirect), ..Config::default() }).await
}

impl RegistryFixture {
    async fn location(&self) -> String {
        let response = self.get_layer().await;
        assert!(response.status().is_redirection(), "{}", response.status());
        header(&response, "location").unwrap().to_owned()
    }
}

#[tokio::test]
async fn a_blob_is_served_by_the_redirect_origin() {
    let registry = start_registry(Redirect::default()).await;
    assert_eq!(registry.get(&manifest_path("1")).await.status(), 200);
    assert_eq!(registry.get_layer().await.status(), 307);
    let location = registry.location().await;
    assert!(location.starts_with(&format!("{}/", registry.upstream.cdn_url())), "{location}");
    let response = registry.client.get(&location).send().await.unwrap();
    assert_eq!(response.status(), 200);
    assert_eq!(digest_of(&response.bytes().await.unwrap()), registry.layer().digest());
    let part = registry.client.get(&location).header("range", "bytes=1-2").send().await.unwrap();
    assert_eq!(part.status(), 206);
    assert_eq!(part.bytes().await.unwrap().len(), 2);
    let counters = registry.upstream.counters();
    assert_eq!(counters.blob_gets(registry.layer().digest()), 2);
    assert_eq!(counters.of_key(Kind::CdnGet, registry.layer().digest()), 2);
    assert_eq!(counters.bytes_of(registry.layer().digest()), 100_002);
    assert_eq!(counters.cdn_authorizations(), 0);
}

#[tokio::test]
async fn the_redirect_origin_refuses_credentials_and_head() {
    let registry = start_registry(Redirect::default()).await;
    let location = registry.location().await;
    let with_token = registry.client.get(&location).bearer_auth("secret").send().await.unwrap();
    assert_eq!(with_token.status(), 400);
    assert_eq!(registry.upstream.counters().cdn_authorizations(), 1);
    assert_eq!(registry.client.request(Method::HEAD, &location).send().await.unwrap().status(), 403);
    assert_eq!(registry.upstream.counters().of(Kind::CdnHead), 1);
}

#[tokio::test]
async fn redirect_addresses_expire() {
    let registry = start_registry(Redirect::default()).await;
    let old = registry.location().await;
    registry.upstream.expire_redirects();
    assert_eq!(registry.client.get(&old).send().await.unwrap().status(), 403);
    let new = registry.location().await;
    assert_eq!(registry.client.get(&new).send().await.unwrap().status(), 200);
}

#[tokio::test]
async fn head_and_status_are_as_configured() {
    let usual = start_registry(Redirect::default()).await;
    assert_eq!(usual.head(&usual.layer_path()).await.status(), 200);
    let configured = start_registry(Redirect { status: 302, heads: true }).await;
    assert_eq!(configured.head(&configured.layer_path()).await.status(), 302);
    assert_eq!(configured.get_layer().await.status(), 302);
}
